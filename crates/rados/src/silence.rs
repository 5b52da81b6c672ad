//! Whether we may have been blocklisted without notice.
//!
//! A client that takes over an image has the former owner blocklisted, so that no write of it can still arrive. But the entry
//! expires, usually after an hour. If the former owner was cut off or stopped for longer than that, OSDs accept its old writes
//! again, and they would overwrite newer data. Unlike librados, which sends them, we find out first:
//!
//! - An answer proves that we were not blocklisted when the question was sent.
//! - If the last such time is longer ago than [`SILENCE_MAX`], writes wait for the monitors' newest map.
//! - If a map up to that one has blocklisted us, or if one is missing, the client must never write again.

use std::time::Duration;

use node::Now;
use osdmap::OsdMap;
use types::Epoch;

/// Less than blocklist entries last (`mon_osd_blocklist_default_expire`: 1 h).
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// See the file's documentation.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    /// Identifies us on the blocklist.
    nonce: u32,
    /// A client that only reads owns nothing that another one could have taken over.
    has_written: bool,
    state: State,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum State {
    /// We have not used the cluster yet.
    #[default]
    New,
    /// At this time, we were not blocklisted.
    Served(Now),
    /// Too long ago: a monitor must be asked for its newest epoch.
    TooLong,
    /// It is being asked with this handle, since this time.
    Asked(u64, Now),
    /// It was asked at this time, and had this epoch.
    NeedsMap(Epoch, Now),
}

impl Silence {
    pub fn new(nonce: u32) -> Self {
        Self { nonce, has_written: false, state: State::New }
    }

    pub fn writes(&mut self) {
        self.has_written = true;
    }

    /// To be called before each input is handled. Returns whether the silence has become too long just now.
    pub fn check(&mut self, now: Now) -> bool {
        if let State::Served(at) | State::Asked(_, at) | State::NeedsMap(_, at) = self.state
            // The monotonic clock stands still while the machine is suspended.
            && (now.mono.saturating_sub(at.mono) > SILENCE_MAX
                || now.wall.to_duration().saturating_sub(at.wall.to_duration()) > SILENCE_MAX)
        {
            self.state = State::TooLong;
            return true;
        }
        false
    }

    /// Writes must wait.
    pub fn holds_writes(&self) -> bool {
        !matches!(self.state, State::New | State::Served(_))
    }

    pub fn needs_each_map(&self) -> bool {
        self.has_written && self.holds_writes()
    }

    /// An OSD has carried out a request that was made at this time.
    pub fn answered(&mut self, asked_at: Now) {
        match self.state {
            State::New => self.state = State::Served(asked_at),
            State::Served(at) if at.mono < asked_at.mono => self.state = State::Served(asked_at),
            _ => {}
        }
    }

    /// Whether a monitor must be asked for its newest epoch.
    pub fn wants_latest(&self) -> bool {
        self.state == State::TooLong
    }

    pub fn asked_latest(&mut self, handle: u64, now: Now) {
        if self.state == State::TooLong {
            self.state = State::Asked(handle, now);
        }
    }

    pub fn latest(&mut self, handle: u64, epoch: Epoch) {
        if let State::Asked(asked, at) = self.state
            && asked == handle
        {
            self.state = State::NeedsMap(epoch, at);
        }
    }

    /// All maps up to this epoch were seen.
    pub fn has_map(&mut self, epoch: Epoch) {
        if let State::NeedsMap(newest, at) = self.state
            && newest <= epoch
        {
            self.state = State::Served(at);
        }
    }

