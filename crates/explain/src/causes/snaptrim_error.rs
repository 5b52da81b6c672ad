//! PGs that cannot trim a removed snapshot, because a clone or its head is damaged.

use types::PgId;

use super::pools_of;
use crate::command::Command;
use crate::facts::Facts;
use crate::finding::{Advice, Finding, Severity, Waiting, codes};
use crate::safety;

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    // Once a scrub has found the damage, `inconsistent` has the details.
    let stuck = f.pgs.iter().filter(|(_, pg)| pg.is("snaptrim_error") && !pg.is("inconsistent"));
    found.extend(stuck.map(|(id, _)| finding(f, *id)));
}

fn finding(f: &Facts, id: PgId) -> Finding {
    let repair = "compares all copies, overwrites those that are proven bad, and tries trimming again";
    let sentence = format!("PG {id} cannot trim a removed snapshot: a clone or its object is damaged.");
    Finding {
        data: "unknown until a scrub shows what is damaged; the cluster's log names the clone".into(),
        io: match f.spirula {
            true => "continues, but the space of damaged clones is not freed".into(),
            false => "continues, but the PG frees no more space of removed snapshots".into(),
        },
        waiting: Waiting::no("will not help until the PG is repaired"),
        advice: vec![Advice::new(Command::scrub("repair", id), repair, safety::repair(f, id))],
        pgs: vec![id],
        pools: pools_of(&[id]),
        health: codes(&["PG_DAMAGED"]),
        ..Finding::new("snaptrim-error", Severity::Warning, sentence)
    }
}

#[cfg(test)]
mod tests {
    use crate::facts::{Facts, PgFacts};
    use crate::testing::Lab;

    use super::*;

    #[test]
    fn a_pg_that_cannot_trim_gets_one_finding_that_advises_a_repair() {
        for (state, cause) in [("snaptrim_error", "snaptrim-error"), ("inconsistent+snaptrim_error", "inconsistent")] {
            let (mut f, id) = (Facts { spirula: true, ..Lab::default().facts() }, PgId::new(1, 0));
            f.pgs = [(id, PgFacts::in_state(format!("active+clean+{state}")))].into();
            let found: Vec<Finding> = crate::causes::all(&f).into_iter().filter(|x| x.pgs == [id]).collect();
            assert_eq!(found.iter().map(|x| x.cause).collect::<Vec<_>>(), [cause]);
            assert!(found[0].advice.iter().any(|a| a.command.text == "ceph pg repair 1.0"));
        }
    }
}
