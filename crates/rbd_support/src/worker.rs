//! Runs the tasks and schedules of the cluster while its manager is active.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use denc::{ByteStr, to_bytes};
use mgr::{ImageLoad, Places, Progress, Reply};
use rbd::migration::{Migration, Side, state};
use rbd::stranded::{Remedy, Search};
use rbd::{Cluster, Errno, Image, Keep, Pool, Writer};
use serde_json::{Value, json};
use sorted::SortedMap;
use types::errno::{EAGAIN, EBLOCKLISTED, EBUSY, ECANCELED, EINVAL, ENOENT, EOPNOTSUPP, EUCLEAN};
use types::{PoolId, UTime};

use crate::clock::{self, Clock};
use crate::failure::{Failure, Result};
use crate::level::Target;
use crate::load::{self, Names};
use crate::objects::{self, image_pools};
use crate::schedules::{Kind, Schedules};
use crate::spec::ImageSpec;
use crate::task::{Action, Refs, Task, Tasks};
use crate::{progress, python, stranded};

const TASKS: &str = "rbd_task";
/// Time between reading schedules and pools, which others may change, too.
const REFRESH: Duration = Duration::from_secs(60);
/// How many mirror snapshots are taken at a time: an image may have to wait for a client (Ceph:
/// `max_concurrent_snap_create`).
const MIRROR_SNAPS_MAX: usize = 10;
/// Delay after an error.
const RETRY: Duration = Duration::from_secs(5);

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Wakes a thread when it has something to do.
#[derive(Default)]
struct Signal {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl Signal {
    fn set(&self) {
        *locked(&self.is_set) = true;
        self.changed.notify_all();
    }

    fn wait(&self, timeout: Duration) {
        let is_set = locked(&self.is_set);
        let waited = self.changed.wait_timeout_while(is_set, timeout, |is_set| !*is_set);
        *waited.unwrap_or_else(PoisonError::into_inner).0 = false;
    }
}

/// What a schedule does when it is due.
type Job = fn(&Worker, &Target) -> std::result::Result<(), Errno>;

/// Schedules, and the signal for the thread that runs them.
struct Scheduled {
    schedules: Mutex<Schedules>,
    changed: Signal,
}

pub struct Worker {
    cluster: Arc<dyn Cluster>,
    pub clock: Clock,
    is_stopped: AtomicBool,
    needs_client: AtomicBool,
    /// Since when the search for stranded images has been reading the list of pools.
    reading_since: Mutex<Option<Instant>>,
    tasks: Mutex<Tasks>,
    /// Held while a new task is stored.
    storing: Mutex<()>,
    new_task: Signal,
    trash: Scheduled,
    mirrors: Scheduled,
    /// Images of which it was reported that their journal prevents mirror snapshots.
    awaiting_replay: Mutex<BTreeSet<Target>>,
    stopped: Signal,
    names: Mutex<Names>,
}

impl Worker {
    /// Reads tasks and schedules. They run after [`Self::start`].
    ///
    /// # Errors
    /// If they cannot be read.
    pub fn load(cluster: Arc<dyn Cluster>, clock: Clock) -> std::result::Result<Self, Errno> {
        let scheduled = |kind| -> std::result::Result<Scheduled, Errno> {
            let mut schedules = Schedules::new(kind, clock);
            schedules.refresh(&cluster, clock::now())?;
            Ok(Scheduled { schedules: Mutex::new(schedules), changed: Signal::default() })
        };
        let (trash, mirrors) = (scheduled(Kind::TrashPurge)?, scheduled(Kind::MirrorSnapshot)?);
        let tasks = Mutex::new(stored_tasks(&cluster)?);
        Ok(Self {
            cluster,
            clock,
            is_stopped: AtomicBool::new(false),
            needs_client: AtomicBool::new(false),
            reading_since: Mutex::default(),
            tasks,
            storing: Mutex::default(),
            new_task: Signal::default(),
            trash,
            mirrors,
            awaiting_replay: Mutex::default(),
            stopped: Signal::default(),
            names: Mutex::default(),
        })
    }

