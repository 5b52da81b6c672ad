//! Admin commands and the signals that stop a daemon.
//!
//! They are served in each turn, even if the event loop never waits, and cost nothing while there are none.

use std::task::Poll;

use anyhow::Context as _;
use foldhash::HashMap;
use node::Input;
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use crate::admin::{self, AdminHandle, AdminQueue, AdminRequest, SocketFile};
use crate::log;
use crate::poller::Watch;
use crate::run::RuntimeConfig;

pub(super) struct Control {
    watch: Watch,
    commands: AdminQueue,
    unanswered: HashMap<u64, oneshot::Sender<String>>,
    last_id: u64,
    /// The node has ended, and gets no more commands: `spirula start` would take an answer for a successful start.
    pub has_ended: bool,
    signals: Vec<Signal>,
    _socket_file: Option<SocketFile>,
}

impl Control {
    pub fn new(config: &mut RuntimeConfig, tasks: &Handle, watch: Watch) -> anyhow::Result<Self> {
        let _entered = tasks.enter();
        let commands = config.admin.take().unwrap_or_else(|| AdminHandle::new().1);
        let mut socket_file = None;
        if let Some(path) = config.admin_socket.take() {
            tokio::spawn(admin::serve(admin::listen(&path)?, commands.handle.clone()));
            socket_file = Some(SocketFile(path));
        }
        let mut signals = Vec::new();
        if config.handle_signals {
            log::reopen_on_hangup()?;
            signals.push(signal(SignalKind::terminate()).context("cannot watch for SIGTERM")?);
            signals.push(signal(SignalKind::interrupt()).context("cannot watch for SIGINT")?);
        }
        Ok(Self {
            watch,
            commands,
            unanswered: HashMap::default(),
            last_id: 0,
            has_ended: false,
            signals,
            _socket_file: socket_file,
        })
    }

    /// Passes on all that has arrived; `false` if there was certainly nothing.
    pub fn take_inputs(&mut self, mut each: impl FnMut(Input)) -> bool {
        let Some(cx) = &mut self.watch.take() else { return false };
        while !self.has_ended
            && let Poll::Ready(Some(AdminRequest { command, reply })) = self.commands.requests.poll_recv(cx)
        {
            self.last_id += 1;
            self.unanswered.insert(self.last_id, reply);
            each(Input::Admin { id: self.last_id, command });
        }
        for signal in &mut self.signals {
            while let Poll::Ready(Some(())) = signal.poll_recv(cx) {
                each(Input::Shutdown);
            }
        }
        true
    }

    pub fn reply(&mut self, id: u64, body: String) {
        if let Some(reply) = self.unanswered.remove(&id) {
            // The client may have disconnected.
            let _ = reply.send(body);
        }
    }
}
