//! The messages between monitors, inside `MMonPeer`. `docs/formats/mon.md` describes the format.
//!
//! All of them may be lost, duplicated, delayed and reordered.

use bytes::Bytes;
use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use messages::{Message, MessageFrame};
use quorum::{Index, MemberId};
use sorted::SortedMap;
use types::{EntityAddr, EntityAddrVec, EntityName, UTime, Uuid};

use crate::client_counts::Report;
use crate::state::{Maps, MapsWanted};

/// One `MMonPeer`.
#[derive(Debug, Clone, PartialEq)]
pub struct Envelope {
    pub fsid: Uuid,
    pub from: MemberId,
    /// The sender's address, for receivers whose state does not have it yet.
    pub at: EntityAddr,
    /// Whether the sender accepts messages in parts ([`PeerMsg::Part`]) and fetches OSD maps itself.
    pub takes_parts: bool,
    pub body: PeerMsg,
}

#[derive(Debug, Clone, PartialEq)]
pub enum PeerMsg {
    Raft(quorum::Message),
    /// To the leader, with an id that the sender chose.
    Request {
        rid: u64,
        request: LeaderRequest,
    },
    /// From the leader: a part of the reply. It depends on the entries up to `applied`.
    Reply {
        rid: u64,
        applied: Index,
        reply: LeaderReply,
    },
    /// From a store that is not a member: it asks to join.
    Join {
        name: String,
        addr: EntityAddr,
    },
    /// It cannot join. If `fatal`, trying again does not help.
    Refused {
        why: String,
        fatal: bool,
    },
    /// From the leader: asks for the receiver's clock.
    TimeRequest {
        round: u64,
    },
    TimeReply {
        round: u64,
        stamp: UTime,
    },
    /// To the leader: the number of clients of the sender, by features.
    ClientCounts(Report),
    /// To the leader, from a monitor that has a snapshot and lacks the OSD maps for it.
    MapsWanted(MapsWanted),
    Maps(Maps),
    /// A part of an encoded envelope that is too large for one message. Parts are sent in a row.
    Part {
        number: u32,
        is_last: bool,
        data: Bytes,
    },
}

/// A request that only the leader can handle.
#[derive(Debug, Clone, PartialEq)]
pub enum LeaderRequest {
    /// A client's message.
    Message { client: Client, msg: Message },
    /// A command from the admin socket.
    Admin { command: String },
    /// What a monitor announces about itself.
    Hello(Hello),
    /// For a range of global ids, to assign to clients.
    Ids,
}

/// A client of another monitor.
#[derive(Debug, Clone, PartialEq)]
pub struct Client {
    pub name: EntityName,
    pub entity: String,
    pub addrs: EntityAddrVec,
    pub features: u64,
    pub global_id: u64,
    pub host: String,
    /// What it may do, as its key says.
    pub caps: String,
}

/// A monitor, and the manager in its process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hello {
    pub name: String,
    pub mgr: EntityAddr,
    /// Whether the manager runs.
    pub mgr_runs: bool,
    pub metadata: SortedMap<String, String>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum LeaderReply {
    Message(Message),
    Admin(String),
    /// From the first to before the second.
    Ids(u64, u64),
    /// The request is done; there are no more replies.
    Done,
}

fn put_message(e: &mut Encoder, m: &Message) {
    let w = m.encode(types::features::ALL);
    e.u16(w.kind);
    e.u64(w.tid);
    e.u16(w.priority);
    e.u16(w.version);
    e.u16(w.compat_version);
    e.u16(w.data_off);
    e.blob(&w.front);
    e.blob(&w.middle);
    e.blob(&w.data.to_bytes());
}

fn get_message(d: &mut Decoder) -> Result<Message, DecodeError> {
    let wire = MessageFrame {
        kind: d.u16()?,
        tid: d.u64()?,
        priority: d.u16()?,
        version: d.u16()?,
        compat_version: d.u16()?,
        data_off: d.u16()?,
        front: d.blob()?,
        middle: d.blob()?,
        data: d.blob()?.into(),
    };
    let kind = wire.kind.into();
    Message::decode(wire, types::features::ALL)
        .map_err(|_| DecodeError::Invalid { what: "message inside a monitor's message", value: kind })
}

/// Encodes a message for the replicated state.
pub fn message_bytes(m: &Message) -> Bytes {
    let mut e = Encoder::new(types::features::ALL);
    put_message(&mut e, m);
    e.finish()
}

/// # Errors
/// If [`message_bytes`] did not write it.
pub fn message_from(bytes: Bytes) -> Result<Message, DecodeError> {
    get_message(&mut Decoder::new(bytes))
}

