//! The exclusive lock of an image: we acquire it before the first write, and release it when another client requests it
//! (Ceph: `ManagedLock`, `ImageWatcher`).
//!
//! ```text
//! acquire  lock ── busy ──► notify "request lock" ── reply of the owner ──► wait until it is released; lock again
//!                              │
//!                              └─ no reply, and no watch ──► blocklist the owner, break its lock
//! release  reply; wait until our operations end; unlock; notify "released"; leave the lock to the other client
//! ```
//!
//! The lock's cookie names our watch on the header. While that exists, no client breaks the lock.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cls::rbd::features;
use rados::{Event, Request};
use types::errno::{
    EBLOCKLISTED, EBUSY, EEXIST, EINVAL, EIO, ENOENT, ENOTCONN, EOPNOTSUPP, ERESTART, EROFS, ETIMEDOUT,
};
use types::{EntityName, ObjListWatchResponse, SNAP_HEAD, WatchItem};

use crate::cluster::{Pool, Result, decoded};
use crate::image::{Image, State};
use crate::lock::{self, Locker, WRITERS_TAG};
use crate::notify::{ClientId, Message, Operation, read_response, response};
use crate::object_map::{ObjectMap, map_object};
use crate::work::Progress;

/// After releasing the lock on request, we leave it to the other client for this time.
const RESERVATION: Duration = Duration::from_secs(1);
/// How long to wait until the owner has released the lock, before we repeat the request.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long writes wait for a lost watch to be registered again.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before a request is repeated if the owner is alive but has not replied.
const RETRY: Duration = Duration::from_millis(500);

/// How often to report the progress of the lock's owner.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// `rbd_request_timed_out_seconds`: how long to wait for the owner's next report.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// `rbd_quiesce_notification_attempts`.
const QUIESCE_ATTEMPTS: u32 = 10;
/// `rbd_mtime_update_interval`.
const MTIME_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Owner {
    /// The cookie of our watch; 0 if there is none.
    watch: AtomicU64,
    /// The image is being closed, so a watch that is registered from now on must end at once.
    is_closed: AtomicBool,
    is_owner: AtomicBool,
    /// The watch that our lock names, which may be lost by now.
    locked_as: AtomicU64,
    /// The lock is being released.
    is_releasing: AtomicBool,
    /// Held while a thread acquires the lock.
    acquiring: Mutex<()>,
    news: Mutex<News>,
    /// Notified after changes of `news` and the fields above.
    changed: Condvar,
    /// The time of the last update of the modification time.
    mtime_updated: Mutex<Option<Instant>>,
    /// Features with which the image may be changed, although Spirula does not support that in general.
    pub allowed: u64,
}

/// A request to the lock's owner.
#[derive(Debug, Clone)]
struct Delegated {
    id: u64,
    /// The completed and the total amount.
    progress: (u64, u64),
    /// 0 or a negative errno.
    result: Option<i32>,
    /// When the owner last reported progress.
    reported_at: Instant,
}

/// What other clients have reported about the lock.
#[derive(Debug, Default)]
struct News {
    /// The number of times that other clients have released it.
    releases: u64,
    /// Until then, we leave the lock to another client.
    reserved_until: Option<Instant>,
    delegated: Option<Delegated>,
}

impl Owner {
    pub fn allowing(features: u64) -> Self {
        Self { allowed: features, ..Self::default() }
    }

    fn news(&self) -> MutexGuard<'_, News> {
        self.news.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, change: impl FnOnce(&mut News)) {
        change(&mut self.news());
        self.changed.notify_all();
    }

    /// After releasing the lock for another client, waits until that has it.
    fn wait_for_reservation(&self) {
        let reserved_until = self.news().reserved_until;
        if let Some(left) = reserved_until.and_then(|until| until.checked_duration_since(Instant::now())) {
            self.wait(left, |news| news.reserved_until.is_none());
        }
    }

    /// Records what the lock's owner reports about our request.
    fn update_delegated(&self, id: u64, change: impl FnOnce(&mut Delegated)) {
        self.update(|news| {
            if let Some(delegated) = news.delegated.as_mut().filter(|delegated| delegated.id == id) {
                delegated.reported_at = Instant::now();
                change(delegated);
            }
        });
    }

    pub fn should_update_mtime(&self) -> bool {
        let mut updated = self.mtime_updated.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = updated.is_none_or(|at| at.elapsed() >= MTIME_INTERVAL);
        if is_due {
            *updated = Some(Instant::now());
        }
        is_due
    }

    fn wait(&self, timeout: Duration, mut is_done: impl FnMut(&News) -> bool) {
        let waited = self.changed.wait_timeout_while(self.news(), timeout, |news| !is_done(news));
        drop(waited.unwrap_or_else(PoisonError::into_inner));
    }
}

