//! `spirula disk replace`: gives an OSD another disk, under the same number.
//!
//! The old data is given up only when all PGs serve without it, and none may find its latest writes only there.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use ::rados::{Reply, TellTarget};
use anyhow::{Result, bail};
use serde_json::{Value, json};
use store::{DeviceError, Role, Superblock, SuperblockError};
use types::Uuid;

use super::add::{is_up, make, moved_to, number_of, other_host, refuse_old_data, unless_absent};
use super::faster::{self, Faster, Spared};
use super::place::{Place, is_unfinished};
use super::remove::{check_detachable, check_folder, detach};
use crate::dir::{ClusterDir, Daemon};
use crate::host::turn::Turn;
use crate::host::{Cluster, service, wait};
use crate::net::links;
use crate::osd_folder::store_of;
use crate::{interrupt, lock, process};

pub(super) const PEERING_TIMEOUT: Duration = Duration::from_secs(10);
/// For primaries to say where unfound objects may be.
const PG_TIMEOUT: Duration = Duration::from_secs(10);

/// `unwanted`: the kinds of faster device that the new disk does not take over from the old one.
pub(super) fn replace(
    dir: &ClusterDir,
    osd: &str,
    place: &str,
    faster: Faster,
    unwanted: &[Role],
    force: bool,
) -> Result<()> {
    let daemon: Daemon = osd.parse()?;
    let Daemon::Osd(id) = daemon else { bail!("{osd} is not an OSD") };
    interrupt::catch();
    let replaced = replace_in_turn(dir, &daemon, id, place, faster, unwanted, force);
    if replaced.is_err() && interrupt::is_interrupted() {
        let is_stopped = dir.data(&daemon).exists() && process::pid(dir, &daemon).is_none();
        let state = if is_stopped { format!("; {osd} is stopped") } else { String::new() };
        bail!("interrupted{state}; the same command continues");
    }
    replaced
}

