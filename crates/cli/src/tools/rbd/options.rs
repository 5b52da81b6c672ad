//! Parses the command line of `rbd`, with the rules and error messages of Ceph's.

use rbd::features;
use sorted::{SortedMap, SortedSet};
use types::dump::Format;
use types::errno::EINVAL;

use super::{Command, Failure, Result};
use crate::tools::Connect;

/// An option: its name, its letter, and whether it has a value.
struct Form(&'static str, char, bool);

const NONE: char = '\0';

const FORMS: &[Form] = &[
    Form("pool", 'p', true),
    Form("dest-pool", NONE, true),
    Form("namespace", NONE, true),
    Form("dest-namespace", NONE, true),
    Form("image", NONE, true),
    Form("dest", NONE, true),
    Form("image-id", NONE, true),
    Form("snap", NONE, true),
    Form("snap-id", NONE, true),
    Form("from-snap", NONE, true),
    Form("size", 's', true),
    Form("order", NONE, true),
    Form("object-size", NONE, true),
    Form("image-format", NONE, true),
    Form("new-format", NONE, false),
    Form("image-feature", NONE, true),
    Form("stripe-unit", NONE, true),
    Form("stripe-count", NONE, true),
    Form("data-pool", NONE, true),
    Form("path", NONE, true),
    Form("export-format", NONE, true),
    Form("sparse-size", NONE, true),
    Form("format", NONE, true),
    Form("shared", NONE, true),
    Form("socket", NONE, true),
    Form("port", NONE, true),
    Form("image-shared", NONE, false),
    Form("thick-provision", NONE, false),
    Form("no-progress", NONE, false),
    Form("pretty-format", NONE, false),
    Form("allow-shrink", NONE, false),
    Form("force", NONE, false),
    Form("all", 'a', false),
    Form("long", 'l', false),
    Form("exact", NONE, false),
    Form("merge-snapshots", NONE, false),
    Form("descendants", NONE, false),
    Form("skip-quiesce", NONE, false),
    Form("ignore-quiesce-error", NONE, false),
    Form("read-only", NONE, false),
];

/// The parsed command line.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub connect: Connect,
    values: SortedMap<&'static str, String>,
    switches: SortedSet<&'static str>,
    /// The command and its arguments.
    pub words: Vec<String>,
    pub wants_help: bool,
    /// The first option that no command has.
    unknown: Option<String>,
    /// The first `--rbd-…` option that this version does not have.
    ignored: Option<String>,
}

pub(super) fn invalid(text: impl Into<String>) -> Failure {
    Failure(text.into(), EINVAL)
}

/// Errors of the parser itself have exit code 1.
fn bad(text: impl Into<String>) -> Failure {
    Failure(text.into(), 1)
}

fn bad_value(option: &str) -> Failure {
    bad(format!("rbd: the argument for option '--{option}' is invalid"))
}

