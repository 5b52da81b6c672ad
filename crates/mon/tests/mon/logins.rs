//! Clients and daemons log in with their keys, and with nobody else's.

use std::assert_matches;
use std::time::Duration;

use auth::{
    Acceptor, Answer, Authorizer, Client, CryptoKey, EntityType, KeyType, METHOD_CEPHX, Random, SECURE_SECRET_LEN,
    Session, TicketKeys, monitor_authorizer,
};
use bytes::Bytes;
use messages::{Body, MAuth};
use node::{AuthReply, ConnId, Endpoint, Input, Peer};
use types::{ENTITY_TYPE_CLIENT, ENTITY_TYPE_MON, ENTITY_TYPE_OSD, UTime, features};

use crate::harness::{CLIENT_IP, Cluster, addr};

/// Somebody who has logged in.
pub struct Connected {
    pub conn: ConnId,
    pub client: Client,
    pub peer: Peer,
}

pub fn random() -> Random {
    Random::new([9; 32])
}

impl Cluster {
    pub fn key_of(&mut self, entity: &str) -> CryptoKey {
        self.ok(&format!(r#"{{"prefix":"auth get-key","entity":"{entity}"}}"#)).parse().unwrap()
    }

    /// A new entity with its key.
    pub fn entity(&mut self, name: &str, caps: &[&str], services: &[EntityType]) -> Client {
        let caps = caps.iter().map(|c| format!("{c:?}")).collect::<Vec<_>>().join(",");
        self.ok(&format!(r#"{{"prefix":"auth get-or-create","entity":"{name}","caps":[{caps}]}}"#));
        Client::new(name.parse().unwrap(), self.key_of(name), services)
    }

    pub fn admin(&mut self) -> Client {
        let key = self.key_of("client.admin");
        Client::new("client.admin".parse().unwrap(), key, &[EntityType::Osd, EntityType::Mgr])
    }

    fn ask(&mut self, conn: ConnId, via: Endpoint, peer_type: u8, payload: Bytes, more: bool) -> AuthReply {
        self.input(Input::Auth {
            conn,
            via,
            peer_type,
            method: METHOD_CEPHX,
            payload,
            more,
            secure: true,
            from: CLIENT_IP,
        });
        if self.auth.is_empty() {
            // A monitor without a quorum lets clients wait.
            self.pass(1);
        }
        let at = self.auth.iter().position(|(c, _)| *c == conn).expect("an answer");
        self.auth.remove(at).1
    }

    fn connected(&mut self, conn: ConnId, via: Endpoint, reply: AuthReply, ours: &Session) -> Peer {
        let AuthReply::Done { name, entity, caps, global_id, session, .. } = reply else { panic!("{reply:?}") };
        assert_eq!(session.as_ref(), Some(ours), "both sides have the same keys");
        let peer = Peer { name, addrs: addr(0, 5).into(), features: features::ALL, global_id, entity, caps };
        self.input(Input::Connected { conn, via, peer: peer.clone(), incoming: true });
        peer
    }

    /// Logs in, or gives the errno.
    pub fn log_in(&mut self, client: &Client, peer_type: u8) -> Result<Connected, i32> {
        let (mut client, conn, via) = (client.clone(), self.new_conn(), Endpoint::Public);
        let hello = client.hello(self.mono);
        let challenge = match self.ask(conn, via, peer_type, hello, false) {
            AuthReply::More { payload, .. } => payload,
            AuthReply::Bad { errno } => return Err(errno),
            other => panic!("let in without a proof: {other:?}"),
        };
        let proof = client.answer(challenge, &mut random()).unwrap();
        let reply = self.ask(conn, via, peer_type, proof, true);
        let (payload, global_id) = match &reply {
            AuthReply::Done { payload, global_id, .. } => (payload.clone(), *global_id),
            AuthReply::Bad { errno } => return Err(*errno),
            other => panic!("{other:?}"),
        };
        let session = client.finish(global_id, payload, self.mono).unwrap();
        assert_eq!(session.connection_secret.len(), SECURE_SECRET_LEN);
        let peer = self.connected(conn, via, reply, &session);
        Ok(Connected { conn, client, peer })
    }

    /// Asks for whatever the client finds due.
    pub fn renew(&mut self, who: &mut Connected) -> usize {
        let mut requests = 0;
        while let Some(auth_payload) = who.client.poll_request(self.mono, &mut random()) {
            requests += 1;
            self.send(who.conn, MAuth { protocol: METHOD_CEPHX, auth_payload, ..MAuth::default() });
            let got = self.received(who.conn);
            let [Body::MAuthReply(reply)] = &got[..] else { panic!("{got:?}") };
            assert_eq!((reply.protocol, reply.result, reply.global_id), (METHOD_CEPHX, 0, who.client.global_id()));
            who.client.handle_reply(reply.result_bl.clone(), self.mono).unwrap();
        }
        requests
    }

    /// Connects with a ticket, or gives the errno.
    fn present(&mut self, ticket: &Authorizer, via: Endpoint, peer_type: u8) -> Result<Peer, i32> {
        let conn = self.new_conn();
        let challenge = match self.ask(conn, via, peer_type, ticket.request(&mut random()), false) {
            AuthReply::More { payload, .. } => payload,
            AuthReply::Bad { errno } => return Err(errno),
            other => panic!("let in without a challenge: {other:?}"),
        };
        let request = ticket.answer(&challenge, &mut random()).unwrap();
        let reply = self.ask(conn, via, peer_type, request, true);
        let AuthReply::Done { payload, .. } = &reply else { panic!("{reply:?}") };
        let session = ticket.finish(payload).unwrap();
        Ok(self.connected(conn, via, reply, &session))
    }
}

#[test]
fn a_client_and_an_osd_log_in_and_the_client_gets_a_ticket_for_the_osd() {
    let mut c = Cluster::new();
    let osd = c.entity("osd.0", &["mon", "allow profile osd", "osd", "allow *"], &[EntityType::Osd, EntityType::Mgr]);
    let mut osd = c.log_in(&osd, ENTITY_TYPE_OSD).unwrap();
    assert_eq!((osd.peer.name.to_string(), osd.peer.caps.as_str()), ("osd.0".to_owned(), "allow profile osd"));
    assert_eq!(c.renew(&mut osd), 1, "the rotating keys");

    let admin = c.admin();
    let mut admin = c.log_in(&admin, ENTITY_TYPE_CLIENT).unwrap();
    assert_eq!(admin.peer.name.num, admin.client.global_id() as i64);
    assert_eq!(c.renew(&mut admin), 0, "the tickets came with the session");

    let ticket = admin.client.authorizer(EntityType::Osd, c.mono, &mut random()).unwrap();
    let keys = TicketKeys::Rotating(EntityType::Osd, osd.client.rotating_keys());
    let challenge = Acceptor::default().handle(ticket.request(&mut random()), keys, 0, &mut random());
    assert_matches!(challenge, Ok(Answer::More(_)));
}

#[test]
fn tickets_stay_valid_over_a_restart_and_are_renewed_before_they_expire() {
    let mut c = Cluster::new();
    let admin = c.admin();
    let admin = c.log_in(&admin, ENTITY_TYPE_CLIENT).unwrap();
    let mut c = c.restart();
    // The old ticket proves that the global id is the client's own.
    let mut again = c.log_in(&admin.client, ENTITY_TYPE_CLIENT).unwrap();
    assert_eq!(again.client.global_id(), admin.client.global_id());
    for _ in 0..5 {
        c.pass(3000);
        assert_eq!(c.renew(&mut again), 1);
        assert!(again.client.authorizer(EntityType::Osd, c.mono, &mut random()).is_some());
    }
}

#[test]
fn a_client_without_a_global_id_is_not_sent_more_tickets() {
    let mut c = Cluster::new();
    let admin = c.admin();
    let mut c = Cluster::on(c.store, &[]);
    c.disk_hangs = true;
    c.input(Input::Start);
    let mut admin = c.log_in(&admin, ENTITY_TYPE_CLIENT).unwrap();
    assert_eq!(admin.peer.global_id, 0, "there is no quorum");
    let later = c.mono + Duration::from_secs(3);
    let auth_payload = admin.client.poll_request(later, &mut random()).expect("its tickets have expired");
    c.send(admin.conn, MAuth { protocol: METHOD_CEPHX, auth_payload, ..MAuth::default() });
    assert!(c.received(admin.conn).is_empty());
}

fn client_key() -> CryptoKey {
    CryptoKey::generate(KeyType::Aes, UTime::ZERO, &mut random())
}

#[test]
fn a_wrong_key_an_unknown_name_and_another_daemon_s_name_are_refused_and_logged_once() {
    let mut c = Cluster::new();
    let wrong = client_key();
    for _ in 0..3 {
        for (name, peer_type) in [("client.admin", 8), ("client.nobody", 8), ("client.admin", 4), ("mon.", 1)] {
            let client = Client::new(name.parse().unwrap(), wrong.clone(), &[]);
            assert_eq!(c.log_in(&client, peer_type).err(), Some(13), "{name} as {peer_type}");
        }
    }
    let logged = c.warnings.iter().filter(|line| line.contains("wrong key")).count();
    assert_eq!(logged, 1, "{:?}", c.warnings);
}

#[test]
fn refused_logins_are_in_the_cluster_log_and_cannot_fill_it() {
    let mut c = Cluster::new();
    let client = c.entity("client.a", &["mon", "allow r"], &[]);
    let rotate = |key_type: &str| format!(r#"{{"prefix":"auth rotate","entity":"client.a","key_type":"{key_type}"}}"#);
    c.ok(&rotate("aes"));
    for n in 0..1000 {
        assert_eq!(c.log_in(&client, ENTITY_TYPE_CLIENT).err(), Some(13));
        let nobody = Client::new(format!("client.{n}").parse().unwrap(), client_key(), &[]);
        assert_eq!(c.log_in(&nobody, ENTITY_TYPE_CLIENT).err(), Some(13));
    }
    c.ok(&rotate("aes256k"));
    assert_eq!(c.log_in(&client, ENTITY_TYPE_CLIENT).err(), Some(13));
    let log = c.ok(r#"{"prefix":"log last","num":5000,"channel":"cluster"}"#);
    let refused: Vec<&str> = log.lines().filter_map(|line| Some(line.split_once("refused login of ")?.1)).collect();
    let (known, unknown): (Vec<&str>, Vec<&str>) = refused.into_iter().partition(|line| line.starts_with("client.a "));
    let wrong = "client.a at 10.0.0.7: wrong key";
    assert_eq!(known, [wrong, &format!("{wrong}; the right one is of type aes256k")]);
    assert_eq!((unknown[0], unknown.len()), ("client.0 at 10.0.0.7: there is no such name", 10));
    assert!(!c.codes().iter().any(|code| code.starts_with("AUTH")), "a wrong key is no reason to warn");
}

#[test]
fn the_manager_accepts_its_tickets_and_no_others() {
    let mut c = Cluster::new();
    let client = c.entity("client.x", &["mon", "allow r", "mgr", "allow r"], &[EntityType::Osd, EntityType::Mgr]);
    let client = c.log_in(&client, ENTITY_TYPE_CLIENT).unwrap().client;
    let ticket = client.authorizer(EntityType::Mgr, c.mono, &mut random()).unwrap();
    let peer = c.present(&ticket, Endpoint::Mgr, ENTITY_TYPE_CLIENT).unwrap();
    assert_eq!((peer.entity.as_str(), peer.caps.as_str()), ("client.x", "allow r"));
    assert_eq!(peer.name.num, client.global_id() as i64);
    let ticket = client.authorizer(EntityType::Osd, c.mono, &mut random()).unwrap();
    assert_eq!(c.present(&ticket, Endpoint::Mgr, ENTITY_TYPE_CLIENT).err(), Some(13));
}

#[test]
fn monitors_accept_each_other_by_their_common_key() {
    let mut c = Cluster::new();
    let key = c.monitor_keys.last().expect("a key for connections to monitors").clone();
    let ticket = monitor_authorizer(&key, &mut random());
    let peer = c.present(&ticket, Endpoint::Public, ENTITY_TYPE_MON).unwrap();
    assert!(peer.name.is_mon());
    assert_eq!(c.key_of("mon."), key);
    let other = CryptoKey::generate(KeyType::Aes, UTime::ZERO, &mut random());
    let ticket = monitor_authorizer(&other, &mut random());
    assert_eq!(c.present(&ticket, Endpoint::Public, ENTITY_TYPE_MON).err(), Some(13));
}

#[test]
fn the_entities_of_a_keyring_keep_their_keys_in_a_new_cluster() {
    let keyring = {
        let key = |n| CryptoKey::new(KeyType::Aes, UTime::ZERO, &[n; 16]).unwrap().to_base64().to_string();
        format!("[mon.]\n key = {}\n caps mon = \"allow *\"\n[client.admin]\n key = {}\n", key(1), key(2))
    };
    let mut c = Cluster::on(os::MemStore::default(), &[]);
    let keyring = auth::Keyring::parse(&keyring).unwrap();
    c.mon = mon::Mon::new(mon::Setup { keyring, ..crate::harness::setup(&[]) });
    c.input(Input::Start);
    assert_eq!(c.monitor_keys.len(), 1, "the key is known from the start and does not change");
    assert_eq!(c.key_of("mon.").secret(), [1; 16]);
    assert_eq!(c.key_of("client.admin").secret(), [2; 16]);
    assert!(c.ok(r#"{"prefix":"auth get","entity":"client.admin"}"#).contains("caps osd = \"allow *\""));
    assert!(!c.key_of("client.bootstrap-osd").secret().is_empty());
}

#[test]
fn requests_do_not_pile_up_without_a_quorum() {
    let mut c = Cluster::on(Cluster::new().store, &[]);
    c.disk_hangs = true;
    c.input(Input::Start);
    for n in 0..300 {
        let nobody = Client::new(format!("client.{n}").parse().unwrap(), client_key(), &[]);
        assert_eq!(c.log_in(&nobody, ENTITY_TYPE_CLIENT).err(), Some(13));
        c.input(Input::Admin { id: n, command: r#"{"prefix":"quorum_status"}"#.to_owned() });
        c.pass(20);
    }
    c.pass(60);
    assert_eq!(c.admin_replies.len(), 300);
    assert!(c.admin_replies[0].contains("no quorum"), "{}", c.admin_replies[0]);
    c.input(Input::Admin { id: 0, command: r#"{"prefix":"ops"}"#.to_owned() });
    assert_eq!(serde_json::from_str::<serde_json::Value>(&c.admin_replies[300]).unwrap()["num_ops"], 100);
}
