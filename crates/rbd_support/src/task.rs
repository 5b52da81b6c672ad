//! Background tasks, which are stored in the object `rbd_task` of their pool.

use std::time::Duration;

use mgr::Places;
use serde_json::{Map, Value, json};
use types::errno::{EINVAL, ENOENT, EOPNOTSUPP};
use types::{PoolId, UTime};

use crate::clock::Clock;
use crate::progress::History;

/// The delay before the next attempt grows by `RETRY` with each failure, up to `RETRY_MAX`.
const RETRY: Duration = Duration::from_secs(30);
const RETRY_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Flatten,
    Remove,
    TrashRemove,
    MigrationExecute,
    MigrationCommit,
    MigrationAbort,
}

impl Action {
    const ALL: [Self; 6] = [
        Self::Flatten,
        Self::Remove,
        Self::TrashRemove,
        Self::MigrationExecute,
        Self::MigrationCommit,
        Self::MigrationAbort,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Flatten => "flatten",
            Self::Remove => "remove",
            Self::TrashRemove => "trash remove",
            Self::MigrationExecute => "migrate execute",
            Self::MigrationCommit => "migrate commit",
            Self::MigrationAbort => "migrate abort",
        }
    }

    /// What a failed attempt is called.
    pub const fn failure(self) -> &'static str {
        match self {
            Self::Flatten => "error flattening image",
            Self::Remove => "error removing image",
            Self::TrashRemove => "error deleting image from trash",
            // Ceph says this for all three.
            Self::MigrationExecute | Self::MigrationCommit | Self::MigrationAbort => "error aborting migration",
        }
    }

    /// Whether another attempt cannot succeed after this error.
    pub fn is_hopeless(self, errno: i32) -> bool {
        match errno {
            ENOENT | EOPNOTSUPP => true,
            EINVAL => !matches!(self, Self::Remove | Self::TrashRemove),
            _ => false,
        }
    }

    /// Why a task cannot succeed, if [`Self::is_hopeless`] says so.
    pub const fn hopeless(self, errno: i32) -> &'static str {
        match self {
            _ if errno == ENOENT => "Image does not exist",
            _ if errno == EOPNOTSUPP => "Image has features that only rbd supports",
            Self::Flatten => "Image does not have parent",
            Self::MigrationCommit => "Image is not migrating or migration not executed",
            _ => "Image is not migrating",
        }
    }

    fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|action| action.name() == name)
    }
}

/// What a task does, and to which image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refs {
    pub action: Action,
    pub pool: String,
    pub nspace: String,
    /// `None` for images in the trash.
    pub image: Option<String>,
    /// `None` if the image no longer exists.
    pub id: Option<String>,
}

impl Refs {
    /// Whether a client may know of the task.
    pub fn is_in(&self, places: &Places) -> bool {
        places.allow(&self.pool, &self.nspace)
    }

    /// Whether a task with `self` does what a client requests.
    fn matches(&self, request: &Self) -> bool {
        let id = if request.id.is_none() { None } else { self.id.clone() };
        Self { id, ..self.clone() } == *request
    }

