//! Commands about images (Ceph: the manager's module `rbd_support`).
//!
//! Their answers require I/O, and the manager must never block. So it passes them to another thread as
//! [`ImageRequest`]s, and forwards the replies.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use auth::CryptoKey;
use messages::{MMgrConfigure, PerfReports};
use node::{ConnId, Dest, Output};
use osdmap::OsdMap;
use types::command::{Command, FLAG_MGR};
use types::errno::EOPNOTSUPP;

use crate::access::Places;
use crate::commands::{Client, Reply, Row, Run};
use crate::image_load::{ImageLoad, ImageLoads};
use crate::progress::Progress;

/// The arguments that name an image, …
pub(crate) const IMAGE_ARGS: [&str; 2] = ["image_spec", "image_id_spec"];
/// … and the pool that they mean if they name none.
pub(crate) const DEFAULT_POOL: &str = "rbd";

/// A command that names an image without a pool, with the configured one (`rbd_default_pool`) if that is another.
pub(crate) fn with_default_pool(cmd: &[String], pool: &str) -> Option<String> {
    if pool == DEFAULT_POOL {
        return None;
    }
    let mut args: serde_json::Value = serde_json::from_str(&cmd.concat()).ok()?;
    let name = IMAGE_ARGS.into_iter().find(|name| args.get(name).is_some())?;
    let image = args[name].as_str().filter(|image| !image.contains('/'))?;
    args[name] = format!("{pool}/{image}").into();
    Some(args.to_string())
}

const fn row(perm: &'static str, sig: &'static str, help: &'static str) -> Row {
    Row { command: Command { sig, help, module: "mgr", perm, flags: FLAG_MGR }, run: Run::Images { counts: false } }
}

const fn perf(sig: &'static str, help: &'static str) -> Row {
    Row { command: Command { sig, help, module: "mgr", perm: "r", flags: FLAG_MGR }, run: Run::Images { counts: true } }
}

pub(crate) const ROWS: &[Row] = &[
    perf(
        "rbd perf image stats name=pool_spec,type=CephString,req=false \
         name=sort_by,type=CephChoices,strings=write_ops|write_bytes|write_latency|read_ops|read_bytes|read_latency,\
         req=false",
        "show client I/O of each image per second",
    ),
    perf(
        "rbd perf image counters name=pool_spec,type=CephString,req=false \
         name=sort_by,type=CephChoices,strings=write_ops|write_bytes|write_latency|read_ops|read_bytes|read_latency,\
         req=false",
        "show client I/O of each image since the first of these commands",
    ),
    row("w", "rbd task add flatten name=image_spec,type=CephString", "flatten a clone in the background"),
    row("w", "rbd task add remove name=image_spec,type=CephString", "remove an image in the background"),
    row(
        "w",
        "rbd task add trash remove name=image_id_spec,type=CephString",
        "remove an image from the trash in the background",
    ),
    row(
        "w",
        "rbd task add migration execute name=image_spec,type=CephString",
        "copy the data of an image that is being migrated, in the background",
    ),
    row("w", "rbd task add migration commit name=image_spec,type=CephString", "finish a migration in the background"),
    row("w", "rbd task add migration abort name=image_spec,type=CephString", "undo a migration in the background"),
    row("r", "rbd task cancel name=task_id,type=CephString", "cancel a background task"),
    row("r", "rbd task list name=task_id,type=CephString,req=false", "list background tasks"),
    row(
        "w",
        "rbd trash purge schedule add name=level_spec,type=CephString name=interval,type=CephString \
         name=start_time,type=CephString,req=false",
        "add a schedule for purging trash",
    ),
    row(
        "w",
        "rbd trash purge schedule remove name=level_spec,type=CephString name=interval,type=CephString,req=false \
         name=start_time,type=CephString,req=false",
        "remove a schedule for purging trash",
    ),
    row(
        "r",
        "rbd trash purge schedule list name=level_spec,type=CephString,req=false",
        "list schedules for purging trash",
    ),
    row(
        "r",
        "rbd trash purge schedule status name=level_spec,type=CephString,req=false",
        "show when trash is purged next",
    ),
    row(
        "w",
        "rbd mirror snapshot schedule add name=level_spec,type=CephString name=interval,type=CephString \
         name=start_time,type=CephString,req=false",
        "add a schedule for mirror snapshots",
    ),
    row(
        "w",
        "rbd mirror snapshot schedule remove name=level_spec,type=CephString name=interval,type=CephString,req=false \
         name=start_time,type=CephString,req=false",
        "remove a schedule for mirror snapshots",
    ),
    row(
        "r",
        "rbd mirror snapshot schedule list name=level_spec,type=CephString,req=false",
        "list schedules for mirror snapshots",
    ),
    row(
        "r",
        "rbd mirror snapshot schedule status name=level_spec,type=CephString,req=false",
        "show when the next mirror snapshots are created",
    ),
];

