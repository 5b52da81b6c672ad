//! Explains a block device image: who holds its lock, what prevents its removal, and what helps.

use sorted::SortedMap;

use crate::command::Command;
use crate::finding::{Advice, Finding, Safety, Severity, Text, Waiting};
use crate::place::quoted;
use crate::report::Report;
use crate::target::Target;
use crate::words;

/// The maximum number of commands of one kind.
const COMMANDS_MAX: usize = 6;

/// A client that has the image open, and therefore watches its header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watcher {
    /// `client.4123`
    pub who: String,
    pub addr: String,
    /// Whether it responds to notifications.
    pub answers: bool,
    /// After this much more time without a sign of life, the OSD drops its watch.
    pub seconds_left: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lock {
    pub who: String,
    pub addr: String,
    pub id: String,
    /// Taken with `rbd lock add`, and not by a client that writes.
    pub is_manual: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snap {
    pub name: String,
    pub protected: bool,
    /// Its clones.
    pub children: Vec<String>,
}

/// How far a migration has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Preparing,
    Prepared,
    Copying,
    Copied,
    Aborting,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Migration {
    /// `pool/image`
    pub source: String,
    pub target: String,
    pub phase: Phase,
    /// `34% complete`
    pub progress: String,
    /// The snapshots that only the target has.
    pub new_snaps: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageFacts {
    /// `pool/image`
    pub name: String,
    pub size: u64,
    pub locks: Vec<Lock>,
    pub watchers: Vec<Watcher>,
    /// Snapshots made by users, without internal ones.
    pub snaps: Vec<Snap>,
    /// The clones of snapshots that users have removed. These are kept until their last clone is gone.
    pub clones_of_removed: Vec<String>,
    /// `pool/group`
    pub group: Option<String>,
    pub migration: Option<Migration>,
    /// The image is being migrated, but `migration` cannot say from where.
    pub has_other_migration: bool,
    /// Those clones that are in the trash. Their names end with their IDs.
    pub clones_in_trash: Vec<String>,
    /// The feature `exclusive-lock`. Without it, locks hinder nobody.
    pub needs_lock: bool,
}

pub fn explain_image(image: &ImageFacts) -> Report {
    let locks = image.locks.iter().map(|lock| locked(image, lock));
    let obstacles = [migrating(image), in_use(image), snapshots(image), removed_snapshots(image), in_group(image)];
    let is_locked = image.needs_lock && image.locks.iter().any(|lock| lock.is_manual);
    let is_removable = !is_locked && obstacles.iter().all(Option::is_none);
    let findings: Vec<Finding> = locks.chain(obstacles.into_iter().flatten()).collect();
    let (size, snaps) = (words::bytes(image.size), words::count(image.snaps.len() as u64, "snapshot"));
    let open = match image.watchers.len() {
        0 if is_removable => "not in use, so it can be removed".to_owned(),
        0 => "not in use".to_owned(),
        n => format!("in use by {}", words::count(n as u64, "client")),
    };
    let summary = format!("Image {}: {size}, {snaps}, {open}.", image.name);
    Report { target: Target::Image(image.name.clone()), summary, findings, unanswered: SortedMap::new() }
}

fn finding(cause: &'static str, severity: Severity, sentence: String) -> Finding {
    Finding { waiting: Waiting::no(""), ..Finding::new(cause, severity, sentence) }
}

fn locked(image: &ImageFacts, lock: &Lock) -> Finding {
    let Lock { who, addr, id, .. } = lock;
    let break_lock = |safe| {
        let command = Command::manual(format!("rbd lock rm {} {} {who}", quoted(&image.name), quoted(id)));
        Advice::new(command, "breaks the lock, and blocks that client from the cluster (blocklist)", safe)
            .with_risk("writes that it has not sent yet are lost")
    };
    let holder = image.watchers.iter().find(|w| w.who == *who);
    if lock.is_manual {
        let sentence = format!("{who} at {addr} has locked the image manually, with the lock ID '{id}'.");
        let safe = match holder {
            Some(_) => Safety::No("that client has the image open".into()),
            None => Safety::Unknown("whoever took the lock may still rely on it".into()),
        };
        let (severity, io) = match image.needs_lock {
            true => (Severity::IoBlocked, "others can read, but their writes fail (Read-only file system)"),
            false => {
                (Severity::Note, "not affected; without the feature exclusive-lock, others can write all the same")
            }
        };
        return Finding {
            io: io.into(),
            waiting: Waiting::no("will not help: such a lock does not expire"),
            advice: vec![break_lock(safe)],
            ..finding("image_locked_by_hand", severity, sentence)
        };
    }
    match holder {
        Some(w) if w.answers => Finding {
            io: "not affected; another client that writes gets the lock within moments".into(),
            ..finding(
                "image_in_use",
                Severity::Note,
                format!("{who} at {addr} writes to the image and holds its lock."),
            )
        },
        Some(w) => {
            let secs = w.seconds_left;
            let text = format!("will help: within {secs} s, the next client that writes gets the lock");
            let safe = Safety::Unknown("it may only be disconnected from here, and still write".into());
            let sentence = format!("{who} at {addr} holds the lock but does not respond: it is dead or disconnected.");
            Finding {
                io: "reads continue; writes of other clients wait for the lock".into(),
                waiting: Waiting::yes(Some(secs.into()), text),
                advice: vec![break_lock(safe)],
                ..finding("image_holder_silent", Severity::IoBlocked, sentence)
            }
        }
        None => Finding {
            io: "not affected; the next client that writes gets the lock at once".into(),
            ..finding(
                "image_holder_gone",
                Severity::Note,
                format!("{who} at {addr} died or left without releasing the lock."),
            )
        },
    }
}

fn migrating(image: &ImageFacts) -> Option<Finding> {
    let Some(Migration { source, target, phase, progress, new_snaps }) = &image.migration else {
        let sentence = format!("The image is being migrated: `rbd status {}` says from where.", quoted(&image.name));
        return image.has_other_migration.then(|| finding("image_migrating", Severity::Note, sentence));
    };
    let advise = |command: String, does: &'static str, safe: Safety| Advice::new(Command::manual(command), does, safe);
    let copy = || {
        let safe = Safety::Yes("clients can use the image meanwhile".into());
        advise(
            format!("ceph rbd task add migration execute {}", quoted(target)),
            "copies the data in the background",
            safe,
        )
    };
    let abort = || {
        let does = "copies later writes back to the source, restores it, and removes the target";
        let safe = match image.watchers.len() {
            0 if new_snaps.is_empty() => Safety::Yes("no data is lost".into()),
            0 => {
                Safety::No(format!("it deletes the snapshots taken since it began: {}", words::list(new_snaps)).into())
            }
            _ => Safety::No("clients have the image open; close it there first".into()),
        };
        advise(format!("ceph rbd task add migration abort {}", quoted(target)), does, safe)
    };
    let (now, advice) = match phase {
        Phase::Preparing => ("is being prepared, or its preparation was interrupted".to_owned(), vec![abort()]),
        Phase::Prepared => ("has been prepared; its data is not copied yet".to_owned(), vec![copy(), abort()]),
        Phase::Copying if image.watchers.is_empty() => {
            (format!("was interrupted while its data was being copied ({progress})"), vec![copy(), abort()])
        }
        Phase::Copying => (format!("is copying its data ({progress})"), Vec::new()),
        Phase::Copied => {
            let safe = Safety::Yes("the target has all data and snapshots".into());
            let commit =
                advise(format!("ceph rbd task add migration commit {}", quoted(target)), "removes the source", safe);
            (
                "has copied all data; the source still takes space".to_owned(),
                vec![commit.with_risk("you cannot undo the migration any more"), abort()],
            )
        }
        Phase::Aborting => ("is being undone, or that was interrupted".to_owned(), vec![abort()]),
    };
    let sentence = format!("The migration from {source} to {target} {now}.");
    let io = match phase {
        Phase::Preparing | Phase::Aborting => "clients can read the image at most",
        Phase::Copied => "not affected; clients use the target",
        _ => "not affected; clients use the target, and what is not copied yet is read from the source",
    };
    Some(Finding { io: io.into(), advice, ..finding("image_migrating", Severity::Note, sentence) })
}

/// Clients that have the image open without holding a lock.
fn in_use(image: &ImageFacts) -> Option<Finding> {
    let has_no_lock = |w: &&Watcher| !image.locks.iter().any(|lock| lock.who == w.who);
    let clients = image.watchers.iter().filter(has_no_lock).map(|w| format!("{} at {}", w.who, w.addr));
    let clients: Vec<String> = clients.collect();
    if clients.is_empty() {
        return None;
    }
    let (names, have) = (words::list(&clients), words::has(clients.len()));
    Some(finding("image_open", Severity::Note, format!("{names} {have} the image open, so it cannot be removed.")))
}

/// By the manager: if Ceph's own `rbd flatten` is killed and run again, it can leave out an object.
fn flatten(image: &ImageFacts, clone: &str) -> Advice {
    if image.clones_in_trash.iter().any(|trashed| trashed == clone) {
        let (does, safe) = ("removes a clone that is in the trash", Safety::No("it deletes data".into()));
        return Advice::new(Command::manual(format!("rbd trash rm {}", quoted(clone))), does, safe)
            .with_risk("to keep the clone, use `rbd trash restore` instead, and flatten it");
    }
    let does = "copies the data that the clone shares with this image, which makes it independent";
    let safe = Safety::Yes("the clone stays usable".into());
    Advice::new(Command::manual(format!("ceph rbd task add flatten {}", quoted(clone))), does, safe)
        .with_risk("needs space for the copy")
}

fn removed_snapshots(image: &ImageFacts) -> Option<Finding> {
    let clones = Some(&image.clones_of_removed).filter(|clones| !clones.is_empty())?;
    let (names, have) = (words::list(clones), words::has(clones.len()));
    let sentence = format!("{names} {have} data in removed snapshots of the image, so it cannot be removed.");
    let advice = clones.iter().take(COMMANDS_MAX).map(|clone| flatten(image, clone)).collect();
    Some(Finding { advice, ..finding("image_clones", Severity::Note, sentence) })
}

fn in_group(image: &ImageFacts) -> Option<Finding> {
    let group = image.group.as_ref()?;
    let sentence = format!("The image belongs to the group {group}, so it cannot be removed.");
    let command = Command::manual(format!("rbd group image rm {} {}", quoted(group), quoted(&image.name)));
    let safe = Safety::No("it deletes the image's part of the group's snapshots".into());
    let advice = vec![Advice::new(command, "takes the image out of the group", safe)];
    Some(Finding { advice, ..finding("image_in_group", Severity::Note, sentence) })
}

fn snapshots(image: &ImageFacts) -> Option<Finding> {
    let first = image.snaps.first()?;
    let names: Vec<String> = image.snaps.iter().map(|snap| snap.name.clone()).collect();
    let clones: Vec<&String> = image.snaps.iter().flat_map(|snap| &snap.children).collect();
    let noun = if names.len() == 1 { "Snapshot" } else { "Snapshots" };
    let sentence = format!("{noun} {} must be removed before the image can be.", words::list(&names));
    let unprotect = |snap: &Snap| {
        let command =
            Command::manual(format!("rbd snap unprotect {}", quoted(&format!("{}@{}", image.name, snap.name))));
        Advice::new(command, "allows the snapshot to be removed", Safety::Yes("it removes nothing".into()))
    };
    let mut advice: Vec<Advice> = clones.iter().take(COMMANDS_MAX).map(|clone| flatten(image, clone)).collect();
    if clones.is_empty() {
        advice.extend(image.snaps.iter().filter(|snap| snap.protected).take(COMMANDS_MAX).map(unprotect));
        let (command, does) = match &image.snaps[..] {
            [_] => {
                (format!("rbd snap rm {}", quoted(&format!("{}@{}", image.name, first.name))), "removes the snapshot")
            }
            _ => (format!("rbd snap purge {}", quoted(&image.name)), "removes all snapshots"),
        };
        let safe = Safety::No("it deletes data".into());
        advice.push(
            Advice::new(Command::manual(command), does, safe)
                .with_risk("you cannot roll the image back to them any more"),
        );
    }
    let evidence = clones.iter().map(|child| format!("{child} is a clone")).collect();
    Some(Finding { evidence, io: Text::default(), advice, ..finding("image_snapshots", Severity::Note, sentence) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image() -> ImageFacts {
        ImageFacts { name: "rbd/disk".to_owned(), size: 1 << 30, needs_lock: true, ..ImageFacts::default() }
    }

    fn lock(is_manual: bool) -> Lock {
        let (who, addr, id) = ("client.7".to_owned(), "10.0.0.1:0/9".to_owned(), "auto 5".to_owned());
        Lock { who, addr, id, is_manual }
    }

    fn watcher(answers: bool) -> Watcher {
        Watcher { who: "client.7".to_owned(), addr: "10.0.0.1:0/9".to_owned(), answers, seconds_left: 30 }
    }

    fn causes(image: &ImageFacts) -> Vec<&'static str> {
        explain_image(image).findings.iter().map(|f| f.cause).collect()
    }

    #[test]
    fn an_unused_image_can_be_removed() {
        let report = explain_image(&image());
        assert_eq!(report.to_text(), "Image rbd/disk: 1.0 GiB, 0 snapshots, not in use, so it can be removed.\n");
    }

    #[test]
    fn a_migration_is_explained_with_its_next_step() {
        let report = |phase, watchers| {
            let (source, target, progress) = ("old/disk".to_owned(), "rbd/disk".to_owned(), "34% complete".to_owned());
            let migration = Some(Migration { source, target, phase, progress, new_snaps: Vec::new() });
            explain_image(&ImageFacts { migration, watchers, ..image() }).to_text()
        };
        assert!(report(Phase::Prepared, vec![]).contains("ceph rbd task add migration execute rbd/disk"));
        assert!(report(Phase::Copying, vec![]).contains("interrupted"));
        let copying = report(Phase::Copying, vec![watcher(true)]);
        assert!(copying.contains("34% complete") && !copying.contains("task add"), "{copying}");
        assert!(report(Phase::Copied, vec![]).contains("ceph rbd task add migration commit rbd/disk"));
    }

    #[test]
    fn a_lock_is_explained_by_the_state_of_its_holder() {
        let held = |watchers| ImageFacts { locks: vec![lock(false)], watchers, ..image() };
        assert_eq!(causes(&held(vec![watcher(true)])), ["image_in_use"]);
        assert_eq!(causes(&held(vec![])), ["image_holder_gone"]);
        let silent = explain_image(&held(vec![watcher(false)]));
        assert_eq!((silent.findings[0].cause, silent.findings[0].waiting.seconds), ("image_holder_silent", Some(30)));
        assert_eq!(silent.findings[0].advice[0].command.text, "rbd lock rm rbd/disk 'auto 5' client.7");
        assert!(!silent.findings[0].advice[0].safe.is_yes());
        let by_hand = ImageFacts { locks: vec![lock(true)], ..image() };
        assert_eq!(causes(&by_hand), ["image_locked_by_hand"]);
        assert!(!explain_image(&by_hand).to_text().contains("can be removed"));
        let advisory = explain_image(&ImageFacts { needs_lock: false, ..by_hand }).to_text();
        assert!(advisory.contains("others can write all the same"), "{advisory}");
    }

    #[test]
    fn clones_must_be_flattened_before_their_snapshot_is_removed() {
        let snap = |children: &[&str]| Snap {
            name: "before".to_owned(),
            protected: true,
            children: children.iter().map(|c| (*c).to_owned()).collect(),
        };
        let commands = |snaps| {
            let report = explain_image(&ImageFacts { snaps, ..image() });
            report.findings[0].advice.iter().map(|a| a.command.text.clone()).collect::<Vec<_>>()
        };
        assert_eq!(commands(vec![snap(&["rbd/child"])]), ["ceph rbd task add flatten rbd/child"]);
        assert_eq!(commands(vec![snap(&[])]), ["rbd snap unprotect rbd/disk@before", "rbd snap rm rbd/disk@before"]);
        let odd = Snap { name: "a b".to_owned(), protected: false, children: Vec::new() };
        assert_eq!(commands(vec![odd]), ["rbd snap rm 'rbd/disk@a b'"]);
    }

    #[test]
    fn a_group_or_clones_of_a_removed_snapshot_prevent_the_removal() {
        let cloned = ImageFacts { clones_of_removed: vec!["rbd/child".to_owned()], ..image() };
        let grouped = ImageFacts { group: Some("rbd/all".to_owned()), ..image() };
        for (image, command) in [(cloned, "task add flatten rbd/child"), (grouped, "group image rm rbd/all rbd/disk")] {
            let text = explain_image(&image).to_text();
            assert!(text.contains(command) && !text.contains("can be removed"), "{text}");
        }
    }

    #[test]
    fn an_abort_that_deletes_snapshots_is_not_safe() {
        let (source, target, new_snaps) = ("old/disk".to_owned(), "rbd/disk".to_owned(), vec!["new".to_owned()]);
        let migration = Some(Migration { source, target, phase: Phase::Prepared, progress: String::new(), new_snaps });
        let report = explain_image(&ImageFacts { migration, ..image() });
        let abort = report.findings[0].advice.iter().find(|a| a.command.text.contains("abort"));
        assert!(abort.is_some_and(|abort| !abort.safe.is_yes()));
        assert_eq!(causes(&ImageFacts { has_other_migration: true, ..image() }), ["image_migrating"]);
    }

    #[test]
    fn a_clone_in_the_trash_cannot_be_flattened() {
        let clones = vec!["rbd/10ab".to_owned()];
        let report =
            explain_image(&ImageFacts { clones_of_removed: clones.clone(), clones_in_trash: clones, ..image() });
        assert_eq!(report.findings[0].advice[0].command.text, "rbd trash rm rbd/10ab");
    }
}
