//! Messages, commits and misbehaving peers over TCP.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use node::{Dest, Endpoint, Input, Output, Token};
use os::{Coll, ObjectRead, ReadError, Transaction};
use runtime::{BulkRead, Disk, MemDisk, completions};
use types::{EntityAddrVec, EntityName, GHObject, KnownCrcs};

use crate::scripted::{Running, Start, data_of, message, reply};

fn echo() -> Running {
    Start::new(EntityName::mon(0), Endpoint::Public).run(|report| {
        move |input, out| match input {
            Input::Message { conn, msg, .. } => out.push(reply(conn, msg)),
            Input::Connected { peer, .. } => report.send(format!("connected {}", peer.entity)).unwrap(),
            Input::Reset { .. } => report.send("reset".into()).unwrap(),
            _ => {}
        }
    })
}

fn client_of(server: &Running, sizes: &'static [usize]) -> Running {
    client_at(server.name, server.addrs.clone(), sizes)
}

fn client_at(name: EntityName, addrs: EntityAddrVec, sizes: &'static [usize]) -> Running {
    Start::new(EntityName::osd(5), Endpoint::Public).run(move |report| {
        move |input, out| match input {
            Input::Start => out.extend(sizes.iter().enumerate().map(|(tid, size)| Output::Send {
                to: Dest::Peer { via: Endpoint::Public, name, addrs: addrs.clone() },
                msg: message(tid as u64, pattern(tid, *size)),
                after: None,
            })),
            Input::Message { msg, .. } => {
                let tid = msg.tid as usize;
                assert_eq!(data_of(&msg), pattern(tid, sizes[tid]));
                report.send(format!("reply {tid}")).unwrap();
            }
            Input::Connected { peer, incoming, .. } => {
                report.send(format!("connected to {} {incoming} {}", peer.name, peer.global_id)).unwrap();
            }
            Input::Reset { .. } => report.send("reset".into()).unwrap(),
            Input::Refused { name, .. } => report.send(format!("refused {name}")).unwrap(),
            _ => {}
        }
    })
}

fn pattern(tid: usize, size: usize) -> Bytes {
    (0..size).map(|i| (i * 7 + tid) as u8).collect()
}

#[test]
fn messages_of_all_sizes_come_back_in_order() {
    let server = echo();
    let client = client_of(&server, &[0, 1, 1023, 1024, 4096, 100_000, 4 << 20, 16 << 20, 4097, 0]);
    assert_eq!(client.next(), "connected to mon.0 false 4242");
    for tid in 0..10 {
        assert_eq!(client.next(), format!("reply {tid}"));
    }
    assert_eq!(server.next(), "connected client.admin");
    assert_eq!(client.stop(), 7);
    assert_eq!(server.next(), "reset");
    assert_eq!(server.stop(), 7);
}

#[test]
fn a_peer_that_nobody_listens_for_is_refused() {
    let server = echo();
    let (name, addrs) = (server.name, server.addrs.clone());
    server.stop();
    let client = client_at(name, addrs, &[10]);
    assert_eq!(client.next(), "refused mon.0");
    client.stop();
}

#[test]
fn garbage_ends_its_own_connection_only() {
    let server = echo();
    let client = client_of(&server, &[10; 3]);
    client.until("reply 2");
    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0xff; 4096],
        b"ceph v2\n\x10\x00\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0garbage garbage garbage garbage garbage",
    ] {
        let mut socket = TcpStream::connect(server.sock()).unwrap();
        socket.write_all(garbage).unwrap();
        // The server disconnects. Whether that is an error depends on unread data.
        let _ = socket.read_to_end(&mut Vec::new());
    }
    let other = client_of(&server, &[20]);
    other.until("reply 0");
    other.stop();
    client.stop();
    server.stop();
}

/// A disk that commits when the test says so.
struct SlowDisk {
    inner: MemDisk,
    submitted: mpsc::Sender<Token>,
}

impl Disk for SlowDisk {
    fn submit(&mut self, token: Token, txn: Transaction, known: &KnownCrcs) {
        self.inner.submit(token, txn, known);
        self.submitted.send(token).unwrap();
    }

    fn reader(&self) -> &dyn ObjectRead {
        self.inner.reader()
    }

    fn try_read_now(&self, _: Coll, _: &GHObject, _: u64, _: u64) -> Option<Result<Option<Bytes>, ReadError>> {
        None
    }

    fn bulk_reader(&self) -> Arc<dyn BulkRead> {
        self.inner.bulk_reader()
    }
}

