//! A client appends numbered records to its object, dozens at a time, until another one has it blocklisted and takes over, as
//! happens to the owner of an image.
//!
//! The successor reads from any member. It must find all acknowledged records, each once and in order, and the object must
//! never change again.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use node::{Input, Node, Now, Output};
use os::ObjectRead;
use rados::{Client, ObjectOp, Reply, Request, RequestId};
use serde_json::json;
use types::{errno, osd_flag};

use crate::cluster::Cluster;
use crate::host::{self, Simulated};
use crate::rng::Rng;
use crate::world::HostId;

/// How many writes an owner has in flight at most.
const DEPTH: usize = 64;
/// How often a successor reads.
const READS: usize = 12;
/// Some writes are sent within this time before or after the command that blocklists their client.
const RACE: Duration = Duration::from_millis(50);
/// In seconds. It is more than a monitor's clock jumps in a run.
const BLOCKLISTED_FOR: u64 = 100 * 86_400;

/// What the two clients know about their object.
#[derive(Debug)]
struct Progress {
    object: ObjectOp,
    /// The successor acts this long after their start.
    after: Duration,
    acked: u64,
    /// The owner knows that it is blocklisted.
    is_fenced: bool,
    /// The number of records that the successor has found first, …
    found: Option<u64>,
    /// … and how often it has read.
    reads: usize,
}

impl Progress {
    fn read(&self) -> ObjectOp {
        self.object.clone().read(0, 0)
    }

    fn check(&mut self, reply: &Reply) {
        let name = &self.object.oid;
        let data = match reply {
            Reply::Op(reply) if reply.result >= 0 || reply.result == -errno::ENOENT => reply.data(0),
            _ => panic!("{name} cannot be read: {reply:?}"),
        };
        let records: Vec<u64> = data.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        let count = records.len() as u64;
        assert!(records.iter().copied().eq(0..count), "{name} has its records out of order: {records:?}");
        let found = *self.found.get_or_insert(count);
        assert!(count == found, "{name} changed after its takeover, from {found} to {count} records");
        assert!(count >= self.acked, "{name} has {count} records, but {} were acknowledged", self.acked);
        self.reads += 1;
    }
}

enum Role {
    Owner { sent: u64, in_flight: VecDeque<RequestId> },
    Successor { of: HostId, has_begun: bool },
}

/// See the module documentation.
struct TakeoverClient {
    client: Client,
    rng: Rng,
    role: Role,
    progress: Rc<RefCell<Progress>>,
    /// When the successor acts, on this host's clock.
    takeover_at: Option<Duration>,
    next_at: Option<Duration>,
}

impl TakeoverClient {
    fn act(&mut self, now: Duration) {
        let progress = self.progress.borrow();
        let takeover_at = *self.takeover_at.get_or_insert(now + progress.after);
        if self.next_at.is_none_or(|at| now < at) {
            return;
        }
        self.next_at = match &mut self.role {
            Role::Owner { .. } if progress.is_fenced => None,
            Role::Owner { sent, in_flight } => {
                for _ in 0..self.rng.between(1, 40).min((DEPTH - in_flight.len()) as u64) {
                    // A write that reads waits for those before it, and makes the next ones wait.
                    let op = progress.object.clone();
                    let op = if *sent > 0 && self.rng.percent(10) { op.read(0, 8) } else { op };
                    let op = op.append(Bytes::copy_from_slice(&sent.to_le_bytes()));
                    in_flight.push_back(self.client.submit(Request::Op(Box::new(op))));
                    *sent += 1;
                }
                let next = now + Duration::from_millis(self.rng.between(100, 3_000));
                let racing = takeover_at.saturating_sub(RACE) + RACE * self.rng.below(200) as u32 / 100;
                Some(if now + RACE < takeover_at { next.min(racing) } else { next })
            }
            Role::Successor { of, has_begun: has_begun @ false } if now >= takeover_at => {
                let addr = host::ip(*of).to_string();
                let cmd =
                    json!({"prefix": "osd blocklist", "blocklistop": "add", "addr": addr, "expire": BLOCKLISTED_FOR});
                self.client.submit(Request::MonCommand { cmd: cmd.to_string(), data: Bytes::new() });
                *has_begun = true;
                None
            }
            // Also before the takeover, since replicas get the permission to serve reads only when they have had one.
            Role::Successor { .. } => {
                self.client.submit(Request::Op(Box::new(progress.read().with_flags(osd_flag::BALANCE_READS))));
                None
            }
        };
    }

