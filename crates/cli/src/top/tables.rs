//! Tables of what the cluster answered. Missing fields are empty: the answers differ a little between releases.

use explain::Facts;
use serde_json::Value;

/// What `top` can show below its header.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum View {
    #[default]
    Osds,
    Pools,
    Images,
    Clients,
    SlowOps,
    /// The whole explanation, which is text.
    Explain,
}

impl View {
    pub const ALL: [Self; 6] = [Self::Osds, Self::Pools, Self::Images, Self::Clients, Self::SlowOps, Self::Explain];

    pub fn title(self) -> &'static str {
        match self {
            Self::Osds => "OSDs",
            Self::Pools => "Pools",
            Self::Images => "Images",
            Self::Clients => "Clients",
            Self::SlowOps => "Slow ops",
            Self::Explain => "Explain",
        }
    }

    /// The most important first: those that do not fit are left out.
    pub fn columns(self) -> &'static [&'static str] {
        match self {
            Self::Osds => &["OSD", "STATE", "USED %", "PGS", "COMMIT ms", "APPLY ms", "SIZE", "HOST", "CLASS"],
            Self::Pools => &["POOL", "OBJECTS", "STORED", "USED %", "READ B/s", "WRITE B/s", "READ OPS", "WRITE OPS"],
            Self::Images => &["IMAGE", "READ B/s", "WRITE B/s", "READ OPS", "WRITE OPS", "READ ms", "WRITE ms"],
            Self::Clients => &["CLIENT", "USER", "HOST", "ADDRESS"],
            Self::SlowOps => &["OSD", "SECONDS", "WAITS FOR", "OPERATION"],
            Self::Explain => &[],
        }
    }

    /// By which column it is sorted at first, and whether the largest comes first. OSDs that are down come before others.
    pub fn first_order(self) -> (usize, bool) {
        match self {
            Self::Osds => (1, false),
            Self::Images => (2, true),
            Self::SlowOps => (1, true),
            _ => (0, false),
        }
    }

    /// What is shown if there are no rows.
    pub fn nothing(self) -> &'static str {
        match self {
            Self::Osds => "There are no OSDs.",
            Self::Pools => "There are no pools.",
            Self::Images => "No image is known to be in use. It takes some seconds until its load shows.",
            Self::Clients => "No client is connected.",
            Self::SlowOps => "No operation is slow (`osd_op_complaint_time`).",
            Self::Explain => "",
        }
    }
}

/// A cell, which knows how it is sorted.
#[derive(Debug, Clone, PartialEq)]
pub enum Cell {
    Text(String),
    Number(f64),
    Bytes(f64),
}

impl Cell {
    fn text(v: &Value) -> Self {
        Self::Text(v.as_str().unwrap_or_default().to_owned())
    }

    fn number(v: &Value) -> Self {
        Self::Number(v.as_f64().unwrap_or(0.0))
    }

    pub fn is_number(&self) -> bool {
        !matches!(self, Self::Text(_))
    }

    pub fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        match (self, other) {
            (Self::Text(a), Self::Text(b)) => natural(a).cmp(&natural(b)),
            (Self::Number(a) | Self::Bytes(a), Self::Number(b) | Self::Bytes(b)) => a.total_cmp(b),
            (a, b) => a.is_number().cmp(&b.is_number()),
        }
    }

    pub fn shown(&self) -> String {
        match self {
            Self::Text(text) => printable(text),
            Self::Number(n) if *n < 100.0 && n.fract() != 0.0 => format!("{n:.1}"),
            Self::Number(n) => format!("{n:.0}"),
            Self::Bytes(n) => size(*n),
        }
    }
}

