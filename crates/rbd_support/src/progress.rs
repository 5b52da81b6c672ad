//! `ceph progress`: the tasks that have begun, and the last ones that ended (Ceph: the manager's module `progress`).

use std::collections::VecDeque;

use mgr::{Progress, Reply};
use serde_json::{Map, Value, json};
use types::UTime;

use crate::python;
use crate::task::{Task, Tasks};

/// The number of ended tasks that are shown.
const ENDED_MAX: usize = 50;

#[derive(Debug, Clone)]
struct Ended {
    task: Task,
    at: UTime,
    /// `None` if the task succeeded.
    failure: Option<String>,
}

/// The tasks that ended since this manager began.
#[derive(Debug, Default)]
pub struct History(VecDeque<Ended>);

impl History {
    pub fn add(&mut self, task: Task, at: UTime, failure: Option<String>) {
        self.0.push_back(Ended { task, at, failure });
        if self.0.len() > ENDED_MAX {
            self.0.pop_front();
        }
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}

fn secs(time: UTime) -> f64 {
    time.to_duration().as_secs_f64()
}

fn refs(task: &Task) -> Value {
    let mut refs = Map::from_iter([("origin".to_owned(), json!("rbd_support"))]);
    if let Value::Object(more) = task.refs.to_json() {
        refs.extend(more);
    }
    Value::Object(refs)
}

/// A begun task at some time.
fn progress(task: &Task, now: UTime, share: f64) -> Option<Progress> {
    let started_at = task.started_at?;
    let elapsed = now.to_duration().saturating_sub(started_at.to_duration());
    let remaining = || (elapsed.as_secs_f64() * (1.0 - share) / share) as u64;
    Some(Progress {
        id: task.id.clone(),
        message: task.message.clone(),
        started_at,
        elapsed,
        share,
        remaining_secs: (share > 0.0).then(remaining),
        finished_at: None,
    })
}

fn task_json(task: &Task, p: &Progress) -> Value {
    json!({
        "id": p.id, "message": p.message, "duration": p.duration(), "refs": refs(task), "progress": p.share,
        "started_at": secs(p.started_at), "time_remaining": p.remaining_secs,
    })
}

/// Runs `progress`, `progress json` or `progress clear`. The `recoveries` come first.
pub fn answer(tasks: &mut Tasks, now: UTime, prefix: &str, recoveries: Vec<Progress>) -> Reply {
    if prefix == "progress clear" {
        tasks.history.clear();
        return Reply::default();
    }
    let begun = tasks.open.values().filter_map(|task| Some((task, progress(task, now, task.progress.unwrap_or(0.0))?)));
    let mut begun: Vec<(&Task, Progress)> = begun.collect();
    let (recovering, recovered): (Vec<_>, Vec<_>) = recoveries.into_iter().partition(|r| r.finished_at.is_none());
    let ended = || tasks.history.0.iter();
    if prefix == "progress json" {
        let completed = ended().filter_map(|Ended { task, at, failure }| {
            let mut event = json!({
                "id": task.id, "message": task.message, "refs": refs(task), "started_at": secs(task.started_at?),
                "finished_at": secs(*at), "add_to_ceph_s:": false,
            });
            if let Some(why) = failure {
                event["failed"] = true.into();
                event["failure_message"] = why[..].into();
            }
            Some(event)
        });
        let json = |r: &Progress| serde_json::from_str(&r.dump().to_json()).unwrap_or(Value::Null);
        let events = recovering.iter().map(json).chain(begun.iter().map(|(task, p)| task_json(task, p)));
        let completed = recovered.iter().map(json).chain(completed);
        let all = json!({"events": events.collect::<Vec<_>>(), "completed": completed.collect::<Vec<_>>()});
        return Reply { data: python::pretty(&all).into(), ..Reply::default() };
    }
    begun.sort_by_key(|(_, p)| std::cmp::Reverse(p.started_at));
    let open = recovering.iter().chain(begun.iter().map(|(_, p)| p));
    let mut text: String = open.map(|p| p.text(4) + "\n").collect();
    let tasks = ended().filter_map(|Ended { task, failure, .. }| Some((failure.is_some(), progress(task, now, 1.0)?)));
    for (n, (has_failed, p)) in recovered.into_iter().map(|p| (false, p)).chain(tasks).enumerate() {
        let how = if has_failed { "Failed" } else { "Complete" };
        text += &format!("{}[{how}]: {}\n", if n == 0 { "\n" } else { "" }, p.text(4));
    }
    if text.is_empty() { mgr::progress_text(&[]) } else { Reply { data: text.into(), ..Reply::default() } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::tests::STORED;

    #[test]
    fn tasks_are_shown_as_in_ceph() {
        let at = |sec| UTime { sec, nsec: 0 };
        let mut tasks = Tasks::default();
        assert_eq!(answer(&mut tasks, at(9), "progress", Vec::new()).rs, "Nothing in progress");
        let mut task = Task::parse(STORED, 1).expect("a task");
        task.started_at = Some(at(100));
        task.progress = Some(0.25);
        tasks.load(task);
        let shown = answer(&mut tasks, at(110), "progress", Vec::new()).data;
        let bar = "[=======.....................]";
        assert_eq!(shown, format!("Removing image p/gone (10s)\n    {bar} (remaining: 30s)\n"));
        tasks.finish(at(120), 2, Some("Image does not exist".to_owned()));
        let shown = answer(&mut tasks, at(300), "progress", Vec::new()).data;
        let bar = "[============================]";
        assert_eq!(shown, format!("\n[Failed]: Removing image p/gone (3m)\n    {bar} \n"));
        let json = answer(&mut tasks, at(300), "progress json", Vec::new()).data;
        let json: Value = serde_json::from_slice(&json).expect("JSON");
        assert_eq!(json["completed"][0]["failure_message"], "Image does not exist");
        assert_eq!(json["completed"][0]["refs"]["origin"], "rbd_support");
    }
}
