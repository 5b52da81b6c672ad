//! Many OSDs without disks, to measure what a large cluster costs its monitors and manager (`tests/monitoring/large.py`).
//!
//!     osd_reports CEPH.CONF COUNT
//!
//! They are real ones: they join the cluster and report to the manager. But they never get a PG, and say that all PGs that
//! the map gives them are active and clean.

#![allow(clippy::disallowed_methods, reason = "it has clocks and threads")]

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use messages::Body;
use monclient::MonAddr;
use node::{Dest, Endpoint, Input, Logging, Node, Now, Output};
use os::ObjectRead;
use osd::Osd;
use osdmap::OsdMap;
use rados::{Reply, Request};
use runtime::{Endpoints, Identity, Listen, MemDisk, RuntimeConfig, completions, run_node};
use serde_json::json;
use types::flags::pg_state;
use types::{EntityName, OsdId, PgId, PgStat, StoreStatfs, UTime, Uuid};

const OSDS_PER_HOST: i32 = 10;
const OBJECTS_PER_PG: i64 = 1000;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The statistics of all PGs by their primary, from the newest map.
type Pgs = Arc<Mutex<BTreeMap<OsdId, BTreeMap<PgId, PgStat>>>>;

struct Reporter {
    osd: Osd,
    id: OsdId,
    pgs: Pgs,
}

impl Reporter {
    fn fill(&self, msg: &mut messages::MPGStats, now: Now) {
        let pgs = self.pgs.lock().unwrap_or_else(PoisonError::into_inner);
        msg.pg_stat = pgs.get(&self.id).cloned().unwrap_or_default();
        for stat in msg.pg_stat.values_mut() {
            stat.reported_seq = now.mono.as_millis() as u64;
            (stat.last_fresh, stat.last_active, stat.last_clean) = (now.wall, now.wall, now.wall);
        }
        msg.osd_stat.statfs =
            StoreStatfs { total: 4 << 40, available: 3 << 40, allocated: 1 << 40, ..Default::default() };
    }
}

impl Node for Reporter {
    fn handle(&mut self, now: Now, store: &dyn ObjectRead, input: Input, out: &mut Vec<Output>) {
        let input = match input {
            Input::Message { msg, .. } if matches!(msg.body, Body::MOSDPGCreate2(_)) => Input::Continue,
            other => other,
        };
        let mut own = Vec::new();
        self.osd.handle(now, store, input, &mut own);
        // Nobody answers heartbeats, and nobody complains.
        own.retain(|output| match output {
            Output::Send { to: Dest::Peer { via: Endpoint::HbBack | Endpoint::HbFront, .. }, .. } => false,
            Output::Send { msg, .. } => !matches!(msg.body, Body::MOSDFailure(_)),
            _ => true,
        });
        for output in &mut own {
            if let Output::Send { msg, .. } = output
                && let Body::MPGStats(stats) = &mut msg.body
            {
                self.fill(stats, now);
            }
        }
        out.append(&mut own);
    }

    fn next_wakeup(&self) -> Option<Duration> {
        self.osd.next_wakeup()
    }

    fn runnable(&self) -> bool {
        self.osd.runnable()
    }

    fn logging(&self) -> Logging {
        self.osd.logging()
    }
}

fn stats_of(map: &OsdMap, now: UTime) -> BTreeMap<OsdId, BTreeMap<PgId, PgStat>> {
    let mut all: BTreeMap<OsdId, BTreeMap<PgId, PgStat>> = BTreeMap::new();
    for (pool, info) in &map.pools {
        for pg in (0..info.pg_num).map(|seed| PgId::new(*pool, seed)) {
            let place = map.pg_to_up_acting(pg);
            let mut stat = PgStat { state: pg_state::ACTIVE | pg_state::CLEAN, ..PgStat::default() };
            (stat.created, stat.reported_epoch, stat.last_epoch_clean) = (map.epoch, map.epoch, map.epoch);
            (stat.last_scrub_stamp, stat.last_deep_scrub_stamp, stat.last_change) = (now, now, now);
            let sum = &mut stat.stats.sum;
            (sum.num_objects, sum.num_bytes) = (OBJECTS_PER_PG, OBJECTS_PER_PG << 22);
            sum.num_object_copies = OBJECTS_PER_PG * i64::from(info.size);
            (stat.up_primary, stat.acting_primary) = (place.up_primary, place.acting_primary);
            (stat.up, stat.acting) = (place.up, place.acting);
            all.entry(stat.acting_primary).or_default().insert(pg, stat);
        }
    }
    all
}