    fn ended(&mut self, now: Duration, id: RequestId, reply: &Reply) {
        let mut progress = self.progress.borrow_mut();
        match (&mut self.role, reply) {
            (Role::Owner { .. }, Reply::Op(reply)) if reply.result == -errno::EBLOCKLISTED => progress.is_fenced = true,
            (Role::Owner { in_flight, .. }, Reply::Op(reply)) if reply.result >= 0 => {
                let name = &progress.object.oid;
                assert!(in_flight.pop_front() == Some(id), "a write to {name} was answered before an earlier one");
                progress.acked += 1;
            }
            (Role::Successor { .. }, Reply::Command(reply)) if reply.r == 0 => {
                self.client.submit(Request::LatestMap);
            }
            (Role::Successor { has_begun: false, .. }, Reply::Op(_)) => {
                self.next_at = self.takeover_at.min(Some(now + Duration::from_millis(self.rng.below(300))));
            }
            (Role::Successor { .. }, Reply::Map(_)) => self.next_at = Some(now),
            (Role::Successor { .. }, Reply::Op(_)) => {
                progress.check(reply);
                let pause = Duration::from_millis(self.rng.below(1 << progress.reads));
                self.next_at = (progress.reads < READS).then_some(now + pause);
            }
            _ => panic!("a request of the takeover of {} failed: {reply:?}", progress.object.oid),
        }
    }
}

impl Node for TakeoverClient {
    fn handle(&mut self, now: Now, store: &dyn ObjectRead, input: Input, out: &mut Vec<Output>) {
        self.client.handle(now, store, input, out);
        while let Some((id, reply)) = self.client.next_reply() {
            self.ended(now.mono, id, &reply);
        }
        self.act(now.mono);
        if self.client.runnable() {
            self.client.handle(now, store, Input::Continue, out);
        }
    }

    fn next_wakeup(&self) -> Option<Duration> {
        self.client.next_wakeup().into_iter().chain(self.next_at).min()
    }

    fn runnable(&self) -> bool {
        self.client.runnable()
    }

    fn protection(&self) -> auth::Protection {
        self.client.protection()
    }
}

impl Simulated for TakeoverClient {
    fn describe(&self) -> Vec<String> {
        self.client.describe()
    }
}

/// Takeovers of one object after the other, each with new hosts.
#[derive(Debug, Default)]
pub struct Takeovers {
    objects: Vec<Rc<RefCell<Progress>>>,
    /// The owner and the successor of the last object.
    hosts: Vec<HostId>,
}

impl Takeovers {
    /// Starts an owner in the clients' first pool, and a successor that acts after this time. Does nothing while the last
    /// takeover is in progress.
    pub fn begin(&mut self, c: &mut Cluster, after: Duration) {
        if !self.is_idle() {
            return;
        }
        self.hosts.drain(..).for_each(|host| c.world.crash(host));
        let object = ObjectOp::new(c.work.borrow().pools[0], format!("owned-{}", self.objects.len()).as_str());
        let progress = Progress { object, after, acked: 0, is_fenced: false, found: None, reads: 0 };
        let progress = Rc::new(RefCell::new(progress));
        for name in ["owner", "successor"] {
            let (progress, owner) = (progress.clone(), self.hosts.first().copied());
            self.hosts.push(c.add_client(name, move |client, seed| {
                let role = match owner {
                    None => Role::Owner { sent: 0, in_flight: VecDeque::new() },
                    Some(of) => Role::Successor { of, has_begun: false },
                };
                let (rng, progress, next_at) = (Rng::new(seed), progress.clone(), Some(Duration::ZERO));
                Box::new(TakeoverClient { client, rng, role, progress, takeover_at: None, next_at })
            }));
        }
        self.objects.push(progress);
    }

    /// The host of the last owner.
    pub fn owner(&self) -> Option<HostId> {
        self.hosts.first().copied()
    }

    fn is_idle(&self) -> bool {
        self.objects.last().map(|last| last.borrow()).is_none_or(|last| last.is_fenced && last.reads >= READS)
    }

    /// Waits for the last takeover, and reads all objects again. Returns the number of acknowledged writes.
    pub fn end(&self, c: &mut Cluster) -> u64 {
        let has_ended = c.world.run_while(Duration::from_secs(150), |_| self.is_idle());
        assert!(has_ended, "a takeover does not end: {:?}\n{}", self.objects.last(), c.report());
        for progress in &self.objects {
            let read = progress.borrow().read();
            let reply = c.ask(Request::Op(Box::new(read)));
            progress.borrow_mut().check(&reply);
        }
        self.objects.iter().map(|progress| progress.borrow().acked).sum()
    }
}
