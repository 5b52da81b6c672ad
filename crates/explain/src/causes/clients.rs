//! Clients that the cluster refuses: by their capabilities, or because they are on the blocklist.

use sorted::SortedMap;

use crate::command::Command;
use crate::facts::Facts;
use crate::finding::{Advice, Finding, Safety, Severity, Waiting};
use crate::place::quoted;
use crate::safety;
use crate::words;

/// Refusals in the cluster log are reported for this long.
const RECENT_SECS: u64 = 900;
/// As many addresses are named.
const ADDRS_MAX: usize = 6;

pub fn find(f: &Facts, found: &mut Vec<Finding>) {
    // The last refusal of each client.
    let mut refused: SortedMap<&str, Refusal> = SortedMap::new();
    for (_, line) in f.log.iter().filter(|(at, _)| f.since(*at) <= RECENT_SECS) {
        if let Some((client, refusal)) = Refusal::parse(line) {
            refused.insert(client, refusal);
        }
    }
    found.extend(refused.into_iter().take(ADDRS_MAX).map(|(client, refusal)| refusal.finding(client)));
    if !f.blocklist.is_empty() {
        found.push(blocklisted(f));
    }
}

/// What the cluster log says of a client.
#[derive(Debug, PartialEq, Eq)]
enum Refusal<'a> {
    /// By a monitor or manager: the operation, and what it needs.
    Command(&'a str),
    /// By an OSD: the capabilities that the client has, and what it needs.
    Io { has: &'a str, needs: &'a str },
    /// It could not log in.
    Login(&'a str),
}

impl<'a> Refusal<'a> {
    /// The client, such as `client.app at 10.0.0.7`, and the refusal.
    fn parse(line: &'a str) -> Option<(&'a str, Self)> {
        if let Some((client, operation)) = line.split_once(" may not do this: ") {
            return Some((client, Self::Command(operation)));
        }
        if let Some(rest) = line.strip_prefix("refused login of ") {
            let (client, why) = rest.split_once(": ")?;
            return Some((client, Self::Login(why)));
        }
        let (client, rest) = line.strip_prefix("permission denied for ")?.split_once(" with OSD capabilities '")?;
        let (has, why) = rest.split_once("': ")?;
        // After that is the operation, with names that the client chose.
        let needs = why.split(" for ").next().unwrap_or(why);
        Some((client.split_once(":0/").map_or(client, |(client, _)| client), Self::Io { has, needs }))
    }

    fn finding(&self, client: &str) -> Finding {
        let entity = quoted(client.split(' ').next().unwrap_or(client));
        let get = Command::manual(format!("ceph auth get {entity}"));
        let shows_caps = "shows its capabilities; `ceph auth caps` replaces them, so repeat those that it has";
        let (sentence, waiting, command, does) = match self {
            Self::Command(operation) => {
                (format!("{client} was refused: {operation}."), "its key does not allow it", get, shows_caps)
            }
            Self::Io { needs, .. } => (
                format!("Reads or writes of {client} are refused: it {needs}."),
                "its key does not allow it",
                get,
                shows_caps,
            ),
            Self::Login(why) if !why.starts_with("wrong key") => {
                // It sends no proof if it has no key.
                let is_unreadable = why.starts_with("the request cannot be read");
                let why = if is_unreadable { "it seems to have no key" } else { why };
                let list = Command::manual("ceph auth ls".to_owned());
                let does = "shows all names that can log in, with their keys";
                (format!("{client} cannot log in: {why}."), "it needs a name and a key of this cluster", list, does)
            }
            Self::Login(why) => {
                let does = "shows the right key, to compare with the keyring of the client";
                (format!("{client} cannot log in: {why}."), "its keyring has to be corrected", get, does)
            }
        };
        let evidence = match self {
            Self::Io { has: "", .. } => vec!["it has no capabilities for OSDs".to_owned()],
            Self::Io { has, .. } => vec![format!("it has the OSD capabilities '{has}'")],
            _ => Vec::new(),
        };
        Finding {
            evidence,
            io: "other clients are not affected".into(),
            waiting: Waiting::no(format!("will not help: {waiting}")),
            advice: vec![Advice::new(command, does, safety::read_only())],
            ..Finding::new("client-refused", Severity::Note, sentence)
        }
    }
}

fn blocklisted(f: &Facts) -> Finding {
    let addrs: Vec<String> = f.blocklist.keys().take(ADDRS_MAX).cloned().collect();
    let remove = |addr: &String| {
        let why = "a client that lost its lock could overwrite what others have written since".into();
        let does = "admits the client again; restarting the client also helps, because it gets a new address";
        Advice::new(Command::manual(format!("ceph osd blocklist rm {addr}")), does, Safety::No(why))
    };
    let (number, are) = (words::count(f.blocklist.len() as u64, "client address"), words::is(f.blocklist.len()));
    let sentence = format!("{number} {are} on the blocklist: reads and writes from there fail.");
    Finding {
        evidence: f.blocklist.iter().take(ADDRS_MAX).map(|(addr, until)| format!("{addr} until {until}")).collect(),
        io: "other clients are not affected".into(),
        waiting: Waiting::yes(None, "will help: entries expire"),
        advice: addrs.iter().take(1).map(remove).collect(),
        ..Finding::new("client-blocklisted", Severity::Note, sentence)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn each_kind_of_refusal_is_understood() {
        let io = "permission denied for client.app at 127.0.0.1:0/2077588433 with OSD capabilities 'allow r pool=data': \
                  needs 'allow w pool=data' for osd_op(client.24267.0:1 1.3 1:ccf59b6b:::x for y:head [writefull 0~5000])";
        let needs = Refusal::Io { has: "allow r pool=data", needs: "needs 'allow w pool=data'" };
        assert_eq!(Refusal::parse(io), Some(("client.app at 127.0.0.1", needs)));
        let login = "refused login of client.app at 127.0.0.1: wrong key";
        assert_eq!(Refusal::parse(login), Some(("client.app at 127.0.0.1", Refusal::Login("wrong key"))));
        let command =
            "client.a at 10.0.0.7 may not do this: 'osd out' needs the capability mon \"allow service osd rw\"";
        assert_matches!(Refusal::parse(command), Some(("client.a at 10.0.0.7", Refusal::Command(_))));
        assert_eq!(Refusal::parse("osd.3 boot"), None);
    }
}
