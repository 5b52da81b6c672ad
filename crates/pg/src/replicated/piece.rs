//! Objects in pieces: what a source reads and sends, and what a receiver makes of it
//! (Ceph: `ReplicatedBackend::build_push_op`, `submit_push_data`).
//!
//! A piece is data from where the last one ended, at most `osd_recovery_max_chunk` bytes, with omap
//! entries, and with the attributes in the first one. An object that comes in one piece is written in
//! place; one of several is put together in the temp collection and moved when it is whole, so that
//! an interrupted transfer leaves what was there before. Data that is not sent comes from the receiver's
//! [old copy](crate::old_copy) or its clones, together with the last piece.
//!
//! Many objects that clients wait for are recovered at once. Their pieces are smaller, because source and receiver hold each
//! piece in memory.

use std::time::Duration;

use bytes::Bytes;
use denc::ByteStr;
use messages::{MOSDPGPush, Message, ObjectRecoveryInfo, ObjectRecoveryProgress, PushOp};
use node::{Level, Token};
use os::{Access, AccessKind, Coll, ReadError, TxOp};
use sorted::SortedMap;
use types::{EVersion, GHObject, HObject, IntervalSet, ObjectInfo, OsdId, PgShard, SnapSet, object_flag, op_flag};

use super::digests::Digests;
use super::piece_reads::{Part, PieceReads, ranges_to_read};
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::object::{OI_ATTR, SS_ATTR};
use crate::ops::limits::pairs_bytes;
use crate::primary::Primary;
use crate::snap_recovery::for_receiver;

/// If attributes and omap header have more bytes than this, the omap begins in the next piece.
const ATTRS_WITH_OMAP_MAX: u64 = 1 << 20;

/// The size of a piece of an object that a client waits for, if the PG recovers nothing else; …
const AWAITED_PIECE_MAX: u64 = 1 << 20;
/// … and if it recovers many objects. The store compresses at most this much at a time.
pub(crate) const AWAITED_PIECE_MIN: u64 = 128 << 10;

/// The size of a piece whose omap entries may not be in memory. One prefetch covers that many.
const PREFETCHED_PIECE_MAX: u64 = 128 << 10;

/// About the least memory that an omap entry takes while it is sent.
const OMAP_ENTRY_BYTES: u64 = 128;
/// How many omap entries are read at first.
const OMAP_FIRST_PAGE: usize = 8;

/// The bits of a push's number that tell it from others; those above have the number of the sender's last write.
pub(super) const COUNTER_BITS: u32 = 16;

/// An object that is being transferred, and how far.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Transfer {
    pub info: ObjectRecoveryInfo,
    pub progress: ObjectRecoveryProgress,
    /// The number of the push whose answer is awaited; 0 if there is none.
    pub awaited: u64,
    /// `None` if the object is not compared with its digests.
    pub digests: Option<Digests>,
}

impl Transfer {
    /// Whether a reply is for the piece that was sent last. Older versions do not give its number.
    pub fn awaits(&self, tid: u64) -> bool {
        self.awaited != 0 && (tid == 0 || tid == self.awaited)
    }

    /// Starts again from the beginning.
    pub fn restart(&mut self) {
        self.progress = ObjectRecoveryProgress { first: true, ..ObjectRecoveryProgress::default() };
        self.awaited = 0;
    }
}

/// A piece to be read and sent.
#[derive(Debug, Clone)]
pub(crate) struct Piece {
    pub to: OsdId,
    pub transfer: Transfer,
    /// It replaces a bad copy.
    pub is_repair: bool,
    /// It is for a salvage, which expects read errors and reports them itself.
    pub is_salvage: bool,
    /// The limit for its data, and for its omap entries.
    pub max_bytes: u64,
}

impl Piece {
    /// The ranges to read for it.
    fn ranges(&self) -> Vec<(u64, u64)> {
        ranges_to_read(&self.transfer.info.copy_subset, self.transfer.progress.data_recovered_to, self.max_bytes)
    }