impl Image {
    fn owner(&self) -> Result<&Owner> {
        self.owner.as_ref().ok_or(EROFS)
    }

    fn client_id(&self, watch: u64) -> ClientId {
        ClientId { gid: self.meta.cluster().global_id(), watch }
    }

    /// The clients that have the image open for writing.
    ///
    /// # Errors
    /// If the cluster returns an error.
    pub fn watchers(&self) -> Result<Vec<WatchItem>> {
        Ok(watchers(&self.meta, &self.header_object())?.entries)
    }

    /// Whether anybody else has the image open for writing. That can be another part of this program.
    pub(crate) fn is_used_by_others(&self) -> Result<bool> {
        let (me, watch) = (self.meta.entity(), self.owner()?.watch.load(Ordering::Acquire));
        Ok(self.watchers()?.iter().any(|w| (w.name, w.cookie) != (me, watch)))
    }

    /// The watches whose clients do not reply to a notify, because they are dead or disconnected. This can take several
    /// seconds.
    ///
    /// # Errors
    /// If the cluster returns an error.
    pub fn silent_watches(&self) -> Result<Vec<(u64, u64)>> {
        // This only makes clients read the header again.
        let result = self.meta.notify(&self.header_object(), Message::HeaderUpdate.encode())?;
        Ok(result.replies.timeouts.into_iter().collect())
    }

    /// Takes an advisory lock (`rbd lock add`). Until it is removed, nobody can write the image.
    ///
    /// # Errors
    /// EBUSY if the image has another lock. Only shared locks with the same tag are compatible.
    pub fn lock(&self, cookie: &str, shared_tag: Option<&str>) -> Result<()> {
        let tag = shared_tag.unwrap_or_default();
        lock::lock(&self.meta, &self.header_object(), cookie, tag, shared_tag.is_some())?;
        self.notify_change();
        Ok(())
    }

    /// Breaks a client's lock and blocklists the client.
    ///
    /// # Errors
    /// ENOENT if the client does not hold this lock.
    pub fn evict(&self, who: EntityName, cookie: &str) -> Result<()> {
        let oid = self.header_object();
        let lockers = lock::info(&self.meta, &oid)?.list;
        let addr = lockers.iter().find(|l| l.who == who && l.cookie == cookie).map(|l| &l.addr).ok_or(ENOENT)?;
        self.meta.blocklist(addr)?;
        lock::break_lock(&self.meta, &oid, who, cookie)?;
        self.notify_change();
        Ok(())
    }

    // --- watch

    /// Watches the header. This shows other clients that the image is in use, and we receive their notifies.
    pub(crate) fn begin_watch(image: &Arc<Self>) -> Result<()> {
        let (events_in, events) = channel();
        let watch = image.meta.cluster().watch(image.meta.object(image.header_object()), events_in)?;
        let owner = image.owner()?;
        // Nobody has told us of changes before this, such as a new snapshot.
        image.is_stale.store(true, Ordering::Release);
        // Together with `end_watch`, which does this in the opposite order, this ends every watch.
        owner.watch.store(watch, Ordering::SeqCst);
        if owner.is_closed.load(Ordering::SeqCst) {
            image.unwatch(owner);
        }
        owner.update(|_| ());
        let image = Arc::downgrade(image);
        std::thread::Builder::new().name("watch".to_owned()).spawn(move || listen(&image, &events)).map_err(|_| EIO)?;
        Ok(())
    }

