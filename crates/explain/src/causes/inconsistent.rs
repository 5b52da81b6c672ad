//! Copies that differ: what scrub found, which copy is good, and what a repair would do.

use sorted::SortedSet;
use types::{OsdId, PgId};

use super::{pools_of, salvage, start_osds};
use crate::command::Command;
use crate::facts::{BadCopy, BadObject, BadSnapset, Facts, PgFacts};
use crate::finding::{Advice, Finding, Safety, Severity, Text, Waiting, codes};
use crate::place::quoted;
use crate::safety;
use crate::words;

/// The maximum number of objects that get a command each.
const COMMANDS_MAX: usize = 2;

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    for (id, pg) in f.pgs.iter().filter(|(_, pg)| pg.is("inconsistent")) {
        let objects = f.inconsistent.get(id).map(Vec::as_slice).unwrap_or_default();
        let listed = f.bad_snapsets.get(id).into_iter().flatten();
        let snapsets: Vec<BadSnapset> = listed.filter(|s| !is_size_of_data(s, objects)).cloned().collect();
        found.push(finding(f, *id, pg, &Damage { objects, snapsets: &snapsets, is_repairing: pg.is("repair") }));
    }
}

/// Whether a snapset is listed only because no copy of an object has the size that its info states.
fn is_size_of_data(snapset: &BadSnapset, objects: &[BadObject]) -> bool {
    let has_wrong_size = |o: &BadObject| o.bad.iter().flat_map(|c| &c.errors).any(|e| e == "obj_size_info_mismatch");
    snapset.errors.iter().all(|e| e == "size_mismatch")
        && objects.iter().any(|o| o.name == snapset.name && o.good.is_empty() && has_wrong_size(o))
}

/// What the last scrub found in a PG.
struct Damage<'a> {
    objects: &'a [BadObject],
    snapsets: &'a [BadSnapset],
    is_repairing: bool,
}

impl Damage<'_> {
    /// Objects of which nothing shows which copy is good.
    fn undecided(&self) -> usize {
        self.objects.iter().filter(|o| o.is_undecided()).count()
    }

    /// Objects with bad blocks in every copy.
    fn unreadable(&self) -> usize {
        self.objects.iter().filter(|o| o.is_unreadable()).count()
    }

    /// OSDs that are down and have the only good copy of an object.
    fn good_but_down(&self, f: &Facts) -> Vec<OsdId> {
        let only_there = |o: &&BadObject| !o.is_undecided() && !o.good.iter().any(|osd| f.is_up(*osd));
        let osds: SortedSet<OsdId> = self.objects.iter().filter(only_there).flat_map(|o| &o.good).copied().collect();
        osds.into_iter().collect()
    }

    /// Whether the primary may have a copy that is wrong, but can be read. No checksum shows that to a client's read.
    fn may_mislead(&self, primary: OsdId) -> bool {
        let is_wrong = |copy: &BadCopy| copy.osd == primary && copy.errors.iter().any(|e| e.contains("mismatch"));
        self.objects.iter().any(|o| o.bad.is_empty() || o.bad.iter().any(is_wrong))
    }

    fn osds_with_bad_copies(&self) -> Vec<OsdId> {
        let osds: SortedSet<OsdId> = self.objects.iter().flat_map(|o| &o.bad).map(|copy| copy.osd).collect();
        osds.into_iter().collect()
    }
}

fn finding(f: &Facts, id: PgId, pg: &PgFacts, damage: &Damage) -> Finding {
    let bad = damage.osds_with_bad_copies();
    let evidence = damage.objects.iter().map(object_errors).chain(damage.snapsets.iter().map(snapset_errors));
    let good_but_down = damage.good_but_down(f);
    Finding {
        evidence: evidence.take(5).collect(),
        data: match (damage.objects, damage.snapsets, damage.undecided()) {
            ([], [_, ..], _) => "the objects are intact, but some of their snapshots may be lost".into(),
            ([], ..) => "unknown until another scrub shows which copies are bad".into(),
            _ if !good_but_down.is_empty() => {
                let (osds, are) = (words::osds(&good_but_down), words::is(good_but_down.len()));
                format!("the good copies are on {osds}, which {are} down").into()
            }
            (.., 0) => "intact: every object has a good copy".into(),
            (.., n) if n == damage.unreadable() => "blocks that are bad in every copy are lost".into(),
            (.., n) => format!("{} may be wrong in every copy", objects(n)).into(),
        },
        io: match f.spirula {
            _ if !good_but_down.is_empty() || damage.unreadable() > 0 => {
                "reads of objects without a good copy may fail".into()
            }
            true if damage.may_mislead(pg.acting_primary) => {
                "continues, but reads of these objects may return wrong data until they are repaired".into()
            }
            true if damage.snapsets.iter().any(|s| s.errors.contains("snapset_corrupted")) => {
                "not affected, except that access to an object with an unreadable snapset fails".into()
            }
            true => "not affected: a read that finds a bad checksum is answered from another copy".into(),
            false => "continues, but reads of a bad copy on the primary may fail or return wrong data".into(),
        },
        waiting: waiting(f, damage),
        advice: start_osds(f, &good_but_down, "reads then find its good copies")
            .into_iter()
            .chain(advice(f, id, damage))
            .collect(),
        pgs: vec![id],
        osds: bad.iter().copied().chain(pg.acting.iter().copied().filter(|o| !bad.contains(o))).collect(),
        pools: pools_of(&[id]),
        health: codes(&["PG_DAMAGED", "OSD_SCRUB_ERRORS"]),
        ..Finding::new("inconsistent", Severity::DataAtRisk, sentence(id, pg, damage, &bad))
    }
}

