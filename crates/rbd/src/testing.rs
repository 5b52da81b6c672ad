//! A cluster in memory for tests, with the real object classes, snapshots, watches and notifies.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use bytes::Bytes;
use cls::testing::Object;
use denc::{ByteStr, to_bytes};
use osdmap::OsdMap;
use rados::{CommandReply, Event, Notified, ObjectOp, OpReply, PoolOp, Reply, Request};
use sorted::{SortedMap, SortedSet};
use types::errno::{EBLOCKLISTED, EEXIST, ENOENT, ENOTCONN, EOPNOTSUPP, EPERM, ETIMEDOUT};
use types::osd_op::{OpArgs, OsdOp, op, op_flag};
use types::{
    AddrType, CloneInfo, EntityAddr, EntityName, NotifyReplies, ObjListSnapResponse, ObjListWatchResponse, PoolId,
    SNAP_HEAD, SnapContext, SnapId, WatchItem,
};

use crate::cluster::{Cluster, Errno, Pool, Result, decoded};

type Key = (PoolId, ByteStr, ByteStr);
/// Client, cookie and reply.
type Acks = Vec<((u64, u64), Bytes)>;

/// An object with its clones.
#[derive(Clone, Default)]
struct Stored {
    head: Object,
    seq: SnapId,
    /// Each clone with its snapshots, oldest first.
    clones: Vec<(Vec<SnapId>, Object)>,
}

struct Watch {
    key: Key,
    client: u64,
    events: Sender<Event>,
}

#[derive(Default)]
struct Inner {
    objects: SortedMap<Key, Stored>,
    last: u64,
    watches: BTreeMap<u64, Watch>,
    /// The replies to each notify.
    acks: BTreeMap<u64, Acks>,
    dead: SortedSet<u64>,
    /// Clients that will die, after how many writes, and whether the next one is applied nevertheless.
    dying: SortedMap<u64, (u32, bool)>,
    removed_snaps: SortedSet<SnapId>,
    removed_pools: SortedSet<PoolId>,
    /// The only namespace that clients' keys allow.
    only_nspace: Option<ByteStr>,
    /// Operations on removed pools.
    in_vain: u64,
    blocklisted: u32,
    written_bytes: u64,
}

/// Runs once, before a client does this.
type Hook = (String, Box<dyn FnOnce() + Send>);

#[derive(Default)]
pub struct Fake {
    inner: Mutex<Inner>,
    acked: Condvar,
    hook: Mutex<Option<Hook>>,
}

struct Client {
    fake: Arc<Fake>,
    id: u64,
    random: AtomicU32,
}

pub const POOL: PoolId = 1;
pub const OTHER_POOL: PoolId = 2;

impl Fake {
    /// The pool for a new client.
    pub fn pool(self: &Arc<Self>, client: u64) -> Pool {
        let client = Client { fake: self.clone(), id: client, random: AtomicU32::new(1) };
        Pool::open(Arc::new(client), "rbd", "").expect("the pool")
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no test has panicked")
    }

    /// Runs `what` before the next write to an object.
    pub fn before_write_to(&self, oid: &str, what: impl FnOnce() + Send + 'static) {
        *self.hook.lock().expect("no test has panicked") = Some((format!("write {oid}"), Box::new(what)));
    }

    /// Runs `what` before the next read of an object.
    pub fn before_read_of(&self, oid: &str, what: impl FnOnce() + Send + 'static) {
        *self.hook.lock().expect("no test has panicked") = Some((format!("read {oid}"), Box::new(what)));
    }

    /// Runs `what` before an object is watched.
    pub fn before_watch_of(&self, oid: &str, what: impl FnOnce() + Send + 'static) {
        *self.hook.lock().expect("no test has panicked") = Some((format!("watch {oid}"), Box::new(what)));
    }

    fn run_hook(&self, before: &str) {
        let due = self.hook.lock().expect("no test has panicked").take_if(|hook| hook.0 == before);
        if let Some((_, what)) = due {
            what();
        }
    }

    /// Removes a pool. Returns how many operations on it there were since.
    pub fn remove_pool(&self, id: PoolId) -> u64 {
        let mut inner = self.lock();
        inner.removed_pools.insert(id);
        inner.objects.retain(|key, _| key.0 != id);
        inner.in_vain
    }

    /// Refuses operations in all other namespaces.
    pub fn allow_only(&self, nspace: &str) {
        self.lock().only_nspace = Some(nspace.into());
    }

    /// Ends a client's watches, and refuses its further requests.
    pub fn kill(&self, client: u64) {
        let mut inner = self.lock();
        inner.dead.insert(client);
        inner.watches.retain(|_, w| w.client != client);
    }

