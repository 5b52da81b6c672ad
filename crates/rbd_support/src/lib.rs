//! Commands, tasks and schedules for images (Ceph: the manager's module `rbd_support`).
//!
//! They require I/O, and the manager must never block. So this crate is a client of the cluster with its own threads.
//! [`serve`] receives the manager's requests ([`mgr::ImageRequest`]). While the manager is active, a [`worker::Worker`]
//! runs the tasks and schedules.
//!
//! Invariants:
//! - Tasks and schedules are stored in the pools, like in Ceph, before the client gets a reply.
//! - Another manager can take over at any time, and repeat any step.

#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods, reason = "the module has a clock and threads")]

mod clock;
mod commands;
mod failure;
mod level;
mod load;
mod mirror;
mod objects;
mod progress;
mod python;
mod schedule;
mod schedules;
mod spec;
mod stranded;
mod task;
mod worker;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use auth::CryptoKey;
use mgr::{ImageRequest, Reply};
use rbd::Cluster;

use crate::clock::Clock;
use crate::commands::{Command, Commands};
use crate::worker::Worker;

/// Delay after an error.
const RETRY: Duration = Duration::from_secs(2);
/// How long OSDs may not answer before another client asks them.
const PATIENCE: Duration = Duration::from_secs(300);
/// How often commands that wait for a worker are looked at.
const POLL: Duration = Duration::from_millis(10);

type Connect = Box<dyn Fn(Option<&CryptoKey>) -> Option<Arc<dyn Cluster>> + Send + Sync>;

/// The client of all workers, and its key.
#[derive(Default, Clone)]
struct Access {
    key: Option<CryptoKey>,
    client: Option<Arc<dyn Cluster>>,
}

/// Creates workers. This requires I/O, so it has its own thread.
struct Loader {
    connect: Connect,
    /// Never locked during I/O, which can take as long as a PG is down.
    access: Mutex<Access>,
    /// A thread runs [`Worker::compare_with`].
    is_comparing: AtomicBool,
}

impl Loader {
    fn access(&self) -> MutexGuard<'_, Access> {
        self.access.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The client of all workers. Connects if there is none.
    fn client(&self) -> Option<Arc<dyn Cluster>> {
        let Access { key, client } = self.access().clone();
        if client.is_some() {
            return client;
        }
        let new = (self.connect)(key.as_ref())?;
        let mut access = self.access();
        if access.key == key && access.client.is_none() {
            access.client = Some(new);
        } else {
            new.close();
        }
        access.client.clone()
    }

    fn load(&self, clock: Clock) -> Option<Worker> {
        let client = self.client()?;
        match Worker::load(client.clone(), clock) {
            Ok(worker) => Some(worker),
            Err(errno) => {
                tracing::warn!("cannot read the tasks and schedules of images: {}", types::errno::message(errno));
                // Connect again, because the client may have been blocklisted.
                self.access().client.take_if(|current| Arc::ptr_eq(current, &client));
                client.close();
                None
            }
        }
    }

    /// The next worker gets another client.
    fn drop_client(&self) {
        if let Some(client) = self.access().client.take() {
            client.close();
        }
    }

    /// The next worker gets a client with this key. Whoever waits for the old client gets an error.
    fn use_key(&self, key: Option<CryptoKey>) {
        let old = std::mem::replace(&mut *self.access(), Access { key, client: None });
        if let Some(client) = old.client {
            client.close();
        }
    }

    /// Finds out whether another client would get an answer.
    fn compare(self: &Arc<Self>, worker: &Arc<Worker>) {
        if self.is_comparing.swap(true, Ordering::Relaxed) {
            return;
        }
        let (loader, worker) = (self.clone(), worker.clone());
        let spawned = std::thread::Builder::new().name("images-compare".to_owned()).spawn(move || {
            let key = loader.access().key.clone();
            if let Some(other) = (loader.connect)(key.as_ref()) {
                worker.compare_with(&other, PATIENCE);
                other.close();
            }
            loader.is_comparing.store(false, Ordering::Relaxed);
        });
        if spawned.is_err() {
            self.is_comparing.store(false, Ordering::Relaxed);
        }
    }

