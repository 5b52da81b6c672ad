//! What a 4 KiB object write and read cost, and the first write to a larger object after a snapshot:
//! `cargo run --release -p store --example store-bench [--replica] DIR [N [DEPTH [SIZE [RATE]]]]`. The last tenth of the
//! objects is written at this rate. If it is below what the disk can do, the longest wait is the store's and not the disk's.
//! With `--replica`, data bypasses the page cache, as that of a replica does.

#![allow(unsafe_code, reason = "clock_gettime has no safe interface")]
#![allow(clippy::disallowed_methods, reason = "it measures time")]

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use os::{Coll, ObjectRead, Transaction, TxOp};
use store::{Geometry, Options, Store, StoreEvent};
use types::{GHObject, HObject, PgId, SNAP_HEAD, Uuid, op_flag};

/// What the daemons' allocator is based on.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn object(n: u64) -> GHObject {
    let oid = format!("benchmark_data_host_12345_object{n}").as_str().into();
    let hash = (n as u32).wrapping_mul(0x9e37_79b9);
    HObject { pool: 1, hash, snap: SNAP_HEAD, oid, ..HObject::default() }.into()
}

/// As long as an `object_info_t`, and with as much in it that differs from object to object: its name, hash, versions,
/// times and digests.
fn object_info(n: u64) -> Bytes {
    let mut info = vec![0; 290];
    info[20..60].copy_from_slice(format!("{:<40}", format!("benchmark_data_host_12345_object{n}")).as_bytes());
    let words = (1..).map(|i| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_mul(i) >> 32);
    for (at, word) in [60, 76, 100, 140, 150, 200, 230, 250].into_iter().zip(words) {
        info[at..at + 4].copy_from_slice(&(word as u32).to_le_bytes());
    }
    info.into()
}

/// As a PG writes it: data, object_info and SnapSet, one log entry in and one old one out, the info.
fn write(n: u64, data: &Bytes, fadvise: u32) -> Transaction {
    let coll = Coll::Pg(PgId::new(1, 0).into());
    let (oid, meta) = (object(n), GHObject::pgmeta(PgId::new(1, 0)));
    let log_key = |n: u64| format!("0000000010.{n:020}").as_str().into();
    let attrs = [("_".into(), object_info(n)), ("snapset".into(), vec![2; 35].into())].into();
    let keys = [(log_key(n), object_info(n).slice(..200)), ("_fastinfo".into(), vec![4; 186].into())].into();
    let mut ops = vec![
        TxOp::Touch { coll, oid: oid.clone() },
        TxOp::SetAllocHint { coll, oid: oid.clone(), object_size: 4096, write_size: 4096, flags: 0 },
        TxOp::Write { coll, oid: oid.clone(), off: 0, data: data.clone(), fadvise },
        TxOp::SetAttrs { coll, oid, attrs },
        TxOp::OmapSet { coll, oid: meta.clone(), keys },
    ];
    if n > 3000 {
        ops.push(TxOp::OmapRm { coll, oid: meta, keys: vec![log_key(n - 3000)] });
    }
    Transaction { ops }
}

fn cpu(clock: libc::clockid_t) -> Duration {
    let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `t` is a valid place for the answer.
    unsafe { libc::clock_gettime(clock, &mut t) };
    Duration::new(t.tv_sec as u64, t.tv_nsec as u32)
}

fn rss_mib() -> u64 {
    let text = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = text.lines().find(|l| l.starts_with("VmRSS")).unwrap_or_default();
    line.split_whitespace().nth(1).and_then(|kb| kb.parse::<u64>().ok()).unwrap_or(0) / 1024
}

/// Usage since an earlier moment, an operation.
struct Since(Instant, Duration, Duration);

impl Since {
    fn now() -> Self {
        Self(Instant::now(), cpu(libc::CLOCK_THREAD_CPUTIME_ID), cpu(libc::CLOCK_PROCESS_CPUTIME_ID))
    }

    fn print(&self, what: &str, n: u64, longest: Duration) {
        let Self(wall, thread, process) = Self::now();
        let per = |d: Duration| d.as_nanos() as f64 / 1000.0 / n as f64;
        println!(
            "{what}: {:.0}/s, {:.1} us CPU ({:.1} in the thread that submits), longest wait {:.0} ms, {} MiB resident",
            n as f64 / (wall - self.0).as_secs_f64(),
            per(process - self.2),
            per(thread - self.1),
            longest.as_secs_f64() * 1e3,
            rss_mib()
        );
    }
}

