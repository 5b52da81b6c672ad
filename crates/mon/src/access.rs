//! Whether a client may do what it asks a monitor for, by the capabilities of its key.
//!
//! As in Ceph, commands are refused with `EACCES` and pool operations with `EPERM`, and other messages are dropped. Unlike
//! in Ceph, the cluster log says what was refused and which capability is missing: one line, however often it is repeated.

use auth::Entities;
use auth::caps::{Access, MonRequest, OsdCaps};
use messages::{Body, ClogEntry, ClogLevel, MLog, Message};
use node::ConnId;
use sorted::SortedMap;
use types::PoolId;
use types::command::{Args, Command};

use mgr::{access_of, comparable};

use crate::core::{Cx, Mon};
use crate::peers::LeaderRequest;
use crate::session::Session;

/// What a message needs, if anything: a service and the access to it.
fn needed(msg: &Message) -> Option<(&'static str, Access)> {
    Some(match msg.body {
        Body::MMonGetVersion(_) => ("mon", Access::READ),
        Body::MStatfs(_) | Body::MGetPoolStats(_) => ("pg", Access::READ),
        Body::MLog(_) => ("log", Access::WRITE),
        Body::MOSDBoot(_)
        | Body::MOSDAlive(_)
        | Body::MOSDFailure(_)
        | Body::MOSDMarkMeDown(_)
        | Body::MOSDBeacon(_)
        | Body::MOSDPGTemp(_)
        | Body::MOSDPGCreated(_)
        | Body::MOSDPGReadyToMerge(_)
        | Body::MOSDFull(_) => ("osd", Access::EXEC),
        _ => return None,
    })
}

/// What a subscription needs.
fn needed_to_subscribe(what: &str) -> Vec<(&'static str, Access)> {
    let mon = ("mon", Access::READ);
    match what {
        "monmap" | "config" => vec![],
        "osdmap" => vec![mon, ("osd", Access::READ)],
        "osd_pg_creates" => vec![mon, ("osd", Access::WRITE)],
        _ if what.starts_with("mdsmap") || what.starts_with("fsmap") => vec![mon, ("mds", Access::READ)],
        _ => vec![mon],
    }
}

/// `allow service osd rw`: the capability that would do.
fn grant(service: &str, access: Access) -> String {
    let letters = [(access.read, 'r'), (access.write, 'w'), (access.exec, 'x')];
    let letters: String = letters.into_iter().filter(|(is_needed, _)| *is_needed).map(|(_, letter)| letter).collect();
    format!("allow service {service} {letters}")
}

impl Session {
    fn allows(&self, service: &str, command: &str, args: &SortedMap<String, String>, access: Access) -> bool {
        self.caps.allows(&MonRequest { entity: &self.entity, service, command, args, access, addr: self.peer.ip() })
    }

    fn may(&self, service: &str, access: Access) -> bool {
        self.allows(service, "", &SortedMap::new(), access)
    }

    /// Whether it may subscribe to this. The keys of clients that only run commands often do not allow it, so that is
    /// nothing to report.
    pub fn may_subscribe(&self, what: &str) -> bool {
        needed_to_subscribe(what).into_iter().all(|(service, access)| self.may(service, access))
    }
}

impl Mon {
    /// Whether a message may be handled. Commands and pool operations are checked where they are answered.
    pub(crate) fn may_send(&mut self, cx: &mut Cx, conn: ConnId, msg: &Message) -> bool {
        let Some((service, access)) = needed(msg) else { return true };
        let allowed = self.sessions.get(conn).is_some_and(|session| session.may(service, access));
        if !allowed {
            self.refused(cx, conn, msg.body.name(), &grant(service, access));
        }
        allowed
    }

    /// Whether a command may run. `None` is somebody at the admin socket, or this monitor's manager, which has checked it.
    pub(crate) fn may_run(&mut self, cx: &mut Cx, conn: Option<ConnId>, command: &Command, args: &Args) -> bool {
        let Some(conn) = conn else { return true };
        let (access, service) = (access_of(command), command.module);
        self.check_command(cx, conn, (service, access), args)
    }

