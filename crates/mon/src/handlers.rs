//! Messages of clients and daemons, by type.

use messages::{Body, ClogEntry, MConfig, MGetConfig, MLog, MLogAck, MMonGetOSDMap};
use messages::{MMonGetVersion, MMonGetVersionReply, MPing, Message};
use messages::{MStatfs, MStatfsReply};
use node::{ConnId, Now};
use types::UTime;

use crate::change::{Change, Space};
use crate::core::{Cx, Mon};
use crate::state::meta;
use crate::subs::ping_front;

/// The number of lines that the cluster log keeps.
const LOG_KEEP: usize = 2_000;

/// What remains to be done after a message was handled.
#[derive(Debug)]
pub enum Handled {
    /// Nothing: it was answered, or needs no answer.
    Done,
    /// Send this reply, and store it, since the request must not be carried out twice.
    Reply(Message),
    /// Handle this message again after the next commit.
    Retry(Message),
}

/// Whether a message may change the replicated state. For commands, see [`crate::commands::ParsedCommand::writes`].
pub fn changes_state(msg: &Message) -> bool {
    matches!(
        msg.body,
        Body::MPoolOp(_)
            | Body::MLog(_)
            | Body::MOSDBoot(_)
            | Body::MOSDAlive(_)
            | Body::MOSDBeacon(_)
            | Body::MOSDFailure(_)
            | Body::MOSDMarkMeDown(_)
            | Body::MOSDPGTemp(_)
            | Body::MOSDPGCreated(_)
            | Body::MOSDPGReadyToMerge(_)
            | Body::MOSDFull(_)
    )
}

impl Mon {
    /// Handles messages that any monitor can answer, because a state slightly behind the leader's is good enough. Returns
    /// all other messages.
    pub(crate) fn answer_locally(&mut self, cx: &mut Cx, conn: ConnId, msg: Message) -> Option<Message> {
        if let Some(osd) = self.reporter(conn) {
            self.osd.note_heard(cx.now, osd);
        }
        let tid = msg.tid;
        match msg.body {
            Body::MMonGetMap(_) => self.send_monmap(cx, conn),
            Body::MMonSubscribe(m) => self.subscribe(cx, conn, m),
            Body::MPing(_) => self.ping(cx, conn),
            Body::MGetConfig(m) => self.get_config(cx, conn, tid, &m),
            Body::MMonGetOSDMap(m) => self.get_osdmaps(cx, conn, tid, &m),
            body => return Some(Message { body, ..msg }),
        }
        None
    }

    /// Handles a message at the leader, except for commands.
    pub(crate) fn dispatch(&mut self, cx: &mut Cx, conn: ConnId, msg: Message) -> Handled {
        let Some(msg) = self.answer_locally(cx, conn, msg) else { return Handled::Done };
        if !self.may_send(cx, conn, &msg) {
            return Handled::Done;
        }
        let tid = msg.tid;
        match msg.body {
            Body::MMonGetVersion(m) => self.get_version(cx, conn, tid, &m),
            Body::MStatfs(m) => self.statfs(cx, conn, tid, &m),
            Body::MGetPoolStats(m) => self.pool_stats(cx, conn, tid, &m),
            Body::MPoolOp(m) => return self.pool_op(cx, conn, tid, &m),
            Body::MLog(m) => self.cluster_log(cx, conn, m),
            Body::MMonGetPurgedSnaps(m) => {
                let reply = self.purged_snaps_since(&m);
                self.reply_message(cx, false, conn, tid, reply);
            }
            body => return self.osd_message(cx, conn, Message { body, ..msg }),
        }
        Handled::Done
    }

    fn get_version(&mut self, cx: &mut Cx, conn: ConnId, tid: u64, m: &MMonGetVersion) {
        let (version, oldest_version) = match m.what.as_str() {
            "osdmap" => (self.state.osdmap.epoch.into(), self.state.first_map.into()),
            "monmap" => (self.monmap().epoch.into(), 1),
            "mgrmap" => (self.mgrmap().epoch.into(), 1),
            "fsmap" | "mdsmap" => (crate::fsmap::EPOCH.into(), 1),
            // As in Ceph, an unknown name is not answered.
            _ => return,
        };
        let reply = MMonGetVersionReply { handle: m.handle, version, oldest_version };
        self.reply_message(cx, false, conn, tid, reply);
    }

    /// Answers a ping in any state.
    fn ping(&mut self, cx: &mut Cx, conn: ConnId) {
        let pong = types::dump::Dump::obj()
            .with("health", self.health_dump(cx.now, false))
            .with("mon_status", self.mon_status(cx.now));
        let json = pong.to_json();
        cx.send(conn, MPing { front: ping_front(&json) });
    }