    /// Like [`Self::kill`], and the client learns of it from its watches.
    pub fn shut_out(&self, client: u64) {
        for (cookie, watch) in self.lock().watches.iter().filter(|(_, watch)| watch.client == client) {
            let _ = watch.events.send(Event::WatchLost { cookie: *cookie, errno: EBLOCKLISTED });
        }
        self.kill(client);
    }

    /// The client is alive after all, and its blocklist entry has expired.
    pub fn forgive(&self, client: u64) {
        self.lock().dead.remove(&client);
    }

    /// Like [`Self::kill`], after this number of writes.
    pub fn kill_after(&self, client: u64, writes: u32) {
        self.lock().dying.insert(client, (writes, false));
    }

    /// The same, but the next write is applied, and only its reply is lost.
    pub fn cut_off_after(&self, client: u64, writes: u32) {
        self.lock().dying.insert(client, (writes, true));
    }

    /// Ends all watches, like an OSD after a long interruption.
    pub fn lose_watches(&self) {
        let lost = std::mem::take(&mut self.lock().watches);
        for (cookie, watch) in lost {
            let _ = watch.events.send(Event::WatchLost { cookie, errno: ENOTCONN });
        }
    }

    pub fn blocklisted(&self) -> u32 {
        self.lock().blocklisted
    }

    /// The data of all successful `WRITE` and `WRITEFULL` ops.
    pub fn written_bytes(&self) -> u64 {
        self.lock().written_bytes
    }

    /// The names of all objects that exist or have clones.
    pub fn names(&self) -> Vec<String> {
        let exists = |s: &Stored| s.head.exists || !s.clones.is_empty();
        self.lock().objects.iter().filter(|(_, s)| exists(s)).map(|((_, _, oid), _)| oid.to_string()).collect()
    }
}

impl Stored {
    fn at(&self, snap: SnapId) -> Option<&Object> {
        let object = match self.clones.iter().find(|(snaps, _)| snaps.contains(&snap)) {
            Some((_, clone)) => clone,
            None if snap == SNAP_HEAD || snap > self.seq => &self.head,
            None => return None,
        };
        object.exists.then_some(object)
    }

    fn prepare(&mut self, snapc: &SnapContext) {
        // Object classes see the state before the operation.
        self.head.snapset_seq = self.seq;
        if snapc.seq > self.seq {
            let snaps: Vec<SnapId> = snapc.snaps.iter().rev().copied().filter(|s| *s > self.seq).collect();
            if self.head.exists && !snaps.is_empty() {
                self.clones.push((snaps, self.head.clone()));
            }
            self.seq = snapc.seq;
        }
    }

    fn drop_snap(&mut self, snap: SnapId) {
        self.clones.iter_mut().for_each(|(snaps, _)| snaps.retain(|s| *s != snap));
        self.clones.retain(|(snaps, _)| !snaps.is_empty());
    }

    fn list_snaps(&self) -> ObjListSnapResponse {
        let clone = |(snaps, object): &(Vec<SnapId>, Object)| CloneInfo {
            cloneid: snaps[snaps.len() - 1],
            snaps: snaps.clone(),
            overlap: vec![],
            size: object.data.len() as u64,
        };
        let head = CloneInfo { cloneid: SNAP_HEAD, size: self.head.data.len() as u64, ..CloneInfo::default() };
        let clones = self.clones.iter().map(clone).chain(self.head.exists.then_some(head)).collect();
        ObjListSnapResponse { clones, seq: self.seq }
    }

    fn write(&mut self, at: usize, data: &[u8]) {
        self.head.exists = true;
        let end = at + data.len();
        self.head.data.resize(self.head.data.len().max(end), 0);
        self.head.data[at..end].copy_from_slice(data);
    }