    /// Starts a thread for each kind of work.
    pub fn start(self: &Arc<Self>) {
        let run = |name: &str, work: fn(&Self)| {
            let worker = self.clone();
            let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || work(&worker));
            if let Err(why) = spawned {
                tracing::error!("cannot start the thread {name}: {why}");
            }
        };
        run("image-tasks", Self::run_tasks);
        run("trash-purge", |worker| worker.run_schedules(&worker.trash, 1, Self::purge));
        run("mirror-snaps", |worker| worker.run_schedules(&worker.mirrors, MIRROR_SNAPS_MAX, Self::mirror));
        run("stranded-images", Self::rescue);
    }

    /// Another manager takes over. Running tasks stop at their next step.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let signals = [&self.new_task, &self.trash.changed, &self.mirrors.changed, &self.stopped];
        signals.into_iter().for_each(Signal::set);
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Whether our client is of no use any more, for instance because another one considered it dead, took over an image,
    /// and had it blocklisted. A worker with another client has to continue.
    pub fn needs_client(&self) -> bool {
        self.needs_client.load(Ordering::Relaxed)
    }

    /// Whether an OSD has not answered for longer than this.
    pub fn is_stuck(&self, patience: Duration) -> bool {
        locked(&self.reading_since).is_some_and(|since| since.elapsed() > patience)
    }

    /// Decides why an OSD does not answer. If another client gets an answer, something is wrong with ours, and it is replaced.
    /// Otherwise, a PG is down, and this waits as well.
    pub fn compare_with(&self, other: &Arc<dyn Cluster>, patience: Duration) {
        if image_pools_with_namespaces(other).is_ok() && self.is_stuck(patience) {
            self.needs_client.store(true, Ordering::Relaxed);
        }
    }

    #[cfg(test)]
    pub fn add_task(&self, task: Task) {
        locked(&self.tasks).load(task);
    }

    // --- commands

    /// Runs a command.
    ///
    /// # Errors
    /// Those of Ceph's module.
    pub fn command(&self, cmd: &Value, loads: Vec<ImageLoad>, places: &Places) -> Result<Reply> {
        self.output(cmd, loads, places).map(|text| Reply { data: text.into(), ..Reply::default() })
    }

    /// Runs `progress …`. `recoveries` is what the manager itself has to show.
    pub fn progress(&self, cmd: &Value, recoveries: Vec<Progress>) -> Reply {
        let prefix = cmd["prefix"].as_str().unwrap_or_default();
        progress::answer(&mut locked(&self.tasks), clock::now(), prefix, recoveries)
    }

    fn output(&self, cmd: &Value, loads: Vec<ImageLoad>, places: &Places) -> Result<String> {
        let text = |name: &str| cmd[name].as_str().unwrap_or_default();
        let prefix = text("prefix");
        let now = clock::now();
        if let Some(what) = prefix.strip_prefix("rbd perf image ") {
            let query = (what, text("pool_spec"), text("sort_by"));
            return load::answer(&self.cluster, &mut locked(&self.names), now, query, loads);
        }
        let kinds = [("rbd trash purge schedule ", &self.trash), ("rbd mirror snapshot schedule ", &self.mirrors)];
        for (start, scheduled) in kinds {
            if let Some(verb) = prefix.strip_prefix(start) {
                let (interval, start) = (cmd["interval"].as_str(), cmd["start_time"].as_str());
                let mut schedules = locked(&scheduled.schedules);
                let answer = schedules.command(&self.cluster, now, verb, text("level_spec"), interval, start);
                scheduled.changed.set();
                return answer;
            }
        }
        match prefix.strip_prefix("rbd task ") {
            Some("list") => self.list_tasks(text("task_id"), places),
            Some("cancel") => self.cancel(text("task_id"), places),
            Some("add flatten") => self.add_flatten(text("image_spec")),
            Some("add remove") => self.add_remove(text("image_spec")),
            Some("add trash remove") => self.add_trash_remove(text("image_id_spec")),
            Some("add migration execute") => self.add_migration(text("image_spec"), Action::MigrationExecute),
            Some("add migration commit") => self.add_migration(text("image_spec"), Action::MigrationCommit),
            Some("add migration abort") => self.add_migration(text("image_spec"), Action::MigrationAbort),
            _ => Err(Failure::invalid(format!("No handler found for '{prefix}'"))),
        }
    }

    fn list_tasks(&self, id: &str, places: &Places) -> Result<String> {
        let mut tasks = locked(&self.tasks);
        if id.is_empty() {
            let shown = tasks.open.values().filter(|task| task.refs.is_in(places));
            let shown: Vec<Value> = shown.map(|task| task.to_json(self.clock)).collect();
            return Ok(python::pretty(&Value::Array(shown)));
        }
        let task = tasks.by_id(id).filter(|task| task.refs.is_in(places));
        let task = task.ok_or_else(|| Failure::missing(format!("No such task {id}")))?;
        Ok(python::pretty(&task.to_json(self.clock)))
    }

