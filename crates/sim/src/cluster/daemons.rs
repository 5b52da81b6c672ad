//! Creates monitors and OSDs, again after each restart.

use std::cell::Cell;
use std::rc::Rc;

use auth::Keyring;
use monclient::MonAddr;
use node::Listening;
use sorted::SortedMap;
use types::{EntityAddr, Uuid};

use super::Plan;
use crate::host::{Maker, Simulated};

pub fn mon_name(n: usize) -> String {
    char::from(b'a' + n as u8).to_string()
}

pub fn mon_maker(
    n: usize,
    fsid: Uuid,
    plan: &Plan,
    places: &[(String, EntityAddr)],
    wiped: Rc<Cell<bool>>,
    keyring: &Keyring,
    seed: u64,
) -> Maker {
    let (options, mons, keyring) = (plan.all_options(), places.to_vec(), keyring.clone());
    // All that a monitor knows of the others when it joins: some of their addresses, in any order.
    let mon_host: Vec<_> = places.iter().skip(1).rev().map(|(_, addr)| (String::new(), *addr)).collect();
    Box::new(move |listening: &Listening, incarnation| -> Box<dyn Simulated> {
        Box::new(mon::Mon::new(mon::Setup {
            name: mon_name(n),
            fsid,
            listening: listening.clone(),
            mons: if wiped.get() { mon_host.clone() } else { mons.clone() },
            // A monitor that has lost its store must not found a new cluster.
            is_founder: !wiped.get(),
            options: options.clone(),
            hostname: "sim".to_owned(),
            pid: 1,
            keyring: keyring.clone(),
            entropy: entropy(seed.wrapping_add(incarnation.into())),
            ..mon::Setup::default()
        }))
    })
}

/// Expands a seed to the length that keys need.
fn entropy(seed: u64) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    bytes
}

pub fn osd_maker(n: usize, fsid: Uuid, osd_fsid: Uuid, mons: Vec<MonAddr>, plan: &Plan, seed: u64) -> Maker {
    let options = plan.all_options();
    let metadata: SortedMap<String, String> = match n.checked_div(plan.osds_per_host) {
        Some(host) => [("hostname".to_owned(), format!("host{host}"))].into(),
        None => SortedMap::new(),
    };
    Box::new(move |listening: &Listening, incarnation| -> Box<dyn Simulated> {
        Box::new(osd::Osd::new(osd::Setup {
            whoami: n as i32,
            fsid,
            osd_fsid,
            listening: listening.clone(),
            mons: mons.clone(),
            hostname: format!("sim{n}"),
            pid: 1,
            options: options.clone(),
            metadata: metadata.clone(),
            seed: seed.wrapping_add(incarnation.into()),
        }))
    })
}
