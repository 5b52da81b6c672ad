//! The monitors' side: who may have a session, and which tickets they get.
//!
//! ```text
//! client                                             monitor
//!   │ who I am                       ────────────►     │ MonSession::start
//!   │                                ◄────────────     │ challenge
//!   │ proof, old ticket              ────────────►     │ MonSession::handle
//!   │                                ◄────────────     │ session key, its ticket, tickets for services
//!   │ later, in `MAuth`: tickets, rotating keys  ──►   │ MonSession::handle
//! ```

use bytes::Bytes;
use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use zeroize::Zeroizing;

use crate::authorizer::{self, AuthorizerError, TicketKeys};
use crate::key::proof;
use crate::key_server::Holder;
use crate::wire::{
    Authenticate, Challenge, RequestType, Secret, TicketGrant, TicketGrants, TicketInfo, TicketRequest, open, seal,
};
use crate::{CryptoKey, Entity, EntityAuth, EntityType, KeyServer, KeyType, Random, Session, Usage};

/// First byte of a first request to a monitor (`AUTH_MODE_MON`). A smaller one begins an authorizer.
const MODE: u8 = 10;

/// What a client says of itself in its first request to a monitor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    pub entity: Entity,
    /// What the monitors know it by; 0 if it has never had a session.
    pub global_id: u64,
}

impl Encode for Hello {
    fn encode(&self, e: &mut Encoder) {
        e.u8(MODE);
        e.put(&self.entity);
        e.u64(self.global_id);
    }
}

impl Decode for Hello {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        match d.u8()? {
            MODE => Ok(Self { entity: d.get()?, global_id: d.u64()? }),
            mode => Err(DecodeError::Invalid { what: "authentication mode", value: mode.into() }),
        }
    }
}

/// How a client came by its global id; the health checks `AUTH_INSECURE_GLOBAL_ID_RECLAIM` and
/// `AUTH_INSECURE_GLOBAL_ID_RECLAIM_ALLOWED` count those of old clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GlobalIdStatus {
    /// New, and the client has not proved who it is yet.
    NewPending,
    New,
    /// New, from a client that may not be able to prove later that the id is its own.
    NewNotExposed,
    /// The client says that it had the id before.
    ReclaimPending,
    /// It has proved it.
    Reclaimed,
    /// It has not, and was let in all the same.
    ReclaimedInsecurely,
}

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the request cannot be read")]
    Malformed(#[from] DecodeError),
    #[error("there is no entity {0}")]
    Unknown(Entity),
    #[error("{0} has the wrong key")]
    WrongKey(Entity),
    #[error("{entity} has a key of type {}, which auth_allowed_ciphers does not allow", kind.name())]
    KeyType { entity: Entity, kind: KeyType },
    #[error("{entity} does not prove that the global id {global_id} is its own")]
    Reclaim { entity: Entity, global_id: u64 },
    #[error("{0} presents a ticket for a new global id")]
    SuperfluousTicket(Entity),
    #[error("{0} asks for tickets before it has proved who it is")]
    Early(Entity),
    #[error("{0} has no capabilities for the monitors")]
    NoCaps(Entity),
    #[error("the session's ticket is refused")]
    Ticket(#[source] AuthorizerError),
    #[error("there are no keys for tickets yet")]
    NoServiceKeys,
    /// Another monitor has issued it, and knows newer keys than this one.
    #[error("{0} has a ticket that was sealed with a key that we do not have yet")]
    Behind(Entity),
}

impl Refusal {
    /// What the client is told, as Ceph does.
    pub fn errno(&self) -> i32 {
        match self {
            Self::Malformed(_) => 1,          // EPERM
            Self::NoServiceKeys => 5,         // EIO
            Self::SuperfluousTicket(_) => 22, // EINVAL
            _ => 13,                          // EACCES
        }
    }
}

/// An answer to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MonAnswer {
    pub payload: Bytes,
    /// The client has proved who it is. `None` after requests for tickets and rotating keys.
    pub admitted: Option<Admitted>,
}

/// What a monitor knows of a client that it lets in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted {
    pub session: Session,
    /// The capabilities for the monitors.
    pub caps: String,
}

/// A client's session with a monitor (Ceph: `CephxServiceHandler`). It lasts as long as the connection.
#[derive(Debug, Clone)]
pub struct MonSession {
    entity: Entity,
    global_id: u64,
    challenge: u64,
    status: GlobalIdStatus,
}

impl MonSession {
    /// Begins with who the client says it is. The second value is the payload of the answer, a challenge.
    ///
    /// `is_new` says that we have just given the client its `global_id`; otherwise it says that it had it before.
    pub fn start(entity: Entity, global_id: u64, is_new: bool, random: &mut Random) -> (Self, Bytes) {
        let status = if is_new { GlobalIdStatus::NewPending } else { GlobalIdStatus::ReclaimPending };
        let challenge = random.challenge();
        let payload = denc::to_bytes(&Challenge { server_challenge: challenge }, 0);
        (Self { entity, global_id, challenge, status }, payload)
    }

    pub fn entity(&self) -> &Entity {
        &self.entity
    }

