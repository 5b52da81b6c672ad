//! Client I/O of each image, which OSDs count while commands ask for it (Ceph: `PerfHandler` of the module
//! `rbd_support`).

use std::collections::VecDeque;
use std::time::Duration;

use denc::ByteStr;
use messages::{PerfKey, PerfLimit, PerfQueries, PerfQuery, PerfReports, PerfSubKey, perf_counter, perf_key};
use sorted::SortedMap;
use types::PoolId;

/// In the order in which commands show them.
const COUNTERS: [u8; 6] = [
    perf_counter::WRITE_OPS,
    perf_counter::READ_OPS,
    perf_counter::WRITE_BYTES,
    perf_counter::READ_BYTES,
    perf_counter::WRITE_LATENCY,
    perf_counter::READ_LATENCY,
];
/// The indices of each latency and its number of operations.
const OPS_OF_LATENCY: [(usize, usize); 2] = [(4, 0), (5, 1)];
/// For each counter, OSDs report only this many images: those with the highest values.
const IMAGES_MAX: u64 = 256;
/// OSDs stop counting this long after the last command.
const KEEP_COUNTING: Duration = Duration::from_secs(60);
/// An image without I/O is forgotten after this time, since it may have been removed.
const IDLE_MAX: Duration = Duration::from_secs(3600);
/// Rates are averages over at least this time.
const WINDOW_MIN: Duration = Duration::from_secs(4);

/// The pool and namespace of an image's header, and the image's ID.
pub type ImageKey = (PoolId, ByteStr, ByteStr);

/// In the order of [`COUNTERS`]; latencies are in nanoseconds.
type Counts = [u64; 6];

#[derive(Debug, Clone, PartialEq)]
pub struct ImageLoad {
    pub image: ImageKey,
    /// Operations and bytes per second, and nanoseconds per operation.
    pub rates: [f64; 6],
    /// Totals since counting began.
    pub sums: Counts,
}

#[derive(Debug, Default)]
struct Image {
    recent: VecDeque<(Duration, Counts)>,
    sums: Counts,
    reported_at: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Counting {
    since: Duration,
    last_command: Duration,
}

#[derive(Debug, Default)]
pub struct ImageLoads {
    /// While OSDs count.
    counting: Option<Counting>,
    images: SortedMap<ImageKey, Image>,
}

fn image_of(key: &PerfKey) -> Option<ImageKey> {
    let [pool, nspace, object] = &key[..] else { return None };
    let [header_pool, id] = &object[..] else { return None };
    // The objects' names contain the pool of the header only if it is another one.
    let pool = if header_pool.is_empty() { pool.first()? } else { header_pool };
    Some((std::str::from_utf8(pool.as_bytes()).ok()?.parse().ok()?, nspace.first()?.clone(), id.clone()))
}

fn add(sums: &mut Counts, counts: &Counts) {
    sums.iter_mut().zip(counts).for_each(|(sum, n)| *sum = sum.saturating_add(*n));
}

impl ImageLoads {
    /// What OSDs must count now.
    pub fn queries(&self) -> PerfQueries {
        if self.counting.is_none() {
            return PerfQueries::new();
        }
        let sub = |kind, pattern: &str| PerfSubKey { kind, pattern: pattern.into() };
        let key = vec![
            sub(perf_key::POOL_ID, "^(.*)$"),
            sub(perf_key::NAMESPACE, "^(.*)$"),
            sub(perf_key::OBJECT_NAME, r"^(?:rbd|journal)_data\.(?:([0-9]+)\.)?([^.]+)\."),
        ];
        let limits = COUNTERS.map(|order_by| PerfLimit { order_by, max_count: IMAGES_MAX });
        [(PerfQuery { key, counters: COUNTERS.to_vec() }, limits.into())].into()
    }

    /// Starts counting, or keeps it going. Returns whether it started.
    pub fn start(&mut self, now: Duration) -> bool {
        let started = self.counting.is_none();
        self.counting.get_or_insert(Counting { since: now, last_command: now }).last_command = now;
        started
    }

    /// Returns whether counting stopped.
    pub fn tick(&mut self, now: Duration) -> bool {
        let is_over = self.counting.is_some_and(|c| now.saturating_sub(c.last_command) > KEEP_COUNTING);
        if is_over {
            *self = Self::default();
        }
        self.images.retain(|_, image| now.saturating_sub(image.reported_at) <= IDLE_MAX);
        is_over
    }

