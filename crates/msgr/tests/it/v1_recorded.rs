//! Connections of messenger v1 between programs of Ceph 16.2.15, byte for byte: what the clients sent is understood, and
//! what we send is what the real daemons sent.

use std::time::Duration;

use bytes::Bytes;
use denc::Decoder;
use msgr::{AuthVerdict, Config, ConnKey, Event, LinkKey, MessageFrame, Messenger, Policies};
use types::options::{Config as Options, Source};
use types::{EntityAddr, EntityName};

use crate::golden::unhex;

/// `NAME client BYTES` and `NAME server BYTES`, of clusters that no longer exist.
const RECORDED: &str = include_str!("../../testdata/v1.txt");

const NOW: Duration = Duration::from_secs(1);
const ADDR_LEN: usize = 136;
const BANNER_LEN: usize = 9 + 2 * ADDR_LEN;
const REPLY_LEN: usize = 26;
const HEADER_LEN: usize = 53;
const FOOTER_LEN: usize = 21;
const MESSAGE: u8 = 7;
const SEQ: u8 = 13;
const CHALLENGE: u8 = 16;
const MAUTH_REPLY: u16 = 18;

fn recorded(name: &str, side: &str) -> Bytes {
    let prefix = format!("{name} {side} ");
    unhex(RECORDED.lines().find_map(|line| line.strip_prefix(&prefix)).expect("it was recorded"))
}

fn u32_at(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize
}

/// What a real daemon sent on one connection.
struct Daemon {
    banner: Bytes,
    /// The answers to connection requests.
    replies: Vec<Bytes>,
    /// Messages with their tags.
    messages: Vec<Bytes>,
}

impl Daemon {
    fn new(mut stream: Bytes) -> Self {
        let banner = stream.split_to(BANNER_LEN);
        let (mut replies, mut messages) = (Vec::new(), Vec::new());
        loop {
            let is_last = stream[0] != CHALLENGE;
            let seq = if stream[0] == SEQ { 8 } else { 0 };
            replies.push(stream.split_to(REPLY_LEN + u32_at(&stream, 21) + seq));
            if is_last {
                break;
            }
        }
        while let Some(tag) = stream.first() {
            if *tag != MESSAGE {
                stream = stream.slice(9..); // a keepalive or an acknowledgement
                continue;
            }
            if stream.len() < 1 + HEADER_LEN {
                break;
            }
            let len = 1 + HEADER_LEN + [23, 27, 31].map(|at| u32_at(&stream, at)).iter().sum::<usize>() + FOOTER_LEN;
            if stream.len() < len {
                break; // the recording ends
            }
            messages.push(stream.split_to(len));
        }
        Self { banner, replies, messages }
    }
}

fn open(message: &Bytes) -> MessageFrame {
    let u16_at = |at: usize| u16::from_le_bytes([message[at], message[at + 1]]);
    let mut rest = message.slice(1 + HEADER_LEN..);
    let [front, middle, data] = [23, 27, 31].map(|at| rest.split_to(u32_at(message, at)));
    MessageFrame {
        tid: u64::from_le_bytes(message[9..17].try_into().unwrap()),
        kind: u16_at(17),
        priority: u16_at(19),
        version: u16_at(21),
        data_off: u16_at(35),
        compat_version: u16_at(46),
        front,
        middle,
        data: data.into(),
    }
}

/// Plays a recorded client against our messenger, which says what the real daemon said.
struct Replay {
    messenger: Messenger,
    link: LinkKey,
    daemon: Daemon,
    /// How many of the daemon's replies and messages were compared.
    replies: usize,
    messages: usize,
    conn: Option<ConnKey>,
    received: Vec<MessageFrame>,
}

impl Replay {
    fn new(name: &str, us: EntityName) -> Self {
        let daemon = Daemon::new(recorded(name, "server"));
        let addr = |at: usize| denc::from_bytes::<EntityAddr>(daemon.banner.slice(at..at + ADDR_LEN)).unwrap();
        let (ours, client) = (addr(9), addr(9 + ADDR_LEN));
        let policies = if us.is_mon() { Policies::stateless() } else { Policies::for_clients() };
        let mut messenger = Messenger::new(Config::new(us, "0", ours.into(), policies));
        let mut options = Options::daemon();
        options.set("auth_supported", "cephx, none", Source::File).unwrap();
        messenger.set_protection(auth::Protection::configured(&options));
        let link = messenger.accept(NOW, client.sock.unwrap());
        let mut replay = Self { messenger, link, daemon, replies: 0, messages: 0, conn: None, received: Vec::new() };
        assert_eq!(replay.sent(), replay.daemon.banner);
        replay.play(&recorded(name, "client"));
        replay
    }

