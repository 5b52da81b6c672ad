//! Keys and tickets of a node that is not a monitor: their renewal, and the verification of peers that connect.
//!
//! Monitors decide themselves who may connect, because they have everybody's keys: [`node::Input::Auth`].

use std::sync::Arc;
use std::time::Duration;

use auth::{
    Acceptor, Answer, AuthorizerError, CryptoKey, Entity, EntityType, METHOD_CEPHX, METHOD_NONE, Random,
    SECURE_SECRET_LEN, TicketKeys,
};
use bytes::Bytes;
use denc::Decoder;
use foldhash::HashMap;
use messages::{MAuth, MAuthReply};
use msgr::{AUTH_MODE_AUTHORIZER, AuthVerdict, Credentials, NonePayload};
use node::ConnId;
use types::EntityName;
use types::errno::{EACCES, EINVAL};

/// How often to check whether a ticket has to be renewed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How often our keys are renewed for a ticket that was sealed with a newer one: the monitor that we ask may learn of it
/// a moment later than others. A ticket from another cluster needs a key that never comes.
const RENEWALS_MAX: u32 = 2;

/// What a node proves its identity with.
#[derive(Debug)]
pub struct Identity {
    /// Its name and key in a keyring. `None` for monitors, whose key comes from the node, and for nodes without a key.
    pub key: Option<(Entity, CryptoKey)>,
    /// For keys and nonces that nobody can guess: from the operating system, or from a simulator's seed.
    pub seed: [u8; 32],
}

impl Identity {
    /// Without a key, in a cluster that requires none.
    pub fn open(seed: [u8; 32]) -> Self {
        Self { key: None, seed }
    }
}

/// A peer that may connect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Admitted {
    pub name: EntityName,
    pub caps: String,
}

impl Admitted {
    /// What the peer is called here, if it calls itself `claimed`. An OSD has only the number of its key. Clients have no
    /// number at first, and keep 0 if their first monitor had no quorum; OSDs would take the writes of two such clients
    /// for repetitions of each other.
    pub fn name(&self, claimed: EntityName) -> EntityName {
        let has_no_number = claimed.num < 0 || claimed == EntityName::client(0);
        if has_no_number || claimed.is_osd() { self.name } else { claimed }
    }
}

/// An authentication request on an incoming connection.
#[derive(Debug)]
pub(crate) struct Request {
    pub peer_type: u8,
    pub method: u32,
    pub payload: Bytes,
    pub secure: bool,
    /// How often our keys were renewed for it.
    pub renewals: u32,
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct Keys {
    ours: EntityType,
    client: Option<Arc<auth::Client>>,
    random: Random,
    /// The connection to the monitor that has accepted us.
    session: Option<ConnId>,
    next_check: Duration,
    /// Peers that were sent a challenge.
    challenged: HashMap<ConnId, Acceptor>,
    /// Requests with tickets that were sealed with a newer key than we have. They are verified once it arrives; the
    /// messenger ends connections that take too long.
    waiting: Vec<(ConnId, Request)>,
}

/// The answer to a peer that wants to connect.
pub(crate) enum Verified {
    Reply(AuthVerdict),
    Admitted(AuthVerdict, Admitted),
    /// Why it is refused, for the log.
    Refused(AuthVerdict, String),
    /// Its ticket can be verified once our keys were renewed.
    Later,
}

impl Keys {
    pub fn new(ours: EntityType, identity: Identity) -> Self {
        // OSDs and managers are all that nodes connect to, besides monitors.
        let services = [EntityType::Osd, EntityType::Mgr];
        let client = identity.key.map(|(entity, key)| Arc::new(auth::Client::new(entity, key, &services)));
        Self {
            ours,
            client,
            random: Random::new(identity.seed),
            session: None,
            next_check: Duration::ZERO,
            challenged: HashMap::default(),
            waiting: Vec::new(),
        }
    }

    pub fn is_monitor(&self) -> bool {
        self.ours == EntityType::Mon
    }

    /// Whether this is the connection to the monitor that issues our tickets.
    pub fn issued_by(&self, conn: ConnId) -> bool {
        self.session == Some(conn)
    }

    /// What outgoing connections use.
    pub fn credentials(&self) -> Credentials {
        self.client.clone().map_or(Credentials::None, Credentials::Client)
    }

    /// A seed for another generator.
    pub fn new_seed(&mut self) -> [u8; 32] {
        self.random.array()
    }

    /// A monitor has accepted us and issued tickets.
    pub fn begin_session(&mut self, now: Duration, conn: ConnId, client: auth::Client) {
        self.client = Some(Arc::new(client));
        self.session = Some(conn);
        self.next_check = now;
    }

    pub fn forget(&mut self, conn: ConnId) {
        self.challenged.remove(&conn);
        self.waiting.retain(|(waiting, _)| *waiting != conn);
        if self.session == Some(conn) {
            self.session = None;
        }
    }

