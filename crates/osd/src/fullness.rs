//! How full the store is, and what the monitors are told about it.

use messages::{MOSDFull, Paxos};
use os::Statfs;
use osdmap::state;
use types::options::Config;
use types::osd_stat::failsafe_bytes;

use crate::context::Cx;
use crate::{Osd, State};

#[derive(Debug)]
pub(crate) struct Fullness {
    /// The flag of the map's highest ratio that is exceeded, or 0.
    state: u32,
    /// Whatever the map says, only operations that free space are accepted.
    pub failsafe_full: bool,
    /// `osd_failsafe_full_ratio`
    failsafe_ratio: f64,
    injected: Option<Injected>,
}

/// What `injectfull` has the OSD report, whatever its store contains, so that people can try out a full disk.
#[derive(Debug, Clone, Copy)]
struct Injected {
    state: u32,
    failsafe_full: bool,
    /// After so many checks it ends; `None`: it lasts until `injectfull none`.
    checks_left: Option<u64>,
}

impl Fullness {
    pub fn new(cfg: &Config) -> Self {
        let failsafe_ratio = cfg.f64("osd_failsafe_full_ratio");
        Self { state: 0, failsafe_full: false, failsafe_ratio, injected: None }
    }

    /// Runs `injectfull [TYPE [COUNT]]` (Ceph: `OSDService::set_injectfull`).
    ///
    /// # Errors
    /// The types that exist, if this is none of them.
    pub fn inject(&mut self, kind: &str, count: i64) -> Result<(), String> {
        let state = match kind {
            "none" => 0,
            "nearfull" => state::NEARFULL,
            "backfillfull" => state::BACKFILLFULL,
            "full" | "failsafe" => state::FULL,
            _ => return Err("Invalid type use (none, nearfull, backfillfull, full, failsafe)".to_owned()),
        };
        let checks_left = u64::try_from(count).ok();
        let injected = Injected { state, failsafe_full: kind == "failsafe", checks_left };
        self.injected = Some(injected).filter(|i| i.state != 0 && i.checks_left != Some(0));
        Ok(())
    }

    fn count_check(&mut self) {
        if let Some(left) = self.injected.as_mut().and_then(|i| i.checks_left.as_mut()) {
            *left -= 1;
        }
        self.injected.take_if(|i| i.checks_left == Some(0));
    }

    /// The flag that the monitors should show for this OSD.
    fn wanted(&self, map: &osdmap::OsdMap, s: &Statfs) -> u32 {
        self.injected.map_or_else(|| state_of(map, s), |i| i.state)
    }

    pub fn configure(&mut self, cfg: &Config) {
        self.failsafe_ratio = cfg.f64("osd_failsafe_full_ratio");
    }
}

impl Osd {
    /// Checks how full the store is, and tells the monitors at once when it crosses a ratio. Called before each write,
    /// not only once a second, because a fast client could fill the disk in between.
    pub(crate) fn note_fullness(&mut self, cx: &mut Cx) {
        let s = cx.store.statfs();
        if s.total == 0 {
            return;
        }
        self.space.set_local(s.available, s.total);
        let used = 1.0 - s.available as f64 / s.total as f64;
        let injected = self.fullness.injected;
        self.fullness.failsafe_full = used >= self.fullness.failsafe_ratio
            || s.available < failsafe_bytes(s.total)
            || injected.is_some_and(|i| i.failsafe_full);
        let Some(maps) = &self.maps else { return };
        let state = self.fullness.wanted(maps.current(), &s);
        self.fullness.count_check();
        if state != self.fullness.state {
            self.fullness.state = state;
            self.report_fullness(cx);
        }
    }

    /// Tells the monitors how full the store is, if the map shows something else.
    pub(crate) fn report_fullness(&mut self, cx: &mut Cx) {
        let Some(maps) = &self.maps else { return };
        let map = maps.current();
        let s = cx.store.statfs();
        if s.total == 0 || self.state != State::Active {
            return;
        }
        let state = self.fullness.wanted(map, &s);
        let all = state::FULL | state::BACKFILLFULL | state::NEARFULL;
        if map.state(self.setup.whoami) & all != state {
            let paxos = Paxos { version: map.epoch.into(), ..Paxos::default() };
            self.mon.send(MOSDFull { paxos, map_epoch: map.epoch, state }, cx.out);
        }
    }
}

/// The flag of the highest of the map's ratios that is exceeded. Whatever the ratios are, a disk is full with less than
/// [`failsafe_bytes`] available, and nearly full with less than twice that.
fn state_of(map: &osdmap::OsdMap, s: &Statfs) -> u32 {
    if s.available < failsafe_bytes(s.total) {
        return state::FULL;
    }
    let used = 1.0 - s.available as f64 / s.total as f64;
    let ratios = [
        (map.full_ratio, state::FULL),
        (map.backfillfull_ratio, state::BACKFILLFULL),
        (map.nearfull_ratio, state::NEARFULL),
    ];
    let crossed = ratios.into_iter().find(|(ratio, _)| *ratio > 0.0 && used >= f64::from(*ratio));
    match crossed {
        Some((_, bit)) => bit,
        None if s.available < 2 * failsafe_bytes(s.total) => state::NEARFULL,
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{at, osd};

    #[test]
    fn an_injected_state_is_reported_until_it_is_taken_back_or_counted_down() {
        let (mut osd, store) = osd();
        let mut after = |kind: &str, count: i64, checks: u32| {
            osd.fullness.inject(kind, count).unwrap();
            (0..checks).for_each(|_| osd.note_fullness(&mut Cx { now: at(1), store: &store, out: &mut Vec::new() }));
            (osd.fullness.state, osd.fullness.failsafe_full)
        };
        assert_eq!(after("nearfull", -1, 3), (state::NEARFULL, false));
        assert_eq!(after("backfillfull", 2, 2), (state::BACKFILLFULL, false));
        assert_eq!(after("full", 2, 3), (0, false));
        assert_eq!(after("failsafe", -1, 1), (state::FULL, true));
        assert_eq!(after("none", -1, 1), (0, false));
        assert_eq!(after("full", 0, 1), (0, false));
        assert!(osd.fullness.inject("half", -1).is_err());
    }
}
