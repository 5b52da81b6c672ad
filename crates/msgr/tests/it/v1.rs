//! Clients of messenger v1, as the layers above the messenger see them.

use std::assert_matches;
use std::time::Duration;

use auth::{CryptoKey, KeyType, MessageSums, Protection, Random, Session};
use bytes::{BufMut, Bytes};
use denc::{Encode, Encoder};
use msgr::v1::V1Error;
use msgr::{AuthVerdict, Config, ConnKey, Event, LinkError, LinkKey, MessageFrame, Messenger, Policies, ProtocolError};
use types::options::{Config as Options, Source};
use types::{
    AddrType, DataSegment, ENTITY_TYPE_CLIENT, EntityAddr, EntityAddrVec, EntityName, KnownCrcs, crc32c, features,
};

const NOW: Duration = Duration::from_secs(1);
const BANNER: &[u8] = b"ceph v027";
const BANNER_LEN: usize = 9 + 136 + 136;
const OSD_PROTOCOL: u32 = 24;
const MON_PROTOCOL: u32 = 15;
const NONE: u32 = 1;
const CEPHX: u32 = 2;

fn address(text: &str) -> EntityAddr {
    EntityAddr::parse(text, AddrType::Legacy).unwrap()
}

/// A server with one client, whose bytes the tests write themselves.
struct Server {
    messenger: Messenger,
    link: LinkKey,
}

impl Server {
    fn new(name: EntityName, addrs: EntityAddrVec) -> Self {
        let policies = if name.is_mon() { Policies::stateless() } else { Policies::for_clients() };
        let mut messenger = Messenger::new(Config::new(name, "0", addrs, policies));
        let mut options = Options::daemon();
        options.set("auth_supported", "cephx, none", Source::File).unwrap();
        messenger.set_protection(Protection::configured(&options));
        let link = messenger.accept(NOW, "127.0.0.1:40000".parse().unwrap());
        Self { messenger, link }
    }

    fn osd() -> Self {
        Self::new(EntityName::osd(3), address("127.0.0.1:6789/5").into())
    }

    fn mon() -> Self {
        Self::new(EntityName::mon(0), address("127.0.0.1:6789/5").into())
    }

    /// An OSD whose port serves msgr2 as well.
    fn shared() -> Self {
        Self::new(EntityName::osd(3), address("v2:127.0.0.1:6789/5").with_legacy())
    }

    fn receive(&mut self, bytes: &[u8]) -> Vec<Event> {
        self.messenger.handle_bytes(NOW, self.link, bytes);
        self.events()
    }

    fn events(&mut self) -> Vec<Event> {
        std::iter::from_fn(|| self.messenger.poll_event()).collect()
    }

    /// What the server has sent.
    fn sent(&mut self) -> Bytes {
        self.messenger.transmit(self.link).map(|tx| tx.take_all()).unwrap_or_default()
    }

    fn decide(&mut self, conn: ConnKey, verdict: AuthVerdict) -> Vec<Event> {
        self.messenger.auth_reply(NOW, conn, verdict);
        self.events()
    }

    /// What the server makes of an invalid peer.
    fn error_after(mut self, bytes: &[u8]) -> Option<V1Error> {
        self.receive(bytes).into_iter().find_map(|event| match event {
            Event::Dropped { error: LinkError::Protocol(ProtocolError::V1(error)), .. } => Some(error),
            _ => None,
        })
    }
}

fn hello() -> Vec<u8> {
    let mut e = Encoder::new(0);
    e.raw(BANNER);
    address("0.0.0.0:0/77").encode(&mut e);
    e.finish().to_vec()
}

/// A connection request.
#[derive(Clone)]
struct Request {
    features: u64,
    host_type: u32,
    connect_seq: u32,
    protocol: u32,
    method: u32,
    authorizer: Vec<u8>,
}

impl Request {
    fn to_osd(method: u32) -> Self {
        Self {
            features: features::ALL,
            host_type: ENTITY_TYPE_CLIENT.into(),
            connect_seq: 0,
            protocol: OSD_PROTOCOL,
            method,
            authorizer: b"who I am".to_vec(),
        }
    }

    fn to_mon() -> Self {
        Self { protocol: MON_PROTOCOL, authorizer: Vec::new(), ..Self::to_osd(0) }
    }

    fn bytes(&self) -> Vec<u8> {
        let mut b = Vec::new();
        b.put_u64_le(self.features);
        for v in [self.host_type, 9, self.connect_seq, self.protocol, self.method, self.authorizer.len() as u32] {
            b.put_u32_le(v);
        }
        b.put_u8(1);
        b.put_slice(&self.authorizer);
        b
    }
}

