//! Creates images (Ceph: `image::CreateRequest`).

use cls::rbd::features;
use denc::{ByteStr, to_bytes};
use types::errno::{EBADF, EDOM, EEXIST, EINVAL, ENOENT, ENOSYS};
use types::{PoolId, SNAP_HEAD};

use crate::cluster::{Pool, Result};
use crate::directory;
use crate::header::object_name;
use crate::layout::Layout;
use crate::object_map::{OBJECTS_MAX, map_object, state};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateOptions {
    /// The object size is 2 to this power.
    pub order: u8,
    pub features: u64,
    /// No striping if both are 0.
    pub stripe_unit: u64,
    pub stripe_count: u64,
    pub data_pool: Option<PoolId>,
    /// Do not make sure that images in the pool can have snapshots (`rbd_validate_pool = false`).
    pub skip_pool_validation: bool,
}

/// `rbd_default_features`.
const DEFAULT_FEATURES: u64 =
    features::LAYERING | features::EXCLUSIVE_LOCK | features::OBJECT_MAP | features::FAST_DIFF | features::DEEP_FLATTEN;

impl Default for CreateOptions {
    fn default() -> Self {
        Self {
            order: 22,
            features: DEFAULT_FEATURES,
            stripe_unit: 0,
            stripe_count: 0,
            data_pool: None,
            skip_pool_validation: false,
        }
    }
}

const ID_LEN_MAX: usize = 14;
const PREFIX_LEN_MAX: usize = 31;

/// Checks the options, and returns the resulting features, layout and data pool.
fn checked(pool: &Pool, size: u64, options: &CreateOptions) -> Result<(u64, Layout, Option<PoolId>)> {
    if options.features & !features::ALL != 0 {
        return Err(ENOSYS);
    }
    // As in Ceph, these are not for users, and an object map decides whether there are fast diffs.
    let mut wanted = options.features & !(features::INTERNAL | features::NON_PRIMARY | features::FAST_DIFF);
    if wanted & features::OBJECT_MAP != 0 {
        wanted |= features::FAST_DIFF;
    }
    if wanted & (features::OBJECT_MAP | features::JOURNALING) != 0 && wanted & features::EXCLUSIVE_LOCK == 0 {
        return Err(EINVAL);
    }
    // Spirula cannot write journals.
    if wanted & (features::JOURNALING | features::DIRTY_CACHE) != 0 {
        return Err(ENOSYS);
    }
    if !(12..=25).contains(&options.order) {
        return Err(EDOM);
    }
    let layout = match (options.stripe_unit, options.stripe_count) {
        (0, 0) => Layout::plain(options.order),
        (unit, count) => Layout::new(options.order, unit, count),
    };
    let layout = layout.ok_or(EINVAL)?;
    let is_striped = layout.stripe_count != 1 || layout.stripe_unit != layout.object_size();
    let data_pool = options.data_pool.filter(|id| *id != pool.id);
    let mut set = |feature: u64, on: bool| wanted = wanted & !feature | if on { feature } else { 0 };
    set(features::STRIPING, is_striped);
    set(features::DATA_POOL, data_pool.is_some());
    // This also prevents overflows of object numbers.
    let too_large = size > i64::MAX as u64 || wanted & features::OBJECT_MAP != 0 && layout.objects(size) > OBJECTS_MAX;
    if too_large { Err(EINVAL) } else { Ok((wanted, layout, data_pool)) }
}

fn new_id(pool: &Pool) -> String {
    let id = format!("{:x}{:x}", pool.cluster().global_id(), pool.cluster().random());
    id[id.len().saturating_sub(ID_LEN_MAX)..].to_owned()
}

/// Creates an empty image, and returns its ID.
///
/// # Errors
/// EEXIST if the name is taken; EINVAL, EDOM or ENOSYS if the options are invalid or not supported; EINVAL
/// if the pool for its data has snapshots of its own, unless the options skip that check.
pub fn create(pool: &Pool, name: &str, size: u64, options: &CreateOptions) -> Result<String> {
    let (features, layout, data_pool) = checked(pool, size, options)?;
    // An image of the old format has no entry in the directory.
    match directory::id_of(pool, name) {
        Err(ENOSYS) => return Err(EEXIST),
        Err(ENOENT) | Ok(_) => {}
        Err(errno) => return Err(errno),
    }
    if !options.skip_pool_validation {
        pool.other(data_pool.unwrap_or(pool.id), pool.nspace.clone()).reserve_for_image_snaps()?;
    }
    loop {
        let id = new_id(pool);
        match directory::add(pool, name, &id) {
            // The ID is taken.
            Err(EBADF) => continue,
            added => added?,
        }
        match make_header(pool, &id, size, features, layout, data_pool) {
            // The ID belongs to an image in the trash, which has no name. It must not be changed.
            Err(EEXIST) => directory::remove(pool, name, &id)?,
            Err(errno) => {
                let _ = directory::remove(pool, name, &id);
                return Err(errno);
            }
            Ok(()) => {
                return complete(pool, &id, size, features, layout).map(|()| id.clone()).inspect_err(|_| {
                    for oid in [map_object(&id, SNAP_HEAD), object_name(&id)] {
                        let _ = pool.run(pool.object(oid).remove());
                    }
                    let _ = directory::remove(pool, name, &id);
                });
            }
        }
    }
}

/// EEXIST if there is a header with this ID.
fn make_header(
    pool: &Pool,
    id: &str,
    size: u64,
    features: u64,
    layout: Layout,
    data_pool: Option<PoolId>,
) -> Result<()> {
    let prefix = match data_pool {
        Some(_) => format!("rbd_data.{}.{id}", pool.id),
        None => format!("rbd_data.{id}"),
    };
    if prefix.len() > PREFIX_LEN_MAX {
        return Err(EINVAL);
    }
    let mut e = denc::Encoder::new(0);
    e.u64(size);
    e.u8(layout.order);
    e.u64(features);
    e.put(&ByteStr::from(prefix));
    e.i64(data_pool.unwrap_or(-1));
    pool.run(pool.object(object_name(id)).create(true).call("rbd", "create", &e.finish(), true)).map(drop)
}

fn complete(pool: &Pool, id: &str, size: u64, features: u64, layout: Layout) -> Result<()> {
    if features & features::STRIPING != 0 {
        let input = to_bytes(&(layout.stripe_unit, layout.stripe_count), 0);
        pool.change(&object_name(id), "set_stripe_unit_count", &input)?;
    }
    if features & features::OBJECT_MAP != 0 {
        let input = to_bytes(&(layout.objects(size), state::NONEXISTENT), 0);
        pool.change(&map_object(id, SNAP_HEAD), "object_map_resize", &input)?;
    }
    Ok(())
}
