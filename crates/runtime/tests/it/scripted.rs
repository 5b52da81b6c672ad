//! A node whose behaviour is a closure.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use messages::{Body, Message, MessageFrame};
use node::{AuthReply, ConnId, Endpoint, Input, Node, Now, Output};
use os::{Access, AccessKind, Coll, ObjectRead};
use runtime::{
    AdminHandle, CompletionQueue, Disk, Endpoints, Identity, Listen, MemDisk, RuntimeConfig, completions, run_node,
};
use types::{EntityAddrVec, EntityName};

/// Handles an input.
type Script = Box<dyn FnMut(Input, &mut Vec<Output>) + Send>;

struct Scripted {
    script: Script,
    client_room: Arc<AtomicU64>,
    is_busy: bool,
}

impl Node for Scripted {
    fn handle(&mut self, _: Now, _: &dyn ObjectRead, input: Input, out: &mut Vec<Output>) {
        (self.script)(input, out);
    }

    fn next_wakeup(&self) -> Option<Duration> {
        None
    }

    fn accesses(&self, _: &dyn ObjectRead, msg: &Message) -> Vec<Access> {
        let Body::MOSDOp(m) = &msg.body else { return Vec::new() };
        vec![Access::new(Coll::Pg(m.pgid), m.hobj.clone(), AccessKind::Attrs)]
    }

    fn client_room(&self) -> u64 {
        self.client_room.load(Ordering::Relaxed)
    }

    fn runnable(&self) -> bool {
        self.is_busy
    }
}

/// A running node.
pub struct Running {
    pub addrs: EntityAddrVec,
    pub name: EntityName,
    pub admin: AdminHandle,
    /// What the script reported.
    pub seen: mpsc::Receiver<String>,
    thread: Option<JoinHandle<i32>>,
}

impl Running {
    pub fn sock(&self) -> SocketAddr {
        self.addrs.0[0].sock.expect("it listens")
    }

    /// The next report; fails if there is none in time.
    pub fn next(&self) -> String {
        self.seen.recv_timeout(Duration::from_secs(20)).expect("the node reports")
    }

    pub fn until(&self, wanted: &str) {
        while self.next() != wanted {}
    }

    /// Stops the node and returns its exit code.
    pub fn stop(self) -> i32 {
        let _ = self.admin.command_blocking("stop".into());
        self.wait()
    }

    /// Waits until the node ends by itself.
    pub fn wait(mut self) -> i32 {
        self.thread.take().expect("stopped once").join().expect("the driver does not panic")
    }
}

/// How a node is started.
pub struct Start {
    pub name: EntityName,
    pub endpoint: Endpoint,
    pub nonce: u32,
    pub admin_socket: Option<PathBuf>,
    /// See [`RuntimeConfig::workers`].
    pub workers: usize,
    /// The value of [`node::Node::client_room`].
    pub client_room: Arc<AtomicU64>,
    /// The node always has more work of its own.
    pub is_busy: bool,
}

impl Start {
    pub fn new(name: EntityName, endpoint: Endpoint) -> Self {
        let client_room = Arc::new(u64::MAX.into());
        Self { name, endpoint, nonce: 1, admin_socket: None, workers: 0, client_room, is_busy: false }
    }

    /// As [`Self::run_on`], with a disk in memory.
    pub fn run<S>(self, make: impl FnOnce(mpsc::Sender<String>) -> S) -> Running
    where
        S: FnMut(Input, &mut Vec<Output>) + Send + 'static,
    {
        self.run_on(
            || {
                let (completions, queue) = completions();
                (MemDisk::new(completions), queue)
            },
            make,
        )
    }

    /// `make` gets a channel to report to the test, and returns the function that handles all inputs except
    /// authentication and `stop`.
    pub fn run_on<S, D>(
        self,
        make_disk: impl FnOnce() -> (D, CompletionQueue) + Send + 'static,
        make: impl FnOnce(mpsc::Sender<String>) -> S,
    ) -> Running
    where
        S: FnMut(Input, &mut Vec<Output>) + Send + 'static,
        D: Disk + Send + 'static,
    {
        let listen = Listen { endpoint: self.endpoint, addr: "127.0.0.1:0".parse().unwrap(), nonce: self.nonce };
        let endpoints = Endpoints::bind(&[listen]).expect("a free port");
        let addrs = endpoints.addr(self.endpoint).into();
        let (report, seen) = mpsc::channel();
        let (admin, queue) = AdminHandle::new();
        let mut script = make(report);
        let script: Script = Box::new(move |input, out| match input {
            Input::Auth { conn, .. } => out.push(Output::AuthReply { conn, reply: let_in() }),
            Input::Admin { id, command } if command == "stop" => {
                out.push(Output::AdminReply { id, body: "stopping".into() });
                out.push(Output::Exit { code: 7 });
            }
            input => script(input, out),
        });
        let node = Scripted { script, client_room: self.client_room, is_busy: self.is_busy };
        let config = RuntimeConfig {
            admin: Some(queue),
            admin_socket: self.admin_socket,
            handle_signals: false,
            workers: self.workers,
            ..RuntimeConfig::new(self.name, self.name.num.to_string(), Identity::open([1; 32]))
        };
        let thread = std::thread::spawn(move || {
            let (disk, queue) = make_disk();
            run_node(node, endpoints, disk, queue, config).expect("the node runs")
        });
        Running { addrs, name: self.name, admin, seen, thread: Some(thread) }
    }
}

fn let_in() -> AuthReply {
    AuthReply::Done {
        name: EntityName::client(-1),
        entity: "client.admin".into(),
        global_id: 4242,
        caps: String::new(),
        payload: Bytes::new(),
        session: None,
    }
}

/// A message of an unknown type.
pub fn message(tid: u64, data: Bytes) -> Message {
    let wire = MessageFrame { kind: 9999, tid, priority: 127, data: data.into(), ..Default::default() };
    Message { tid, priority: 127, body: Body::Unknown(Box::new(wire)) }
}

pub fn data_of(m: &Message) -> Bytes {
    match &m.body {
        Body::Unknown(wire) => wire.data.to_bytes(),
        other => panic!("{other:?}"),
    }
}

pub fn reply(conn: ConnId, msg: Message) -> Output {
    Output::Send { to: node::Dest::Conn(conn), msg, after: None }
}
