//! A primary that is full and lacks objects lets another member lead the PG. (Ceph has no such rule.)
//!
//! A primary has to fetch an object before it can be read. Without space for that, reads would wait although the replicas
//! have the data. The PG returns to its primary when that has recovered, or peers without being full.
//!
//! Invariant: the PG does not go back and forth. Only an active primary hands it over, only if its info shows that it lacks
//! objects, and only if all members know this rule. The member that then leads finds the same in that info, and keeps the PG.

use sorted::SortedMap;
use types::{OsdId, PgInfo, osd_state};

use crate::copy::PgCopy;
use crate::env::Env;
use crate::primary::Primary;

/// An OSD sets this bit in the `tid` of its notifies if it keeps a PG that a full primary has handed over.
pub(crate) const LEADS_FOR_FULL: u64 = 2;

fn is_full(pg: &PgCopy, osd: OsdId) -> bool {
    pg.map.state(osd) & osd_state::FULL != 0
}

impl Primary {
    /// Asks for another primary if we cannot fetch what clients may read.
    pub(crate) fn hand_over_if_full(&mut self, pg: &mut PgCopy, env: &mut Env) {
        if self.successor(pg, &pg.ua.acting).is_some() {
            self.choose_acting(pg, env, true, true);
        }
    }

    /// Puts another member first in the wanted acting set, if the first one is full and lacks objects. `auth` has the
    /// authoritative log.
    pub(super) fn replace_full_primary(
        &self,
        pg: &PgCopy,
        want: &mut [OsdId],
        infos: &SortedMap<OsdId, &PgInfo>,
        auth: OsdId,
    ) {
        let Some(&first) = want.first().filter(|first| is_full(pg, **first)) else { return };
        let lacks = if self.is_active() { self.member_lacks_objects(pg, first) } else { infos[&first].has_missing() };
        // The authoritative log must reach us, and both together all members.
        let tail = infos[&auth].log_tail;
        let reaches = |osd: &OsdId| infos[osd].last_update >= tail.min(pg.log.tail);
        let reaches_all = self.is_active() || pg.info.last_update >= tail && want.iter().all(reaches);
        let leader = match self.successor(pg, want) {
            Some(successor) if lacks => successor,
            _ if lacks && reaches_all => pg.whoami,
            _ => return,
        };
        if let Some(at) = want.iter().position(|osd| *osd == leader) {
            want[..=at].rotate_right(1);
        }
    }

    /// The one of these members that should lead, if we should not.
    fn successor(&self, pg: &PgCopy, members: &[OsdId]) -> Option<OsdId> {
        if !is_full(pg, pg.whoami) || !self.all_activated() || !pg.info.has_missing() || self.salvage.is_some() {
            return None;
        }
        let mut others = members.iter().copied().filter(|osd| *osd != pg.whoami);
        let all_know = others.clone().all(|osd| self.peers.lead_for_full.contains(&osd));
        // Deletions need no space. If an object is unfound, the replicas' copies are bad, which a new primary would not know.
        let would_help = self.missing_loc.num_unfound() == 0 && pg.missing.iter().any(|(_, item)| !item.is_delete);
        others.find(|osd| all_know && would_help && pg.is_acting(*osd) && !self.member_lacks_objects(pg, *osd))
    }
}