/// Whose key the thread that works on images uses.
pub const IMAGES_ENTITY: &str = "client.admin";

/// Long enough that a busy machine does not interrupt tasks.
const WITHOUT_LEASE_MAX: Duration = Duration::from_secs(3);

/// A request to the thread that works on images.
#[derive(Debug, Clone, PartialEq)]
pub enum ImageRequest {
    /// [`IMAGES_ENTITY`] has this key from now on; `None` if it was removed. The thread has to connect again.
    Key(Option<CryptoKey>),
    /// Whether this is the active manager, which runs the cluster's tasks and schedules.
    Active(bool),
    /// The reply goes to [`crate::Mgr::image_answer`].
    Command {
        id: u64,
        cmd: Vec<String>,
        loads: Vec<ImageLoad>,
        /// For `progress`, which shows them together with the tasks of images.
        recoveries: Vec<Progress>,
        /// Where the client may see and cancel tasks.
        places: Places,
    },
}

/// A command for that thread.
pub(crate) struct ImageCommand<'a> {
    pub cmd: &'a [String],
    pub recoveries: Vec<Progress>,
    pub places: Places,
    /// See [`Run::Images`].
    pub counts: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Images {
    /// Whether a thread takes requests.
    pub served: bool,
    /// Whether that thread runs tasks and schedules.
    pub active: bool,
    /// When the monitor last had a lease, which means that there was no other manager.
    leased_at: Duration,
    /// There may be another manager by now.
    is_cut_off: bool,
    requests: VecDeque<ImageRequest>,
    waiting: BTreeMap<u64, Client>,
    last_id: u64,
    loads: ImageLoads,
}

impl Images {
    /// Passes on a command; the reply will go to `client`. Returns whether OSDs need a new configuration.
    pub fn command(&mut self, now: Duration, period: Duration, command: ImageCommand, client: Client) -> bool {
        let ImageCommand { cmd, recoveries, places, counts } = command;
        let is_first = counts && self.loads.start(now);
        let loads = if counts { self.loads.loads(now, period) } else { Vec::new() };
        self.last_id += 1;
        self.waiting.insert(self.last_id, client);
        self.set_active(!self.is_cut_off);
        self.requests.push_back(ImageRequest::Command {
            id: self.last_id,
            cmd: cmd.to_vec(),
            loads,
            recoveries,
            places,
        });
        is_first
    }

    fn set_active(&mut self, active: bool) {
        if self.served && self.active != active {
            self.active = active;
            self.requests.push_back(ImageRequest::Active(active));
        }
    }

    pub fn set_key(&mut self, key: Option<CryptoKey>) {
        if self.served {
            self.requests.push_back(ImageRequest::Key(key));
        }
    }

