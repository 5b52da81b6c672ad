//! Counters and statistics: `perf …`, `dump_mempools`, `cache status`, `dump_pg_recovery_stats`.
//!
//! Names and descriptions are Ceph's, because exporters and dashboards read them. What this OSD does not count is left
//! out.

use std::time::Duration;

use os::ObjectRead;
use pg::{Latency, StateTimes};
use types::dump::Dump;

use crate::{Osd, metadata_space};

/// Writes for other OSDs. PGs count clients' operations ([`pg::OpCounts`]).
#[derive(Debug, Default)]
pub struct SubOpCounts {
    bytes: u64,
    count: u64,
    latency: Latency,
}

impl SubOpCounts {
    pub fn add(&mut self, took: Duration, bytes: u64) {
        self.count += 1;
        self.bytes += bytes;
        self.latency.add(took);
    }
}

impl Osd {
    /// `perf dump`.
    pub(crate) fn perf(&self, store: &dyn ObjectRead) -> Dump {
        let s = store.statfs();
        let in_flight: usize = self.pgs.values().map(|pg| pg.ops_in_flight_count()).sum();
        let removing = self.pgs.values().filter(|pg| pg.is_deleting()).count();
        let led = self.pgs.values().filter(|pg| pg.is_primary()).count();
        let serving =
            self.pgs.values().filter(|pg| !pg.is_deleting() && pg.acting().contains(&self.setup.whoami)).count();
        let mut osd = Dump::obj().with("op_wip", in_flight);
        osd.extend(self.tracker.counts().dump());
        let subs = self.sub_ops.counts();
        let (recovered, recovered_bytes) = self.tracker.recovered();
        let osd = osd
            .with("subop", subs.count)
            .with("subop_in_bytes", subs.bytes)
            .with("subop_latency", subs.latency.dump())
            .with("recovery_ops", recovered)
            .with("recovery_bytes", recovered_bytes)
            .with("numpg", self.pgs.len())
            .with("numpg_primary", led)
            .with("numpg_replica", serving.saturating_sub(led))
            .with("numpg_stray", self.pgs.len() - removing - serving)
            .with("numpg_removing", removing)
            .with("heartbeat_to_peers", self.heartbeats.peers().len())
            .with("map_message_epochs", self.epoch())
            .with("stat_bytes", s.total)
            .with("stat_bytes_used", s.total - s.available.min(s.total))
            .with("stat_bytes_avail", s.available);
        let (wait, share) = self.recovery.throttle_figures();
        let recovery = Dump::obj().with("client_wait_undisturbed", wait).with("share_of_limits", share);
        let [commits, reads] = self.disk_latency.totals();
        let compression = store.compression_counts();
        let of_store = Dump::obj()
            // One write and one read at a time are measured.
            .with("commit_lat", commits.dump())
            .with("read_lat", reads.dump())
            .with(
                "compress_lat",
                pg::Latency::new(compression.kept + compression.rejected, compression.compress_time).dump(),
            )
            .with("decompress_lat", pg::Latency::new(compression.decompressed, compression.decompress_time).dump())
            .with("compress_inline_count", compression.inline)
            .with("compress_success_count", compression.kept)
            .with("compress_rejected_count", compression.rejected)
            .with("defragmented_bytes", store.defragmented_bytes())
            .with("bluestore_allocated", s.allocated)
            .with("bluestore_stored", s.stored)
            .with("bluestore_compressed", s.compressed.compressed)
            .with("bluestore_compressed_allocated", s.compressed.allocated)
            .with("bluestore_compressed_original", s.compressed.original);
        // Dashboards tell by this section what kind of store an OSD has.
        let metadata = metadata_space::counters(&s, &store.faster_devices());
        Dump::obj().with("bluefs", metadata).with("bluestore", of_store).with("osd", osd).with("recovery", recovery)
    }

    /// `perf histogram dump`. As in Ceph, loggers without histograms are empty.
    pub(crate) fn histograms(&self, store: &dyn ObjectRead) -> Dump {
        let Dump::Object(mut all) = self.perf(store).loggers() else { return Dump::obj() };
        for (_, histograms) in all.iter_mut().filter(|(logger, _)| *logger == "osd") {
            *histograms = self.tracker.counts().histograms();
        }
        Dump::Object(all)
    }

