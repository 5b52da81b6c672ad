//! Creates, changes and removes images and their snapshots.

use ::rbd::{CloneOptions, CreateOptions, Keep, Pool, PoolOptions, Writer, lock, remove_or_keep};
use types::errno::{EBUSY, EEXIST, EINVAL, EMLINK, ENOENT, ENOTEMPTY, EXDEV};

use super::options::invalid;
use super::progress::Progress;
use super::show::group_path;
use super::spec::{Snap, Spec, Which};
use super::{Ctx, Failure, Result, failed};

/// The configuration for new images in a pool.
struct Defaults<'a> {
    ctx: &'a Ctx,
    of_pool: PoolOptions,
}

impl<'a> Defaults<'a> {
    fn of(ctx: &'a Ctx, pool: &Pool) -> Result<Self> {
        let of_pool =
            PoolOptions::read(pool).map_err(|errno| failed("error reading the options of the pool", errno))?;
        Ok(Self { ctx, of_pool })
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.of_pool.get(name).or_else(|| self.ctx.config(name)).filter(|value| !value.is_empty())
    }

    fn skips_pool_validation(&self) -> bool {
        const OPTION: &str = "rbd_validate_pool";
        let value = self.get(OPTION).and_then(|value| types::options::find(OPTION)?.check(value).ok());
        value.is_some_and(|value| value == "false")
    }
}

/// The options of a new image.
pub(super) fn create_options(ctx: &Ctx, pool: &Pool) -> Result<CreateOptions> {
    let o = &ctx.o;
    if o.number("image-format")?.is_some_and(|format| format != 2) {
        return Err(invalid("rbd: format 1 images can no longer be created; omit --image-format"));
    }
    let (default, defaults) = (CreateOptions::default(), Defaults::of(ctx, pool)?);
    let configured = |name: &str| defaults.get(name).and_then(types::options::parse_size);
    let features = match o.features()? {
        Some(features) => features,
        None => defaults.get("rbd_default_features").map_or(Ok(default.features), default_features)?,
    };
    Ok(CreateOptions {
        order: o.order()?.or(configured("rbd_default_order").map(|n| n as u8)).unwrap_or(default.order),
        features: o.without_single_client(features),
        stripe_unit: o.bytes("stripe-unit")?.or(configured("rbd_default_stripe_unit")).unwrap_or(0),
        stripe_count: o.number("stripe-count")?.or(configured("rbd_default_stripe_count")).unwrap_or(0),
        data_pool: data_pool(&defaults, pool)?,
        skip_pool_validation: defaults.skips_pool_validation(),
    })
}

/// Parses a number, or names separated by commas.
fn default_features(text: &str) -> Result<u64> {
    if let Ok(bits) = text.parse() {
        return Ok(bits);
    }
    let one = |name: &str| super::FEATURES.iter().find(|(_, n)| *n == name.trim()).map(|(feature, _)| *feature);
    let all = text.split(',').map(one).try_fold(0, |all, f| Some(all | f?));
    all.ok_or_else(|| invalid(format!("rbd: unknown feature in rbd_default_features: '{text}'")))
}

fn data_pool(defaults: &Defaults<'_>, pool: &Pool) -> Result<Option<types::PoolId>> {
    let name = defaults.ctx.o.value("data-pool").or_else(|| defaults.get("rbd_default_data_pool"));
    let open = |name: &str| {
        let found = Pool::open(pool.cluster().clone(), name, "");
        found.map(|pool| pool.id).map_err(|errno| failed(format!("error opening data pool '{name}'"), errno))
    };
    let id = name.map(open).transpose()?;
    if defaults.skips_pool_validation() {
        return Ok(id);
    }
    let (map, for_data) = (pool.map().map_err(|errno| failed("error reading the map", errno))?, id.unwrap_or(pool.id));
    if map.pools.get(&for_data).is_some_and(|pool| pool.is_pool_snaps_mode()) {
        let name = map.pool_name(for_data).unwrap_or_default();
        return Err(invalid(format!(
            "rbd: pool '{name}' has had snapshots of its own (mksnap), so images in it could have none: use another pool"
        )));
    }
    Ok(id)
}