    /// About once a second, at the active manager only. Returns whether OSDs need a new configuration.
    pub fn tick(&mut self, now: Duration, map: &OsdMap) -> bool {
        (self.leased_at, self.is_cut_off) = (now, false);
        // Without images, there are no tasks and schedules to run.
        if map.pools.values().any(|pool| pool.application_metadata.contains_key("rbd")) {
            self.set_active(true);
        }
        self.loads.tick(now)
    }

    /// Instead of [`Self::tick`], while the monitor has no lease. Tasks and schedules soon stop: another manager would
    /// neither know the tasks that we add, nor could it cancel those that we run.
    pub fn tick_without_lease(&mut self, now: Duration) {
        if self.active && now.saturating_sub(self.leased_at) > WITHOUT_LEASE_MAX {
            self.is_cut_off = true;
            self.set_active(false);
        }
    }

    /// Another manager has taken over.
    pub fn stop(&mut self) {
        self.set_active(false);
        self.is_cut_off = false;
        self.waiting.clear();
        self.loads = ImageLoads::default();
    }

    pub fn take_request(&mut self) -> Option<ImageRequest> {
        self.requests.pop_front()
    }

    /// The message with a reply, if the client is still connected.
    pub fn answer(&mut self, id: u64, reply: Reply) -> Option<Output> {
        let client = self.waiting.remove(&id)?;
        Some(Output::Send { to: Dest::Conn(client.conn), msg: client.reply(reply), after: None })
    }

    pub fn reset(&mut self, conn: ConnId) {
        self.waiting.retain(|_, client| client.conn != conn);
    }

    pub fn report(&mut self, now: Duration, reports: PerfReports) {
        self.loads.report(now, reports);
    }

    /// Adds what an OSD must count.
    pub fn configure(&self, configure: &mut MMgrConfigure) {
        configure.osd_perf_metric_queries = self.loads.queries();
    }
}

