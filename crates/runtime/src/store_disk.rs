//! The durable store as a [`Disk`].

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use node::Token;
use os::{Access, Coll, ObjectRead, Payload, PoolCompression, ReadError, ScrubRead, Transaction};
use store::{OpenError, Options, ReadRequest, Reader, RingReads, Scattered, Scrubbed, Store, StoreEvent};
use types::{DataSegment, GHObject, KnownCrcs};

use crate::allocator;
use crate::disk::{BulkRead, CompletionQueue, Completions, Disk, completions};

/// A store in a folder, with its own threads for writing and syncing.
#[derive(Debug)]
pub struct StoreDisk {
    /// `None` once closed.
    store: Option<Store>,
    reader: Reader,
    /// `None` if the kernel does not allow io_uring.
    ring: Option<RingReads>,
    completions: Completions,
    /// A transaction was refused. Later ones may depend on it, so none is accepted.
    failed: bool,
}

impl StoreDisk {
    /// Opens the store in `dir` and replays its log.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub fn open(dir: &Path, options: Options) -> Result<(Self, CompletionQueue), OpenError> {
        let (completions, queue) = completions();
        let events = completions.clone();
        let store = Store::open(dir, options, move |event| match event {
            // A token stands for all transactions before it.
            StoreEvent::Committed(tokens) => {
                // This is the commit thread, which needs the same few blocks for each batch.
                allocator::cache_small_blocks();
                if let Some(token) = tokens.last() {
                    events.committed(Token(*token));
                }
            }
            StoreEvent::Failed(why) => events.failed(why),
        })?;
        let reader = store.reader();
        Ok((Self { store: Some(store), ring: reader.new_ring(), reader, completions, failed: false }, queue))
    }

    /// The store itself, for its metadata and space.
    pub fn store(&self) -> Option<&Store> {
        self.store.as_ref()
    }
}

impl Disk for StoreDisk {
    fn submit(&mut self, token: Token, txn: Transaction, known: &KnownCrcs) {
        let Some(store) = self.store.as_ref().filter(|_| !self.failed) else { return };
        if let Err(error) = store.submit_held(token.0, &txn, known) {
            self.failed = true;
            self.completions.failed(error.to_string());
        }
    }

    fn commit(&mut self) {
        if let Some(store) = &self.store {
            store.release();
        }
    }

    fn flush_reads(&mut self) {
        if let Some(ring) = &mut self.ring {
            ring.submit();
        }
    }

    fn set_cache_bytes(&mut self, bytes: usize) {
        if let Some(store) = &self.store {
            store.set_cache_bytes(bytes);
        }
    }

    fn set_short_of_cpu(&mut self, is_short: bool) {
        if let Some(store) = &self.store {
            store.set_short_of_cpu(is_short);
        }
    }

    fn compact(&mut self) {
        if let Some(store) = &self.store {
            store.compact();
        }
    }

    fn defragment(&mut self, scattered: &Scattered) {
        if let Some(store) = self.store.as_ref().filter(|_| !self.failed) {
            store.defragment(scattered);
        }
    }

    fn set_compression(&mut self, pools: PoolCompression) {
        if let Some(store) = &self.store {
            store.set_compression(pools);
        }
    }

    fn reader(&self) -> &dyn ObjectRead {
        &self.reader
    }

    fn try_read_now(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Result<Option<Bytes>, ReadError>> {
        self.reader.try_read_now(coll, oid, off, len).map(Ok)
    }

    fn start_read(&mut self, request: &ReadRequest) -> bool {
        self.ring.as_mut().is_some_and(|ring| ring.start(request))
    }

    fn next_read(&mut self) -> Option<(ReadRequest, Option<Bytes>)> {
        self.ring.as_mut()?.next_finished()
    }

    fn reads_event(&self) -> Option<OwnedFd> {
        self.ring.as_ref()?.finished_event().ok()
    }

    fn bulk_reader(&self) -> Arc<dyn BulkRead> {
        Arc::new(self.reader.clone())
    }

    fn close(&mut self) -> Result<(), String> {
        match self.store.take() {
            Some(store) => store.close().map_err(|error| error.to_string()),
            None => Ok(()),
        }
    }
}

impl BulkRead for Reader {
    fn read(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Option<DataSegment>, ReadError> {
        self.read_segment(coll, oid, off, len)
    }

    fn scrub(&self, read: &ScrubRead) -> Result<Option<Scrubbed>, ReadError> {
        Reader::scrub(self, read)
    }

    fn reader(&self) -> &dyn ObjectRead {
        self
    }

    fn new_ring(&self) -> Option<RingReads> {
        RingReads::new(self).inspect_err(|e| tracing::debug!("small reads use threads, not io_uring: {e}")).ok()
    }

    fn prefetch(&self, accesses: &[Access]) {
        Reader::prefetch(self, accesses);
    }

    fn precompress(&self, payloads: &Arc<[Payload]>) {
        Reader::precompress(self, payloads);
    }
}
