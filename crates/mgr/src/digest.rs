//! Sums and health checks that the manager calculates for the monitor.

use node::Now;
use osdmap::OsdMap;
use sorted::SortedMap;
use types::flags::pg_state;
use types::{OsdStat, PoolId};

use crate::health::{self, Thresholds};
use crate::{Mgr, health_scrub};

/// `PGMapDigest`: sums over all PGs and OSDs.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Digest {
    /// PGs by state, such as `active+clean`; a PG that no OSD has reported yet is `unknown`.
    pub pgs_by_state: SortedMap<String, u64>,
    pub pools: SortedMap<PoolId, PoolSum>,
    /// Sums over the OSDs, in KiB.
    pub kb: u64,
    pub kb_used: u64,
    pub kb_avail: u64,
    pub objects: u64,
    /// Health checks by code, such as `PG_DEGRADED`.
    pub checks: SortedMap<String, HealthCheck>,
}

/// The sums of a pool.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PoolSum {
    /// Bytes that clients have stored, without further copies.
    pub bytes: u64,
    pub objects: u64,
    /// `pool_stat_t` encoded for the wire, for `MGetPoolStatsReply`.
    pub stat: bytes::Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// For information only.
    Ok,
    Warn,
    Err,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "HEALTH_OK",
            Self::Warn => "HEALTH_WARN",
            Self::Err => "HEALTH_ERR",
        }
    }
}

/// `health_check_t`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    pub severity: Severity,
    pub summary: String,
    pub count: u64,
    pub detail: Vec<String>,
}

impl Mgr {
    pub fn digest(&self, now: Now, map: &OsdMap, thresholds: Thresholds) -> Digest {
        let summary = self.summary(map);
        let mut checks = health::checks(&self.stats, now.wall.sec, thresholds.stuck_secs);
        checks.extend(health_scrub::checks(&self.stats, map, now.wall.sec, &thresholds.scrub));
        checks.extend(health::slow_ops(&self.slow_ops()).map(|check| ("SLOW_OPS".into(), check)));
        let trimming = health::slow_snap_trimming(&self.stats, thresholds.trimq);
        checks.extend(trimming.map(|check| ("PG_SLOW_SNAP_TRIMMING".into(), check)));
        checks.extend(health::spillover(&self.stats).map(|check| (OsdStat::SPILLOVER.into(), check)));
        let pools = summary.pools.iter().map(|(id, p)| {
            let sum = PoolSum {
                bytes: p.stats.sum.num_bytes.max(0) as u64,
                objects: p.stats.sum.num_objects.max(0) as u64,
                stat: denc::to_bytes(p, types::features::ALL),
            };
            (*id, sum)
        });
        Digest {
            pgs_by_state: summary.states.iter().map(|(s, n)| (pg_state::to_string(*s), *n)).collect(),
            pools: pools.collect(),
            kb: summary.statfs.total >> 10,
            kb_used: summary.statfs.used_raw() >> 10,
            kb_avail: summary.statfs.available >> 10,
            objects: summary.total.stats.sum.num_objects.max(0) as u64,
            checks,
        }
    }
}