/// Writes 4 KiB each to objects of 4 MiB, as they are and after a snapshot. The two kinds take turns, and medians are
/// compared, because a checkpoint can slow down a few writes in a row.
fn measure_snapshots(store: &Store, wait: &dyn Fn()) {
    const OBJECTS: u64 = 200;
    let coll = Coll::Pg(PgId::new(1, 0).into());
    let write = |n: u64, len: usize| {
        let data = Bytes::from(vec![n as u8; len]);
        TxOp::Write { coll, oid: object(u64::MAX - n), off: 0, data, fadvise: 0 }
    };
    let clone = |n: u64| {
        let mut dest = object(u64::MAX - n);
        dest.hobj.snap = 1;
        TxOp::Clone { coll, oid: object(u64::MAX - n), dest }
    };
    let run = |ops: Vec<TxOp>| {
        let start = Instant::now();
        store.submit(0, &Transaction { ops }).expect("submit");
        wait();
        start.elapsed()
    };
    for n in 0..OBJECTS {
        run(vec![write(n, 4 << 20)]);
    }
    let pair = |n: u64| (run(vec![write(2 * n, 4096)]), run(vec![clone(2 * n + 1), write(2 * n + 1, 4096)]));
    let (plain, first): (Vec<_>, Vec<_>) = (0..OBJECTS / 2).map(pair).unzip();
    let [plain, first] = [plain, first].map(|mut times| {
        times.sort();
        times[times.len() / 2].as_secs_f64() * 1e6
    });
    println!("4 KiB into 4 MiB: {plain:.0} us; after a snapshot: {first:.0} us, {:.2} times as long", first / plain);
}

fn open(dir: &Path, after: &str) -> Store {
    let start = Instant::now();
    let store = Store::open_unthreaded(dir, Options::default()).expect("open");
    println!("open after {after}: {:.0} ms, {} MiB resident", start.elapsed().as_secs_f64() * 1e3, rss_mib());
    store
}

fn main() {
    let mut args = std::env::args().skip(1).peekable();
    let fadvise = args.next_if_eq("--replica").map_or(0, |_| op_flag::FADVISE_DONTNEED);
    let dir = PathBuf::from(args.next().expect("a folder"));
    let n: u64 = args.next().and_then(|n| n.parse().ok()).unwrap_or(50_000);
    let depth: u64 = args.next().and_then(|n| n.parse().ok()).unwrap_or(16);
    let size: usize = args.next().and_then(|n| n.parse().ok()).unwrap_or(4096);
    let rate: Option<f64> = args.next().and_then(|n| n.parse().ok());
    Store::mkfs(&dir, &Geometry::new(Uuid::from_random([1; 16]), 60 << 30), Default::default()).expect("mkfs");
    let (send, done) = mpsc::channel();
    let store = Store::open(&dir, Options::default(), move |event| match event {
        StoreEvent::Committed(tokens) => drop(send.send((tokens, Instant::now()))),
        StoreEvent::Failed(why) => panic!("{why}"),
    })
    .expect("open");
    let coll = Coll::Pg(PgId::new(1, 0).into());
    store.submit(0, &Transaction { ops: vec![TxOp::MkColl { coll, bits: 0 }] }).expect("submit");
    let data: Bytes = (0..size).map(|i| (i * 7) as u8).collect();
    let mut submitted = VecDeque::from([Instant::now()]);
    let (mut longest, mut since) = (Duration::ZERO, Since::now());
    let wait_for_commit = |submitted: &mut VecDeque<Instant>| {
        let (tokens, at) = done.recv().expect("the store lives");
        let first = submitted.drain(..tokens.len()).next();
        first.map_or(Duration::ZERO, |first| at - first)
    };
    let tenth = n.div_ceil(10);
    let mut pace: Option<(u64, Instant)> = None;
    for i in 1..=n {
        if let Some(rate) = rate.filter(|_| i > n - tenth) {
            let (first, begin) = *pace.get_or_insert_with(|| (i, Instant::now()));
            let due = Duration::from_secs_f64((i - first) as f64 / rate);
            std::thread::sleep(due.saturating_sub(begin.elapsed()));
        }
        submitted.push_back(Instant::now());
        store.submit(i, &write(i, &data, fadvise)).expect("submit");
        while submitted.len() as u64 >= depth {
            longest = longest.max(wait_for_commit(&mut submitted));
        }
        if i % tenth == 0 || i == n {
            since.print(&format!("{i} written"), tenth, std::mem::take(&mut longest));
            since = Since::now();
        }
    }
    while !submitted.is_empty() {
        wait_for_commit(&mut submitted);
    }
    let kv = std::fs::metadata(dir.join("kv")).expect("it is there").len();
    println!("metadata: {} bytes an object", kv / n);
    let (reads, since) = (n.min(200_000), Since::now());
    for i in 0..reads {
        let oid = object(1 + i.wrapping_mul(0x9e37_79b9_7f4a_7c15) % n);
        assert_eq!(store.read(coll, &oid, 0, size as u64).expect("read").expect("there").len(), size);
    }
    since.print("read", reads, Duration::ZERO);
    measure_snapshots(&store, &|| drop(done.recv().expect("the store lives")));
    // Without a checkpoint, as after a crash.
    drop(store);
    open(&dir, "a crash").close().expect("close");
    println!("{:?}", open(&dir, "a clean stop").statfs());
}