    /// Whether the next map shows, or may conceal, that we were blocklisted. `skipped`: there are missing epochs before it.
    pub fn is_blocklisted(&self, map: &OsdMap, skipped: bool) -> bool {
        // The address is ours if the nonce is, which is random. Only our peers know which IP address they see.
        let is_ours = |nonce: u32| nonce != 0 && nonce == self.nonce;
        (skipped && self.needs_each_map()) || map.blocklist.entries.keys().any(|addr| is_ours(addr.nonce))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;

    use bytes::Bytes;
    use messages::{Body, MOSDOpReply};
    use node::{ConnId, Endpoint, Output};
    use types::errno::EBLOCKLISTED;
    use types::{EntityAddr, EntityName, UTime};

    use super::*;
    use crate::testing::{first_map, peer};
    use crate::{ObjectOp, Objecter};

    const NONCE: u32 = 77;
    const CONN: ConnId = ConnId(1);
    const HOUR: u64 = 3600;

    fn at(secs: u64) -> Now {
        Now { mono: Duration::from_secs(secs), wall: UTime { sec: 1_795_000_000 + secs as u32, nsec: 0 } }
    }

    /// With an OSD, a pool, and clients with these nonces on the blocklist.
    fn map(epoch: Epoch, blocklisted: &[u32]) -> Arc<OsdMap> {
        let entry = |nonce: &u32| (EntityAddr { nonce: *nonce, ..EntityAddr::default() }, UTime::ZERO);
        let mut map = first_map(|inc| inc.new_blocklist = blocklisted.iter().map(entry).collect());
        map.epoch = epoch;
        Arc::new(map)
    }

    /// A client that writes to a cluster. Its last write has no answer yet.
    struct Writer(Objecter);

    impl Writer {
        fn new() -> Self {
            let mut writer = Self(Objecter::new(Endpoint::Public, NONCE, None));
            writer.0.set_ready(&mut Vec::new());
            assert_eq!(writer.map(map(1, &[]), false), 0);
            writer.0.connected(CONN, &peer(EntityName::osd(0)));
            assert_eq!(writer.write(at(1)), 1);
            writer.answer(0);
            assert_eq!(writer.results(), [0]);
            assert_eq!(writer.write(at(2)), 1);
            writer
        }

        /// Returns how many operations are sent, as the next three do.
        fn write(&mut self, now: Now) -> usize {
            let op = ObjectOp::new(1, "object").write_full(Bytes::from_static(b"data"));
            sent(|out| _ = self.0.submit(now, op, out))
        }

        fn map(&mut self, map: Arc<OsdMap>, skipped: bool) -> usize {
            sent(|out| {
                self.0.advance(map, skipped, out);
                self.0.send_unsent(out);
            })
        }

        fn reset(&mut self, now: Now) -> usize {
            self.0.check_silence(now, &mut Vec::new());
            sent(|out| self.0.reset(now, CONN, out))
        }

        /// A monitor has maps up to this epoch.
        fn latest(&mut self, now: Now, epoch: Epoch) -> usize {
            assert!(self.0.wants_latest());
            self.0.asked_latest(now, 9);
            assert!(!self.0.wants_latest());
            sent(|out| self.0.latest(9, epoch, out))
        }

        /// An OSD answers the last write.
        fn answer(&mut self, result: i32) {
            let tid = self.0.take_tid() - 1;
            let reply = MOSDOpReply { result, retry_attempt: -1, ..MOSDOpReply::default() };
            self.0.reply(CONN, tid, reply, &mut Vec::new());
        }

        fn results(&mut self) -> Vec<i32> {
            std::iter::from_fn(|| self.0.take_done()).map(|(_, reply)| reply.result).collect()
        }
    }

    fn sent(act: impl FnOnce(&mut Vec<Output>)) -> usize {
        let mut out = Vec::new();
        act(&mut out);
        out.iter().filter(|o| matches!(o, Output::Send { msg, .. } if matches!(msg.body, Body::MOSDOp(_)))).count()
    }

    #[test]
    fn a_write_is_sent_again_at_once_if_the_cluster_has_answered_lately() {
        let mut client = Writer::new();
        assert_eq!(client.reset(at(60)), 1);
    }

    #[test]
    fn after_a_long_silence_a_write_is_sent_again_when_all_maps_have_arrived() {
        let mut client = Writer::new();
        assert_eq!(client.reset(at(2 * HOUR)), 0);
        assert_eq!(client.latest(at(2 * HOUR), 3), 0);
        assert_eq!(client.map(map(2, &[5]), false), 0);
        assert_eq!(client.map(map(3, &[]), false), 1);
    }

    #[test]
    fn a_client_writes_never_again_that_was_blocklisted_during_the_silence() {
        let mut client = Writer::new();
        assert_eq!(client.reset(at(2 * HOUR)), 0);
        assert_eq!(client.map(map(2, &[5, NONCE]), false), 0);
        // The entry has expired.
        assert_eq!(client.map(map(3, &[]), false), 0);
        assert_eq!(client.write(at(2 * HOUR)), 0);
        assert_eq!(client.results(), [-EBLOCKLISTED; 2]);
    }

    #[test]
    fn missing_maps_may_conceal_that_a_client_was_blocklisted() {
        let mut client = Writer::new();
        assert_eq!(client.reset(at(2 * HOUR)), 0);
        assert_eq!(client.map(map(900, &[]), true), 0);
        assert_eq!(client.results(), [-EBLOCKLISTED]);
    }

    #[test]
    fn a_monitor_is_asked_again_if_the_client_stood_still_before_the_answer() {
        let mut client = Writer::new();
        assert_eq!(client.reset(at(2 * HOUR)), 0);
        client.0.asked_latest(at(2 * HOUR), 8);
        client.0.check_silence(at(4 * HOUR), &mut Vec::new());
        assert_eq!(sent(|out| client.0.latest(8, 1, out)), 0);
        assert_eq!(client.latest(at(4 * HOUR), 1), 1);
    }

    #[test]
    fn a_client_writes_never_again_that_an_osd_has_refused_as_blocklisted() {
        let mut client = Writer::new();
        client.answer(-EBLOCKLISTED);
        assert_eq!(client.write(at(2 * HOUR)), 0);
        assert_eq!(client.results(), [-EBLOCKLISTED; 2]);
    }

    #[test]
    fn a_write_that_has_waited_too_long_for_a_connection_is_taken_back() {
        let mut client = Writer::new();
        assert_eq!(client.reset(at(60)), 1);
        let mut out = Vec::new();
        client.0.check_silence(at(2 * HOUR), &mut out);
        assert_matches!(&out[..], [Output::ClosePeer { .. }], "{out:?}");
        assert_eq!(sent(|out| client.0.wake(at(2 * HOUR + 1), out)), 0);
        assert_eq!(client.latest(at(2 * HOUR + 1), 1), 1);
    }

    #[test]
    fn a_client_that_has_only_read_may_miss_maps() {
        let mut silence = Silence::new(NONCE);
        silence.answered(at(1));
        assert!(silence.check(at(HOUR)) && !silence.is_blocklisted(&map(900, &[]), true));
    }
}