    /// The omap entries for a piece of [`PREFETCHED_PIECE_MAX`]. A salvage chooses the size of its pieces itself.
    fn omap_access(&self, coll: Coll) -> Option<Access> {
        let Transfer { info, progress, .. } = &self.transfer;
        (info.oi.test_flag(object_flag::OMAP) && !progress.omap_complete && !self.is_salvage).then(|| {
            let max = (PREFETCHED_PIECE_MAX / OMAP_ENTRY_BYTES) as usize + OMAP_FIRST_PAGE;
            let kind = AccessKind::OmapRange { from: progress.omap_recovered_to.clone(), before: None, max };
            Access::new(coll, info.soid.clone(), kind)
        })
    }
}

/// An object that is being put together in the temp collection.
#[derive(Debug)]
pub(crate) struct TempObject {
    pub progress: ObjectRecoveryProgress,
    /// The ranges that its transfer sends. Pieces of one that sends others do not fit.
    pub copy_subset: IntervalSet,
    data_to_come: u64,
    last_piece_at: Duration,
}

impl TempObject {
    /// See [`bytes_to_come`]. The guess for an omap does not count for long, since the sender may have given up.
    pub fn bytes_to_come(&self, now: Duration) -> u64 {
        const IDLE_MAX: Duration = Duration::from_secs(60);
        self.data_to_come + if now < self.last_piece_at + IDLE_MAX { omap_to_come(&self.progress) } else { 0 }
    }
}

/// The state of a piece that is to be sent.
#[derive(Debug)]
pub(crate) enum PieceState {
    /// Its data is being read.
    Reading,
    /// Sent with this number; the receiver will then be this far.
    Sent(u64, ObjectRecoveryProgress, Option<Digests>),
    /// It was the last one, and is not sent because our copy contradicts its digests.
    WrongDigest(EVersion),
    /// It was read for ourselves, so it is not sent.
    Own(Box<PushOp>),
    /// We cannot read it. A pull gets this answer.
    Failed(Box<PushOp>),
}

impl PieceState {
    /// The answer has no version, and repeats what was asked for. Older versions leave that out.
    pub fn failed(asked: &ObjectRecoveryInfo, progress: &ObjectRecoveryProgress) -> Self {
        let (soid, version, copy_subset) = (asked.soid.clone(), asked.version, asked.copy_subset.clone());
        let recovery_info = ObjectRecoveryInfo { soid: soid.clone(), version, copy_subset, ..Default::default() };
        Self::Failed(Box::new(PushOp { soid, recovery_info, before_progress: progress.clone(), ..PushOp::default() }))
    }

    /// The answer to a pull, if it is ready and has not been sent.
    pub fn into_unsent(self) -> Option<PushOp> {
        match self {
            Self::Own(push) | Self::Failed(push) => Some(*push),
            Self::Reading | Self::Sent(..) | Self::WrongDigest(_) => None,
        }
    }
}

impl Primary {
    /// How large the next piece of an object that is being recovered may be.
    pub(super) fn piece_max_bytes(&self, pg: &PgCopy, env: &Env, soid: &HObject) -> u64 {
        // A clone may have to be recovered before the head that a client waits for.
        let is_awaited = pg.is_awaited(soid) || soid.is_snap() && pg.is_awaited(&soid.head());
        if !is_awaited {
            return env.cfg.recovery_max_chunk;
        }
        let share = AWAITED_PIECE_MAX / self.recovery.object_count().next_power_of_two() as u64;
        // Smaller than other pieces even if chunks are small, as in the simulator: their size can change within an object.
        share.max(AWAITED_PIECE_MIN).min(env.cfg.recovery_max_chunk.div_ceil(2))
    }
}

impl PgCopy {
    // --- the source

