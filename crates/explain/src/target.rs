//! The part of the cluster to explain.

use std::fmt;

use types::{OsdId, PgId, PoolId};

use crate::facts::Facts;
use crate::finding::Finding;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Cluster,
    Pg(PgId),
    Osd(OsdId),
    Pool(PoolId),
    /// The code of a health check, raised or not.
    Code(String),
    /// `pool/image`; see [`explain_image`](crate::explain_image).
    Image(String),
}

/// Why a word names no part of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownTarget(pub String);

impl fmt::Display for UnknownTarget {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for UnknownTarget {}

/// Codes of health checks that `explain` has causes for. They are valid targets even if they are not raised.
pub(crate) const CODES: &[&str] = &[
    "BLUEFS_SPILLOVER",
    "MON_CLOCK_SKEW",
    "MON_DISK_CRIT",
    "MON_DISK_LOW",
    "MON_DOWN",
    "OBJECT_MISPLACED",
    "OBJECT_UNFOUND",
    "OSDMAP_FLAGS",
    "OSD_BACKFILLFULL",
    "OSD_DOWN",
    "OSD_FULL",
    "OSD_HOST_DOWN",
    "OSD_NEARFULL",
    "OSD_ROOT_DOWN",
    "OSD_SCRUB_ERRORS",
    "OSD_SLOW_PING_TIME_BACK",
    "OSD_SLOW_PING_TIME_FRONT",
    "OSD_TOO_MANY_REPAIRS",
    "PG_AVAILABILITY",
    "PG_BACKFILL_FULL",
    "PG_DAMAGED",
    "PG_DEGRADED",
    "PG_NOT_DEEP_SCRUBBED",
    "PG_NOT_SCRUBBED",
    "PG_RECOVERY_FULL",
    "POOL_APP_NOT_ENABLED",
    "POOL_BACKFILLFULL",
    "POOL_FULL",
    "POOL_NEARFULL",
    "POOL_NO_REDUNDANCY",
    "POOL_UNMAPPED",
    "SLOW_OPS",
    "TOO_FEW_OSDS",
];

impl Target {
    /// Finds what a word names: a pool, a PG, an OSD with or without `osd.`, or a health check.
    ///
    /// # Errors
    /// If the cluster has nothing of that name.
    pub fn find(f: &Facts, word: Option<&str>) -> Result<Self, UnknownTarget> {
        let Some(word) = word else { return Ok(Self::Cluster) };
        if let Some((id, _)) = f.pools.iter().find(|(_, p)| p.name == word) {
            return Ok(Self::Pool(*id));
        }
        if let Ok(id) = word.parse::<PgId>() {
            let Some(pool) = f.pools.get(&id.pool) else {
                return Err(UnknownTarget(format!("no PG {word}: there is no pool with ID {}", id.pool)));
            };
            if id.seed >= pool.pg_num && !f.pgs.contains_key(&id) {
                let (name, last) = (&pool.name, PgId::new(id.pool, pool.pg_num.saturating_sub(1)));
                return Err(UnknownTarget(format!("no PG {word}: the last PG of pool {name} is {last}")));
            }
            return Ok(Self::Pg(id));
        }
        if let Ok(id) = word.strip_prefix("osd.").unwrap_or(word).parse::<OsdId>() {
            return match f.osds.contains_key(&id) {
                true => Ok(Self::Osd(id)),
                false => Err(UnknownTarget(format!("no osd.{id}: `ceph osd ls` lists the OSDs"))),
            };
        }
        let code = word.to_ascii_uppercase();
        if f.checks.contains_key(&code) || CODES.contains(&code.as_str()) {
            return Ok(Self::Code(code));
        }
        Err(UnknownTarget(format!(
            "'{word}' is not a PG (like 1.7f), OSD (osd.3), pool, image (pool/image) or health check (PG_DEGRADED) of this cluster"
        )))
    }

    /// Whether a finding is about this target.
    pub fn concerns(&self, finding: &Finding) -> bool {
        match self {
            Self::Cluster | Self::Image(_) => true,
            Self::Pg(id) => finding.pgs.contains(id),
            Self::Osd(id) => finding.osds.contains(id),
            Self::Pool(id) => finding.pools.contains(id) || finding.pgs.iter().any(|pg| pg.pool == *id),
            Self::Code(code) => finding.health.iter().any(|c| c == code),
        }
    }
}
