//! 4 KiB random reads from a program that needs much less CPU than the OSDs, to find out how many they can do.
//!
//!     read_load CEPH.CONF POOL SECONDS CONNECTIONS IN_FLIGHT [PID]
//!
//! `tests/clients/bench_threads.py` runs it. The cluster must be without keys. The pool is filled with objects first. Each
//! connection has so many reads in flight, sends half of them at once, and has the kernel discard the answers. With the PID
//! of an OSD, its CPU time is shown.

#![allow(clippy::disallowed_methods, reason = "it has clocks and threads")]
#![allow(unsafe_code, reason = "the standard library cannot discard what a socket has received")]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use messages::{MOSDOp, Message, MessageFrame};
use msgr::{Action, Config, ConnKey, Event, LinkKey, Messenger, Policies};
use osdmap::OsdMap;
use rados::{ObjectOp, Reply, Request};
use types::osd_op::{OpArgs, OsdOp, op, osd_flag};
use types::{EntityAddrVec, EntityName, HObject, OsdId, PoolId, SNAP_HEAD};

const OBJECTS: usize = 4096;
const OBJECT_BYTES: usize = 4096;
const WRITERS: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(30);

fn name(n: usize) -> String {
    format!("read-load-{n:06}")
}

/// Writes the objects.
fn fill(client: &dyn rbd::Cluster, pool: PoolId) -> Result<()> {
    std::thread::scope(|scope| {
        let write = |first: usize| {
            for n in (first..OBJECTS).step_by(WRITERS) {
                let args = OpArgs::Extent { offset: 0, length: OBJECT_BYTES as u64, truncate_size: 0, truncate_seq: 0 };
                let indata = Bytes::from(vec![n as u8; OBJECT_BYTES]);
                let ops = vec![OsdOp { op: op::WRITEFULL, args, indata, ..OsdOp::default() }];
                let object = ObjectOp { ops, ..ObjectOp::new(pool, name(n)) };
                match client.call(Request::Op(Box::new(object))) {
                    Reply::Op(reply) if reply.result == 0 => {}
                    other => bail!("writing {}: {other:?}", name(n)),
                }
            }
            Ok(())
        };
        let writers: Vec<_> = (0..WRITERS).map(|first| scope.spawn(move || write(first))).collect();
        writers.into_iter().try_for_each(|writer| writer.join().expect("a writer does not panic"))
    })
}

/// A read of each object that this OSD serves.
fn reads(map: &OsdMap, pool: PoolId, osd: OsdId) -> Vec<MessageFrame> {
    let read = |n| {
        let oid = name(n).into();
        let raw = map.object_to_pg(pool, &oid, &b""[..].into(), &b""[..].into(), None)?;
        let pgid = map.raw_pg_to_pg(raw)?;
        let hobj = HObject { oid, pool, hash: raw.seed, snap: SNAP_HEAD, ..HObject::default() };
        let args = OpArgs::Extent { offset: 0, length: OBJECT_BYTES as u64, truncate_size: 0, truncate_seq: 0 };
        let ops = vec![OsdOp { op: op::READ, args, ..OsdOp::default() }];
        let request =
            MOSDOp { pgid: pgid.into(), hobj, map_epoch: map.epoch, flags: osd_flag::READ, ops, ..MOSDOp::default() };
        (map.pg_primary(pgid) == osd).then(|| Message::new(request).encode(types::features::ALL))
    };
    (0..OBJECTS).filter_map(read).collect()
}

struct Connection {
    messenger: Messenger,
    conn: ConnKey,
    link: LinkKey,
    socket: TcpStream,
    started: Instant,
    buf: Vec<u8>,
    tid: u64,
}

impl Connection {
    fn open(nonce: u32, osd: OsdId, addrs: &EntityAddrVec) -> Result<Self> {
        let mut config =
            Config::new(EntityName::client(-1), "admin", EntityAddrVec::default(), Policies::for_clients());
        config.nonce = nonce;
        let mut messenger = Messenger::new(config);
        let started = Instant::now();
        let conn = messenger.peer(started.elapsed(), EntityName::osd(osd), addrs);
        let Some(Action::Dial { link, addr }) = messenger.poll_action() else { bail!("osd.{osd} has no address") };
        let socket = TcpStream::connect(addr)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        messenger.link_up(started.elapsed(), link);
        let mut connection = Self { messenger, conn, link, socket, started, buf: vec![0; 1 << 20], tid: 0 };
        while !matches!(connection.next_event()?.0, Event::Connected { .. }) {}
        Ok(connection)
    }

    fn flush(&mut self) -> Result<()> {
        if let Some(tx) = self.messenger.transmit(self.link).filter(|tx| !tx.is_empty()) {
            self.socket.write_all(&tx.take_all())?;
        }
        Ok(())
    }