    fn cancel(&self, id: &str, places: &Places) -> Result<String> {
        let task = {
            let mut tasks = locked(&self.tasks);
            let task = tasks.by_id(id).filter(|task| task.refs.is_in(places));
            let task = task.ok_or_else(|| Failure::missing(format!("No such task {id}")))?;
            task.canceled = true;
            task.clone()
        };
        // If this fails, the task stays in the list: the next manager would run it.
        self.remove_stored(&task).map_err(|errno| Failure::rados(errno, "cannot remove the task"))?;
        if task.progress.is_none() {
            locked(&self.tasks).finish(clock::now(), task.sequence, None);
        }
        Ok(String::new())
    }

    fn add_flatten(&self, spec: &str) -> Result<String> {
        self.add(spec, Action::Flatten, |header, spec| match header.parent {
            Some(_) => Ok(format!("Flattening image {spec}")),
            None => Err(Failure::rbd(ENOENT, &format!("Image {spec} does not have a parent"))),
        })
    }

    fn add_remove(&self, spec: &str) -> Result<String> {
        self.add(spec, Action::Remove, |header, spec| match !header.snaps.is_empty() {
            false => Ok(format!("Removing image {spec}")),
            true => Err(Failure::rbd(EBUSY, &format!("Image {spec} has snapshots"))),
        })
    }

    /// `check` returns the task's description, or why the image does not allow it.
    fn add(
        &self,
        spec: &str,
        action: Action,
        check: impl FnOnce(&rbd::Header, &ImageSpec) -> Result<String>,
    ) -> Result<String> {
        let spec = ImageSpec::parse(spec)?;
        let pool = spec.open(&self.cluster)?;
        let image = match Image::open(&pool, &spec.image) {
            Ok(image) => Some(image),
            Err(ENOENT) => None,
            Err(errno) => return Err(Failure::rbd(errno, &format!("error opening image {spec}"))),
        };
        let id = image.as_ref().map(|image| image.id.clone());
        let refs =
            Refs { action, pool: spec.pool.clone(), nspace: spec.nspace.clone(), image: Some(spec.image.clone()), id };
        if let Some(task) = self.find_task(&refs) {
            return Ok(task);
        }
        let missing = || Failure::rbd(ENOENT, &format!("Image {spec} does not exist"));
        let header = image
            .ok_or_else(missing)?
            .header()
            .map_err(|errno| Failure::rbd(errno, "error reading the image header"))?;
        let message = check(&header, &spec)?;
        if let Some(id) = &refs.id {
            let unreadable = |errno: Errno| Failure::rbd(errno, "error reading the image's mirroring");
            if rbd::mirror::uses_journal(&pool, id, &header).map_err(unreadable)? {
                return Err(only_rbd(&spec, action, "it is mirrored with a journal"));
            }
            if matches!(action, Action::Remove) && rbd::mirror::has_snapshot_mode(&pool, id).map_err(unreadable)? {
                return Err(only_rbd(&spec, action, "it is mirrored"));
            }
        }
        self.store(&pool, message, refs)
    }

    fn add_trash_remove(&self, spec: &str) -> Result<String> {
        let spec = ImageSpec::parse(spec)?;
        let (pool_name, nspace, id) = (spec.pool.clone(), spec.nspace.clone(), Some(spec.image.clone()));
        let refs = Refs { action: Action::TrashRemove, pool: pool_name, nspace, image: None, id };
        let existing = self.find_task(&refs);
        let pool = spec.open(&self.cluster)?;
        if let Some(task) = existing {
            return Ok(task);
        }
        let key = to_bytes(&ByteStr::from(&spec.image[..]), 0);
        objects::run(&pool, objects::object(&pool, "rbd_trash").call("rbd", "trash_get", &key, false))
            .map_err(|errno| Failure::rbd(errno, "error retrieving image from trash"))?;
        self.store(&pool, format!("Removing image {spec} from trash"), refs)
    }