impl Options {
    pub fn parse(args: &[String]) -> Result<Self> {
        let mut o = Self { connect: Connect::from_env()?, ..Self::default() };
        let args = o.connect.given.take_from(args)?;
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            if arg == "--" {
                o.words.extend(args.by_ref().cloned());
                break;
            }
            if arg == "-" || !arg.starts_with('-') {
                o.words.push(arg.clone());
                continue;
            }
            let (name, joined) = match (arg.strip_prefix("--"), arg.split_once('=')) {
                (Some(_), Some((name, value))) => (name, Some(value.to_owned())),
                (Some(_), None) => (&arg[..], None),
                // -pPOOL
                (None, _) => {
                    let end = arg.char_indices().nth(2).map_or(arg.len(), |(at, _)| at);
                    (&arg[..end], Some(arg[end..].to_owned()).filter(|v| !v.is_empty()))
                }
            };
            let mut value = || {
                let missing = || bad(format!("rbd: the required argument for option '{name}' is missing"));
                joined.clone().or_else(|| args.next().cloned()).ok_or_else(missing)
            };
            if o.global(name, &mut value)? {
                continue;
            }
            let matches =
                |f: &&Form| name.strip_prefix("--") == Some(f.0) || f.1 != NONE && name == format!("-{}", f.1);
            match FORMS.iter().find(matches) {
                Some(Form(option, _, true)) => o.set(option, value()?)?,
                Some(_) if name.starts_with("--") && joined.is_some() => {
                    return Err(bad(format!("rbd: option '{name}' does not take any arguments")));
                }
                Some(Form(option, ..)) => {
                    o.switches.insert(option);
                }
                None => {
                    o.unknown.get_or_insert(name.to_owned());
                }
            }
        }
        Ok(o)
    }

    fn set(&mut self, option: &'static str, value: String) -> Result<()> {
        match self.values.get_mut(option) {
            Some(other) if option == "image-feature" => *other = format!("{other},{value}"),
            Some(_) => return Err(bad(format!("rbd: option '--{option}' cannot be specified more than once"))),
            None => drop(self.values.insert(option, value)),
        }
        Ok(())
    }

    /// Options of all of Ceph's programs.
    fn global(&mut self, name: &str, value: &mut dyn FnMut() -> Result<String>) -> Result<bool> {
        if let Some(set) = Connect::setter(name) {
            set(&mut self.connect, value()?);
            return Ok(true);
        }
        match name {
            "-h" | "--help" => self.wants_help = true,
            // One that only other versions have.
            _ if name.starts_with("--rbd-") || name.starts_with("--rbd_") => {
                self.ignored.get_or_insert(name.to_owned());
                value()?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Checks that the command has all these options, and takes this many arguments.
    pub fn check(&self, command: &Command, words: usize) -> Result<()> {
        let used = self.values.keys().chain(&self.switches);
        let misplaced = used.copied().find(|option| !command.options.contains(option)).map(|o| format!("--{o}"));
        // It may be a typing error in one that protects data, or have taken such an option for its value.
        let can_destroy =
            ["remove", "purge", "rollback", "resize", "serve"].iter().any(|end| command.name.ends_with(end));
        if let Some(option) = self.unknown.clone().or(misplaced).or(self.ignored.clone().filter(|_| can_destroy)) {
            return Err(bad(format!("rbd: unrecognised option '{option}'")));
        }
        if words > command.words_max {
            return Err(bad("rbd: too many arguments"));
        }
        Ok(())
    }

    pub fn is_set(&self, switch: &str) -> bool {
        self.switches.contains(switch)
    }

    pub fn value(&self, option: &str) -> Option<&str> {
        self.values.get(option).map(String::as_str)
    }

    pub fn number(&self, option: &str) -> Result<Option<u64>> {
        self.value(option).map(|v| v.parse().map_err(|_| bad_value(option))).transpose()
    }

    /// A number of bytes, perhaps with a unit.
    pub fn bytes(&self, option: &str) -> Result<Option<u64>> {
        self.value(option).map(|v| types::options::parse_size(v).ok_or_else(|| bad_value(option))).transpose()
    }

    /// The size of an image, in megabytes if there is no unit.
    pub fn size(&self) -> Result<u64> {
        let text = self.value("size").ok_or_else(|| invalid("rbd: must specify --size <M/G/T>"))?;
        // A stray character must not turn megabytes into bytes.
        let is_stray =
            matches!(text.trim_start_matches(|c: char| c.is_ascii_digit()), "i" | "b") || text.ends_with('_');
        let bytes = types::options::parse_size(text).filter(|_| text.trim_end() == text && !is_stray);
        let bytes = bytes.ok_or_else(|| bad_value("size"))?;
        match text.ends_with(|c: char| c.is_ascii_digit()) {
            true => bytes.checked_mul(1 << 20).ok_or_else(|| bad_value("size")),
            false => Ok(bytes),
        }
    }

    /// The object size as a power of two.
    pub fn order(&self) -> Result<Option<u8>> {
        if let Some(order) = self.number("order")? {
            return if (12..=25).contains(&order) { Ok(Some(order as u8)) } else { Err(bad_value("order")) };
        }
        // Like Ceph, rounded to the nearest power.
        let nearest = |size: u64| if size == 0 { 0 } else { (size as f64).log2().round() as u8 };
        Ok(self.bytes("object-size")?.map(nearest))
    }

    pub fn features(&self) -> Result<Option<u64>> {
        let Some(text) = self.value("image-feature") else { return Ok(None) };
        let one = |name: &str| super::FEATURES.iter().find(|(_, n)| *n == name).map(|(feature, _)| *feature);
        let all = text.split(',').filter(|name| !name.is_empty()).map(one).try_fold(0, |all, f| Some(all | f?));
        all.map(Some).ok_or_else(|| bad_value("image-feature"))
    }

    /// Checks that the options of a new image can be parsed.
    pub fn check_new_image(&self) -> Result<()> {
        self.order()?;
        self.features()?;
        self.bytes("stripe-unit")?;
        self.number("stripe-count").map(drop)
    }

    /// With `--image-shared`, removes the features that need an exclusive lock.
    pub fn without_single_client(&self, features: u64) -> u64 {
        const SINGLE: u64 = features::EXCLUSIVE_LOCK
            | features::OBJECT_MAP
            | features::FAST_DIFF
            | features::JOURNALING
            | features::DIRTY_CACHE;
        if self.is_set("image-shared") { features & !SINGLE } else { features }
    }

    /// `None` stands for plain text.
    pub fn format(&self) -> Result<Option<Format>> {
        let pretty = self.is_set("pretty-format");
        match self.value("format") {
            Some("json") => Ok(Some(if pretty { Format::JsonPretty } else { Format::Json })),
            Some("xml") => Ok(Some(if pretty { Format::XmlPretty } else { Format::Xml })),
            Some("plain") | None if pretty => {
                Err(invalid("rbd: --pretty-format only works when --format is json or xml"))
            }
            Some("plain") | None => Ok(None),
            Some(_) => Err(bad_value("format")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options> {
        Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    fn why<T>(result: Result<T>) -> String {
        result.err().map(|Failure(text, _)| text).unwrap_or_default()
    }

    #[test]
    fn options_can_be_written_in_several_forms() {
        let o = parse("-p a create --size=3G x --image-feature layering --image-feature striping,deep-flatten -l").ok();
        let o = o.expect("a good line");
        assert_eq!(o.words, ["create", "x"]);
        assert_eq!((o.value("pool"), o.is_set("long"), o.size().ok()), (Some("a"), true, Some(3 << 30)));
        assert_eq!(o.features().ok().flatten(), Some(0b10_0011));
        assert_eq!(parse("--auth_supported cephx ls -l --rbd_cache false").expect("a good line").words, ["ls"]);
        assert_eq!(parse("-ppool ls").ok().and_then(|o| o.value("pool").map(str::to_owned)).as_deref(), Some("pool"));
        assert_eq!(parse("create --size 5 x").ok().and_then(|o| o.size().ok()), Some(5 << 20));
        assert_eq!(parse("import - x --object-size 8M").ok().and_then(|o| o.order().ok()), Some(Some(23)));
    }

    #[test]
    fn openstack_can_import_images() {
        let o = parse("import --pool volumes --order 22 file volume --new-format --id cinder").expect("a good line");
        let import = super::super::COMMANDS.iter().find(|command| command.name == "import").expect("it exists");
        assert_eq!(why(o.check(import, 2)), "");
    }

    #[test]
    fn error_messages_are_cephs() {
        assert_eq!(why(parse("ls --pool")), "rbd: the required argument for option '--pool' is missing");
        assert_eq!(why(parse("resize x --size 5 --size 6")), "rbd: option '--size' cannot be specified more than once");
        for (line, what) in [
            ("create --size abc x", "size"),
            ("create --size -5 x", "size"),
            ("create --size 99999999999999999999 x", "size"),
            ("create --size 99999999999999 x", "size"),
        ] {
            let text = format!("rbd: the argument for option '--{what}' is invalid");
            assert_eq!(why(parse(line).and_then(|o| o.size())), text, "{line}");
        }
        assert_eq!(
            why(parse("resize --allow-shrink=false")),
            "rbd: option '--allow-shrink' does not take any arguments"
        );
        let with_return = Options::parse(&["--size".to_owned(), "20480\r".to_owned()]);
        assert_eq!(why(with_return.and_then(|o| o.size())), "rbd: the argument for option '--size' is invalid");
        assert_eq!(why(parse("create x").and_then(|o| o.size())), "rbd: must specify --size <M/G/T>");
        let text = "rbd: the argument for option '--order' is invalid";
        assert_eq!(why(parse("create --order 99 x").and_then(|o| o.order())), text);
        let text = "rbd: the argument for option '--image-feature' is invalid";
        assert_eq!(why(parse("create --image-feature foo x").and_then(|o| o.features())), text);
        assert_eq!(
            why(parse("ls --format yaml").and_then(|o| o.format())),
            "rbd: the argument for option '--format' is invalid"
        );
        assert!(why(parse("ls --pretty-format").and_then(|o| o.format())).contains("only works when"));
    }
}
