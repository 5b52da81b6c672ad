//! What other threads do for a message before the node gets it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Weak;

use os::{Access, Payload};
use shell::PrefetchId;

use super::{Driver, Internal};
use crate::background::Pool;
use crate::disk::BulkRead;

impl<N, D> Driver<N, D> {
    pub(super) fn prefetch(&self, id: PrefetchId, accesses: Vec<Access>) {
        self.prepare(&self.background.prefetch, id, move |store| store.prefetch(&accesses));
    }

    pub(super) fn precompress(&self, id: PrefetchId, payloads: Weak<[Payload]>) {
        self.prepare(&self.background.compression, id, move |store| {
            if let Some(payloads) = payloads.upgrade() {
                store.precompress(&payloads);
            }
        });
    }

    fn prepare(&self, pool: &Pool, id: PrefetchId, work: impl FnOnce(&dyn BulkRead) + Send + 'static) {
        let (bulk, events) = (self.bulk.clone(), self.internal_tx.clone());
        pool.spawn(move || {
            // Nothing depends on it but that it ends.
            let _ = catch_unwind(AssertUnwindSafe(|| work(&*bulk)));
            let _ = events.send(Internal::Prefetched(id));
        });
    }
}
