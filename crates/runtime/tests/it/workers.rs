//! Clients whose sockets are served by threads of their own.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use messages::{MCommand, Message};
use node::{Dest, Endpoint, Input, Output};
use types::EntityName;

use crate::scripted::{Running, Start, data_of, message, reply};

const WORKERS: usize = 2;

/// Returns every message to its sender.
fn echo(client_room: Arc<AtomicU64>) -> Running {
    let start = Start::new(EntityName::osd(0), Endpoint::Public);
    Start { workers: WORKERS, client_room, ..start }.run(|report| {
        move |input, out| match input {
            Input::Message { conn, msg, .. } => out.push(reply(conn, msg)),
            Input::Reset { .. } => report.send("reset".into()).unwrap(),
            Input::Admin { id, .. } => out.push(Output::AdminReply { id, body: String::new() }),
            _ => {}
        }
    })
}

fn unlimited() -> Arc<AtomicU64> {
    Arc::new(u64::MAX.into())
}

fn data(tid: u64) -> Bytes {
    // Some fit into a segment, some need many reads.
    vec![tid as u8; [0, 100, 5_000, 70_000, 900_000][tid as usize % 5]].into()
}

/// Sends messages, of which it keeps `in_flight` under way, and checks that they come back in order.
fn client(server: &Running, nonce: u32, count: u64, in_flight: u64) -> Running {
    let to = Dest::Peer { via: Endpoint::Public, name: server.name, addrs: server.addrs.clone() };
    Start { nonce, ..Start::new(EntityName::client(7), Endpoint::Public) }.run(move |report| {
        let mut next = 0;
        let send = move |tid: u64| Output::Send { to: to.clone(), msg: message(tid, data(tid)), after: None };
        move |input, out| match input {
            Input::Start => out.extend((0..in_flight).map(&send)),
            Input::Message { msg, .. } => {
                assert_eq!((msg.tid, data_of(&msg)), (next, data(next)));
                next += 1;
                if next + in_flight <= count {
                    out.push(send(next + in_flight - 1));
                }
                if next == count {
                    report.send("done".into()).unwrap();
                }
            }
            Input::Reset { .. } => report.send("reset".into()).unwrap(),
            _ => {}
        }
    })
}

#[test]
fn each_client_gets_its_replies_in_order() {
    let server = echo(unlimited());
    let clients: Vec<Running> = (0..5).map(|n| client(&server, 10 + n, 200, 20)).collect();
    for client in clients {
        assert_eq!(client.next(), "done");
        client.stop();
        assert_eq!(server.next(), "reset");
    }
    server.stop();
}

#[test]
fn little_room_delays_clients_but_none_forever() {
    let server = echo(Arc::new(1.into()));
    let clients: Vec<Running> = (0..5).map(|n| client(&server, 10 + n, 50, 10)).collect();
    clients.iter().for_each(|client| assert_eq!(client.next(), "done"));
    for client in clients {
        client.stop();
    }
    server.stop();
}

#[test]
fn nothing_is_accepted_while_the_node_has_no_room() {
    let room = Arc::new(AtomicU64::new(0));
    let server = echo(room.clone());
    let client = client(&server, 10, 5, 5);
    assert!(client.seen.recv_timeout(Duration::from_millis(300)).is_err());
    room.store(1 << 20, Ordering::Relaxed);
    // The room is looked at after each turn.
    let _ = server.admin.command_blocking("anything".into());
    assert_eq!(client.next(), "done");
    client.stop();
    server.stop();
}

#[test]
fn commands_need_no_room_until_their_client_sends_an_operation() {
    for workers in [0, WORKERS] {
        let room = Arc::new(AtomicU64::new(0));
        let start = Start { workers, client_room: room.clone(), ..Start::new(EntityName::osd(0), Endpoint::Public) };
        let server = start.run(|report| {
            move |input, out| match input {
                Input::Message { msg, .. } => report.send(msg.tid.to_string()).unwrap(),
                Input::Admin { id, .. } => out.push(Output::AdminReply { id, body: String::new() }),
                _ => {}
            }
        });
        let send = |nonce, messages: Vec<Message>| {
            let to = Dest::Peer { via: Endpoint::Public, name: server.name, addrs: server.addrs.clone() };
            Start { nonce, ..Start::new(EntityName::client(7), Endpoint::Public) }.run(move |_| {
                move |input, out| {
                    if let Input::Start = input {
                        out.extend(messages.iter().map(|msg| Output::Send {
                            to: to.clone(),
                            msg: msg.clone(),
                            after: None,
                        }));
                    }
                }
            })
        };
        let command = |tid| Message::new(MCommand::default()).with_tid(tid);
        let busy = send(10, vec![command(1), message(2, Bytes::new()), command(3)]);
        assert_eq!(server.next(), "1");
        let operator = send(11, vec![command(4), command(5)]);
        assert_eq!([server.next(), server.next()], ["4", "5"]);
        assert!(server.seen.recv_timeout(Duration::from_millis(200)).is_err());
        room.store(1 << 20, Ordering::Relaxed);
        let _ = server.admin.command_blocking("anything".into());
        assert_eq!([server.next(), server.next()], ["2", "3"]);
        [busy, operator, server].into_iter().for_each(|node| _ = node.stop());
    }
}