fn replace_in_turn(
    dir: &ClusterDir,
    osd: &Daemon,
    id: i32,
    place: &str,
    faster: Faster,
    unwanted: &[Role],
    force: bool,
) -> Result<()> {
    let _lock = lock::take(dir, "disk-replace")?;
    check_folder(dir, osd)?;
    check_outside_folder(dir, osd, place)?;
    let mut cluster = Cluster::open(dir)?;
    if let Some(host) = other_host(dir, &mut cluster, id)? {
        bail!("{osd} runs on {host}: replace its disk there; nothing was changed");
    }
    let turn = if force { None } else { Some(Turn::take(dir)?) };
    if !force && let Some(why) = objection(dir, &mut cluster, id)? {
        bail!("{osd} cannot be replaced now: {why}; nothing was changed; --force replaces it nevertheless");
    }
    let inherits = faster.is_empty() && !Path::new(place).is_dir();
    let known = cluster.json(json!({"prefix": "osd find", "id": id.to_string()}))?;
    // That of a destroyed OSD is zero.
    let uuid = known["osd_fsid"].as_str().and_then(|uuid| uuid.parse::<Uuid>().ok()).filter(|uuid| !uuid.is_zero());
    let faster = match inherits {
        true => faster::left_by(dir, id, uuid, is_unfinished(dir, place, id), unwanted)?,
        false => faster,
    };
    let mut new = Place::prepare(dir, place, faster, Some(id))?;
    if let Some(other) = new.number.or(new.osd).filter(|other| *other != id) {
        bail!("{place} is not free: it holds the data of osd.{other}; nothing was changed");
    }
    refuse_old_data(&mut cluster, place, &new)?;
    let is_linked = |role: &&Role| dir.data(osd).join(role.link()).is_symlink();
    if let Some(role) = unwanted.iter().find(is_linked).filter(|_| new.number.is_some()) {
        bail!(
            "the store on {place} needs its {}; nothing was changed; if all PGs are active without {osd} and no object is \
             unfound, `spirula store wipe {place} --yes` erases it, and the same command makes a new one",
            role.link()
        );
    }
    if let Some(other) = number_of(&mut cluster, &new.uuid)?.filter(|other| *other != id) {
        bail!("{place} was being added as osd.{other}: `spirula disk add {place}` completes that; nothing was changed");
    }
    let spared = Spared::of(dir, id);
    if known["osd_fsid"] != new.uuid.as_str() {
        if !force && let Some(host) = moved_to(dir, &mut cluster, id)? {
            bail!("{osd} belongs to {host}: replace its disk there, or here with --force; nothing was changed");
        }
        check_detachable(dir, osd)?;
        if let Some(device) = faster::needed_by_old_disk(&dir.data(osd), uuid, &new.faster) {
            check_erasable(dir, &mut cluster, id, device, force)?;
        }
        let weight = weight_for(&mut cluster, id, new.size(dir)?)?;
        let mut pgs = peering_pgs(&mut cluster)?;
        if is_up(&mut cluster, id)? {
            pgs.extend(wait::pgs_on(&mut cluster, id.into())?);
        }
        interrupt::check()?;
        spared.record(dir, id, &new.faster)?;
        service::stop(dir, osd)?;
        cluster.ask(&json!({"prefix": "osd down", "ids": [id.to_string()]}))?;
        let why = if force { Ok(None) } else { missed(&mut cluster, id, &pgs) };
        interrupt::check()?;
        if let Some(why) = why.unwrap_or_else(|error| Some(format!("{error:#}"))) {
            let again = if service::start(dir, osd).is_ok() { "; it runs again" } else { "" };
            bail!("{osd} cannot be replaced now: {why}{again}; try again when all PGs are active, or use --force");
        }
        if let Some(weight) = weight {
            cluster.ask(&json!({"prefix": "osd crush reweight", "name": osd.to_string(), "weight": weight}))?;
            say!("the CRUSH weight of {osd} is {weight:.5} now, as its disk has another size");
        }
        // Its copies are lost with the disk; the check above says that others are there.
        cluster.ask(&json!({"prefix": "osd destroy", "id": id.to_string(), "yes_i_really_mean_it": true}))?;
        for role in faster::given_up(&dir.data(osd), &new.faster) {
            say!("{osd} no longer has a {}; --db and --wal give a new disk faster devices", role.link());
        }
        detach(dir, osd)?;
        new.osd = None;
    }
    // From now on, the cluster knows what is missing.
    drop(turn);
    make(dir, &mut cluster, &new, Some(id))?;
    spared.remove();
    if crush_weight(&mut cluster, id)? == Some(0.0) {
        say!("{osd} runs on {place}, but gets no data until `ceph osd crush reweight {osd} WEIGHT` gives it a weight");
    } else {
        say!("{osd} runs on {place}; `ceph -s` shows how its data comes back");
    }
    Ok(())
}

/// Refuses a place in the OSD's own folder, which is about to be removed.
fn check_outside_folder(dir: &ClusterDir, osd: &Daemon, place: &str) -> Result<()> {
    let data = dir.data(osd);
    let is_inside = |place: &Path| data.canonicalize().is_ok_and(|data| place.starts_with(data));
    if !data.is_symlink() && Path::new(place).canonicalize().is_ok_and(|place| is_inside(&place)) {
        bail!(
            "{} will be a link to the new disk, so that cannot be there: mount it in another place, such as below /mnt; \
             nothing was changed",
            data.display()
        );
    }
    Ok(())
}

/// Refuses to erase a faster device while PGs may need the old disk, which cannot be read without it.
/// Without `force`, [`objection`] has been asked already.
fn check_erasable(dir: &ClusterDir, cluster: &mut Cluster, id: i32, device: &Path, force: bool) -> Result<()> {
    let mut need = || match inconsistent_pg(cluster, id)? {
        Some(pg) => Ok(Some(may_have_good_copy(&pg, id))),
        None if force => match objection(dir, cluster, id)? {
            // Nobody will ask these PGs after the stop.
            None => Ok(peering_pgs(cluster)?.first().map(|pg| format!("PG {pg} is peering, and may need that disk"))),
            why => anyhow::Ok(why),
        },
        None => Ok(None),
    };
    let Some(why) = need().unwrap_or_else(|error| Some(format!("{error:#}"))) else { return Ok(()) };
    bail!(
        "{0} would be erased, and the old disk of osd.{id} cannot be read without it, but {why}; nothing was changed; move \
         such PGs to another OSD first (`spirula store export`), or they go on without this copy; to keep the old disk \
         readable, use --no-db and --no-wal, or other devices; to give up its data, stop osd.{id}, run `spirula store wipe \
         {0} --yes`, and name the devices with --db and --wal",
        device.display()
    );
}

