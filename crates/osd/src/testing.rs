//! An OSD for unit tests, with maps and clients but without PGs.

use std::time::Duration;

use messages::{Body, MOSDMap};
use node::{ConnId, Dest, Endpoint, Now, Output, Peer};
use os::MemStore;
use osdmap::Incremental;
use pg::Session;
use types::{EntityAddrVec, EntityName, Epoch, OsdId, PgId, PgPool, UTime, Uuid, osd_state};

use crate::context::Cx;
use crate::maps::Maps;
use crate::sessions::Conn;
use crate::{Osd, Setup};

pub(crate) fn at(secs: u64) -> Now {
    Now { mono: Duration::from_secs(secs), wall: UTime::default() }
}

/// An OSD with the first map, in which osd.1 is up.
pub(crate) fn osd() -> (Osd, MemStore) {
    let mut osd = Osd::new(Setup {
        whoami: 0,
        fsid: Uuid::default(),
        osd_fsid: Uuid::default(),
        listening: node::Listening::default(),
        mons: Vec::new(),
        hostname: "h".into(),
        pid: 1,
        options: Vec::new(),
        metadata: Default::default(),
        seed: 1,
    });
    let (maps, txn) = Maps::mkfs(0, Uuid::default(), Uuid::default());
    let mut store = MemStore::new();
    store.apply(&txn).expect("a new store");
    osd.maps = Some(maps);
    let mut first = Incremental::new(Uuid::default(), 1);
    first.new_max_osd = Some(2);
    first.new_state.insert(1, osd_state::EXISTS);
    first.new_up_client.insert(1, EntityAddrVec::default());
    (learn(osd, &store, first, 0).0, store)
}

/// Gives the OSD a map from the monitors, and returns the clients that it was sent to.
pub(crate) fn learn(mut osd: Osd, store: &MemStore, inc: Incremental, secs: u64) -> (Osd, Vec<ConnId>) {
    let (epoch, mut out) = (inc.epoch, Vec::new());
    let m = MOSDMap {
        incremental_maps: [(epoch, denc::to_bytes(&inc, types::features::ALL))].into(),
        newest_map: epoch,
        ..MOSDMap::default()
    };
    osd.new_maps(&mut Cx { now: at(secs), store, out: &mut out }, &m, true);
    assert_eq!(osd.epoch(), epoch);
    let told = out.into_iter().filter_map(|o| match o {
        Output::Send { to: Dest::Conn(conn), msg, .. } => {
            let Body::MOSDMap(m) = msg.body else { return None };
            assert!(m.incremental_maps.keys().eq([&epoch]), "only what the client lacks");
            Some(conn)
        }
        _ => None,
    });
    let told = told.collect();
    (osd, told)
}

/// Connects a client that may do everything. `last_op`: when it last sent an operation, and the map that it had.
pub(crate) fn client(osd: &mut Osd, conn: u64, last_op: Option<(u64, Epoch)>) {
    client_with(osd, conn, "allow *");
    if let Some((secs, has)) = last_op {
        osd.conns.get_mut(&ConnId(conn)).expect("it is connected").note_op(at(secs), has);
    }
}

pub(crate) fn peer(name: EntityName, caps: &str) -> Peer {
    Peer {
        name,
        addrs: EntityAddrVec::default(),
        features: 0,
        global_id: name.num as u64,
        entity: "c".into(),
        caps: caps.to_owned(),
    }
}

pub(crate) fn client_with(osd: &mut Osd, conn: u64, caps: &str) {
    let peer = peer(EntityName::client(conn as i64), caps);
    let c = Conn { session: Session::new(peer).into(), via: Endpoint::Public, sent_epoch: 0, last_op: None };
    osd.conns.insert(ConnId(conn), c);
}

/// A map in which one OSD has PG 1.0.
pub(crate) fn led_by(epoch: Epoch, primary: OsdId) -> Incremental {
    let mut inc = Incremental::new(Uuid::default(), epoch);
    inc.new_pg_temp.insert(PgId::new(1, 0), vec![primary]);
    inc
}

/// The second map. Both OSDs are up, and there is a pool with one PG, which osd.1 has.
pub(crate) fn with_pool() -> Incremental {
    let mut inc = led_by(2, 1);
    inc.new_up_client.insert(0, node::Listening::default().public.into());
    inc.new_pools.insert(1, PgPool { kind: 1, size: 1, pg_num: 1, pgp_num: 1, ..PgPool::default() });
    inc
}