    pub(crate) fn histogram_schema(&self, store: &dyn ObjectRead) -> Dump {
        described(self.histograms(store), |name, _| {
            let what = if name.contains("_out_") { "read" } else { "written" };
            let what = format!("Histogram of operation latency (including queue time) + data {what}");
            entry(26, ("counter", "integer-2d-histogram"), what, "none")
        })
    }

    /// Counts from 0 again.
    pub(crate) fn reset_counters(&mut self, which: &str) -> Dump {
        if which != "all" && which != "osd" {
            return Dump::obj().with("error", format!("Not find: {which}"));
        }
        self.tracker.forget_counts();
        self.sub_ops.forget_counts();
        Dump::obj().with("success", format!("perf reset {which}"))
    }

    /// `dump_mempools`, for the two pools that are counted: PG logs and encoded maps.
    pub(crate) fn mempools(&self) -> Dump {
        let (mut log, mut total) = ((0, 0), (0, 0));
        for pg in self.pgs.values() {
            let ((items, bytes), _) = pg.memory();
            log = (log.0 + items, log.1 + bytes);
        }
        let maps = self.maps.as_ref().map_or((0, 0), crate::maps::Maps::memory);
        let mut pools = Dump::obj();
        for (name, (items, bytes)) in [("osd_pglog", log), ("osd_mapbl", maps)] {
            pools.put(name, Dump::obj().with("items", items).with("bytes", bytes));
            total = (total.0 + items, total.1 + bytes);
        }
        let total = Dump::obj().with("items", total.0).with("bytes", total.1);
        Dump::obj().with("mempool", Dump::obj().with("by_pool", pools).with("total", total))
    }

    /// `cache status`: the number of objects whose metadata PGs have in memory. The operating system caches data.
    pub(crate) fn cache_status(&self) -> Dump {
        Dump::obj().with("object_ctx", self.pgs.values().map(|pg| pg.memory().1).sum::<usize>())
    }

    /// `dump_pg_recovery_stats`, for the PGs that are here now.
    pub(crate) fn state_times(&self) -> Dump {
        let mut sum = StateTimes::new();
        self.pgs.values().for_each(|pg| pg::add_times(&mut sum, pg.state_times()));
        pg::dump_times(&sum)
    }

    /// `dump_op_pq_state`: the only queue is that of the PGs with work to do.
    pub(crate) fn queue(&self) -> Dump {
        let pgs = self.run_queue.iter().map(|id| id.pgid.to_string());
        Dump::obj().with("run_queue", Dump::obj().with("pgs", Dump::arr("pg", pgs)))
    }
}

/// The tree with a description of each counter in place of its value.
fn described(tree: Dump, of: impl Fn(&str, &Dump) -> Dump) -> Dump {
    let Dump::Object(loggers) = tree else { return Dump::obj() };
    let logger = |counters| match counters {
        Dump::Object(counters) => {
            let all = counters.into_iter().map(|(name, value)| {
                let schema = of(&name, &value);
                (name, schema)
            });
            Dump::Object(all.collect())
        }
        _ => Dump::obj(),
    };
    Dump::Object(loggers.into_iter().map(|(name, counters)| (name, logger(counters))).collect())
}

fn entry(kind: u8, (metric, value): (&'static str, &'static str), what: String, units: &'static str) -> Dump {
    Dump::obj()
        .with("type", kind)
        .with("metric_type", metric)
        .with("value_type", value)
        .with("description", what)
        .with("nick", "")
        .with("priority", 0u8)
        .with("units", units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_counter_is_described() {
        let tree = Dump::obj().with("osd", pg::OpCounts::default().dump());
        let schema = types::counters::schema(&tree);
        let names =
            |tree: &Dump| tree.get("osd").map(|osd| osd.fields().iter().map(|f| f.0.clone()).collect::<Vec<_>>());
        assert_eq!(names(&schema), names(&tree));
    }
}