/// A reply to a request: tag, features, `connect_seq`, and the authorizer's answer.
fn reply(sent: &Bytes) -> (u8, u64, u32, Bytes) {
    let features = u64::from_le_bytes(sent[1..9].try_into().unwrap());
    let u32_at = |at: usize| u32::from_le_bytes(sent[at..at + 4].try_into().unwrap());
    (sent[0], features, u32_at(13), sent.slice(26..26 + u32_at(21) as usize))
}

fn done(session: Option<Session>) -> AuthVerdict {
    AuthVerdict::Done { entity: "client.x".to_owned(), global_id: 4123, payload: Bytes::from_static(b"proof"), session }
}

fn secrets() -> Session {
    Session {
        key: CryptoKey::generate(KeyType::Aes, types::UTime::ZERO, &mut Random::new([7; 32])),
        connection_secret: Vec::new().into(),
    }
}

/// A message as a client writes it. `sign` gives its signature.
fn message(m: &MessageFrame, seq: u64, with_signature: bool, sign: impl Fn(&MessageSums) -> u64) -> Vec<u8> {
    let (mut h, data) = (Vec::new(), m.data.to_bytes());
    h.put_u64_le(seq);
    h.put_u64_le(m.tid);
    h.put_u16_le(m.kind);
    h.put_u16_le(m.priority);
    h.put_u16_le(m.version);
    for segment in [&m.front, &m.middle, &data] {
        h.put_u32_le(segment.len() as u32);
    }
    h.put_u16_le(m.data_off);
    h.put_u8(ENTITY_TYPE_CLIENT);
    h.put_i64_le(4123);
    h.put_u16_le(m.compat_version);
    h.put_u16_le(0);
    let header_crc = crc32c(0, &h);
    h.put_u32_le(header_crc);
    let crcs = [crc32c(0, &m.front), crc32c(0, &m.middle), crc32c(0, &data)];
    let [front_crc, middle_crc, data_crc] = crcs;
    let signature = sign(&MessageSums {
        header_crc,
        front_crc,
        front_len: m.front.len() as u32,
        middle_crc,
        middle_len: m.middle.len() as u32,
        data_crc,
        data_len: m.data.len() as u32,
        seq,
    });
    let mut b = [&[7], &h[..], &m.front, &m.middle, &data].concat();
    crcs.into_iter().for_each(|crc| b.put_u32_le(crc));
    if with_signature {
        b.put_u64_le(signature);
    }
    b.put_u8(1);
    b
}

fn unsigned(m: &MessageFrame, seq: u64) -> Vec<u8> {
    message(m, seq, true, |_| 0)
}

fn write_op() -> MessageFrame {
    let (front, data) = (Bytes::from(vec![3; 200]), Bytes::from(vec![4; 5000]).into());
    MessageFrame { kind: 42, tid: 6, version: 8, compat_version: 3, priority: 63, front, data, ..Default::default() }
}

fn auth_of(events: &[Event]) -> (ConnKey, u32, Bytes, bool) {
    match events {
        [Event::Auth { conn, peer_type: 8, method, payload, more, secure: false, .. }] => {
            (*conn, *method, payload.clone(), *more)
        }
        other => panic!("{other:?}"),
    }
}

fn connected(events: &[Event]) -> (ConnKey, &msgr::PeerInfo) {
    match events {
        [Event::Connected { conn, peer, incoming: true }] => (*conn, peer),
        other => panic!("{other:?}"),
    }
}

/// Connects a client to an OSD.
fn osd_with_client(features: u64, session: Option<Session>) -> (Server, ConnKey) {
    let mut s = Server::osd();
    s.receive(&hello());
    let method = if session.is_some() { CEPHX } else { NONE };
    let events = s.receive(&Request { features, ..Request::to_osd(method) }.bytes());
    let (conn, ..) = auth_of(&events);
    let events = s.decide(conn, done(session));
    assert_eq!(connected(&events).0, conn);
    s.sent();
    (s, conn)
}

#[test]
fn a_client_learns_our_address_and_its_own() {
    let sent = Server::osd().sent();
    assert_eq!((sent.len(), &sent[..9]), (BANNER_LEN, BANNER));
    let addr = |at: usize| denc::from_bytes::<EntityAddr>(sent.slice(at..at + 136)).unwrap();
    assert_eq!((addr(9), addr(145)), (address("127.0.0.1:6789/5"), address("127.0.0.1:40000/0")));
}