/// Why an OSD cannot be replaced. If it has just been stopped, perhaps by an interrupted command, its PGs are peering, which
/// takes a moment.
fn objection(dir: &ClusterDir, cluster: &mut Cluster, id: i32) -> Result<Option<String>> {
    let until = Instant::now() + PEERING_TIMEOUT;
    while Instant::now() < until && !peering_pgs(cluster)?.is_empty() {
        interrupt::check()?;
        std::thread::sleep(Duration::from_millis(500));
    }
    while let Some(why) = wait::unsafe_to_stop(cluster, &[id.into()])? {
        if Instant::now() > until {
            return Ok(Some(why));
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    // PGs name the OSDs that they wait for only when these are down, and may do so too late for the check after the stop.
    let is_running = is_up(cluster, id)?;
    if is_running {
        let inactive = cluster.json(json!({"prefix": "pg ls", "states": ["down", "incomplete"]}))?;
        if let Some(pg) = inactive["pg_stats"][0]["pgid"].as_str() {
            return Ok(Some(format!("PG {pg} is not active, and osd.{id} may have a copy that it needs")));
        }
    }
    if let Some(pg) = inconsistent_pg(cluster, id)? {
        let why = may_have_good_copy(&pg, id);
        let repair = format!("`ceph pg repair {pg}`");
        if is_running {
            return Ok(Some(format!("{why}: run {repair}")));
        }
        // A repair waits until the PG has all its copies, so a dead disk has to be replaced first.
        if !Superblock::read(&store_of(&dir.data(&Daemon::Osd(id)))).is_err_and(|e| is_disk_gone(&e)) {
            return Ok(Some(format!("{why}: start it and run {repair}, or give up that copy and repair afterwards")));
        }
        say!("{why}, but its store cannot be read: keep the old disk until {repair} has succeeded");
    }
    needed_by(cluster, id)
}

/// The PGs that do not know yet where their data is. It may be on an OSD that they do not name, such as one that has just been
/// marked out.
fn peering_pgs(cluster: &mut Cluster) -> Result<BTreeSet<String>> {
    wait::pgs_in(cluster, json!({"prefix": "pg ls", "states": ["peering", "activating"]}))
}

/// An inconsistent PG that may have a copy on an OSD.
fn inconsistent_pg(cluster: &mut Cluster, id: i32) -> Result<Option<String>> {
    let inconsistent = cluster.json(json!({"prefix": "pg ls", "states": ["inconsistent"]}))?;
    Ok(with_copy_on(&inconsistent, id, is_up(cluster, id)?).map(str::to_owned))
}

fn may_have_good_copy(pg: &str, id: i32) -> String {
    format!("PG {pg} is inconsistent, and osd.{id} may have the only good copy")
}

/// Whether a store cannot be read because its disk is missing or fails.
fn is_disk_gone(error: &SuperblockError) -> bool {
    match error {
        SuperblockError::Missing | SuperblockError::Device(DeviceError::Missing(_)) => true,
        SuperblockError::Io(source) | SuperblockError::Device(DeviceError::Io { source, .. }) => {
            source.kind() != ErrorKind::PermissionDenied
        }
        _ => false,
    }
}

/// The first PG in an answer to `pg ls` that may have a copy on an OSD. PGs do not name one that is down.
fn with_copy_on(answer: &Value, id: i32, is_running: bool) -> Option<&str> {
    let may_have = |pg: &&Value| match is_running {
        true => pg["acting"].as_array().is_some_and(|osds| osds.contains(&id.into())),
        false => pg["state"].as_str().is_some_and(|all| all.split('+').any(|state| state == "degraded")),
    };
    answer["pg_stats"].as_array()?.iter().find(may_have)?["pgid"].as_str()
}

/// Why the data of an OSD that is down may still be needed: PGs wait for it, because only it may have their latest writes.
/// `osd ok-to-stop` considers only the OSDs that serve a PG now.
fn needed_by(cluster: &mut Cluster, id: i32) -> Result<Option<String>> {
    if let Some(pg) = stale_pg(cluster)? {
        return Ok(Some(format!(
            "all OSDs of PG {pg} are down, and osd.{id} may have the only other copy: start one of them"
        )));
    }
    let mut pgs = BTreeSet::new();
    for state in ["down", "incomplete"] {
        pgs.extend(blocked_by(&cluster.json(json!({"prefix": "pg ls", "states": [state]}))?, id));
    }
    // One that lacks only unfound objects is not `degraded` while it is `recovering`.
    let all = cluster.json(json!({"prefix": "pg ls"}))?;
    pgs.extend(search_there(cluster, &all, id));
    let Some(first) = pgs.first() else { return Ok(None) };
    let others = if pgs.len() > 1 { format!(" and {} more", pgs.len() - 1) } else { String::new() };
    Ok(Some(format!("PG {first}{others} may have its latest writes only there: start osd.{id} if its disk works")))
}

/// A PG for which no OSD reports, so that nothing says where its copies are. Those of an OSD that has just been stopped are
/// stale for a moment only.
fn stale_pg(cluster: &mut Cluster) -> Result<Option<String>> {
    let until = Instant::now() + PEERING_TIMEOUT;
    loop {
        let stale = cluster.json(json!({"prefix": "pg ls", "states": ["stale"]}))?;
        let first = stale["pg_stats"][0]["pgid"].as_str();
        if first.is_none() || Instant::now() > until {
            return Ok(first.map(str::to_owned));
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// Why an OSD that has been stopped must not be destroyed: others with copies of the same objects may have failed meanwhile.
fn missed(cluster: &mut Cluster, id: i32, pgs: &BTreeSet<String>) -> Result<Option<String>> {
    match wait::inactive_without(cluster, pgs)? {
        Some(why) => Ok(Some(why)),
        None => needed_by(cluster, id),
    }
}

/// The PGs in an answer to `pg ls` that an OSD blocks.
fn blocked_by(answer: &Value, id: i32) -> Vec<String> {
    let waits = |pg: &&Value| pg["blocked_by"].as_array().is_some_and(|osds| osds.iter().any(|osd| *osd == id));
    let pgs = answer["pg_stats"].as_array().into_iter().flatten().filter(waits);
    pgs.filter_map(|pg| Some(pg["pgid"].as_str()?.to_owned())).collect()
}

/// The PGs in an answer to `pg ls` whose unfound objects may be on an OSD. Those whose primary does not answer count as well.
fn search_there(cluster: &mut Cluster, answer: &Value, id: i32) -> Vec<String> {
    let question = |pg: &Value| {
        let (name, primary) = (pg["pgid"].as_str()?, i32::try_from(pg["acting_primary"].as_i64()?).ok()?);
        let command = json!({"prefix": "pg", "pgid": name, "cmd": "list_unfound", "format": "json"});
        Some((name.to_owned(), TellTarget::Osd(primary), command))
    };
    let lacks = |pg: &&Value| pg["stat_sum"]["num_objects_unfound"].as_u64().is_some_and(|count| count > 0);
    let asked = answer["pg_stats"].as_array().into_iter().flatten().filter(lacks).filter_map(question).collect();
    let replies = links::tell_all(cluster.session(), asked, PG_TIMEOUT);
    let needed = replies.into_iter().filter(|(_, reply)| match reply {
        Some(Reply::Command(reply)) => may_be_on(&serde_json::from_slice(&reply.data).unwrap_or_default(), id),
        _ => true,
    });
    needed.map(|(pg, _)| pg).collect()
}

/// Whether an answer to `pg N list_unfound` names an OSD that could not be asked yet.
fn may_be_on(answer: &Value, id: i32) -> bool {
    let is_it = |place: &Value| {
        let osd = place["osd"].as_str().and_then(|osd| osd.split('(').next()?.parse::<i32>().ok());
        osd == Some(id) && place["status"] != "already probed"
    };
    answer["might_have_unfound"].as_array().is_none_or(|places| places.iter().any(is_it))
}

fn crush_weight(cluster: &mut Cluster, id: i32) -> Result<Option<f64>> {
    let tree = cluster.json(json!({"prefix": "osd tree"}))?;
    let mut nodes = tree["nodes"].as_array().into_iter().flatten();
    Ok(nodes.find(|node| node["id"] == id).and_then(|osd| osd["crush_weight"].as_f64()))
}

/// The CRUSH weight of an OSD that gets a disk of this size; `None` if it keeps the one that it has.
fn weight_for(cluster: &mut Cluster, id: i32, size: u64) -> Result<Option<f64>> {
    let weight = crush_weight(cluster, id)?;
    // An OSD that has never started has none.
    let Some(metadata) = unless_absent(cluster.json(json!({"prefix": "osd metadata", "id": id})))? else {
        return Ok(None);
    };
    let number = |name: &str| metadata[name].as_str().and_then(|size| size.parse::<u64>().ok());
    let old = number("bluestore_bdev_size").map(|size| size + number("bluefs_db_size").unwrap_or(0));
    Ok(weight.zip(old).and_then(|(weight, old)| new_weight(weight, old, size)))
}

/// A weight that is not the size of the old disk was chosen by somebody, and stays.
fn new_weight(weight: f64, old: u64, new: u64) -> Option<f64> {
    let of = |size: u64| (size as f64 / (1u64 << 40) as f64).max(0.000_01);
    let is_near = |a: f64, b: f64| (a - b).abs() <= 0.01 * b + 0.000_02;
    (is_near(weight, of(old)) && !is_near(weight, of(new))).then(|| of(new))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_osd_is_needed_that_was_not_searched_for_unfound_objects() {
        let answer = json!({"might_have_unfound": [
            {"osd": "1", "status": "already probed"}, {"osd": "2", "status": "osd is down"}
        ]});
        assert_eq!([1, 2, 3].map(|osd| may_be_on(&answer, osd)), [false, true, false]);
        assert!(may_be_on(&json!({"available_might_have_unfound": false}), 3), "nobody knows");
    }

    #[test]
    fn an_osd_that_is_down_may_have_a_copy_of_any_degraded_pg() {
        let answer = json!({"pg_stats": [
            {"pgid": "1.0", "acting": [0, 1], "state": "active+clean+inconsistent"},
            {"pgid": "1.1", "acting": [1], "state": "active+undersized+degraded+inconsistent"},
        ]});
        let found = [(0, true), (2, true), (2, false)].map(|(osd, is_running)| with_copy_on(&answer, osd, is_running));
        assert_eq!(found, [Some("1.0"), None, Some("1.1")]);
    }

    #[test]
    fn a_store_that_this_program_cannot_open_is_no_dead_disk() {
        let io = |kind: ErrorKind| SuperblockError::Io(kind.into());
        let gone = [SuperblockError::Missing, DeviceError::Missing("sdb".to_owned()).into(), io(ErrorKind::Other)];
        let there = [SuperblockError::OtherFormat("99".to_owned()), io(ErrorKind::PermissionDenied)];
        assert!(gone.iter().all(is_disk_gone) && !there.iter().any(is_disk_gone));
    }

    #[test]
    fn a_larger_disk_has_a_larger_weight_unless_somebody_chose_one() {
        let tib = 1 << 40;
        assert_eq!(new_weight(1.0, tib, 2 * tib), Some(2.0));
        assert_eq!(
            [new_weight(1.0, tib, tib + (1 << 30)), new_weight(0.5, tib, 2 * tib), new_weight(0.0, tib, 2 * tib)],
            [None; 3]
        );
    }

    #[test]
    fn only_pgs_that_an_osd_blocks_need_it() {
        let pg = |id: &str, blocked_by: &[i32]| json!({"pgid": id, "acting": [3], "blocked_by": blocked_by});
        let answer = json!({"pg_ready": true, "pg_stats": [pg("1.0", &[]), pg("1.1", &[2, 3]), pg("1.2", &[2])]});
        assert_eq!([2, 3, 4].map(|osd| blocked_by(&answer, osd).join(" ")), ["1.1 1.2", "1.1", ""]);
    }
}