    /// Describes an object that is to be sent. `None` if it cannot be read.
    pub(crate) fn push_info(&self, env: &mut Env, soid: &HObject) -> Option<ObjectRecoveryInfo> {
        let (coll, oid) = (self.coll(), GHObject::from(soid.clone()));
        let found = (|| {
            let Some(stat) = env.store.stat(coll, &oid)? else { return Ok(None) };
            let Some(raw) = env.store.attr(coll, &oid, OI_ATTR.as_bytes())? else { return Ok(None) };
            let ss = env.store.attr(coll, &oid, SS_ATTR.as_bytes())?;
            Ok::<_, ReadError>(Some((stat.size, raw, ss)))
        })();
        let (size, raw, ss) = match found {
            Ok(found) => found?,
            Err(e) => {
                env.cluster_log(Level::Error, format!("{} cannot read {soid} to recover it: {e}", self.id.pgid));
                return None;
            }
        };
        let oi: ObjectInfo = denc::from_bytes(raw).ok()?;
        let ss = match soid.is_snap() {
            true => self.family_naming(env, soid),
            false => ss.and_then(|raw| denc::from_bytes(raw).ok()).unwrap_or_default(),
        };
        let copy_subset = if size > 0 { IntervalSet::from_iter([(0, size)]) } else { IntervalSet::new() };
        let version = oi.version;
        Some(ObjectRecoveryInfo {
            soid: soid.clone(),
            version,
            size,
            oi,
            ss,
            copy_subset,
            ..ObjectRecoveryInfo::default()
        })
    }

    /// Reads a piece's data, and its omap entries if they may not be in memory. If there is nothing to read, sends it at once.
    pub(crate) fn start_piece(&mut self, env: &mut Env, mut piece: Piece) -> PieceState {
        let mut reads = Vec::new();
        let store = env.store.residency();
        if let Some(omap) = piece.omap_access(self.coll()).filter(|omap| store.is_cold() || store.would_wait(omap)) {
            piece.max_bytes = piece.max_bytes.min(PREFETCHED_PIECE_MAX);
            let token = env.tokens.next();
            env.out.push(PgOutput::Prefetch { token, accesses: vec![omap] });
            // It ends like a read that finds no data.
            reads.push((token, 0));
        }
        for (off, len) in piece.ranges() {
            let (token, oid) = (env.tokens.next(), piece.transfer.info.soid.clone().into());
            env.out.push(PgOutput::Read { token, coll: self.coll(), oid, off, len });
            reads.push((token, off));
        }
        if reads.is_empty() {
            return self.send_piece(env, &piece, Vec::new());
        }
        self.pieces.started(piece, &reads);
        PieceState::Reading
    }

    /// Sends a piece whose data was read. `None` if it needs more reads, or the read was for something else.
    pub(crate) fn piece_read(
        &mut self,
        env: &mut Env,
        token: Token,
        result: Result<Option<Bytes>, ReadError>,
    ) -> Option<(Piece, PieceState)> {
        let (piece, result) = self.pieces.done(token, result)?;
        let state = match result {
            Ok(parts) => self.send_piece(env, &piece, parts),
            Err(e) => self.piece_failed(env, &piece, &e),
        };
        Some((piece, state))
    }

    /// Sends a piece with its metadata.
    fn send_piece(&mut self, env: &mut Env, piece: &Piece, parts: Vec<Part>) -> PieceState {
        match self.build_push(env, piece, parts) {
            Ok(push) if piece.to == self.whoami => PieceState::Own(Box::new(push)),
            Ok(push) => {
                let (progress, mut digests) = (push.after_progress.clone(), piece.transfer.digests);
                if let Some(Err(e)) = digests.as_mut().map(|digests| digests.add(&push)) {
                    let text = format!("{} cannot recover {} from osd.{}: {e}", self.id.pgid, push.soid, self.whoami);
                    env.cluster_log(Level::Error, text);
                    return PieceState::WrongDigest(push.version);
                }
                let number = self.send_push(env, piece.to, push, piece.is_repair);
                PieceState::Sent(number, progress, digests)
            }
            Err(e) => self.piece_failed(env, piece, &e),
        }
    }