fn sentence(id: PgId, pg: &PgFacts, damage: &Damage, bad: &[OsdId]) -> Text {
    let (count, undecided) = (damage.objects.len(), damage.undecided());
    let osds = words::osds(bad);
    let details = match (bad, undecided) {
        _ if count == 0 && !damage.snapsets.is_empty() => {
            format!("the clones of {} do not match their snapset, in any copy", objects(damage.snapsets.len()))
        }
        _ if count == 0 => format!("the last scrub found {}", words::count(pg.scrub_errors, "error")),
        ([], _) => format!("the copies of {} differ, and nothing shows which are good", objects(count)),
        (_, 0) => {
            let copies = if bad.len() == 1 && count == 1 { "a bad copy" } else { "bad copies" };
            format!("{osds} {} {copies} of {}; good copies exist elsewhere", words::has(bad.len()), objects(count))
        }
        (_, n) if n == damage.unreadable() => format!("no copy of {} can be read completely", objects(n)),
        (_, n) => {
            let of = if n == count { objects(n) } else { format!("{n} of {}", objects(count)) };
            format!("{osds} {} bad copies, and for {of} nothing shows which copy is good", words::has(bad.len()))
        }
    };
    format!("PG {id} is inconsistent: {details}.").into()
}

fn waiting(f: &Facts, damage: &Damage) -> Waiting {
    let undecided = damage.undecided();
    if damage.is_repairing {
        return Waiting::yes(None, "will help: a repair is running");
    }
    if !f.spirula {
        return Waiting::no("will not help");
    }
    if !damage.snapsets.is_empty() {
        return Waiting::no("will not help unless a repair can reconstruct the snapsets");
    }
    if damage.unreadable() > 0 {
        return Waiting::no("will not help: a repair needs one good copy");
    }
    if undecided > 0 && undecided == damage.objects.len() {
        return Waiting::no("will not help: no scrub can tell which copy is good");
    }
    Waiting::yes(
        None,
        "may help: with osd_scrub_auto_repair on, the next scheduled scrub repairs what it can, perhaps in days",
    )
}

fn advice(f: &Facts, id: PgId, damage: &Damage) -> Vec<Advice> {
    let mut all = Vec::new();
    all.extend((f.spirula && damage.unreadable() > 0).then(|| salvage(id)));
    if !damage.is_repairing {
        let starts = starts(f, id);
        if damage.objects.is_empty() && damage.snapsets.is_empty() {
            let does =
                format!("compares all copies again to find out which are bad (reads all of the PG's data); {starts}");
            all.push(Advice::new(Command::scrub("deep-scrub", id), does, safety::read_only()));
        }
        let does = format!("compares all copies and overwrites those that are proven bad; {starts}");
        all.push(Advice::new(Command::scrub("repair", id), does, safety::repair(f, id)));
    }
    if !f.spirula {
        return all;
    }
    let has_bad_snapset = |o: &BadObject| damage.snapsets.iter().any(|s| s.name == o.name);
    let undecided = damage.objects.iter().filter(|o| o.is_undecided() && !o.is_unreadable() && !has_bad_snapset(o));
    all.extend(undecided.take(COMMANDS_MAX).map(|o| keep_copy(id, o)));
    if !damage.is_repairing {
        all.extend(damage.snapsets.iter().take(COMMANDS_MAX).map(|s| rebuild_snapset(id, s)));
    }
    all
}

/// When a scrub or repair of a PG starts: it needs all copies.
fn starts(f: &Facts, id: PgId) -> &'static str {
    match f.pgs.get(&id) {
        Some(pg) if pg.is_clean() => "starts within seconds",
        _ if f.osds.values().any(|osd| !osd.up) => {
            "starts only when the PG has all its copies: first start the OSDs that are down"
        }
        _ => "starts when the PG has all its copies",
    }
}

fn rebuild_snapset(id: PgId, s: &BadSnapset) -> Advice {
    let does = "lists the clones that exist and, with --yes-i-really-mean-it, rebuilds the snapset from them; use it if \
                `pg repair` did not help";
    let safe = Safety::Unknown("nothing shows what the snapset should contain".into());
    Advice::new(Command::manual(format!("ceph tell {id} rebuild_snapset {}", quoted(&s.name))), does, safe)
        .with_risk("clones that are on no disk are given up")
}