#[test]
fn the_first_bytes_decide_on_the_protocol_of_a_shared_port() {
    const BANNER_V2: &[u8] = b"ceph v2\n\x10\x00\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
    for banner in [BANNER, BANNER_V2] {
        let mut s = Server::shared();
        let (common, rest) = banner.split_at(6);
        for byte in common {
            assert!(s.receive(&[*byte]).is_empty());
            assert!(s.sent().is_empty(), "it could be either");
        }
        assert!(s.receive(rest).is_empty());
        assert_eq!(s.sent()[..8], banner[..8]);
    }
    let garbage = Server::shared().receive(b"ceph what?");
    let wanted = LinkError::Protocol(ProtocolError::Banner);
    assert_matches!(&garbage[..], [Event::Dropped { error, .. }] if *error == wanted, "{garbage:?}");
}

#[test]
fn a_client_connects_at_a_shared_port() {
    let mut s = Server::shared();
    // All at once, though a client waits for our banner.
    let events = s.receive(&[hello(), Request::to_osd(NONE).bytes()].concat());
    let (conn, ..) = auth_of(&events);
    let sent = s.sent();
    let ours = denc::from_bytes::<EntityAddr>(sent.slice(9..145));
    assert_eq!((sent.len(), ours), (BANNER_LEN, Ok(address("127.0.0.1:6789/5"))));
    connected(&s.decide(conn, done(None)));
}

#[test]
fn a_client_of_an_osd_answers_a_challenge_and_is_connected() {
    let mut s = Server::osd();
    assert!(s.receive(&hello()).is_empty());
    s.sent();
    let request = Request::to_osd(CEPHX);
    let events = s.receive(&request.bytes());
    let (conn, method, payload, more) = auth_of(&events);
    assert_eq!((method, &payload[..], more), (CEPHX, &b"who I am"[..], false));

    let challenge = AuthVerdict::More { global_id: 0, payload: Bytes::from_static(b"challenge") };
    assert!(s.decide(conn, challenge).is_empty());
    let (tag, _, _, answer) = reply(&s.sent());
    assert_eq!((tag, &answer[..]), (16, &b"challenge"[..]));

    let events = s.receive(&Request { authorizer: b"answer".to_vec(), ..request }.bytes());
    let (conn, _, payload, more) = auth_of(&events);
    assert_eq!((&payload[..], more), (&b"answer"[..], true));
    let events = s.decide(conn, done(Some(secrets())));
    let (_, peer) = connected(&events);
    assert_eq!((peer.global_id, peer.entity.as_str()), (4123, "client.x"));
    assert_eq!(peer.addrs, address("127.0.0.1:0/77").into());
    let sent = s.sent();
    let (tag, features, connect_seq, answer) = reply(&sent);
    assert_eq!((tag, features, connect_seq, &answer[..]), (13, features::ALL, 1, &b"proof"[..]));
    assert_eq!(&sent[26 + 5..], [0; 8], "the number of the last message that we have received");
}