    fn build_push(&self, env: &Env, piece: &Piece, parts: Vec<Part>) -> Result<PushOp, ReadError> {
        let Transfer { info, progress: before, .. } = &piece.transfer;
        let (coll, oid) = (self.coll(), GHObject::from(info.soid.clone()));
        // Its data would count as holes.
        if env.store.stat(coll, &oid)?.is_none() {
            return Err(ReadError::Io { coll, oid: oid.into(), off: 0, why: "the object has vanished".to_owned() });
        }
        let mut after = ObjectRecoveryProgress { first: false, ..before.clone() };
        let mut push = PushOp {
            soid: info.soid.clone(),
            version: info.version,
            recovery_info: for_receiver(env.cfg, info),
            before_progress: before.clone(),
            ..PushOp::default()
        };
        if before.first {
            push.attrset = env.store.attrs(coll, &oid)?.unwrap_or_default();
            push.omap_header = env.store.omap_header(coll, &oid)?;
        }
        // Large attributes and a large omap value would not fit into one message.
        let is_full = pairs_bytes(&push.attrset) + push.omap_header.len() as u64 > ATTRS_WITH_OMAP_MAX;
        if !before.omap_complete && !is_full {
            self.add_omap(env, &oid, piece.max_bytes, &mut push.omap_entries, &mut after)?;
        }
        let mut slices = Vec::new();
        for Part { off, data } in parts {
            let data = data.unwrap_or_default();
            // The receiver begins with holes, so they are left out.
            let mut extents: IntervalSet = env.store.extents(coll, &oid, off, data.len() as u64)?.into_iter().collect();
            extents.intersection_of(&info.copy_subset);
            slices.extend(extents.iter().map(|(at, len)| data.slice((at - off) as usize..(at - off + len) as usize)));
            push.data_included.union_of(&extents);
        }
        // One needs no copy, which matters for large objects.
        push.data = if slices.len() == 1 { slices.remove(0) } else { slices.concat().into() };
        after.data_recovered_to = piece.ranges().last().map_or(before.data_recovered_to, |(off, len)| off + len);
        after.data_complete = info.copy_subset.range_end().is_none_or(|end| after.data_recovered_to >= end);
        push.after_progress = after;
        Ok(push)
    }

    fn add_omap(
        &self,
        env: &Env,
        oid: &GHObject,
        max_bytes: u64,
        entries: &mut SortedMap<ByteStr, Bytes>,
        after: &mut ObjectRecoveryProgress,
    ) -> Result<(), ReadError> {
        let max = env.cfg.recovery_max_omap_entries_per_chunk.min((max_bytes / OMAP_ENTRY_BYTES) as usize).max(1);
        let (coll, mut left) = (self.coll(), max_bytes);
        let mut last = Some(after.omap_recovered_to.clone()).filter(|key| !key.is_empty());
        let mut pairs: Vec<_> = env.store.omap_values(coll, oid, last.as_slice())?.into_iter().collect();
        loop {
            // No more than it has so far, because those that do not fit are read in vain.
            let page = entries.len().clamp(OMAP_FIRST_PAGE, OMAP_FIRST_PAGE.max(max - entries.len()));
            let (rest, more) = env.store.omap_range(coll, oid, last.as_ref().map(ByteStr::as_bytes), page)?;
            last = rest.last().map(|(key, _)| key.clone());
            for (key, value) in pairs.drain(..).chain(rest) {
                let size = (key.len() + value.len()) as u64;
                if entries.len() >= max || size > left && !entries.is_empty() {
                    // The first one that is not there yet.
                    after.omap_recovered_to = key;
                    return Ok(());
                }
                left = left.saturating_sub(size);
                entries.insert(key, value);
            }
            if !more {
                after.omap_complete = true;
                return Ok(());
            }
        }
    }

    /// Sends a push, and gives its number, which the answer repeats.
    pub(super) fn send_push(&self, env: &mut Env, to: OsdId, push: PushOp, is_repair: bool) -> u64 {
        let m = MOSDPGPush {
            from: PgShard::from(self.whoami),
            pgid: self.id,
            map_epoch: self.map.epoch,
            min_epoch: self.last_peering_reset,
            cost: push.data.len() as u64,
            is_repair,
            pushes: vec![push],
        };
        // It also tells the receiver which writes came later, if that has to defer the message.
        let counter = env.tokens.next().0 % (1 << COUNTER_BITS);
        let number = (self.info.last_update.version << COUNTER_BITS) | counter;
        env.send_osd(to, Message::new(m).with_tid(number));
        number
    }

