//! Bulk reads for clients' ops: the data that an op needs is read before it is carried out.

use std::collections::BTreeMap;

use bytes::Bytes;
use node::{ReadMark, Token};
use os::{BLOCK, ReadError};
use types::{DataSegment, HObject, OsdOp, op};

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::env::{Env, PgOutput};
use crate::object::Lock;
use crate::ops::{Copied, Prefetched, ReadRange};
use crate::pg::{Pg, Role};
use crate::primary::Primary;
use crate::track::Event;

/// Bulk reads for client ops under way.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    by_token: BTreeMap<Token, u64>,
    ops: BTreeMap<u64, PendingRead>,
    last_id: u64,
    /// Ops that wait for another PG's object.
    pub copies: BTreeMap<Token, ClientOp>,
    /// How often objects were recovered or repaired here. They are counted in groups, so that few reads are repeated in vain.
    replacements: [u32; 16],
}

#[derive(Debug)]
struct PendingRead {
    op: ClientOp,
    since: ReadMark,
    left: BTreeMap<Token, ReadRange>,
    failed: Option<(HObject, String)>,
}

impl Reads {
    /// The objects of a PG differ in the highest bits of their hash. Clones have that of their head.
    fn group(soid: &HObject) -> usize {
        (soid.hash >> 28) as usize
    }

    /// Invalidates the data of reads in progress.
    pub fn note_replaced(&mut self, soid: &HObject) {
        let count = &mut self.replacements[Self::group(soid)];
        *count = count.wrapping_add(1);
    }

    /// All ops that wait for data.
    pub fn ops_mut(&mut self) -> impl Iterator<Item = &mut ClientOp> {
        self.ops.values_mut().map(|read| &mut read.op).chain(self.copies.values_mut())
    }

    /// Takes one result. Gives the op if it was the last.
    fn take_finished(
        &mut self,
        id: u64,
        token: Token,
        result: Result<Option<DataSegment>, ReadError>,
    ) -> Option<PendingRead> {
        let pending = self.ops.get_mut(&id)?;
        let range = pending.left.remove(&token)?;
        match result {
            Ok(data) => _ = pending.op.prefetched.insert(range, data.unwrap_or_default()),
            Err(e) => pending.failed = Some((range.soid, e.to_string())),
        }
        if pending.left.is_empty() { self.ops.remove(&id) } else { None }
    }

    pub fn take_ops(&mut self) -> Vec<ClientOp> {
        self.by_token.clear();
        let copies = std::mem::take(&mut self.copies).into_values();
        copies.chain(std::mem::take(&mut self.ops).into_values().map(|p| p.op)).collect()
    }

    fn take_where(&mut self, which: impl Fn(&ClientOp) -> bool) -> Vec<ClientOp> {
        let reading = self.ops.extract_if(.., |_, read| which(&read.op));
        let fetching = self.copies.extract_if(.., |_, op| which(op));
        reading.map(|(_, read)| read.op).chain(fetching.map(|(_, op)| op)).collect()
    }

    /// Whether an op holds the lock on this object while it fetches another one that will replace it.
    pub fn is_copied_to(&self, head: &HObject) -> bool {
        self.copies.values().any(|op| op.head() == *head)
    }

    pub fn ops(&self) -> impl Iterator<Item = &ClientOp> {
        self.copies.values().chain(self.ops.values().map(|p| &p.op))
    }
}

impl Pg {
    /// Answers `PgOutput::Read`, `PgOutput::ScrubRead` and `PgOutput::Prefetch`.
    pub fn read_done(&mut self, env: &mut Env, token: Token, result: Result<Option<DataSegment>, ReadError>) {
        match self.pg.reads.by_token.remove(&token) {
            Some(id) => self.client_read_done(env, id, token, result),
            None => self.own_read_done(env, token, result.map(|data| data.map(|data| data.to_bytes()))),
        }
        self.run_ready(env);
        self.finish(env);
    }

    fn own_read_done(&mut self, env: &mut Env, token: Token, result: Result<Option<Bytes>, ReadError>) {
        let pg = &mut self.pg;
        if self.role.ends_prefetch(pg, env, token) {
            // What waited for it is runnable again.
        } else if self.role.scrub_read_done(env, token, &result) {
            self.step_scrub(env);
        } else if let Some((piece, state)) = pg.piece_read(env, token, result) {
            match &mut self.role {
                Role::Primary(p) => p.piece_pushed(pg, env, &piece.transfer.info.soid, piece.to, state),
                Role::Replica(r) => r.piece_pulled(pg, env, piece.to, state),
                Role::Deleting(_) | Role::Failed => (),
            }
        }
    }

