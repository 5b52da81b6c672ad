//! `rados bench` and `rados cleanup`, with the load and the output of Ceph's (`ObjBencher`).
//!
//! The object names and the record of the last run are the same as well, so that either program can read and clean up
//! the other's objects.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use ::rados::{ObjectOp, Reply, Request};
use bytes::Bytes;
use denc::{Decoder, Encoder};
use types::dump::general_float;
use types::{OpArgs, OsdOp, UTime, op};

use super::super::session::Ticket;
use super::{ALL_NAMESPACES, Ctx, DEFAULT_OP_SIZE, Failure, Outcome, failed, unexpected_reply};

const LAST_RUN: &str = "benchmark_last_metadata";
const PREFIX: &str = "benchmark_data";

/// The record of a write benchmark, for those that read or remove its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LastRun {
    object_size: u64,
    ops: u32,
    pid: u32,
    op_size: u64,
}

impl LastRun {
    fn encode(self) -> Bytes {
        let mut e = Encoder::new(0);
        e.u64(self.object_size);
        e.u32(self.ops);
        e.u32(self.pid);
        e.u64(self.op_size);
        e.finish()
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        // Old versions of Ceph leave out the size of an op.
        if ![16, 24].contains(&bytes.len()) {
            return None;
        }
        let mut d = Decoder::new(bytes);
        let (object_size, ops, pid) = (d.u64().ok()?, d.u32().ok()?, d.u32().ok()?);
        Some(Self { object_size, ops, pid, op_size: d.u64().unwrap_or(object_size) })
    }

    fn ops_per_object(self) -> u64 {
        (self.object_size / self.op_size.max(1)).max(1)
    }

    fn objects(self) -> u64 {
        u64::from(self.ops).div_ceil(self.ops_per_object())
    }

    fn name(self, n: u64) -> String {
        object_name(self.pid, n)
    }
}

fn object_name(pid: u32, n: u64) -> String {
    format!("{PREFIX}_{}_{pid}_object{n}", super::super::hostname())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Write,
    Seq,
    Rand,
}

/// Running mean, deviation, minimum and maximum (Welford's algorithm).
#[derive(Debug, Clone, Copy, Default)]
struct Series {
    n: u64,
    mean: f64,
    squares: f64,
    min: f64,
    max: f64,
}

impl Series {
    fn add(&mut self, v: f64) {
        self.min = if self.n == 0 { v } else { self.min.min(v) };
        self.max = if self.n == 0 { v } else { self.max.max(v) };
        self.n += 1;
        let delta = v - self.mean;
        self.mean += delta / self.n as f64;
        self.squares += delta * (v - self.mean);
    }

    fn deviation(&self) -> f64 {
        if self.n > 1 { (self.squares / (self.n - 1) as f64).sqrt() } else { 0.0 }
    }
}

fn g(v: f64) -> String {
    general_float(v, 6)
}

/// The counters of a run, and the line that it prints each second.
struct Progress {
    show_time: bool,
    start: Instant,
    op_size: u64,
    in_flight: u64,
    started: u64,
    finished: u64,
    last_latency: f64,
    latency: Series,
    bandwidth: Series,
    iops: Series,
    seconds: u64,
    /// `finished` at the last line that showed progress.
    shown: u64,
    /// The number of lines since then.
    quiet_lines: u64,
}

impl Progress {
    fn new(show_time: bool, op_size: u64) -> Self {
        Self {
            show_time,
            start: Instant::now(),
            op_size,
            in_flight: 0,
            started: 0,
            finished: 0,
            last_latency: 0.0,
            latency: Series::default(),
            bandwidth: Series::default(),
            iops: Series::default(),
            seconds: 0,
            shown: 0,
            quiet_lines: 0,
        }
    }

    fn stamp(&self) -> String {
        if !self.show_time {
            return String::new();
        }
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        format!("{} ", UTime::from_duration(now))
    }

    fn done(&mut self, took: Duration) {
        self.in_flight -= 1;
        self.finished += 1;
        self.last_latency = took.as_secs_f64();
        self.latency.add(self.last_latency);
    }

    /// Prints a line for each second that has passed.
    fn tick(&mut self) {
        while self.start.elapsed() >= Duration::from_secs(self.seconds) {
            self.line();
            self.seconds += 1;
        }
    }

    fn until_line(&self) -> Duration {
        Duration::from_secs(self.seconds).saturating_sub(self.start.elapsed())
    }