/// Names that users chose must not control the terminal, nor change the direction of its text.
pub fn printable(text: &str) -> String {
    let is_harmful = |c: char| {
        c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars().map(|c| if is_harmful(c) { '\u{fffd}' } else { c }).collect()
}

/// `osd.9` comes before `osd.10`.
fn natural(text: &str) -> (&str, u64) {
    let digits = text.bytes().rev().take_while(u8::is_ascii_digit).count().min(18);
    let (stem, number) = text.split_at(text.len() - digits);
    (stem, number.parse().unwrap_or(0))
}

/// `1.5 GiB`
pub fn size(mut n: f64) -> String {
    let mut unit = "B";
    for larger in ["KiB", "MiB", "GiB", "TiB", "PiB"] {
        if n < 1000.0 {
            break;
        }
        (n, unit) = (n / 1024.0, larger);
    }
    if n < 10.0 && unit != "B" { format!("{n:.1} {unit}") } else { format!("{n:.0} {unit}") }
}

pub type Row = Vec<Cell>;

fn items(v: &Value) -> impl Iterator<Item = &Value> {
    v.as_array().into_iter().flatten()
}

/// From `osd df tree`, and `osd perf`.
pub fn osds(tree: &Value, perf: &Value) -> Vec<Row> {
    let infos =
        if perf["osdstats"].is_object() { &perf["osdstats"]["osd_perf_infos"] } else { &perf["osd_perf_infos"] };
    let latency = |id: &Value, which: &str| {
        let stats = items(infos).find(|info| info["id"] == *id).map(|info| &info["perf_stats"]);
        let ms = |stats: &Value| match stats[format!("{which}_latency_ns")].as_f64() {
            Some(ns) => ns / 1e6,
            None => stats[format!("{which}_latency_ms")].as_f64().unwrap_or(0.0),
        };
        Cell::Number(stats.map_or(0.0, ms))
    };
    let nodes = || items(&tree["nodes"]).chain(items(&tree["stray"]));
    let host_of = |id: &Value| {
        let host = nodes().find(|n| n["type"] == "host" && items(&n["children"]).any(|child| child == id));
        host.map_or(Cell::Text(String::new()), |host| Cell::text(&host["name"]))
    };
    let row = |osd: &Value| {
        let is_out = osd["reweight"].as_f64() == Some(0.0);
        let state = format!("{}{}", osd["status"].as_str().unwrap_or_default(), if is_out { ", out" } else { "" });
        vec![
            Cell::text(&osd["name"]),
            Cell::Text(state),
            Cell::number(&osd["utilization"]),
            Cell::number(&osd["pgs"]),
            latency(&osd["id"], "commit"),
            latency(&osd["id"], "apply"),
            Cell::Bytes(osd["kb"].as_f64().unwrap_or(0.0) * 1024.0),
            host_of(&osd["id"]),
            Cell::text(&osd["device_class"]),
        ]
    };
    nodes().filter(|node| node["type"] == "osd").map(row).collect()
}

/// From `df`, and `osd pool stats`.
pub fn pools(df: &Value, stats: &Value) -> Vec<Row> {
    let row = |pool: &Value| {
        let usage = &pool["stats"];
        let io = items(stats).find(|s| s["pool_id"] == pool["id"]).map_or(&Value::Null, |s| &s["client_io_rate"]);
        let bytes = |v: &Value| Cell::Bytes(v.as_f64().unwrap_or(0.0));
        vec![
            Cell::text(&pool["name"]),
            Cell::number(&usage["objects"]),
            bytes(&usage["stored"]),
            Cell::Number(usage["percent_used"].as_f64().unwrap_or(0.0) * 100.0),
            bytes(&io["read_bytes_sec"]),
            bytes(&io["write_bytes_sec"]),
            Cell::number(&io["read_op_per_sec"]),
            Cell::number(&io["write_op_per_sec"]),
        ]
    };
    items(&df["pools"]).map(row).collect()
}

/// From `rbd perf image stats`.
pub fn images(stats: &Value) -> Vec<Row> {
    let columns: Vec<&str> = items(&stats["stat_descriptors"]).filter_map(Value::as_str).collect();
    let row = |(name, rates): (&String, &Value)| {
        // `2/disk`: the number of the pool, and the name of the image.
        let (pool, image) = name.split_once('/').unwrap_or(("", name));
        let pool = stats["pool_descriptors"][pool].as_str().unwrap_or_default();
        let of =
            |column: &str| columns.iter().position(|c| *c == column).and_then(|n| rates[n].as_f64()).unwrap_or(0.0);
        vec![
            Cell::Text(format!("{pool}/{image}")),
            Cell::Bytes(of("read_bytes")),
            Cell::Bytes(of("write_bytes")),
            Cell::Number(of("read_ops")),
            Cell::Number(of("write_ops")),
            Cell::Number(of("read_latency") / 1e6),
            Cell::Number(of("write_latency") / 1e6),
        ]
    };
    items(&stats["stats"]).filter_map(Value::as_object).flatten().map(row).collect()
}

/// From the `sessions` of each monitor. A client may have one with several of them, and tell only one its host.
pub fn clients(sessions: &[Value]) -> Vec<Row> {
    let row = |s: &Value| {
        let addr = &s["socket_addr"];
        let address = format!("{}/{}", addr["addr"].as_str().unwrap_or_default(), addr["nonce"]);
        vec![Cell::text(&s["name"]), Cell::text(&s["entity_name"]), Cell::text(&s["remote_host"]), Cell::Text(address)]
    };
    let mut all: Vec<&Value> = sessions.iter().flat_map(items).filter(|s| s["con_type"] == "client").collect();
    let lacks_host = |s: &Value| s["remote_host"].as_str().is_none_or(str::is_empty);
    all.sort_by_key(|s| (s["name"].as_str(), s["socket_addr"]["nonce"].as_u64(), lacks_host(s)));
    all.dedup_by(|a, b| a["name"] == b["name"] && a["socket_addr"] == b["socket_addr"]);
    all.into_iter().map(row).collect()
}

pub fn slow_ops(facts: &Facts) -> Vec<Row> {
    let ops = facts.slow.iter().flat_map(|(osd, ops)| ops.iter().map(move |op| (osd, op)));
    ops.map(|(osd, op)| {
        let place = if op.place.is_empty() { &op.flag_point } else { &op.place };
        let text = |text: &str| Cell::Text(text.to_owned());
        vec![text(&format!("osd.{osd}")), Cell::Number(op.age), text(place), text(&op.description)]
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(rows: &[Row]) -> Vec<String> {
        rows.iter().map(|row| row.iter().map(Cell::shown).collect::<Vec<_>>().join(" | ")).collect()
    }

    #[test]
    fn a_client_of_several_monitors_is_listed_once() {
        let at = |host: &str| {
            json!([{"name": "client.7", "entity_name": "client.admin", "con_type": "client", "remote_host": host,
                "socket_addr": {"addr": "127.0.0.1:0", "nonce": 5}}])
        };
        assert_eq!(shown(&clients(&[at(""), at("vm"), at("")])), ["client.7 | client.admin | vm | 127.0.0.1:0/5"]);
    }

    #[test]
    fn an_osd_has_the_host_and_the_latency_that_other_answers_tell() {
        let tree = json!({"nodes": [
            {"id": -3, "name": "vm", "type": "host", "children": [1]},
            {"id": 1, "name": "osd.1", "type": "osd", "device_class": "ssd", "reweight": 0, "status": "up", "pgs": 32,
                "utilization": 4.74, "kb": 6_291_456}]});
        let perf = json!({"osdstats": {"osd_perf_infos": [
            {"id": 1, "perf_stats": {"commit_latency_ms": 2, "apply_latency_ms": 1, "commit_latency_ns": 2_340_000}}]}});
        assert_eq!(shown(&osds(&tree, &perf)), ["osd.1 | up, out | 4.7 | 32 | 2.3 | 1 | 6.0 GiB | vm | ssd"]);
        assert_eq!(osds(&json!(null), &json!(null)), Vec::<Row>::new());
    }

    #[test]
    fn an_image_has_its_pool_and_its_rates() {
        let stats = json!({"stat_descriptors": ["write_ops", "read_ops", "write_bytes", "read_bytes", "write_latency",
            "read_latency"], "pool_descriptors": {"0": "rbd"}, "stats": [{"0/disk": [20.0, 0.5, 81920.0, 0.0, 1.5e6, 0.0]}]});
        assert_eq!(shown(&images(&stats)), ["rbd/disk | 0 B | 80 KiB | 0.5 | 20 | 0 | 1.5"]);
    }

    #[test]
    fn a_slow_operation_says_what_it_waits_for() {
        let mut answers = explain::Answers::default();
        let said =
            "osd_op(client.1:2 write) is under way for 11.020 s, of which 11.001 s in replica osd.2 (its disk)\n";
        answers.got.insert("tell osd.3 explain_slow_ops".to_owned(), json!(said));
        let rows = slow_ops(&Facts::decode(&answers));
        assert_eq!(shown(&rows), ["osd.3 | 11.0 | replica osd.2 (its disk) | osd_op(client.1:2 write)"]);
    }

    #[test]
    fn numbers_in_names_are_sorted_as_numbers() {
        let mut names = ["osd.10", "osd.9", "rbd", "osd.1"].map(|name| Cell::Text(name.to_owned()));
        names.sort_by(Cell::cmp);
        assert_eq!(names.map(|name| name.shown()), ["osd.1", "osd.9", "osd.10", "rbd"]);
    }

    #[test]
    fn a_name_cannot_control_the_terminal() {
        assert_eq!(Cell::Text("a\u{1b}[2Jb\n\u{202e}".to_owned()).shown(), "a\u{fffd}[2Jb\u{fffd}\u{fffd}");
    }
}
