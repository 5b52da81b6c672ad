//! What a monitor makes tickets from: who has which key, the rotating keys, and what its options allow.

use std::time::Duration;

use types::UTime;

use crate::authorizer::Authorizer;
use crate::wire::{AuthTicket, ServiceTicket, TicketBlob, TicketGrant, TicketInfo, seal};
use crate::{CryptoKey, Entity, EntityAuth, EntityType, KeyType, Lifetimes, Random, ServiceKeys, Usage};

/// How long tickets for services are valid if a monitor without a quorum has no global id for the client. Ceph's clients
/// keep their tickets when they get an id later, and services refuse a ticket for another id.
const LIFETIME_WITHOUT_ID: Duration = Duration::from_secs(3);

/// Where the monitors keep who has which key.
pub trait Entities {
    fn entity(&self, entity: &Entity) -> Option<EntityAuth>;
}

/// What is allowed, as the monitors' options have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    pub lifetimes: Lifetimes,
    /// `auth_allowed_ciphers`.
    pub allowed: Vec<KeyType>,
    /// `auth_allow_insecure_global_id_reclaim`: old clients keep their global id without a proof that it is theirs.
    pub insecure_reclaim: bool,
}

impl Default for Policy {
    fn default() -> Self {
        Self { lifetimes: Lifetimes::default(), allowed: KeyType::ALL.to_vec(), insecure_reclaim: false }
    }
}

/// A monitor's keys at one moment (Ceph: `KeyServer`).
#[derive(Clone, Copy)]
pub struct KeyServer<'a> {
    pub entities: &'a dyn Entities,
    pub service_keys: &'a ServiceKeys,
    pub policy: &'a Policy,
    pub now: UTime,
}

/// Whom a ticket is for.
pub(crate) struct Holder {
    pub entity: Entity,
    pub global_id: u64,
    /// The best type of keys that they know.
    pub key_type: KeyType,
}

/// A ticket before it is sealed for its holder.
pub(crate) struct Issued {
    pub service: EntityType,
    pub session_key: CryptoKey,
    pub blob: TicketBlob,
    validity: Duration,
}

impl KeyServer<'_> {
    /// A ticket sealed with the rotating key of its service. `None` if there is no such key, or no such holder any more.
    pub(crate) fn issue(&self, service: EntityType, who: &Holder, random: &mut Random) -> Option<Issued> {
        // The key tells how long a ticket may be valid at most.
        let (secret_id, key, valid_max) = self.service_keys.of(service)?.sealing(self.now)?;
        let mut caps = self.entities.entity(&who.entity)?.caps;
        let lifetimes = &self.policy.lifetimes;
        // A session is between the client and the monitors, who know all types of keys and the client's capabilities.
        let (lifetime, kind, caps) = match service {
            EntityType::Auth => (lifetimes.session, who.key_type, None),
            EntityType::Mon => (lifetimes.service, who.key_type.min(key.kind()), None),
            _ => (lifetimes.service, who.key_type.min(key.kind()), caps.remove(service.name())),
        };
        let is_provisional = who.global_id == 0 && service != EntityType::Auth && who.entity.kind != EntityType::Mon;
        let validity = if is_provisional { LIFETIME_WITHOUT_ID } else { lifetime }.min(valid_max);
        let ticket = AuthTicket {
            entity: who.entity.clone(),
            global_id: who.global_id,
            created: self.now,
            expires: UTime::from_duration(self.now.to_duration() + validity),
            caps: caps.unwrap_or_default(),
        };
        let session_key = CryptoKey::generate(kind, self.now, random);
        let info = TicketInfo { ticket, session_key: session_key.clone() };
        let blob = TicketBlob { secret_id, blob: seal(key, Usage::TicketInfo, &info, random) };
        Some(Issued { service, session_key, blob, validity })
    }

    /// For a connection that the monitor itself makes to a manager. `None` if there is no key for it yet.
    pub fn authorizer(&self, service: EntityType, random: &mut Random) -> Option<Authorizer> {
        let who = Holder { entity: Entity::monitors(), global_id: 0, key_type: KeyType::Aes256k };
        let issued = self.issue(service, &who, random)?;
        Some(Authorizer::new(service, 0, &issued.blob, issued.session_key, random))
    }
}

/// For a connection from one monitor to another: a ticket under the key that they share. It proves no more than that key
/// does, so it need not expire.
pub fn monitor_authorizer(key: &CryptoKey, random: &mut Random) -> Authorizer {
    let ticket = AuthTicket {
        entity: Entity::monitors(),
        global_id: 0,
        created: UTime::ZERO,
        expires: UTime::ZERO,
        caps: String::new(),
    };
    let session_key = CryptoKey::generate(key.kind(), UTime::ZERO, random);
    let info = TicketInfo { ticket, session_key: session_key.clone() };
    let blob = TicketBlob { secret_id: TicketBlob::MONITORS_KEY, blob: seal(key, Usage::TicketInfo, &info, random) };
    Authorizer::new(EntityType::Mon, 0, &blob, session_key, random)
}

impl Issued {
    /// Seals the ticket for its holder; the blob as well if it replaces an old ticket, with that one's session key.
    pub fn grant(self, key: &CryptoKey, old_session_key: Option<&CryptoKey>, random: &mut Random) -> TicketGrant {
        let ticket = ServiceTicket { session_key: self.session_key, validity: UTime::from_duration(self.validity) };
        let blob = denc::to_bytes(&self.blob, 0);
        TicketGrant {
            service: self.service,
            ticket: seal(key, Usage::TicketSessionKey, &ticket, random),
            blob_is_sealed: old_session_key.is_some(),
            blob: old_session_key.map_or(blob.clone(), |key| seal(key, Usage::TicketBlob, &blob, random)),
        }
    }
}
