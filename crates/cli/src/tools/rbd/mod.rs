//! `rbd`: block device images, from the command line.

mod change;
mod children;
pub(crate) mod explained;
mod options;
mod progress;
mod serve;
mod show;
mod spec;
mod transfer;
mod usage;

use std::cell::OnceCell;
use std::sync::Arc;

use ::rbd::{Cluster, Image, Pool, Writer, features};
use options::Options;
use rados::{Reply, Request};
use sorted::SortedMap;
use spec::{Snap, Spec, Which};
use types::errno::{ENOENT, ENOSYS, EOPNOTSUPP};

use super::{Session, access_errno, strerror};
use crate::conf;

/// An error: the text for standard error, and the exit code.
#[derive(Debug)]
pub(super) struct Failure(pub String, pub i32);

pub(super) type Result<T> = std::result::Result<T, Failure>;

impl From<anyhow::Error> for Failure {
    fn from(e: anyhow::Error) -> Self {
        Self(format!("rbd: {e:#}"), access_errno(&e).unwrap_or(1))
    }
}

/// `rbd: WHAT: (2) No such file or directory`; the exit code is the errno.
fn failed(what: impl std::fmt::Display, errno: i32) -> Failure {
    let hint = match errno {
        ENOSYS | EOPNOTSUPP => {
            "\nThis needs a feature that Spirula's rbd does not have; use the rbd of Ceph's packages."
        }
        _ => "",
    };
    Failure(format!("rbd: {what}: {}{hint}", strerror(errno)), errno)
}

/// `RBD_FEATURE_NAME_*`.
const FEATURES: &[(u64, &str)] = &[
    (features::LAYERING, "layering"),
    (features::STRIPING, "striping"),
    (features::EXCLUSIVE_LOCK, "exclusive-lock"),
    (features::OBJECT_MAP, "object-map"),
    (features::FAST_DIFF, "fast-diff"),
    (features::DEEP_FLATTEN, "deep-flatten"),
    (features::JOURNALING, "journaling"),
    (features::DATA_POOL, "data-pool"),
    (features::OPERATIONS, "operations"),
    (features::MIGRATING, "migrating"),
    (features::NON_PRIMARY, "non-primary"),
    (features::DIRTY_CACHE, "dirty-cache"),
];

type Run = fn(&mut Ctx) -> Result<()>;

struct Command {
    name: &'static str,
    alias: &'static str,
    /// The arguments, for the help text.
    usage: &'static str,
    help: &'static str,
    words_max: usize,
    options: &'static [&'static str],
    run: Run,
}

const fn command(
    names: (&'static str, &'static str),
    usage: (&'static str, usize),
    help: &'static str,
    options: &'static [&'static str],
    run: Run,
) -> Command {
    Command { name: names.0, alias: names.1, usage: usage.0, help, words_max: usage.1, options, run }
}

const IMAGE: (&str, usize) = ("[POOL/]IMAGE", 1);
const SNAP: (&str, usize) = ("[POOL/]IMAGE@SNAP", 1);
const EITHER: (&str, usize) = ("[POOL/]IMAGE[@SNAP]", 1);

