//! The options of a pool (`rbd config pool set`) and of an image. As in Ceph, they have precedence over a client's own.

use denc::{ByteStr, to_bytes};
use rados::{Reply, Request};
use sorted::SortedMap;
use types::alloc_hint::{COMPRESSIBLE, INCOMPRESSIBLE};
use types::errno::{ENOENT, EPERM};

use crate::clone::metadata_of;
use crate::cluster::{Pool, Result};
use crate::header::object_name;
use crate::image::Image;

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

impl Image {
    /// The flags of the hint that goes with each write: `rbd_compression_hint` of the image, its pool, or the monitors, as
    /// it was at the first write.
    pub(crate) fn alloc_flags(&self) -> Result<u32> {
        const OPTION: &str = "rbd_compression_hint";
        if let Some(flags) = self.alloc_flags.get() {
            return Ok(*flags);
        }
        let key = to_bytes(format!("conf_{OPTION}").as_str(), 0);
        let hint = match self.meta.ask::<ByteStr>(&object_name(&self.id), "rbd", "metadata_get", &key) {
            Err(ENOENT) => PoolOptions::read(&self.meta)?.0.remove(OPTION),
            found => Some(found?.to_string()),
        };
        let central = || match self.meta.cluster().call(Request::Config) {
            Reply::Config(mut options) => options.remove(OPTION),
            _ => None,
        };
        let flags = match hint.or_else(central).as_deref() {
            Some("compressible") => COMPRESSIBLE,
            Some("incompressible") => INCOMPRESSIBLE,
            _ => 0,
        };
        Ok(*self.alloc_flags.get_or_init(|| flags))
    }
}
