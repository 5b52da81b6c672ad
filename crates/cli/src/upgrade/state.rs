//! How well a cluster is, and waiting until it is as well as before.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::dir::ClusterDir;
use crate::host::wait;
use crate::{asok, interrupt, launch};

/// For so long nothing may be missing, because OSDs report the states of their PGs with a delay.
const STABLE: Duration = Duration::from_secs(3);
/// If nothing improves for so long, waiting does not help.
const STUCK: Duration = Duration::from_secs(60);
/// The same if there is a reason to expect that, such as a failed disk. PGs peer, and OSDs send reports every 5 s.
const STUCK_BRIEFLY: Duration = Duration::from_secs(12);
const POLL: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct State {
    /// Monitors in the map.
    pub mons: u64,
    /// Monitors in the quorum.
    pub quorum: u64,
    /// OSDs that are up.
    pub up: u64,
    /// PGs that are not active and clean.
    pub unclean: u64,
    /// Copies of objects that are missing or in the wrong place.
    pub to_recover: u64,
}

impl State {
    /// The best state that this cluster can have. OSDs that are down may be gone for good.
    pub fn perfect(&self) -> Self {
        Self { quorum: self.mons, unclean: 0, ..self.clone() }
    }

    fn from_status(status: &Value) -> Result<Self> {
        let number = |value: &Value, what: &str| value.as_u64().with_context(|| format!("the status has no {what}"));
        let pgs = status["pgmap"]["pgs_by_state"].as_array();
        let is_clean = |pgs: &&Value| pgs["state_name"].as_str().is_some_and(|name| name.starts_with("active+clean"));
        let unclean = pgs.into_iter().flatten().filter(|pgs| !is_clean(pgs)).filter_map(|pgs| pgs["count"].as_u64());
        let to_recover =
            ["degraded_objects", "misplaced_objects"].map(|kind| status["pgmap"][kind].as_u64().unwrap_or(0));
        Ok(Self {
            mons: number(&status["monmap"]["num_mons"], "monitors")?,
            quorum: status["quorum"].as_array().context("the status has no quorum")?.len() as u64,
            up: number(&status["osdmap"]["num_up_osds"], "OSDs")?,
            unclean: unclean.sum(),
            to_recover: to_recover.iter().sum(),
        })
    }
}

/// For the file that an interrupted upgrade leaves.
impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {} {}", self.mons, self.quorum, self.up, self.unclean, self.to_recover)
    }
}

impl FromStr for State {
    type Err = anyhow::Error;
    fn from_str(text: &str) -> Result<Self> {
        let numbers: Vec<u64> = text.split(' ').map(str::parse).collect::<Result<_, _>>()?;
        let [mons, quorum, up, unclean, to_recover] = numbers[..] else { bail!("not a state: {text}") };
        Ok(Self { mons, quorum, up, unclean, to_recover })
    }
}

/// What is worse than `before`.
pub(super) fn objection(now: &State, before: &State) -> Option<String> {
    if now.quorum < before.quorum {
        return Some(format!("{} of {} monitors are in the quorum", now.quorum, now.mons));
    }
    if now.up < before.up {
        return Some(format!("{} OSDs are up, and {} were before", now.up, before.up));
    }
    if now.unclean <= before.unclean {
        return None;
    }
    let more = if before.unclean > 0 { format!(", and {} were before", before.unclean) } else { String::new() };
    Some(format!("{} PGs are not clean{more}; {} copies of objects are to be recovered", now.unclean, now.to_recover))
}

/// Waits until the cluster is as well as `before`, and returns its state. Without `before`, it waits for a perfect state,
/// and accepts a lesser one that does not improve.
///
/// # Errors
/// If nothing improves for a minute, or the user interrupts.
pub(crate) fn settle(dir: &ClusterDir, before: Option<&State>) -> Result<State> {
    settle_within(dir, before, STUCK)
}

/// The best state without an OSD whose disk has failed.
///
/// # Errors
/// If the monitors do not answer, or the user interrupts.
pub(super) fn settle_without_disk(dir: &ClusterDir) -> Result<State> {
    settle_within(dir, None, STUCK_BRIEFLY)
}

/// Whether the cluster becomes as well as `before`, without waiting long for each improvement.
pub(super) fn recovers(dir: &ClusterDir, before: &State) -> bool {
    settle_within(dir, Some(before), STUCK_BRIEFLY).is_ok()
}

fn settle_within(dir: &ClusterDir, before: Option<&State>, stuck: Duration) -> Result<State> {
    let (accepts_less, goal) = (before.is_none(), before.cloned());
    let mut recovery = Recovery { accepts_less, goal, best: None, halfway: None, improved: Instant::now(), stuck };
    loop {
        wait::until(None, || recovery.missing(read(dir), Instant::now()))?;
        let good_since = Instant::now();
        while recovery.missing(read(dir), Instant::now())?.is_none() {
            if let Some(goal) = recovery.goal.take_if(|_| good_since.elapsed() > STABLE) {
                return Ok(goal);
            }
            interrupt::check()?;
            std::thread::sleep(POLL);
        }
    }
}

struct Recovery {
    accepts_less: bool,
    /// Known as soon as the monitors have answered.
    goal: Option<State>,
    /// The least that was missing so far, in the order in which a cluster recovers.
    best: Option<[u64; 4]>,
    /// What was missing when half of the time for an improvement was over. `best` can be too good for a long recovery to beat:
    /// PGs that peer report nothing to recover.
    halfway: Option<[u64; 4]>,
    improved: Instant,
    /// How long to wait for the next improvement.
    stuck: Duration,
}

