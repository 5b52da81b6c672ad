//! The interface between driver and store.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use bytes::Bytes;
use node::Token;
use os::{Access, Coll, MemStore, ObjectRead, Payload, PoolCompression, ReadError, ScrubRead, Transaction};
use store::{ReadRequest, RingReads, Scattered, Scrubbed};
use tokio::sync::mpsc;
use types::{DataSegment, GHObject, KnownCrcs};

/// An event from a disk.
#[derive(Debug)]
pub enum Completion {
    /// This transaction and all before it are on stable storage.
    Committed(Token),
    /// A write or a sync failed: nothing more will commit.
    Failed {
        why: String,
    },
    ReadDone {
        token: Token,
        result: Result<Option<DataSegment>, ReadError>,
    },
}

/// Reports events of a disk to the driver, from any thread.
#[derive(Debug, Clone)]
pub struct Completions(mpsc::UnboundedSender<Completion>);

impl Completions {
    pub fn committed(&self, token: Token) {
        self.send(Completion::Committed(token));
    }

    pub fn failed(&self, why: impl Into<String>) {
        self.send(Completion::Failed { why: why.into() });
    }

    pub fn send(&self, completion: Completion) {
        // Fails if the driver has ended.
        let _ = self.0.send(completion);
    }
}

/// Receives the events.
#[derive(Debug)]
pub struct CompletionQueue(pub(crate) mpsc::UnboundedReceiver<Completion>);

/// Creates both ends, which are needed to open a disk.
pub fn completions() -> (Completions, CompletionQueue) {
    let (tx, rx) = mpsc::unbounded_channel();
    (Completions(tx), CompletionQueue(rx))
}

/// A store as the driver uses it. All calls come from the driver's thread.
pub trait Disk {
    /// Applies a transaction, which [`Self::reader`] shows from now on. [`Completion::Committed`] reports when it is
    /// durable, in the order of submission. `known` may have checksums of its data.
    fn submit(&mut self, token: Token, txn: Transaction, known: &KnownCrcs);

    /// Allows everything submitted to be committed, as one group.
    fn commit(&mut self) {}

    /// Sets how the data of later transactions is compressed.
    fn set_compression(&mut self, _pools: PoolCompression) {}

    /// Sets the size of its caches.
    fn set_cache_bytes(&mut self, _bytes: usize) {}

    /// Says whether the machine's processors are fully used.
    fn set_short_of_cpu(&mut self, _is_short: bool) {}

    /// Begins to compact its metadata.
    fn compact(&mut self) {}

    /// Stores blocks together that [`BulkRead::scrub`] has found scattered.
    fn defragment(&mut self, _scattered: &Scattered) {}

    /// Reads, including all submitted transactions.
    fn reader(&self) -> &dyn ObjectRead;