    /// The next event, and the bytes that were read for it.
    fn next_event(&mut self) -> Result<(Event, usize)> {
        let mut total = 0;
        loop {
            if let Some(event) = self.messenger.poll_event() {
                return Ok((event, total));
            }
            self.flush()?;
            let n = self.receive()?;
            total += n;
            self.messenger.handle_bytes(self.started.elapsed(), self.link, &self.buf[..n]);
        }
    }

    fn receive(&mut self) -> Result<usize> {
        let n = self.socket.read(&mut self.buf)?;
        ensure!(n > 0, "the OSD has closed the connection");
        Ok(n)
    }

    fn send(&mut self, reads: &[MessageFrame], count: usize) -> Result<()> {
        for _ in 0..count {
            self.tid += 1;
            // An odd factor visits all objects in a scattered order.
            let read = &reads[(self.tid as usize).wrapping_mul(0x9e37_79b1) % reads.len()];
            self.messenger.send(Duration::ZERO, self.conn, MessageFrame { tid: self.tid, ..read.clone() });
        }
        self.flush()
    }

    /// Reads once, and returns the size of the answer on the socket.
    fn answer_len(&mut self, reads: &[MessageFrame]) -> Result<usize> {
        self.send(reads, 1)?;
        let (Event::Message { message, .. }, len) = self.next_event()? else { bail!("not an answer") };
        ensure!(message.data.len() == OBJECT_BYTES, "an answer without its data: {message:?}");
        Ok(len)
    }

    /// Waits for so many bytes, without copying them.
    fn discard(&self, len: usize) -> Result<()> {
        let flags = libc::MSG_TRUNC | libc::MSG_WAITALL;
        // SAFETY: with `MSG_TRUNC`, a TCP socket writes nothing to the buffer.
        let got = unsafe { libc::recv(self.socket.as_raw_fd(), std::ptr::null_mut(), len, flags) };
        ensure!(usize::try_from(got) == Ok(len), "answers are missing or too short");
        Ok(())
    }
}

/// Reads until a time; returns how many answers have arrived.
fn run(connections: &mut [Connection], reads: &[MessageFrame], in_flight: usize, until: Instant) -> Result<u64> {
    let (mut answer_len, batch, mut done) = (0, in_flight.div_ceil(2), 0);
    for connection in &mut *connections {
        answer_len = connection.answer_len(reads)?;
        connection.send(reads, in_flight)?;
    }
    while Instant::now() < until {
        for connection in &mut *connections {
            connection.discard(batch * answer_len)?;
            connection.send(reads, batch)?;
            done += batch as u64;
        }
    }
    // This only fits if every answer had its data.
    connections.iter().try_for_each(|connection| connection.discard(in_flight * answer_len))?;
    Ok(done)
}

/// User and system time of a process.
fn cpu(pid: &str) -> Result<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).with_context(|| format!("no process {pid}"))?;
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let ticks = |n: usize| fields.get(n).and_then(|f| f.parse::<u64>().ok()).unwrap_or(0);
    Ok(Duration::from_millis(10 * (ticks(11) + ticks(12))))
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [conf, pool, seconds, connections, in_flight, pid @ ..] = &args[..] else {
        bail!("usage: read_load CEPH.CONF POOL SECONDS CONNECTIONS IN_FLIGHT [PID]")
    };
    let (seconds, connections, in_flight): (u64, u32, usize) =
        (seconds.parse()?, connections.parse()?, in_flight.parse()?);
    let client = cli::tools::client(Path::new(conf), None, TIMEOUT)?;
    let Reply::Pool(pool) = client.call(Request::FindPool(pool.clone())) else { bail!("no pool {pool}") };
    fill(&*client, pool)?;
    let Reply::Map(map) = client.call(Request::LatestMap) else { bail!("no map") };
    let osd = map.osds().find(|osd| map.is_up(*osd)).context("no OSD is up")?;
    let reads = reads(&map, pool, osd);
    ensure!(!reads.is_empty(), "osd.{osd} serves no object");
    let cpu_of = |pid: &str| cpu(pid).map(|time| time.as_secs_f64());
    let before = (cpu_of("self")?, pid.first().map(|pid| cpu_of(pid)).transpose()?);
    let open = |n: u32| Connection::open(std::process::id() + (n << 22), osd, &map.addrs(osd));
    let mut connections = (0..connections).map(open).collect::<Result<Vec<_>>>()?;
    let done = run(&mut connections, &reads, in_flight, Instant::now() + Duration::from_secs(seconds))?;
    let per_op = |before: f64, after: f64| (after - before) * 1e6 / done as f64;
    println!("{} reads/s, {:.1} µs of CPU for each here", done / seconds, per_op(before.0, cpu_of("self")?));
    if let (Some(pid), Some(before)) = (pid.first(), before.1) {
        println!("{:.1} µs on the OSD", per_op(before, cpu_of(pid)?));
    }
    Ok(())
}