#[test]
fn messages_are_signed_if_the_client_has_a_ticket() {
    let session = secrets();
    let (mut s, conn) = osd_with_client(features::ALL, Some(session.clone()));
    let (sign, op) = (|sums: &MessageSums| session.sign_message(sums), write_op());
    // First the number of the last message that the client has received.
    let events = s.receive(&[&[0; 8], &message(&op, 1, true, sign)[..]].concat());
    assert_matches!(&events[..], [Event::Message { message, .. }] if *message == op, "{events:?}");

    s.messenger.send(NOW, conn, op.clone());
    let mut expected = message(&op, 1, true, sign);
    let sent = s.sent();
    // We name ourselves, and say that the message is signed.
    expected.splice(37..46, [4, 3, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(sent[..50], expected[..50]);
    let n = sent.len();
    assert_eq!(sent[n - 1], 1 | 4);
    assert_ne!(sent[n - 9..n - 1], [0; 8]);

    let events = s.receive(&message(&op, 2, true, |sums| session.sign_message(sums) ^ 1));
    let wrong = |e: &Event| {
        matches!(
            e,
            Event::Dropped { error: LinkError::Protocol(ProtocolError::V1(V1Error::Signature { kind: 42 })), .. }
        )
    };
    assert!(events.iter().any(wrong), "{events:?}");
    assert!(events.iter().any(|e| matches!(e, Event::Reset { .. })));
}

#[test]
fn a_client_without_signatures_has_the_old_footer() {
    let (mut s, conn) = osd_with_client(features::MSGR_KEEPALIVE2 | features::RESEND_ON_SPLIT, None);
    let op = write_op();
    let events = s.receive(&message(&op, 1, false, |_| 0));
    assert_matches!(&events[..], [Event::Message { message, .. }] if *message == op, "{events:?}");
    s.messenger.send(NOW, conn, op.clone());
    assert_eq!(s.sent().len(), 1 + 53 + op.len() + 13);
}

#[test]
fn a_message_is_delivered_once_and_when_it_is_complete() {
    let (mut s, _) = osd_with_client(features::ALL & !features::RECONNECT_SEQ, None);
    let bytes = unsigned(&write_op(), 1);
    for part in bytes[..bytes.len() - 1].chunks(97) {
        assert!(s.receive(part).is_empty());
    }
    assert!(s.messenger.partial_frame(s.link) > 5000);
    assert_eq!(s.receive(&bytes[bytes.len() - 1..]).len(), 1);
    assert!(s.receive(&bytes).is_empty(), "the same number again");
    let mut withdrawn = unsigned(&write_op(), 2);
    *withdrawn.last_mut().unwrap() = 0;
    assert!(s.receive(&withdrawn).is_empty());
    assert_eq!(s.receive(&unsigned(&write_op(), 2)).len(), 1);
}

#[test]
fn large_data_arrives_aligned_and_with_its_checksum() {
    let (mut s, _) = osd_with_client(features::ALL & !features::RECONNECT_SEQ, None);
    let data: Bytes = (0..300_000_u32).map(|i| i as u8).collect();
    let sent = unsigned(&MessageFrame { data_off: 512, data: data.clone().into(), ..write_op() }, 1);
    let mut events = Vec::new();
    for packet in sent.chunks(1448) {
        s.messenger.recv_buf(s.link).unwrap();
        events.extend(s.receive(packet));
    }
    let [Event::Message { message, .. }] = &events[..] else { panic!("{} events", events.len()) };
    assert_eq!(message.data.to_bytes().as_ptr() as usize % 4096, 512);
    assert_eq!(message.data.crc32c(5), crc32c(5, &data));
}

#[test]
fn data_in_several_buffers_is_sent_like_data_in_one() {
    let joined = DataSegment::join([vec![1; 13].into(), vec![2; 70_001].into()], &KnownCrcs::NONE);
    let [whole, parts] = [joined.to_bytes().into(), joined].map(|data| {
        let (mut s, conn) = osd_with_client(features::ALL & !features::RECONNECT_SEQ, None);
        s.messenger.send(NOW, conn, MessageFrame { data, ..write_op() });
        s.sent()
    });
    assert!(whole.len() > 70_014 && whole == parts);
}

#[test]
fn a_keepalive_is_answered() {
    let (mut s, conn) = osd_with_client(features::ALL & !features::RECONNECT_SEQ, None);
    // One without a time, one with.
    assert!(s.receive(&[9, 14, 1, 0, 0, 0, 2, 0, 0, 0]).is_empty());
    assert_eq!(s.sent()[..], [15, 1, 0, 0, 0, 2, 0, 0, 0]);
    s.messenger.keepalive(conn, types::UTime { sec: 5, nsec: 6 });
    assert_eq!(s.sent()[..], [14, 5, 0, 0, 0, 6, 0, 0, 0]);
    assert_matches!(s.receive(&[15, 5, 0, 0, 0, 6, 0, 0, 0])[..], [Event::KeepaliveAck { .. }]);
}

#[test]
fn a_request_that_cannot_succeed_is_answered_with_the_reason() {
    let refused = |request: Request| {
        let mut s = Server::osd();
        s.receive(&hello());
        s.sent();
        assert!(s.receive(&request.bytes()).is_empty(), "the core is not asked");
        let (tag, features, ..) = reply(&s.sent());
        // The client may try again.
        assert_matches!(s.receive(&Request::to_osd(NONE).bytes())[..], [Event::Auth { .. }]);
        (tag, features)
    };
    assert_eq!(refused(Request { protocol: 23, ..Request::to_osd(NONE) }).0, 10);
    let old = Request { features: features::MSG_AUTH, ..Request::to_osd(CEPHX) };
    assert_eq!(refused(old), (12, features::MSG_AUTH | features::CEPHX_V2 | features::RESEND_ON_SPLIT));
    let before_luminous = Request { features: features::ALL & !(1 << 21), ..Request::to_osd(CEPHX) };
    assert_eq!(refused(before_luminous), (12, features::ALL));
    assert_eq!(refused(Request::to_osd(7)).0, 11, "an unknown method");
}

#[test]
fn a_refused_authorizer_may_be_followed_by_another() {
    let mut s = Server::osd();
    s.receive(&hello());
    let (conn, ..) = auth_of(&s.receive(&Request::to_osd(CEPHX).bytes()));
    s.sent();
    s.decide(conn, AuthVerdict::Bad { result: -13 });
    assert_eq!(reply(&s.sent()).0, 11);
    assert!(!auth_of(&s.receive(&Request::to_osd(CEPHX).bytes())).3);
}

#[test]
fn a_client_that_resumes_a_session_is_told_to_start_a_new_one() {
    let mut s = Server::osd();
    s.receive(&hello());
    let (conn, ..) = auth_of(&s.receive(&Request { connect_seq: 2, ..Request::to_osd(NONE) }.bytes()));
    s.sent();
    assert!(s.decide(conn, done(None)).is_empty());
    assert_eq!(reply(&s.sent()).0, 2);
    let (conn, ..) = auth_of(&s.receive(&Request::to_osd(NONE).bytes()));
    connected(&s.decide(conn, done(None)));
}

#[test]
fn a_client_that_connects_again_replaces_its_old_connection() {
    let (mut s, old) = osd_with_client(features::ALL, None);
    s.link = s.messenger.accept(NOW, "127.0.0.1:40001".parse().unwrap());
    s.receive(&hello());
    let (conn, ..) = auth_of(&s.receive(&Request::to_osd(NONE).bytes()));
    let events = s.decide(conn, done(None));
    assert!(events.iter().any(|e| matches!(e, Event::Reset { conn } if *conn == old)), "{events:?}");
    assert!(events.iter().any(|e| matches!(e, Event::Connected { .. })));
}

fn mauth(protocol: u32, payload: &[u8]) -> MessageFrame {
    let mut e = Encoder::new(0);
    e.raw(&[0; 18]);
    e.u32(protocol);
    e.blob(payload);
    e.u32(1);
    MessageFrame { kind: 17, version: 1, compat_version: 1, front: e.finish(), ..Default::default() }
}

/// What follows the list of methods: the name and the global id.
const WHO: &[u8] = b"\x08\0\0\0\x05\0\0\0admin\0\0\0\0\0\0\0\0";

fn begin(methods: &[u32]) -> MessageFrame {
    let mut e = Encoder::new(0);
    e.u8(1);
    methods.to_vec().encode(&mut e);
    e.raw(WHO);
    mauth(0, &e.finish())
}

/// An `MAuthReply`: method, result, global id, payload.
fn login_reply(sent: &Bytes) -> (u32, i32, u64, Bytes) {
    assert_eq!((sent[0], u16::from_le_bytes([sent[17], sent[18]])), (7, 18));
    let d = &mut denc::Decoder::new(sent.slice(54..));
    (d.u32().unwrap(), d.i32().unwrap(), d.u64().unwrap(), d.blob().unwrap())
}

fn mon_with_client() -> Server {
    let mut s = Server::mon();
    s.receive(&hello());
    s.sent();
    assert!(s.receive(&Request::to_mon().bytes()).is_empty(), "who it is comes later");
    assert_eq!(reply(&s.sent()).0, 13);
    s.receive(&[0; 8]);
    s
}

#[test]
fn a_client_logs_in_at_a_monitor_as_with_msgr2() {
    let mut s = mon_with_client();
    let subscribe = MessageFrame { kind: 15, ..Default::default() };
    assert!(s.receive(&unsigned(&subscribe, 1)).is_empty(), "not before the login");
    let (conn, method, payload, more) = auth_of(&s.receive(&unsigned(&begin(&[CEPHX, NONE]), 2)));
    assert_eq!((method, &payload[..], more), (CEPHX, &[&[10], WHO].concat()[..], false));

    s.decide(conn, AuthVerdict::More { global_id: 4123, payload: Bytes::from_static(b"challenge") });
    assert_eq!(login_reply(&s.sent()), (CEPHX, 0, 4123, Bytes::from_static(b"challenge")));
    let (_, _, payload, more) = auth_of(&s.receive(&unsigned(&mauth(CEPHX, b"answer"), 3)));
    assert_eq!((&payload[..], more), (&b"answer"[..], true));

    let events = s.decide(conn, done(Some(secrets())));
    let (conn, peer) = connected(&events);
    assert_eq!((peer.global_id, peer.entity.as_str()), (4123, "client.x"));
    assert_eq!(login_reply(&s.sent()), (CEPHX, 0, 4123, Bytes::from_static(b"proof")));
    // Messages are not signed, and numbered from the first reply on.
    assert_matches!(s.receive(&unsigned(&subscribe, 4))[..], [Event::Message { .. }]);
    s.messenger.send(NOW, conn, write_op());
    let sent = s.sent();
    assert_eq!((sent[1], sent[sent.len() - 1]), (3, 1));
    // Tickets are requested later.
    assert_matches!(s.receive(&unsigned(&mauth(CEPHX, b"tickets"), 5))[..], [Event::Message { .. }]);
}

#[test]
fn a_login_that_is_refused_is_answered_and_may_be_repeated() {
    let mut s = mon_with_client();
    s.receive(&unsigned(&begin(&[7]), 1));
    assert_eq!(login_reply(&s.sent()), (0, -95, 0, Bytes::new()));
    let (conn, method, ..) = auth_of(&s.receive(&unsigned(&begin(&[NONE]), 2)));
    assert_eq!(method, NONE);
    s.decide(conn, AuthVerdict::Bad { result: -13 });
    assert_eq!(login_reply(&s.sent()), (NONE, -13, 0, Bytes::new()));
    let (conn, ..) = auth_of(&s.receive(&unsigned(&begin(&[NONE]), 3)));
    connected(&s.decide(conn, done(None)));
}

#[test]
fn each_misbehaviour_has_its_name() {
    let after_hello = |rest: &[u8]| [&hello(), rest].concat();
    let request = Request::to_osd(NONE);
    assert_eq!(Server::osd().error_after(b"ceph v2\n"), Some(V1Error::Banner));
    let daemon = Request { host_type: 4, ..request.clone() };
    assert_eq!(Server::osd().error_after(&after_hello(&daemon.bytes())), Some(V1Error::NotAClient(4)));
    let mut long = Request { authorizer: Vec::new(), ..request.clone() }.bytes();
    long[28..32].copy_from_slice(&u32::MAX.to_le_bytes());
    let too_long = V1Error::AuthorizerTooLong { len: u32::MAX, max: 65536 };
    assert_eq!(Server::osd().error_after(&after_hello(&long)), Some(too_long));
    let twice = [request.bytes(), request.bytes()].concat();
    assert_eq!(Server::osd().error_after(&after_hello(&twice)), Some(V1Error::Impatient));

    let open = || osd_with_client(features::ALL & !features::RECONNECT_SEQ, None).0;
    assert_eq!(open().error_after(&[77]), Some(V1Error::UnknownTag(77)));
    let change = |at: usize| {
        let mut bytes = unsigned(&write_op(), 1);
        bytes[at] ^= 1;
        bytes
    };
    assert_eq!(open().error_after(&change(20)), Some(V1Error::HeaderCrc));
    assert_eq!(open().error_after(&change(60)), Some(V1Error::Crc { kind: 42, part: "front" }));
    assert_eq!(open().error_after(&change(300)), Some(V1Error::Crc { kind: 42, part: "data" }));

    let early = mon_with_client().error_after(&unsigned(&write_op(), 1));
    assert_eq!(early, Some(V1Error::TooLong { kind: 42, part: "data", len: 5000, max: 0 }));
    let unasked = mon_with_client().error_after(&unsigned(&mauth(CEPHX, b"answer"), 1));
    assert_eq!(unasked, Some(V1Error::LoginOrder));
    let twice = [unsigned(&begin(&[NONE]), 1), unsigned(&begin(&[NONE]), 2)].concat();
    assert_eq!(mon_with_client().error_after(&twice), Some(V1Error::Impatient));
}

#[test]
fn a_client_that_reads_no_answers_before_it_logs_in_costs_little_memory() {
    let keepalives = [14, 0, 0, 0, 0, 0, 0, 0, 0].repeat(100_000);
    assert_eq!(mon_with_client().error_after(&keepalives), Some(V1Error::Unread { max: 256 << 10 }));
    let requests = Request { protocol: 23, ..Request::to_osd(NONE) }.bytes().repeat(100_000);
    assert_eq!(Server::osd().error_after(&[hello(), requests].concat()), Some(V1Error::Unread { max: 256 << 10 }));
}
