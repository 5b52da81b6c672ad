//! Guesses how large the reply to a read will be, if its request does not say.
//!
//! Reads that wait, for example while their PG peers, are all carried out at once afterwards. So each counts as
//! [load](crate::client_load) with its likely reply, and no more of them are admitted than there is memory for.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use messages::MOSDOp;
use os::ObjectRead;
use types::op;

use crate::client::ClientOp;
use crate::copy::PgCopy;
use crate::ops::Access;
use crate::session::Session;

/// Assumed for a listing of omap values while nothing is known of the session.
const FIRST_LISTING: u64 = 1 << 20;

/// The size of a session's last replies that could not be told from request or object; 0 before the first.
#[derive(Debug, Default)]
pub(crate) struct RecentReplies(AtomicU64);

impl Session {
    /// Takes over what a shard's copy of this session has learnt of its replies, if they are larger.
    pub fn learn_from(&self, shard: &Self) {
        self.recent_replies.0.fetch_max(shard.recent_replies.0.load(Relaxed), Relaxed);
    }
}

impl PgCopy {
    /// The memory that an op will probably need.
    pub(crate) fn likely_memory(&self, store: &dyn ObjectRead, session: &Session, msg: &MOSDOp, access: Access) -> u64 {
        let guess = if !access.any_size {
            0
        } else if msg.reads_whole_object() {
            // If our copy is outdated or unreadable, only the guess is wrong.
            store.stat(self.coll(), &msg.hobj.head().into()).ok().flatten().map_or(0, |stat| stat.size)
        } else {
            match session.recent_replies.0.load(Relaxed) {
                0 if msg.ops.iter().any(|o| o.op == op::OMAPGETVALS) => FIRST_LISTING,
                recent => recent,
            }
        };
        // Otherwise a single read that is stuck could take all the room, and stop every client.
        msg.memory_needed().max(guess.min(MOSDOp::READ_MAX))
    }
}

impl ClientOp {
    /// Notes the size of its reply. A large one counts half as much with each that follows.
    pub(crate) fn note_reply_size(&self, bytes: u64) {
        if self.access.any_size && !self.msg.reads_whole_object() {
            let recent = &self.session.recent_replies.0;
            recent.store(bytes.max(recent.load(Relaxed) / 2).max(1), Relaxed);
        }
    }
}
