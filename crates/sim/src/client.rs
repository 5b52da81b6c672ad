//! Simulated clients: a `rados::Client` that runs random operations on a few shared objects and records them in the
//! [`History`], and the operator, who sends a scenario's requests.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use messages::PoolOp;
use node::{Input, Node, Now, Output};
use os::ObjectRead;
use rados::{Client, ObjectOp, Reply, Request, RequestId, Setup};
use sorted::SortedMap;
use types::{PoolId, SnapId, errno, osd_flag};

use crate::history::{History, OpId};
use crate::host::Simulated;
use crate::model::{self, Action, Answer, Op};
use crate::rng::Rng;

/// The workload of a client.
#[derive(Debug, Clone)]
pub struct Mix {
    /// The number of objects, shared by all clients.
    pub objects: u64,
    /// The number of concurrent operations per client.
    pub depth: usize,
    /// The maximum pause before the next operation.
    pub think: Duration,
    /// The maximum size of ordinary writes in bytes; a few are larger.
    pub bytes: u64,
    pub snaps: Snaps,
    /// Clients also call methods of object classes, and compare omap values.
    pub calls: bool,
    /// Most operations write whole objects, so that disks and quotas are used up.
    pub fills: bool,
    /// The percentage of these that write omap values, omap headers or attributes instead.
    pub fills_metadata: u64,
    /// The percentage of operations that remove an object, in addition to the usual few.
    pub removals: u64,
    /// The percentage of reads that any member of the PG may serve.
    pub balanced: u64,
}

/// The kind of snapshots taken during the workload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Snaps {
    #[default]
    None,
    /// Self-managed snapshots: from then on all clients write with them, read at them and roll back to them.
    OfClients,
    /// Pool snapshots, taken by a separate client ([`crate::snap_client`]).
    OfPool,
}

impl Default for Mix {
    fn default() -> Self {
        Self {
            objects: 6,
            depth: 4,
            think: Duration::from_millis(40),
            bytes: 600,
            snaps: Snaps::None,
            calls: false,
            fills: false,
            fills_metadata: 0,
            removals: 0,
            balanced: 50,
        }
    }
}

/// State shared by all clients of a scenario.
#[derive(Debug, Default)]
pub struct Work {
    pub history: History,
    pub mix: Mix,
    /// Clients start new operations.
    pub running: bool,
    /// Clients delete objects, also while their other operations wait for space.
    pub deleting: bool,
    /// The pools to work on, once they exist.
    pub pools: Vec<PoolId>,
    /// Existing snapshots, newest first.
    pub snaps: SortedMap<PoolId, Vec<SnapId>>,
    /// Operations without a result, by client.
    pub in_flight: SortedMap<usize, usize>,
    /// Makes written data unique.
    pub(crate) written: u64,
}

pub type SharedWork = Rc<RefCell<Work>>;

/// A client that runs a workload.
pub struct SimClient {
    client: Client,
    number: usize,
    rng: Rng,
    work: SharedWork,
    in_flight: SortedMap<RequestId, InFlight>,
    /// The pool of a snapshot that was requested.
    snapping: Option<(RequestId, PoolId)>,
    think_until: Duration,
}

/// An operation without a result.
struct InFlight {
    event: OpId,
    op: Op,
    /// The object, if any member of the PG may serve the read.
    anywhere: Option<(PoolId, String)>,
}

/// How many deletions a client has in flight, in addition to what may wait for space.
const DELETIONS_MAX: usize = 4;
/// The maximum number of snapshots per pool.
const SNAPS_MAX: usize = 6;
/// The attribute for compare-and-set.
const GUARD: &str = "guard";
/// The omap key for the same.
const CLAIM: &str = "claim";
/// The omap key with a number to which clients add.
const NUMBER: &str = "number";

impl SimClient {
    pub fn new(setup: Setup, number: usize, seed: u64, work: SharedWork) -> Self {
        // The operations of the previous incarnation have an unknown outcome.
        let lost = work.borrow_mut().in_flight.insert(number, 0).unwrap_or(0);
        work.borrow_mut().history.counts.unknown += lost as u64;
        Self {
            client: Client::new(setup),
            number,
            rng: Rng::new(seed),
            work,
            in_flight: SortedMap::new(),
            snapping: None,
            think_until: Duration::ZERO,
        }
    }