    /// Releases the lock, then the watch.
    pub(crate) fn end_watch(&self) {
        if let Ok(owner) = self.owner() {
            self.release(false);
            // If the lock is being released on request, the notify must be sent before the watch ends.
            owner.wait(RELEASE_TIMEOUT, |_| !owner.is_releasing.load(Ordering::Acquire));
            owner.is_closed.store(true, Ordering::SeqCst);
            self.unwatch(owner);
        }
    }

    fn unwatch(&self, owner: &Owner) {
        let watch = owner.watch.swap(0, Ordering::SeqCst);
        if watch != 0 {
            // If this fails, the watch ends after its timeout.
            self.meta.cluster().call(Request::Unwatch(watch));
        }
    }

    /// The OSD has removed our watch, so other clients consider us dead. Release the lock; the next write acquires it
    /// again.
    fn watch_lost(image: &Arc<Self>) {
        if let Ok(owner) = image.owner() {
            // Clear this first, so that a thread that is acquiring the lock notices it.
            owner.watch.store(0, Ordering::Release);
            image.release(false);
        }
        image.is_stale.store(true, Ordering::Release);
    }

    // --- acquiring the lock

    /// Acquires the lock, and loads the header and the object map. The caller must not hold the state.
    pub(crate) fn acquire(&self) -> Result<()> {
        let owner = self.owner()?;
        let _guard = owner.acquiring.lock().unwrap_or_else(PoisonError::into_inner);
        while !owner.is_owner.load(Ordering::Acquire) {
            owner.wait_for_reservation();
            // If the watch was lost, it is being registered again.
            let mut watch = 0;
            owner.wait(WATCH_TIMEOUT, |_| {
                watch = owner.watch.load(Ordering::Acquire);
                watch != 0 || self.meta.is_blocklisted()
            });
            match watch {
                0 if self.meta.is_blocklisted() => return Err(EBLOCKLISTED),
                0 => return Err(ENOTCONN),
                // It may just have been lost: then this acquires nothing.
                _ => self.acquire_as(owner, watch)?,
            }
        }
        Ok(())
    }

    /// EROFS if another client owns the lock. One that is silent may be dead or only slow, so this waits until it answers or
    /// its watch ends.
    pub(crate) fn refuse_other_owner(&self) -> Result<()> {
        if !self.header()?.has(features::EXCLUSIVE_LOCK) {
            return Ok(());
        }
        let oid = self.header_object();
        let Some(locker) = writer(&self.meta, &oid)?.filter(|locker| locker.who != self.meta.entity()) else {
            return Ok(());
        };
        let is_its = |(client, _): &(u64, u64)| client.cast_signed() == locker.who.num;
        while is_alive(&self.meta, &oid, &locker)? {
            // Its watch may have ended just before the notify.
            if !self.silent_watches()?.iter().any(is_its) && is_alive(&self.meta, &oid, &locker)? {
                return Err(EROFS);
            }
        }
        Ok(())
    }

    /// Acquires the lock for a watch. If that is lost at the same time, we do not own the lock afterwards.
    fn acquire_as(&self, owner: &Owner, watch: u64) -> Result<()> {
        self.lock_header(owner, watch)?;
        let mut state = self.unrefreshed_state_mut();
        let loaded = self.load_state(&mut state);
        if loaded.is_err() || owner.watch.load(Ordering::Acquire) != watch {
            state.map = None;
            let _ = lock::unlock(&self.meta, &self.header_object(), &lock::cookie(watch));
            return loaded;
        }
        state.is_owned = true;
        owner.locked_as.store(watch, Ordering::Release);
        owner.is_owner.store(true, Ordering::Release);
        drop(state);
        // In the background, because a dead watcher delays this until the timeout.
        let (pool, oid, message) =
            (self.meta.clone(), self.header_object(), Message::AcquiredLock(self.client_id(watch)));
        std::thread::spawn(move || pool.notify(&oid, message.encode()));
        Ok(())
    }

    fn load_state(&self, state: &mut State) -> Result<()> {
        self.refresh(state)?;
        state.map = match state.header.has(features::OBJECT_MAP) {
            true => Some(ObjectMap::open(&self.meta, &self.id, &state.header)?),
            false => None,
        };
        Ok(())
    }