    /// Reads data; `None` if that would have to wait for the disk.
    fn try_read_now(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Result<Option<Bytes>, ReadError>>;

    /// Begins a small read that waits for the disk, at the latest with the next [`Self::flush_reads`]; `false` if it needs
    /// [`Self::bulk_reader`].
    fn start_read(&mut self, _request: &ReadRequest) -> bool {
        false
    }

    /// Hands these reads to the disk together.
    fn flush_reads(&mut self) {}

    /// The next of these reads that has finished. Without data, it has to be repeated with [`Self::bulk_reader`].
    fn next_read(&mut self) -> Option<(ReadRequest, Option<Bytes>)> {
        None
    }

    /// Signalled when one has finished.
    fn reads_event(&self) -> Option<OwnedFd> {
        None
    }

    /// For reads on other threads. A read includes everything submitted before it began.
    fn bulk_reader(&self) -> Arc<dyn BulkRead>;

    /// Closes the disk, so that the next open is quick. The node has ended, and everything is committed.
    ///
    /// # Errors
    /// What failed. Nothing committed is lost.
    fn close(&mut self) -> Result<(), String> {
        Ok(())
    }
}

/// Reads from any thread.
pub trait BulkRead: Send + Sync {
    /// As [`ObjectRead::read`], with the checksum of the data if that is known.
    ///
    /// # Errors
    /// As [`ObjectRead::read`].
    fn read(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Result<Option<DataSegment>, ReadError>;

    /// Reads for a deep scrub.
    ///
    /// # Errors
    /// As [`ObjectRead::read`].
    fn scrub(&self, read: &ScrubRead) -> Result<Option<Scrubbed>, ReadError>;

    /// All that [`Disk::reader`] can read, for shards.
    fn reader(&self) -> &dyn ObjectRead;

    /// For the small reads of one more thread, if io_uring can be used.
    fn new_ring(&self) -> Option<RingReads> {
        None
    }

    /// Reads what [`os::Residency::would_wait`] is about.
    fn prefetch(&self, _accesses: &[Access]) {}

    /// Compresses data that is about to be submitted.
    fn precompress(&self, _payloads: &Arc<[Payload]>) {}
}

/// A disk in memory, which loses everything at the end: for clients, which store nothing, and for tests.
#[derive(Debug)]
pub struct MemDisk {
    store: MemStore,
    completions: Completions,
    failed: bool,
}

impl MemDisk {
    pub fn new(completions: Completions) -> Self {
        Self { store: MemStore::new(), completions, failed: false }
    }
}

/// All reads of a [`MemDisk`] succeed at once, and other threads see it as empty.
struct NoBulk(MemStore);

impl BulkRead for NoBulk {
    fn reader(&self) -> &dyn ObjectRead {
        &self.0
    }

    fn read(&self, _: Coll, _: &GHObject, _: u64, _: u64) -> Result<Option<DataSegment>, ReadError> {
        Ok(None)
    }

    fn scrub(&self, _: &ScrubRead) -> Result<Option<Scrubbed>, ReadError> {
        Ok(None)
    }
}

impl Disk for MemDisk {
    fn submit(&mut self, token: Token, txn: Transaction, _: &KnownCrcs) {
        match self.store.apply(&txn) {
            // Transactions after a refused one may depend on it.
            _ if self.failed => {}
            Ok(()) => self.completions.committed(token),
            Err(error) => {
                self.failed = true;
                self.completions.failed(error.to_string());
            }
        }
    }

    fn reader(&self) -> &dyn ObjectRead {
        &self.store
    }

    fn try_read_now(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Result<Option<Bytes>, ReadError>> {
        Some(self.store.read(coll, oid, off, len))
    }

    fn bulk_reader(&self) -> Arc<dyn BulkRead> {
        Arc::new(NoBulk(MemStore::new()))
    }
}

impl<D: Disk + ?Sized> Disk for Box<D> {
    fn submit(&mut self, token: Token, txn: Transaction, known: &KnownCrcs) {
        (**self).submit(token, txn, known);
    }

    fn commit(&mut self) {
        (**self).commit();
    }

    fn set_compression(&mut self, pools: PoolCompression) {
        (**self).set_compression(pools);
    }

    fn set_cache_bytes(&mut self, bytes: usize) {
        (**self).set_cache_bytes(bytes);
    }

    fn compact(&mut self) {
        (**self).compact();
    }

    fn defragment(&mut self, scattered: &Scattered) {
        (**self).defragment(scattered);
    }

    fn reader(&self) -> &dyn ObjectRead {
        (**self).reader()
    }

    fn try_read_now(&self, coll: Coll, oid: &GHObject, off: u64, len: u64) -> Option<Result<Option<Bytes>, ReadError>> {
        (**self).try_read_now(coll, oid, off, len)
    }

    fn start_read(&mut self, request: &ReadRequest) -> bool {
        (**self).start_read(request)
    }

    fn flush_reads(&mut self) {
        (**self).flush_reads();
    }

    fn next_read(&mut self) -> Option<(ReadRequest, Option<Bytes>)> {
        (**self).next_read()
    }

    fn reads_event(&self) -> Option<OwnedFd> {
        (**self).reads_event()
    }

    fn bulk_reader(&self) -> Arc<dyn BulkRead> {
        (**self).bulk_reader()
    }

    fn close(&mut self) -> Result<(), String> {
        (**self).close()
    }
}