/// The monitor cannot wait for the reply to a command about images.
pub(crate) fn not_at_monitor() -> Reply {
    let rs = "the monitor does not accept commands about images: send them to the manager, as `ceph` and `rbd` do";
    Reply { r: -EOPNOTSUPP, rs: rs.to_owned(), ..Reply::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Mgr;
    use messages::{Body, MMgrCommand, MMgrCommandReply, MMgrOpen, Message};
    use node::{Now, Peer};
    use types::options::Config;
    use types::{EntityAddrVec, EntityName, UTime};

    const OSD: ConnId = ConnId(1);
    const CLIENT: ConnId = ConnId(2);

    fn at(secs: u64) -> Now {
        Now { mono: Duration::from_secs(secs), wall: UTime::ZERO }
    }

    /// The messages that were sent.
    fn sent(out: &mut Vec<Output>) -> Vec<(ConnId, Body)> {
        let sent = out.drain(..).filter_map(|output| match output {
            Output::Send { to: Dest::Conn(conn), msg, .. } => Some((conn, msg.body)),
            _ => None,
        });
        sent.collect()
    }

    /// The number of queries in each configuration for an OSD.
    fn queries(out: &mut Vec<Output>) -> Vec<usize> {
        let queries = |(_, body): (ConnId, Body)| match body {
            Body::MMgrConfigure(m) => Some(m.osd_perf_metric_queries.len()),
            _ => None,
        };
        sent(out).into_iter().filter_map(queries).collect()
    }

    fn manager(out: &mut Vec<Output>) -> Mgr {
        let mut mgr = Mgr::new("a", &Config::daemon());
        for (conn, name) in [(OSD, EntityName::osd(0)), (CLIENT, EntityName::client(7))] {
            let addrs = EntityAddrVec::default();
            let peer =
                Peer { name, addrs, features: 0, global_id: 7, entity: String::new(), caps: "allow *".to_owned() };
            mgr.connected(conn, peer, false, out);
        }
        let open = MMgrOpen { daemon_name: "0".into(), ..MMgrOpen::default() };
        mgr.message(at(1), &OsdMap::default(), OSD, open.into(), out);
        mgr
    }

    fn send(mgr: &mut Mgr, secs: u64, cmd: &str, out: &mut Vec<Output>) {
        let cmd = vec![format!(r#"{{"prefix": "{cmd}"}}"#)];
        let msg = Message::from(MMgrCommand { cmd, ..MMgrCommand::default() }).with_tid(9);
        assert!(mgr.message(at(secs), &OsdMap::default(), CLIENT, msg, out).is_none());
    }

    #[test]
    fn a_command_about_images_gets_the_reply_of_the_other_thread() {
        let mut out = Vec::new();
        let mut mgr = manager(&mut out);
        mgr.serve_images();
        out.clear();
        send(&mut mgr, 2, "rbd task list", &mut out);
        assert!(out.is_empty());
        assert_eq!(mgr.take_image_request(), Some(ImageRequest::Active(true)));
        let Some(ImageRequest::Command { id, cmd, .. }) = mgr.take_image_request() else { panic!("no command") };
        assert_eq!(cmd, [r#"{"prefix": "rbd task list"}"#]);
        let reply = Reply { data: "[]".into(), ..Reply::default() };
        mgr.image_answer(id, reply.clone(), &mut out);
        let answer = MMgrCommandReply { r: 0, rs: String::new(), data: "[]\n".into() };
        assert_eq!(sent(&mut out), [(CLIENT, Body::from(answer))]);
        mgr.image_answer(id, reply, &mut out);
        assert!(out.is_empty(), "a second reply is dropped");
        mgr.stop(&mut out);
        assert_eq!(mgr.take_image_request(), Some(ImageRequest::Active(false)));
    }

    #[test]
    fn a_manager_that_may_have_been_replaced_runs_no_tasks() {
        let mut out = Vec::new();
        let mut mgr = manager(&mut out);
        mgr.serve_images();
        let changes = |mgr: &mut Mgr| -> Vec<ImageRequest> {
            std::iter::from_fn(|| mgr.take_image_request()).filter(|r| matches!(r, ImageRequest::Active(_))).collect()
        };
        mgr.tick_images(at(10), &OsdMap::default(), &mut out);
        send(&mut mgr, 10, "rbd task list", &mut out);
        mgr.tick_images_without_lease(at(12));
        assert_eq!(changes(&mut mgr), [ImageRequest::Active(true)]);
        mgr.tick_images_without_lease(at(14));
        send(&mut mgr, 14, "rbd task list", &mut out);
        assert_eq!(changes(&mut mgr), [ImageRequest::Active(false)]);
        mgr.tick_images(at(15), &OsdMap::default(), &mut out);
        send(&mut mgr, 15, "rbd task list", &mut out);
        assert_eq!(changes(&mut mgr), [ImageRequest::Active(true)]);
    }

    #[test]
    fn osds_count_io_of_images_while_commands_need_it() {
        let mut out = Vec::new();
        let mut mgr = manager(&mut out);
        mgr.serve_images();
        assert_eq!(queries(&mut out), [0usize]);
        send(&mut mgr, 2, "rbd perf image stats", &mut out);
        assert_eq!(queries(&mut out), [1usize]);
        send(&mut mgr, 40, "rbd perf image counters", &mut out);
        mgr.tick_images(at(70), &OsdMap::default(), &mut out);
        assert!(queries(&mut out).is_empty());
        mgr.tick_images(at(101), &OsdMap::default(), &mut out);
        assert_eq!(queries(&mut out), [0usize]);
    }

    #[test]
    fn without_the_other_thread_the_module_is_not_enabled() {
        let mut out = Vec::new();
        let mut mgr = manager(&mut out);
        out.clear();
        send(&mut mgr, 2, "rbd task list", &mut out);
        let Some((CLIENT, Body::MMgrCommandReply(reply))) = sent(&mut out).pop() else { panic!("no answer") };
        assert_eq!(reply.r, -EOPNOTSUPP);
    }
}