#[rustfmt::skip]
const COMMANDS: &[Command] = &[
    command(("children", ""), EITHER, "Display children of an image or its snapshot.",
        &["pool", "namespace", "image", "snap", "snap-id", "all", "descendants", "format", "pretty-format"], children::run),
    command(("clone", ""), ("[POOL/]IMAGE@SNAP [POOL/]IMAGE", 2), "Clone a snapshot into a CoW child image.",
        &["pool", "namespace", "image", "snap", "dest-pool", "dest-namespace", "dest", "order", "object-size",
          "image-feature", "image-shared", "stripe-unit", "stripe-count", "data-pool"], change::clone),
    command(("create", ""), ("--size SIZE [POOL/]IMAGE", 1), "Create an empty image.",
        &["pool", "namespace", "image", "size", "image-format", "new-format", "order", "object-size", "image-feature",
          "image-shared", "stripe-unit", "stripe-count", "data-pool", "thick-provision", "no-progress"], change::create),
    command(("disk-usage", "du"), ("[[POOL/]IMAGE[@SNAP]]", 1), "Show disk usage stats for pool, image or snapshot.",
        &["pool", "namespace", "image", "snap", "from-snap", "exact", "merge-snapshots", "format", "pretty-format"],
        usage::run),
    command(("export", ""), ("[POOL/]IMAGE[@SNAP] FILE|-", 2), "Export image to file.",
        &["pool", "namespace", "image", "snap", "path", "export-format", "no-progress"], transfer::export),
    command(("flatten", ""), IMAGE, "Fill clone with parent data (make it independent).",
        &["pool", "namespace", "image", "no-progress"], change::flatten),
    command(("import", ""), ("FILE|- [POOL/]IMAGE", 2), "Import image from file.",
        &["pool", "image", "dest-pool", "dest-namespace", "dest", "path", "image-format", "new-format", "order",
          "object-size", "image-feature", "image-shared", "stripe-unit", "stripe-count", "data-pool", "sparse-size",
          "export-format", "no-progress"], transfer::import),
    command(("info", ""), EITHER, "Show information about image size, striping, etc.",
        &["pool", "namespace", "image", "snap", "image-id", "format", "pretty-format"], show::info),
    command(("list", "ls"), ("[POOL[/NAMESPACE]]", 1), "List rbd images.",
        &["pool", "namespace", "long", "format", "pretty-format"], show::list),
    command(("lock add", ""), ("[POOL/]IMAGE ID", 2), "Take a lock on an image.",
        &["pool", "namespace", "image", "shared"], change::lock_add),
    command(("lock list", "lock ls"), IMAGE, "Show locks held on an image.",
        &["pool", "namespace", "image", "format", "pretty-format"], show::locks),
    command(("lock remove", "lock rm"), ("[POOL/]IMAGE ID LOCKER", 3), "Release a lock on an image.",
        &["pool", "namespace", "image"], change::lock_remove),
    command(("remove", "rm"), IMAGE, "Delete an image.",
        &["pool", "namespace", "image", "no-progress"], change::remove),
    command(("resize", ""), ("--size SIZE [POOL/]IMAGE", 1), "Resize (expand or shrink) image.",
        &["pool", "namespace", "image", "size", "allow-shrink", "no-progress"], change::resize),
    command(("serve", ""), EITHER, "Serve an image over NBD until interrupted.",
        &["pool", "namespace", "image", "snap", "socket", "port", "read-only"], serve::run),
    command(("snap create", "snap add"), SNAP, "Create a snapshot.",
        &["pool", "namespace", "image", "snap", "skip-quiesce", "ignore-quiesce-error", "no-progress"],
        change::snap_create),
    command(("snap list", "snap ls"), IMAGE, "Dump list of image snapshots.",
        &["pool", "namespace", "image", "image-id", "all", "format", "pretty-format"], show::snaps),
    command(("snap protect", ""), SNAP, "Prevent a snapshot from being deleted.",
        &["pool", "namespace", "image", "snap"], change::snap_protect),
    command(("snap purge", ""), IMAGE, "Delete all unprotected snapshots.",
        &["pool", "namespace", "image", "image-id", "no-progress"], change::snap_purge),
    command(("snap remove", "snap rm"), SNAP, "Delete a snapshot.",
        &["pool", "namespace", "image", "snap", "image-id", "snap-id", "force", "no-progress"], change::snap_remove),
    command(("snap rollback", "snap revert"), SNAP, "Rollback image to snapshot.",
        &["pool", "namespace", "image", "snap", "no-progress"], change::snap_rollback),
    command(("snap unprotect", ""), SNAP, "Allow a snapshot to be deleted.",
        &["pool", "namespace", "image", "snap", "image-id"], change::snap_unprotect),
    command(("status", ""), IMAGE, "Show the status of this image.",
        &["pool", "namespace", "image", "format", "pretty-format"], show::status),
];

/// Deprecated options and their replacements, in the commands that have both.
const DEPRECATED: &[(&str, &str, &str)] =
    &[("order", "--order", "object-size"), ("pool", "-p [ --pool ]", "dest-pool"), ("image", "--image", "dest")];

