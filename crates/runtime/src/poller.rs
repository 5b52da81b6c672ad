//! What an event loop waits for: descriptors, other threads, and the time.
//!
//! This uses mio without tokio's scheduler, which would run twice for each batch of requests, each time with cold caches.
//! A thread that wakes the loop makes a system call only if the loop is asleep.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{AcqRel, Acquire};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use mio::event::Event;
use mio::unix::SourceFd;
use mio::{Events, Interest, Registry, Token};
use tokio::sync::mpsc::UnboundedReceiver;

/// How many events are fetched at once.
const EVENTS_MAX: usize = 1024;
const WAKER: Token = Token(usize::MAX);
const READS: Token = Token(usize::MAX - 1);
/// The bit of [`Shared::flags`] that is set while the loop may be asleep.
const ASLEEP: u32 = 1;

#[derive(Debug)]
struct Shared {
    /// [`ASLEEP`], and a bit for each [`Watch`] that has been woken.
    flags: AtomicU32,
    waker: mio::Waker,
}

/// See the file's documentation.
#[derive(Debug)]
pub(crate) struct Poller {
    poll: mio::Poll,
    events: Events,
    shared: Arc<Shared>,
    /// The bit that was assigned last.
    last_bit: u32,
    reads_event: Option<OwnedFd>,
    has_finished_reads: bool,
}

impl Poller {
    pub fn new() -> io::Result<Self> {
        let poll = mio::Poll::new()?;
        let shared = Arc::new(Shared { flags: AtomicU32::new(0), waker: mio::Waker::new(poll.registry(), WAKER)? });
        let events = Events::with_capacity(EVENTS_MAX);
        Ok(Self { poll, events, shared, last_bit: ASLEEP, reads_event: None, has_finished_reads: false })
    }

    pub fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// For a source that takes a [`Waker`]. It counts as woken at first, so that it is polled.
    pub fn watch(&mut self) -> Watch {
        self.last_bit = self.last_bit.checked_mul(2).expect("an event loop has only a few sources");
        let flag = Arc::new(Flag { bit: self.last_bit, shared: self.shared.clone() });
        flag.wake_by_ref();
        Watch { waker: flag.clone().into(), flag }
    }

    pub fn inbox<T>(&mut self, receiver: UnboundedReceiver<T>) -> Inbox<T> {
        Inbox { receiver, watch: self.watch(), is_closed: false }
    }

    /// Watches the descriptor that tells when a read through io_uring has finished, if that is possible.
    pub fn watch_reads(&mut self, event: Option<OwnedFd>) {
        let register =
            |fd: &OwnedFd| self.poll.registry().register(&mut SourceFd(&fd.as_raw_fd()), READS, Interest::READABLE);
        self.reads_event = event.filter(|fd| register(fd).is_ok());
    }

    /// Otherwise no such reads may be started: nobody would notice their end.
    pub fn watches_reads(&self) -> bool {
        self.reads_event.is_some()
    }

    /// To be called before finished reads are taken: until then, the loop does not sleep.
    pub fn rearm_reads(&mut self) {
        self.has_finished_reads = false;
    }

    /// Whether a [`Watch`] has been woken, or reads have finished.
    pub fn is_woken(&self) -> bool {
        self.has_finished_reads || self.shared.flags.load(Acquire) != 0
    }

    /// Passes the events of registered descriptors to `each`. Unless it [is woken](Self::is_woken), it waits for one, at
    /// most for `timeout`.
    pub fn poll(&mut self, timeout: Option<Duration>, mut each: impl FnMut(&Event)) {
        let flags = &self.shared.flags;
        let may_sleep = timeout != Some(Duration::ZERO) && !self.has_finished_reads;
        let sleeps = may_sleep && flags.compare_exchange(0, ASLEEP, AcqRel, Acquire).is_ok();
        let polled = self.poll.poll(&mut self.events, if sleeps { timeout } else { Some(Duration::ZERO) });
        if sleeps {
            flags.fetch_and(!ASLEEP, AcqRel);
        }
        if let Err(error) = polled {
            assert_eq!(error.kind(), io::ErrorKind::Interrupted, "cannot wait for events: {error}");
            return;
        }
        for event in &self.events {
            match event.token() {
                WAKER => {}
                READS => self.has_finished_reads = true,
                _ => each(event),
            }
        }
    }
}