    fn start_op(&mut self, now: Now, pool: PoolId, name: &str, op: Op) {
        let mut request = model::request(&op, ObjectOp::new(pool, name));
        let anywhere = !request.is_write() && self.rng.percent(self.work.borrow().mix.balanced);
        if anywhere {
            request.flags |= osd_flag::BALANCE_READS;
        }
        let id = self.client.submit(Request::Op(Box::new(request)));
        let mut work = self.work.borrow_mut();
        let recorded_name = format!("{pool}/{name}");
        let event = work.history.begins(now.mono, self.number, &recorded_name, op.clone());
        *work.in_flight.entry(self.number).or_default() += 1;
        let anywhere = anywhere.then(|| (pool, name.to_owned()));
        self.in_flight.insert(id, InFlight { event, op, anywhere });
    }

    /// Repeats a read at once: what one member has returned, every other member must return as well, even if it has not
    /// heard of the commit.
    fn repeat_read(&mut self, now: Now, in_flight: InFlight) {
        if let Some((pool, name)) = in_flight.anywhere
            && self.work.borrow().running
            && self.rng.percent(70)
        {
            self.start_op(now, pool, &name, in_flight.op);
        }
    }

    /// Starts operations as the workload allows.
    fn work(&mut self, now: Now) {
        let (running, mix) = {
            let work = self.work.borrow();
            (work.running && !work.pools.is_empty(), work.mix.clone())
        };
        let deleting = self.work.borrow().deleting;
        let depth = if deleting { mix.depth + DELETIONS_MAX } else { mix.depth };
        while running && now.mono >= self.think_until && self.in_flight.len() < depth {
            let object = self.rng.below(mix.objects);
            let pools = self.work.borrow().pools.clone();
            let pool = pools[object as usize % pools.len()];
            let managed = mix.snaps == Snaps::OfClients;
            if managed && self.snapping.is_none() && self.rng.percent(1) {
                self.take_snapshot(pool);
            }
            let op = if deleting {
                vec![Action::EvenIfFull, Action::Remove]
            } else if managed {
                self.some_op_with_snaps(&mix, pool)
            } else {
                self.some_op(&mix)
            };
            let name = format!("hot-{object}");
            self.start_op(now, pool, &name, op);
            if mix.calls && !deleting && self.rng.percent(5) {
                self.start_burst(now, &mix, pool, &name);
            }
            self.think_until = now.mono + Duration::from_micros(self.rng.below(mix.think.as_micros() as u64 + 1));
        }
    }

    /// Calls that queue up behind a read, and so become ready at the same moment.
    fn start_burst(&mut self, now: Now, mix: &Mix, pool: PoolId, name: &str) {
        self.start_op(now, pool, name, vec![Action::ReadAll]);
        for _ in 0..3 {
            let call = self.some_call(mix);
            self.start_op(now, pool, name, call);
        }
    }

    /// Data that is written only once.
    fn unique(&mut self) -> Bytes {
        let mut work = self.work.borrow_mut();
        work.written += 1;
        format!("<{}.{}>", self.number, work.written).into()
    }

    /// Larger data that is written only once.
    fn content(&mut self, mix: &Mix) -> Bytes {
        let max = if self.rng.percent(3) { mix.bytes * 30 } else { mix.bytes };
        let len = self.rng.below(max) as usize + 1;
        self.unique_of(len.max(12))
    }

    /// The same in any length. Its period is a prime, so that blocks in the wrong place do not look alike.
    fn unique_of(&mut self, len: usize) -> Bytes {
        let period: Vec<u8> = self.unique().iter().copied().cycle().take(251).collect();
        Bytes::from(period.repeat(len.div_ceil(251))).slice(..len)
    }

    fn key(&mut self) -> String {
        format!("key-{}", self.rng.below(12))
    }

    fn filling_write(&mut self, mix: &Mix) -> Action {
        let content = self.unique_of(mix.bytes as usize);
        if mix.fills_metadata == 0 || !self.rng.percent(mix.fills_metadata) {
            return Action::WriteFull(content);
        }
        match self.rng.below(4) {
            0 => Action::SetXattr("large", content),
            1 => Action::OmapHeader(content),
            _ => Action::OmapSet([(self.key(), content)].into()),
        }
    }