    fn run(&mut self, what: &ObjectOp, o: &OsdOp, client: u64) -> Result<Bytes> {
        let (offset, length) = match o.args {
            OpArgs::Extent { offset, length, .. } => (offset as usize, length as usize),
            _ => (0, 0),
        };
        match o.op {
            op::READ => {
                let data = &self.at(what.snap).ok_or(ENOENT)?.data;
                let from = offset.min(data.len());
                let to = if length == 0 { data.len() } else { (offset + length).min(data.len()) };
                return Ok(Bytes::copy_from_slice(&data[from..to]));
            }
            op::STAT => return self.at(what.snap).map(|_| Bytes::new()).ok_or(ENOENT),
            op::CMPEXT if self.head.data.get(offset..).is_some_and(|data| data.starts_with(&o.indata)) => {}
            op::CMPEXT => return Err(types::errno::MAX_ERRNO),
            op::CREATE if self.head.exists && o.flags & op_flag::EXCL != 0 => return Err(EEXIST),
            op::CREATE => self.head.exists = true,
            op::WRITE => self.write(offset, &o.indata),
            op::WRITEFULL => {
                self.head.data.clear();
                self.write(0, &o.indata);
            }
            op::TRUNCATE if self.head.exists => self.head.data.resize(offset, 0),
            op::ZERO if self.head.exists => {
                let len = self.head.data.len();
                self.head.data[offset.min(len)..(offset + length).min(len)].fill(0);
            }
            op::TRUNCATE | op::ZERO | op::SETALLOCHINT => {}
            op::DELETE if !self.head.exists => return Err(ENOENT),
            op::DELETE => self.head = Object::default(),
            op::ROLLBACK => {
                let OpArgs::Snap { snapid } = o.args else { return Err(EOPNOTSUPP) };
                self.head = self.at(snapid).cloned().unwrap_or_default();
            }
            op::LIST_SNAPS if !self.head.exists && self.clones.is_empty() => return Err(ENOENT),
            op::LIST_SNAPS => return Ok(to_bytes(&self.list_snaps(), 0)),
            op::OMAPGETVALS => {
                let (after, _): (ByteStr, (u64, ByteStr)) = decoded(o.indata.clone())?;
                let found = self.head.omap.iter().filter(|(key, _)| **key > after);
                let found: SortedMap<ByteStr, Bytes> = found.map(|(key, value)| (key.clone(), value.clone())).collect();
                return Ok(to_bytes(&(found, false), 0));
            }
            op::OMAPSETVALS => {
                let values: SortedMap<ByteStr, Bytes> = decoded(o.indata.clone())?;
                self.head.omap.extend(values);
            }
            op::OMAPRMKEYS => {
                let keys: SortedSet<ByteStr> = decoded(o.indata.clone())?;
                self.head.omap.retain(|key, _| !keys.contains(key));
            }
            op::CALL => {
                let OpArgs::Cls { class_len, method_len, .. } = o.args else { return Err(EOPNOTSUPP) };
                let (class, rest) = o.indata.split_at(class_len.into());
                let (method, input) = rest.split_at(method_len.into());
                let text = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
                self.head.client = client as i64;
                return self.head.call(&text(class), &text(method), input).map(Bytes::from);
            }
            other => panic!("op {other:#x} is not supported"),
        }
        Ok(Bytes::new())
    }
}

impl Inner {
    fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    fn watchers(&self, key: &Key) -> Bytes {
        let addr = EntityAddr::parse("v1:127.0.0.1:0/77", AddrType::Legacy).expect("an address");
        let item = |(cookie, w): (&u64, &Watch)| WatchItem {
            name: EntityName::client(w.client as i64),
            cookie: *cookie,
            timeout_seconds: 30,
            addr,
        };
        let entries = self.watches.iter().filter(|(_, w)| w.key == *key).map(item).collect();
        to_bytes(&ObjListWatchResponse { entries }, types::features::ALL)
    }

    fn operate(&mut self, client: u64, what: &ObjectOp) -> OpReply {
        if what.is_write()
            && let Some((left, is_applied)) = self.dying.get_mut(&client)
        {
            match left.checked_sub(1) {
                Some(fewer) => *left = fewer,
                None => {
                    if *is_applied && !self.dead.contains(&client) {
                        self.apply(client, what);
                    }
                    self.dead.insert(client);
                }
            }
        }
        if self.dead.contains(&client) { OpReply::failed(EBLOCKLISTED) } else { self.apply(client, what) }
    }

    fn apply(&mut self, client: u64, what: &ObjectOp) -> OpReply {
        if self.removed_pools.contains(&what.pool) {
            self.in_vain += 1;
            return OpReply::failed(ENOENT);
        }
        if self.only_nspace.as_ref().is_some_and(|only| *only != what.nspace) {
            return OpReply::failed(EPERM);
        }
        let key = (what.pool, what.nspace.clone(), what.oid.clone());
        let watchers = self.watchers(&key);
        let stored = self.objects.entry(key).or_default();
        let before = stored.clone();
        if what.is_write() {
            // Like OSDs, this keeps no data for removed snapshots, even if a client still knows them.
            let mut snapc = what.snapc.clone();
            snapc.snaps.retain(|snap| !self.removed_snaps.contains(snap));
            stored.prepare(&snapc);
        }
        let mut reply = OpReply::default();
        for o in &what.ops {
            let result = if o.op == op::LIST_WATCHERS { Ok(watchers.clone()) } else { stored.run(what, o, client) };
            match result {
                Ok(outdata) => {
                    reply.ops.push(messages_result(o, outdata));
                }
                Err(errno) => {
                    *stored = before;
                    return OpReply::failed(errno);
                }
            }
        }
        if !stored.head.exists && stored.clones.is_empty() {
            // Nothing is left, not even the number of the last snapshot.
            *stored = Stored::default();
        }
        let writes = what.ops.iter().filter(|o| matches!(o.op, op::WRITE | op::WRITEFULL));
        self.written_bytes += writes.map(|o| o.indata.len() as u64).sum::<u64>();
        reply
    }
}

