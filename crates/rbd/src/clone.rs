//! Clones of snapshots (Ceph: `image::CloneRequest`).

use bytes::Bytes;
use cls::rbd::{ChildSpec, ParentSpec, features};
use denc::{ByteStr, to_bytes};
use sorted::SortedMap;
use types::errno::{EINVAL, ENOENT, ENOSYS, EOPNOTSUPP, EXDEV};

use crate::cluster::{Pool, Result};
use crate::create::{CreateOptions, create};
use crate::directory::CHILDREN;
use crate::header::object_name;
use crate::image::Image;
use crate::remove::remove;

/// By default, a clone has the properties of its parent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CloneOptions {
    pub order: Option<u8>,
    pub features: Option<u64>,
    /// Stripe unit and count.
    pub striping: Option<(u64, u64)>,
    pub data_pool: Option<types::PoolId>,
    /// Create a clone that clients older than release 13 can use. The snapshot must be protected.
    pub old_format: bool,
    /// See [`CreateOptions::skip_pool_validation`].
    pub skip_pool_validation: bool,
}

/// Features that result from other options, and are not copied from the parent.
pub(crate) const IMPLICIT: u64 = features::STRIPING
    | features::DATA_POOL
    | features::FAST_DIFF
    | features::OPERATIONS
    | features::MIGRATING
    | features::NON_PRIMARY;

/// Creates a copy-on-write clone of a snapshot.
///
/// # Errors EEXIST if the name is taken; ENOSYS if the parent does not support clones; EINVAL if `old_format` is set
/// and the snapshot is not protected.
pub fn clone(parent: &Image, snap: &str, pool: &Pool, name: &str, options: &CloneOptions) -> Result<String> {
    let header = parent.header()?;
    let snap = header.snap_named(snap).ok_or(ENOENT)?;
    if options.old_format && parent.pool().nspace != pool.nspace {
        return Err(EXDEV);
    }
    let chosen = options.features.unwrap_or(header.features & !IMPLICIT);
    if !header.has(features::LAYERING) || chosen & features::LAYERING == 0 {
        return Err(ENOSYS);
    }
    if options.old_format && !snap.is_protected {
        return Err(EINVAL);
    }
    let (stripe_unit, stripe_count) = options.striping.unwrap_or(match options.order {
        // The parent's stripe unit may not fit another object size.
        Some(order) if order != header.layout.order => (0, 0),
        _ => (header.layout.stripe_unit, header.layout.stripe_count),
    });
    let order = options.order.unwrap_or(header.layout.order);
    let options_of_child = CreateOptions {
        order,
        features: chosen,
        stripe_unit,
        stripe_count,
        data_pool: options.data_pool,
        skip_pool_validation: options.skip_pool_validation,
    };
    let id = create(pool, name, snap.size, &options_of_child)?;
    let spec = ParentSpec {
        pool_id: parent.pool().id,
        pool_namespace: parent.pool().nspace.clone(),
        image_id: parent.id[..].into(),
        snap_id: snap.id,
    };
    attach(parent, pool, &id, &spec, snap.size, options.old_format).inspect_err(|_| {
        let _ = remove(pool, name, &crate::quiet);
    })?;
    Ok(id)
}

fn attach(parent: &Image, pool: &Pool, id: &str, spec: &ParentSpec, size: u64, old_format: bool) -> Result<()> {
    let header = object_name(id);
    // The object class refuses a parent with an overlap of 0.
    if size > 0 {
        pool.change(&header, "parent_attach", &to_bytes(&(spec.clone(), (size, false)), 0))?;
        if old_format {
            let key = (spec.pool_id, (spec.image_id.clone(), spec.snap_id));
            pool.change(CHILDREN, "add_child", &to_bytes(&(key, ByteStr::from(id)), 0))?;
            // The snapshot may have been unprotected before the clone was registered.
            let now = Image::open_id(parent.pool(), &parent.id)?.header()?;
            if !now.snaps.get(&spec.snap_id).is_some_and(|s| s.is_protected) {
                return Err(EINVAL);
            }
        } else {
            let is_child = features::operation::CLONE_CHILD;
            pool.change(&header, "op_features_set", &to_bytes(&(is_child, is_child), 0))?;
            let child =
                ChildSpec { pool_id: pool.id, pool_namespace: pool.nspace.clone(), image_id: ByteStr::from(id) };
            let input = to_bytes(&(spec.snap_id, child), 0);
            parent.pool().change(&parent.header_object(), "child_attach", &input)?;
        }
    }
    copy_metadata(parent, pool, &header)
}

fn copy_metadata(parent: &Image, pool: &Pool, to: &str) -> Result<()> {
    let all = inherited_metadata(parent)?;
    if all.is_empty() { Ok(()) } else { pool.change(to, "metadata_set", &to_bytes(&all, 0)) }
}

/// What clones and mirrors get of [`metadata`]. Programs such as ceph-csi name keys `.rbd…` so that they stay with one image.
pub(crate) fn inherited_metadata(image: &Image) -> Result<SortedMap<ByteStr, Bytes>> {
    Ok(metadata(image)?.into_iter().filter(|(key, _)| !key.as_bytes().starts_with(b".rbd")).collect())
}

/// The key-value pairs of `rbd image-meta`.
pub(crate) fn metadata(image: &Image) -> Result<SortedMap<ByteStr, Bytes>> {
    metadata_of(image.pool(), &image.header_object())
}

/// The key-value pairs that an object has for an image or a pool.
pub(crate) fn metadata_of(pool: &Pool, oid: &str) -> Result<SortedMap<ByteStr, Bytes>> {
    const PAGE: u64 = 64;
    let mut all = SortedMap::new();
    let mut after = ByteStr::default();
    loop {
        let input = to_bytes(&(after, PAGE), 0);
        let page: SortedMap<ByteStr, Bytes> = match pool.ask(oid, "rbd", "metadata_list", &input) {
            Err(EOPNOTSUPP) => return Ok(all),
            page => page?,
        };
        let is_last = (page.len() as u64) < PAGE;
        after = page.keys().next_back().cloned().unwrap_or_default();
        all.extend(page);
        if is_last {
            return Ok(all);
        }
    }
}