    fn statfs(&mut self, cx: &mut Cx, conn: ConnId, tid: u64, m: &MStatfs) {
        // The digest of the last tick may be from before the OSDs were up.
        let d = self.mgr_digest(cx.now);
        let mut reply = MStatfsReply {
            fsid: self.setup.fsid,
            version: self.state.osdmap.epoch.into(),
            kb: d.kb,
            kb_used: d.kb_used,
            kb_avail: d.kb_avail,
            num_objects: d.objects,
        };
        let map = &self.state.osdmap;
        if let Some((id, pool)) = m.data_pool.and_then(|id| Some((id, map.pool(id)?))) {
            let sum = d.pools.get(&id).cloned().unwrap_or_default();
            reply.kb_used = sum.bytes / 1024;
            reply.kb_avail = mgr::pool_free_space(&self.mgr.stats, map, pool) / 1024;
            reply.kb = reply.kb_used + reply.kb_avail;
            reply.num_objects = sum.objects;
        }
        self.reply_message(cx, false, conn, tid, reply);
    }

    fn get_config(&mut self, cx: &mut Cx, conn: ConnId, tid: u64, m: &MGetConfig) {
        let kind = types::EntityName { kind: m.name.kind as u8, num: 0 };
        let mut who = self.recipient(&format!("{}.{}", kind.kind_str(), m.name.id), &m.host);
        if !m.device_class.is_empty() {
            who.device_class = Some(m.device_class.clone());
        }
        let config = self.config_for(&who);
        self.reply_message(cx, false, conn, tid, MConfig { config });
    }

    fn get_osdmaps(&mut self, cx: &mut Cx, conn: ConnId, tid: u64, m: &MMonGetOSDMap) {
        // As in Ceph, full maps come first.
        let max = self.config.u64("osd_map_message_max") as usize;
        let mut reply = self.map_message();
        let wanted = |first: u32, last: u32| (first > 0 && first <= last).then_some(first..=last).into_iter().flatten();
        let fulls = wanted(m.full_first, m.full_last).take(max).map(|epoch| (epoch, true));
        let incs = wanted(m.inc_first, m.inc_last).take(max).map(|epoch| (epoch, false));
        for (epoch, is_full) in fulls.chain(incs) {
            let Some(map) = (if is_full { self.full(cx, epoch) } else { self.inc(cx, epoch) }) else { continue };
            if reply.maps.len() + reply.incremental_maps.len() >= max || !self.fits_into(&reply, &map) {
                break;
            }
            let maps = if is_full { &mut reply.maps } else { &mut reply.incremental_maps };
            maps.insert(epoch, map);
        }
        self.reply_message(cx, false, conn, tid, reply);
    }

    // --- the cluster log

    fn cluster_log(&mut self, cx: &mut Cx, conn: ConnId, m: MLog) {
        let Some(last) = m.entries.last() else { return };
        let ack = MLogAck { fsid: self.setup.fsid, last: last.seq, channel: last.channel.clone() };
        let known: Vec<(types::EntityName, u64, UTime)> =
            self.log_lines().map(|(_, e)| (e.rank, e.seq, e.stamp)).collect();
        let new = m.entries.into_iter().filter(|e| !known.contains(&(e.rank, e.seq, e.stamp)));
        self.pending.log.extend(new);
        self.reply_message(cx, true, conn, 0, ack);
    }

    /// Adds changes that append lines to the log and delete the oldest ones.
    pub(crate) fn log_changes(&self, now: Now, lines: Vec<ClogEntry>, changes: &mut Vec<Change>) {
        if lines.is_empty() {
            return;
        }
        let mut next: u64 = self.state.value(Space::Meta, meta::LOG_NEXT).unwrap_or(1);
        let added = lines.len();
        for mut line in lines {
            if line.stamp.is_zero() {
                self.sign(now, next, &mut line);
            }
            let value = denc::to_bytes(&line, types::features::ALL);
            changes.push(Change::Put { space: Space::ClusterLog, key: log_key(next), value });
            next += 1;
        }
        let value = denc::to_bytes(&next, 0);
        changes.push(Change::Put { space: Space::Meta, key: meta::LOG_NEXT.to_owned(), value });
        let have = self.state.space(Space::ClusterLog).count();
        let gone = self.state.space(Space::ClusterLog).take((have + added).saturating_sub(LOG_KEEP));
        changes.extend(gone.map(|(key, _)| Change::Rm { space: Space::ClusterLog, key: key.clone() }));
    }

    /// Sets the sender to this monitor, and the time.
    pub(crate) fn sign(&self, now: Now, seq: u64, line: &mut ClogEntry) {
        line.name = messages::AuthName { kind: types::ENTITY_TYPE_MON.into(), id: self.setup.name.clone() };
        line.rank = types::EntityName::mon(self.rank().unwrap_or(0) as i64);
        line.addrs = self.own_addrs();
        line.stamp = now.wall;
        line.seq = seq;
    }
}

fn log_key(n: u64) -> String {
    format!("{n:016x}")
}
