//! The level of a schedule: the cluster, a pool, a namespace, or an image.

use std::sync::Arc;

use denc::ByteStr;
use rbd::{Cluster, Pool};
use types::PoolId;
use types::errno::ENOENT;

use crate::mirror;
use crate::objects::{self, image_pools};
use crate::schedules::Kind;

/// What a schedule works on: the trash of a namespace, or the image with this ID.
pub type Target = (PoolId, String, String);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Level {
    /// `POOL/`, `POOL/NAMESPACE/` or `POOL/[NAMESPACE/]IMAGE`.
    pub name: String,
    pub pool: Option<PoolId>,
    pub nspace: Option<String>,
    /// An image's ID.
    pub image: Option<String>,
}

/// Splits a name into pool, namespace and image.
fn split(text: &str) -> Option<(&str, Option<&str>, Option<&str>)> {
    let (pool, rest) = text.split_once('/').filter(|(pool, _)| !pool.is_empty())?;
    let (nspace, image) = match rest.split_once('/') {
        Some((nspace, image)) => (Some(nspace), image),
        None => (None, rest),
    };
    let is_image = !image.contains(['/', '@']);
    is_image.then_some((pool, nspace, Some(image).filter(|image| !image.is_empty())))
}

impl Level {
    /// # Errors
    /// If the name is invalid, or does not exist.
    pub fn parse(cluster: &Arc<dyn Cluster>, kind: Kind, text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let (pool_name, nspace, image) = split(text).ok_or_else(|| format!("failed to parse {text}"))?;
        if image.is_some() && kind == Kind::TrashPurge {
            return Err(format!("invalid name {text}: image level is not allowed"));
        }
        let map = objects::map(cluster).map_err(types::errno::message)?;
        let id = map.pool_id(pool_name).ok_or_else(|| format!("pool {pool_name} does not exist"))?;
        if !image_pools(&map).contains_key(&id) {
            return Err(format!("{pool_name} is not an RBD pool"));
        }
        let mut level = Self { name: text.to_owned(), pool: Some(id), nspace: None, image: None };
        if nspace.is_none() && image.is_none() {
            return Ok(level);
        }
        let nspace = nspace.unwrap_or_default();
        let pool = Pool::open(cluster.clone(), pool_name, "").map_err(types::errno::message)?;
        if !nspace.is_empty() {
            let all = objects::namespaces(&pool).map_err(types::errno::message)?;
            if !all.iter().any(|known| known == nspace) {
                return Err(format!("namespace {nspace} does not exist"));
            }
            if kind == Kind::MirrorSnapshot && !mirror::has_image_mode(&pool.other(id, nspace.into())) {
                return Err(format!("namespace {nspace} is not in mirror image mode"));
            }
        }
        level.nspace = Some(nspace.to_owned());
        if let Some(image) = image {
            let pool = pool.other(id, nspace.into());
            let id = rbd::directory::id_of(&pool, image).map_err(|_| format!("image {image} does not exist"))?;
            if !mirror::uses_snapshots(&pool, &id) {
                return Err(format!("image {image} is not in snapshot mirror mode"));
            }
            if nspace.is_empty() {
                level.name = format!("{pool_name}/{image}");
            }
            level.image = Some(id);
        }
        Ok(level)
    }

    /// The level of a stored key; `None` if its namespace or image has been removed, or the image is no longer mirrored
    /// with snapshots.
    ///
    /// # Errors
    /// If the pool cannot be read.
    pub fn from_key(pool: &Pool, pool_name: &str, key: &str) -> Result<Option<Self>, i32> {
        let mut parts = key.splitn(3, '/');
        if parts.next() != Some(&pool.id.to_string()) {
            return Ok(None);
        }
        let (nspace, image) = (parts.next(), parts.next());
        let level = |name: String| Self {
            name,
            pool: Some(pool.id),
            nspace: nspace.map(str::to_owned),
            image: image.map(str::to_owned),
        };
        let Some(nspace) = nspace else { return Ok(Some(level(format!("{pool_name}/")))) };
        if !nspace.is_empty() && !objects::namespaces(pool)?.iter().any(|known| known == nspace) {
            return Ok(None);
        }
        let Some(image) = image else { return Ok(Some(level(format!("{pool_name}/{nspace}/")))) };
        let prefix = if nspace.is_empty() { pool_name.to_owned() } else { format!("{pool_name}/{nspace}") };
        let pool = pool.other(pool.id, ByteStr::from(nspace));
        if !rbd::mirror::has_snapshot_mode(&pool, image)? {
            return Ok(None);
        }
        match rbd::directory::name_of(&pool, image) {
            Ok((name, false)) => Ok(Some(level(format!("{prefix}/{name}")))),
            Ok((_, true)) | Err(ENOENT) => Ok(None),
            Err(errno) => Err(errno),
        }
    }

