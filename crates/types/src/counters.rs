//! Performance counters: what each one is, and the answers of `perf schema`, `counter dump` and `counter schema`.
//!
//! The table (`data/counters.tsv`) has the names, types and descriptions of release 16.2.15, because exporters and
//! dashboards rely on them. Daemons leave out what they do not count.

use std::sync::LazyLock;

use sorted::SortedMap;

use crate::dump::Dump;

/// Bits of a counter's type (Ceph: `perfcounter_type_d`).
pub mod kind {
    /// A duration: seconds in answers, nanoseconds in reports to the manager.
    pub const TIME: u8 = 1;
    pub const U64: u8 = 2;
    /// A pair of a sum and a count.
    pub const AVERAGE: u8 = 4;
    /// It only increases.
    pub const COUNTER: u8 = 8;
}

/// What is known of a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CounterDef {
    pub kind: u8,
    /// The manager asks only for counters from a certain priority on.
    pub priority: u8,
    pub is_bytes: bool,
    pub nick: &'static str,
    pub description: &'static str,
}

static TABLE: LazyLock<SortedMap<&'static str, CounterDef>> = LazyLock::new(|| {
    include_str!("../data/counters.tsv").lines().filter(|l| !l.starts_with('#')).filter_map(parse).collect()
});

fn parse(line: &'static str) -> Option<(&'static str, CounterDef)> {
    let mut fields = line.split('\t');
    let path = fields.next()?;
    let def = CounterDef {
        kind: fields.next()?.parse().ok()?,
        priority: fields.next()?.parse().ok()?,
        is_bytes: fields.next()? == "bytes",
        nick: fields.next()?,
        description: fields.next()?,
    };
    Some((path, def))
}

/// `path` is the logger's name, a dot, and the counter's name.
pub fn find(path: &str) -> Option<&'static CounterDef> {
    TABLE.get(path)
}

impl CounterDef {
    fn schema(&self) -> Dump {
        let metric = if self.kind & kind::COUNTER != 0 { "counter" } else { "gauge" };
        let value = match (self.kind & kind::TIME != 0, self.kind & kind::AVERAGE != 0) {
            (true, true) => "real-integer-pair",
            (true, false) => "real",
            (false, true) => "integer-integer-pair",
            (false, false) => "integer",
        };
        Dump::obj()
            .with("type", self.kind)
            .with("metric_type", metric)
            .with("value_type", value)
            .with("description", self.description)
            .with("nick", self.nick)
            .with("priority", self.priority)
            .with("units", if self.is_bytes { "bytes" } else { "none" })
    }
}

/// A counter's value as the manager gets it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Value {
    /// The number, or a duration in nanoseconds; of a pair, the sum.
    pub sum: u64,
    /// 0 unless it is a pair.
    pub count: u64,
}

/// The counters in a tree as `perf dump` prints it: path, definition and value. Unknown ones are left out.
pub fn values(tree: &Dump) -> impl Iterator<Item = (String, &'static CounterDef, Value)> {
    let loggers = tree.fields().iter();
    let counters = loggers.flat_map(|(logger, of)| of.fields().iter().map(move |(name, value)| (logger, name, value)));
    counters.filter_map(|(logger, name, value)| {
        let path = format!("{logger}.{name}");
        let def = find(&path)?;
        let number = |value: &Dump| match value {
            // A busy OSD's sum of latencies can exceed 64 bits within a year. It wraps, which looks like a reset.
            Dump::Float(secs) => (secs.max(0.0) * 1e9) as u128 as u64,
            Dump::Int(n) => u64::try_from(*n).unwrap_or(0),
            Dump::UInt(n) => *n,
            _ => 0,
        };
        let value = match (value.get("sum"), value.get("avgcount")) {
            (Some(sum), Some(count)) => Value { sum: number(sum), count: number(count) },
            _ => Value { sum: number(value), count: 0 },
        };
        Some((path, def, value))
    })
}

/// The answer of `perf schema` to a tree as `perf dump` prints it.
pub fn schema(tree: &Dump) -> Dump {
    let of = |logger: &str, counters: &Dump| {
        let known = counters.fields().iter().filter_map(|(name, _)| {
            let def = find(&format!("{logger}.{name}"))?;
            Some((name.clone(), def.schema()))
        });
        Dump::Object(known.collect())
    };
    Dump::Object(tree.fields().iter().map(|(logger, counters)| (logger.clone(), of(logger, counters))).collect())
}

/// The answer of `counter dump` or `counter schema`, made of that of `perf dump` or `perf schema`: since release 18,
/// counters have labels, and there can be several of a name. Ours have none.
pub fn labeled(tree: Dump) -> Dump {
    let Dump::Object(loggers) = tree else { return Dump::obj() };
    let one = |counters| Dump::arr("item", [Dump::obj().with("labels", Dump::obj()).with("counters", counters)]);
    Dump::Object(loggers.into_iter().map(|(logger, counters)| (logger, one(counters))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree() -> Dump {
        let latency = Dump::obj().with("avgcount", 3u8).with("sum", 0.5).with("avgtime", 0.17);
        Dump::obj().with("osd", Dump::obj().with("op", 7u8).with("op_latency", latency).with("unknown", 1u8))
    }

    #[test]
    fn a_sum_of_centuries_still_grows() {
        let sum = |secs: f64| {
            let latency = Dump::obj().with("avgcount", 3u8).with("sum", secs);
            values(&Dump::obj().with("osd", Dump::obj().with("op_latency", latency))).next().unwrap().2.sum
        };
        assert!(sum(2e10 + 1.0) > sum(2e10));
    }

    #[test]
    fn a_counter_is_described_as_by_ceph() {
        let schema = schema(&tree());
        let op = r#"{"type":10,"metric_type":"counter","value_type":"integer","description":"Client operations","nick":"ops","priority":10,"units":"none"}"#;
        assert_eq!(schema.get("osd").and_then(|osd| osd.get("op")).map(Dump::to_json).as_deref(), Some(op));
        assert!(labeled(schema).to_json().starts_with(r#"{"osd":[{"labels":{},"counters":{"op":{"type":10"#));
    }

    #[test]
    fn durations_are_reported_in_nanoseconds() {
        let values: Vec<_> = values(&tree()).map(|(path, _, value)| (path, value)).collect();
        let expected =
            [("osd.op", Value { sum: 7, count: 0 }), ("osd.op_latency", Value { sum: 500_000_000, count: 3 })];
        assert_eq!(values, expected.map(|(path, value)| (path.to_owned(), value)));
    }
}