    fn start(self: &Arc<Self>, clock: Clock) -> State {
        let (sender, worker) = channel();
        let loader = self.clone();
        let spawned = std::thread::Builder::new().name("images-load".to_owned()).spawn(move || {
            let worker = loader.load(clock);
            if worker.is_none() {
                std::thread::sleep(RETRY);
            }
            // This fails if another manager has taken over.
            let _ = sender.send(worker);
        });
        if let Err(why) = spawned {
            tracing::error!("cannot start the thread images-load: {why}");
        }
        State::Loading(worker)
    }
}

enum State {
    Inactive,
    Loading(Receiver<Option<Worker>>),
    Active(Arc<Worker>),
}

impl State {
    /// Starts the worker if it has been loaded.
    fn advance(self) -> Self {
        let Self::Loading(worker) = self else { return self };
        match worker.try_recv() {
            Ok(Some(worker)) => {
                let worker = Arc::new(worker);
                worker.start();
                Self::Active(worker)
            }
            Ok(None) | Err(TryRecvError::Disconnected) => Self::Inactive,
            Err(TryRecvError::Empty) => Self::Loading(worker),
        }
    }

    fn worker(&self) -> Option<&Arc<Worker>> {
        match self {
            Self::Active(worker) => Some(worker),
            _ => None,
        }
    }

    fn stop(self) {
        if let Self::Active(worker) = self {
            worker.stop();
        }
    }
}