pub(super) fn create(ctx: &mut Ctx) -> Result<()> {
    let spec = ctx.spec(Which::Source, Snap::Never, true)?;
    let size = ctx.o.size()?;
    // Checked before the pool is opened.
    ctx.o.check_new_image()?;
    let pool = ctx.pool_of(&spec)?;
    let options = create_options(ctx, &pool)?;
    ::rbd::create(&pool, &spec.image, size, &options).map_err(|errno| failed("create error", errno))?;
    if !ctx.o.is_set("thick-provision") {
        return Ok(());
    }
    let image = ctx.writer(&spec)?;
    let progress = Progress::new("Thick provisioning", ctx.o.is_set("no-progress"));
    let block = 1_u64 << options.order;
    let zeros = bytes::Bytes::from(vec![0; block as usize]);
    let written = ::rbd::each(0..size.div_ceil(block), &|done, of| progress.at(done, of), |no| {
        let at = no * block;
        image.write(at, &zeros.slice(..block.min(size - at) as usize))
    });
    progress
        .end(written)
        .map_err(|errno| failed("image created but error encountered during thick provisioning", errno))
}

pub(super) fn clone(ctx: &mut Ctx) -> Result<()> {
    let from = ctx.spec(Which::Source, Snap::Needed, false)?;
    let to = ctx.spec(Which::Dest, Snap::Never, true)?;
    let snap = from.snap.clone().unwrap_or_default();
    let parent = ctx.image(&Spec { snap: None, ..from }).map_err(|Failure(text, errno)| {
        Failure(text.replace("error opening image", "clone error: cannot open image"), errno)
    })?;
    let pool = ctx.pool_of(&to)?;
    let error = |errno| match errno {
        EXDEV => Failure("rbd: clone v2 required for cross-namespace clones.".to_owned(), errno),
        EINVAL => {
            let hint = "Protect the snapshot first (rbd snap protect), or use --rbd-default-clone-format 2.";
            Failure(format!("{}\n{hint}", failed("clone error", errno).0), errno)
        }
        errno => failed("clone error", errno),
    };
    let features = match ctx.o.features()? {
        None if ctx.o.is_set("image-shared") => Some(parent.header().map_err(error)?.features),
        said => said,
    };
    let striping = match (ctx.o.bytes("stripe-unit")?, ctx.o.number("stripe-count")?) {
        (None, None) => None,
        (unit, count) => Some((unit.unwrap_or(0), count.unwrap_or(0))),
    };
    let defaults = Defaults::of(ctx, &pool)?;
    let options = CloneOptions {
        order: ctx.o.order()?,
        features: features.map(|f| ctx.o.without_single_client(f)),
        striping,
        data_pool: data_pool(&defaults, &pool)?,
        old_format: is_old_format(&defaults, &pool).map_err(error)?,
        skip_pool_validation: defaults.skips_pool_validation(),
    };
    ::rbd::clone(&parent, &snap, &pool, &to.image, &options).map(drop).map_err(error)
}

/// `rbd_default_clone_format`; by default, the old format as long as the cluster allows clients that know no other.
fn is_old_format(defaults: &Defaults<'_>, pool: &Pool) -> ::rbd::Result<bool> {
    match defaults.get("rbd_default_clone_format") {
        Some("1") => Ok(true),
        Some("2") => Ok(false),
        _ => {
            let map = pool.map()?;
            Ok(map.min_compat_client().max(map.require_min_compat_client) < osdmap::Release::MIMIC)
        }
    }
}

pub(super) fn resize(ctx: &mut Ctx) -> Result<()> {
    let spec = ctx.spec(Which::Source, Snap::Never, false)?;
    let size = ctx.o.size()?;
    let image = ctx.freeing_writer(&spec)?;
    let now = image.size().map_err(|errno| failed("resize error", errno))?;
    let may_shrink = ctx.o.is_set("allow-shrink");
    if now == size {
        return Err(invalid("rbd: new size is equal to original size "));
    }
    if size < now && !may_shrink {
        return Err(invalid("rbd: shrinking an image is only allowed with the --allow-shrink flag"));
    }
    let progress = Progress::new("Resizing image", ctx.o.is_set("no-progress"));
    let done = progress.end(image.resize(size, may_shrink, &|done, of| progress.at(done, of)));
    done.map_err(|errno| failed("resize error", errno))
}