    /// Says that we cannot take what was sent: a push without a version.
    pub(crate) fn refuse_object(&self, env: &mut Env, to: OsdId, soid: HObject) {
        self.send_push(env, to, PushOp { soid, ..PushOp::default() }, false);
    }

    fn piece_failed(&self, env: &mut Env, piece: &Piece, why: &ReadError) -> PieceState {
        let soid = &piece.transfer.info.soid;
        if !piece.is_salvage {
            env.cluster_log(Level::Error, format!("{} cannot read {soid} to recover it: {why}", self.id.pgid));
        }
        PieceState::failed(&piece.transfer.info, &piece.transfer.progress)
    }

    /// Writes a piece. Whether the object is complete with it.
    pub(crate) fn write_piece(&mut self, env: &Env, push: PushOp, info: &ObjectRecoveryInfo) -> bool {
        let (before, after) = (&push.before_progress, &push.after_progress);
        let whole = after.is_complete();
        let one_piece = before.first && whole;
        let coll = if one_piece { self.coll() } else { Coll::Temp(self.id) };
        let (oid, data_to_come) = (GHObject::from(push.soid.clone()), data_to_come(&push));
        let kept = info.clone_subset.get(&push.soid);
        if one_piece {
            // An earlier transfer may have had smaller pieces.
            self.drop_temp_object(&push.soid);
        }
        if before.first {
            self.begin_object(coll, info, kept.filter(|_| one_piece));
            if !push.omap_header.is_empty() {
                self.txn.push(TxOp::OmapSetHeader { coll, oid: oid.clone(), header: push.omap_header });
            }
            self.txn.push(TxOp::SetAttrs { coll, oid: oid.clone(), attrs: push.attrset });
        }
        let mut at = 0;
        for (off, len) in push.data_included.iter() {
            let data = push.data.slice(at..at + len as usize);
            at += len as usize;
            self.txn.push(TxOp::Write { coll, oid: oid.clone(), off, data, fadvise: op_flag::FADVISE_DONTNEED });
        }
        if !push.omap_entries.is_empty() {
            self.txn.push(TxOp::OmapSet { coll, oid: oid.clone(), keys: push.omap_entries });
        }
        if whole && !one_piece {
            self.replace_by_temp_object(&push.soid, kept);
        } else if !one_piece {
            let (progress, copy_subset) = (push.after_progress, info.copy_subset.clone());
            let temp = TempObject { progress, copy_subset, data_to_come, last_piece_at: env.now.mono };
            self.temp_objects.insert(push.soid.clone(), temp);
        }
        if whole {
            self.copy_from_clones(info);
            self.snap_map.note_recovered(&push.soid, &info.ss);
        }
        self.contexts.forget(&push.soid);
        whole
    }

    /// Makes an object of the right size that has nothing but the `kept` ranges of its data.
    fn begin_object(&mut self, coll: Coll, info: &ObjectRecoveryInfo, kept: Option<&IntervalSet>) {
        let oid = || GHObject::from(info.soid.clone());
        if let Some(kept) = kept {
            // The last block goes whole: zeroing a part of it would leave it unreadable if it is so now.
            let size = kept.range_end().unwrap_or(0);
            self.txn.push(TxOp::Truncate { coll, oid: oid(), size });
            let mut rest = IntervalSet::from_iter([(0, size)]);
            rest.subtract(kept);
            self.txn.ops.extend(rest.iter().map(|(off, len)| TxOp::Zero { coll, oid: oid(), off, len }));
            self.txn.push(TxOp::RmAttrs { coll, oid: oid() });
            self.txn.push(TxOp::OmapClear { coll, oid: oid() });
        } else {
            self.txn.push(TxOp::Remove { coll, oid: oid() });
            self.txn.push(TxOp::Touch { coll, oid: oid() });
        }
        self.txn.push(TxOp::Truncate { coll, oid: oid(), size: info.size });
        let ObjectInfo { expected_object_size, expected_write_size, alloc_hint_flags: flags, .. } = info.oi;
        if flags != 0 || kept.is_some() {
            let (object_size, write_size) = (expected_object_size, expected_write_size);
            self.txn.push(TxOp::SetAllocHint { coll, oid: oid(), object_size, write_size, flags });
        }
    }

