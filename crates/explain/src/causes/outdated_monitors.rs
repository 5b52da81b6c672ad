//! OSDs that are down because they have maps that the monitors have lost.

use types::OsdId;

use crate::command::Command;
use crate::facts::Facts;
use crate::finding::{Advice, Finding, Safety, Severity, Waiting, codes};
use crate::words;

/// What monitors and OSDs log then, after the OSD's name.
const LOGGED: &str = "they were restored from an older copy";
/// The OSD is down this long after that line at the latest.
const DOWN_WITHIN_SECS: u64 = 60;

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    let line_of = |osd: OsdId| {
        let down_since = f.osds.get(&osd).filter(|o| !o.up)?.down_stamp.unwrap_or(0);
        let is_about_it = |line: &str| line.split([':', ' ']).next() == Some(&format!("osd.{osd}"));
        let mut recent = f.errors.iter().filter(|(at, _)| at + DOWN_WITHIN_SECS >= down_since);
        let (_, line) = recent.find(|(_, line)| line.contains(LOGGED) && is_about_it(line))?;
        Some((osd, line.split(LOGGED).next()?.trim_end_matches([':', ' ']).to_owned()))
    };
    let (osds, lines): (Vec<OsdId>, Vec<String>) = f.osds.keys().copied().filter_map(line_of).unzip();
    if osds.is_empty() {
        return;
    }
    let who = words::osds(&osds);
    let rebuild = format!(
        "makes a new monitor: first stop all daemons and move the monitors' folders away. Name {who} and every other OSD that \
         has not come up with the present monitors. Not needed if you have just rebuilt them in order to leave out {who}; \
         then start with empty stores there, and keep the old ones until you have checked your data"
    );
    let loses = "what was written since the monitors were restored or rebuilt may be lost";
    let command = Command::manual("spirula mon rebuild --from-osds FOLDER…");
    let sentence = format!("The monitors were restored from an older copy, or rebuilt, and lack maps of {who}.");
    found.push(Finding {
        evidence: lines.into_iter().take(3).collect(),
        data: format!("intact on {who}; the monitors may not know the newest pools and snapshots").into(),
        io: "blocked where it needs these OSDs".into(),
        waiting: Waiting::no("will not help, and neither will starting them again"),
        advice: vec![Advice::new(command, rebuild, Safety::No(loses.into()))],
        osds,
        health: codes(&["OSD_DOWN"]),
        ..Finding::new("outdated-monitors", Severity::DataAtRisk, sentence)
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Lab;

    #[test]
    fn only_osds_that_are_down_since_such_a_line_are_named() {
        let mut f = Lab { down: vec![1, 2], ..Lab::default() }.facts();
        f.osds.values_mut().for_each(|osd| osd.down_stamp = Some(1000));
        let line = |osd| format!("osd.{osd} has map 30, but the monitors only 12: {LOGGED}, or rebuilt");
        f.errors = vec![(1000, line(0)), (10, line(1)), (1000, line(2))];
        let mut found = Vec::new();
        find(&f, &mut found);
        assert_eq!((found.len(), &found[0].osds[..]), (1, &[2][..]));
        assert_eq!(found[0].evidence, ["osd.2 has map 30, but the monitors only 12"]);
    }
}