/// Without its capabilities, which follow the message.
impl Encode for Client {
    fn encode(&self, e: &mut Encoder) {
        e.put(&self.name);
        e.string(&self.entity);
        e.put(&self.addrs);
        e.u64(self.features);
        e.u64(self.global_id);
        e.string(&self.host);
    }
}

impl Decode for Client {
    const MIN_SIZE: usize = 30;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self {
            name: d.get()?,
            entity: d.string()?,
            addrs: d.get()?,
            features: d.u64()?,
            global_id: d.u64()?,
            host: d.string()?,
            caps: "allow *".to_owned(),
        })
    }
}

impl Encode for Hello {
    fn encode(&self, e: &mut Encoder) {
        e.string(&self.name);
        e.put(&self.mgr);
        e.bool(self.mgr_runs);
        e.put(&self.metadata);
    }
}

impl Decode for Hello {
    const MIN_SIZE: usize = 10;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { name: d.string()?, mgr: d.get()?, mgr_runs: d.bool()?, metadata: d.get()? })
    }
}

impl Encode for LeaderRequest {
    fn encode(&self, e: &mut Encoder) {
        match self {
            Self::Message { client, msg } => {
                e.u8(1);
                e.put(client);
                put_message(e, msg);
                e.string(&client.caps);
            }
            Self::Admin { command } => {
                e.u8(2);
                e.string(command);
            }
            Self::Hello(hello) => {
                e.u8(3);
                e.put(hello);
            }
            Self::Ids => e.u8(4),
        }
    }
}

impl Decode for LeaderRequest {
    const MIN_SIZE: usize = 1;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match d.u8()? {
            1 => {
                let (mut client, msg) = (d.get::<Client>()?, get_message(d)?);
                // Monitors of versions without keys send no capabilities: everybody may do everything there.
                if !d.is_empty() {
                    client.caps = d.string()?;
                }
                Self::Message { client, msg }
            }
            2 => Self::Admin { command: d.string()? },
            3 => Self::Hello(d.get()?),
            4 => Self::Ids,
            value => return Err(DecodeError::Invalid { what: "monitors' request", value: value.into() }),
        })
    }
}

impl Encode for LeaderReply {
    fn encode(&self, e: &mut Encoder) {
        match self {
            Self::Message(m) => {
                e.u8(1);
                put_message(e, m);
            }
            Self::Admin(body) => {
                e.u8(2);
                e.string(body);
            }
            Self::Ids(from, to) => {
                e.u8(3);
                e.u64(*from);
                e.u64(*to);
            }
            Self::Done => e.u8(4),
        }
    }
}

impl Decode for LeaderReply {
    const MIN_SIZE: usize = 1;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match d.u8()? {
            1 => Self::Message(get_message(d)?),
            2 => Self::Admin(d.string()?),
            3 => Self::Ids(d.u64()?, d.u64()?),
            4 => Self::Done,
            value => return Err(DecodeError::Invalid { what: "monitors' reply", value: value.into() }),
        })
    }
}

impl Encode for Envelope {
    fn encode(&self, e: &mut Encoder) {
        e.versioned(2, 1, |e| {
            e.put(&self.fsid);
            e.u64(self.from);
            e.put(&self.at);
            match &self.body {
                PeerMsg::Raft(m) => {
                    e.u8(1);
                    e.put(m);
                }
                PeerMsg::Request { rid, request } => {
                    e.u8(2);
                    e.u64(*rid);
                    e.put(request);
                }
                PeerMsg::Reply { rid, applied, reply } => {
                    e.u8(3);
                    e.u64(*rid);
                    e.u64(*applied);
                    e.put(reply);
                }
                PeerMsg::Join { name, addr } => {
                    e.u8(4);
                    e.string(name);
                    e.put(addr);
                }
                PeerMsg::Refused { why, fatal } => {
                    e.u8(5);
                    e.string(why);
                    e.bool(*fatal);
                }
                PeerMsg::TimeRequest { round } => {
                    e.u8(6);
                    e.u64(*round);
                }
                PeerMsg::TimeReply { round, stamp } => {
                    e.u8(7);
                    e.u64(*round);
                    e.put(stamp);
                }
                PeerMsg::ClientCounts(Report { counts, insecure }) => {
                    e.u8(8);
                    e.put(counts);
                    e.put(insecure);
                }
                PeerMsg::MapsWanted(wanted) => {
                    e.u8(9);
                    e.put(wanted);
                }
                PeerMsg::Maps(maps) => {
                    e.u8(10);
                    e.put(maps);
                }
                PeerMsg::Part { number, is_last, data } => {
                    e.u8(11);
                    e.u32(*number);
                    e.bool(*is_last);
                    e.blob(data);
                }
            }
            e.bool(self.takes_parts);
        });
    }
}

