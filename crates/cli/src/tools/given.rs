//! Options of the configuration on the command line of `ceph`, `rados` and `rbd`, such as `--rados-osd-op-timeout=10`.
//!
//! They may be at any place, and take precedence over `ceph.conf`. Each can be written as `--name VALUE` or `--name=VALUE`,
//! with dashes or underscores, and a switch also as `--name` or `--no-name` (Ceph: `md_config_t::parse_option`).

use anyhow::{Context, Result};
use sorted::SortedMap;
use types::options::{self, OptionDef, OptionKind};

use super::Connect;
use crate::conf::Conf;

/// The given options with their values.
#[derive(Debug, Clone, Default)]
pub(crate) struct Given(SortedMap<&'static str, String>);

impl Given {
    /// Takes the options of the configuration out of a command line, and returns the other words.
    ///
    /// # Errors
    /// If the last option has no value.
    pub fn take_from(&mut self, args: &[String]) -> Result<Vec<String>> {
        // What follows `injectargs` is for a daemon.
        let end = args.iter().position(|arg| arg == "--" || arg == "injectargs").unwrap_or(args.len());
        let (args, rest) = args.split_at(end);
        let (mut args, mut others) = (args.iter(), Vec::new());
        while let Some(arg) = args.next() {
            let (word, joined) = arg.split_once('=').map_or((arg.as_str(), None), |(word, v)| (word, Some(v)));
            let Some((option, unsaid)) = find(word) else {
                others.push(arg.clone());
                continue;
            };
            let next = args.as_slice().first().map(String::as_str);
            let value = match (joined, unsaid) {
                (Some(value), _) => value,
                (None, Some("true")) if next.is_some_and(|v| ["true", "false", "1", "0"].contains(&v)) => {
                    args.next().expect("it was just seen")
                }
                (None, Some(unsaid)) => unsaid,
                (None, None) => args.next().with_context(|| format!("{word} needs a value"))?,
            };
            match option.check(value) {
                Ok(value) => drop(self.0.insert(option.name, value)),
                // Like Ceph, which goes on without it.
                Err(e) => crate::complain!("{e}; the option has no effect"),
            }
        }
        others.extend_from_slice(rest);
        Ok(others)
    }

    /// The configuration of the client `who`, with these options instead of those in the file.
    pub fn over(&self, mut conf: Conf, who: &str) -> Conf {
        self.0.iter().for_each(|(name, value)| conf.set(who, name, value));
        conf
    }
}

/// The option that a word names, and for a switch the value that the word alone stands for.
fn find(word: &str) -> Option<(&'static OptionDef, Option<&'static str>)> {
    // `--host` is an argument of commands. The option of that name means nothing to a client.
    let name = word.strip_prefix("--").filter(|name| *name != "host" && Connect::setter(word).is_none())?;
    if let Some(option) = options::find(name) {
        return Some((option, (option.kind == OptionKind::Bool).then_some("true")));
    }
    let option = options::find(name.strip_prefix("no-").or_else(|| name.strip_prefix("no_"))?)?;
    (option.kind == OptionKind::Bool).then_some((option, Some("false")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(line: &str) -> (Given, String) {
        let mut given = Given::default();
        let rest = given.take_from(&line.split(' ').map(str::to_owned).collect::<Vec<_>>()).expect("it is complete");
        (given, rest.join(" "))
    }

    #[test]
    fn an_option_can_be_at_any_place_and_overrides_the_file() {
        let line = "--auth_supported cephx ls --rados-osd-op-timeout=10 --rbd_cache false vms --no-rbd-skip-partial-discard \
                    --keyring k --log-to-stderr -p x";
        let (given, rest) = take(line);
        assert_eq!(rest, "ls vms --keyring k -p x");
        let conf = Conf::parse("[client.app]\nrados osd op timeout = 3\n").expect("it can be read");
        let conf = given.over(conf, "client.app");
        let values = [
            ("auth_supported", "cephx"),
            ("rados_osd_op_timeout", "10"),
            ("rbd_cache", "false"),
            ("rbd_skip_partial_discard", "false"),
            ("log_to_stderr", "true"),
        ];
        for (name, value) in values {
            assert_eq!(conf.get("client.app", name), Some(value), "{name}");
        }
    }

    #[test]
    fn other_words_and_those_for_a_daemon_stay() {
        for line in ["tell osd.0 injectargs --osd_max_backfills 5", "put -- --log-file f", "bench 5 --no-cleanup"] {
            assert_eq!(take(line).1, line);
        }
        assert_eq!(take("ls --rados_osd_op_timeout soon").1, "ls", "a bad value has no effect");
        assert!(Given::default().take_from(&["--log-file".to_owned()]).is_err());
    }
}
