//! Which questions a cluster is asked: first a few commands about all of it, then more about the parts with problems.
//! Ceph has the same commands, so that this works with its clusters too.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use sorted::SortedSet;
use types::{OsdId, PgId};

use crate::answers::Answers;
use crate::facts::{Facts, PgFacts};

/// Whom a question is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum To {
    Mon,
    Mgr,
    Osd(OsdId),
    /// The primary of a PG.
    Pg(PgId),
    /// What the last scrub of a PG found (`rados list-inconsistent-obj`).
    Scrub(PgId),
    /// The same for snapshots (`rados list-inconsistent-snapset`).
    ScrubSnaps(PgId),
    /// This machine: which of the cluster's daemons are running on it: `true`, `false`, `"suspended PID"`, or `"silent"` if
    /// it does not react.
    LocalProcesses,
    /// This machine: what commands need to find the cluster ([`crate::Place`]), and the errors with which its logs end.
    Place,
}

/// A command in JSON, and whom it is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// As a person would type it; also the name of the answer.
    pub name: String,
    pub to: To,
    pub json: Value,
}

impl Question {
    fn new(name: &str, to: To, json: Value) -> Self {
        Self { name: name.to_owned(), to, json }
    }
}

/// A connection to a cluster.
pub trait Asker {
    /// The answer in JSON (plain text as a JSON string), or in a few words why there is none.
    fn ask(&mut self, question: &Question) -> Result<Value, String>;

    /// See [`Answers::pgs`].
    fn pgs(&mut self) -> Option<Arc<BTreeMap<PgId, PgFacts>>> {
        None
    }
}

/// The maximum number of PGs that are asked for details: those in the same state have the same cause.
const PGS_MAX: usize = 12;

/// Asks everything that is needed to explain a part of a cluster, or all of it.
pub fn gather(asker: &mut dyn Asker, target: Option<&str>) -> Answers {
    let mut answers = Answers { pgs: asker.pgs(), ..Answers::default() };
    let mut ask = |answers: &mut Answers, q: Question| {
        match asker.ask(&q) {
            Ok(v) => answers.got.insert(q.name, v).map(|_| ()),
            Err(why) => answers.failed.insert(q.name, why).map(|_| ()),
        };
    };
    for q in general_questions() {
        ask(&mut answers, q);
    }
    let facts = Facts::decode(&answers);
    for q in detail_questions(&facts, target) {
        ask(&mut answers, q);
    }
    answers
}

fn general_questions() -> Vec<Question> {
    let mon = |prefix: &str| Question::new(prefix, To::Mon, json!({"prefix": prefix, "format": "json"}));
    let option = |who: &str, key: &str| {
        let json = json!({"prefix": "config get", "who": who, "key": key});
        Question::new(&format!("config get {who} {key}"), To::Mon, json)
    };
    vec![
        Question::new("health detail", To::Mon, json!({"prefix": "health", "detail": "detail", "format": "json"})),
        mon("status"),
        mon("mon dump"),
        mon("osd dump"),
        mon("osd crush dump"),
        mon("osd metadata"),
        mon("versions"),
        Question::new("pg dump", To::Mgr, json!({"prefix": "pg dump", "dumpcontents": ["all"], "format": "json"})),
        Question::new(
            "log last",
            To::Mon,
            json!({"prefix": "log last", "num": 300, "level": "info", "channel": "cluster", "format": "json"}),
        ),
        // Health updates soon push them out of the log's last lines.
        Question::new(
            "log errors",
            To::Mon,
            json!({"prefix": "log last", "num": 100, "level": "error", "channel": "cluster", "format": "json"}),
        ),
        Question::new("net test", To::Mon, json!({"prefix": "config-key dump", "key": "spirula/net-test"})),
        option("mon", "mon_osd_down_out_interval"),
        option("mon", "mon_osd_min_in_ratio"),
        Question::new("processes", To::LocalProcesses, Value::Null),
        Question::new("place", To::Place, Value::Null),
    ]
}

/// Questions about PGs whose statistics do not explain their state, and about OSDs with slow operations.
fn detail_questions(f: &Facts, target: Option<&str>) -> Vec<Question> {
    let target: Option<PgId> = target.and_then(|t| t.parse().ok());
    let mut all = Vec::new();
    let mut pgs = |wanted: &dyn Fn(&PgFacts) -> bool, make: &dyn Fn(PgId) -> Question| {
        let ids = f.pgs.iter().filter(|(_, pg)| wanted(pg)).map(|(id, _)| *id);
        // The target comes first, so that the limit does not exclude it.
        let (mut asked, rest): (Vec<PgId>, Vec<PgId>) = ids.partition(|id| Some(*id) == target);
        asked.extend(rest);
        all.extend(asked.into_iter().take(PGS_MAX).map(make));
    };
    let has_primary = |pg: &PgFacts| pg.acting_primary >= 0 && f.is_up(pg.acting_primary);
    pgs(&|pg| has_primary(pg) && (!pg.is("active") || pg.unfound > 0), &|id| {
        Question::new(
            &format!("pg {id} query"),
            To::Pg(id),
            json!({"prefix": "pg", "pgid": id.to_string(), "cmd": "query", "format": "json"}),
        )
    });
    pgs(&|pg| has_primary(pg) && pg.unfound > 0, &|id| {
        Question::new(
            &format!("pg {id} list_unfound"),
            To::Pg(id),
            json!({"prefix": "pg", "pgid": id.to_string(), "cmd": "list_unfound", "format": "json"}),
        )
    });
    pgs(&|pg| has_primary(pg) && pg.is("inconsistent"), &|id| {
        Question::new(&format!("list-inconsistent-obj {id}"), To::Scrub(id), Value::Null)
    });
    pgs(&|pg| has_primary(pg) && pg.is("inconsistent"), &|id| {
        Question::new(&format!("list-inconsistent-snapset {id}"), To::ScrubSnaps(id), Value::Null)
    });
    let slow: SortedSet<OsdId> = f.osds_named_by("SLOW_OPS");
    let up = slow.into_iter().filter(|osd| f.is_up(*osd));
    // Spirula's OSDs say where the time went; from Ceph's it must be concluded from events.
    let verb = if f.spirula { "explain_slow_ops" } else { "dump_blocked_ops" };
    all.extend(up.take(PGS_MAX).map(|osd| {
        let json = json!({"prefix": verb, "format": "json"});
        Question::new(&format!("tell osd.{osd} {verb}"), To::Osd(osd), json)
    }));
    all
}