impl Recovery {
    /// What is still missing.
    fn missing(&mut self, state: Result<State>, now: Instant) -> Result<Option<String>> {
        let is_stuck = now > self.improved + self.stuck;
        let state = match state {
            Ok(state) => state,
            Err(why) if is_stuck => return Err(why),
            Err(why) => return Ok(Some(format!("{why:#}"))),
        };
        let goal = self.goal.get_or_insert_with(|| state.perfect());
        let Some(wrong) = objection(&state, goal) else {
            (self.best, self.halfway, self.improved) = (None, None, now);
            return Ok(None);
        };
        let distance = [
            goal.quorum.saturating_sub(state.quorum),
            goal.up.saturating_sub(state.up),
            state.unclean.saturating_sub(goal.unclean),
            state.to_recover,
        ];
        if now > self.improved + self.stuck / 2 {
            self.halfway.get_or_insert(distance);
        }
        if self.best.is_none_or(|best| distance < best) || is_stuck && Some(distance) < self.halfway {
            (self.best, self.halfway, self.improved) = (Some(distance), None, now);
        } else if is_stuck && self.accepts_less {
            say!("{wrong}; continuing, since that does not improve");
            self.goal = Some(state);
            return Ok(None);
        } else if is_stuck {
            bail!("{wrong}, and nothing improves");
        }
        Ok(Some(wrong))
    }
}

/// Sends a command to the monitors.
///
/// # Errors
/// If they refuse it, or none answers.
pub(crate) fn ask(dir: &ClusterDir, command: &Value) -> Result<String> {
    let answer = launch::ask_mon(dir, command)?;
    match asok::refusal(&answer) {
        Some(why) => bail!("{why}"),
        None => Ok(answer),
    }
}

/// The same for a command that answers in JSON.
pub(crate) fn ask_json(dir: &ClusterDir, mut command: Value) -> Result<Value> {
    command["format"] = json!("json");
    let answer = ask(dir, &command)?;
    serde_json::from_str(&answer).with_context(|| format!("unexpected answer to {}", command["prefix"]))
}

pub(crate) fn read(dir: &ClusterDir) -> Result<State> {
    State::from_status(&ask_json(dir, json!({"prefix": "status"}))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(quorum: usize, up: u64, pgs: &[(&str, u64)]) -> State {
        let pgs: Vec<Value> = pgs.iter().map(|(name, count)| json!({"state_name": name, "count": count})).collect();
        let status = json!({
            "quorum": (0..quorum).collect::<Vec<_>>(), "monmap": {"num_mons": 3}, "osdmap": {"num_up_osds": up},
            "pgmap": {"pgs_by_state": pgs, "degraded_objects": 5},
        });
        State::from_status(&status).expect("it is complete")
    }

    #[test]
    fn whatever_is_worse_than_before_is_named() {
        let before = status(3, 3, &[("active+clean", 7), ("active+clean+scrubbing+deep", 1)]);
        let why = |now: &State| objection(now, &before).unwrap_or_default();
        assert_eq!(why(&before), "");
        assert_eq!(why(&status(2, 3, &[])), "2 of 3 monitors are in the quorum");
        assert_eq!(why(&status(3, 2, &[])), "2 OSDs are up, and 3 were before");
        let degraded = status(3, 3, &[("active+undersized+degraded", 2), ("active+clean", 6)]);
        assert_eq!(why(&degraded), "2 PGs are not clean; 5 copies of objects are to be recovered");
        assert_eq!(objection(&degraded, &degraded), None, "it was so before");
    }

    /// What [`Recovery::missing`] says when nothing has changed for two minutes.
    fn stuck(before: Option<State>) -> Result<Option<String>> {
        let start = Instant::now();
        let accepts_less = before.is_none();
        let mut recovery =
            Recovery { accepts_less, goal: before, best: None, halfway: None, improved: start, stuck: STUCK };
        let mut say = |secs| {
            let degraded = status(3, 3, &[("active+undersized+degraded", 2)]);
            recovery.missing(Ok(degraded), start + Duration::from_secs(secs))
        };
        assert!(say(1)?.is_some());
        assert!(say(50)?.is_some());
        say(120)
    }

    #[test]
    fn a_long_recovery_counts_as_an_improvement_although_less_was_missing_while_pgs_peered() {
        let (start, goal) = (Instant::now(), status(3, 3, &[]));
        let (best, halfway) = (None, None);
        let mut recovery =
            Recovery { accepts_less: false, goal: Some(goal.clone()), best, halfway, improved: start, stuck: STUCK };
        let mut say = |secs, unclean, to_recover| {
            recovery.missing(Ok(State { unclean, to_recover, ..goal.clone() }), start + Duration::from_secs(secs))
        };
        say(0, 5, 0).unwrap();
        (1..300).for_each(|secs| assert!(say(secs, 100, 1000 - secs).unwrap().is_some()));
        assert!((300..400).any(|secs| say(secs, 100, 701).is_err()));
    }

    #[test]
    fn a_state_that_does_not_improve_is_accepted_only_before_the_first_restart() {
        assert_eq!(stuck(None).expect("it was so before"), None);
        let why = stuck(Some(status(3, 3, &[]))).expect_err("it is worse than before").to_string();
        assert!(why.contains("2 PGs are not clean") && why.contains("nothing improves"), "{why}");
    }
}
