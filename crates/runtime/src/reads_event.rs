//! Tells a thread when one of its reads through io_uring has finished.

#![allow(unsafe_code, reason = "tokio cannot check that a descriptor stays open")]

use std::os::fd::OwnedFd;
use std::task::{Context, Poll};

use tokio::io::unix::AsyncFd;

/// See the file's documentation.
#[derive(Debug)]
pub(crate) struct ReadsEvent(Option<AsyncFd<OwnedFd>>);

impl ReadsEvent {
    pub fn new(event: Option<OwnedFd>) -> Self {
        // SAFETY: the `AsyncFd` owns the descriptor, which is therefore open, and its own, until it is dropped.
        Self(event.and_then(|event| unsafe { AsyncFd::register(event) }.ok()))
    }

    /// Otherwise no reads may be started: nobody would notice their end.
    pub fn is_watched(&self) -> bool {
        self.0.is_some()
    }

    /// Whether one has finished since the last call; otherwise the task is woken when one does.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        let mut any = false;
        while let Some(event) = &self.0
            && let Poll::Ready(Ok(mut ready)) = event.poll_read_ready(cx)
        {
            ready.clear_ready();
            any = true;
        }
        any
    }
}