fn keep_copy(id: PgId, o: &BadObject) -> Advice {
    let copies: Vec<OsdId> = o.bad.iter().map(|c| c.osd).chain(o.good.iter().copied()).collect();
    let does = format!(
        "keeps the copy on the OSD that you name ({}) and overwrites the others; run `ceph pg repair` first, which logs \
         the size, digest and date of each copy",
        words::osds(&copies).replace(" and ", " or ")
    );
    let safe = Safety::Unknown("only you can decide which copy is right".into());
    Advice::new(Command::manual(format!("ceph tell {id} keep_copy {} OSD", quoted(&o.name))), does, safe)
        .with_risk("the other copies are gone")
}

fn objects(n: usize) -> String {
    words::count(n as u64, "object")
}

fn snapset_errors(s: &BadSnapset) -> String {
    let errors: Vec<&str> = s.errors.iter().map(String::as_str).collect();
    format!("snapset of {}: {}", s.name, errors.join(", "))
}

/// `o1: read_error on osd.2`.
fn object_errors(o: &BadObject) -> String {
    let mut errors: Vec<String> =
        o.bad.iter().map(|copy| format!("{} on osd.{}", words::list(&copy.errors), copy.osd)).collect();
    if errors.is_empty() {
        errors.clone_from(&o.errors);
    }
    format!("{}: {}", o.name, errors.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Lab;

    #[test]
    fn a_repair_has_to_wait_for_osds_that_are_down() {
        let mut f = Lab { down: vec![2], ..Lab::default() }.facts();
        let id = PgId::new(1, 0);
        f.pgs = [(id, PgFacts::in_state("active+undersized+degraded+inconsistent".to_owned()))].into();
        assert!(starts(&f, id).ends_with("first start the OSDs that are down"));
        f.pgs = [(id, PgFacts::in_state("active+clean+inconsistent".to_owned()))].into();
        assert_eq!(starts(&f, id), "starts within seconds");
    }

    #[test]
    fn a_wrong_size_on_all_copies_calls_for_a_choice_and_not_for_a_new_snapset() {
        let advice = |snapset_error: &str| {
            let (mut f, id) = (Lab::default().facts(), PgId::new(1, 0));
            f.spirula = true;
            f.pgs = [(id, PgFacts::in_state("active+clean+inconsistent".to_owned()))].into();
            let bad = vec![BadCopy { osd: 1, errors: vec!["obj_size_info_mismatch".to_owned()] }];
            f.inconsistent.insert(id, vec![BadObject { name: "a".into(), bad, ..BadObject::default() }]);
            f.bad_snapsets.insert(id, vec![BadSnapset { name: "a".into(), errors: [snapset_error.to_owned()].into() }]);
            let mut found = Vec::new();
            find(&f, &mut found);
            ["keep_copy", "rebuild_snapset"].map(|command| format!("{:?}", found[0].advice).contains(command))
        };
        assert_eq!(advice("size_mismatch"), [true, false]);
        assert_eq!(advice("clone_missing"), [false, true]);
    }

    #[test]
    fn read_errors_in_all_copies_call_for_a_salvage_and_not_for_a_choice() {
        let (f, id) = (Facts { spirula: true, ..Lab::default().facts() }, PgId::new(1, 0));
        let bad = [0, 1].map(|osd| BadCopy { osd, errors: vec!["read_error".to_owned()] }).to_vec();
        let damage =
            Damage { objects: &[BadObject { bad, ..BadObject::default() }], snapsets: &[], is_repairing: false };
        let commands: Vec<String> = advice(&f, id, &damage).into_iter().map(|a| a.command.text).collect();
        assert_eq!(commands, ["ceph tell 1.0 salvage", "ceph pg repair 1.0"]);
    }

    #[test]
    fn clients_may_get_wrong_data_if_the_primary_can_read_its_bad_copy() {
        let (f, id) = (Facts { spirula: true, ..Lab::default().facts() }, PgId::new(1, 0));
        let pg = PgFacts { acting_primary: 1, ..PgFacts::default() };
        let warns = |osd, error: &str| {
            let bad = vec![BadCopy { osd, errors: vec![error.to_owned()] }];
            let objects = [BadObject { bad, good: vec![0], ..BadObject::default() }];
            let found = finding(&f, id, &pg, &Damage { objects: &objects, snapsets: &[], is_repairing: false });
            format!("{:?}", found.io).contains("wrong data")
        };
        assert!(warns(1, "data_digest_mismatch_info"));
        assert!(!warns(2, "data_digest_mismatch_info") && !warns(1, "read_error"));
    }

    #[test]
    fn a_good_copy_on_an_osd_that_is_down_does_not_help_now() {
        let f = Lab { down: vec![2], ..Lab::default() }.facts();
        let object = |good: &[OsdId]| BadObject {
            good: good.to_vec(),
            bad: vec![BadCopy { osd: 1, errors: Vec::new() }],
            ..BadObject::default()
        };
        let down =
            |good: &[OsdId]| Damage { objects: &[object(good)], snapsets: &[], is_repairing: false }.good_but_down(&f);
        assert_eq!((down(&[2]), down(&[0, 2])), (vec![2], vec![]));
    }
}