    fn sent(&mut self) -> Bytes {
        self.messenger.transmit(self.link).map(|tx| tx.take_all()).unwrap_or_default()
    }

    /// One byte at a time, because a client waits for its answers.
    fn play(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.messenger.handle_bytes(NOW, self.link, &[*byte]);
            while let Some(event) = self.messenger.poll_event() {
                match event {
                    Event::Auth { conn, method, more, .. } => self.answer(conn, more || method == 1),
                    Event::Connected { conn, .. } => self.conn = Some(conn),
                    Event::Message { message, .. } => self.received.push(message),
                    other => panic!("{other:?}"),
                }
            }
            if self.replies == 0 && self.messenger.transmit(self.link).unwrap().len() >= REPLY_LEN {
                self.compare_reply();
            }
        }
    }

    /// Decides as the real daemon did.
    fn answer(&mut self, conn: ConnKey, is_last: bool) {
        let is_login = self.replies > 0 && self.daemon.replies[self.replies - 1][0] != CHALLENGE;
        let (global_id, payload) = if is_login {
            let reply = open(&self.daemon.messages[self.messages]);
            assert_eq!(reply.kind, MAUTH_REPLY);
            let d = &mut Decoder::new(reply.front);
            let (_method, _result) = (d.u32().unwrap(), d.i32().unwrap());
            (d.u64().unwrap(), d.blob().unwrap())
        } else {
            let reply = &self.daemon.replies[self.replies];
            (4100, reply.slice(REPLY_LEN..REPLY_LEN + u32_at(reply, 21)))
        };
        let verdict = if is_last {
            AuthVerdict::Done { entity: "client.admin".to_owned(), global_id, payload, session: None }
        } else {
            AuthVerdict::More { global_id, payload }
        };
        // The answer to a keepalive.
        self.sent();
        self.messenger.auth_reply(NOW, conn, verdict);
        if is_login { self.compare_message() } else { self.compare_reply() }
    }

    fn compare_reply(&mut self) {
        // The number of connections that the daemon has made differs.
        let without_global_seq = |reply: &[u8]| [&reply[..9], &reply[13..]].concat();
        let (ours, theirs) = (self.sent(), &self.daemon.replies[self.replies]);
        assert_eq!(without_global_seq(&ours), without_global_seq(theirs));
        self.replies += 1;
    }

    fn compare_message(&mut self) {
        let ours = self.sent();
        assert_eq!(ours, self.daemon.messages[self.messages], "message {}", self.messages);
        self.messages += 1;
    }

    /// Sends the rest of the daemon's messages, and gives the client's.
    fn finish(mut self) -> Vec<u16> {
        self.sent();
        let conn = self.conn.expect("it was connected");
        while self.messages < self.daemon.messages.len() {
            let message = open(&self.daemon.messages[self.messages]);
            self.messenger.send(NOW, conn, message);
            self.compare_message();
        }
        assert!(self.messages > 0);
        self.received.iter().map(|m| m.kind).collect()
    }
}

#[test]
fn a_recorded_client_logs_in_at_a_monitor_with_and_without_a_key() {
    for name in ["mon-cephx", "mon-none"] {
        let kinds = Replay::new(name, EntityName::mon(0)).finish();
        assert!(kinds.contains(&15), "{name}: it subscribes to maps: {kinds:?}");
    }
}

#[test]
fn a_recorded_client_writes_to_an_osd() {
    let kinds = Replay::new("osd-none", EntityName::osd(0)).finish();
    assert!(kinds.contains(&42), "{kinds:?}");
}

#[test]
fn a_recorded_client_answers_an_osd_s_challenge() {
    // Its messages are signed with a key that we do not have here: auth has tests of signatures.
    let replay = Replay::new("osd-cephx", EntityName::osd(0));
    assert_eq!((replay.replies, replay.received.is_empty()), (2, false));
}