    /// The same for `ceph tell mon.X`, which needs everything (Ceph: `Monitor::handle_tell_command`).
    pub(crate) fn may_tell(&mut self, cx: &mut Cx, conn: ConnId, args: &Args) -> bool {
        self.check_command(cx, conn, ("mon", Access::ALL), args)
    }

    /// Whether a client may send this monitor any command.
    pub fn obeys(&self, conn: ConnId) -> bool {
        self.sessions.get(conn).is_some_and(|session| session.may("mon", Access::ALL))
    }

    fn check_command(&mut self, cx: &mut Cx, conn: ConnId, needs: (&str, Access), args: &Args) -> bool {
        let (service, access) = needs;
        let Some(session) = self.sessions.get(conn) else { return false };
        let allowed = session.allows(service, args.prefix(), &comparable(args), access);
        if !allowed {
            self.refused(cx, conn, &format!("'{}'", args.prefix()), &grant(service, access));
        }
        allowed
    }

    /// Whether a client may change pools and their snapshots (Ceph: `OSDMonitor::enforce_pool_op_caps`).
    pub(crate) fn may_change_pools(&mut self, cx: &mut Cx, conn: ConnId) -> bool {
        let allowed = self.sessions.get(conn).is_some_and(|session| session.may("osd", Access::WRITE));
        if !allowed {
            self.refused(cx, conn, "a change of pools", &grant("osd", Access::WRITE));
        }
        allowed
    }

    /// Whether a client may take and remove snapshots that it manages itself. Who may write to a pool may do so (Ceph:
    /// `is_unmanaged_snap_op_permitted`).
    pub(crate) fn may_manage_snaps(&mut self, cx: &mut Cx, conn: ConnId, pool: PoolId) -> bool {
        const COMMAND: &str = "osd pool op unmanaged-snap";
        let name = self.state.osdmap.pool_names.get(&pool).cloned();
        let Some(session) = self.sessions.get(conn) else { return false };
        let args = name.clone().map(|name| ("poolname".to_owned(), name)).into_iter().collect();
        if session.allows("osd", COMMAND, &args, Access::WRITE) {
            return true;
        }
        let caps = self.state.entity(&session.entity).and_then(|mut auth| auth.caps.remove("osd"));
        let caps = OsdCaps::parse(&caps.unwrap_or_default()).unwrap_or_default();
        let allowed = caps.allows_all() || caps.may_write_pool(name.as_deref());
        if !allowed {
            let needs = format!("allow command '{COMMAND}', or one for OSDs to write to the pool");
            self.refused(cx, conn, "a snapshot", &needs);
        }
        allowed
    }

    fn refused(&mut self, cx: &mut Cx, conn: ConnId, operation: &str, needs: &str) {
        let Some(session) = self.sessions.get(conn) else { return };
        let (entity, addr) = (&session.peer.entity, session.peer.ip());
        let text = format!("{entity} at {addr} may not do this: {operation} needs the capability mon \"{needs}\"");
        self.report_refusal(cx, text);
    }

    /// Adds a line to the cluster log, unless it is there already.
    pub(crate) fn report_refusal(&mut self, cx: &mut Cx, msg: String) {
        if self.refusals.is_new(cx.now.mono, &msg) {
            self.add_warning(cx, msg);
        }
    }

    /// Adds a line to the cluster log, whether this monitor leads or not.
    pub(crate) fn add_warning(&mut self, cx: &mut Cx, msg: String) {
        let mut line = ClogEntry { level: ClogLevel::Warn, msg, channel: "cluster".to_owned(), ..ClogEntry::default() };
        if self.log.is_leading() {
            return self.pending.log.push(line);
        }
        if self.forwards.has_many_of_own() {
            return cx.log(node::Level::Warn, line.msg);
        }
        self.sign(cx.now, 0, &mut line);
        let msg = MLog { fsid: self.setup.fsid, entries: vec![line], ..MLog::default() };
        let client = self.as_client();
        self.request_own(cx, LeaderRequest::Message { client, msg: msg.into() });
    }
}
