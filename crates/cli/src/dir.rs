//! A cluster's files on this machine, and the daemons that they belong to. `layout.rs` says where each file is.

use std::fmt;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context, Result, bail};

use crate::conf::{self, Conf};
use crate::layout::Layout;

/// The version of the layout, in the file `spirula`.
const LAYOUT: &str = "1";

/// One daemon of a cluster on this machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Daemon {
    Mon(String),
    Osd(i32),
}

impl Daemon {
    /// The number of an OSD.
    pub fn osd_id(&self) -> Option<i32> {
        match self {
            Self::Mon(_) => None,
            Self::Osd(id) => Some(*id),
        }
    }
}

impl fmt::Display for Daemon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mon(id) => write!(f, "mon.{id}"),
            Self::Osd(id) => write!(f, "osd.{id}"),
        }
    }
}

impl FromStr for Daemon {
    type Err = anyhow::Error;
    fn from_str(s: &str) -> Result<Self> {
        match s.split_once('.') {
            Some(("mon", id)) if !id.is_empty() => Ok(Self::Mon(id.to_owned())),
            Some(("osd", id)) if id.parse::<u16>().is_ok() => Ok(Self::Osd(id.parse()?)),
            _ => bail!("invalid daemon name '{s}': use a name like mon.a or osd.1"),
        }
    }
}

/// The folder of one cluster (`--dir`); `/` on a host that is part of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterDir {
    root: PathBuf,
    layout: Layout,
}

impl ClusterDir {
    /// A folder that may not exist yet.
    ///
    /// # Errors
    /// If the path cannot be made absolute.
    pub fn new(path: &Path) -> Result<Self> {
        let root = std::path::absolute(path).with_context(|| format!("cannot use the path {}", path.display()))?;
        Ok(Self { layout: Layout::of(&root), root })
    }

    /// The files of a host that is part of a cluster, or is to become one. `root` is `/`, except in tests.
    ///
    /// # Errors
    /// If the path cannot be made absolute.
    pub fn host(root: &Path) -> Result<Self> {
        Ok(Self { layout: Layout::Host, ..Self::new(root)? })
    }

    /// Whether these are the files of a host, not a folder with a whole cluster.
    pub fn is_host(&self) -> bool {
        self.layout == Layout::Host
    }

    /// The folder of an existing cluster.
    ///
    /// # Errors
    /// If there is no cluster, or one with another layout.
    pub fn open(path: &Path) -> Result<Self> {
        let dir = Self::new(path)?;
        if !dir.holds_cluster() {
            dir.check_complete()?;
            bail!("no cluster in {}: create one with `spirula up --dir {}`", dir, path.display());
        }
        dir.check_layout()?;
        Ok(dir)
    }

    /// # Errors
    /// If another version created the folder with another layout.
    pub fn check_layout(&self) -> Result<()> {
        let found = std::fs::read_to_string(self.layout_file()).unwrap_or_default();
        if found.trim() != LAYOUT {
            bail!(
                "{} has layout '{}', but this version of spirula needs '{LAYOUT}': use the version that created it",
                self,
                found.trim()
            );
        }
        Ok(())
    }

