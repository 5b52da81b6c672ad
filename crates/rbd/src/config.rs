//! The options of a pool (`rbd config pool set`). As in Ceph, they have precedence over a client's own.

use denc::ByteStr;
use sorted::SortedMap;
use types::errno::{ENOENT, EPERM};

use crate::clone::metadata_of;
use crate::cluster::{Pool, Result};

/// See the module documentation.
#[derive(Debug)]
pub struct PoolOptions(SortedMap<String, String>);

impl PoolOptions {
    /// # Errors
    /// If the cluster returns an error.
    pub fn read(pool: &Pool) -> Result<Self> {
        let metadata = match metadata_of(&pool.other(pool.id, ByteStr::default()), "rbd_info") {
            // A key for one namespace may not be allowed to read them.
            Err(ENOENT | EPERM) => SortedMap::new(),
            read => read?,
        };
        let options = metadata.iter().filter_map(|(key, value)| {
            let name = key.to_string().strip_prefix("conf_")?.to_owned();
            Some((name, String::from_utf8_lossy(value).into_owned()))
        });
        Ok(Self(options.collect()))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}
