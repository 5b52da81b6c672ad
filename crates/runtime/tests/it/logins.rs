//! Logins that are in progress when a monitor stops.

use std::assert_matches;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use auth::{Protection, Random};
use msgr::{
    AUTH_MODE_MON, ClientIdent, ConnEvent, Connection, Control, Credentials, FLAG_LOSSY, Limits, Login, NonePayload,
    Side,
};
use node::Endpoint;
use types::{ENTITY_TYPE_CLIENT, ENTITY_TYPE_MON, EntityAddr, EntityName, features};

use crate::scripted::{Running, Start};

/// A client that takes each step of its handshake when the test says so.
struct Client {
    socket: TcpStream,
    connection: Connection,
    monitor: EntityAddr,
}

impl Client {
    fn of(monitor: &Running) -> Self {
        let us = NonePayload {
            auth_mode: AUTH_MODE_MON,
            entity_type: ENTITY_TYPE_CLIENT,
            entity_id: "admin".into(),
            global_id: 0,
        };
        let (protection, random) = (Protection::default(), Random::new([2; 32]));
        let login = Login::new(us, ENTITY_TYPE_MON, &Credentials::None, protection, Duration::ZERO, random).unwrap();
        let side = Side::Client { peer_type: ENTITY_TYPE_MON, login: Box::new(login) };
        let (socket, monitor) = (TcpStream::connect(monitor.sock()).unwrap(), monitor.addrs.0[0]);
        Self { socket, connection: Connection::new(side, ENTITY_TYPE_CLIENT, monitor, Limits::default()), monitor }
    }

    /// Sends what is queued, and waits for the next event. `None` if the monitor disconnects.
    fn next(&mut self) -> Option<ConnEvent> {
        loop {
            if let Some(event) = self.connection.poll_event().unwrap() {
                return Some(event);
            }
            self.socket.write_all(&self.connection.transmit().take_all()).ok()?;
            let mut bytes = [0; 4096];
            let len = self.socket.read(&mut bytes).ok().filter(|len| *len > 0)?;
            self.connection.handle_bytes(&bytes[..len]);
        }
    }

    fn begin_session(&mut self) -> Option<ConnEvent> {
        self.connection.send_control(&Control::ClientIdent(ClientIdent {
            addrs: EntityAddr { nonce: 9, ..self.monitor }.into(),
            target: self.monitor,
            gid: -1,
            global_seq: 1,
            features_supported: features::ALL,
            features_required: 0,
            flags: FLAG_LOSSY,
            cookie: 0,
        }));
        self.next()
    }
}

#[test]
fn a_stopping_monitor_finishes_the_logins_that_it_has_accepted_and_accepts_no_more() {
    let monitor = Start::new(EntityName::mon(0), Endpoint::Public).run(|_| |_, _| {});
    let (mut admitted, mut late) = (Client::of(&monitor), Client::of(&monitor));
    for client in [&mut admitted, &mut late] {
        assert_matches!(client.next(), Some(ConnEvent::Hello(_)));
    }
    assert_matches!(admitted.next(), Some(ConnEvent::Authenticated { .. }));
    monitor.admin.command_blocking("stop".into()).unwrap();
    assert!(late.next().is_none());
    assert_matches!(admitted.begin_session(), Some(ConnEvent::Session(Control::ServerIdent(_))));
    assert_eq!(monitor.wait(), 7);
}