    fn add_migration(&self, spec: &str, action: Action) -> Result<String> {
        let spec = ImageSpec::parse(spec)?;
        let pool = spec.open(&self.cluster)?;
        let migration = match Migration::find(&pool, &spec.image) {
            Ok(migration) => Some(migration),
            Err(ENOENT | EINVAL) => None,
            Err(EOPNOTSUPP) => return Err(only_rbd(&spec, action, "its source is not an image of this cluster")),
            Err(errno) => return Err(Failure::rbd(errno, "error getting migration status")),
        };
        let (pool_name, nspace, image) = (spec.pool.clone(), spec.nspace.clone(), Some(spec.image.clone()));
        let id = migration.as_ref().map(|migration| migration.target.id.clone());
        let refs = Refs { action, pool: pool_name, nspace, image, id };
        if let Some(task) = self.find_task(&refs) {
            return Ok(task);
        }
        let invalid = |what: &str| Failure::rbd(EINVAL, &format!("Image {spec} {what}"));
        let migration = migration.ok_or_else(|| invalid("is not migrating"))?;
        let message = match (action, migration.state) {
            (Action::MigrationExecute, state::PREPARED | state::EXECUTING) => {
                format!("Migrating image {} to {}", self.shown(&migration.source)?, self.shown(&migration.target)?)
            }
            (Action::MigrationExecute, _) => return Err(invalid("is not in ready state")),
            (Action::MigrationCommit, state::EXECUTED) => format!("Committing image migration for {spec}"),
            (Action::MigrationCommit, _) => return Err(invalid("has not completed migration")),
            _ => format!("Aborting image migration for {spec}"),
        };
        let unsupported = migration.unsupported().map_err(|e| Failure::rbd(e, "error getting migration status"))?;
        if let Some(why) = unsupported {
            return Err(only_rbd(&spec, action, why));
        }
        self.store(&pool, message, refs)
    }

    /// `POOL/[NAMESPACE/]IMAGE`
    fn shown(&self, side: &Side) -> Result<ImageSpec> {
        let map = objects::map(&self.cluster).map_err(|errno| Failure::rados(errno, "no map"))?;
        let pool = map.pool_names.get(&side.pool.id).map_or_else(|| "<unknown>".to_owned(), ToString::to_string);
        Ok(ImageSpec { pool, nspace: side.pool.nspace.to_string(), image: side.name.clone() })
    }

    // --- tasks

    /// An existing task as JSON.
    fn find_task(&self, refs: &Refs) -> Option<String> {
        locked(&self.tasks).find(refs).map(|task| python::line(&task.to_json(self.clock)))
    }

    fn store(&self, pool: &Pool, message: String, refs: Refs) -> Result<String> {
        let _alone = locked(&self.storing);
        // Another manager would use the same sequence number.
        self.check_stopped().map_err(|_| not_ready())?;
        // Another client may have sent the same request meanwhile.
        if let Some(task) = self.find_task(&refs) {
            return Ok(task);
        }
        let sequence = locked(&self.tasks).next_sequence();
        let task = Task::new(sequence, self.uuid(), message, refs, pool.id);
        let text = python::line(&task.to_json(self.clock));
        objects::set_key(pool, TASKS, &task.key(), &text)
            .map_err(|errno| Failure::rados(errno, "error storing the task"))?;
        locked(&self.tasks).load(task);
        self.new_task.set();
        Ok(text)
    }

    /// A random UUID (version 4).
    fn uuid(&self) -> String {
        let [a, b, c, d] = std::array::from_fn(|_| self.cluster.random());
        let (b, c) = (b & 0xffff_0fff | 0x4000, c & 0x3fff_ffff | 0x8000_0000);
        format!("{a:08x}-{:04x}-{:04x}-{:04x}-{:04x}{d:08x}", b >> 16, b & 0xffff, c >> 16, c & 0xffff)
    }

    fn remove_stored(&self, task: &Task) -> std::result::Result<(), Errno> {
        match self.pool(task.pool, &task.refs.nspace) {
            Ok(pool) => objects::remove_keys(&pool, TASKS, [&task.key()[..]]),
            Err(ENOENT) => Ok(()),
            Err(errno) => Err(errno),
        }
    }

    fn run_tasks(&self) {
        while !self.is_stopped() {
            let now = clock::now();
            let due = locked(&self.tasks).open.values().find(|task| task.is_due(now)).map(|task| task.sequence);
            match due {
                Some(sequence) => self.execute(sequence),
                None => self.new_task.wait(RETRY),
            }
        }
    }

