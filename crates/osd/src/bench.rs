//! `ceph tell osd.N bench`: how fast this OSD's store writes, without network and replicas.
//!
//! Blocks are written to a few objects that no PG uses, several at a time. The reply is sent when the last block is on
//! disk, and the objects are removed. PGs continue to work meanwhile.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use messages::{MCommandReply, Message};
use node::{ConnId, Token};
use os::{Coll, Transaction, TxOp};
use types::command::Args;
use types::dump::{Dump, Format};
use types::errno::{EINVAL, ENOSPC};
use types::options::Config;
use types::{GHObject, HObject, op_flag};

use crate::Osd;
use crate::context::Cx;

/// How many blocks are written at a time, each to its own object.
const DEPTH: u64 = 16;

/// What to write, and how to format the result.
#[derive(Debug)]
pub(crate) struct Bench {
    format: Format,
    /// In bytes.
    count: u64,
    block: Bytes,
}

#[derive(Debug)]
pub(crate) struct RunningBench {
    bench: Bench,
    /// The client that waits for the reply, and the number of its request.
    conn: ConnId,
    tid: u64,
    /// By the monotonic clock.
    started: Duration,
    /// In bytes.
    submitted: u64,
    /// The transactions that have not committed, oldest first.
    in_progress: VecDeque<Token>,
}

fn object(n: u64) -> GHObject {
    HObject { oid: format!("disk_bw_test_{n}").as_str().into(), ..HObject::default() }.into()
}

/// A number of bytes as Ceph formats it in messages.
fn size(bytes: u64) -> String {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.iter().find(|(bits, _)| bytes >> bits > 0) {
        Some((bits, unit)) => format!("{} {unit}", bytes >> bits),
        None => format!("{bytes} B"),
    }
}

impl Bench {
    /// Refuses what would keep the OSD busy for too long, by the same limits as Ceph (`osd_bench_*`).
    pub(crate) fn new(args: &Args, cfg: &Config, available: u64) -> Result<Self, (i32, String)> {
        let number = |name| args.i64(name).and_then(|n| u64::try_from(n).ok()).filter(|n| *n > 0);
        let (count, mut block) = (number("count").unwrap_or(1 << 30), number("size").unwrap_or(4 << 20));
        let (largest, secs) = (cfg.u64("osd_bench_max_block_size"), cfg.u64("osd_bench_duration"));
        if block > largest {
            let largest = size(largest);
            let why = format!(
                "block 'size' values are capped at {largest}. If you wish to use a higher value, please adjust \
                 'osd_bench_max_block_size'"
            );
            return Err((EINVAL, why));
        }
        let (limit, rate, option) = if block < 1 << 20 {
            let iops = cfg.u64("osd_bench_small_size_max_iops");
            (block.saturating_mul(secs).saturating_mul(iops), format!("{iops} IOPS"), "osd_bench_small_size_max_iops")
        } else {
            let bytes = cfg.u64("osd_bench_large_size_max_throughput");
            (bytes.saturating_mul(secs), format!("{}/s", size(bytes)), "osd_bench_large_size_max_throughput")
        };
        if count > limit {
            let why = format!(
                "'count' values greater than {limit} for a block size of {}, assuming {rate}, for {secs} seconds, can \
                 cause ill effects on osd.  Please adjust '{option}' with a higher value if you wish to use a higher \
                 'count'.",
                size(block)
            );
            return Err((EINVAL, why));
        }
        if let Some(object) = number("object_size") {
            block = block.min(object);
        }
        if block > os::OBJECT_SIZE_MAX {
            return Err((EINVAL, "block 'size' must be less than 4 GiB, the limit of an object".into()));
        }
        if available < (2 * DEPTH * block).max(256 << 20) {
            return Err((ENOSPC, "the disk is too full for a benchmark".into()));
        }
        Ok(Self {
            format: Format::parse(args.format()).unwrap_or(Format::JsonPretty),
            count,
            block: Bytes::from(vec![0xa5; block as usize]),
        })
    }

