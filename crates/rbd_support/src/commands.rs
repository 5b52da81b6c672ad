//! Commands on their way to a worker. None delays another: each may have to wait for a PG.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mgr::{ImageLoad, Places, Progress, Reply};
use serde_json::Value;

use crate::worker::{self, Worker};

/// How long a command waits until tasks and schedules have been read. This can take longer while a pool is down.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How many commands may wait or run. Each one that runs has a thread, even after its client has given up.
pub const PENDING_MAX: usize = 256;

type Answer = Arc<dyn Fn(u64, Reply) + Send + Sync>;

pub struct Command {
    pub id: u64,
    pub cmd: Value,
    pub loads: Vec<ImageLoad>,
    pub places: Places,
}

pub struct Commands {
    /// The thread of each running command has a clone.
    answer: Answer,
    /// With their deadlines.
    waiting: VecDeque<(Instant, Command)>,
}

impl Commands {
    pub fn new(answer: Answer) -> Self {
        Self { answer, waiting: VecDeque::new() }
    }

    /// Answers `progress …` at once. Other commands wait for [`Self::run_waiting`].
    pub fn add(&mut self, command: Command, recoveries: Vec<Progress>, worker: Option<&Arc<Worker>>) {
        let running = Arc::strong_count(&self.answer) - 1;
        if worker::is_progress(&command.cmd) {
            let reply = match worker {
                Some(worker) => worker.progress(&command.cmd, recoveries),
                None => mgr::progress_text(&recoveries),
            };
            (self.answer)(command.id, reply);
        } else if running + self.waiting.len() >= PENDING_MAX {
            self.refuse(command.id);
        } else {
            self.waiting.push_back((Instant::now() + TIMEOUT, command));
        }
    }

    pub fn is_any_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn run_waiting(&mut self, worker: &Arc<Worker>) {
        while let Some((_, Command { id, cmd, loads, places })) = self.waiting.pop_front() {
            let (worker, answer) = (worker.clone(), self.answer.clone());
            let run = move || answer(id, worker.command(&cmd, loads, &places).unwrap_or_else(Reply::from));
            if std::thread::Builder::new().name("image-command".to_owned()).spawn(run).is_err() {
                self.refuse(id);
            }
        }
    }

    pub fn refuse_waiting(&mut self) {
        self.refuse_overdue(Instant::now() + TIMEOUT);
    }

    pub fn refuse_overdue(&mut self, now: Instant) {
        while let Some((_, command)) = self.waiting.pop_front_if(|(deadline, _)| *deadline <= now) {
            self.refuse(command.id);
        }
    }

    fn refuse(&self, id: u64) {
        (self.answer)(id, worker::not_ready().into());
    }
}