    fn lock_header(&self, owner: &Owner, watch: u64) -> Result<()> {
        let (oid, cookie) = (self.header_object(), lock::cookie(watch));
        loop {
            match lock::lock(&self.meta, &oid, &cookie, WRITERS_TAG, false) {
                Ok(()) | Err(EEXIST) => return Ok(()),
                Err(EBUSY) => {}
                Err(errno) => return Err(errno),
            }
            let Some(locker) = writer(&self.meta, &oid)? else { continue };
            let is_ours = locker.who == self.meta.entity();
            if is_ours && !is_alive(&self.meta, &oid, &locker)? {
                // From before the watch was lost.
                let _ = lock::unlock(&self.meta, &oid, &locker.cookie);
                continue;
            }
            let releases = owner.news().releases;
            match self.request_lock(watch)? {
                Some(0) => owner.wait(RELEASE_TIMEOUT, |news| news.releases != releases),
                Some(result) => return Err(result.abs()),
                None if is_ours || is_alive(&self.meta, &oid, &locker)? => std::thread::sleep(RETRY),
                None => take_over(&self.meta, &oid, &locker)?,
            }
        }
    }

    /// Asks the owner to release the lock. Returns its reply, or `None` if no client replies as the owner.
    fn request_lock(&self, watch: u64) -> Result<Option<i32>> {
        let request = Message::RequestLock(self.client_id(watch)).encode();
        let result = self.meta.notify(&self.header_object(), request)?;
        Ok(result.replies.acks.iter().find_map(|(_, reply)| read_response(reply)))
    }

    /// Makes all clients read the header again, including this one.
    pub(crate) fn notify_change(&self) {
        self.is_stale.store(true, Ordering::Release);
        // Clients that do not reply are dead.
        let _ = self.meta.notify(&self.header_object(), Message::HeaderUpdate.encode());
    }

    /// Asks clients that use the image to pause for a snapshot, or to resume.
    ///
    /// # Errors
    /// The errno with which a client refuses; ETIMEDOUT if a client does not reply.
    pub(crate) fn quiesce(&self, request: u64, begin: bool) -> Result<()> {
        let id = self.client_id(self.owner()?.watch.load(Ordering::Acquire));
        let message = if begin { Message::Quiesce(id, request) } else { Message::Unquiesce(id, request) };
        for _ in 0..QUIESCE_ATTEMPTS {
            let result = self.meta.notify(&self.header_object(), message.encode())?;
            if result.errno != ETIMEDOUT || !begin {
                let refusal = |reply: &Bytes| read_response(reply).filter(|r| *r < 0 && *r != -EOPNOTSUPP);
                return result.replies.acks.iter().find_map(|(_, reply)| refusal(reply)).map_or(Ok(()), |r| Err(-r));
            }
        }
        Err(ETIMEDOUT)
    }

    // --- requests to the owner

    /// Asks the client that owns the lock to copy the data of a migration, and waits for it. Returns `false` if we must
    /// do it ourselves, because no client owns the lock, or it cannot do this, or has released the lock.
    pub(crate) fn delegate_migration(&self, progress: Progress<'_>) -> Result<bool> {
        match self.delegate(Operation::Migrate, progress) {
            // There is nothing left to copy.
            Err(EINVAL) => Ok(true),
            done => done,
        }
    }

    /// Acquires the lock and returns `false`. If its owner keeps it, as `rbd-nbd map --exclusive` does, that client runs the
    /// operation instead. Snapshots of an image with a journal are always left to its owner, whose writes would wait long for
    /// the journal to be closed and opened again.
    pub(crate) fn acquire_or_delegate(&self, operation: Operation, progress: Progress<'_>) -> Result<bool> {
        let is_ready = self.can_write(&*self.state()?)?;
        let is_snapshot = matches!(operation, Operation::SnapCreate { .. } | Operation::SnapRemove { .. });
        let is_for_owner = is_snapshot && !is_ready && self.header()?.has(features::JOURNALING);
        if is_for_owner && self.delegate(operation.clone(), progress)? {
            return Ok(true);
        }
        match if is_ready { Ok(()) } else { self.acquire() } {
            Err(EROFS) if self.delegate(operation, progress)? => Ok(true),
            acquired => acquired.map(|()| false),
        }
    }