    pub fn to_json(&self) -> Value {
        let mut refs = Map::new();
        let mut put = |key: &str, value: &str| refs.insert(key.to_owned(), value.into());
        put("action", self.action.name());
        put("pool_name", &self.pool);
        put("pool_namespace", &self.nspace);
        if let Some(image) = &self.image {
            put("image_name", image);
        }
        if let Some(id) = &self.id {
            put("image_id", id);
        }
        Value::Object(refs)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Task {
    pub sequence: u64,
    pub id: String,
    pub message: String,
    pub refs: Refs,
    /// The pool in which the task is stored. It may have got another name than the one in `refs`.
    pub pool: PoolId,
    retry_message: Option<String>,
    attempts: u32,
    retry_at: Option<UTime>,
    /// When this manager first ran the task.
    pub started_at: Option<UTime>,
    /// `Some` while the task runs.
    pub progress: Option<f64>,
    pub canceled: bool,
}

impl Task {
    pub fn new(sequence: u64, id: String, message: String, refs: Refs, pool: PoolId) -> Self {
        Self {
            sequence,
            id,
            message,
            refs,
            pool,
            retry_message: None,
            attempts: 0,
            retry_at: None,
            started_at: None,
            progress: None,
            canceled: false,
        }
    }

    /// The key in `rbd_task`.
    pub fn key(&self) -> String {
        format!("{:016X}", self.sequence)
    }

    /// `None` if the text is invalid, or the task is of a kind that Spirula does not support.
    pub fn parse(text: &str, pool: PoolId) -> Option<Self> {
        let value: Value = serde_json::from_str(text).ok()?;
        let text = |value: &Value, key: &str| value[key].as_str().map(str::to_owned);
        let refs = &value["refs"];
        let refs = Refs {
            action: Action::named(refs["action"].as_str()?)?,
            pool: text(refs, "pool_name")?,
            nspace: text(refs, "pool_namespace")?,
            image: text(refs, "image_name"),
            id: text(refs, "image_id"),
        };
        Some(Self::new(value["sequence"].as_u64()?, text(&value, "id")?, text(&value, "message")?, refs, pool))
    }

    pub fn to_json(&self, clock: Clock) -> Value {
        let mut value = json!({
            "sequence": self.sequence, "id": self.id, "message": self.message, "refs": self.refs.to_json(),
        });
        if let Some(why) = &self.retry_message {
            value["retry_message"] = why[..].into();
        }
        if self.attempts > 0 {
            value["retry_attempts"] = self.attempts.into();
        }
        if let Some(at) = self.retry_at {
            value["retry_time"] = clock.iso(at).into();
        }
        if let Some(progress) = self.progress {
            value["in_progress"] = true.into();
            value["progress"] = progress.into();
        }
        if self.canceled {
            value["canceled"] = true.into();
        }
        value
    }

    pub fn is_due(&self, now: UTime) -> bool {
        !self.canceled && self.retry_at.is_none_or(|at| at <= now)
    }

    /// Records the end of an attempt, with the error if there was one.
    pub fn end_attempt(&mut self, now: UTime, error: Option<String>) {
        self.progress = None;
        self.retry_message = error.or(self.retry_message.take());
        self.attempts += 1;
        self.retry_at = Some(UTime::from_duration(now.to_duration() + (RETRY * self.attempts).min(RETRY_MAX)));
    }
}

/// Finished tasks are kept for clients that repeat their request.
const DONE_MAX: usize = 50;

/// The tasks of the cluster.
#[derive(Debug, Default)]
pub struct Tasks {
    /// By sequence number.
    pub open: std::collections::BTreeMap<u64, Task>,
    done: std::collections::VecDeque<Task>,
    last_sequence: u64,
    pub history: History,
}

impl Tasks {
    pub fn load(&mut self, task: Task) {
        self.last_sequence = self.last_sequence.max(task.sequence);
        self.open.insert(task.sequence, task);
    }

    pub fn next_sequence(&mut self) -> u64 {
        self.last_sequence += 1;
        self.last_sequence
    }

    /// An open or recently finished task that does the same.
    pub fn find(&self, refs: &Refs) -> Option<&Task> {
        self.open.values().rev().chain(self.done.iter().rev()).find(|task| !task.canceled && task.refs.matches(refs))
    }

    pub fn by_id(&mut self, id: &str) -> Option<&mut Task> {
        self.open.values_mut().find(|task| task.id == id)
    }

    /// `failure`: why the task cannot succeed.
    pub fn finish(&mut self, now: UTime, sequence: u64, failure: Option<String>) {
        let Some(mut task) = self.open.remove(&sequence) else { return };
        let failure = if task.canceled { Some("Operation canceled".to_owned()) } else { failure };
        task.started_at = task.started_at.or(Some(now));
        self.history.add(task.clone(), now, failure.clone());
        task.end_attempt(now, None);
        if failure.is_none() {
            self.done.push_back(task);
            if self.done.len() > DONE_MAX {
                self.done.pop_front();
            }
        }
    }
}

#[cfg(test)]
pub mod tests {
    use types::errno::{EBUSY, ENOTEMPTY};

    use super::*;
    use crate::failure::Failure;
    use crate::python;

    /// Recorded with Ceph 16.2.15.
    pub const STORED: &str = r#"{"sequence": 2, "id": "87626532-0b86-4768-816c-33b13db4c5fb", "message": "Removing image p/gone", "refs": {"action": "remove", "pool_name": "p", "pool_namespace": "", "image_name": "gone", "image_id": "103b73b633"}}"#;
    const UTC: Clock = Clock { utc_offset: 0 };

    #[test]
    fn a_task_is_formatted_like_in_ceph() {
        let mut task = Task::parse(STORED, 1).expect("a task");
        assert_eq!(task.key(), "0000000000000002");
        assert_eq!(python::line(&task.to_json(UTC)), STORED);
        let now = UTime { sec: 1_797_841_436, nsec: 886_867_000 };
        task.end_attempt(now, Some("[errno 16] RBD image is busy (error removing image)".to_owned()));
        let more = r#", "retry_message": "[errno 16] RBD image is busy (error removing image)", "retry_attempts": 1, "retry_time": "2026-12-21T08:24:26.886867"}"#;
        assert_eq!(python::line(&task.to_json(UTC)), STORED[..STORED.len() - 1].to_owned() + more);
        assert!(!task.is_due(now) && task.is_due(UTime { sec: now.sec + 30, ..now }));
    }

    #[test]
    fn a_failed_attempt_is_described_like_in_ceph() {
        let why = |action: Action, errno| Failure::rbd(errno, action.failure()).text;
        assert_eq!(why(Action::Remove, EBUSY), "[errno 16] RBD image is busy (error removing image)");
        let of_trash = "[errno 39] RBD image has snapshots (error deleting image from trash)";
        assert_eq!(why(Action::TrashRemove, ENOTEMPTY), of_trash);
    }

    #[test]
    fn a_repeated_request_finds_its_task() {
        let mut tasks = Tasks::default();
        let task = Task::parse(STORED, 1).expect("a task");
        let refs = task.refs.clone();
        tasks.load(task);
        assert_eq!(tasks.next_sequence(), 3);
        let other_image = Refs { id: Some("other".to_owned()), ..refs.clone() };
        assert!(tasks.find(&refs).is_some() && tasks.find(&other_image).is_none());
        tasks.finish(UTime::ZERO, 2, None);
        // The image no longer exists when the client repeats its request.
        let refs = Refs { id: None, ..refs };
        assert!(tasks.open.is_empty() && tasks.find(&refs).is_some());
    }

    #[test]
    fn invalid_tasks_are_ignored() {
        for text in ["", "{}", r#"{"sequence": 1}"#, &STORED.replace("\"remove\"", "\"nonsense\"")] {
            assert_eq!(Task::parse(text, 1), None, "{text}");
        }
    }
}
