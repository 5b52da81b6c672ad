//! The journal's clients and their commit positions.

use bytes::Bytes;
use denc::{ByteStr, Encoder, framed};
use types::errno::{EEXIST, EINVAL};

use super::{header, tags};
use crate::{ClsContext, Result, input, records};

const PREFIX: &str = "client_";

/// All clients. The one of the image itself has an empty name.
fn all() -> records::Cursor {
    records::Cursor::from_unnamed(PREFIX)
}

/// `cls::journal::ObjectPosition`: the position of an entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectPosition {
    pub object_number: u64,
    pub tag_tid: u64,
    pub entry_tid: u64,
}

framed! { ObjectPosition, "cls::journal::ObjectPosition", 1, compat 1, min 1; object_number, tag_tid, entry_tid; }

/// `cls::journal::ObjectSetPosition`: the last entry in each object of the active set, latest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectSetPosition {
    pub positions: Vec<ObjectPosition>,
}

framed! { ObjectSetPosition, "cls::journal::ObjectSetPosition", 1, compat 1, min 1; positions; }

/// `cls::journal::CLIENT_STATE_DISCONNECTED`: the journal is trimmed without waiting for this client.
const DISCONNECTED: u8 = 1;

/// `cls::journal::Client`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Client {
    pub id: ByteStr,
    pub data: Bytes,
    pub committed: ObjectSetPosition,
    pub state: u8,
}

framed! { Client, "cls::journal::Client", 1, compat 1, min 1; id, data, committed, state; }

impl Client {
    pub fn read(ctx: &mut dyn ClsContext, id: &ByteStr) -> Result<Self> {
        records::read(ctx, records::key(PREFIX, id))
    }

    fn write(&self, ctx: &mut dyn ClsContext) -> Result<()> {
        records::write(ctx, records::key(PREFIX, &self.id), self)
    }

    /// The oldest tag that it still needs.
    pub fn oldest_tag(&self) -> Option<u64> {
        self.committed.positions.iter().map(|p| p.tag_tid).min()
    }
}

/// The oldest tag that a connected client needs; `None` if there is no client, or one that has not committed anything.
pub fn oldest_tag(ctx: &mut dyn ClsContext, leaving: Option<&ByteStr>) -> Result<Option<u64>> {
    let mut oldest = None;
    let mut clients = all();
    while let Some((id, client)) = clients.next_as::<Client>(ctx)? {
        if Some(&id) == leaving || client.state == DISCONNECTED {
            continue;
        }
        let Some(tag) = client.oldest_tag() else { return Ok(None) };
        oldest = Some(oldest.map_or(tag, |oldest: u64| oldest.min(tag)));
    }
    Ok(oldest)
}

pub fn get(ctx: &mut dyn ClsContext, bytes: Bytes, out: &mut Encoder) -> Result<i32> {
    out.put(&Client::read(ctx, &input(bytes)?)?);
    Ok(0)
}

/// A new client starts at the position of the slowest one that is connected.
pub fn register(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let (id, data): (ByteStr, Bytes) = input(bytes)?;
    header::check(ctx)?;
    if records::exists(ctx, records::key(PREFIX, &id))? {
        return Err(EEXIST);
    }
    let mut slowest: Option<ObjectSetPosition> = None;
    let mut clients = all();
    while let Some((_, client)) = clients.next_as::<Client>(ctx)? {
        // The journal may have been trimmed beyond its position.
        if client.state == DISCONNECTED {
            continue;
        }
        let at = |set: &ObjectSetPosition| set.positions.first().map(|p| (p.tag_tid, p.entry_tid));
        // One that has committed nothing is the slowest.
        if slowest.as_ref().is_none_or(|slowest| at(&client.committed) < at(slowest)) {
            slowest = Some(client.committed);
        }
    }
    Client { id, data, committed: slowest.unwrap_or_default(), state: 0 }.write(ctx)?;
    Ok(0)
}

pub fn update_data(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let (id, data) = input(bytes)?;
    Client { data, ..Client::read(ctx, &id)? }.write(ctx)?;
    Ok(0)
}

pub fn update_state(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let (id, state) = input(bytes)?;
    Client { state, ..Client::read(ctx, &id)? }.write(ctx)?;
    Ok(0)
}

pub fn unregister(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let id: ByteStr = input(bytes)?;
    records::remove_existing(ctx, records::key(PREFIX, &id))?;
    tags::expire(ctx, Some(&id))?;
    Ok(0)
}

pub fn commit(ctx: &mut dyn ClsContext, bytes: Bytes, _: &mut Encoder) -> Result<i32> {
    let (id, committed): (ByteStr, ObjectSetPosition) = input(bytes)?;
    let splay_width: u8 = records::read(ctx, header::SPLAY_WIDTH)?;
    if committed.positions.len() > splay_width.into() {
        return Err(EINVAL);
    }
    let client = Client::read(ctx, &id)?;
    if client.committed != committed {
        Client { committed, ..client }.write(ctx)?;
    }
    Ok(0)
}

pub fn list(ctx: &mut dyn ClsContext, bytes: Bytes, out: &mut Encoder) -> Result<i32> {
    let (after, max): (ByteStr, u64) = input(bytes)?;
    let from = if after.as_bytes().is_empty() { all() } else { records::Cursor::after(PREFIX, &after) };
    out.seq(records::take(ctx, from, max, records::decode::<Client>)?.values());
    Ok(0)
}