fn messages_result(o: &OsdOp, outdata: Bytes) -> rados::OpResult {
    rados::OpResult { op: o.clone(), rval: 0, outdata: outdata.into() }
}

impl Client {
    fn notify(&self, object: &ObjectOp, payload: &Bytes, limit: std::time::Duration) -> Reply {
        let key = (object.pool, object.nspace.clone(), object.oid.clone());
        let mut inner = self.fake.lock();
        let notify_id = inner.next();
        inner.acks.insert(notify_id, Vec::new());
        let watchers: Vec<(u64, u64)> =
            inner.watches.iter().filter(|(_, w)| w.key == key).map(|(cookie, w)| (w.client, *cookie)).collect();
        for (_, cookie) in &watchers {
            let event = Event::Notify { cookie: *cookie, notify_id, notifier: self.id, payload: payload.clone() };
            let _ = inner.watches[cookie].events.send(event);
        }
        let is_missing = |inner: &mut Inner| inner.acks[&notify_id].len() < watchers.len();
        let (mut inner, waited) = self.fake.acked.wait_timeout_while(inner, limit, is_missing).expect("no panic");
        let acks = inner.acks.remove(&notify_id).unwrap_or_default();
        let errno = if waited.timed_out() { ETIMEDOUT } else { 0 };
        Reply::Notified(Notified { errno, replies: NotifyReplies { acks, ..NotifyReplies::default() } })
    }
}

impl Cluster for Client {
    fn call(&self, request: Request) -> Reply {
        match request {
            Request::Op(op) => {
                self.fake.run_hook(&format!("{} {}", if op.is_write() { "write" } else { "read" }, op.oid));
                Reply::Op(self.fake.lock().operate(self.id, &op))
            }
            Request::FindPool(_) => Reply::Pool(POOL),
            Request::Map | Request::LatestMap => {
                let (mut map, inner) = (OsdMap::default(), self.fake.lock());
                let pools = [POOL, OTHER_POOL].into_iter().filter(|id| !inner.removed_pools.contains(id));
                map.pools.extend(pools.map(|id| (id, Arc::default())));
                Reply::Map(Arc::new(map))
            }
            Request::PoolOp { op: PoolOp::CreateUnmanagedSnap, .. } => Reply::Snap(self.fake.lock().next()),
            Request::PoolOp { snap, .. } => {
                let mut inner = self.fake.lock();
                inner.removed_snaps.insert(snap);
                inner.objects.values_mut().for_each(|s| s.drop_snap(snap));
                Reply::Map(Arc::default())
            }
            Request::MonCommand { .. } => {
                self.fake.lock().blocklisted += 1;
                Reply::Command(CommandReply::default())
            }
            Request::Unwatch(cookie) => {
                self.fake.lock().watches.remove(&cookie);
                Reply::Op(OpReply::default())
            }
            Request::Notify { object, payload, timeout } => self.notify(&object, &payload, timeout),
            Request::NotifyAck { cookie, notify_id, reply } => {
                if let Some(acks) = self.fake.lock().acks.get_mut(&notify_id) {
                    acks.push(((self.id, cookie), reply));
                }
                self.fake.acked.notify_all();
                Reply::Op(OpReply::default())
            }
            _ => Reply::Failed(EOPNOTSUPP),
        }
    }

    fn watch(&self, object: ObjectOp, events: Sender<Event>) -> std::result::Result<u64, Errno> {
        self.fake.run_hook(&format!("watch {}", object.oid));
        let mut inner = self.fake.lock();
        if inner.dead.contains(&self.id) {
            return Err(ENOTCONN);
        }
        let key = (object.pool, object.nspace, object.oid);
        if !inner.objects.get(&key).is_some_and(|s| s.head.exists) {
            return Err(ENOENT);
        }
        let cookie = inner.next();
        inner.watches.insert(cookie, Watch { key, client: self.id, events });
        Ok(cookie)
    }

    fn global_id(&self) -> u64 {
        self.id
    }

    fn random(&self) -> u32 {
        self.random.fetch_add(1, Ordering::Relaxed)
    }
}
