//! The CRUSH map as a whole: replacing it, its tunables, and the algorithms of its buckets.
//!
//! A new map must be valid, support all pools, and be understood by the clients that `require_min_compat_client` allows.
//! Unlike Ceph, we also refuse a map in which the rule of a pool finds no OSD: that is always a mistake.

use std::sync::Arc;

use ::crush::{CrushMap, WEIGHT_ONE};
use osdmap::OsdMap;
use types::{PoolId, errno};

use super::{accepted, change, message};
use crate::commands::{Cmd, CmdResult, Fail, fail};

pub fn set_map(c: &mut Cmd) -> CmdResult {
    let base = c.mon.state.osdmap.clone();
    if let Some(prior) = c.args.i64("prior_version") {
        // Another change that is made at the same time counts as well: it is not in the map that the client has edited.
        let pending = c.mon.map().inc.crush.clone();
        let version = i64::from(base.crush_version) + i64::from(!pending.is_empty());
        let same = || match pending.is_empty() {
            true => denc::to_bytes(base.crush.as_ref(), base.encoding_features()) == c.data,
            false => pending == c.data,
        };
        if prior == version - 1 && same() {
            return message(version.to_string());
        }
        if prior != version {
            return fail(errno::EPERM, format!("prior_version {prior} != crush version {version}"));
        }
    }
    let crush: CrushMap = match denc::from_bytes(c.data.clone()) {
        Ok(crush) => crush,
        Err(e) => return fail(errno::EINVAL, format!("Failed to parse crushmap: {e}")),
    };
    if let Err(e) = crush.validate() {
        return fail(errno::EINVAL, format!("Failed to parse crushmap: {e}"));
    }
    if crush.rules().any(|(id, rule)| u32::from(rule.ruleset) != id) {
        return fail(errno::EINVAL, "crush maps with ruleset != ruleid are no longer allowed");
    }
    accepted(c, &crush)?;
    check_places(c, &crush)?;
    crush.check_weights(&base.crush)?;
    c.mon.map().set_crush(&crush);
    message((base.crush_version + 1).to_string())
}

/// Checks that all supported clients understand the map (Ceph: `validate_crush_against_features`).
pub fn check_features(base: &OsdMap, crush: &CrushMap) -> Result<(), Fail> {
    let mut next = base.clone();
    next.crush = Arc::new(crush.clone());
    let (needed, allowed) = (next.min_compat_client(), base.require_min_compat_client);
    if needed <= allowed {
        return Ok(());
    }
    let text = format!("new crush map requires client version {needed} but require_min_compat_client is {allowed}");
    fail(errno::EINVAL, text)
}

/// Checks that no pool loses all its OSDs.
fn check_places(c: &mut Cmd, crush: &CrushMap) -> Result<(), Fail> {
    let base = c.mon.state.osdmap.clone();
    let map = c.mon.map();
    let old = map.crush();
    for (id, pool) in map.pools() {
        let (rule, size) = (u32::from(pool.crush_rule), pool.size);
        if finds_osds(&base, crush, rule, size, id) || !finds_osds(&base, &old, rule, size, id) {
            continue;
        }
        let (name, pgs) = (map.pool_name(id).unwrap_or_default(), pool.pg_num);
        let text = format!(
            "rule '{}' finds no OSD in the new map, but pool '{name}' ({id}) uses it for its {pgs} PGs. To test the map: \
             spirula crush test MAP --rule {rule} --num-rep {size} --show-mappings",
            crush.rule_name(rule).unwrap_or_default()
        );
        return fail(errno::EINVAL, text);
    }
    Ok(())
}

/// Whether a rule maps anything to OSDs that exist.
fn finds_osds(base: &OsdMap, crush: &CrushMap, rule: u32, size: u8, pool: PoolId) -> bool {
    let count = usize::try_from(crush.max_devices().max(base.max_osd())).unwrap_or(0);
    let weights: Vec<u32> = (0..).take(count).map(|osd| if base.exists(osd) { WEIGHT_ONE } else { 0 }).collect();
    // As many inputs as in Ceph's smoke test.
    (0..=50).any(|x| {
        let found = crush.do_rule(rule, x, size.into(), &weights, pool);
        found.iter().any(|osd| *osd != ::crush::ITEM_NONE)
    })
}

pub fn straw2(c: &mut Cmd) -> CmdResult {
    change(c, CrushMap::straw_to_straw2)?;
    message(String::new())
}

pub fn tunables(c: &mut Cmd) -> CmdResult {
    let profile = c.arg("profile")?;
    let mut crush = c.mon.map().crush();
    if !crush.tunables.set_profile(&profile) {
        return fail(errno::EINVAL, format!("unrecognized profile '{profile}'"));
    }
    check_features(&c.mon.state.osdmap.clone(), &crush)?;
    c.mon.map().set_crush(&crush);
    message(format!("adjusted tunables profile to {profile}"))
}

pub fn set_tunable(c: &mut Cmd) -> CmdResult {
    let value = c.args.i64("value").unwrap_or(-1);
    let Some(version) = u8::try_from(value).ok().filter(|v| *v <= 1) else {
        return fail(errno::EINVAL, format!("value must be 0 or 1; got {value}"));
    };
    change(c, |crush| {
        crush.tunables.straw_calc_version = version;
        Ok(())
    })?;
    message(format!("adjusted tunable straw_calc_version to {version}"))
}
