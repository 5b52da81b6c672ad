//! Sends the requests of a salvage, and collects the answers in a temporary object. They are ordinary pulls, and our own copy
//! is read in the same way as the others.

use std::time::Duration;

use messages::{MOSDPGPush, PullOp, PushOp};
use types::{HObject, OsdId};

use super::reader::{READ_SIZES, Reader};
use super::{Attempt, Step};
use crate::copy::PgCopy;
use crate::env::Env;
use crate::primary::Primary;
use crate::snap_recovery::restore_snapset;

/// The first pause before a request is repeated; it then doubles.
const REPEAT_AFTER: Duration = Duration::from_secs(10);

impl Primary {
    pub(super) fn begin_attempt(&mut self, pg: &mut PgCopy, env: &Env, soid: &HObject) -> Attempt {
        let need = self.missing_loc.needs(soid).map_or_else(|| self.needed_version(pg, env, soid), |item| item.need);
        let reader = Reader::new(soid.clone(), self.salvage_sources(pg, env, soid, need));
        self.recovery.salvage(soid);
        Attempt { reader, need, asked: self.osds_with_pg(pg).collect(), ..Attempt::default() }
    }

    /// Whether this answers the current request of a salvage, which may be for the neighbour of its object.
    pub(crate) fn salvage_expects(&self, from: OsdId, answer: &PushOp) -> bool {
        let attempt = self.salvage.as_ref().and_then(|salvage| salvage.attempt.as_ref());
        let is_asked = |(osd, pull): (OsdId, PullOp)| (osd, &pull.soid) == (from, &answer.soid);
        attempt.is_some_and(|Attempt { reader, .. }| match is_refusal_of_older_version(answer) {
            // The refusal of a push looks the same.
            true => !self.recovery.is_recovering(&answer.soid) && reader.request().is_some_and(is_asked),
            false => reader.expects(from, answer),
        })
    }

    /// An OSD, perhaps this one, has sent or refused a piece of the object that is being salvaged.
    pub(crate) fn salvage_answered(&mut self, env: &Env, from: OsdId, answer: PushOp) {
        let Some(attempt) = self.salvage.as_mut().and_then(|salvage| salvage.attempt.as_mut()) else { return };
        if attempt.reader.expects(from, &answer) {
            attempt.answer = Some(answer);
        } else if is_refusal_of_older_version(&answer) {
            attempt.older_osd = Some(from);
        }
        self.wake_salvage(env.now);
    }

    /// Takes an answer or sends a request; the last answer came at `since`. `None` when all has been read and stored.
    pub(super) fn fetch_next(
        &self,
        pg: &mut PgCopy,
        env: &mut Env,
        attempt: &mut Attempt,
        since: Duration,
    ) -> Option<Step> {
        let failed = |why| Some(Step::failed(why));
        if let Some(osd) = attempt.older_osd {
            return failed(format!("osd.{osd} must be upgraded first"));
        }
        if let Some(answer) = attempt.answer.take() {
            return Some(attempt.take_answer(pg, env, answer));
        }
        // Otherwise the pieces from a faster disk would pile up in memory.
        if attempt.written.is_some_and(|token| token > pg.last_committed) {
            return Some(Step::Wait);
        }
        let (osd, pull) = attempt.reader.request()?;
        if !pg.map.is_up(osd) {
            return failed(format!("osd.{osd} went down"));
        }
        let now = env.now.mono;
        if attempt.repeat_at.is_none_or(|at| at <= now && osd != pg.whoami) {
            attempt.repeat_at = Some(now + (now - since).max(REPEAT_AFTER));
            attempt.answer = send_request(pg, env, osd, pull);
        }
        Some(if attempt.answer.is_some() { Step::Continue } else { Step::Wait })
    }
}

/// Such a refusal does not say what was asked for.
fn is_refusal_of_older_version(answer: &PushOp) -> bool {
    answer.recovery_info.soid != answer.soid
}

/// Returns the answer if it is there at once.
fn send_request(pg: &mut PgCopy, env: &mut Env, osd: OsdId, pull: PullOp) -> Option<PushOp> {
    if osd == pg.whoami {
        return pg.answer_pull(env, osd, pull, READ_SIZES[0]).into_unsent();
    }
    env.send_osd(osd, pg.pull_message(pull, READ_SIZES[0]));
    None
}

impl Attempt {
    fn take_answer(&mut self, pg: &mut PgCopy, env: &mut Env, mut piece: PushOp) -> Step {
        self.repeat_at = None;
        restore_snapset(&mut piece);
        let Some(info) = self.reader.take(&piece, &pg.log).then(|| self.reader.info()).flatten() else {
            return Step::Continue;
        };
        // It stays in the temporary object, even if it is the last.
        piece.after_progress.data_complete = false;
        (piece.soid, piece.recovery_info) = (info.soid.clone(), info.clone());
        if !env.space.fits_push(&MOSDPGPush { pushes: vec![piece.clone()], ..MOSDPGPush::default() }, || 0) {
            return Step::failed(format!("osd.{} has no space for a second copy", pg.whoami));
        }
        pg.write_piece(env, piece, info);
        self.written = Some(pg.submit(env));
        Step::Continue
    }
}