impl Command {
    /// The number of words in its name, if the command line starts with it.
    fn matches(&self, words: &[String]) -> Option<usize> {
        let begins = |name: &str| {
            let count = name.split(' ').count();
            (!name.is_empty() && words.len() >= count && name.split(' ').eq(&words[..count])).then_some(count)
        };
        begins(self.name).or_else(|| begins(self.alias))
    }
}

fn print_help(command: Option<&Command>) {
    if let Some(command) = command {
        outln!("usage: rbd {} {}\n\n{}\n\nOptions:", command.name, command.usage, command.help);
        command.options.iter().for_each(|option| outln!("  --{option}"));
        return;
    }
    outln!("usage: rbd <command> ...\n\nCommand-line interface for managing Ceph RBD images.\n\nCommands:");
    for command in COMMANDS {
        let alias = if command.alias.is_empty() { String::new() } else { format!(" ({})", command.alias) };
        outln!("    {:<30} {}", format!("{}{alias}", command.name), command.help);
    }
    outln!(
        "\nOptional arguments:\n  -c [--conf] FILE   --id ID   -n [--name] NAME   -k [--keyring] FILE   --dir FOLDER\n"
    );
    outln!("See 'rbd help <command>' for help on a specific command.");
}

/// A command with its cluster.
struct Ctx {
    /// Opened on first use, so that errors in the command line are reported without a cluster.
    session: OnceCell<Session>,
    conf: conf::Conf,
    /// Our options in the monitors' database, once one is needed.
    central: OnceCell<SortedMap<String, String>>,
    o: Options,
    /// The arguments.
    words: Vec<String>,
}

impl Ctx {
    /// An option of the configuration: from the command line, `ceph.conf`, or the monitors (`ceph config set`).
    fn config(&self, name: &str) -> Option<&str> {
        let set = self.conf.get(&self.o.connect.entity(), name);
        set.or_else(|| self.central().get(name).map(String::as_str)).filter(|v| !v.is_empty())
    }

    /// Empty if the cluster cannot be reached, which the command itself will report.
    fn central(&self) -> &SortedMap<String, String> {
        self.central.get_or_init(|| match self.cluster().map(|cluster| cluster.call(Request::Config)) {
            Ok(Reply::Config(options)) => options,
            _ => SortedMap::new(),
        })
    }

    fn cluster(&self) -> Result<Arc<dyn Cluster>> {
        if self.session.get().is_none() {
            let _ = self.session.set(self.o.connect.open()?);
        }
        Ok(Arc::new(self.session.get().expect("it was just opened").handle()))
    }

    fn spec(&mut self, which: Which, snap: Snap, is_new: bool) -> Result<Spec> {
        Spec::find(&self.o, &mut self.words, which, snap, is_new)
    }

    fn pool(&self, name: Option<&str>, namespace: Option<&str>) -> Result<Pool> {
        let default = self.config("rbd_default_pool").unwrap_or("rbd");
        let (name, namespace) = (name.unwrap_or(default), namespace.unwrap_or_default());
        let pool = Pool::open(self.cluster()?, name, namespace).map_err(|errno| match errno {
            ENOENT if name == default => Failure(
                format!(
                    "rbd: error opening default pool '{name}'\n\
                     Ensure that the default pool has been created or specify an alternate pool name."
                ),
                errno,
            ),
            errno => failed(format!("error opening pool '{name}'"), errno),
        })?;
        match ::rbd::directory::has_namespace(&pool, namespace) {
            Ok(true) => Ok(pool),
            Ok(false) => Err(Failure(format!("rbd: namespace '{namespace}' does not exist."), ENOENT)),
            Err(errno) => Err(failed("error asserting namespace", errno)),
        }
    }

    fn pool_of(&self, spec: &Spec) -> Result<Pool> {
        self.pool(spec.pool.as_deref(), spec.namespace.as_deref())
    }

    fn image_id(&self, spec: &Spec) -> Result<Option<&str>> {
        match self.o.value("image-id") {
            Some(_) if !spec.image.is_empty() => {
                Err(options::invalid("rbd: trying to access image using both name and id. "))
            }
            id => Ok(id),
        }
    }

