//! The names of pools, namespaces and images in commands.

use rbd::{Cluster, Pool};
use std::sync::Arc;

use crate::failure::{Failure, Result};

/// The manager names the pool if `rbd_default_pool` is another one.
const DEFAULT_POOL: &str = "rbd";

/// `[POOL/[NAMESPACE/]]IMAGE`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageSpec {
    pub pool: String,
    pub nspace: String,
    pub image: String,
}

impl ImageSpec {
    /// # Errors
    /// If the name is invalid.
    pub fn parse(text: &str) -> Result<Self> {
        let parts: Vec<&str> = text.split('/').collect();
        let (pool, nspace, image) = match parts[..] {
            [image] => (DEFAULT_POOL, "", image),
            [pool, image] => (pool, "", image),
            [pool, nspace, image] if !nspace.is_empty() => (pool, nspace, image),
            _ => ("", "", ""),
        };
        if pool.is_empty() || image.is_empty() || image.contains('@') {
            return Err(Failure::invalid(format!("Invalid image spec: {text}")));
        }
        Ok(Self { pool: pool.to_owned(), nspace: nspace.to_owned(), image: image.to_owned() })
    }

    /// # Errors
    /// If the pool does not exist.
    pub fn open(&self, cluster: &Arc<dyn Cluster>) -> Result<Pool> {
        Pool::open(cluster.clone(), &self.pool, &self.nspace)
            .map_err(|errno| Failure::rados(errno, &format!("error opening pool '{}'", self.pool)))
    }
}

impl std::fmt::Display for ImageSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.nspace[..] {
            "" => write!(f, "{}/{}", self.pool, self.image),
            nspace => write!(f, "{}/{nspace}/{}", self.pool, self.image),
        }
    }
}

/// `POOL[/NAMESPACE]`, or an empty text for all pools.
///
/// # Errors
/// If the name is invalid.
pub fn parse_pool(text: &str) -> Result<Option<(String, String)>> {
    if text.is_empty() {
        return Ok(None);
    }
    let (pool, nspace) = text.split_once('/').map_or((text, None), |(pool, nspace)| (pool, Some(nspace)));
    if pool.is_empty() || nspace.is_some_and(|n| n.is_empty() || n.contains('/')) {
        return Err(Failure::invalid(format!("Invalid pool spec: {text}")));
    }
    Ok(Some((pool.to_owned(), nspace.unwrap_or_default().to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_parsed_like_in_ceph() {
        let shown = |text| ImageSpec::parse(text).map(|spec| spec.to_string());
        assert_eq!(shown("x").as_deref(), Ok("rbd/x"));
        assert_eq!(shown("p/x").as_deref(), Ok("p/x"));
        assert_eq!(shown("p/ns/x").as_deref(), Ok("p/ns/x"));
        for bad in ["", "x@y", "p/", "/x", "p//x", "a/b/c/d"] {
            assert_eq!(shown(bad).unwrap_err().text, format!("Invalid image spec: {bad}"));
        }
        assert_eq!(parse_pool("p").unwrap(), Some(("p".to_owned(), String::new())));
        assert!(parse_pool("a/b/c").is_err() && parse_pool("a/").is_err());
    }
}