#[derive(Debug)]
struct Flag {
    bit: u32,
    shared: Arc<Shared>,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.shared.flags.fetch_or(self.bit, AcqRel) == ASLEEP {
            self.shared.waker.wake().expect("an eventfd can always be written");
        }
    }
}

/// Tells whether a source has to be polled. The loop does not sleep until [`Self::take`] has been called.
#[derive(Debug)]
pub(crate) struct Watch {
    flag: Arc<Flag>,
    waker: Waker,
}

impl Watch {
    /// If it has been woken since the last call: the context with which to poll the source until that is pending.
    pub fn take(&self) -> Option<Context<'_>> {
        let (flags, bit) = (&self.flag.shared.flags, self.flag.bit);
        (flags.load(Acquire) & bit != 0).then(|| {
            flags.fetch_and(!bit, AcqRel);
            Context::from_waker(&self.waker)
        })
    }
}

/// A channel from other threads to an event loop.
#[derive(Debug)]
pub(crate) struct Inbox<T> {
    receiver: UnboundedReceiver<T>,
    watch: Watch,
    is_closed: bool,
}

impl<T> Inbox<T> {
    /// All that has arrived.
    pub fn take(&mut self) -> Vec<T> {
        let mut items = Vec::new();
        let Some(mut cx) = self.watch.take() else { return items };
        while let Poll::Ready(item) = self.receiver.poll_recv(&mut cx) {
            let Some(item) = item else {
                self.is_closed = true;
                break;
            };
            items.push(item);
        }
        items
    }

    /// Whether all senders are gone, and everything has been taken.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::net::UnixStream;
    use std::time::Instant;

    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    const LONG: Duration = Duration::from_secs(20);

    /// Whether it ends before the timeout.
    fn wait(poller: &mut Poller, timeout: Duration) -> bool {
        let start = Instant::now();
        poller.poll(Some(timeout), |event| panic!("{event:?}"));
        start.elapsed() < timeout
    }

    #[test]
    fn nothing_that_other_threads_send_is_missed_whether_the_loop_is_asleep_or_not() {
        const ROUNDS: u32 = 20_000;
        let mut poller = Poller::new().unwrap();
        let mut peers = [(); 2].map(|()| {
            let ((sender, receiver), (answer, answers)) = (unbounded_channel(), std::sync::mpsc::channel());
            std::thread::spawn(move || {
                for n in 0..ROUNDS {
                    sender.send(n).unwrap();
                    answers.recv().unwrap()
                }
            });
            (poller.inbox(receiver), answer, Vec::new())
        });
        while !peers.iter().all(|(inbox, ..)| inbox.is_closed()) {
            assert!(wait(&mut poller, LONG));
            for (inbox, answer, received) in &mut peers {
                received.extend(inbox.take().into_iter().inspect(|_| answer.send(()).unwrap()));
            }
        }
        assert!(peers.into_iter().all(|(_, _, received)| received.into_iter().eq(0..ROUNDS)));
    }

    #[test]
    fn it_sleeps_only_when_everything_has_been_taken() {
        let (mut poller, (sender, receiver)) = (Poller::new().unwrap(), unbounded_channel());
        let (mut inbox, short) = (poller.inbox(receiver), Duration::from_millis(20));
        assert!(inbox.take().is_empty() && !wait(&mut poller, short));
        sender.send(7).unwrap();
        assert!(poller.is_woken() && wait(&mut poller, LONG) && wait(&mut poller, LONG));
        assert_eq!(inbox.take(), [7]);

        let (event, mut other_end) = UnixStream::pair().unwrap();
        poller.watch_reads(Some(event.into()));
        other_end.write_all(&[1]).unwrap();
        assert!(wait(&mut poller, LONG) && poller.is_woken() && wait(&mut poller, LONG));
        poller.rearm_reads();
        assert!(!poller.is_woken() && !wait(&mut poller, short));
    }

    #[test]
    fn a_descriptor_for_reads_that_cannot_be_watched_is_not_relied_on() {
        let mut poller = Poller::new().unwrap();
        poller.watch_reads(Some(std::fs::File::open("/dev/null").unwrap().into()));
        assert!(!poller.watches_reads());
    }
}