    fn some_op(&mut self, mix: &Mix) -> Op {
        if mix.fills {
            return match self.rng.below(100) {
                0..20 => vec![Action::ReadAll],
                20..30 => vec![Action::Append(self.unique())],
                _ => vec![self.filling_write(mix)],
            };
        }
        if mix.removals > 0 && self.rng.percent(mix.removals) {
            return vec![Action::Remove];
        }
        if mix.calls && self.rng.percent(30) {
            return self.some_call(mix);
        }
        match self.rng.below(100) {
            0..28 => vec![Action::ReadAll],
            28..42 => vec![Action::Append(self.unique())],
            42..50 => vec![Action::WriteFull(self.content(mix)), Action::SetXattr("whole", self.unique())],
            50..58 => vec![Action::Write(self.rng.below(mix.bytes * 4), self.content(mix))],
            58..61 => vec![Action::Touch, Action::Truncate(self.rng.below(mix.bytes * 3))],
            61..67 => vec![Action::SetXattr("colour", self.unique())],
            67..69 => vec![Action::Touch, Action::RmXattr("colour")],
            69..78 => {
                let n = self.rng.between(1, 4);
                vec![Action::OmapSet((0..n).map(|_| (self.key(), self.unique())).collect())]
            }
            78..82 => vec![Action::Touch, Action::OmapRm(vec![self.key(), self.key()])],
            // Setting the attribute makes this a write even if there was no omap to clear.
            82..84 => vec![Action::Touch, Action::OmapClear, Action::SetXattr("cleared", self.unique())],
            84..86 => vec![Action::OmapHeader(self.unique()), Action::Append(self.unique())],
            86..91 => vec![Action::Remove],
            91..94 => vec![Action::Create, Action::SetXattr("made", self.unique())],
            // Comparing an attribute of a removed object gives a different error if a snapshot holds the object, and
            // with pool snapshots the model cannot know that.
            _ if mix.snaps == Snaps::OfPool => vec![Action::Append(self.unique())],
            _ => {
                // Of all clients that find the attribute absent, only one may set it. Others remove it again.
                if self.rng.percent(35) {
                    return vec![Action::Touch, Action::RmXattr(GUARD)];
                }
                let (mark, record) = (self.unique(), self.unique());
                vec![Action::Compare(GUARD, Bytes::new()), Action::SetXattr(GUARD, mark), Action::Append(record)]
            }
        }
    }

    /// A method of an object class that changes the object, together with writes.
    fn some_call(&mut self, mix: &Mix) -> Op {
        // With pool snapshots, the model cannot know whether a removed object is kept for them; see `some_op`.
        let kept_is_known = mix.snaps != Snaps::OfPool;
        let record = Action::Append(self.unique());
        let free = Bytes::new();
        let tag = format!("ref-{}", self.rng.below(4));
        match self.rng.below(20) {
            0..5 => vec![Action::Add(NUMBER, self.rng.between(1, 9) as i64), record],
            // The method does not see what the same operation wrote.
            5..7 => vec![Action::OmapSet([(NUMBER.to_owned(), "0".into())].into()), Action::Add(NUMBER, 1), record],
            // Nothing is added if the comparison fails.
            7..10 if kept_is_known => vec![Action::Add(NUMBER, 1), Action::Compare(GUARD, free), record],
            10..12 => vec![Action::Lock(String::from_utf8_lossy(&self.unique()).into_owned()), record],
            12..13 => vec![Action::Touch, Action::RmXattr(model::LOCK)],
            13..15 if kept_is_known => vec![record, Action::GetRef(tag)],
            15..17 if kept_is_known => vec![record, Action::PutRef(tag)],
            17..19 => {
                let claim = Action::OmapSet([(CLAIM.to_owned(), self.unique())].into());
                vec![Action::Touch, Action::OmapCompare(CLAIM, free), claim, record]
            }
            _ => vec![Action::Touch, Action::OmapRm(vec![CLAIM.to_owned()])],
        }
    }

    /// As [`Self::some_op`], with self-managed snapshots.
    fn some_op_with_snaps(&mut self, mix: &Mix, pool: PoolId) -> Op {
        let known = self.work.borrow().snaps.get(&pool).cloned().unwrap_or_default();
        let some = (!known.is_empty()).then(|| *self.rng.pick(&known));
        let mut op = match (self.rng.below(100), some) {
            (0..12, Some(snap)) => return vec![Action::ReadAt(snap)],
            // Setting the attribute makes this a write even if the object does not exist before or after.
            (12..16, Some(snap)) => vec![Action::RollBack(snap), Action::SetXattr("back", self.unique())],
            _ => self.some_op(mix),
        };
        if model::is_write(&op) {
            op.insert(0, Action::Knowing(known));
        }
        op
    }

    fn take_snapshot(&mut self, pool: PoolId) {
        if self.work.borrow().snaps.get(&pool).is_some_and(|s| s.len() >= SNAPS_MAX) {
            return;
        }
        let request = Request::PoolOp { pool, op: PoolOp::CreateUnmanagedSnap, name: String::new(), snap: 0 };
        self.snapping = Some((self.client.submit(request), pool));
    }