    fn line(&mut self) {
        let stamp = self.stamp();
        if self.seconds.is_multiple_of(20) {
            if self.seconds > 0 {
                let l = &self.latency;
                outln!("{stamp}min lat: {} max lat: {} avg lat: {}", g(l.min), g(l.max), g(l.mean));
            }
            outln!("{stamp}  sec Cur ops   started  finished  avg MB/s  cur MB/s last lat(s)  avg lat(s)");
        }
        let mib = self.op_size as f64 / f64::from(1 << 20);
        let fresh = (self.finished - self.shown) as f64;
        if self.quiet_lines > 0 {
            self.bandwidth.add(fresh * mib / self.quiet_lines as f64);
            self.iops.add((fresh / self.quiet_lines as f64).floor());
        }
        let average = self.finished as f64 * mib / self.start.elapsed().as_secs_f64().max(1e-9);
        let (current, last) = if fresh > 0.0 && self.quiet_lines > 0 {
            (g(fresh * mib / self.quiet_lines as f64), g(self.last_latency))
        } else {
            ("0".to_owned(), "-".to_owned())
        };
        if fresh > 0.0 {
            self.shown = self.finished;
            self.quiet_lines = 0;
        }
        self.quiet_lines += 1;
        outln!(
            "{stamp}{:>5} {:>7} {:>9} {:>9} {:>9} {:>9} {:>11} {:>11}",
            self.seconds,
            self.in_flight,
            self.started,
            self.finished,
            g(average),
            current,
            last,
            g(self.latency.mean)
        );
    }

    fn summary(&self, kind: Kind, object_size: u64) {
        let elapsed = self.start.elapsed().as_secs_f64();
        let bandwidth = self.finished as f64 * self.op_size as f64 / elapsed / f64::from(1 << 20);
        let average = (self.finished as f64 / elapsed) as u64;
        // A run of less than a second has no samples.
        let (most, least) =
            if self.iops.n > 0 { (self.iops.max, self.iops.min) } else { (average as f64, average as f64) };
        let l = &self.latency;
        let stamp = self.stamp();
        if kind == Kind::Write {
            outln!("{stamp}Total time run:         {}", g(elapsed));
            outln!("Total writes made:      {}", self.finished);
            outln!("Write size:             {}", self.op_size);
            outln!("Object size:            {object_size}");
            outln!("Bandwidth (MB/sec):     {}", g(bandwidth));
            outln!("Stddev Bandwidth:       {}", g(self.bandwidth.deviation()));
            outln!("Max bandwidth (MB/sec): {}", g(self.bandwidth.max));
            outln!("Min bandwidth (MB/sec): {}", g(self.bandwidth.min));
            outln!("Average IOPS:           {average}");
            outln!("Stddev IOPS:            {}", g(self.iops.deviation()));
            outln!("Max IOPS:               {most}");
            outln!("Min IOPS:               {least}");
            outln!("Average Latency(s):     {}", g(l.mean));
            outln!("Stddev Latency(s):      {}", g(l.deviation()));
            outln!("Max latency(s):         {}", g(l.max));
            outln!("Min latency(s):         {}", g(l.min));
        } else {
            outln!("{stamp}Total time run:       {}", g(elapsed));
            outln!("Total reads made:     {}", self.finished);
            outln!("Read size:            {}", self.op_size);
            outln!("Object size:          {object_size}");
            outln!("Bandwidth (MB/sec):   {}", g(bandwidth));
            outln!("Average IOPS:         {average}");
            outln!("Stddev IOPS:          {}", g(self.iops.deviation()));
            outln!("Max IOPS:             {most}");
            outln!("Min IOPS:             {least}");
            outln!("Average Latency(s):   {}", g(l.mean));
            outln!("Max latency(s):       {}", g(l.max));
            outln!("Min latency(s):       {}", g(l.min));
        }
    }
}

/// The data of the `n`th op: its number, so that read benchmarks can check it, and a filler.
fn content(op_size: u64, n: u64) -> Bytes {
    let mut bytes = vec![b'z'; op_size as usize];
    let tag = format!("I'm the {n:16}th op!\0");
    let len = tag.len().min(bytes.len());
    bytes[..len].copy_from_slice(&tag.as_bytes()[..len]);
    bytes.into()
}