    /// An image to read, or one of its snapshots.
    fn image(&self, spec: &Spec) -> Result<Image> {
        let pool = self.pool_of(spec)?;
        let image = match self.image_id(spec)? {
            Some(id) => {
                Image::open_id(&pool, id).map_err(|errno| failed(format!("error opening image with id {id}"), errno))?
            }
            None => open(&pool, &spec.image)?,
        };
        match &spec.snap {
            Some(snap) => image
                .at_snap(snap)
                .map_err(|errno| Failure(format!("error setting snapshot context: {}", strerror(errno)), errno)),
            None => Ok(image),
        }
    }

    /// An image to change. On a full cluster, writes wait for free space.
    fn writer(&self, spec: &Spec) -> Result<Writer> {
        self.writer_in(&self.pool_of(spec)?, spec)
    }

    /// An image to delete data from, which works on a full cluster, too.
    fn freeing_writer(&self, spec: &Spec) -> Result<Writer> {
        self.writer_in(&self.pool_of(spec)?.to_free_space(), spec)
    }

    fn writer_in(&self, pool: &Pool, spec: &Spec) -> Result<Writer> {
        match self.image_id(spec)? {
            Some(id) => {
                Writer::open_id(pool, id).map_err(|errno| failed(format!("error opening image with id {id}"), errno))
            }
            None => Writer::open(pool, &spec.image)
                .map_err(|errno| failed(format!("error opening image {}", spec.image), errno)),
        }
    }
}

fn open(pool: &Pool, name: &str) -> Result<Image> {
    Image::open(pool, name).map_err(|errno| failed(format!("error opening image {name}"), errno))
}

/// Runs `rbd` with these arguments, prints errors, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    print_failure(run_command(args))
}

/// Returns the exit code.
fn print_failure(result: Result<()>) -> i32 {
    let Err(Failure(text, code)) = result else { return 0 };
    if !text.is_empty() {
        crate::complain!("{text}");
    }
    code
}

fn run_command(args: &[String]) -> Result<()> {
    if matches!(args, [arg] if arg == "--version" || arg == "-v") {
        outln!("{}", types::version::full());
        return Ok(());
    }
    let mut o = Options::parse(args)?;
    if o.words.first().is_some_and(|w| w == "help") {
        o.wants_help = true;
        o.words.remove(0);
    }
    if o.words.is_empty() {
        print_help(None);
        return Ok(());
    }
    let found = COMMANDS.iter().find_map(|command| Some((command, command.matches(&o.words)?)));
    let Some((command, name_len)) = found else {
        let words = o.words.join(" ");
        return Err(Failure(format!("error: unknown option '{words}'\nSee 'rbd help' for the commands."), 1));
    };
    if o.wants_help {
        print_help(Some(command));
        return Ok(());
    }
    let words = o.words.split_off(name_len);
    o.check(command, words.len())?;
    o.format()?;
    // A missing configuration is reported when the cluster is opened.
    let conf =
        o.connect.read_conf().unwrap_or_else(|_| o.connect.given.over(conf::Conf::default(), &o.connect.entity()));
    let mut ctx = Ctx { session: OnceCell::new(), conf, central: OnceCell::new(), o, words };
    let result = (command.run)(&mut ctx);
    // Like Ceph: no warning if the command line could not be parsed.
    if matches!(result, Err(Failure(_, 1))) {
        return result;
    }
    let code = print_failure(result);
    if ctx.o.is_set("new-format") {
        crate::complain!("rbd: --new-format is deprecated, use --image-format 2");
    }
    for (option, written, better) in DEPRECATED {
        // `clone` needs both: one for the source, and one for the destination.
        let is_needed = command.name == "clone" && better.starts_with("dest");
        if !is_needed && command.options.contains(better) && ctx.o.value(option).is_some() {
            crate::complain!("rbd: {written} is deprecated, use --{better}");
        }
    }
    if code == 0 { Ok(()) } else { Err(Failure(String::new(), code)) }
}