    /// Tells all clients about the newest snapshot. Operations in flight do not include it.
    fn snapshot_taken(&mut self, pool: PoolId, reply: &Reply) {
        // Without an answer the snapshot may or may not exist; nobody uses it.
        let Reply::Snap(newest) = *reply else { return };
        let mut work = self.work.borrow_mut();
        let known = work.snaps.entry(pool).or_default();
        if known.first().is_none_or(|s| newest > *s) {
            known.insert(0, newest);
        }
    }

    /// Reads all objects for the final check.
    fn read_all(&mut self, now: Now) {
        let objects = self.work.borrow().history.objects();
        for object in objects {
            if let Some((pool, name)) = object.split_once('/')
                && let Ok(pool) = pool.parse()
            {
                let snaps = self.work.borrow().snaps.get(&pool).cloned().unwrap_or_default();
                let reads = std::iter::once(Action::ReadAll).chain(snaps.into_iter().map(Action::ReadAt));
                reads.for_each(|read| self.start_op(now, pool, name, vec![read]));
            }
        }
    }

    fn ended(&mut self, event: OpId, op: &Op, reply: &Reply) {
        let Reply::Op(reply) = reply else { panic!("an operation was answered by {reply:?}") };
        let mut work = self.work.borrow_mut();
        *work.in_flight.entry(self.number).or_default() -= 1;
        match model::answer(op, reply) {
            Answer::Errno(errno::ETIMEDOUT) => work.history.counts.unknown += 1,
            answer => work.history.ends(event, answer, reply.version),
        }
    }
}

impl Node for SimClient {
    fn handle(&mut self, now: Now, store: &dyn ObjectRead, input: Input, out: &mut Vec<Output>) {
        // Any admin command requests the final check.
        if let Input::Admin { id, .. } = input {
            self.read_all(now);
            out.push(Output::AdminReply { id, body: String::new() });
            return self.client.handle(now, store, Input::Continue, out);
        }
        self.client.handle(now, store, input, out);
        while let Some((id, reply)) = self.client.next_reply() {
            if let Some(in_flight) = self.in_flight.remove(&id) {
                self.ended(in_flight.event, &in_flight.op, &reply);
                self.repeat_read(now, in_flight);
            } else if let Some((_, pool)) = self.snapping.take_if(|(asked, _)| *asked == id) {
                self.snapshot_taken(pool, &reply);
            }
        }
        self.work(now);
        if self.client.runnable() {
            self.client.handle(now, store, Input::Continue, out);
        }
    }

    fn next_wakeup(&self) -> Option<Duration> {
        let work = self.work.borrow();
        let depth = if work.deleting { work.mix.depth + DELETIONS_MAX } else { work.mix.depth };
        let work = work.running && !work.pools.is_empty() && self.in_flight.len() < depth;
        [self.client.next_wakeup(), work.then_some(self.think_until)].into_iter().flatten().min()
    }

    fn runnable(&self) -> bool {
        self.client.runnable()
    }

    fn protection(&self) -> auth::Protection {
        self.client.protection()
    }
}

impl Simulated for SimClient {
    fn describe(&self) -> Vec<String> {
        self.client.describe()
    }
}

/// A scenario's requests and their replies.
#[derive(Debug, Default)]
pub struct Mailbox {
    pub requests: VecDeque<(u64, Request)>,
    pub replies: BTreeMap<u64, Reply>,
}

/// The client that sends a scenario's requests.
pub struct Operator {
    client: Client,
    mailbox: Rc<RefCell<Mailbox>>,
    waiting: SortedMap<RequestId, u64>,
}

impl Operator {
    pub fn new(setup: Setup, mailbox: Rc<RefCell<Mailbox>>) -> Self {
        Self { client: Client::new(setup), mailbox, waiting: SortedMap::new() }
    }
}

impl Node for Operator {
    fn handle(&mut self, now: Now, store: &dyn ObjectRead, input: Input, out: &mut Vec<Output>) {
        while let Some((number, request)) = self.mailbox.borrow_mut().requests.pop_front() {
            self.waiting.insert(self.client.submit(request), number);
        }
        self.client.handle(now, store, input, out);
        while let Some((id, reply)) = self.client.next_reply() {
            if let Some(number) = self.waiting.remove(&id) {
                self.mailbox.borrow_mut().replies.insert(number, reply);
            }
        }
    }

    fn next_wakeup(&self) -> Option<Duration> {
        self.client.next_wakeup()
    }

    fn runnable(&self) -> bool {
        self.client.runnable()
    }

    fn protection(&self) -> auth::Protection {
        self.client.protection()
    }
}

impl Simulated for Operator {}
