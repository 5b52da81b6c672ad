//! `cp` and `cppool`.

use ::rados::ObjectOp;
use types::errno::{EINVAL, ENOENT};
use types::{ObjListSnapResponse, PoolId, SNAP_HEAD};

use super::contents::Contents;
use super::object::decoded;
use super::{Ctx, Failure, Options, Outcome, failed};

/// Data of up to this size is copied atomically: the default of `osd_max_write_size`, less room for attributes.
const PIECE: u64 = 88 << 20;

pub(super) fn cp(ctx: &mut Ctx, oid: &str) -> Outcome {
    let o = &ctx.o;
    if o.words.len() < 3 && o.target_pool.is_none() && o.target_locator.is_none() && o.target_nspace.is_none() {
        return Err(Failure("cannot copy object into itself".to_owned(), 1));
    }
    let (from, name) = (ctx.object(oid), o.words.get(2).map_or(oid, String::as_str).into());
    let to = ObjectOp { oid: name, ..target(ctx, &from)? };
    let what = describe(ctx, &from, &to);
    if (from.pool, &from.oid, &from.nspace, &from.key) == (to.pool, &to.oid, &to.nspace, &to.key) {
        return Err(failed(what, EINVAL));
    }
    if copy(ctx, &from, &to)? { Ok(()) } else { Err(failed(what, ENOENT)) }
}

/// Copies all objects of a pool to another pool, keeping their namespaces and locators.
pub(super) fn cppool(mut o: Options) -> Outcome {
    let (Some(from), Some(to)) = (o.words.get(1).cloned(), o.words.get(2).cloned()) else {
        return Err(Failure("cppool needs the names of two pools; -h or --help for usage".to_owned(), 1));
    };
    (o.pool, o.target_pool) = (Some(from.clone()), Some(to));
    let ctx = &mut Ctx::open(o)?;
    if target_pool(ctx)? == ctx.pool {
        return Err(Failure("cannot copy a pool into itself".to_owned(), 1));
    }
    crate::complain!("WARNING: pool copy does not preserve user_version, which some apps may rely on.");
    let objects = ctx.all_objects()?;
    // Ceph refuses every pool with images, even if they have no snapshots.
    if warn_of_snaps(ctx)? && !ctx.o.without_snaps && depends_on_snaps(ctx, &objects)? {
        return Err(Failure("nothing was copied; --yes-i-really-mean-it copies the pool without them".to_owned(), 1));
    }
    for object in objects {
        let to = target(ctx, &object)?;
        copy(ctx, &object, &to)?;
    }
    check_source_exists(ctx)?;
    out!("successfully copied pool {from}");
    Ok(())
}

/// Objects that are gone are skipped, and all of them seem so once their pool or snapshot is.
pub(super) fn check_source_exists(ctx: &mut Ctx) -> Outcome {
    let what = match ctx.session.latest_map()?.pool(ctx.pool) {
        Some(pool) if ctx.snap == SNAP_HEAD || pool.snaps.contains_key(&ctx.snap) => return Ok(()),
        Some(_) => "the snapshot of pool",
        None => "pool",
    };
    Err(Failure(format!("{what} {} was removed meanwhile, so the copy may be incomplete", ctx.pool_name), 1))
}

/// Whether clients manage the pool's snapshots. A copy still lists those of images, but they show the current data.
pub(super) fn warn_of_snaps(ctx: &mut Ctx) -> Result<bool, Failure> {
    let is_so = ctx.session.latest_map()?.pool(ctx.pool).is_some_and(|pool| pool.is_unmanaged_snaps_mode());
    if is_so {
        crate::complain!(
            "WARNING: self-managed snapshots in pool {}, such as those of images, are not copied",
            ctx.pool_name
        );
    }
    Ok(is_so)
}

/// Whether an object was written after a snapshot was made.
fn depends_on_snaps(ctx: &mut Ctx, objects: &[ObjectOp]) -> Result<bool, Failure> {
    for object in objects {
        let what = format!("error listing snapshots of {}/{}", ctx.pool_name, object.oid);
        let Some(reply) = ctx.run_if_exists(object.clone().list_snaps(), &what)? else { continue };
        let found: ObjListSnapResponse = decoded(&reply, 0, &what)?;
        if found.seq > 0 || found.clones.iter().any(|clone| clone.cloneid != SNAP_HEAD) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn target_pool(ctx: &mut Ctx) -> Result<PoolId, Failure> {
    let Some(name) = &ctx.o.target_pool else { return Ok(ctx.pool) };
    ctx.session.pool(name)?.map_err(|errno| failed(format!("error opening target pool {name}"), errno))
}

/// The object of the same name in the pool, namespace and locator of the `--target` options.
fn target(ctx: &mut Ctx, from: &ObjectOp) -> Result<ObjectOp, Failure> {
    let nspace = ctx.o.target_nspace.as_deref().map_or_else(|| from.nspace.clone(), Into::into);
    let key = ctx.o.target_locator.as_deref().map_or_else(|| from.key.clone(), Into::into);
    Ok(ObjectOp::new(target_pool(ctx)?, from.oid.clone()).in_namespace(nspace).with_key(key))
}

fn describe(ctx: &Ctx, from: &ObjectOp, to: &ObjectOp) -> String {
    let to_pool = ctx.o.target_pool.as_ref().unwrap_or(&ctx.pool_name);
    format!("error copying {}/{} => {to_pool}/{}", ctx.pool_name, from.oid, to.oid)
}

/// False if the source does not exist.
fn copy(ctx: &mut Ctx, from: &ObjectOp, to: &ObjectOp) -> Result<bool, Failure> {
    let what = describe(ctx, from, to);
    let Some(contents) = Contents::read(ctx, from, PIECE, &what)? else { return Ok(false) };
    contents.write(ctx, to, true)?.map(|()| true).map_err(|errno| failed(what, errno))
}
