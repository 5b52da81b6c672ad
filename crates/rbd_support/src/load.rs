//! `rbd perf image stats` and `counters`: the I/O that OSDs have counted, with the names of the images.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mgr::ImageLoad;
use rbd::{Cluster, Pool};
use serde_json::{Map, Value, json};
use sorted::SortedMap;
use types::errno::ENOENT;
use types::{PoolId, UTime};

use crate::failure::{Failure, Result};
use crate::{objects, python, spec};

const COLUMNS: [&str; 6] = ["write_ops", "read_ops", "write_bytes", "read_bytes", "write_latency", "read_latency"];
/// If there are more images, only the busiest are shown.
const IMAGES_MAX: usize = 64;
/// If a name is missing, the names are read again, but only after this time.
const MIN_AGE: Duration = Duration::from_secs(5);
/// After this time the names are read again anyway, because images may have been renamed.
const MAX_AGE: Duration = Duration::from_secs(300);

struct Cached {
    read_at: Instant,
    names: SortedMap<String, String>,
}

/// The names of images by their IDs, for each pool and namespace.
#[derive(Default)]
pub struct Names(BTreeMap<(PoolId, String), Cached>);

impl Names {
    fn find(&mut self, cluster: &Arc<dyn Cluster>, pool: (PoolId, &str), id: &str) -> Option<String> {
        let key = (pool.0, pool.1.to_owned());
        let is_current = |cached: &Cached| {
            let age = cached.read_at.elapsed();
            age < MIN_AGE || cached.names.contains_key(id) && age < MAX_AGE
        };
        if !self.0.get(&key).is_some_and(is_current) {
            let names = list(cluster, pool).unwrap_or_default();
            self.0.insert(key.clone(), Cached { read_at: Instant::now(), names });
        }
        self.0.get(&key)?.names.get(id).cloned()
    }
}

fn list(
    cluster: &Arc<dyn Cluster>,
    (id, nspace): (PoolId, &str),
) -> std::result::Result<SortedMap<String, String>, i32> {
    let map = objects::map(cluster)?;
    let name = map.pool_names.get(&id).ok_or(ENOENT)?;
    let pool = Pool::open(cluster.clone(), &name.to_string(), nspace)?;
    Ok(rbd::directory::list(&pool)?.into_iter().map(|(name, id)| (id.to_string(), name.to_string())).collect())
}

/// Runs `rbd perf image WHAT`, where `WHAT` is `stats` or `counters`.
///
/// # Errors
/// If the pool does not exist.
pub fn answer(
    cluster: &Arc<dyn Cluster>,
    names: &mut Names,
    now: UTime,
    (what, pool_spec, sort_by): (&str, &str, &str),
    mut loads: Vec<ImageLoad>,
) -> Result<String> {
    let wanted = spec::parse_pool(pool_spec)?;
    let map = objects::map(cluster).map_err(|errno| Failure::rados(errno, "no map"))?;
    if let Some((pool, nspace)) = &wanted {
        let missing = || Failure::rados(ENOENT, &format!("Pool '{pool}' not found"));
        let id = map.pool_id(pool).ok_or_else(missing)?;
        loads.retain(|load| load.image.0 == id && load.image.1 == *nspace.as_str());
    }
    let by = COLUMNS.iter().position(|column| *column == sort_by).unwrap_or(0);
    loads.sort_by(|a, b| b.rates[by].total_cmp(&a.rates[by]));
    let mut pools: Vec<String> = Vec::new();
    let mut images = Vec::new();
    for load in loads {
        if images.len() == IMAGES_MAX {
            break;
        }
        let (id, nspace, image) = (load.image.0, load.image.1.to_string(), load.image.2.to_string());
        let data: Value = match what {
            "stats" if load.rates != [0.0; 6] => json!(load.rates),
            "counters" if load.sums != [0; 6] => json!(load.sums),
            _ => continue,
        };
        let Some(pool) = map.pool_names.get(&id) else { continue };
        // Without a name, the image was removed or is in the trash.
        let Some(name) = names.find(cluster, (id, &nspace), &image) else { continue };
        let pool = if nspace.is_empty() { pool.to_string() } else { format!("{pool}/{nspace}") };
        let index = pools.iter().position(|known| *known == pool).unwrap_or_else(|| {
            pools.push(pool);
            pools.len() - 1
        });
        images.push(Value::Object(Map::from_iter([(format!("{index}/{name}"), data)])));
    }
    let pools: Map<String, Value> =
        pools.into_iter().enumerate().map(|(n, pool)| (n.to_string(), pool.into())).collect();
    let one = what.trim_end_matches('s');
    let report = Map::from_iter([
        ("timestamp".to_owned(), json!(f64::from(now.sec))),
        (format!("{one}_descriptors"), json!(COLUMNS)),
        ("pool_descriptors".to_owned(), Value::Object(pools)),
        (what.to_owned(), Value::Array(images)),
    ]);
    Ok(python::line(&Value::Object(report)))
}