pub(super) fn bench(ctx: &mut Ctx) -> Outcome {
    let text = ctx.word(0, "the seconds to run")?;
    let seconds: u64 = text.parse().map_err(|_| Failure(format!("Invalid value for seconds: '{text}'"), 1))?;
    let kind = match ctx.word(1, "write, seq or rand")?.as_str() {
        "write" => Kind::Write,
        "seq" => Kind::Seq,
        "rand" => Kind::Rand,
        other => return Err(Failure(format!("bench: '{other}' is not one of write, seq, rand"), 1)),
    };
    let record = ctx.o.run_name.clone().unwrap_or_else(|| LAST_RUN.to_owned());
    let run = match kind {
        Kind::Write => {
            // It is about to be overwritten.
            if ctx.o.run_name.is_some() {
                last_run(ctx, &record)?;
            }
            outln!("hints = 1");
            let op_size = ctx.o.op_size.unwrap_or(DEFAULT_OP_SIZE).max(1);
            let object_size = ctx.o.object_size.unwrap_or(op_size).max(op_size);
            LastRun { object_size, ops: 0, pid: std::process::id(), op_size }
        }
        _ => last_run(ctx, &record)?.ok_or_else(|| {
            Failure("Must write data before running a read benchmark!\nerror during benchmark: (2) No such file or directory".to_owned(), 1)
        })?,
    };
    let limit = Duration::from_secs(seconds);
    if kind != Kind::Write {
        return load(ctx, kind, run, limit).map(drop);
    }
    outln!(
        "Maintaining {} concurrent writes of {} bytes to objects of size {} for up to {seconds} seconds or {} objects",
        ctx.o.concurrent,
        run.op_size,
        run.object_size,
        ctx.o.max_objects
    );
    outln!("Object prefix: {PREFIX}_{}_{}", super::super::hostname(), run.pid);
    let ops = load(ctx, kind, run, limit)?;
    let run = LastRun { ops: u32::try_from(ops).unwrap_or(u32::MAX), ..run };
    let op = ctx.object(&record).write_full(run.encode());
    ctx.run(op, "error during benchmark")?;
    if !ctx.o.no_cleanup {
        outln!("Cleaning up (deleting benchmark objects)");
        let start = Instant::now();
        remove_run(ctx, run)?;
        outln!("Clean up completed and total clean up time :{}", g(start.elapsed().as_secs_f64()));
        let op = ctx.object(&record).remove();
        ctx.run(op, "error during cleanup")?;
    }
    Ok(())
}

fn last_run(ctx: &mut Ctx, record: &str) -> Result<Option<LastRun>, Failure> {
    let reply = ctx.session.op(ctx.object(record).read(0, 64))?;
    match reply.result {
        r if r == -types::errno::ENOENT => Ok(None),
        r if r < 0 => Err(failed("error during benchmark", r)),
        _ => LastRun::decode(reply.data(0)).map(Some).ok_or_else(|| {
            Failure(format!("the object {record} is not the record of a benchmark: use another --run-name"), 1)
        }),
    }
}

/// Runs the load, and returns the number of completed ops.
fn load(ctx: &mut Ctx, kind: Kind, run: LastRun, limit: Duration) -> Result<u64, Failure> {
    let per_object = run.ops_per_object();
    let ops_max = match kind {
        Kind::Write if ctx.o.max_objects > 0 => ctx.o.max_objects * per_object,
        Kind::Seq => u64::from(run.ops),
        _ => u64::MAX,
    };
    let filler = content(run.op_size, 0);
    let mut random_state = u64::from(run.pid) << 20 | 1;
    let mut progress = Progress::new(ctx.o.show_time, run.op_size);
    let mut in_flight: HashMap<Ticket, (Instant, u64)> = HashMap::new();
    loop {
        while in_flight.len() < ctx.o.concurrent && progress.started < ops_max && progress.start.elapsed() < limit {
            let n = match kind {
                Kind::Rand => next_random(&mut random_state) % u64::from(run.ops).max(1),
                _ => progress.started,
            };
            let object = ctx.object(&run.name(n / per_object));
            let offset = n % per_object * run.op_size;
            let op = match kind {
                Kind::Write => write_op(object, run, offset, tagged(&filler, n)),
                _ => object.read(offset, run.op_size),
            };
            in_flight.insert(ctx.session.submit(Request::Op(Box::new(op))), (Instant::now(), n));
            progress.started += 1;
            progress.in_flight += 1;
        }
        progress.tick();
        if in_flight.is_empty() {
            break;
        }
        let Some((ticket, reply)) = ctx.session.next_reply(progress.until_line()) else { continue };
        let Some((start, n)) = in_flight.remove(&ticket) else { continue };
        progress.done(start.elapsed());
        check(kind, &reply, n, &filler, ctx.o.no_verify)?;
    }
    progress.summary(kind, run.object_size);
    Ok(progress.finished)
}

fn write_op(object: ObjectOp, run: LastRun, offset: u64, data: Bytes) -> ObjectOp {
    let (expected_object_size, expected_write_size) = (run.object_size, run.op_size);
    // Ceph's hints: sequential writes and reads, append-only, immutable.
    const HINTS: u32 = 1 | 4 | 16 | 32;
    let args = OpArgs::AllocHint { expected_object_size, expected_write_size, flags: HINTS };
    object
        .push(OsdOp { flags: types::op_flag::FAILOK, ..OsdOp::new(op::SETALLOCHINT, args, Bytes::new()) })
        .write(offset, data)
}