pub(super) fn remove(ctx: &mut Ctx) -> Result<()> {
    let spec = ctx.spec(Which::Source, Snap::Never, false)?;
    let pool = ctx.pool_of(&spec)?;
    let keep = Keep::configured(&pool, |name| ctx.config(name)).map_err(|errno| failed("delete error", errno))?;
    let progress = Progress::new("Removing image", ctx.o.is_set("no-progress"));
    let removed = progress.end(remove_or_keep(&pool, &spec.image, keep, &|done, of| progress.at(done, of)));
    removed.map_err(|errno| {
        let text = match errno {
            ENOTEMPTY => {
                let header = ::rbd::Image::open(&pool, &spec.image).and_then(|image| image.header());
                match header.is_ok_and(|h| h.snaps.values().any(|s| s.is_users())) {
                    true => {
                        "rbd: image has snapshots - these must be deleted with 'rbd snap purge' before the image can be \
                         removed."
                    }
                    false => {
                        "rbd: image has snapshots with linked clones - these must be deleted or flattened before the \
                         image can be removed."
                    }
                }
            }
            EBUSY => {
                "rbd: error: image still has watchers\nThis means the image is still open or the client using it crashed. \
                 Try again after closing/unmapping it or waiting 30s for the crashed client to timeout."
            }
            EMLINK => {
                let image = ::rbd::Image::open(&pool, &spec.image);
                let group = image.and_then(|image| group_path(&image)).ok().flatten().unwrap_or_default();
                let text = format!(
                    "rbd: error: image belongs to a group {group}\nRemove the image from the group and try again."
                );
                return Failure(text, errno);
            }
            errno => return failed("delete error", errno),
        };
        Failure(text.to_owned(), errno)
    })
}

pub(super) fn flatten(ctx: &mut Ctx) -> Result<()> {
    let spec = ctx.spec(Which::Source, Snap::Never, false)?;
    let image = ctx.writer(&spec)?;
    let progress = Progress::new("Image flatten", ctx.o.is_set("no-progress"));
    let done = progress.end(image.flatten(&|done, of| progress.at(done, of)));
    done.map_err(|errno| failed("flatten error", errno))
}

// --- snapshots

/// The image of a snapshot, and the snapshot's name.
fn snap_of(ctx: &mut Ctx) -> Result<(Writer, String)> {
    let spec = ctx.spec(Which::Source, Snap::Needed, false)?;
    Ok((ctx.writer(&spec)?, spec.snap.unwrap_or_default()))
}

pub(super) fn snap_create(ctx: &mut Ctx) -> Result<()> {
    let (skip, ignore) = (ctx.o.is_set("skip-quiesce"), ctx.o.is_set("ignore-quiesce-error"));
    if skip && ignore {
        return Err(invalid("rbd: ignore-quiesce-error cannot be used together with skip-quiesce"));
    }
    let (image, name) = snap_of(ctx)?;
    if name.contains(['/', '@']) {
        return Err(invalid(format!("rbd: invalid snap name '{name}'")));
    }
    let progress = Progress::new("Creating snap", ctx.o.is_set("no-progress"));
    let quiesce = match (skip, ignore) {
        (true, _) => ::rbd::Quiesce::Skip,
        (_, true) => ::rbd::Quiesce::Try,
        _ => ::rbd::Quiesce::Must,
    };
    progress.end(image.snap_create(&name, quiesce)).map_err(|errno| failed("failed to create snapshot", errno))
}

pub(super) fn snap_remove(ctx: &mut Ctx) -> Result<()> {
    let id = ctx.o.number("snap-id")?;
    let needed = if id.is_some() { Snap::Maybe } else { Snap::Needed };
    let spec = ctx.spec(Which::Source, needed, false)?;
    if id.is_some() && spec.snap.is_some() {
        return Err(invalid("rbd: trying to access snapshot using both name and id."));
    }
    let image = ctx.freeing_writer(&spec)?;
    let error = |errno| {
        let which = match (&spec.snap, id) {
            (Some(name), _) => format!("'{name}'"),
            (None, id) => format!("id {}", id.unwrap_or_default()),
        };
        match errno {
            EBUSY => Failure(format!("rbd: snapshot {which} is protected from removal."), errno),
            errno => failed("failed to remove snapshot", errno),
        }
    };
    let Some(name) = &spec.snap else { return image.snap_remove_id(id.unwrap_or_default()).map_err(error) };
    let progress = Progress::new("Removing snap", ctx.o.is_set("no-progress"));
    let force = ctx.o.is_set("force");
    let removed =
        if force { make_removable(&image, name, &progress) } else { Ok(()) }.and_then(|()| image.snap_remove(name));
    progress.end(removed).map_err(error)
}

