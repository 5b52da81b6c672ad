//! Data that the node reads: from memory, through io_uring, or on another thread.

use std::panic::{AssertUnwindSafe, catch_unwind};

use node::{Input, Node, Token};
use os::{ReadError, ScrubRead};
use store::{ReadRequest, Scattered};
use types::DataSegment;

use super::{Driver, Internal};
use crate::disk::{BulkRead, Completion, Disk};

/// The data, and what of it is to be defragmented.
type ReadResult = Result<(Option<DataSegment>, Vec<Scattered>), ReadError>;

impl<N: Node, D: Disk> Driver<N, D> {
    pub(super) fn read(&mut self, request: ReadRequest) {
        if self.sockets.poller.watches_reads() && self.disk.start_read(&request) {
            return;
        }
        let ReadRequest { token, coll, oid, off, len } = &request;
        match self.disk.try_read_now(*coll, oid, *off, *len) {
            Some(result) => self.shell.push(Input::read_done(Token(*token), result)),
            None => self.read_on_thread(request),
        }
    }

    fn read_on_thread(&self, ReadRequest { token, coll, oid, off, len }: ReadRequest) {
        self.spawn_read(Token(token), move |bulk| Ok((bulk.read(coll, &oid, off, len)?, Vec::new())));
    }

    pub(super) fn scrub_read(&self, token: Token, read: ScrubRead) {
        self.spawn_read(token, move |bulk| {
            Ok(bulk.scrub(&read)?.map_or_else(Default::default, |found| (Some(found.data.into()), found.scattered)))
        });
    }

    fn spawn_read(&self, token: Token, read: impl FnOnce(&dyn BulkRead) -> ReadResult + Send + 'static) {
        let bulk = self.bulk.clone();
        let events = self.internal_tx.clone();
        self.background.reads.spawn(move || {
            let (done, scattered) = match catch_unwind(AssertUnwindSafe(|| read(&*bulk))) {
                Ok(Ok((data, scattered))) => (Completion::ReadDone { token, result: Ok(data) }, scattered),
                Ok(Err(e)) => (Completion::ReadDone { token, result: Err(e) }, Vec::new()),
                // Without a report, it would look like a disk that hangs.
                Err(_) => (Completion::Failed { why: "a read panicked".into() }, Vec::new()),
            };
            let _ = events.send(Internal::ReadDone(done, scattered));
        });
    }

    /// Passes on what was read without a thread.
    pub(super) fn take_reads(&mut self) {
        self.sockets.poller.rearm_reads();
        while let Some((request, data)) = self.disk.next_read() {
            match data {
                Some(data) => {
                    self.shell.push(Input::read_done(Token(request.token), Ok(Some(data))));
                    self.settle();
                }
                None => self.read_on_thread(request),
            }
        }
    }
}
