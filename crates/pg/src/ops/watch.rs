//! Ops on watches, and changes to watches that the PG makes itself: removing one, recording that its client is silent.

use bytes::Bytes;
use denc::{Decoder, Encoder, to_bytes};
use os::{Transaction, TxOp};
use sorted::SortedMap;
use types::errno::{EFBIG, ENOENT, ENOTCONN, ETIMEDOUT};
use types::osd_op::watch_op;
use types::{HObject, LogEntry, LogOp, ObjectStatSum, WatchInfo, object_flag};

use super::exec::{Exec, OI_NAME, Step};
use super::limits::WATCHERS_MAX;
use super::{OpEnv, WriteSet};
use crate::object::{ObjectContext, ObjectState};
use crate::watch::{Effect, Effects, Expired, SilenceUpdate, WatchKey};

impl Exec<'_, '_> {
    /// `LIST_WATCHERS`: `obj_list_watch_response_t`.
    pub fn list_watchers(&mut self) -> Bytes {
        self.stats.num_rd += 1;
        let mut e = Encoder::new(self.env.peer.features);
        let watchers = &self.obs.oi.watchers;
        e.versioned(1, 1, |e| {
            e.u32(watchers.len() as u32);
            for ((cookie, name), info) in watchers {
                e.versioned(2, 1, |e| {
                    e.put(name);
                    e.u64(*cookie);
                    e.u32(info.timeout_seconds);
                    e.put(&info.addr);
                });
            }
        });
        e.finish()
    }

    pub fn notify(&mut self, cookie: u64, input: &Bytes) -> Bytes {
        let mut d = Decoder::new(input.clone());
        // Version (obsolete), timeout, payload.
        let parsed = d.u32().and_then(|_| Ok((d.u32()?, d.copied_blob()?)));
        let (timeout, payload) = parsed.unwrap_or_default();
        let timeout = if timeout == 0 { self.env.cfg.default_notify_timeout } else { timeout };
        let notify_id = self.env.watches.next_notify_id(self.env.epoch);
        let timeout = std::time::Duration::from_secs(timeout.into());
        self.effects.push(Effect::Notify { notify_id, cookie, timeout, payload });
        denc::to_bytes(&notify_id, 0)
    }

    pub fn notify_ack(&mut self, cookie: u64, input: &Bytes) {
        let mut d = Decoder::new(input.clone());
        let parsed = (|| {
            let (id, cookie) = (d.u64()?, d.u64()?);
            let reply = if d.is_empty() { Bytes::new() } else { d.copied_blob()? };
            Ok::<_, denc::DecodeError>(Effect::Ack { notify_id: id, cookie: Some(cookie), reply })
        })();
        // Old clients send the notify id in place of the cookie.
        let old = Effect::Ack { notify_id: cookie, cookie: None, reply: Bytes::new() };
        self.effects.push(parsed.unwrap_or(old));
    }

    pub fn watch(&mut self, cookie: u64, what: u8, timeout: u32) -> Step {
        if !self.obs.exists {
            return Err(ENOENT.into());
        }
        let entity = self.env.reqid.name;
        let key = (cookie, entity);
        let timeout_seconds = if timeout == 0 { self.env.cfg.client_watch_timeout } else { timeout };
        let addr = self.env.peer.addrs.legacy_or_first();
        let info = WatchInfo { cookie, timeout_seconds, addr, ..WatchInfo::default() };
        let known = self.obs.oi.watchers.contains_key(&key);
        if matches!(what, watch_op::WATCH | watch_op::LEGACY_WATCH | watch_op::RECONNECT)
            && let Some(known) = self.obs.oi.watchers.get_mut(&key)
            && known.silence.take().is_some()
        {
            self.modify = true;
        }
        match what {
            watch_op::WATCH | watch_op::LEGACY_WATCH => {
                if !known {
                    if self.obs.oi.watchers.len() >= WATCHERS_MAX {
                        return Err(EFBIG.into());
                    }
                    self.obs.oi.watchers.insert(key, info.clone());
                    self.modify = true;
                }
                self.effects.push(Effect::Connect { info, will_ping: what == watch_op::WATCH });
            }
            watch_op::RECONNECT | watch_op::PING if !known => return Err(ENOTCONN.into()),
            watch_op::RECONNECT => self.effects.push(Effect::Connect { info, will_ping: true }),
            watch_op::PING => {
                if !self.env.watches.is_connected(&self.goid.hobj, &key) {
                    return Err(ETIMEDOUT.into());
                }
                self.effects.push(Effect::Ping { cookie });
            }
            watch_op::UNWATCH if self.obs.oi.watchers.remove(&key).is_some() => {
                self.modify = true;
                self.effects.push(Effect::Disconnect { watch: key, tell: false });
            }
            _ => (),
        }
        Ok(())
    }
}

/// Removes watches of one object that have expired from its info. `None` if they have been removed already. The object must
/// be writable (Ceph: `handle_watch_timeout`).
pub fn remove_watches(env: &mut OpEnv, expired: &[Expired]) -> Option<Box<WriteSet>> {
    let first = expired.first()?;
    let mut set = change_watchers(env, &first.soid, |watchers| {
        expired.iter().filter_map(|e| watchers.remove(&e.watch)).count() > 0
    })?;
    let list = expired.iter().map(|e| Effect::Disconnect { watch: e.watch, tell: true }).collect();
    set.effects = Some(Box::new(Effects {
        soid: first.soid.clone(),
        conn: env.conn,
        entity: first.watch.1,
        user_version: set.contexts[0].obs.oi.user_version,
        list,
    }));
    Some(set)
}

/// Records in one object's info how long watchers have been silent. `None` if nothing changes. The object must be
/// writable.
pub fn record_silence(env: &mut OpEnv, updates: &[SilenceUpdate]) -> Option<Box<WriteSet>> {
    change_watchers(env, &updates.first()?.soid, |watchers| {
        let mut changed = false;
        for update in updates {
            if let Some(info) = watchers.get_mut(&update.watch) {
                changed |= std::mem::replace(&mut info.silence, update.silence) != update.silence;
            }
        }
        changed
    })
}

/// Changes the watchers in an object's info. `None` if `change` returns `false`.
fn change_watchers(
    env: &mut OpEnv,
    soid: &HObject,
    change: impl FnOnce(&mut SortedMap<WatchKey, WatchInfo>) -> bool,
) -> Option<Box<WriteSet>> {
    let (coll, version) = (env.coll(), env.next_version);
    let context = env.contexts.load(env.store, coll, soid).ok()?;
    let before = context.obs.oi.version;
    let mut after = ObjectContext { obs: ObjectState { ..context.obs.clone() }, ssc: context.ssc.clone() };
    if !change(&mut after.obs.oi.watchers) {
        return None;
    }
    (after.obs.oi.prior_version, after.obs.oi.version) = (before, version);
    debug_assert!(after.obs.exists && !after.obs.oi.test_flag(object_flag::LOST));
    let mut txn = Transaction::new();
    let oi = to_bytes(&after.obs.oi, types::features::ALL);
    txn.push(TxOp::SetAttrs { coll, oid: soid.clone().into(), attrs: [(OI_NAME.clone(), oi)].into() });
    let entry =
        LogEntry { op: LogOp::Modify, soid: soid.clone(), version, prior_version: before, ..LogEntry::default() };
    Some(Box::new(WriteSet {
        txn,
        log: vec![entry],
        contexts: vec![after],
        stats: ObjectStatSum::default(),
        reply: None,
        effects: None,
    }))
}