    /// Whether the result of a `PgOutput::Fetch` is still wanted.
    pub fn awaits_fetch(&self, token: Token) -> bool {
        self.pg.reads.copies.contains_key(&token)
    }

    /// Answers `PgOutput::Fetch`.
    pub fn fetched(&mut self, env: &mut Env, token: Token, copied: Copied) {
        if let Some(mut op) = self.pg.reads.copies.remove(&token)
            && let Role::Primary(p) = &mut self.role
        {
            op.trace.mark(env.now, Event::Started);
            p.serve_op(&mut self.pg, env, ClientOp { copied: Some(Box::new(copied)), ..op });
        }
        self.run_ready(env);
        self.finish(env);
    }

    fn client_read_done(
        &mut self,
        env: &mut Env,
        id: u64,
        token: Token,
        result: Result<Option<DataSegment>, ReadError>,
    ) {
        let pg = &mut self.pg;
        let Some(pending) = pg.reads.take_finished(id, token, result) else { return };
        let head = pending.op.head();
        match (&mut self.role, pending.failed) {
            // It was read without a lock, for a copy, and may have changed meanwhile.
            (Role::Primary(_), None) if pending.op.lock == Lock::None && !pg.was_unchanged(&head, pending.since) => {
                pg.waiting.ready.push(ClientOp { prefetched: Prefetched::new(), ..pending.op });
            }
            (Role::Primary(p), None) => p.serve_op(pg, env, pending.op),
            (Role::Primary(p), Some((soid, why))) => p.damaged(pg, env, pending.op, &soid, why),
            (Role::Replica(r), None) => r.go_on_at_replica(pg, env, pending.op, pending.since),
            (Role::Replica(r), Some((soid, why))) => r.damaged_at_replica(pg, env, pending.op, &soid, &why),
            (Role::Deleting(_) | Role::Failed, _) => pg.send_to_primary(env, pending.op),
        }
    }
}

impl Role {
    /// Whether trimming, recovery or deleting was waiting for this token.
    fn ends_prefetch(&mut self, pg: &mut PgCopy, env: &mut Env, token: Token) -> bool {
        match self {
            Self::Primary(p) => p.trim.read_done(token) || p.recovery_read_done(pg, env, token),
            Self::Deleting(d) => d.read_done(token),
            Self::Replica(_) | Self::Failed => false,
        }
    }
}

impl Primary {
    /// Interrupts those of these ops that fetch an object, or will after their reads. A source can be unavailable for any
    /// length of time.
    pub(crate) fn interrupt_copies(&mut self, pg: &mut PgCopy, env: &Env, which: impl Fn(&ClientOp) -> bool) {
        let is_copy = |o: &OsdOp| matches!(o.op, op::COPY_FROM | op::COPY_FROM2);
        self.interrupt_reads(pg, env, |op| which(op) && op.copied.is_none() && op.msg.ops.iter().any(is_copy));
    }

    /// Sends these ops, if they are reading or fetching, back to the queue for their lock. They have written nothing yet.
    pub(crate) fn interrupt_reads(&mut self, pg: &mut PgCopy, env: &Env, which: impl Fn(&ClientOp) -> bool) {
        for op in pg.reads.take_where(which) {
            let head = op.head();
            self.wait_until_free(pg, env, ClientOp { prefetched: Prefetched::new(), copied: None, ..op });
            pg.waiting.requeue_for_lock(&head);
        }
    }
}

impl PgCopy {
    /// Reads what an op needs before it can be carried out; the op keeps its lock.
    pub(crate) fn start_reads(&mut self, env: &mut Env, mut op: ClientOp, ranges: Vec<ReadRange>) {
        // The request does not say how large a whole object is, or what a class reads.
        // Each range keeps whole blocks in memory.
        let blocks = |range: &ReadRange| (range.off % BLOCK + range.len).next_multiple_of(BLOCK);
        op.share.raise_to(op.prefetched.keys().chain(&ranges).map(blocks).sum());
        self.reads.last_id += 1;
        let id = self.reads.last_id;
        let mut left = BTreeMap::new();
        for range in ranges {
            let token = env.tokens.next();
            let (coll, oid) = (self.coll(), range.soid.clone().into());
            env.out.push(PgOutput::Read { token, coll, oid, off: range.off, len: range.len });
            self.reads.by_token.insert(token, id);
            left.insert(token, range);
        }
        let since = self.read_mark(&op.msg.hobj);
        self.reads.ops.insert(id, PendingRead { op, since, left, failed: None });
    }

    /// For [`Self::was_unchanged`].
    pub(crate) fn read_mark(&self, soid: &HObject) -> ReadMark {
        ReadMark { version: self.info.last_update, replacements: self.reads.replacements[Reads::group(soid)] }
    }
}