    pub fn holds_cluster(&self) -> bool {
        self.conf_file().exists() && self.layout_file().exists()
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn conf_file(&self) -> PathBuf {
        self.root.join(self.layout.conf()).join("ceph.conf")
    }

    pub fn keyring_file(&self) -> PathBuf {
        self.root.join(self.layout.conf()).join("ceph.client.admin.keyring")
    }

    fn layout_file(&self) -> PathBuf {
        self.root.join(self.layout.marker())
    }

    /// A file about this host itself, which no daemon reads.
    pub(crate) fn state_file(&self, name: &str) -> PathBuf {
        self.layout_file().with_extension(name)
    }

    /// See [`crate::lock`].
    pub fn lock_file(&self) -> PathBuf {
        self.root.join(self.layout.lock())
    }

    /// Reports of crashes.
    pub fn crash(&self) -> PathBuf {
        self.root.join(self.layout.crash())
    }

    /// False only if it is certain that a daemon has no store, not even a damaged one or a link to one.
    pub fn may_have_store(&self, daemon: &Daemon) -> bool {
        let data = self.data(daemon);
        let is_absent = |name: &str| data.join(name).symlink_metadata().is_err_and(|e| e.kind() == ErrorKind::NotFound);
        data.is_symlink() || !is_absent("store") || !is_absent("block")
    }

    /// Refuses a folder that has stores, but lacks a file that makes it a cluster's.
    pub(crate) fn check_complete(&self) -> Result<()> {
        if self.is_host() || !self.daemons().unwrap_or_default().iter().any(|daemon| self.may_have_store(daemon)) {
            return Ok(());
        }
        let remedies = [
            (self.conf_file(), "restore it, or see \"ceph.conf is lost\" in OPERATING.md".to_owned()),
            (self.layout_file(), format!("`echo {LAYOUT} > {}` restores it", self.layout_file().display())),
        ];
        match remedies.iter().find(|(file, _)| !file.exists()) {
            Some((file, remedy)) => {
                bail!("{self} has a cluster's data, but {} is missing: {remedy}; nothing was changed", file.display())
            }
            None => Ok(()),
        }
    }

    /// Whether the folder is empty or contains only what a failed `up` left behind: a lock file, and perhaps more.
    pub fn has_only_leftovers(&self) -> bool {
        let is_leftover = |name: &str| {
            let file = name.strip_suffix(".new").unwrap_or(name);
            // While a file is being written, `.new` replaces its extension.
            matches!(file, "run" | "log" | "crash" | "lock" | "ceph" | "ceph.conf" | "spirula")
                || matches!(file, "ceph.client.admin" | "ceph.client.admin.keyring")
                || name.parse().is_ok_and(|daemon| !self.may_have_store(&daemon))
        };
        let entries: Vec<_> = std::fs::read_dir(&self.root).into_iter().flatten().flatten().collect();
        entries.is_empty()
            || self.lock_file().exists() && entries.iter().all(|e| e.file_name().to_str().is_some_and(is_leftover))
    }

    /// Removes what a failed `up` left behind, and the folder itself if it is empty then.
    pub fn remove_leftovers(&self) {
        if self.is_host() || self.holds_cluster() || !self.has_only_leftovers() {
            return;
        }
        for entry in std::fs::read_dir(&self.root).into_iter().flatten().flatten() {
            let path = entry.path();
            let _ = if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
        }
        let _ = std::fs::remove_dir(&self.root);
    }

    /// # Errors
    /// If the file cannot be written.
    pub fn write_layout(&self) -> Result<()> {
        write_file(&self.layout_file(), &format!("{LAYOUT}\n"))
    }

    /// Corrects the absolute paths in `ceph.conf` after the folder was moved or copied. The rest of the file is kept.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn update_paths(&self) -> Result<()> {
        let conf = self.conf()?;
        let keyring = conf.get("client", "keyring").unwrap_or_default();
        let socket = conf.get("osd", "admin_socket").unwrap_or_default();
        // Somebody may have chosen other paths: only those that `up` wrote are changed.
        let Some(old) = keyring.strip_suffix("/ceph.client.admin.keyring") else { return Ok(()) };
        if old.is_empty() || socket != format!("{old}/run/$name.asok") || is_same(Path::new(old), &self.root) {
            return Ok(());
        }
        let path = self.conf_file();
        let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        write_file(&path, &replace_folder(&text, old, &self.root.display().to_string()))
    }

    /// # Errors
    /// If `ceph.conf` cannot be read; names the offending line.
    pub fn conf(&self) -> Result<Conf> {
        conf::read(&self.conf_file())
    }

    pub fn data(&self, daemon: &Daemon) -> PathBuf {
        self.root.join(self.layout.data(daemon))
    }

    /// A daemon's keyring; see [`crate::keyrings`].
    pub fn daemon_keyring(&self, daemon: &Daemon) -> PathBuf {
        self.data(daemon).join("keyring")
    }

