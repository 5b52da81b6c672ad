//! Tells a thread when one of its reads through io_uring has finished.

#![allow(unsafe_code, reason = "tokio cannot check that a descriptor stays open")]

use std::os::fd::OwnedFd;
use std::task::{Context, Poll};

use tokio::io::unix::AsyncFd;

/// Without a descriptor, it never happens.
#[derive(Debug)]
pub(crate) struct ReadsEvent(Option<AsyncFd<OwnedFd>>);

impl ReadsEvent {
    pub fn new(event: Option<OwnedFd>) -> Self {
        // SAFETY: the `AsyncFd` owns the descriptor, which is therefore open, and its own, until it is dropped.
        Self(event.and_then(|event| unsafe { AsyncFd::register(event) }.ok()))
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
