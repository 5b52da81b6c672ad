//! Which PG a message is for, which map it needs, and what to do if the PG is not here.

use messages::{Body, MOSDPGLog, MOSDPGNotify2, Message};
use types::{Epoch, PgInfo, PgNotify, PgQuery, PgQueryKind, SpgId};

use crate::env::Env;

/// The PG that a message is for, and the map epoch that it needs. `None` if it is not for a PG. (`MOSDPGRemove` names
/// several; ask for each with [`crate::Pg::peer_message`].)
pub fn route(msg: &Message) -> Option<(SpgId, Epoch)> {
    Some(match &msg.body {
        Body::MOSDOp(m) => (m.pgid, m.map_epoch),
        Body::MOSDBackoff(m) => (m.pgid, m.map_epoch),
        Body::MOSDPGNotify2(m) => (m.spgid, m.notify.epoch_sent),
        Body::MOSDPGQuery2(m) => (m.spgid, m.query.epoch_sent),
        Body::MOSDPGInfo2(m) => (m.spgid, m.epoch_sent),
        Body::MOSDPGLog(m) => (m.spgid(), m.epoch),
        Body::MOSDPGLease(m) => (m.spgid, m.epoch),
        Body::MOSDPGLeaseAck(m) => (m.spgid, m.epoch),
        // Replicas of earlier releases also send it, to report how far they are complete; primaries ignore that.
        Body::MOSDPGTrim(m) => (m.pgid, m.epoch),
        Body::MOSDPGRemove(m) => (*m.pg_list.first()?, m.epoch),
        Body::MRecoveryReserve(m) => (m.pgid, m.query_epoch),
        Body::MBackfillReserve(m) => (m.pgid, m.query_epoch),
        Body::MOSDPGScan(m) => (m.pgid, m.map_epoch),
        Body::MOSDPGBackfill(m) => (m.pgid, m.map_epoch),
        Body::MOSDPGBackfillRemove(m) => (m.pgid, m.map_epoch),
        Body::MOSDRepOp(m) => (m.pgid, m.map_epoch),
        Body::MOSDRepOpReply(m) => (m.pgid, m.map_epoch),
        Body::MOSDScrubReserve(m) => (m.pgid, m.map_epoch),
        Body::MOSDRepScrub(m) => (m.pgid, m.map_epoch),
        Body::MOSDRepScrubMap(m) => (m.pgid, m.map_epoch),
        Body::MOSDPGPush(m) => (m.pgid, m.map_epoch),
        Body::MOSDPGPushReply(m) => (m.pgid, m.map_epoch),
        Body::MOSDPGPull(m) => (m.pgid, m.map_epoch),
        Body::MOSDPGRecoveryDelete(m) => (m.pgid, m.map_epoch),
        Body::MOSDPGRecoveryDeleteReply(m) => (m.pgid, m.map_epoch),
        _ => return None,
    })
}

/// What to do with a peer's message for a PG that this OSD does not have.
#[derive(Debug)]
pub enum Stray {
    /// Make the PG with [`crate::Pg::create_for_peer`] and give it the message.
    Create,
    Reply(Box<Message>),
    Ignore,
}

/// Decides on a peer's message for a PG that is not here (Ceph: OSD::handle_pg_query_nopg, and
/// `PGPeeringEvent::create_info`). `env.map` must be at the epoch that [`route`] names or later. `remains` are
/// [those](crate::Pg::remains) of an old copy.
pub fn stray_message(env: &mut Env, msg: &Message, remains: Option<&PgInfo>) -> Stray {
    // A PG that is made from [`nothing_here`] would know of no earlier interval, and go active without its objects.
    let may_create =
        |pgid, info: &PgInfo| env.map.pg_exists(pgid) && (!info.dne() || info.history.same_interval_since > 0);
    match &msg.body {
        Body::MOSDPGNotify2(m) if may_create(m.spgid.pgid, &m.notify.info) => Stray::Create,
        Body::MOSDPGLog(m) if may_create(m.spgid().pgid, &m.info) => Stray::Create,
        Body::MOSDPGQuery2(m) => Stray::Reply(Box::new(nothing_here(env, m.spgid, &m.query, remains))),
        _ => Stray::Ignore,
    }
}

pub(crate) fn nothing_here(env: &Env, pgid: SpgId, query: &PgQuery, remains: Option<&PgInfo>) -> Message {
    let info = remains.cloned().unwrap_or_else(|| PgInfo::new(pgid));
    let epoch = env.map.epoch;
    match query.kind {
        PgQueryKind::Info => {
            let notify = PgNotify { query_epoch: query.epoch_sent, epoch_sent: epoch, info, ..PgNotify::default() };
            MOSDPGNotify2 { spgid: pgid, notify }.into()
        }
        _ => MOSDPGLog { epoch, query_epoch: query.epoch_sent, info, ..MOSDPGLog::default() }.into(),
    }
}