/// Handles requests until their channel closes. `connect` creates a client of the cluster with this key, `utc_offset` is local
/// time minus UTC in seconds, and `answer` gets the reply to each command.
pub fn serve(
    requests: &Receiver<ImageRequest>,
    connect: impl Fn(Option<&CryptoKey>) -> Option<Arc<dyn Cluster>> + Send + Sync + 'static,
    utc_offset: impl Fn() -> i32,
    answer: impl Fn(u64, Reply) + Send + Sync + 'static,
) {
    let mut commands = Commands::new(Arc::new(answer));
    let loader =
        Arc::new(Loader { connect: Box::new(connect), access: Mutex::default(), is_comparing: AtomicBool::new(false) });
    let mut is_active = false;
    let mut state = State::Inactive;
    loop {
        let clock = Clock { utc_offset: utc_offset() };
        if matches!(&state, State::Active(worker) if worker.needs_client()) {
            tracing::warn!("the cluster no longer serves the client for work on images: connecting again");
            loader.drop_client();
            std::mem::replace(&mut state, State::Inactive).stop();
        }
        if let State::Active(worker) = &state
            && worker.is_stuck(PATIENCE)
        {
            loader.compare(worker);
        }
        // Daylight saving time has begun or ended, so all schedules have another time.
        if matches!(&state, State::Active(worker) if worker.clock != clock) {
            std::mem::replace(&mut state, State::Inactive).stop();
        }
        state = match state.advance() {
            State::Inactive if is_active => loader.start(clock),
            state => state,
        };
        match &state {
            State::Inactive => commands.refuse_waiting(),
            State::Loading(_) => commands.refuse_overdue(Instant::now()),
            State::Active(worker) => commands.run_waiting(worker),
        }
        let request = match &state {
            State::Inactive => requests.recv().map_err(|_| RecvTimeoutError::Disconnected),
            State::Loading(_) if commands.is_any_waiting() => requests.recv_timeout(POLL),
            _ => requests.recv_timeout(RETRY),
        };
        match request {
            Ok(ImageRequest::Active(active)) => {
                is_active = active;
                if !active {
                    std::mem::replace(&mut state, State::Inactive).stop();
                }
            }
            Ok(ImageRequest::Key(key)) => {
                loader.use_key(key);
                std::mem::replace(&mut state, State::Inactive).stop();
            }
            Ok(ImageRequest::Command { id, cmd, loads, recoveries, places }) => {
                state = state.advance();
                commands.add(Command { id, cmd: worker::parse(&cmd), loads, places }, recoveries, state.worker());
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return state.stop(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::AtomicI32;
    use std::sync::mpsc::Sender;
    use std::thread::JoinHandle;

    use auth::KeyType;
    use auth::caps::{Access, MgrCaps};
    use mgr::Places;
    use osdmap::OsdMap;
    use rados::{Event, ObjectOp, OpReply, Request};
    use types::PgPool;
    use types::errno::{EAGAIN, EBLOCKLISTED, ENOENT, EOPNOTSUPP};

    use super::*;

    /// What OSDs do with a client once it has read the tasks.
    #[derive(Default, PartialEq)]
    enum Then {
        #[default]
        Answer,
        Refuse,
        /// Not answer until it is closed.
        Wait,
    }

    /// A cluster with an empty pool for images.
    #[derive(Default)]
    struct Empty {
        then: Then,
        has_read_tasks: AtomicBool,
        is_closed: AtomicBool,
        /// The PG with the image `stuck` is down until somebody else waits here.
        is_up: Option<Arc<Barrier>>,
    }

    fn map() -> OsdMap {
        let mut map = OsdMap::default();
        let mut pool = PgPool::default();
        pool.application_metadata.insert("rbd".to_owned(), sorted::SortedMap::new());
        map.pools.insert(1, Arc::new(pool));
        map.pool_names.insert(1, "rbd".into());
        map
    }

    impl Cluster for Empty {
        fn call(&self, request: Request) -> rados::Reply {
            match request {
                Request::LatestMap => rados::Reply::Map(Arc::new(map())),
                Request::FindPool(_) => rados::Reply::Pool(1),
                Request::Op(_) if self.then != Then::Answer && self.has_read_tasks.load(Ordering::Relaxed) => {
                    while self.then == Then::Wait && !self.is_closed.load(Ordering::Relaxed) {
                        std::thread::sleep(Duration::from_millis(1));
                    }
                    rados::Reply::Op(OpReply::failed(EBLOCKLISTED))
                }
                Request::Op(op) => {
                    if let Some(is_up) = self.is_up.as_ref().filter(|_| op.oid == *"rbd_id.stuck") {
                        is_up.wait();
                    }
                    self.has_read_tasks.store(op.oid == *"rbd_task", Ordering::Relaxed);
                    rados::Reply::Op(OpReply::failed(ENOENT))
                }
                // The cluster's options, which contain a schedule.
                Request::MonCommand { .. } => {
                    let schedule = r#"[{"interval": "1d", "start_time": "00:00:00"}]"#;
                    let option = serde_json::json!({"name": "mgr/rbd_support/trash_purge_schedule", "value": schedule});
                    let data = format!("[{option}]").into();
                    rados::Reply::Command(rados::CommandReply { data, ..rados::CommandReply::default() })
                }
                _ => rados::Reply::Failed(EOPNOTSUPP),
            }
        }

        fn watch(&self, _: ObjectOp, _: Sender<Event>) -> rbd::Result<u64> {
            Err(EOPNOTSUPP)
        }

        fn global_id(&self) -> u64 {
            7
        }

        fn random(&self) -> u32 {
            7
        }

        fn close(&self) {
            self.is_closed.store(true, Ordering::Relaxed);
        }
    }

    /// The thread of an active manager.
    struct Serving {
        requests: Option<Sender<ImageRequest>>,
        replies: Receiver<(u64, Reply)>,
        /// Gets an item for each client that connects.
        connections: Receiver<()>,
        thread: Option<JoinHandle<()>>,
    }

    const LIST: &str = r#"{"prefix":"rbd task list"}"#;

    /// Where a client with these capabilities may change images.
    fn places(caps: &str) -> Places {
        let access = Access { read: true, write: true, exec: false };
        Places { caps: MgrCaps::parse(caps).expect("capabilities"), addr: [127, 0, 0, 1].into(), access }
    }

    #[test]
    fn a_client_neither_sees_nor_cancels_the_tasks_of_others() {
        let worker = Worker::load(Arc::new(Empty::default()), Clock { utc_offset: 0 }).expect("a worker");
        for (sequence, pool, nspace) in [(1, "mine", ""), (2, "other", ""), (3, "mine", "ns")] {
            let (pool, nspace, id) = (pool.to_owned(), nspace.to_owned(), Some("7".to_owned()));
            let refs = task::Refs { action: task::Action::TrashRemove, pool, nspace, image: None, id };
            worker.add_task(task::Task::new(sequence, format!("task-{sequence}"), String::new(), refs, 1));
        }
        let run = |prefix: &str, id: &str, caps: &str| {
            let cmd = serde_json::json!({"prefix": format!("rbd task {prefix}"), "task_id": id});
            let reply = worker.command(&cmd, Vec::new(), &places(caps));
            reply.map(|reply| String::from_utf8_lossy(&reply.data).matches("task-").count()).map_err(|why| why.errno)
        };
        let listed = [("allow *", 3), ("profile rbd", 3), ("profile rbd pool=mine", 2)];
        for (caps, count) in listed {
            assert_eq!(run("list", "", caps), Ok(count), "{caps}");
        }
        let tenant = "profile rbd pool=mine namespace=ns";
        assert_eq!((run("list", "", tenant), run("list", "task-3", tenant)), (Ok(1), Ok(1)));
        assert_eq!((run("list", "task-2", tenant), run("cancel", "task-2", tenant)), (Err(ENOENT), Err(ENOENT)));
        assert_eq!((run("cancel", "task-3", tenant), run("list", "", "allow *")), (Ok(0), Ok(2)));
    }

    impl Serving {
        /// `cluster` is what each client connects to.
        fn start(cluster: impl Fn() -> Empty + Send + Sync + 'static) -> Self {
            Self::start_at(|| 0, cluster)
        }

        fn start_at(
            utc_offset: impl Fn() -> i32 + Send + 'static,
            cluster: impl Fn() -> Empty + Send + Sync + 'static,
        ) -> Self {
            let (requests, requests_in) = channel();
            let (connected, connections) = channel();
            let (replied, replies) = channel();
            let connect = move |_: Option<&CryptoKey>| -> Option<Arc<dyn Cluster>> {
                let _ = connected.send(());
                Some(Arc::new(cluster()))
            };
            let answer = move |id, reply| _ = replied.send((id, reply));
            let thread = std::thread::spawn(move || serve(&requests_in, connect, utc_offset, answer));
            let serving = Self { requests: Some(requests), replies, connections, thread: Some(thread) };
            serving.send(ImageRequest::Active(true));
            serving
        }

        fn send(&self, request: ImageRequest) {
            self.requests.as_ref().expect("not dropped").send(request).expect("the thread runs");
        }

        fn send_command(&self, id: u64, cmd: &str) {
            let cmd = vec![cmd.to_owned()];
            let (loads, recoveries, places) = (Vec::new(), Vec::new(), places("allow *"));
            self.send(ImageRequest::Command { id, cmd, loads, recoveries, places });
        }

        /// The next reply: the command's number, and the result.
        fn result(&self) -> (u64, i32) {
            let (id, reply) = self.replies.recv_timeout(Duration::from_secs(20)).expect("a reply");
            (id, reply.r)
        }

        fn run(&self, cmd: &str) -> i32 {
            self.send_command(0, cmd);
            self.result().1
        }
    }

    impl Drop for Serving {
        fn drop(&mut self) {
            drop(self.requests.take());
            let ended = self.thread.take().map(JoinHandle::join);
            assert!(std::thread::panicking() || matches!(ended, Some(Ok(()))));
        }
    }

    #[test]
    fn it_connects_again_when_its_key_has_changed() {
        let serving = Serving::start(Empty::default);
        for round in 1..=3 {
            // The second command uses the client of the first.
            if round == 3 {
                serving.send(ImageRequest::Key(None));
            }
            assert_eq!(serving.run(LIST), 0);
            assert_eq!(serving.connections.try_iter().count(), usize::from(round != 2), "command {round}");
        }
    }

    #[test]
    fn a_new_key_is_used_at_once_although_the_client_with_the_old_one_waits_for_a_pg() {
        let is_first = AtomicBool::new(true);
        let serving = Serving::start(move || match is_first.swap(false, Ordering::Relaxed) {
            true => Empty { then: Then::Wait, has_read_tasks: AtomicBool::new(true), ..Empty::default() },
            false => Empty::default(),
        });
        assert_eq!(serving.connections.recv(), Ok(()));
        let key = CryptoKey::new(KeyType::Aes, types::UTime::default(), &[7; 16]).expect("a key");
        serving.send(ImageRequest::Key(Some(key)));
        assert_eq!(serving.run(LIST), 0);
    }

    #[test]
    fn it_connects_again_when_its_client_is_blocklisted() {
        let serving = Serving::start(|| Empty { then: Then::Refuse, ..Empty::default() });
        assert_eq!(serving.connections.recv(), Ok(()));
        let deadline = Instant::now() + Duration::from_secs(20);
        // Each request makes it check the worker.
        while serving.connections.try_recv().is_err() {
            assert!(Instant::now() < deadline, "it keeps its client");
            assert_eq!(serving.run(LIST), 0);
        }
    }

    #[test]
    fn a_command_that_waits_for_a_pg_delays_no_others() {
        let is_up = Arc::new(Barrier::new(2));
        let shared = is_up.clone();
        let serving = Serving::start(move || Empty { is_up: Some(shared.clone()), ..Empty::default() });
        serving.send_command(1, r#"{"prefix":"rbd task add remove","image_spec":"stuck"}"#);
        serving.send_command(2, r#"{"prefix":"progress"}"#);
        assert_eq!(serving.result(), (2, 0));
        is_up.wait();
        assert_eq!(serving.result(), (1, -ENOENT));
    }

    #[test]
    fn commands_that_wait_for_a_worker_delay_no_others_and_fail_when_another_manager_takes_over() {
        let serving = Serving::start(|| Empty { then: Then::Wait, has_read_tasks: true.into(), ..Empty::default() });
        (1..=3).for_each(|id| serving.send_command(id, LIST));
        serving.send_command(4, r#"{"prefix":"progress"}"#);
        assert_eq!(serving.result(), (4, 0));
        serving.send(ImageRequest::Active(false));
        assert_eq!([(); 3].map(|()| serving.result()), [1, 2, 3].map(|id| (id, -EAGAIN)));
        // Closes the client, for which a thread waits.
        serving.send(ImageRequest::Key(None));
    }

    #[test]
    fn only_a_limited_number_of_commands_wait_for_a_pg() {
        let serving = Serving::start(|| Empty { then: Then::Wait, ..Empty::default() });
        assert_eq!(serving.run(LIST), 0);
        let last = commands::PENDING_MAX as u64;
        (0..=last).for_each(|id| serving.send_command(id, r#"{"prefix":"rbd task add remove","image_spec":"a"}"#));
        assert_eq!(serving.result().1, -EAGAIN);
        serving.send(ImageRequest::Key(None));
    }

    #[test]
    fn a_task_that_cannot_be_cancelled_stays_in_the_list() {
        let cluster = Arc::new(Empty { then: Then::Refuse, ..Empty::default() });
        let worker = Worker::load(cluster, Clock { utc_offset: 0 }).expect("a worker");
        let task = task::Task::parse(task::tests::STORED, 1).expect("a task");
        let cancel = serde_json::json!({"prefix": "rbd task cancel", "task_id": task.id});
        worker.add_task(task);
        for _ in 0..2 {
            let result = worker.command(&cancel, Vec::new(), &places("allow *"));
            assert_eq!(result.map(drop).map_err(|why| why.errno), Err(EBLOCKLISTED));
        }
    }

    #[test]
    fn schedules_follow_a_change_of_the_local_time() {
        let utc_offset = Arc::new(AtomicI32::new(0));
        let offset = utc_offset.clone();
        let serving = Serving::start_at(move || offset.load(Ordering::Relaxed), Empty::default);
        let next_midnight = || {
            serving.send_command(1, r#"{"prefix":"rbd trash purge schedule status"}"#);
            serving.replies.recv().expect("a reply").1.data
        };
        let before = next_midnight();
        assert!(String::from_utf8_lossy(&before).contains("00:00:00"));
        // Two days, so that it does not matter whether this one ends now.
        utc_offset.store(2 * 86_400, Ordering::Relaxed);
        // The manager may be waiting for the next request with the old time.
        next_midnight();
        assert_ne!(next_midnight(), before);
    }

    #[test]
    fn a_client_without_answers_is_replaced_only_if_another_one_gets_some() {
        let ours = Arc::new(Empty { then: Then::Wait, ..Empty::default() });
        let worker = Arc::new(Worker::load(ours.clone(), Clock { utc_offset: 0 }).unwrap());
        worker.start();
        while !worker.is_stuck(Duration::ZERO) {
            std::thread::yield_now();
        }
        for (then, is_replaced) in [(Then::Refuse, false), (Then::Answer, true)] {
            let other = Empty { then, has_read_tasks: AtomicBool::new(true), ..Empty::default() };
            worker.compare_with(&(Arc::new(other) as Arc<dyn Cluster>), Duration::ZERO);
            assert_eq!(worker.needs_client(), is_replaced);
        }
        worker.stop();
        ours.close();
    }
}