    /// The key in the pool's object, and in the output of commands.
    pub fn key(&self) -> String {
        let Some(pool) = self.pool else { return String::new() };
        let parts = [Some(pool.to_string()), self.nspace.clone(), self.image.clone()];
        parts.into_iter().flatten().collect::<Vec<_>>().join("/")
    }

    /// Whether `other` contains this level (Ceph: `LevelSpec.is_child_of`).
    pub fn is_below(&self, other: &Self) -> bool {
        if other.pool.is_none() {
            return self.pool.is_some();
        }
        if other.pool != self.pool {
            return false;
        }
        match (&other.nspace, &other.image) {
            (None, _) => self.nspace.is_some(),
            (nspace, None) => *nspace == self.nspace && self.image.is_some(),
            _ => false,
        }
    }

    /// Whether `status` of this level shows a target. As in Ceph, the default namespace includes all others there.
    pub fn shows(&self, (pool, nspace, image): &Target) -> bool {
        self.pool.is_none_or(|own| own == *pool)
            && self.nspace.as_ref().is_none_or(|own| own.is_empty() || own == nspace)
            && self.image.as_ref().is_none_or(|own| own == image)
    }
}

/// The keys of the levels that contain a target, starting with the lowest.
pub fn keys_of_levels((pool, nspace, image): &Target) -> Vec<String> {
    let mut keys = vec![format!("{pool}/{nspace}"), pool.to_string(), String::new()];
    if !image.is_empty() {
        keys.insert(0, format!("{pool}/{nspace}/{image}"));
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    fn level(pool: PoolId, nspace: Option<&str>, image: Option<&str>) -> Level {
        let owned = |text: Option<&str>| text.map(str::to_owned);
        Level { name: String::new(), pool: Some(pool), nspace: owned(nspace), image: owned(image) }
    }

    #[test]
    fn names_are_split_like_in_ceph() {
        assert_eq!(split("p/"), Some(("p", None, None)));
        assert_eq!(split("p/ns/"), Some(("p", Some("ns"), None)));
        assert_eq!(split("p//"), Some(("p", Some(""), None)));
        assert_eq!(split("p/i"), Some(("p", None, Some("i"))));
        assert_eq!(split("p//i"), Some(("p", Some(""), Some("i"))));
        for bad in ["p", "/", "a/b/c/d", "p/i@s"] {
            assert_eq!(split(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_level_contains_those_below_it() {
        let (pool, plain, nspace) = (level(1, None, None), level(1, Some(""), None), level(1, Some("ns"), None));
        let image = level(1, Some("ns"), Some("i"));
        assert_eq!([&pool, &plain, &nspace, &image].map(Level::key), ["1", "1/", "1/ns", "1/ns/i"]);
        assert!(pool.is_below(&Level::default()) && nspace.is_below(&pool) && image.is_below(&nspace));
        assert!(image.is_below(&pool) && !image.is_below(&plain) && !pool.is_below(&pool) && !pool.is_below(&nspace));
        assert!(!image.is_below(&level(2, None, None)));
        let target = (1, "ns".to_owned(), "i".to_owned());
        assert_eq!(keys_of_levels(&target), ["1/ns/i", "1/ns", "1", ""]);
        assert!(plain.shows(&target) && image.shows(&target) && !level(1, Some("x"), None).shows(&target));
    }
}