/// Runs one OSD until the process ends.
fn run(id: OsdId, uuid: Uuid, fsid: Uuid, mons: Vec<MonAddr>, pgs: Pgs) -> Result<i32> {
    let listen =
        |endpoint| Listen { endpoint, addr: SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 0), nonce: id as u32 + 1 };
    let endpoints = [Endpoint::Public, Endpoint::Cluster, Endpoint::HbBack, Endpoint::HbFront].map(listen);
    let endpoints = Endpoints::bind(&endpoints)?;
    let host = format!("h{}", id / OSDS_PER_HOST);
    let place = [("crush_location".to_owned(), format!("host={host} root=default"))];
    let osd = Osd::new(osd::Setup {
        whoami: id,
        fsid,
        osd_fsid: uuid,
        listening: endpoints.listening(),
        mons,
        hostname: host,
        pid: 1,
        options: vec![],
        metadata: place.into(),
        seed: id as u64,
    });
    let (completions, queue) = completions();
    let identity = Identity { key: None, seed: runtime::entropy()? };
    let config = RuntimeConfig {
        handle_signals: false,
        read_threads: 1,
        ..RuntimeConfig::new(EntityName::osd(id), id.to_string(), identity)
    };
    run_node(Reporter { osd, id, pgs }, endpoints, MemDisk::new(completions), queue, config)
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [conf, count] = &args[..] else { bail!("usage: osd_reports CEPH.CONF COUNT") };
    let (path, count) = (Path::new(conf), count.parse::<OsdId>().context("COUNT")?);
    runtime::raise_file_limit()?;
    let client = cli::tools::client(path, None, TIMEOUT)?;
    let settings = cli::conf::read(path)?;
    let fsid: Uuid =
        settings.get("global", "fsid").context("no fsid")?.parse().map_err(|_| anyhow::anyhow!("bad fsid"))?;
    let addrs = (0..).zip(cli::conf::monitors(&settings, "client.admin")?);
    let mons: Vec<MonAddr> = addrs.map(|(rank, addr)| MonAddr { rank, addrs: addr.into() }).collect();
    let pgs = Pgs::default();
    for id in 0..count {
        let uuid: Uuid =
            format!("00000000-0000-4000-8000-{id:012x}").parse().map_err(|_| anyhow::anyhow!("bad uuid"))?;
        let cmd = json!({"prefix": "osd new", "uuid": uuid.to_string(), "id": id.to_string()}).to_string();
        match client.call(Request::MonCommand { cmd, data: Bytes::new() }) {
            Reply::Command(reply) if reply.r == 0 => {}
            other => bail!("osd new {id}: {other:?}"),
        }
        let (mons, pgs) = (mons.clone(), pgs.clone());
        std::thread::Builder::new().name(format!("osd.{id}")).spawn(move || run(id, uuid, fsid, mons, pgs))?;
    }
    let mut epoch = 0;
    loop {
        if let Reply::Map(map) = client.call(Request::LatestMap)
            && map.epoch != epoch
        {
            epoch = map.epoch;
            let now = UTime::from_duration(SystemTime::now().duration_since(UNIX_EPOCH)?);
            *pgs.lock().unwrap_or_else(PoisonError::into_inner) = stats_of(&map, now);
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}