    fn execute(&self, sequence: u64) {
        let task = {
            let mut tasks = locked(&self.tasks);
            let Some(task) = tasks.open.get_mut(&sequence).filter(|task| !task.canceled) else { return };
            task.progress = Some(0.0);
            task.started_at.get_or_insert_with(clock::now);
            task.clone()
        };
        let progress = |done: u64, all: u64| {
            let mut tasks = locked(&self.tasks);
            match tasks.open.get_mut(&sequence) {
                Some(task) if !task.canceled && !self.is_stopped() => {
                    task.progress = Some(done as f64 / all.max(1) as f64);
                    Ok(())
                }
                _ => Err(ECANCELED),
            }
        };
        let result = self.run_task(&task, &progress);
        if self.is_stopped() {
            return;
        }
        let now = clock::now();
        let is_canceled = match (locked(&self.tasks).open.get_mut(&sequence).filter(|task| !task.canceled), result) {
            (Some(task), Err(errno)) if !task.refs.action.is_hopeless(errno) => {
                let why = Failure::rbd(errno, task.refs.action.failure()).text;
                tracing::info!("{}: {why}", task.message);
                return task.end_attempt(now, Some(why));
            }
            (open, _) => open.is_none(),
        };
        if let Err(errno) = self.remove_stored(&task) {
            tracing::warn!(
                "{}: finished, but the task cannot be removed: {}",
                task.message,
                types::errno::message(errno)
            );
        }
        let failure = result.err().map(|errno| task.refs.action.hopeless(errno).to_owned());
        if let Some(why) = failure.as_ref().filter(|_| !is_canceled) {
            tracing::warn!("{}: failed: {why}", task.message);
        }
        locked(&self.tasks).finish(now, sequence, failure);
    }

    fn run_task(&self, task: &Task, progress: rbd::Progress<'_>) -> std::result::Result<(), Errno> {
        // A task that needs space fails and is tried again later, so that those behind it can free some.
        let pool = self.pool(task.pool, &task.refs.nspace)?.to_free_space();
        let name = |name: &Option<String>| name.clone().ok_or(EINVAL);
        // Unlike Ceph, we leave an image alone that has got the name since the task was added.
        let is_other = |id: &str| task.refs.id.as_ref().is_some_and(|ours| ours != id);
        match task.refs.action {
            Action::Flatten => {
                let image = Writer::open(&pool, &name(&task.refs.image)?)?;
                if is_other(&image.id) { Err(ENOENT) } else { image.flatten(progress) }
            }
            Action::Remove => {
                let options = match self.cluster.call(rados::Request::Config) {
                    rados::Reply::Config(options) => options,
                    _ => SortedMap::new(),
                };
                let keep = Keep::configured(&pool, |name| options.get(name).map(String::as_str))?;
                let image = name(&task.refs.image)?;
                match &task.refs.id {
                    Some(id) => rbd::remove_if_same(&pool, &image, id, keep, progress),
                    None => rbd::remove_or_keep(&pool, &image, keep, progress),
                }
            }
            Action::TrashRemove => rbd::remove_from_trash(&pool, &name(&task.refs.id)?, clock::now(), progress),
            Action::MigrationExecute => {
                let migration = Migration::find(&pool, &name(&task.refs.image)?)?;
                match migration.state {
                    _ if is_other(&migration.target.id) => Err(EINVAL),
                    // The previous manager has finished this task.
                    state::EXECUTED => Ok(()),
                    _ => migration.execute(progress),
                }
            }
            Action::MigrationCommit => self.begun_migration(&pool, task)?.commit(progress),
            Action::MigrationAbort => self.begun_migration(&pool, task)?.abort(progress),
        }
    }

    /// The migration of a task that may have been interrupted when the target no longer referred to the source.
    fn begun_migration(&self, pool: &Pool, task: &Task) -> std::result::Result<Migration, Errno> {
        let (Some(name), Some(id)) = (&task.refs.image, &task.refs.id) else { return Err(EINVAL) };
        match Migration::find(pool, name) {
            Err(ENOENT | EINVAL) => {
                let pools = image_pools_with_namespaces(&self.cluster)?.into_iter().map(|(_, pool)| pool);
                Migration::find_interrupted(pools, id).map_err(|errno| if errno == ENOENT { EINVAL } else { errno })
            }
            // The name may belong to another migration by now.
            Ok(other) if other.target.id != *id => Err(EINVAL),
            found => found,
        }
    }