    pub fn global_id(&self) -> u64 {
        self.global_id
    }

    pub fn global_id_status(&self) -> GlobalIdStatus {
        self.status
    }

    /// Answers a request: the second of the handshake, and those in `MAuth` messages afterwards. `secret_len` is
    /// [`SECURE_SECRET_LEN`](crate::SECURE_SECRET_LEN) in a handshake for secure mode, else 0.
    ///
    /// # Errors
    /// Any [`Refusal`]. A handshake ends with it; a session goes on.
    pub fn handle(
        &mut self,
        request: Bytes,
        secret_len: usize,
        keys: &KeyServer,
        random: &mut Random,
    ) -> Result<MonAnswer, Refusal> {
        let d = &mut Decoder::new(request);
        let kind = RequestType::read(d)?;
        let proved = !matches!(self.status, GlobalIdStatus::NewPending | GlobalIdStatus::ReclaimPending);
        if kind != RequestType::Session && !proved {
            return Err(Refusal::Early(self.entity.clone()));
        }
        let mut e = Encoder::new(0);
        e.u16(kind as u16);
        e.i32(0); // the status: refusals travel elsewhere
        let admitted = match kind {
            RequestType::Session => Some(self.authenticate(&d.get()?, secret_len, keys, random, &mut e)?),
            RequestType::Tickets => {
                self.grant_tickets(d, keys, random, &mut e)?;
                None
            }
            RequestType::Rotating => {
                let auth = self.auth(keys)?;
                let rotating = keys.service_keys.of(self.entity.kind).ok_or(Refusal::NoServiceKeys)?;
                e.blob(&seal(&auth.key, Usage::RotatingSecret, rotating, random));
                None
            }
        };
        Ok(MonAnswer { payload: e.finish(), admitted })
    }

    fn auth(&self, keys: &KeyServer) -> Result<EntityAuth, Refusal> {
        keys.entities.entity(&self.entity).ok_or_else(|| Refusal::Unknown(self.entity.clone()))
    }

    fn authenticate(
        &mut self,
        request: &Authenticate,
        secret_len: usize,
        keys: &KeyServer,
        random: &mut Random,
        e: &mut Encoder,
    ) -> Result<Admitted, Refusal> {
        let EntityAuth { key, mut caps } = self.auth(keys)?;
        if proof(&key, self.challenge, request.client_challenge) != request.proof {
            return Err(Refusal::WrongKey(self.entity.clone()));
        }
        if !keys.policy.allowed.contains(&key.kind()) {
            return Err(Refusal::KeyType { entity: self.entity.clone(), kind: key.kind() });
        }
        let old_session_key = self.check_global_id(request, keys)?;
        let caps = caps.remove(EntityType::Mon.name()).filter(|caps| !caps.is_empty());
        let caps = caps.ok_or_else(|| Refusal::NoCaps(self.entity.clone()))?;

        let who = self.holder(key.kind());
        let issued = keys.issue(EntityType::Auth, &who, random).ok_or(Refusal::NoServiceKeys)?;
        let session_key = issued.session_key.clone();
        e.put(&TicketGrants { grants: vec![issued.grant(&key, old_session_key.as_ref(), random)] });

        let mut connection_secret = Zeroizing::new(vec![0; secret_len]);
        random.fill(&mut connection_secret);
        // Clients of release 14 and later say which tickets they want, and read on.
        if request.other_keys != 0 {
            let secret = Secret(connection_secret);
            e.with_length(|e| e.blob(&seal(&session_key, Usage::ConnectionSecret, &secret, random)));
            connection_secret = secret.0;
            let grants = self.grants(request.other_keys, &session_key, keys, random);
            if grants.is_empty() { e.u32(0) } else { e.with_length(|e| e.put(&TicketGrants { grants })) }
        }
        Ok(Admitted { session: Session { key: session_key, connection_secret }, caps })
    }

    fn holder(&self, key_type: KeyType) -> Holder {
        Holder { entity: self.entity.clone(), global_id: self.global_id, key_type }
    }

    /// Whether the client may have its global id. Gives the session key of the ticket that proves it: the new ticket is
    /// encrypted with it, so that nobody else can take the id over (CVE-2021-20288).
    fn check_global_id(&mut self, request: &Authenticate, keys: &KeyServer) -> Result<Option<CryptoKey>, Refusal> {
        let old = &request.old_ticket;
        let sealing = keys.service_keys.of(EntityType::Auth);
        if !old.blob.is_empty() && sealing.is_none_or(|keys| keys.is_newer(old.secret_id)) {
            return Err(Refusal::Behind(self.entity.clone()));
        }
        let key = sealing.and_then(|keys| keys.get(old.secret_id));
        let info = key.and_then(|key| open::<TicketInfo>(key, Usage::TicketInfo, &old.blob).ok());
        if self.status == GlobalIdStatus::NewPending {
            // A monitor without a quorum issues tickets without a global id. Ceph's clients present them until they get
            // another one, so a refusal would lock them out for good.
            if !old.blob.is_empty() && info.is_none_or(|info| info.ticket.global_id != 0) {
                return Err(Refusal::SuperfluousTicket(self.entity.clone()));
            }
            self.status = if request.may_omit_ticket { GlobalIdStatus::NewNotExposed } else { GlobalIdStatus::New };
            return Ok(None);
        }
        if let Some(info) = info.filter(|info| info.ticket.global_id == self.global_id) {
            self.status = GlobalIdStatus::Reclaimed;
            return Ok(Some(info.session_key));
        }
        if keys.policy.insecure_reclaim && request.may_omit_ticket {
            self.status = GlobalIdStatus::ReclaimedInsecurely;
            return Ok(None);
        }
        Err(Refusal::Reclaim { entity: self.entity.clone(), global_id: self.global_id })
    }

