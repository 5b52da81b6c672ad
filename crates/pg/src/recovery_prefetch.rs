//! Has the store read the metadata of the objects that recovery and backfill begin next, so that the OSD's thread does not wait
//! for it ([`crate::prefetch`]). Objects that clients wait for begin at once.

use os::{Access, AccessKind};
use types::{HObject, OsdId};

use crate::accesses::{self, with_head};
use crate::copy::PgCopy;
use crate::env::Env;
use crate::primary::Primary;
use crate::shared_blocks::relatives;

impl Primary {
    /// Whether log-based recovery has to wait before it begins these objects.
    pub(crate) fn postpones_recovery(&mut self, pg: &PgCopy, env: &mut Env, objects: &[HObject]) -> bool {
        self.recovery.prefetch.postpones(env, objects.iter().flat_map(|soid| with_head(pg.coll(), soid))) || {
            let rest: Vec<Access> = objects.iter().flat_map(|soid| self.accesses_of_recovery(pg, env, soid)).collect();
            self.recovery.prefetch.postpones(env, rest)
        }
    }

    /// Whether backfill has to wait before it lists our objects from `begin` on.
    pub(crate) fn postpones_listing(&mut self, pg: &PgCopy, env: &mut Env, begin: &HObject) -> bool {
        let accesses = accesses::of_backfill_listing(env.store, env.cfg, pg.coll(), begin);
        self.recovery.prefetch.postpones(env, accesses)
    }

    /// Whether backfill has to wait before it deals with an object that these targets lack; perhaps none.
    pub(crate) fn postpones_copy(&mut self, pg: &PgCopy, env: &mut Env, soid: &HObject, lacking: &[OsdId]) -> bool {
        self.recovery.prefetch.postpones(env, with_head(pg.coll(), soid)) || {
            let rest = self.accesses_of_push(pg, env, soid, lacking);
            self.recovery.prefetch.postpones(env, rest)
        }
    }

    /// What an object needs besides [`with_head`], which must be in memory.
    fn accesses_of_recovery(&self, pg: &PgCopy, env: &Env, soid: &HObject) -> Vec<Access> {
        let coll = pg.coll();
        if self.missing_loc.needs(soid).is_some_and(|item| item.is_delete) {
            let all = [soid.clone()].into_iter().chain(self.more_deletes(pg, soid).into_iter().map(|(soid, _)| soid));
            all.filter(|soid| pg.missing.contains(soid))
                .flat_map(|soid| accesses::of_removal(coll, soid.into()))
                .collect()
        } else if pg.missing.contains(soid) {
            // The pull names them.
            let ours = relatives(&pg.family(env, soid), soid, |member| !pg.missing.contains(member));
            ours.into_iter().map(|member| Access::new(coll, member, AccessKind::Attrs)).collect()
        } else {
            self.accesses_of_push(pg, env, soid, &self.replicas_lacking(pg, soid))
        }
    }

    /// What it takes to find the blocks that an object shares with its family.
    fn accesses_of_push(&self, pg: &PgCopy, env: &Env, soid: &HObject, lacking: &[OsdId]) -> Vec<Access> {
        if lacking.is_empty() {
            return Vec::new();
        }
        let family = pg.family(env, soid);
        let mut members = relatives(&family, soid, |member| lacking.iter().any(|osd| self.has_clone(*osd, member)));
        // One of those that are not there yet may go first.
        members.extend(relatives(&family, soid, |member| member.snap < soid.snap));
        members.sort_unstable();
        members.dedup();
        accesses::of_shared_blocks(pg.coll(), soid, members).collect()
    }
}
