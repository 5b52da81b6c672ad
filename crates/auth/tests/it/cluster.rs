//! A monitor, and whoever speaks with it: the payloads that a messenger would carry, without the messenger.

use std::time::Duration;

use auth::caps::{Access, ClassCall, OsdCaps, OsdRequest};
use auth::{
    Acceptor, Admitted, Answer, Authorizer, AuthorizerError, Client, ClientError, CryptoKey, Entity, EntityAuth,
    EntityType, Hello, KeyServer, KeyType, Keyring, MonSession, Peer, Policy, Random, Refusal, SECURE_SECRET_LEN,
    ServiceKeys, Session, Side, TicketKeys,
};
use bytes::{Bytes, BytesMut};
use types::UTime;

pub const HOUR: Duration = Duration::from_secs(3600);
const START: u32 = 1_700_000_000;

/// A monitor with three entities, and a clock that all share.
pub struct Monitor {
    pub entities: Keyring,
    pub service_keys: ServiceKeys,
    pub policy: Policy,
    pub random: Random,
    /// Since the start.
    pub now: Duration,
    next_global_id: u64,
}

/// Both sides of a session with the monitor.
pub struct Connected {
    pub client: Client,
    pub on_monitor: MonSession,
    pub admitted: Admitted,
    pub session: Session,
}

impl Monitor {
    pub fn new(kind: KeyType) -> Self {
        let mut random = Random::new([7; 32]);
        let mut entities = Keyring::default();
        for (name, caps) in [
            ("mon.", &[("mon", "allow *"), ("mgr", "allow *")][..]),
            ("osd.0", &[("mon", "allow profile osd"), ("osd", "allow *")]),
            ("client.admin", &[("mon", "allow *"), ("osd", "allow rw pool=data")]),
        ] {
            let key = CryptoKey::generate(kind, UTime { sec: START, nsec: 0 }, &mut random);
            let caps = caps.iter().map(|(service, caps)| ((*service).to_owned(), (*caps).to_owned()));
            entities.0.insert(name.parse().unwrap(), EntityAuth { key, caps: caps.collect() });
        }
        let mut monitor = Self {
            entities,
            service_keys: ServiceKeys::default(),
            policy: Policy::default(),
            random,
            now: Duration::ZERO,
            next_global_id: 4100,
        };
        monitor.pass(Duration::ZERO, kind);
        monitor
    }

    fn wall(&self) -> UTime {
        UTime::from_duration(Duration::from_secs(START.into()) + self.now)
    }

    /// Lets time pass; the monitor does what it does every few seconds.
    pub fn pass(&mut self, time: Duration, kind: KeyType) {
        self.now += time;
        let (now, lifetimes) = (self.wall(), self.policy.lifetimes);
        if let Some(next) = self.service_keys.next(now, lifetimes, kind, &mut self.random) {
            self.service_keys = next;
        }
    }

    pub fn client(&self, name: &str, services: &[EntityType]) -> Client {
        let entity: Entity = name.parse().unwrap();
        let key = self.entities.get(&entity).unwrap().key.clone();
        Client::new(entity, key, services)
    }

    pub fn handle(
        &mut self,
        session: &mut MonSession,
        request: Bytes,
        secret_len: usize,
    ) -> Result<(Bytes, Option<Admitted>), Refusal> {
        let now = self.wall();
        let Self { entities, service_keys, policy, random, .. } = self;
        let keys = KeyServer { entities, service_keys, policy, now };
        session.handle(request, secret_len, &keys, random).map(|answer| (answer.payload, answer.admitted))
    }

    /// The first request and its answer.
    pub fn challenge(&mut self, client: &mut Client) -> (MonSession, Bytes) {
        let hello: Hello = denc::from_bytes(client.hello(Duration::ZERO)).unwrap();
        let is_new = hello.global_id == 0;
        self.next_global_id += u64::from(is_new);
        let global_id = if is_new { self.next_global_id } else { hello.global_id };
        MonSession::start(hello.entity, global_id, is_new, &mut self.random)
    }

    /// A whole handshake, in secure mode.
    pub fn connect(&mut self, mut client: Client) -> Result<Connected, Refusal> {
        let (mut on_monitor, challenge) = self.challenge(&mut client);
        let proof = client.answer(challenge, &mut self.random).unwrap();
        let (payload, admitted) = self.handle(&mut on_monitor, proof, SECURE_SECRET_LEN)?;
        let session = client.finish(on_monitor.global_id(), payload, self.now).unwrap();
        Ok(Connected { client, on_monitor, admitted: admitted.unwrap(), session })
    }

    /// Sends in `MAuth`s what the client finds due.
    pub fn renew(&mut self, who: &mut Connected) -> Result<usize, ClientError> {
        let mut requests = 0;
        while let Some(request) = who.client.poll_request(self.now, &mut self.random) {
            requests += 1;
            let (payload, _) = self.handle(&mut who.on_monitor, request, 0).unwrap();
            who.client.handle_reply(payload, self.now)?;
        }
        Ok(requests)
    }

    pub fn authorizer(&mut self, service: EntityType) -> Authorizer {
        let now = self.wall();
        let Self { entities, service_keys, policy, random, .. } = self;
        KeyServer { entities, service_keys, policy, now }.authorizer(service, random).unwrap()
    }
}

