//! A write is only acknowledged when it is durable: by a replica when it is durable there, by the primary when it is
//! durable on the whole acting set. The real store cannot say what is durable, so runs with it rely on their power failures.

use std::collections::BTreeSet;

use denc::ByteStr;
use messages::Body;
use os::{Coll, ObjectRead};
use types::osd_op::osd_flag;
use types::{EVersion, GHObject, SpgId};

use super::{Invariant, Sent};
use crate::world::{HostId, World};

#[derive(Debug, Default)]
pub(super) struct DurableAcks {
    /// Hosts whose disk was replaced and has no acknowledged write yet. They may have confirmed one with the disk before.
    replaced: BTreeSet<HostId>,
}

impl Invariant for DurableAcks {
    fn wiped(&mut self, host: HostId) {
        self.replaced.insert(host);
    }

    fn sent(&mut self, world: &World, sent: &Sent) {
        let Body::MOSDOpReply(m) = &sent.msg.body else { return };
        // Replies about a whole PG contain the version of its last write, which may still be in flight.
        let durable = m.flags & i64::from(osd_flag::ONDISK) != 0 && m.flags & i64::from(osd_flag::WRITE) != 0;
        let durable = durable && m.result >= 0;
        if !durable || m.replay_version == EVersion::ZERO {
            return;
        }
        let Some(primary) = world.osd(sent.host) else { return };
        let Some(pg) = primary.pgs().find(|pg| pg.id().pgid == m.pgid) else { return };
        for (host, osd) in world.osds().filter(|(_, osd)| pg.acting().contains(&osd.whoami())) {
            let Some(copy) = osd.pgs().find(|copy| copy.id() == pg.id()) else { continue };
            let (id, version) = (pg.id(), m.replay_version);
            // Trimmed entries have been durable for long; a copy that is being backfilled may not have the entry at
            // all.
            if version <= copy.log_tail() || !copy.info().last_backfill.is_max() {
                continue;
            }
            let Some(store) = world.disk(host).durable() else { continue };
            let (ack, on) = (primary.whoami(), osd.whoami());
            // A member that is ahead of the primary may have split the PG, so that the write belongs to one of the
            // children.
            let pg_num = |pg: &pg::Pg| pg.map().pool(id.pgid.pool).map_or(0, |pool| pool.pg_num);
            let is_split = pg_num(&copy) > pg_num(&pg);
            let of_pool = osd.pgs().map(|copy| copy.id()).filter(|i| is_split && i.pgid.pool == id.pgid.pool);
            let found = std::iter::once(id).chain(of_pool).any(|id| logged(store, id, version));
            if found {
                self.replaced.remove(&host);
            }
            assert!(
                found || self.replaced.contains(&host),
                "osd.{ack} acked {version} of pg {id}, not on the disk of osd.{on}"
            );
        }
    }
}

fn logged(store: &dyn ObjectRead, id: SpgId, v: EVersion) -> bool {
    let key: ByteStr = format!("{:010}.{:020}", v.epoch, v.version).into();
    let found = store.omap_values(Coll::Pg(id), &GHObject::pgmeta(id.pgid), &[key]);
    found.is_ok_and(|found| !found.is_empty())
}
