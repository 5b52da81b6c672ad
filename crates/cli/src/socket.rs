//! What the standard library does not tell about a socket.

#![allow(unsafe_code, reason = "poll has no safe interface")]

use std::os::fd::{AsRawFd, BorrowedFd};

/// Whether the peer will send nothing more. What it has sent may still be unread.
pub(crate) fn has_hung_up(socket: BorrowedFd<'_>) -> bool {
    let mut polled = libc::pollfd { fd: socket.as_raw_fd(), events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: poll gets one valid entry, and writes only to its `revents`.
    unsafe { libc::poll(&raw mut polled, 1, 0) > 0 }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_closed_connection_is_noticed_before_its_data_is_read() {
        let (ours, mut theirs) = UnixStream::pair().expect("sockets");
        theirs.write_all(b"request").expect("it is open");
        assert!(!has_hung_up(ours.as_fd()));
        drop(theirs);
        assert!(has_hung_up(ours.as_fd()));
    }
}