/// A connection to a service: who it is to the service, and the session on both sides.
pub fn authorize(
    authorizer: &Authorizer,
    keys: TicketKeys,
    secret_len: usize,
    random: &mut Random,
) -> Result<(Peer, Session), AuthorizerError> {
    let mut acceptor = Acceptor::default();
    let Answer::More(challenge) = acceptor.handle(authorizer.request(random), keys, secret_len, random)? else {
        panic!("let in without a challenge");
    };
    let request = authorizer.answer(&challenge, random).unwrap();
    match acceptor.handle(request, keys, secret_len, random)? {
        Answer::Done { payload, peer } => Ok((peer, authorizer.finish(&payload).unwrap())),
        Answer::More(_) => panic!("challenged twice"),
    }
}

/// Sends a frame from one side to the other in secure mode.
pub fn send_frame(from: &mut auth::secure::Sealer, to: &mut auth::secure::Opener, segments: &[&[u8]]) {
    let mut frame = Vec::new();
    let others: Vec<_> = segments[1..].chunks(1).collect();
    from.put_frame(&[9; 32], segments[0], &others, &mut frame);
    let (head, rest) = frame.split_first_chunk().unwrap();
    let head = to.open_head(*head).unwrap();
    assert_eq!(head.preamble, [9; 32]);
    let lens: Vec<u32> = segments.iter().map(|s| s.len() as u32).collect();
    let opened = to.open_rest(&head, &lens, BytesMut::from(rest)).unwrap().unwrap();
    assert_eq!(opened.iter().map(|s| &s[..]).take(segments.len()).collect::<Vec<_>>(), segments);
}

#[test]
fn a_monitor_an_osd_and_a_client_authenticate_each_other() {
    for kind in KeyType::ALL {
        let mut monitor = Monitor::new(kind);

        // The OSD starts: a session with the monitor, and the keys that open tickets.
        let mut osd = monitor.connect(monitor.client("osd.0", &[EntityType::Osd])).unwrap();
        assert_eq!(osd.admitted.caps, "allow profile osd");
        assert_eq!(monitor.renew(&mut osd), Ok(1));

        // The client's session: both sides have the same keys.
        let client = monitor.client("client.admin", &[EntityType::Osd, EntityType::Mgr]);
        let mut admin = monitor.connect(client).unwrap();
        assert_eq!(admin.session, admin.admitted.session);
        assert_eq!(admin.session.key.kind(), kind);
        assert_eq!(monitor.renew(&mut admin), Ok(0), "the tickets came with the session");

        // The client connects to the OSD.
        let authorizer = admin.client.authorizer(EntityType::Osd, monitor.now, &mut monitor.random).unwrap();
        let keys = TicketKeys::Rotating(EntityType::Osd, osd.client.rotating_keys());
        let (peer, session) = authorize(&authorizer, keys, SECURE_SECRET_LEN, &mut monitor.random).unwrap();
        assert_eq!((peer.entity.to_string().as_str(), peer.global_id), ("client.admin", admin.client.global_id()));
        assert_eq!(peer.session, session);
        assert_eq!(peer.session.sign_handshake(&[b"all", b"bytes"]), session.sign_handshake(&[b"allbytes"]));

        // They speak in secure mode.
        let (mut to_osd, mut from_osd) = session.secure(Side::Client).unwrap();
        let (mut to_client, mut from_client) = peer.session.secure(Side::Server).unwrap();
        for segments in [&[&[1; 8][..]][..], &[&[2; 100]], &[&[3; 41], &[4; 20], &[], &[5; 4096]]] {
            send_frame(&mut to_osd, &mut from_client, segments);
            send_frame(&mut to_client, &mut from_osd, segments);
        }

        // The OSD knows what the client may do.
        let caps = OsdCaps::parse(&peer.caps).unwrap();
        let applications = Default::default();
        let write = |pool| OsdRequest {
            pool,
            namespace: b"",
            applications: &applications,
            object: b"o",
            reads: false,
            writes: true,
            calls: &[],
            addr: [127, 0, 0, 1].into(),
        };
        assert!(caps.allows(&write("data")));
        assert!(!caps.allows(&write("other")));
        let call = ClassCall { class: "lock", method: "lock", reads: true, writes: true, is_default: true };
        assert!(!caps.allows(&OsdRequest { calls: &[call], ..write("data") }));
        assert!(Access::ALL.covers(Access::READ));
    }
}

#[test]
fn monitors_and_managers_accept_monitors() {
    let mut monitor = Monitor::new(KeyType::Aes);
    let key = monitor.entities.get(&Entity::monitors()).unwrap().key.clone();
    let to_mon = auth::monitor_authorizer(&key, &mut monitor.random);
    let (peer, _) = authorize(&to_mon, TicketKeys::Monitors(&key), 0, &mut monitor.random).unwrap();
    assert_eq!(peer.entity, Entity::monitors());

    let to_mgr = monitor.authorizer(EntityType::Mgr);
    let keys = TicketKeys::Rotating(EntityType::Mgr, monitor.service_keys.of(EntityType::Mgr).unwrap());
    let (peer, _) = authorize(&to_mgr, keys, 0, &mut monitor.random).unwrap();
    assert_eq!((peer.entity, peer.caps.as_str()), (Entity::monitors(), "allow *"));
}