    /// Tickets against that of the session.
    fn grant_tickets(
        &self,
        d: &mut Decoder,
        keys: &KeyServer,
        random: &mut Random,
        e: &mut Encoder,
    ) -> Result<(), Refusal> {
        let rotating = keys.service_keys.of(EntityType::Auth).ok_or(Refusal::NoServiceKeys)?;
        let ticket_keys = TicketKeys::Rotating(EntityType::Auth, rotating);
        let (info, _) = authorizer::verify(d, ticket_keys).map_err(Refusal::Ticket)?;
        let wanted = d.get::<TicketRequest>()?.keys;
        if info.ticket.entity != self.entity || info.ticket.global_id != self.global_id {
            return Err(Refusal::Ticket(AuthorizerError::Ticket));
        }
        e.put(&TicketGrants { grants: self.grants(wanted, &info.session_key, keys, random) });
        Ok(())
    }

    /// Tickets for the services in `wanted`, for whoever has `session_key`. The session's own ticket is not among them.
    fn grants(&self, wanted: u32, session_key: &CryptoKey, keys: &KeyServer, random: &mut Random) -> Vec<TicketGrant> {
        let services = EntityType::ALL.into_iter().filter(|s| wanted & s.code() != 0 && *s != EntityType::Auth);
        let who = self.holder(session_key.kind());
        services
            .filter_map(|service| Some(keys.issue(service, &who, random)?.grant(session_key, None, random)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use types::UTime;

    use super::*;
    use crate::wire::{ServiceTicket, TicketBlob};
    use crate::{Keyring, Lifetimes, Policy, ServiceKeys};

    const NOW: UTime = UTime { sec: 1_700_000_000, nsec: 0 };

    /// A monitor, and a client that always presents the last ticket of its session, as Ceph's do.
    struct Logins {
        key: CryptoKey,
        service_keys: ServiceKeys,
        random: Random,
        ticket: TicketBlob,
    }

    impl Logins {
        fn new() -> Self {
            let mut random = Random::new([3; 32]);
            let service_keys = ServiceKeys::default().next(NOW, Lifetimes::default(), KeyType::Aes, &mut random);
            let key = CryptoKey::generate(KeyType::Aes, NOW, &mut random);
            Self { key, service_keys: service_keys.unwrap(), random, ticket: TicketBlob::default() }
        }

        /// Logs in with a new global id. Returns how long the ticket for OSDs is valid.
        fn with_new_id(&mut self, global_id: u64) -> Result<Duration, Refusal> {
            let entity: Entity = "client.admin".parse().unwrap();
            let mut entities = Keyring::default();
            let caps = [("mon".to_owned(), "allow *".to_owned())].into();
            entities.0.insert(entity.clone(), EntityAuth { key: self.key.clone(), caps });
            let policy = Policy::default();
            let keys = KeyServer { entities: &entities, service_keys: &self.service_keys, policy: &policy, now: NOW };

            let (mut session, _) = MonSession::start(entity, global_id, true, &mut self.random);
            let request = Authenticate {
                client_challenge: 1,
                proof: proof(&self.key, session.challenge, 1),
                old_ticket: self.ticket.clone(),
                other_keys: EntityType::Osd.code(),
                may_omit_ticket: false,
            };
            let mut e = Encoder::new(0);
            let session_key = session.authenticate(&request, 0, &keys, &mut self.random, &mut e)?.session.key;

            let d = &mut Decoder::new(e.finish());
            self.ticket = denc::from_bytes(d.get::<TicketGrants>()?.grants.remove(0).blob)?;
            let (_connection_secret, for_services) = (d.blob()?, d.blob()?);
            let for_osds = denc::from_bytes::<TicketGrants>(for_services)?.grants.remove(0).ticket;
            Ok(open::<ServiceTicket>(&session_key, Usage::TicketSessionKey, &for_osds).unwrap().validity.to_duration())
        }
    }

    #[test]
    fn a_client_that_logged_in_without_a_global_id_gets_one_later() {
        let mut logins = Logins::new();
        for _ in 0..2 {
            assert_eq!(logins.with_new_id(0), Ok(Duration::from_secs(3)));
        }
        assert_eq!(logins.with_new_id(4100), Ok(Lifetimes::default().service));
        assert_matches!(logins.with_new_id(4101), Err(Refusal::SuperfluousTicket(_)));
    }
}