    /// Whether the lock's owner has run the operation.
    fn delegate(&self, operation: Operation, progress: Progress<'_>) -> Result<bool> {
        let owner = self.owner()?;
        if owner.is_owner.load(Ordering::Acquire) || !self.header()?.has(features::EXCLUSIVE_LOCK) {
            return Ok(false);
        }
        owner.wait_for_reservation();
        match writer(&self.meta, &self.header_object())? {
            Some(locker) if locker.who != self.meta.entity() => {}
            _ => return Ok(false),
        }
        let id = u64::from(self.meta.cluster().random());
        let delegated = Delegated { id, progress: (0, 1), result: None, reported_at: Instant::now() };
        owner.update(|news| news.delegated = Some(delegated));
        let done = self.wait_for_owner(owner, id, operation, progress);
        self.is_stale.store(true, Ordering::Release);
        owner.update(|news| news.delegated = None);
        done
    }

    fn wait_for_owner(&self, owner: &Owner, id: u64, operation: Operation, progress: Progress<'_>) -> Result<bool> {
        let releases = owner.news().releases;
        let me = self.client_id(owner.watch.load(Ordering::Acquire));
        let result = self.meta.notify(&self.header_object(), Message::Run(me, id, operation).encode())?;
        if result.replies.acks.iter().find_map(|(_, reply)| read_response(reply)) != Some(0) {
            return Ok(false);
        }
        let is_over =
            |news: &News| news.releases != releases || news.delegated.as_ref().is_none_or(|d| d.result.is_some());
        loop {
            owner.wait(PROGRESS_INTERVAL, is_over);
            let news = owner.news();
            let Some(delegated) = news.delegated.clone() else { return Ok(false) };
            let has_released = news.releases != releases;
            drop(news);
            match delegated.result.map(i32::abs) {
                Some(0) => return Ok(true),
                Some(ERESTART | ETIMEDOUT) => return Ok(false),
                Some(errno) => return Err(errno),
                None if has_released || delegated.reported_at.elapsed() > REQUEST_TIMEOUT => return Ok(false),
                None => progress(delegated.progress.0, delegated.progress.1)?,
            }
        }
    }

    // --- releasing the lock

    /// Waits for operations in progress, and releases the lock. `on_request`: another client is waiting for it.
    fn release(&self, on_request: bool) {
        let Ok(owner) = self.owner() else { return };
        let mut state = self.unrefreshed_state_mut();
        if !std::mem::take(&mut state.is_owned) {
            return;
        }
        let watch = owner.locked_as.load(Ordering::Acquire);
        // If this fails, the next client breaks the lock.
        if state.map.take().is_some() {
            let _ = lock::unlock(&self.meta, &map_object(&self.id, SNAP_HEAD), "");
        }
        let _ = lock::unlock(&self.meta, &self.header_object(), &lock::cookie(watch));
        if on_request {
            // Do this before our own writes continue, because they would acquire the lock again at once.
            owner.update(|news| news.reserved_until = Some(Instant::now() + RESERVATION));
        }
        // Not earlier: a thread that acquires the lock meanwhile would find it ours, and we would then unlock it.
        owner.is_owner.store(false, Ordering::Release);
        drop(state);
        let _ = self.meta.notify(&self.header_object(), Message::ReleasedLock(self.client_id(watch)).encode());
    }