#[test]
fn a_reply_waits_for_its_commit_and_a_read_for_its_thread() {
    let (real, queue) = completions();
    let (submitted, tokens) = mpsc::channel();
    // Ignores the commits of the inner disk.
    let disk = SlowDisk { inner: MemDisk::new(completions().0), submitted };
    let start = Start::new(EntityName::mon(0), Endpoint::Public);
    let server = start.run_on(
        move || (disk, queue),
        |report| {
            let mut waiting = None;
            move |input, out| match input {
                Input::Start => report.send("started".into()).unwrap(),
                Input::Message { conn, msg, .. } => {
                    let token = Token(msg.tid + 100);
                    waiting = Some(conn);
                    // The send is output first, but still waits for the commit.
                    out.push(Output::Send { to: Dest::Conn(conn), msg, after: Some(token) });
                    out.push(Output::Submit { token, txn: Transaction::new() });
                }
                Input::Committed(token) => {
                    report.send(format!("committed {}", token.0)).unwrap();
                    out.push(Output::Read { token, coll: Coll::Meta, oid: GHObject::min(), off: 0, len: 10 });
                }
                Input::ReadDone { token, result } => {
                    report.send(format!("read {} {result:?} {}", token.0, waiting.is_some())).unwrap();
                }
                _ => {}
            }
        },
    );
    server.until("started");
    let client = client_of(&server, &[5, 6]);
    assert_eq!((tokens.recv().unwrap(), tokens.recv().unwrap()), (Token(100), Token(101)));
    assert_eq!(client.next(), "connected to mon.0 false 4242");
    assert!(client.seen.try_recv().is_err(), "no reply before the commit");
    real.committed(Token(101));
    assert_eq!((client.next(), client.next()), ("reply 0".into(), "reply 1".into()));
    assert_eq!((server.next(), server.next()), ("committed 100".into(), "committed 101".into()));
    // Reads are concurrent.
    let mut reads = [server.next(), server.next()];
    reads.sort();
    assert_eq!(reads, ["read 100 Ok(None) true", "read 101 Ok(None) true"]);
    client.stop();
    server.stop();
}

#[test]
fn clients_are_not_read_while_the_node_has_no_room_and_daemons_are() {
    let start = Start::new(EntityName::osd(0), Endpoint::Public);
    let room = start.client_room.clone();
    let server = start.run(|report| {
        move |input, out| match input {
            Input::Message { msg, .. } => report.send(format!("{} bytes", data_of(&msg).len())).unwrap(),
            Input::Admin { id, .. } => out.push(Output::AdminReply { id, body: String::new() }),
            _ => {}
        }
    });
    room.store(0, Ordering::Relaxed);
    let sender = |name, size: usize| {
        let (server, addrs) = (server.name, server.addrs.clone());
        Start::new(name, Endpoint::Public).run(move |_| {
            move |input, out| {
                if let Input::Start = input {
                    let to = Dest::Peer { via: Endpoint::Public, name: server, addrs: addrs.clone() };
                    out.push(Output::Send { to, msg: message(1, pattern(1, size)), after: None });
                }
            }
        })
    };
    let client = sender(EntityName::client(7), 1_000_000);
    // The daemon's message arrives before the client's, although that was sent earlier.
    std::thread::sleep(Duration::from_millis(100));
    let daemon = sender(EntityName::osd(5), 2_000_000);
    assert_eq!(server.next(), "2000000 bytes");
    assert!(server.seen.recv_timeout(Duration::from_millis(300)).is_err());
    room.store(1, Ordering::Relaxed);
    // Throttled clients are checked after each turn.
    let _ = server.admin.command_blocking("anything".into());
    assert_eq!(server.next(), "1000000 bytes");
    client.stop();
    daemon.stop();
    server.stop();
}