#[test]
fn a_client_that_sends_commands_faster_than_they_are_answered_needs_room() {
    let client_room = Arc::new(AtomicU64::new(0));
    let start = Start { workers: WORKERS, client_room, ..Start::new(EntityName::osd(0), Endpoint::Public) };
    let server = start.run(|report| {
        move |input, out| {
            if let Input::Message { conn, msg, .. } = input {
                report.send(msg.tid.to_string()).unwrap();
                out.extend((msg.tid == 9).then_some(Output::Send { to: Dest::Conn(conn), msg, after: None }));
            }
        }
    });
    let to = Dest::Peer { via: Endpoint::Public, name: server.name, addrs: server.addrs.clone() };
    // Ten more for each reply.
    let client = Start::new(EntityName::client(7), Endpoint::Public).run(move |_| {
        move |input, out| {
            if let Input::Start | Input::Message { .. } = input {
                let commands = (0..10).map(|tid| Message::new(MCommand::default()).with_tid(tid));
                out.extend(commands.map(|msg| Output::Send { to: to.clone(), msg, after: None }));
            }
        }
    });
    server.next();
    let seen = std::iter::from_fn(|| server.seen.recv_timeout(Duration::from_millis(200)).ok()).take(1000).count();
    assert!(seen < 100, "{seen}");
    [client, server].into_iter().for_each(|node| _ = node.stop());
}

#[test]
fn a_client_that_does_not_read_delays_nobody_else() {
    let server = echo(unlimited());
    let to = Dest::Peer { via: Endpoint::Public, name: server.name, addrs: server.addrs.clone() };
    // It is in the middle of a handler for as long as the test runs.
    let (release, wait) = std::sync::mpsc::channel::<()>();
    let deaf = Start { nonce: 99, ..Start::new(EntityName::client(8), Endpoint::Public) }.run(move |_| {
        move |input, out| match input {
            Input::Start => {
                let big = Bytes::from(vec![1; 1 << 20]);
                let send = |tid| Output::Send { to: to.clone(), msg: message(tid, big.clone()), after: None };
                out.extend((0..40).map(send));
            }
            Input::Message { .. } => drop(wait.recv()),
            _ => {}
        }
    });
    for nonce in 10..14 {
        let client = client(&server, nonce, 100, 10);
        assert_eq!(client.next(), "done");
        client.stop();
    }
    drop(release);
    deaf.stop();
    server.stop();
}

#[test]
fn a_client_that_leaves_in_the_middle_is_forgotten() {
    let server = echo(unlimited());
    let endless = client(&server, 10, u64::MAX, 20);
    let other = client(&server, 11, 50, 5);
    assert_eq!(other.next(), "done");
    endless.stop();
    assert_eq!(server.next(), "reset");
    other.stop();
    server.stop();
}

#[test]
fn garbage_ends_its_own_connection_only() {
    let server = echo(unlimited());
    let client = client(&server, 10, 5, 5);
    assert_eq!(client.next(), "done");
    let mut socket = TcpStream::connect(server.sock()).unwrap();
    socket.write_all(&[0xff; 4096]).unwrap();
    let _ = socket.read_to_end(&mut Vec::new());
    let other = self::client(&server, 11, 50, 5);
    assert_eq!(other.next(), "done");
    other.stop();
    client.stop();
    server.stop();
}

#[test]
fn replies_given_before_the_end_are_still_delivered() {
    let start = Start::new(EntityName::osd(0), Endpoint::Public);
    let server = Start { workers: WORKERS, ..start }.run(|_| {
        move |input, out| {
            if let Input::Message { conn, msg, .. } = input {
                out.extend((0..20).map(|tid| reply(conn, message(tid, data_of(&msg)))));
                out.push(Output::Exit { code: 3 });
            }
        }
    });
    let to = Dest::Peer { via: Endpoint::Public, name: server.name, addrs: server.addrs.clone() };
    let client = Start::new(EntityName::client(7), Endpoint::Public).run(move |report| {
        move |input, out| match input {
            Input::Start => {
                let msg = message(0, vec![5; 1 << 20].into());
                out.push(Output::Send { to: to.clone(), msg, after: None });
            }
            Input::Message { msg, .. } => report.send(msg.tid.to_string()).unwrap(),
            _ => {}
        }
    });
    (0..20).for_each(|tid| assert_eq!(client.next(), tid.to_string()));
    assert_eq!(server.wait(), 3);
    client.stop();
}

#[test]
fn a_node_that_has_ended_answers_no_commands_while_its_workers_finish() {
    let server = Start { workers: WORKERS, ..Start::new(EntityName::osd(0), Endpoint::Public) }.run(|_| {
        |input, out| match input {
            Input::Start => {
                // The command arrives meanwhile.
                std::thread::park_timeout(Duration::from_millis(200));
                out.push(Output::Exit { code: 1 });
            }
            Input::Admin { id, .. } => out.push(Output::AdminReply { id, body: "running".into() }),
            _ => {}
        }
    });
    assert_eq!(server.admin.command_blocking("version".into()), None);
    assert_eq!(server.wait(), 1);
}