    /// Handles a notify, and returns the reply. It is empty unless we are the lock's owner and this is a request to it.
    fn handle_notify(image: &Arc<Self>, payload: Bytes) -> Bytes {
        let Ok(owner) = image.owner() else { return Bytes::new() };
        let me = image.client_id(owner.watch.load(Ordering::Acquire));
        let is_owner = owner.is_owner.load(Ordering::Acquire);
        match Message::decode(payload) {
            Ok(Message::HeaderUpdate) => image.is_stale.store(true, Ordering::Release),
            Ok(Message::AcquiredLock(client)) if client != me => owner.update(|news| news.reserved_until = None),
            Ok(Message::ReleasedLock(client)) if client != me => owner.update(|news| news.releases += 1),
            Ok(Message::RequestLock(client)) if client != me && is_owner => {
                if !owner.is_releasing.swap(true, Ordering::AcqRel) {
                    let image = image.clone();
                    // This needs its own thread, because the current one must handle the notify that `release` sends.
                    std::thread::spawn(move || {
                        image.release(true);
                        if let Ok(owner) = image.owner() {
                            owner.is_releasing.store(false, Ordering::Release);
                            owner.update(|_| ());
                        }
                    });
                }
                return response(0);
            }
            Ok(Message::Progress(client, id, done, of)) if client == me => {
                owner.update_delegated(id, |delegated| delegated.progress = (done, of));
            }
            Ok(Message::Complete(client, id, result)) if client == me => {
                owner.update_delegated(id, |delegated| delegated.result = Some(result));
            }
            // The client will then request the lock, and perform the operation itself.
            Ok(Message::ForOwner | Message::Run(..)) if is_owner => return response(-EOPNOTSUPP),
            _ => {}
        }
        Bytes::new()
    }
}

/// Handles notifies until the watch ends.
fn listen(image: &Weak<Image>, events: &Receiver<Event>) {
    while let Ok(event) = events.recv() {
        let Some(image) = image.upgrade() else { return };
        match event {
            Event::Notify { cookie, notify_id, payload, .. } => {
                let reply = Image::handle_notify(&image, payload);
                image.meta.cluster().call(Request::NotifyAck { cookie, notify_id, reply });
            }
            // We may have missed that the header has changed.
            Event::WatchResumed { .. } => image.is_stale.store(true, Ordering::Release),
            Event::WatchLost { errno, .. } => {
                if errno == EBLOCKLISTED {
                    image.meta.note_blocklisted();
                }
                Image::watch_lost(&image);
                // Retry until this succeeds, or the image is closed or removed.
                while !image.meta.is_blocklisted() && Arc::strong_count(&image) > 1 {
                    match Image::begin_watch(&image) {
                        Ok(()) | Err(ENOENT) => break,
                        Err(EBLOCKLISTED) => image.meta.note_blocklisted(),
                        Err(_) => std::thread::sleep(RETRY),
                    }
                }
                // Writes wait for the watch.
                image.owner.iter().for_each(|owner| owner.update(|_| ()));
                return;
            }
            Event::Log(_) => {}
        }
    }
}

/// The client that owns the exclusive lock; EROFS if the image has an advisory lock.
pub(crate) fn writer(pool: &Pool, oid: &str) -> Result<Option<Locker>> {
    let lockers = lock::info(pool, oid)?;
    let Some(locker) = lockers.list.first() else { return Ok(None) };
    let is_writers = lockers.tag == WRITERS_TAG && !lockers.is_shared && lock::watch_of(&locker.cookie).is_some();
    if is_writers { Ok(Some(locker.clone())) } else { Err(EROFS) }
}

/// The watchers of an object.
pub(crate) fn watchers(pool: &Pool, oid: &str) -> Result<ObjListWatchResponse> {
    decoded(pool.run(pool.object(oid).list_watchers())?.data(0))
}

/// Whether the watch that the lock names still exists.
fn is_alive(pool: &Pool, oid: &str, locker: &Locker) -> Result<bool> {
    let watch = lock::watch_of(&locker.cookie);
    let is_same = |w: &WatchItem| Some(w.cookie) == watch && w.addr.legacy_str() == locker.addr;
    Ok(watchers(pool, oid)?.entries.iter().any(is_same))
}

/// Blocklists a dead client, so that none of its writes can still arrive, and breaks its lock.
fn take_over(pool: &Pool, oid: &str, locker: &Locker) -> Result<()> {
    if writer(pool, oid)?.as_ref() != Some(locker) {
        return Ok(());
    }
    pool.blocklist(&locker.addr)?;
    match lock::break_lock(pool, oid, locker.who, &locker.cookie) {
        Err(ENOENT) => Ok(()),
        taken => taken,
    }
}