#[test]
fn peers_with_many_expensive_requests_do_not_keep_the_event_loop_to_themselves() {
    const REQUESTS: usize = 300;
    // Without room at first, they are served from the queue of flow control.
    let [client, osd] = [EntityName::client(7), EntityName::osd(7)];
    for (peer, first_room, workers) in
        [(client, u64::MAX, 0), (client, 0, 0), (client, u64::MAX, 1), (osd, u64::MAX, 0)]
    {
        let start = Start { workers, ..Start::new(EntityName::osd(0), Endpoint::Public) };
        let room = start.client_room.clone();
        room.store(first_room, Ordering::Relaxed);
        let server = start.run(|report| {
            let mut served = 0;
            move |input, out| match input {
                Input::Connected { .. } => report.send("connected".into()).unwrap(),
                Input::Message { .. } => {
                    served += 1;
                    report.send(format!("request {served}")).unwrap();
                    std::thread::sleep(Duration::from_millis(3));
                }
                Input::Admin { id, .. } => out.push(Output::AdminReply { id, body: served.to_string() }),
                _ => {}
            }
        });
        let clients = [7, 8].map(|n| {
            let to = Dest::Peer { via: Endpoint::Public, name: server.name, addrs: server.addrs.clone() };
            let request = move |_| Output::Send { to: to.clone(), msg: message(1, Bytes::new()), after: None };
            Start::new(EntityName { num: n, ..peer }, Endpoint::Public).run(move |_| {
                move |input, out| {
                    if let Input::Start = input {
                        out.extend((0..REQUESTS).map(&request));
                    }
                }
            })
        });
        if first_room == 0 {
            clients.iter().for_each(|_| server.until("connected"));
            room.store(u64::MAX, Ordering::Relaxed);
            server.admin.poke();
        }
        server.until("request 10");
        let served: usize = server.admin.command_blocking("how many".into()).unwrap().parse().unwrap();
        assert!(served < REQUESTS, "{served} requests came before the command");
        server.until(&format!("request {}", 2 * REQUESTS));
        clients.into_iter().chain([server]).for_each(|node| _ = node.stop());
    }
}

#[test]
fn osds_talk_over_one_session_whoever_speaks() {
    let quiet = Start::new(EntityName::osd(1), Endpoint::Cluster).run(|report| {
        move |input, out| match input {
            Input::Connected { peer, incoming, .. } => {
                report.send(format!("connected {} {incoming}", peer.name)).unwrap();
                // Replies by address, which must use the session that the peer has opened.
                let to = Dest::Peer { via: Endpoint::Cluster, name: peer.name, addrs: peer.addrs };
                out.push(Output::Send { to, msg: message(77, Bytes::new()), after: None });
            }
            Input::Message { msg, .. } => report.send(format!("got {}", msg.tid)).unwrap(),
            _ => {}
        }
    });
    let (name, addrs) = (quiet.name, quiet.addrs.clone());
    let talker = Start::new(EntityName::osd(2), Endpoint::Cluster).run(move |report| {
        move |input, out| match input {
            Input::Start => {
                let to = Dest::Peer { via: Endpoint::Cluster, name, addrs: addrs.clone() };
                out.push(Output::Send { to, msg: message(1, Bytes::new()), after: None });
            }
            Input::Message { msg, .. } => report.send(format!("got {}", msg.tid)).unwrap(),
            _ => {}
        }
    });
    assert_eq!(talker.next(), "got 77");
    assert_eq!(quiet.next(), "connected osd.2 true");
    assert_eq!(quiet.next(), "got 1");
    talker.stop();
    quiet.stop();
}

#[test]
fn the_admin_socket_answers_with_a_length_and_a_body() {
    let path = std::env::temp_dir().join(format!("spirula-admin-{}.asok", std::process::id()));
    let start = Start { admin_socket: Some(path.clone()), ..Start::new(EntityName::osd(1), Endpoint::Public) };
    let node = start.run(|report| {
        move |input, out| match input {
            Input::Start => report.send("started".into()).unwrap(),
            Input::Admin { id, command } => out.push(Output::AdminReply { id, body: format!("you said {command}") }),
            _ => {}
        }
    });
    node.until("started");
    let mut socket = std::os::unix::net::UnixStream::connect(&path).unwrap();
    socket.write_all(b"{\"prefix\":\"x\"}\0").unwrap();
    let mut answer = Vec::new();
    socket.read_to_end(&mut answer).unwrap();
    let body = b"you said {\"prefix\":\"x\"}";
    assert_eq!(answer, [&(body.len() as u32).to_be_bytes()[..], body].concat());
    node.stop();
    assert!(!path.exists(), "removed at the end");
}

#[test]
fn a_node_that_is_never_idle_still_gets_admin_commands() {
    let node = Start { is_busy: true, ..Start::new(EntityName::osd(1), Endpoint::Public) }.run(|report| {
        move |input, _| {
            if let Input::Admin { .. } = input {
                report.send("asked".into()).unwrap();
            }
        }
    });
    for _ in 0..3 {
        node.admin.poke();
        node.until("asked");
    }
    assert_eq!(node.stop(), 7);
}
