//! Device classes.

use std::fmt::Write;

use ::crush::CrushError;
use sorted::SortedSet;
use types::{OsdId, errno};

use super::{change, join, message};
use crate::change::Space;
use crate::commands::{Cmd, CmdResult, Fail, Reply, fail, listed_osd};
use crate::state::meta;

pub fn create(c: &mut Cmd) -> CmdResult {
    let class = c.arg("class")?;
    match change(c, |crush| crush.create_class(&class)) {
        Ok(id) => message(format!("created class {class} with id {id} to crush map")),
        Err(Fail(errno::EEXIST, _)) => message(format!("class '{class}' already exists")),
        Err(e) => Err(e),
    }
}

pub fn rm(c: &mut Cmd) -> CmdResult {
    let class = c.arg("class")?;
    let crush = c.mon.map().crush();
    // As in Ceph, there is no message if the class does not exist.
    let Some(id) = crush.class_id(&class) else { return Ok(Reply::default()) };
    let rules = crush.rules_of_class(id);
    if !rules.is_empty() {
        let names: Vec<_> =
            rules.iter().map(|rule| format!("'{}'", crush.rule_name(*rule).unwrap_or_default())).collect();
        return fail(errno::EBUSY, format!("class '{class}' still referenced by crush_rule(s): {}", names.join(",")));
    }
    let base = c.mon.state.osdmap.clone();
    let uses = |p: &sorted::SortedMap<String, String>| p.get("crush-device-class") == Some(&class);
    let profiles = base.erasure_code_profiles.iter().filter(|(_, p)| uses(p)).map(|(name, _)| name.as_str());
    let profiles: Vec<&str> = profiles.collect();
    if !profiles.is_empty() {
        let text = format!("class '{class}' is still referenced by erasure-code-profile(s): [{}]", profiles.join(","));
        return fail(errno::EBUSY, text);
    }
    change(c, |crush| crush.remove_class(&class))?;
    message(format!("removed class {class} with id {id} from crush map"))
}

pub fn rename(c: &mut Cmd) -> CmdResult {
    let (src, dst) = (c.arg("srcname")?, c.arg("dstname")?);
    let crush = c.mon.map().crush();
    if crush.class_id(&src).is_none() && crush.class_id(&dst).is_some() {
        return message(format!("already renamed to '{dst}'"));
    }
    change(c, |crush| crush.rename_class(&src, &dst)).map_err(|Fail(errno, _)| {
        let why = match errno {
            errno::ENOENT => "(2) No such file or directory",
            errno::EEXIST => "(17) File exists",
            _ => "(22) Invalid argument",
        };
        Fail(errno, format!("fail to rename '{src}' to '{dst}' : {why}"))
    })?;
    message(format!("rename class '{src}' to '{dst}'"))
}

/// The OSDs of `ids`, and whether these are all OSDs. Adds messages on invalid ones to `said`.
fn wanted(c: &mut Cmd, said: &mut String) -> Result<(Vec<OsdId>, bool), Fail> {
    let ids = c.args.list("ids");
    if ids.first().is_some_and(|id| matches!(id.as_str(), "all" | "any" | "*")) {
        return Ok((c.mon.map().osds().collect(), true));
    }
    let strict = c.args.prefix() == "osd crush rm-device-class";
    let mut osds = vec![];
    for id in ids {
        match listed_osd(&id) {
            Ok(osd) if c.mon.map().exists(osd) => osds.push(osd),
            Ok(osd) => _ = write!(said, "osd.{osd} does not exist. "),
            Err((why, _)) => {
                _ = write!(said, "{why}, unable to parse osd id:\"{id}\". ");
                if strict {
                    return fail(errno::EINVAL, said.clone());
                }
            }
        }
    }
    Ok((osds, false))
}

pub fn set(c: &mut Cmd) -> CmdResult {
    let class = c.arg("class")?;
    let mut said = String::new();
    let (osds, all) = wanted(c, &mut said)?;
    let assumed: Vec<OsdId> = osds.iter().copied().filter(|osd| has_assumed_class(c, *osd)).collect();
    let mut updated = SortedSet::new();
    let result = change(c, |crush| {
        for osd in osds {
            if assumed.contains(&osd) && crush.item_class(osd).is_some() {
                crush.rm_device_class(osd)?;
            }
            if crush.set_device_class(osd, &class)? {
                updated.insert(osd);
                continue;
            }
            _ = write!(said, "osd.{osd} already set to class {class}. ");
            if !all {
                let name = format!("osd.{osd}");
                _ = write!(said, "set-device-class item id {osd} name '{name}' device_class '{class}': no change. ");
            }
        }
        Ok::<_, CrushError>(())
    });
    match result {
        Ok(()) => {
            assumed.into_iter().for_each(|osd| c.mon.pending.rm(Space::Meta, meta::assumed_class(osd)));
            message(format!("{said}set osd(s) {} to class '{class}'", join(&updated)))
        }
        Err(Fail(errno, why)) => fail(errno, said + &why),
    }
}

/// Whether nobody chose the OSD's class, and its disk did not tell. Such a class need not be removed before another is set.
fn has_assumed_class(c: &Cmd, osd: OsdId) -> bool {
    let key = meta::assumed_class(osd);
    c.mon.pending.get(Space::Meta, &key).unwrap_or_else(|| c.mon.state.get(Space::Meta, &key)).is_some()
}

/// The class that `osd new` has for an OSD, which is not in the CRUSH map yet.
pub fn of_new_osd(c: &mut Cmd, osd: OsdId, class: &str) -> Result<(), Fail> {
    change(c, |crush| crush.set_device_class(osd, class))?;
    // An earlier OSD may have had this number.
    c.mon.pending.rm(Space::Meta, meta::assumed_class(osd));
    Ok(())
}

pub fn unset(c: &mut Cmd) -> CmdResult {
    let mut said = String::new();
    let (osds, _) = wanted(c, &mut said)?;
    let mut updated = SortedSet::new();
    change(c, |crush| {
        for osd in osds {
            // The OSD may be missing in the CRUSH map.
            if crush.item_class(osd).is_some() && crush.rm_device_class(osd)? {
                updated.insert(osd);
            } else {
                _ = write!(said, "osd.{osd} belongs to no class, ");
            }
        }
        Ok(())
    })?;
    message(format!("{said}done removing class of osd(s): {}", join(&updated)))
}
