//! Commands for the CRUSH map: `osd crush …`, `osd setcrushmap`.
//!
//! Commands in `look.rs` only read. The others change a copy of the map: `place.rs` the locations and weights of items,
//! `class.rs` device classes, `rule.rs` rules, `weight_set.rs` weight sets, and `whole.rs` the whole map. Messages and
//! errnos are Ceph's (tests/clients/answers).

use ::crush::{CrushError, CrushMap};
use sorted::SortedMap;
use types::{OsdId, errno};

use super::{Cmd, CmdResult, Fail, Reply, fail};

pub mod class;
pub mod look;
pub mod place;
pub mod rule;
pub mod weight_set;
pub mod whole;

impl From<CrushError> for Fail {
    fn from(e: CrushError) -> Self {
        Self(e.errno(), e.to_string())
    }
}

/// Changes the pending CRUSH map, unless there is an error.
fn change<T>(c: &mut Cmd, act: impl FnOnce(&mut CrushMap) -> Result<T, CrushError>) -> Result<T, Fail> {
    let mut crush = c.mon.map().crush();
    let before = crush.clone();
    let result = act(&mut crush)?;
    if crush != before {
        crush.check_weights(&before)?;
        // If the map was invalid before, it can still be changed.
        if let Err(refused) = accepted(c, &crush)
            && accepted(c, &before).is_ok()
        {
            return Err(refused);
        }
        c.mon.map().set_crush(&crush);
    }
    Ok(result)
}

/// Checks that all supported clients understand a map and can map every pool with it.
fn accepted(c: &mut Cmd, crush: &CrushMap) -> Result<(), Fail> {
    whole::check_features(&c.mon.state.osdmap.clone(), crush)?;
    Ok(c.mon.check_rules(crush)?)
}

/// The argument `args`: a location as `type=name …`.
fn place_arg(c: &Cmd) -> Result<SortedMap<String, String>, Fail> {
    let mut place = SortedMap::new();
    for arg in c.args.list("args") {
        match arg.split_once('=') {
            Some((kind, name)) if !kind.is_empty() && !name.is_empty() => {
                place.insert(kind.to_owned(), name.to_owned());
            }
            _ => return fail(errno::EINVAL, format!("invalid location '{arg}': use TYPE=NAME, as in host=vm1")),
        }
    }
    Ok(place)
}

fn place_text(place: &SortedMap<String, String>) -> String {
    let parts: Vec<_> = place.iter().map(|(k, v)| format!("{k}={v}")).collect();
    format!("{{{}}}", parts.join(","))
}

/// The argument `weight` in 16.16 fixed point, and in the format of messages.
fn weight_arg(c: &Cmd) -> Result<(u32, String), Fail> {
    let weight = c.args.f64("weight").ok_or_else(|| Fail(errno::EINVAL, "unable to parse weight value".to_owned()))?;
    Ok((::crush::weight_from_float(weight)?, types::dump::general_float(weight, 6)))
}

/// The argument `id` and the name of this OSD. `missing` is appended to the error message if it does not exist.
fn device(c: &mut Cmd, missing: &str) -> Result<(OsdId, String), Fail> {
    let osd = c.osd_arg("id")?;
    if c.mon.map().exists(osd) {
        return Ok((osd, format!("osd.{osd}")));
    }
    fail(errno::ENOENT, format!("osd.{osd} does not exist{missing}"))
}

/// `0,1,3`
fn join(osds: &sorted::SortedSet<OsdId>) -> String {
    osds.iter().map(OsdId::to_string).collect::<Vec<_>>().join(",")
}

fn message(text: String) -> CmdResult {
    Ok(Reply::message(text))
}
