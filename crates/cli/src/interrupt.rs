//! Handles Ctrl-C, SIGTERM and SIGHUP: a command continues to a point where it can stop and clean up. A second signal
//! ends the program at once.

#![allow(unsafe_code, reason = "signals have no safe interface")]

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, bail};

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// The exit code of a command that was ended by Ctrl-C.
pub const EXIT_CODE: i32 = 128 + libc::SIGINT;

extern "C" fn handle(signal: libc::c_int) {
    INTERRUPTED.store(true, Ordering::Relaxed);
    // SAFETY: signal() is async-signal-safe; it restores the default action for a second signal.
    unsafe { libc::signal(signal, libc::SIG_DFL) };
}

/// From now on, signals no longer end the program, but make [`is_interrupted`] return true.
pub fn catch() {
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: `handle` only stores to an atomic and calls signal(), both allowed in a signal handler.
        let before = unsafe { libc::signal(signal, handle as extern "C" fn(libc::c_int) as libc::sighandler_t) };
        // Under `nohup`.
        if signal == libc::SIGHUP && before == libc::SIG_IGN {
            // SAFETY: no handler is involved.
            unsafe { libc::signal(signal, libc::SIG_IGN) };
        }
    }
}

pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// # Errors
/// If the command was interrupted.
pub fn check() -> Result<()> {
    if is_interrupted() {
        bail!("interrupted");
    }
    Ok(())
}