    /// Admin sockets and PID files of the daemons.
    pub fn run(&self) -> PathBuf {
        self.root.join(self.layout.run())
    }

    pub fn pid_file(&self, daemon: &Daemon) -> PathBuf {
        self.run().join(format!("{}.pid", self.layout.stem(daemon)))
    }

    pub fn socket(&self, daemon: &Daemon) -> PathBuf {
        self.run().join(format!("{}.asok", self.layout.stem(daemon)))
    }

    pub fn logs(&self) -> PathBuf {
        self.root.join(self.layout.logs())
    }

    pub fn log_file(&self, daemon: &Daemon) -> PathBuf {
        self.logs().join(format!("{}.log", self.layout.stem(daemon)))
    }

    /// Creates a daemon's folder, which only its owner can read, unless it exists.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn make_data(&self, daemon: &Daemon) -> Result<PathBuf> {
        let data = self.data(daemon);
        let parent = data.parent().expect("a daemon's folder has a parent");
        let mut builder = std::fs::DirBuilder::new();
        let made =
            store::durable::create_dir_all(parent).and_then(|()| builder.recursive(true).mode(0o700).create(&data));
        let made = made.and_then(|()| store::durable::sync_parent(&data));
        made.with_context(|| format!("cannot create {}", data.display()))?;
        Ok(data)
    }

    /// All daemons in the folder, monitors first.
    ///
    /// # Errors
    /// If the folder cannot be listed.
    pub fn daemons(&self) -> Result<Vec<Daemon>> {
        let mut found = Vec::new();
        for of in self.layout.of_daemons() {
            let entries = match std::fs::read_dir(self.root.join(of)) {
                // A host may have only monitors, or only OSDs.
                Err(e) if self.is_host() && e.kind() == ErrorKind::NotFound => continue,
                entries => entries.with_context(|| format!("cannot list {self}"))?,
            };
            found.extend(entries.filter_map(|e| self.layout.daemon(of, e.ok()?.file_name().to_str()?)));
        }
        found.sort();
        Ok(found)
    }

    /// # Errors
    /// If there is no such daemon; lists those that exist.
    pub fn find(&self, daemon: &Daemon) -> Result<()> {
        let all = self.daemons()?;
        if !all.contains(daemon) {
            let names: Vec<String> = all.iter().map(ToString::to_string).collect();
            bail!("no {daemon} in {self}; it has {}", names.join(", "));
        }
        Ok(())
    }
}

impl fmt::Display for ClusterDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.display().fmt(f)
    }
}

/// Replaces the folder `old` with `new` in all paths that start with it.
fn replace_folder(text: &str, old: &str, new: &str) -> String {
    let below = format!("{old}/");
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(&below) {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        // `/x/a/b/` also contains `/a/b/`, but is another folder.
        let is_start = out.ends_with(|c: char| c.is_whitespace() || "=\"',:".contains(c)) || out.is_empty();
        out.push_str(if is_start { new } else { old });
        rest = &from[old.len()..];
    }
    out + rest
}

/// Whether two paths name the same file or folder, perhaps through links.
pub fn is_same(a: &Path, b: &Path) -> bool {
    let inode = |path: &Path| std::fs::metadata(path).map(|m| (m.dev(), m.ino())).ok();
    a == b || inode(a).is_some_and(|found| inode(b) == Some(found))
}

/// The folder of a cluster if the user names none.
pub(crate) fn default() -> PathBuf {
    PathBuf::from("./spirula-data")
}

pub(crate) fn into_root(dir: ClusterDir) -> PathBuf {
    dir.root
}

/// The folder that contains the file `CEPH_CONF`, if that is a Spirula cluster's.
pub fn of_ceph_conf() -> Option<PathBuf> {
    let conf = PathBuf::from(std::env::var_os("CEPH_CONF").filter(|v| !v.is_empty())?);
    of_conf(&conf).map(|dir| dir.root)
}