    pub fn report(&mut self, now: Duration, reports: PerfReports) {
        if self.counting.is_none() {
            return;
        }
        for report in reports.into_values().filter(|report| report.counters == COUNTERS) {
            for (key, values) in report.groups {
                let Some(image) = image_of(&key) else { continue };
                let counts = std::array::from_fn(|n| values.get(n).map_or(0, |(value, _)| *value));
                let image = self.images.entry(image).or_default();
                add(&mut image.sums, &counts);
                image.recent.push_back((now, counts));
                image.reported_at = now;
            }
        }
    }

    /// The load of each image. `period` is the time between reports: the window is a multiple of it, so that it
    /// contains the same number of reports from each OSD.
    pub fn loads(&mut self, now: Duration, period: Duration) -> Vec<ImageLoad> {
        let Some(Counting { since, .. }) = self.counting else { return Vec::new() };
        let window = period * (WINDOW_MIN.as_secs().div_ceil(period.as_secs().max(1)) as u32);
        let from = now.saturating_sub(window);
        let secs = window.min(now.saturating_sub(since)).as_secs_f64().max(1.0);
        let load = |(key, image): (&ImageKey, &mut Image)| {
            while image.recent.pop_front_if(|(at, _)| *at <= from).is_some() {}
            let mut counts = Counts::default();
            image.recent.iter().for_each(|(_, more)| add(&mut counts, more));
            let mut rates = counts.map(|n| n as f64 / secs);
            for (latency, ops) in OPS_OF_LATENCY {
                rates[latency] = counts[latency] as f64 / counts[ops].max(1) as f64;
            }
            ImageLoad { image: key.clone(), rates, sums: image.sums }
        };
        self.images.iter_mut().map(load).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use messages::PerfReport;

    const fn secs(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    fn report(loads: &ImageLoads, pool: &str, ops: u64) -> PerfReports {
        let query = loads.queries().into_keys().next().expect("a query");
        let key = vec![vec!["2".into()], vec!["ns".into()], vec![pool.into(), "10ab".into()]];
        let values = [ops, 0, 4096 * ops, 0, 1000 * ops, 0].map(|n| (n, 0)).to_vec();
        [(query, PerfReport { counters: COUNTERS.to_vec(), groups: [(key, values)].into() })].into()
    }

    #[test]
    fn rates_cover_the_last_seconds_and_sums_everything() {
        let mut loads = ImageLoads::default();
        assert!(loads.start(secs(10)) && !loads.start(secs(11)));
        for at in 11..=20 {
            let reports = report(&loads, "", 10);
            loads.report(secs(at), reports);
        }
        let load = &loads.loads(secs(20), secs(1))[0];
        assert_eq!(load.image, (2, "ns".into(), "10ab".into()));
        assert_eq!(load.rates, [10.0, 0.0, 40_960.0, 0.0, 1000.0, 0.0]);
        assert_eq!(load.sums, [100, 0, 409_600, 0, 100_000, 0]);
        assert_eq!(loads.loads(secs(60), secs(1))[0].rates, [0.0; 6]);
    }

    #[test]
    fn an_image_with_a_data_pool_belongs_to_the_pool_of_its_header() {
        let mut loads = ImageLoads::default();
        loads.start(secs(1));
        let reports = report(&loads, "7", 1);
        loads.report(secs(2), reports);
        assert_eq!(loads.loads(secs(2), secs(5))[0].image.0, 7);
    }

    #[test]
    fn osds_stop_counting_a_minute_after_the_last_command() {
        let mut loads = ImageLoads::default();
        assert!(loads.queries().is_empty());
        loads.start(secs(1));
        assert!(!loads.tick(secs(61)) && loads.tick(secs(62)) && !loads.tick(secs(63)));
        assert!(loads.queries().is_empty());
    }

    #[test]
    fn an_idle_image_is_forgotten_although_commands_keep_coming() {
        let mut loads = ImageLoads::default();
        loads.start(secs(0));
        let reports = report(&loads, "", 10);
        loads.report(secs(1), reports);
        for (now, count) in [(IDLE_MAX, 1), (IDLE_MAX + secs(2), 0)] {
            loads.start(now);
            loads.tick(now);
            assert_eq!(loads.loads(now, secs(1)).len(), count);
        }
    }
}