impl Decode for Envelope {
    const MIN_SIZE: usize = 31;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        d.versioned("monitors' message", 2, |d, version| {
            let (fsid, from, at) = (d.get()?, d.u64()?, d.get()?);
            let body = match d.u8()? {
                1 => PeerMsg::Raft(d.get()?),
                2 => PeerMsg::Request { rid: d.u64()?, request: d.get()? },
                3 => PeerMsg::Reply { rid: d.u64()?, applied: d.u64()?, reply: d.get()? },
                4 => PeerMsg::Join { name: d.string()?, addr: d.get()? },
                5 => PeerMsg::Refused { why: d.string()?, fatal: d.bool()? },
                6 => PeerMsg::TimeRequest { round: d.u64()? },
                7 => PeerMsg::TimeReply { round: d.u64()?, stamp: d.get()? },
                8 => {
                    let counts = d.get()?;
                    // Versions without keys end here.
                    let insecure = if d.is_empty() { Vec::new() } else { d.get()? };
                    PeerMsg::ClientCounts(Report { counts, insecure })
                }
                9 => PeerMsg::MapsWanted(d.get()?),
                10 => PeerMsg::Maps(d.get()?),
                11 => PeerMsg::Part { number: d.u32()?, is_last: d.bool()?, data: d.blob()? },
                value => return Err(DecodeError::Invalid { what: "monitors' message", value: value.into() }),
            };
            let takes_parts = version >= 2 && d.bool()?;
            Ok(Self { fsid, from, at, takes_parts, body })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use denc::{from_bytes, to_bytes};
    use messages::MMonGetVersion;

    #[test]
    fn messages_survive_their_encoding() {
        let client = Client {
            name: EntityName::client(7),
            entity: "client.admin".to_owned(),
            addrs: EntityAddrVec::default(),
            features: 3,
            global_id: 7,
            host: "h".to_owned(),
            caps: "allow r".to_owned(),
        };
        let msg = Message::new(MMonGetVersion { handle: 3, what: "osdmap".to_owned() }).with_tid(9);
        let raft = quorum::Message { from: 1, term: 2, body: quorum::Body::VoteReply { granted: true } };
        let bodies = [
            PeerMsg::Raft(raft),
            PeerMsg::Request { rid: 1, request: LeaderRequest::Message { client, msg: msg.clone() } },
            PeerMsg::Request { rid: 2, request: LeaderRequest::Admin { command: "{}".to_owned() } },
            PeerMsg::Request {
                rid: 3,
                request: LeaderRequest::Hello(Hello { name: "b".to_owned(), ..Hello::default() }),
            },
            PeerMsg::Request { rid: 4, request: LeaderRequest::Ids },
            PeerMsg::Reply { rid: 5, applied: 6, reply: LeaderReply::Message(msg) },
            PeerMsg::Reply { rid: 5, applied: 6, reply: LeaderReply::Admin("x".to_owned()) },
            PeerMsg::Reply { rid: 5, applied: 6, reply: LeaderReply::Ids(1, 2) },
            PeerMsg::Reply { rid: 5, applied: 6, reply: LeaderReply::Done },
            PeerMsg::Join { name: "c".to_owned(), addr: EntityAddr::default() },
            PeerMsg::Refused { why: "no".to_owned(), fatal: true },
            PeerMsg::TimeRequest { round: 7 },
            PeerMsg::TimeReply { round: 7, stamp: UTime { sec: 8, nsec: 9 } },
            PeerMsg::ClientCounts(Report { counts: [((8, 3), 2)].into(), insecure: vec!["client.x at y".to_owned()] }),
            PeerMsg::MapsWanted(MapsWanted { after: 1, crc: 2, until: 3 }),
            PeerMsg::Maps(Maps { full: Bytes::from_static(b"map"), incs: vec![Bytes::from_static(b"inc")] }),
            PeerMsg::Part { number: 3, is_last: true, data: Bytes::from_static(b"end") },
        ];
        for body in bodies {
            let envelope =
                Envelope { fsid: Uuid::default(), from: 8, at: EntityAddr::default(), takes_parts: true, body };
            assert_eq!(from_bytes::<Envelope>(to_bytes(&envelope, types::features::ALL)), Ok(envelope));
        }
    }
}
