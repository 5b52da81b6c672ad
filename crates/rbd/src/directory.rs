//! The images of a pool with their names and IDs, and the trash.

use bytes::Bytes;
use cls::rbd::TrashSpec;
pub use cls::rbd::trash::source;
pub(crate) use cls::rbd::trash::state;
use denc::{ByteStr, to_bytes};
use sorted::SortedMap;
use types::errno::{EEXIST, ENOENT, ENOSYS, MAX_ERRNO};

use crate::cluster::{Errno, Pool, Result, decoded};

pub(crate) const DIRECTORY: &str = "rbd_directory";
pub(crate) const TRASH: &str = "rbd_trash";
/// `TRASH_IMAGE_SOURCE_USER`: a user has moved the image to the trash. `source` has the others.
pub(crate) const BY_USER: u8 = 0;
pub(crate) const CHILDREN: &str = "rbd_children";

/// Entries per request.
const PAGE: u64 = 1024;

pub(crate) fn id_object(name: &str) -> String {
    format!("rbd_id.{name}")
}

/// Reads all pages of a list.
fn pages<T: denc::Decode>(pool: &Pool, oid: &str, method: &str) -> Result<SortedMap<ByteStr, T>> {
    let mut all = SortedMap::new();
    let mut after = ByteStr::default();
    loop {
        let page: SortedMap<ByteStr, T> = match pool.ask(oid, "rbd", method, &to_bytes(&(after, PAGE), 0)) {
            Err(ENOENT) => return Ok(all),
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

/// The IDs of all images by name.
///
/// # Errors
/// If the pool's directory cannot be read.
pub fn list(pool: &Pool) -> Result<SortedMap<ByteStr, ByteStr>> {
    pages(pool, DIRECTORY, "dir_list")
}

/// The names of the images of format 1, which have no IDs. The directory object contains them as its data (Ceph:
/// `Image::list_images`).
///
/// # Errors
/// If the directory cannot be read.
pub fn list_format1(pool: &Pool) -> Result<Vec<ByteStr>> {
    let data = match pool.run(pool.object(DIRECTORY).read(0, 0)) {
        Err(ENOENT) => return Ok(Vec::new()),
        reply => reply?.data(0),
    };
    if data.is_empty() {
        return Ok(Vec::new());
    }
    let (_, images): (Bytes, SortedMap<ByteStr, Bytes>) = decoded(data)?;
    Ok(images.into_keys().collect())
}

/// The images in the trash by ID.
///
/// # Errors
/// As [`list`].
pub fn trash(pool: &Pool) -> Result<SortedMap<ByteStr, TrashSpec>> {
    pages(pool, TRASH, "trash_list")
}

/// # Errors
/// ENOENT if no image has this name; ENOSYS if the image has format 1, which is not supported.
pub fn id_of(pool: &Pool, name: &str) -> Result<String> {
    match pool.ask::<ByteStr>(&id_object(name), "rbd", "get_id", &[]) {
        Err(ENOENT) => match pool.run(pool.object(format!("{name}.rbd")).stat()) {
            Ok(_) => Err(ENOSYS),
            Err(_) => Err(ENOENT),
        },
        id => Ok(id?.to_string()),
    }
}

/// The name of an image, and whether it is in the trash.
///
/// # Errors
/// ENOENT if the image does not exist.
pub fn name_of(pool: &Pool, id: &str) -> Result<(String, bool)> {
    let key = to_bytes(id, 0);
    match pool.ask::<ByteStr>(DIRECTORY, "rbd", "dir_get_name", &key) {
        Err(ENOENT) => Ok((pool.ask::<TrashSpec>(TRASH, "rbd", "trash_get", &key)?.name.to_string(), true)),
        name => Ok((name?.to_string(), false)),
    }
}

/// Whether a pool has this namespace. The default namespace, without a name, always exists.
///
/// # Errors
/// If the pool cannot be read.
pub fn has_namespace(pool: &Pool, name: &str) -> Result<bool> {
    let nspace = pool.other(pool.id, name.into());
    let ready = to_bytes(&state::NORMAL, 0);
    match nspace.run(nspace.object(DIRECTORY).call("rbd", "dir_state_assert", &ready, false)) {
        _ if name.is_empty() => Ok(true),
        Err(ENOENT) => Ok(false),
        found => found.map(|_| true),
    }
}

pub(crate) fn add(pool: &Pool, name: &str, id: &str) -> Result<()> {
    let mut op = pool.object(DIRECTORY);
    if !pool.nspace.is_empty() {
        op = op.call("rbd", "dir_state_assert", &to_bytes(&state::NORMAL, 0), false);
    }
    pool.run(op.call("rbd", "dir_add_image", &names(name, id), true))?;
    let op = pool.object(id_object(name)).create(true).call("rbd", "set_id", &to_bytes(id, 0), true);
    pool.run(op).map(drop).inspect_err(|_| {
        // The name belongs to another image, so remove only our entry.
        let _ = pool.change(DIRECTORY, "dir_remove_image", &names(name, id));
    })
}

/// Gives an image its name back. Unlike [`add`], this can be repeated after an interruption. EEXIST: the name belongs to
/// another image.
pub(crate) fn add_again(pool: &Pool, name: &str, id: &str) -> Result<()> {
    let op = pool.object(id_object(name)).create(true).call("rbd", "set_id", &to_bytes(id, 0), true);
    match pool.run(op) {
        Err(EEXIST) if id_of(pool, name)? == id => {}
        added => drop(added?),
    }
    match pool.change(DIRECTORY, "dir_add_image", &names(name, id)) {
        Err(EEXIST) if pool.ask::<ByteStr>(DIRECTORY, "rbd", "dir_get_id", &to_bytes(name, 0))? == *id => Ok(()),
        added => added,
    }
}

pub(crate) fn remove(pool: &Pool, name: &str, id: &str) -> Result<()> {
    let missing_is_fine = |errno: Errno| if errno == ENOENT || errno >= MAX_ERRNO { Ok(()) } else { Err(errno) };
    // Another client may have removed the image, and a new one may have its name.
    let remove = pool.object(id_object(name)).cmpext(0, to_bytes(id, 0)).remove();
    pool.run(remove).map(drop).or_else(missing_is_fine)?;
    pool.change(DIRECTORY, "dir_remove_image", &names(name, id)).or_else(missing_is_fine)
}

fn names(name: &str, id: &str) -> bytes::Bytes {
    to_bytes(&(ByteStr::from(name), ByteStr::from(id)), 0)
}