/// The cluster to which a configuration file belongs; the path may be a link.
pub fn of_conf(conf: &Path) -> Option<ClusterDir> {
    let folder = |file: &Path| {
        let file = std::path::absolute(file).ok()?;
        // That of a host is in `etc/ceph`.
        let mut roots = [1, 3].into_iter().filter_map(|up| ClusterDir::new(file.ancestors().nth(up)?).ok());
        roots.find(|dir| dir.holds_cluster() && is_same(&dir.conf_file(), &file))
    };
    folder(conf).or_else(|| folder(&conf.canonicalize().ok()?))
}

/// Writes a file atomically: after a crash, it has either the old content or the new one.
///
/// # Errors
/// Names the file that cannot be written.
pub fn write_file(path: &Path, text: &str) -> Result<()> {
    // On a full disk, a command that has nothing to change must go on: it may be about to start daemons.
    if std::fs::read(path).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    // Somebody may have put a key into it, and hidden it from others.
    write_with_mode(path, text, path.metadata().map_or(0o666, |old| old.mode() & 0o777))
}

/// The same for a file that only its owner can read.
///
/// # Errors
/// Names the file that cannot be written.
pub fn write_secret(path: &Path, text: &str) -> Result<()> {
    write_with_mode(path, text, 0o600)
}

/// The umask applies to `mode`.
fn write_with_mode(path: &Path, text: &str, mode: u32) -> Result<()> {
    let temporary = path.with_extension("new");
    let attempt = || -> std::io::Result<()> {
        // One that a crash left behind may have another mode.
        let _ = std::fs::remove_file(&temporary);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
        store::durable::inherit_owner(&file, path);
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        store::durable::rename(&temporary, path)
    };
    let written = attempt().inspect_err(|_| {
        let _ = std::fs::remove_file(&temporary);
    });
    written.with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_written_leaves_nothing_behind() {
        let folder = std::env::temp_dir().join(format!("spirula-write-{}", std::process::id()));
        std::fs::create_dir_all(folder.join("file/in the way")).expect("a temporary folder");
        let written = write_secret(&folder.join("file"), "secret");
        let left = std::fs::read_dir(&folder).map(Iterator::count).ok();
        let _ = std::fs::remove_dir_all(&folder);
        assert_eq!((written.is_ok(), left), (false, Some(1)));
    }

    #[test]
    fn a_file_that_is_as_it_should_be_needs_no_space() {
        let folder = std::env::temp_dir().join(format!("spirula-same-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("a temporary folder");
        let first = write_file(&folder.join("file"), "text");
        // As on a full disk, no other file can be written.
        std::fs::create_dir(folder.join("file.new")).expect("a temporary folder");
        let later = ["text", "other"].map(|text| write_file(&folder.join("file"), text).is_ok());
        let _ = std::fs::remove_dir_all(&folder);
        assert_eq!((first.is_ok(), later), (true, [true, false]));
    }

    #[test]
    fn a_private_file_stays_private() {
        let path = std::env::temp_dir().join(format!("spirula-private-{}", std::process::id()));
        write_secret(&path, "key").and_then(|()| write_file(&path, "key and more")).unwrap();
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn stores_are_never_leftovers() {
        let dir = ClusterDir::new(&std::env::temp_dir().join(format!("spirula-left-{}", std::process::id()))).unwrap();
        let store = dir.make_data(&Daemon::Osd(0)).unwrap().join("store");
        drop(crate::lock::take(&dir, "up").unwrap());
        std::fs::create_dir(&store).unwrap();
        dir.remove_leftovers();
        assert!(dir.check_complete().is_err());
        std::fs::remove_dir(&store).expect("it is kept");
        dir.remove_leftovers();
        assert!(!dir.root().exists());
    }

    #[test]
    fn only_paths_below_the_old_folder_move() {
        let conf = "[osd]\nadmin_socket = /a/b/run/$name.asok\nlog_file=/a/b/log/x # mine\nother = /x/a/b/c, /a/bb/c\n";
        let moved =
            "[osd]\nadmin_socket = /new/run/$name.asok\nlog_file=/new/log/x # mine\nother = /x/a/b/c, /a/bb/c\n";
        assert_eq!(replace_folder(conf, "/a/b", "/new"), moved);
    }
}
