//! The requests that a [`crate::Client`] accepts, and its replies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use messages::{ClogEntry, MGetPoolStatsReply, MStatfsReply, PoolOp};
use osdmap::OsdMap;
use sorted::SortedMap;
use types::{HObject, ListObject, NotifyReplies, OsdId, PoolId, SnapId};

use crate::op::{ObjectOp, OpReply};

/// Identifies a request until its reply is taken.
pub type RequestId = u64;

/// The daemon to which a command is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TellTarget {
    /// By name or rank.
    Mon(String),
    Osd(OsdId),
    /// The active manager.
    Mgr,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Reply: [`Reply::Op`].
    Op(Box<ObjectOp>),
    /// A page of a pool's objects, from `from` on. Reply: [`Reply::Page`].
    List { pool: PoolId, nspace: Vec<u8>, from: HObject, max: u64 },
    /// The newest map that the monitors have. Reply: [`Reply::Map`].
    LatestMap,
    /// The map that the client has. Reply: [`Reply::Map`].
    Map,
    /// The options of this client in the monitors' configuration database, which are known once there is a map. Reply:
    /// [`Reply::Config`].
    Config,
    /// The ID of a pool. Reply: [`Reply::Pool`], or `ENOENT` if the monitors' newest map does not have the pool.
    FindPool(String),
    /// A command in JSON. Reply: [`Reply::Command`], like for the next two.
    MonCommand { cmd: String, data: Bytes },
    /// A command for the cluster that the active manager answers. If there is none, this waits.
    MgrCommand { cmd: String, data: Bytes },
    /// A command for a daemon itself.
    Tell { target: TellTarget, cmd: String, data: Bytes },
    /// Reply: [`Reply::Statfs`].
    Statfs { pool: Option<PoolId> },
    /// Statistics of the pools with these names. Reply: [`Reply::PoolStats`].
    PoolStats(Vec<String>),
    /// Creates or removes a snapshot of a pool. Reply: [`Reply::Snap`] for a new self-managed snapshot, otherwise
    /// [`Reply::Map`]; both when there is a map that shows the change.
    PoolOp { pool: PoolId, op: PoolOp, name: String, snap: SnapId },
    /// Watches an object, given as an operation without ops. Each notify is an [`Event::Notify`]. Reply:
    /// [`Reply::Watching`].
    Watch { object: Box<ObjectOp>, timeout: Duration },
    /// Ends the watch with this cookie. Reply: [`Reply::Op`].
    Unwatch(u64),
    /// Notifies all watchers of an object, and waits for their replies. Reply: [`Reply::Notified`].
    Notify { object: Box<ObjectOp>, payload: Bytes, timeout: Duration },
    /// The reply of a watcher to a notify. Reply: [`Reply::Op`].
    NotifyAck { cookie: u64, notify_id: u64, reply: Bytes },
    /// Subscribes to the cluster log, for example with `log-info`. There is no reply; each entry is an [`Event::Log`].
    WatchLog(String),
}

impl Request {
    /// Whether `rados_mon_op_timeout` applies.
    pub(crate) fn is_for_monitors(&self) -> bool {
        !matches!(
            self,
            Self::Op(_)
                | Self::List { .. }
                | Self::Watch { .. }
                | Self::Unwatch(_)
                | Self::Notify { .. }
                | Self::NotifyAck { .. }
                | Self::WatchLog(_)
        )
    }
}

/// The result of a command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommandReply {
    /// 0 or a negative errno.
    pub r: i32,
    pub rs: String,
    pub data: Bytes,
}

/// Part of a list of objects. `next` is where the next page starts; `None` at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    pub entries: Vec<ListObject>,
    pub next: Option<HObject>,
}

#[derive(Debug, Clone)]
pub enum Reply {
    Op(OpReply),
    Page(Page),
    Map(Arc<OsdMap>),
    Config(SortedMap<String, String>),
    Pool(PoolId),
    Snap(SnapId),
    Command(CommandReply),
    Statfs(Box<MStatfsReply>),
    PoolStats(Box<MGetPoolStatsReply>),
    /// The cookie of the watch.
    Watching(u64),
    Notified(Notified),
    /// A positive errno: `ETIMEDOUT`, `ENOENT`, …
    Failed(i32),
}

/// The result of a notify.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Notified {
    /// 0, or `ETIMEDOUT` if a watcher did not reply.
    pub errno: i32,
    pub replies: NotifyReplies,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    Log(ClogEntry),
    /// Reply with [`Request::NotifyAck`].
    Notify {
        cookie: u64,
        notify_id: u64,
        notifier: u64,
        payload: Bytes,
    },
    /// The watch had to be registered again. Notifies may have timed out meanwhile.
    WatchResumed {
        cookie: u64,
    },
    /// The object or its watch was removed.
    WatchLost {
        cookie: u64,
        errno: i32,
    },
}
