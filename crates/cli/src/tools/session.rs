//! A blocking session with a cluster. The client's node runs on its own thread; requests and replies go over channels.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use ::rados::{Client, CommandReply, Event, ObjectOp, OpReply, Reply, Request, RequestId, Setup};
use anyhow::{Result, anyhow, bail};
use auth::{CryptoKey, Entity, Protection};
use node::{Input, Node, Now, Output};
use os::ObjectRead;
use osdmap::OsdMap;
use runtime::{AdminHandle, Endpoints, Identity, MemDisk, RuntimeConfig, completions, run_node};
use types::{EntityName, PoolId, errno};

/// Identifies a request of a session.
pub(crate) type Ticket = u64;

/// A request on its way to the client's thread.
struct Submitted {
    request: Request,
    reply_to: ReplyTo,
}

/// Who gets the reply to a request.
enum ReplyTo {
    Session(Ticket),
    /// A call of [`Handle`], and who gets the events if the request is a watch.
    Call(Sender<Reply>, Option<Sender<Event>>),
}

/// The state of the client that other threads can read.
#[derive(Default)]
struct ClientState {
    /// A connection was refused.
    refused: AtomicBool,
    /// The client is to end.
    closed: AtomicBool,
    global_id: AtomicU64,
}

/// The client with its channels.
struct Bridge {
    client: Client,
    requests: Receiver<Submitted>,
    replies: Sender<(Ticket, Reply)>,
    events: Sender<Event>,
    pending: HashMap<RequestId, ReplyTo>,
    /// Watch cookie → who gets its events, if not `events`.
    watches: HashMap<u64, Sender<Event>>,
    state: Arc<ClientState>,
}

impl Bridge {
    fn submit(&mut self, Submitted { request, reply_to }: Submitted) {
        if let Request::Unwatch(cookie) = &request {
            self.watches.remove(cookie);
        }
        self.pending.insert(self.client.submit(request), reply_to);
    }

    fn reply(&mut self, id: RequestId, reply: Reply) {
        // Sending fails if nobody waits for the reply any more.
        match self.pending.remove(&id) {
            Some(ReplyTo::Session(ticket)) => {
                let _ = self.replies.send((ticket, reply));
            }
            Some(ReplyTo::Call(to, events)) => {
                if let (Reply::Watching(cookie), Some(events)) = (&reply, events) {
                    self.watches.insert(*cookie, events);
                }
                let _ = to.send(reply);
            }
            None => {}
        }
    }

    fn event(&mut self, event: Event) {
        let watch = match &event {
            Event::Notify { cookie, .. } | Event::WatchResumed { cookie } | Event::WatchLost { cookie, .. } => {
                self.watches.get(cookie)
            }
            Event::Log(_) => None,
        };
        let _ = watch.unwrap_or(&self.events).send(event);
    }
}

impl Node for Bridge {
    fn handle(&mut self, now: Now, store: &dyn ObjectRead, input: Input, out: &mut Vec<Output>) {
        let input = match input {
            // Wakes the node up: there are requests in the channel.
            Input::Admin { id, .. } => {
                out.push(Output::AdminReply { id, body: String::new() });
                if self.state.closed.load(Ordering::Relaxed) { Input::Shutdown } else { Input::Continue }
            }
            Input::Refused { name, via, addrs } => {
                self.state.refused.store(true, Ordering::Relaxed);
                Input::Refused { name, via, addrs }
            }
            input => input,
        };
        while let Ok(submitted) = self.requests.try_recv() {
            self.submit(submitted);
        }
        self.client.handle(now, store, input, out);
        self.state.global_id.store(self.client.global_id(), Ordering::Relaxed);
        while let Some((id, reply)) = self.client.next_reply() {
            self.reply(id, reply);
        }
        while let Some(event) = self.client.take_event() {
            self.event(event);
        }
    }

    fn next_wakeup(&self) -> Option<Duration> {
        self.client.next_wakeup()
    }

    fn runnable(&self) -> bool {
        self.client.runnable()
    }

    fn protection(&self) -> Protection {
        self.client.protection()
    }
}