/// Flattens the clones of a snapshot, and unprotects it.
fn make_removable(image: &Writer, name: &str, progress: &Progress) -> ::rbd::Result<()> {
    let header = image.header()?;
    let snap = header.snap_named(name).ok_or(ENOENT)?;
    for child in image.children(snap.id)? {
        let pool = image.pool().other(child.pool_id, child.pool_namespace.clone());
        let child = Writer::open_id(&pool, &child.image_id.to_string())?;
        child.flatten(&|done, of| progress.at(done, of))?;
    }
    if snap.is_protected { image.snap_unprotect(name) } else { Ok(()) }
}

pub(super) fn snap_purge(ctx: &mut Ctx) -> Result<()> {
    let spec = ctx.spec(Which::Source, Snap::Never, false)?;
    let image = ctx.freeing_writer(&spec)?;
    let error = |errno| failed("removing snaps failed", errno);
    let header = image.header().map_err(error)?;
    let (protected, others): (Vec<_>, Vec<_>) =
        header.snaps.values().filter(|s| s.is_users()).partition(|s| s.is_protected);
    if protected.is_empty() && others.is_empty() {
        return Ok(());
    }
    let progress = Progress::new("Removing all snapshots", ctx.o.is_set("no-progress"));
    if !protected.is_empty() {
        let names: Vec<&str> = protected.iter().map(|s| &s.name[..]).collect();
        let verb = if protected.len() == 1 { "is" } else { "are" };
        outln!(
            "rbd: error removing snapshot(s) '{}', which {verb} protected - these must be unprotected with \
             `rbd snap unprotect`.",
            names.join(",")
        );
    }
    let all = (others.len() + protected.len()) as u64;
    let remove = |(n, snap): (usize, &&::rbd::Snap)| {
        image.snap_remove(&snap.name)?;
        progress.at(n as u64 + 1, all)
    };
    let removed = others.iter().enumerate().try_for_each(remove);
    match removed {
        // Like Ceph: the progress line says that it failed, but the command succeeds.
        Ok(()) if !protected.is_empty() => drop(progress.end(Err::<(), _>(EBUSY))),
        removed => progress.end(removed).map_err(error)?,
    }
    Ok(())
}

pub(super) fn snap_rollback(ctx: &mut Ctx) -> Result<()> {
    let (image, name) = snap_of(ctx)?;
    let progress = Progress::new("Rolling back to snapshot", ctx.o.is_set("no-progress"));
    let done = progress.end(image.snap_rollback(&name, &|done, of| progress.at(done, of)));
    done.map_err(|errno| failed("rollback failed", errno))
}

pub(super) fn snap_protect(ctx: &mut Ctx) -> Result<()> {
    let (image, name) = snap_of(ctx)?;
    image.snap_protect(&name).map_err(|errno| match errno {
        EBUSY => Failure("rbd: snap is already protected".to_owned(), errno),
        errno => failed("protecting snap failed", errno),
    })
}

pub(super) fn snap_unprotect(ctx: &mut Ctx) -> Result<()> {
    let spec = ctx.spec(Which::Source, Snap::Needed, false)?;
    let (image, name) = (ctx.freeing_writer(&spec)?, spec.snap.unwrap_or_default());
    image.snap_unprotect(&name).map_err(|errno| match errno {
        EINVAL => Failure("rbd: snap is already unprotected".to_owned(), errno),
        errno => failed("unprotecting snap failed", errno),
    })
}

// --- advisory locks

/// The image, and the arguments after it.
fn lock_of(ctx: &mut Ctx, needed: &[&str]) -> Result<(::rbd::Image, Vec<String>)> {
    let spec = ctx.spec(Which::Source, Snap::Never, false)?;
    if let Some(missing) = needed.get(ctx.words.len()) {
        return Err(invalid(format!("rbd: {missing} was not specified")));
    }
    Ok((ctx.image(&spec)?, std::mem::take(&mut ctx.words)))
}

pub(super) fn lock_add(ctx: &mut Ctx) -> Result<()> {
    let (image, words) = lock_of(ctx, &["lock id"])?;
    let tag = ctx.o.value("shared");
    image.lock(&words[0], tag).map_err(|errno| match errno {
        EBUSY | EEXIST => {
            let how = if tag.is_some() { " with a different tag" } else { "" };
            Failure(format!("rbd: lock is already held by someone else{how}"), errno)
        }
        errno => failed("taking lock failed", errno),
    })
}

pub(super) fn lock_remove(ctx: &mut Ctx) -> Result<()> {
    let (image, words) = lock_of(ctx, &["lock id", "locker"])?;
    let error = |errno| failed("releasing lock failed", errno);
    let who = lock::parse_locker(&words[1]).map_err(error)?;
    image.evict(who, &words[0]).map_err(error)
}