/// The filler, starting with the number of an op.
fn tagged(filler: &Bytes, n: u64) -> Bytes {
    let tag = content((filler.len() as u64).min(64), n);
    let mut bytes = filler.to_vec();
    bytes[..tag.len()].copy_from_slice(&tag);
    bytes.into()
}

fn check(kind: Kind, reply: &Reply, n: u64, filler: &Bytes, unverified: bool) -> Outcome {
    match reply {
        Reply::Op(reply) if reply.result < 0 => Err(failed("error during benchmark", reply.result)),
        Reply::Op(reply) if kind != Kind::Write && !unverified && reply.data(0) != tagged(filler, n) => {
            Err(Failure(format!("op {n} is not correct: the data differs from what the benchmark wrote"), 1))
        }
        Reply::Op(_) => Ok(()),
        Reply::Failed(errno) => Err(failed("error during benchmark", *errno)),
        _ => Err(unexpected_reply()),
    }
}

/// Xorshift: good enough to choose which object to read.
fn next_random(state: &mut u64) -> u64 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    *state
}

fn remove_run(ctx: &mut Ctx, run: LastRun) -> Outcome {
    let any = ctx.object("");
    remove(ctx, (0..run.objects()).map(|n| ObjectOp { oid: run.name(n).into(), ..any.clone() }))
}

fn remove(ctx: &mut Ctx, mut waiting: impl Iterator<Item = ObjectOp>) -> Outcome {
    let mut in_flight = BTreeSet::new();
    let mut removed = 0u64;
    loop {
        while in_flight.len() < ctx.o.concurrent {
            let Some(op) = waiting.next().map(ObjectOp::remove) else { break };
            in_flight.insert(ctx.session.submit(Request::Op(Box::new(op))));
        }
        if in_flight.is_empty() {
            break;
        }
        let Some((ticket, reply)) = ctx.session.next_reply(Duration::from_secs(1)) else { continue };
        if !in_flight.remove(&ticket) {
            continue;
        }
        match reply {
            Reply::Op(r) if r.result < 0 && r.result != -types::errno::ENOENT => {
                return Err(failed("error during cleanup", r.result));
            }
            Reply::Failed(errno) => return Err(failed("error during cleanup", errno)),
            _ => removed += 1,
        }
    }
    outln!("Removed {removed} object{}", if removed == 1 { "" } else { "s" });
    Ok(())
}

/// Removes the objects of a run; with `--prefix`, all objects whose names start with it. A run that was interrupted has no
/// record: then those of all runs from this host are removed (Ceph: `ObjBencher::clean_up`).
pub(super) fn cleanup(ctx: &mut Ctx) -> Outcome {
    let record = ctx.o.run_name.clone().unwrap_or_else(|| LAST_RUN.to_owned());
    let prefix = ctx.o.prefix.clone().unwrap_or_else(|| format!("{PREFIX}_{}_", super::super::hostname()));
    if !prefix.starts_with(PREFIX) {
        return Err(Failure(format!("Specified --prefix invalid, it must begin with \"{PREFIX}\""), 1));
    }
    if ctx.o.prefix.is_none()
        && let Some(run) = last_run(ctx, &record)?
    {
        remove_run(ctx, run)?;
        let op = ctx.object(&record).remove();
        return ctx.run(op, "error during cleanup").map(drop);
    }
    // Other namespaces may have runs with a record.
    let nspace = if ctx.o.all && ctx.o.prefix.is_some() { ALL_NAMESPACES.to_vec() } else { ctx.o.nspace.clone() };
    let objects = ctx.objects_with_prefix(&nspace, &prefix)?;
    if objects.is_empty() && ctx.o.prefix.is_none() {
        return Ok(());
    }
    outln!("Warning: using slow linear search");
    remove(ctx, objects.into_iter())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_a_run_has_the_number_of_its_objects() {
        let run = LastRun { object_size: 16, ops: 9, pid: 7, op_size: 4 };
        assert_eq!(LastRun::decode(run.encode()), Some(run));
        assert_eq!(run.objects(), 3);
        assert_eq!(LastRun::decode(Bytes::new()), None);
    }

    #[test]
    fn each_op_has_different_data() {
        let filler = content(64, 0);
        assert_eq!(tagged(&filler, 5), content(64, 5));
        assert_ne!(tagged(&filler, 5), tagged(&filler, 6));
        assert_eq!(tagged(&content(3, 0), 1), content(3, 1));
    }
}