/// Why a session does not open.
pub(super) enum NotOpen {
    /// The monitors do not accept the key, or require one.
    Denied(i32),
    /// Nobody listens at the monitors' addresses.
    Refused,
    NoAnswer,
    Failed(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for NotOpen {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// See the file's documentation.
pub struct Session {
    requests: Sender<Submitted>,
    replies: Receiver<(Ticket, Reply)>,
    events: Receiver<Event>,
    wakeup: AdminHandle,
    next: Ticket,
    /// Replies that arrived while another one was awaited.
    early: HashMap<Ticket, Reply>,
    state: Arc<ClientState>,
}

/// The session's client, for use by many threads.
#[derive(Clone)]
pub(crate) struct Handle {
    requests: Sender<Submitted>,
    wakeup: AdminHandle,
    state: Arc<ClientState>,
}

impl Handle {
    fn ask(&self, request: Request, events: Option<Sender<Event>>) -> Reply {
        let (to, reply) = channel();
        // If the client's thread has ended, sending fails, and `recv` as well.
        let _ = self.requests.send(Submitted { request, reply_to: ReplyTo::Call(to, events) });
        self.wakeup.poke();
        reply.recv().unwrap_or(Reply::Failed(errno::ESHUTDOWN))
    }
}

impl rbd::Cluster for Handle {
    fn call(&self, request: Request) -> Reply {
        self.ask(request, None)
    }

    fn watch(&self, object: ObjectOp, events: Sender<Event>) -> rbd::Result<u64> {
        // Zero stands for the OSD's `osd_client_watch_timeout`.
        let request = Request::Watch { object: Box::new(object), timeout: Duration::ZERO };
        match self.ask(request, Some(events)) {
            Reply::Watching(cookie) => Ok(cookie),
            other => Err(errno_of(&other).abs()),
        }
    }

    fn global_id(&self) -> u64 {
        self.state.global_id.load(Ordering::Relaxed)
    }

    fn random(&self) -> u32 {
        RandomState::new().hash_one(0) as u32
    }

    fn close(&self) {
        self.state.closed.store(true, Ordering::Relaxed);
        self.wakeup.poke();
    }
}

impl Session {
    /// Connects as `client.ID`, and waits until a monitor has sent the OSD map.
    pub(super) fn open(
        setup: Setup,
        id: &str,
        key: Option<(Entity, CryptoKey)>,
        timeout: Duration,
    ) -> Result<Self, NotOpen> {
        let mut session = Self::start(setup, id, key)?;
        let ticket = session.submit(Request::Map);
        let why = match session.wait_for(ticket, Some(timeout)) {
            Some(Reply::Failed(errno)) => NotOpen::Denied(errno),
            Some(_) => return Ok(session),
            None if session.state.refused.load(Ordering::Relaxed) => NotOpen::Refused,
            None => NotOpen::NoAnswer,
        };
        session.close();
        Err(why)
    }

    /// Starts the client's thread, which begins to connect.
    pub(crate) fn start(setup: Setup, id: &str, key: Option<(Entity, CryptoKey)>) -> Result<Self> {
        // Errors are returned to the caller; log lines are only for those who ask for them.
        if std::env::var_os("RUST_LOG").is_some() {
            runtime::init_tool_log();
        }
        let (requests, requests_in) = channel();
        let (replies_out, replies) = channel();
        let (events_out, events) = channel();
        let (wakeup, queue) = AdminHandle::new();
        let state = Arc::new(ClientState::default());
        let nonce = setup.nonce;
        let bridge = Bridge {
            client: Client::new(setup),
            requests: requests_in,
            replies: replies_out,
            events: events_out,
            pending: HashMap::new(),
            watches: HashMap::new(),
            state: state.clone(),
        };
        let config = RuntimeConfig {
            admin: Some(queue),
            handle_signals: false,
            read_threads: 1,
            ..RuntimeConfig::new(EntityName::client(-1), id, Identity { key, seed: runtime::entropy()? })
        };
        std::thread::Builder::new().name("client".to_owned()).spawn(move || {
            let (completions, queue) = completions();
            if let Err(e) = run_node(bridge, Endpoints::client(nonce), MemDisk::new(completions), queue, config) {
                tracing::error!("{e:#}");
            }
        })?;
        Ok(Self { requests, replies, events, wakeup, next: 1, early: HashMap::new(), state })
    }

    /// Ends the client. Otherwise its thread and its connections would last as long as the process: handles may still use them.
    pub(crate) fn close(&self) {
        rbd::Cluster::close(&self.handle());
    }

    pub(crate) fn handle(&self) -> Handle {
        Handle { requests: self.requests.clone(), wakeup: self.wakeup.clone(), state: self.state.clone() }
    }

    /// Sends a request without waiting for the reply.
    pub(crate) fn submit(&mut self, request: Request) -> Ticket {
        let ticket = self.next;
        self.next += 1;
        // If the client's thread has ended, waiting for the reply will fail.
        let _ = self.requests.send(Submitted { request, reply_to: ReplyTo::Session(ticket) });
        self.wakeup.poke();
        ticket
    }

    /// Waits for a notification or a line of the cluster log.
    pub(crate) fn next_event(&mut self, limit: Duration) -> Option<Event> {
        self.events.recv_timeout(limit).ok()
    }

    /// Waits for the next reply to any request.
    pub(crate) fn next_reply(&mut self, limit: Duration) -> Option<(Ticket, Reply)> {
        if let Some(ticket) = self.early.keys().next().copied() {
            return self.early.remove(&ticket).map(|r| (ticket, r));
        }
        self.replies.recv_timeout(limit).ok()
    }

    fn wait_for(&mut self, ticket: Ticket, limit: Option<Duration>) -> Option<Reply> {
        loop {
            if let Some(reply) = self.early.remove(&ticket) {
                return Some(reply);
            }
            let got = match limit {
                Some(limit) => self.replies.recv_timeout(limit),
                None => self.replies.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            let (other, reply) = got.ok()?;
            self.early.insert(other, reply);
        }
    }

    /// # Errors
    /// If the client's thread has ended.
    pub(crate) fn call(&mut self, request: Request) -> Result<Reply> {
        let ticket = self.submit(request);
        self.wait_for(ticket, None)
            .ok_or_else(|| anyhow!("the client has failed; run the command again with RUST_LOG=error to see why"))
    }

    /// Like [`Self::call`], with a time limit.
    pub(crate) fn call_within(&mut self, request: Request, limit: Duration) -> Option<Reply> {
        let ticket = self.submit(request);
        self.wait_for(ticket, Some(limit))
    }

    /// Runs an operation on an object. An operation that fails also has a reply.
    pub(crate) fn op(&mut self, op: ObjectOp) -> Result<OpReply> {
        match self.call(Request::Op(Box::new(op)))? {
            Reply::Op(reply) => Ok(reply),
            other => Ok(OpReply::failed(errno_of(&other))),
        }
    }

    /// Runs a command. If it could not be delivered, the reply has no text.
    pub(crate) fn command(&mut self, request: Request) -> Result<CommandReply> {
        match self.call(request)? {
            Reply::Command(reply) => Ok(reply),
            other => Ok(CommandReply { r: -errno_of(&other), ..CommandReply::default() }),
        }
    }

    pub(crate) fn pool(&mut self, name: &str) -> Result<std::result::Result<PoolId, i32>> {
        match self.call(Request::FindPool(name.to_owned()))? {
            Reply::Pool(id) => Ok(Ok(id)),
            other => Ok(Err(errno_of(&other))),
        }
    }

    pub(crate) fn latest_map(&mut self) -> Result<Arc<OsdMap>> {
        match self.call(Request::LatestMap)? {
            Reply::Map(map) => Ok(map),
            other => bail!("cannot get the OSD map: {}", types::errno::message(errno_of(&other))),
        }
    }
}

/// The errno of a reply that is not of the expected kind.
pub(super) fn errno_of(reply: &Reply) -> i32 {
    match reply {
        Reply::Failed(errno) => *errno,
        _ => errno::EIO,
    }
}

/// Waits until this process has so many threads of clients.
#[cfg(test)]
pub(crate) fn wait_for_clients(wanted: usize) {
    let clients = || {
        let tasks = std::fs::read_dir("/proc/self/task").expect("there is /proc").flatten();
        let names = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("comm")).ok());
        names.filter(|name| name == "client\n").count()
    };
    let begin = std::time::Instant::now();
    while clients() != wanted {
        assert!(begin.elapsed() < Duration::from_secs(10), "there are {} clients, not {wanted}", clients());
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::conf::Conf;
    use crate::tools::Connect;
    use crate::tools::keys::KeyOptions;

    const KEY: &str = "AQAAAAAAAAAAABAAMDEyMzQ1Njc4OWFiY2RlZg==";

    #[test]
    fn a_client_that_cannot_connect_ends() {
        // The system accepts connections to it, but nobody answers.
        let mon = TcpListener::bind("127.0.0.1:0").unwrap();
        let connect = Connect {
            mon_host: Some(format!("v2:{}", mon.local_addr().unwrap())),
            settings: Some(Conf::default()),
            keys: KeyOptions { key: Some(KEY.to_owned().into()), ..KeyOptions::default() },
            timeout: Some(Duration::from_millis(200)),
            ..Connect::default()
        };
        let why = connect.open().err().expect("nobody answers").to_string();
        assert!(why.contains("no answer"), "{why}");
        wait_for_clients(0);
    }
}