    fn object(&self, offset: u64) -> GHObject {
        object(offset / self.block.len() as u64 % DEPTH)
    }

    fn result(&self, took: Duration) -> String {
        let secs = took.as_secs_f64().max(1e-9);
        let bytes = self.count as f64;
        Dump::obj()
            .with("bytes_written", self.count)
            .with("blocksize", self.block.len())
            .with("elapsed_sec", secs)
            .with("bytes_per_sec", bytes / secs)
            .with("iops", bytes / secs / self.block.len() as f64)
            .render(self.format, "osd_bench_results")
    }
}

impl Osd {
    pub(crate) fn start_bench(&mut self, cx: &mut Cx, conn: ConnId, tid: u64, bench: Bench) {
        let running =
            RunningBench { bench, conn, tid, started: cx.now.mono, submitted: 0, in_progress: VecDeque::new() };
        self.continue_bench(cx, running);
    }

    fn continue_bench(&mut self, cx: &mut Cx, mut running: RunningBench) {
        let bench = &running.bench;
        while running.submitted < bench.count && (running.in_progress.len() as u64) < DEPTH {
            let len = (bench.count - running.submitted).min(bench.block.len() as u64);
            let write = TxOp::Write {
                coll: Coll::Meta,
                oid: bench.object(running.submitted),
                off: 0,
                data: bench.block.slice(..len as usize),
                // The benchmark is about the disk, so nothing should stay in memory.
                fadvise: op_flag::FADVISE_DONTNEED,
            };
            running.in_progress.push_back(self.submit_own(cx, Transaction { ops: vec![write] }));
            running.submitted += len;
        }
        self.bench = Some(running);
    }

    /// Called for each transaction of the OSD's own that has committed.
    pub(crate) fn bench_committed(&mut self, cx: &mut Cx, token: Token) {
        let Some(mut running) = self.bench.take_if(|b| b.in_progress.front() == Some(&token)) else { return };
        running.in_progress.pop_front();
        if running.submitted < running.bench.count || !running.in_progress.is_empty() {
            return self.continue_bench(cx, running);
        }
        let remove = |n| TxOp::Remove { coll: Coll::Meta, oid: object(n) };
        self.submit_own(cx, Transaction { ops: (0..DEPTH).map(remove).collect() });
        let result = running.bench.result(cx.now.mono.saturating_sub(running.started));
        let reply = MCommandReply { r: 0, rs: String::new(), data: Bytes::from(result) };
        cx.send(running.conn, Message::new(reply).with_tid(running.tid));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(json: &str, available: u64) -> Result<Bench, (i32, String)> {
        Bench::new(&Args::parse(&[json.to_owned()]).unwrap(), &Config::daemon(), available)
    }

    #[test]
    fn what_would_stop_the_osd_for_long_is_refused_in_cephs_words() {
        let (errno, why) = asked(r#"{"prefix":"bench","count":100000000000,"size":4096}"#, 1 << 40).unwrap_err();
        assert_eq!(errno, EINVAL);
        let begin = "'count' values greater than 12288000 for a block size of 4 KiB, assuming 100 IOPS, for 30 seconds";
        assert!(why.starts_with(begin), "{why}");
        assert_eq!(asked(r#"{"prefix":"bench"}"#, 1 << 20).unwrap_err().0, ENOSPC);
        let bench = asked(r#"{"prefix":"bench"}"#, 1 << 40).unwrap();
        assert_eq!((bench.count, bench.block.len()), (1 << 30, 4 << 20));
    }

    #[test]
    fn a_block_that_no_object_can_hold_is_refused_whatever_the_options_allow() {
        let mut cfg = Config::daemon();
        for option in ["osd_bench_max_block_size", "osd_bench_large_size_max_throughput"] {
            cfg.set(option, "4G", types::options::Source::Override).unwrap();
        }
        let args = Args::parse(&[r#"{"prefix":"bench","size":4294967296}"#.to_owned()]).unwrap();
        assert_eq!(Bench::new(&args, &cfg, 0).unwrap_err().0, EINVAL);
    }
}
