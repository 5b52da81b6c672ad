//! What other threads do for a message before the node gets it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Weak;

use os::{Access, Payload};
use shell::PrefetchId;
use tokio::runtime::Handle;

use super::{Driver, Internal};
use crate::disk::BulkRead;

/// Separate pools, so that work for the CPU and work for the disk do not queue behind each other.
pub(crate) struct Pools {
    pub prefetch: Handle,
    pub compression: Handle,
}

impl<N, D> Driver<N, D> {
    pub(super) fn prefetch(&self, id: PrefetchId, accesses: Vec<Access>) {
        self.prepare(&self.pools.prefetch, id, move |store| store.prefetch(&accesses));
    }

    pub(super) fn precompress(&self, id: PrefetchId, payloads: Weak<[Payload]>) {
        self.prepare(&self.pools.compression, id, move |store| {
            if let Some(payloads) = payloads.upgrade() {
                store.precompress(&payloads);
            }
        });
    }

    fn prepare(&self, pool: &Handle, id: PrefetchId, work: impl FnOnce(&dyn BulkRead) + Send + 'static) {
        let (bulk, events) = (self.bulk.clone(), self.internal_tx.clone());
        pool.spawn_blocking(move || {
            // Nothing depends on it but that it ends.
            let _ = catch_unwind(AssertUnwindSafe(|| work(&*bulk)));
            let _ = events.send(Internal::Prefetched(id));
        });
    }
}