    /// Puts an object that is complete but for the `kept` ranges of its old copy in the place of that.
    fn replace_by_temp_object(&mut self, soid: &HObject, kept: Option<&IntervalSet>) {
        let (coll, temp, oid) = (self.coll(), Coll::Temp(self.id), GHObject::from(soid.clone()));
        if let Some(kept) = kept {
            // Ranges can be cloned only within a collection.
            let old = GHObject { generation: 0, ..oid.clone() };
            self.txn.push(TxOp::MoveRename { coll, oid: oid.clone(), dest_coll: temp, dest: old.clone() });
            for (off, len) in kept.iter() {
                self.txn.push(TxOp::CloneRange {
                    coll: temp,
                    oid: old.clone(),
                    dest: oid.clone(),
                    off,
                    len,
                    dest_off: off,
                });
            }
            self.txn.push(TxOp::Remove { coll: temp, oid: old });
        } else {
            self.txn.push(TxOp::Remove { coll, oid: oid.clone() });
        }
        self.txn.push(TxOp::MoveRename { coll: temp, oid: oid.clone(), dest_coll: coll, dest: oid });
        self.temp_objects.remove(soid);
    }

    /// Drops what has arrived of an object, if anything.
    pub(crate) fn drop_temp_object(&mut self, soid: &HObject) {
        if self.temp_objects.remove(soid).is_some() {
            self.txn.push(TxOp::Remove { coll: Coll::Temp(self.id), oid: soid.clone().into() });
        }
    }

    /// The interval is over: drops partly transferred objects.
    pub(crate) fn drop_transfers(&mut self) {
        self.pieces = PieceReads::default();
        let coll = Coll::Temp(self.id);
        for soid in std::mem::take(&mut self.temp_objects).into_keys() {
            self.txn.push(TxOp::Remove { coll, oid: soid.into() });
        }
    }
}

/// How much the pieces after this one have: at most so much data, and a guess for an omap, whose size only the sender knows.
pub(crate) fn bytes_to_come(push: &PushOp) -> u64 {
    data_to_come(push).saturating_add(omap_to_come(&push.after_progress))
}

fn omap_to_come(progress: &ObjectRecoveryProgress) -> u64 {
    const LARGE_OMAP: u64 = 1 << 30;
    if progress.omap_complete { 0 } else { LARGE_OMAP }
}

fn data_to_come(push: &PushOp) -> u64 {
    let (from, info) = (push.after_progress.data_recovered_to, &push.recovery_info);
    let later = |(off, len): (u64, u64)| off.saturating_add(len).min(info.size).saturating_sub(off.max(from));
    info.copy_subset.iter().map(later).fold(0, u64::saturating_add)
}

/// Whether the object's info and snapset can be decoded.
pub(crate) fn has_sound_attrs(push: &PushOp) -> bool {
    let raw = |name: &str| push.attrset.get(name.as_bytes()).cloned();
    let info = raw(OI_ATTR).is_some_and(|raw| denc::from_bytes::<ObjectInfo>(raw).is_ok());
    info && (push.soid.is_snap() || raw(SS_ATTR).is_some_and(|raw| denc::from_bytes::<SnapSet>(raw).is_ok()))
}

/// Whether the data matches what the piece says of it.
pub(crate) fn is_sane(push: &PushOp) -> bool {
    let included: u128 = push.data_included.iter().map(|(_, len)| u128::from(len)).sum();
    let end = push.data_included.iter().map(|(off, len)| off.saturating_add(len)).max().unwrap_or(0);
    included == push.data.len() as u128
        && end <= os::OBJECT_SIZE_MAX
        && push.recovery_info.size <= os::OBJECT_SIZE_MAX
        && push.soid == push.recovery_info.soid
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_that_was_given_up_keeps_no_space_for_its_omap() {
        let (progress, copy_subset) = Default::default();
        let temp = TempObject { progress, copy_subset, data_to_come: 5, last_piece_at: Duration::from_secs(100) };
        assert_eq!([110, 200].map(|secs| temp.bytes_to_come(Duration::from_secs(secs))), [5 + (1 << 30), 5]);
    }
}