    // --- stranded images

    /// Treats images that killed clients have left behind.
    fn rescue(&self) {
        /// The more pools and namespaces there are, the rarer is the search: it takes a fiftieth of the time.
        const PAUSE: u32 = 50;
        let (started, mut search) = (Instant::now(), Search::default());
        while !self.is_stopped() {
            let now = started.elapsed();
            *locked(&self.reading_since) = Some(Instant::now());
            let pools = image_pools_with_namespaces(&self.cluster);
            *locked(&self.reading_since) = None;
            let pools = match pools {
                Err(EBLOCKLISTED) => return self.needs_client.store(true, Ordering::Relaxed),
                pools => pools.unwrap_or_default(),
            };
            let next = search.run(now, pools.into_iter().map(|(_, pool)| pool), |one| {
                self.check_stopped()?;
                let image = self.shown(&one.image).map_err(|failure| failure.errno)?;
                match one.remedy {
                    Remedy::Rename => {}
                    Remedy::Commit => self.continue_commit(&one.migration()?).map_err(|failure| failure.errno)?,
                    _ => one.treat()?,
                }
                let mirrors = rbd::mirror::is_by_image(&one.image.pool).unwrap_or(false);
                self.report(&stranded::message(one.remedy, &image, mirrors));
                Ok(())
            });
            self.stopped.wait(((started.elapsed() - now) * PAUSE).min(REFRESH).max(next));
        }
    }

    /// As a task, because removing a large source takes long.
    fn continue_commit(&self, migration: &Migration) -> Result<()> {
        let (action, target) = (Action::MigrationCommit, self.shown(&migration.target)?);
        let message = format!("Committing image migration for {target}");
        let id = Some(migration.target.id.clone());
        let refs = Refs { action, pool: target.pool, nspace: target.nspace, image: Some(target.image), id };
        match self.find_task(&refs) {
            Some(_) => Ok(()),
            None => self.store(&migration.target.pool, message, refs).map(drop),
        }
    }

    /// Writes a line to the cluster log.
    fn report(&self, text: &str) {
        tracing::warn!("{text}");
        if let Err(errno) = objects::mon_command(&self.cluster, &json!({"prefix": "log", "logtext": [text]})) {
            tracing::warn!("cannot write this to the cluster log: {}", types::errno::message(errno));
        }
    }

    // --- schedules

    /// Runs jobs when they are due, at most `jobs_max` at a time. One that is still running then is skipped.
    fn run_schedules(&self, scheduled: &Scheduled, jobs_max: usize, work: Job) {
        let mut refresh_at = UTime::from_duration(clock::now().to_duration() + REFRESH);
        let running = Mutex::new(BTreeSet::new());
        let run = |target: Target| {
            if let Err(errno) = work(self, &target) {
                let (pool, nspace, image) = &target;
                let why = types::errno::message(errno);
                tracing::warn!("scheduled job failed: pool {pool}, namespace '{nspace}', image '{image}': {why}");
            }
            locked(&running).remove(&target);
            scheduled.changed.set();
        };
        std::thread::scope(|scope| {
            while !self.is_stopped() {
                let now = clock::now();
                if now >= refresh_at {
                    let result = locked(&scheduled.schedules).refresh(&self.cluster, now);
                    let wait = if result.is_ok() { REFRESH } else { RETRY };
                    refresh_at = UTime::from_duration(now.to_duration() + wait);
                }
                if locked(&running).len() >= jobs_max {
                    scheduled.changed.wait(RETRY);
                    continue;
                }
                let due = locked(&scheduled.schedules).take_due(now);
                if let Some(target) = due {
                    if locked(&running).insert(target.clone()) {
                        scope.spawn(move || run(target));
                    }
                    continue;
                }
                let next = locked(&scheduled.schedules).next_due().map_or(refresh_at, |next| next.min(refresh_at));
                let left = next.to_duration().saturating_sub(now.to_duration());
                scheduled.changed.wait(left.max(Duration::from_millis(10)));
            }
        });
    }

    fn pool_name(&self, id: PoolId) -> std::result::Result<String, Errno> {
        Ok(objects::map(&self.cluster)?.pool_names.get(&id).ok_or(ENOENT)?.to_string())
    }

