//! `ceph tell osd.N compact`: the store merges all its metadata in the background, and the reply follows when it is done.

use std::time::Duration;

use bytes::Bytes;
use messages::{MCommandReply, Message};
use node::{ConnId, Output};
use types::dump::{Dump, Format};

use crate::context::Cx;
use crate::{Osd, Timer};

/// How often the store is asked whether it is done.
const POLL: Duration = Duration::from_millis(100);

/// Who has sent a command.
#[derive(Debug)]
pub(crate) enum Asker {
    Client { conn: ConnId, tid: u64 },
    AdminSocket(u64),
}

/// A command that waits for its reply.
#[derive(Debug)]
pub(crate) struct Request {
    asker: Asker,
    format: Format,
    /// By the monotonic clock.
    started: Duration,
}

impl Osd {
    pub(crate) fn start_compaction(&mut self, cx: &mut Cx, asker: Asker, format: Format) {
        // Commands that are repeated meanwhile wait for the same compaction, or it might never end.
        if self.compactions.is_empty() {
            cx.out.push(Output::Compact);
            self.timers.set(Timer::Compaction, cx.now.mono + POLL);
        }
        self.compactions.push(Request { asker, format, started: cx.now.mono });
    }

    pub(crate) fn reply_if_compacted(&mut self, cx: &mut Cx) {
        if cx.store.is_compacting() {
            return self.timers.set(Timer::Compaction, cx.now.mono + POLL);
        }
        for Request { asker, format, started } in std::mem::take(&mut self.compactions) {
            let elapsed = cx.now.mono.saturating_sub(started).as_secs_f64();
            let body = Dump::obj().with("elapsed_time", elapsed).render(format, &types::command::xml_root("compact"));
            match asker {
                Asker::Client { conn, tid } => {
                    let reply = MCommandReply { r: 0, rs: String::new(), data: Bytes::from(body) };
                    cx.send(conn, Message::new(reply).with_tid(tid));
                }
                Asker::AdminSocket(id) => cx.out.push(Output::AdminReply { id, body }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::testing::{at, osd};

    #[test]
    fn commands_share_a_compaction_and_each_learns_how_long_it_has_waited() {
        let ((mut osd, store), mut out) = (osd(), Vec::new());
        for id in [1, 2] {
            osd.admin(
                &mut Cx { now: at(id), store: &store, out: &mut out },
                id,
                r#"{"prefix":"compact","format":"json"}"#,
            );
        }
        assert_matches!(std::mem::take(&mut out)[..], [Output::Compact]);
        osd.reply_if_compacted(&mut Cx { now: at(4), store: &store, out: &mut out });
        let [Output::AdminReply { id: 1, body: first }, Output::AdminReply { id: 2, body: second }] = &out[..] else {
            panic!("{out:?}")
        };
        assert_eq!([first, second], [r#"{"elapsed_time":3}"#, r#"{"elapsed_time":2}"#]);
    }
}
