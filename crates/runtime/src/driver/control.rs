//! Admin commands and the signals that stop a daemon.
//!
//! They join the list of ready sockets. So they are served even if the event loop never waits, and cost nothing while there
//! are none.

use std::sync::Arc;
use std::task::Poll;

use anyhow::Context as _;
use foldhash::HashMap;
use node::Input;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use crate::admin::{self, AdminHandle, AdminQueue, AdminRequest, SocketFile};
use crate::log;
use crate::run::RuntimeConfig;
use crate::sockets::{Notifier, Ready};

/// The number that stands for [`Control`] among the ready sockets.
pub(super) const CONTROL: u64 = u64::MAX;

pub(super) struct Control {
    notifier: Notifier,
    commands: AdminQueue,
    unanswered: HashMap<u64, oneshot::Sender<String>>,
    last_id: u64,
    /// The node has ended, and gets no more commands: `spirula start` would take an answer for a successful start.
    pub has_ended: bool,
    signals: Vec<Signal>,
    _socket_file: Option<SocketFile>,
}

impl Control {
    pub fn new(config: &mut RuntimeConfig, ready: &Arc<Ready>) -> anyhow::Result<Self> {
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
        let notifier = Notifier::new(CONTROL, ready);
        Ok(Self {
            notifier,
            commands,
            unanswered: HashMap::default(),
            last_id: 0,
            has_ended: false,
            signals,
            _socket_file: socket_file,
        })
    }

    /// Passes on all that has arrived. Must be called whenever [`CONTROL`] is ready.
    pub fn take_inputs(&mut self, mut each: impl FnMut(Input)) {
        self.notifier.rearm();
        let cx = &mut self.notifier.context();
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
    }

    pub fn reply(&mut self, id: u64, body: String) {
        if let Some(reply) = self.unanswered.remove(&id) {
            // The client may have disconnected.
            let _ = reply.send(body);
        }
    }
}