    fn pool(&self, id: PoolId, nspace: &str) -> std::result::Result<Pool, Errno> {
        Pool::open(self.cluster.clone(), &self.pool_name(id)?, nspace)
    }

    fn check_stopped(&self) -> std::result::Result<(), Errno> {
        if self.is_stopped() { Err(ECANCELED) } else { Ok(()) }
    }

    /// Removes the images from the trash whose deferment has ended.
    fn purge(&self, target: &Target) -> std::result::Result<(), Errno> {
        let pool = self.pool(target.0, &target.1)?;
        rbd::purge_trash(&pool, clock::now(), &|_, _| self.check_stopped(), |name, errno| {
            let why = types::errno::message(errno);
            tracing::warn!("image '{name}' stays in the trash of pool {}, namespace '{}': {why}", target.0, target.1);
        })
    }

    fn mirror(&self, target: &Target) -> std::result::Result<(), Errno> {
        let image = Writer::open_id(&self.pool(target.0, &target.1)?, &target.2)?;
        let taken = image.mirror_snapshot(&self.uuid()).map(drop);
        if taken.is_ok() {
            locked(&self.awaiting_replay).remove(target);
        } else if taken == Err(EUCLEAN) && locked(&self.awaiting_replay).insert(target.clone()) {
            let (pool, nspace) = (self.pool_name(target.0)?, target.1.clone());
            let spec = ImageSpec { pool, nspace, image: image.name.clone() };
            self.report(&format!(
                "image {spec} gets no mirror snapshots until its journal is replayed, since its last client did not close it. \
                 The next client that writes does that, and so does `rbd mirror image snapshot {spec}`"
            ));
        }
        taken
    }
}

/// The refusal of work that Ceph's `rbd` can do, but we cannot.
fn only_rbd(spec: &ImageSpec, action: Action, why: &str) -> Failure {
    let (verb, command) = match action.name().split_once(' ') {
        Some((_, step)) => ("migrate", format!("migration {step}")),
        None => (action.name(), action.name().to_owned()),
    };
    let text = format!("cannot {verb} image {spec}, because {why}: use 'rbd {command} {spec}'");
    match action {
        // After these words, ceph-csi does the work itself (`isCephMgrSupported`).
        Action::Flatten => Failure::invalid(format!("No handler found: the manager {text}")),
        _ => Failure { errno: EOPNOTSUPP, text: format!("The manager {text}") },
    }
}

/// All namespaces of the pools for images, with the names of the pools.
fn image_pools_with_namespaces(cluster: &Arc<dyn Cluster>) -> std::result::Result<Vec<(String, Pool)>, Errno> {
    let mut all = Vec::new();
    for name in image_pools(&*objects::map(cluster)?).into_values() {
        let pool = match Pool::open(cluster.clone(), &name, "") {
            Err(ENOENT) => continue,
            pool => pool?,
        };
        let others = objects::namespaces(&pool)?;
        all.extend(others.into_iter().map(|nspace| (name.clone(), pool.other(pool.id, nspace.into()))));
        all.push((name, pool));
    }
    Ok(all)
}

fn stored_tasks(cluster: &Arc<dyn Cluster>) -> std::result::Result<Tasks, Errno> {
    let mut tasks = Tasks::default();
    for (name, pool) in image_pools_with_namespaces(cluster)? {
        let stored: SortedMap<String, String> = objects::omap(&pool, TASKS)?;
        for (key, text) in stored {
            match Task::parse(&text, pool.id) {
                Some(task) => tasks.load(task),
                None => tracing::warn!("pool {name}: ignoring an unsupported task in {TASKS}, key {key}: {text}"),
            }
        }
    }
    Ok(tasks)
}

/// The error for commands before tasks and schedules have been read.
pub fn not_ready() -> Failure {
    Failure { errno: EAGAIN, text: "rbd_support module is not ready, try again".to_owned() }
}

/// Whether this is `progress`, `progress json` or `progress clear`.
pub fn is_progress(cmd: &Value) -> bool {
    cmd["prefix"].as_str().is_some_and(|prefix| prefix.starts_with("progress"))
}

/// Parses a command, which is JSON in one or more strings.
pub fn parse(cmd: &[String]) -> Value {
    // The manager has checked the JSON, but ignores what follows it.
    let first = serde_json::Deserializer::from_str(&cmd.concat()).into_iter::<Value>().next();
    first.and_then(std::result::Result::ok).unwrap_or_else(|| json!({}))
}