    pub fn next_deadline(&self) -> Option<Duration> {
        self.session.map(|_| self.next_check)
    }

    /// The next request to the monitor, if a ticket or key is due.
    pub fn poll_request(&mut self, now: Duration) -> Option<(ConnId, MAuth)> {
        let conn = self.session.filter(|_| self.next_check <= now)?;
        let request = Arc::make_mut(self.client.as_mut()?).poll_request(now, &mut self.random);
        let Some(auth_payload) = request else {
            self.next_check = now + CHECK_INTERVAL;
            return None;
        };
        Some((conn, MAuth { protocol: METHOD_CEPHX, auth_payload, ..MAuth::default() }))
    }

    /// The monitor's answer to such a request.
    ///
    /// # Errors
    /// Why it is useless. The tickets that we have remain valid.
    pub fn on_reply(&mut self, now: Duration, reply: &MAuthReply) -> Result<(), String> {
        let Some(client) = &mut self.client else { return Ok(()) };
        if reply.result != 0 {
            return Err(format!("the monitors do not renew our tickets: error {}", reply.result));
        }
        let done = Arc::make_mut(client).handle_reply(reply.result_bl.clone(), now);
        done.map(drop).map_err(|e| format!("cannot use the tickets from the monitors: {e}"))
    }

    /// A monitor has refused us, or does not renew our tickets, for instance because a clock that was far ahead has made it
    /// drop the key. Returns whether a new login has better chances. It brings a new global id, but a client keeps the name
    /// that it has from its first one, by which OSDs recognise a write that is sent again.
    pub fn on_refusal(&mut self) -> bool {
        self.client.as_mut().is_some_and(|client| Arc::make_mut(client).forget_session())
    }

    /// A daemon has refused our ticket: requests a new one, unless that was just done.
    pub fn on_refused_ticket(&mut self, now: Duration, service: u8) {
        if let Some(client) = &mut self.client {
            Arc::make_mut(client).refused_ticket(EntityType::of_peer(service), now);
            self.next_check = now;
        }
    }

    /// Peers that have waited for our keys to be renewed, if they were.
    pub fn take_waiting(&mut self) -> Vec<(ConnId, Request)> {
        let has_keys = self.client.as_ref().is_some_and(|client| !client.wants_rotating_keys());
        let mut waiting = if has_keys { std::mem::take(&mut self.waiting) } else { Vec::new() };
        waiting.iter_mut().for_each(|(_, request)| request.renewals += 1);
        waiting
    }

    /// Answers a peer that wants to connect.
    pub fn verify(&mut self, conn: ConnId, request: Request) -> Verified {
        let bad = |errno: i32, why: String| Verified::Refused(AuthVerdict::Bad { result: -errno }, why);
        if request.method == METHOD_NONE {
            return match claimed_identity(request.payload) {
                Some((admitted, entity, global_id)) => {
                    let done = AuthVerdict::Done { entity, global_id, payload: Bytes::new(), session: None };
                    Verified::Admitted(done, admitted)
                }
                None => bad(EINVAL, "it does not say who it is".to_owned()),
            };
        }
        let no_keys = auth::RotatingKeys::default();
        let rotating = self.client.as_ref().map_or(&no_keys, |client| client.rotating_keys());
        let keys = TicketKeys::Rotating(self.ours, rotating);
        let secret_len = if request.secure { SECURE_SECRET_LEN } else { 0 };
        let acceptor = self.challenged.entry(conn).or_default();
        let answer = acceptor.handle(request.payload.clone(), keys, secret_len, &mut self.random);
        let (payload, peer) = match answer {
            Ok(Answer::More(payload)) => return Verified::Reply(AuthVerdict::More { global_id: 0, payload }),
            Ok(Answer::Done { payload, peer }) => (payload, peer),
            Err(error) => {
                let may_come =
                    matches!(error, AuthorizerError::Key { is_newer: true, .. }) && request.renewals < RENEWALS_MAX;
                if let Some(client) = self.client.as_mut().filter(|_| may_come) {
                    Arc::make_mut(client).fetch_rotating_keys();
                    self.next_check = Duration::ZERO;
                    self.waiting.push((conn, request));
                    return Verified::Later;
                }
                self.challenged.remove(&conn);
                return bad(EACCES, error.to_string());
            }
        };
        self.challenged.remove(&conn);
        if !peer.entity.may_connect_as(request.peer_type) {
            return bad(EACCES, format!("{} says that it is another kind of daemon", peer.entity));
        }
        let name = peer.entity.instance(request.peer_type, peer.global_id);
        let entity = peer.entity.to_string();
        let done = AuthVerdict::Done { entity, global_id: peer.global_id, payload, session: Some(peer.session) };
        Verified::Admitted(done, Admitted { name, caps: peer.caps })
    }
}

/// Who a peer without a key says that it is, and its global id (Ceph: `AuthNoneAuthorizer`).
fn claimed_identity(payload: Bytes) -> Option<(Admitted, String, u64)> {
    let claim: NonePayload = Decoder::new(payload).get().ok()?;
    if claim.auth_mode != AUTH_MODE_AUTHORIZER {
        return None;
    }
    let entity = Entity::new(EntityType::of_peer(claim.entity_type), claim.entity_id);
    let name = entity.instance(claim.entity_type, claim.global_id);
    Some((Admitted { name, caps: "allow *".to_owned() }, entity.to_string(), claim.global_id))
}

#[cfg(test)]
mod tests {
    use auth::{Client, Entities, EntityAuth, KeyServer, KeyType, Lifetimes, MonSession, Policy, ServiceKeys};
    use types::UTime;

    use super::*;

    /// The monitors of a cluster in which everybody has the same key.
    struct Monitors {
        key: CryptoKey,
        service_keys: ServiceKeys,
        policy: Policy,
        now: UTime,
        random: Random,
    }

    struct Everybody(CryptoKey);

    impl Entities for Everybody {
        fn entity(&self, _: &Entity) -> Option<EntityAuth> {
            let caps = ["mon", "osd"].map(|service| (service.to_owned(), "allow *".to_owned()));
            Some(EntityAuth { key: self.0.clone(), caps: caps.into() })
        }
    }

    impl Monitors {
        /// Keys were replaced `rotations` times.
        fn new(rotations: u32) -> Self {
            let mut random = Random::new([1; 32]);
            let (mut now, mut service_keys) = (UTime { sec: 1_700_000_000, nsec: 0 }, ServiceKeys::default());
            for _ in 0..=rotations {
                let next = service_keys.next(now, Lifetimes::default(), KeyType::Aes, &mut random);
                service_keys = next.unwrap_or(service_keys);
                now.sec += 3 * 3600;
            }
            let key = CryptoKey::generate(KeyType::Aes, now, &mut random);
            Self { key, service_keys, policy: Policy::default(), now, random }
        }

        fn answer(&mut self, session: &mut MonSession, request: Bytes) -> Bytes {
            let entities = Everybody(self.key.clone());
            let Self { service_keys, policy, now, random, .. } = self;
            let server = KeyServer { entities: &entities, service_keys, policy, now: *now };
            session.handle(request, 0, &server, random).unwrap().payload
        }

        fn login(&mut self, kind: EntityType) -> (Client, MonSession) {
            let entity = Entity::new(kind, "0");
            let mut client = Client::new(entity.clone(), self.key.clone(), &[EntityType::Osd]);
            let (mut session, challenge) = MonSession::start(entity, 7, true, &mut self.random);
            let proof = client.answer(challenge, &mut self.random).unwrap();
            let tickets = self.answer(&mut session, proof);
            client.finish(7, tickets, Duration::ZERO).unwrap();
            (client, session)
        }
    }

    #[test]
    fn a_client_without_a_number_is_known_by_its_global_id() {
        let admitted = Admitted { name: EntityName::client(4100), caps: String::new() };
        for (claimed, known) in [(-1, 4100), (0, 4100), (4007, 4007)] {
            assert_eq!(admitted.name(EntityName::client(claimed)), EntityName::client(known));
        }
    }

    #[test]
    fn a_ticket_from_another_cluster_is_refused_once_our_keys_were_renewed() {
        let (mut ours, mut others) = (Monitors::new(0), Monitors::new(5));
        let (client, mut session) = ours.login(EntityType::Osd);
        let key = Some((Entity::new(EntityType::Osd, "0"), ours.key.clone()));
        let mut osd = Keys::new(EntityType::Osd, Identity { key, seed: [2; 32] });
        osd.begin_session(Duration::ZERO, ConnId(1), client);

        let authorizer =
            others.login(EntityType::Client).0.authorizer(EntityType::Osd, Duration::ZERO, &mut others.random);
        let payload = authorizer.unwrap().request(&mut others.random);
        let peer_type = types::ENTITY_TYPE_CLIENT;
        let request = Request { peer_type, method: METHOD_CEPHX, payload, secure: false, renewals: 0 };
        assert!(matches!(osd.verify(ConnId(2), request), Verified::Later));
        let mut refused = None;
        for second in 0..10 {
            let now = Duration::from_secs(second);
            let Some((_, m)) = osd.poll_request(now) else { continue };
            assert!(refused.is_none(), "our keys are renewed again after the refusal");
            let result_bl = ours.answer(&mut session, m.auth_payload);
            osd.on_reply(now, &MAuthReply { result_bl, ..MAuthReply::default() }).unwrap();
            for (conn, request) in osd.take_waiting() {
                match osd.verify(conn, request) {
                    Verified::Later => {}
                    Verified::Refused(AuthVerdict::Bad { result }, why) => refused = Some((result, why)),
                    _ => panic!("a ticket from another cluster is accepted"),
                }
            }
        }
        let (result, why) = refused.expect("the messenger ends the connection after 10 s");
        assert_eq!(result, -EACCES);
        assert!(why.contains("which we do not have yet"), "{why}");
    }
}
