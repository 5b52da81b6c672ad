//! Ops on a trivial map (TMAP): keys with values, and a header, stored as the data of an object. It is older than omap.
//! librbd lists images of format 1 in one.

use std::collections::BTreeMap;

use bytes::Bytes;
use denc::{ByteStr, Decode, DecodeError, Decoder, Encode, Encoder};
use os::TxOp;
use types::errno::{EEXIST, EINVAL, ENODATA, ENOENT, EOPNOTSUPP};

use super::exec::{Exec, Step, decoded};

/// Ceph: `CEPH_OSD_TMAP2OMAP_NULLOK`.
const EMPTY_IS_FINE: u8 = 1;

/// The contents of such an object.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tmap {
    header: Bytes,
    keys: BTreeMap<ByteStr, Bytes>,
}

impl Encode for Tmap {
    fn encode(&self, e: &mut Encoder) {
        e.put(&self.header);
        e.put(&self.keys);
    }
}

impl Decode for Tmap {
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { header: d.get()?, keys: d.get()? })
    }
}

impl Tmap {
    /// Carries out a list of commands: a letter, then its arguments.
    fn update(&mut self, commands: &Bytes) -> Step {
        let mut d = Decoder::new(commands.clone());
        while !d.is_empty() {
            self.command(&mut d)?;
        }
        Ok(())
    }

    fn command(&mut self, d: &mut Decoder) -> Step {
        let letter = field(d)?;
        if letter == b'h' {
            self.header = field(d)?;
            return Ok(());
        }
        let key: ByteStr = field(d)?;
        let exists = self.keys.contains_key(&key);
        match letter {
            b'c' if exists => return Err(EEXIST.into()),
            b'r' if !exists => return Err(ENOENT.into()),
            b's' | b'c' => _ = self.keys.insert(key, field(d)?),
            b'r' | b'R' => _ = self.keys.remove(&key),
            _ => return Err(EINVAL.into()),
        }
        Ok(())
    }
}

fn field<T: Decode>(d: &mut Decoder) -> Step<T> {
    d.get().map_err(|_| EINVAL.into())
}

impl Exec<'_, '_> {
    fn supports_tmap(&self) -> Step {
        if self.env.pool.is_erasure() { Err(EOPNOTSUPP.into()) } else { Ok(()) }
    }

    /// `TMAPGET`: the whole object.
    pub fn tmap_get(&mut self) -> Step<Bytes> {
        self.supports_tmap()?;
        self.read_now(0, 0)
    }

    /// `TMAPPUT` replaces the map. Its keys need not be in order.
    pub fn tmap_put(&mut self, input: &Bytes) -> Step {
        self.supports_tmap()?;
        let map: Tmap = decoded(input)?;
        self.write_full(denc::to_bytes(&map, 0), 0)
    }

    /// `TMAPUP` changes single keys. An object that does not exist counts as an empty map, and is created.
    pub fn tmap_update(&mut self, commands: &Bytes) -> Step {
        self.supports_tmap()?;
        if commands.is_empty() {
            return Ok(());
        }
        let mut map = self.tmap()?.unwrap_or_default();
        map.update(commands)?;
        self.write_full(denc::to_bytes(&map, 0), 0)
    }

    /// `TMAP2OMAP` moves the keys and the header to the object's omap.
    pub fn tmap_to_omap(&mut self, flags: u8) -> Step {
        let Some(map) = self.tmap()? else {
            return if flags & EMPTY_IS_FINE == 0 { Err(ENODATA.into()) } else { Ok(()) };
        };
        self.truncate(0, 0, 0)?;
        self.omap_set_header(map.header)?;
        let bytes = map.keys.iter().map(|(k, v)| k.len() + v.len() + 8).sum();
        self.omap_set(map.keys.into_iter().collect(), bytes)
    }

    /// The object's map; `None` if the object is empty or does not exist.
    fn tmap(&mut self) -> Step<Option<Tmap>> {
        if !self.is_visible() || self.obs.oi.size == 0 {
            return Ok(None);
        }
        let data = match self.just_written() {
            Some(data) => data,
            None => self.read_now(0, 0)?,
        };
        decoded(&data).map(Some)
    }

    /// The object's data, if an earlier op of the vector has replaced all of it. Reads only see what was there before.
    fn just_written(&self) -> Option<Bytes> {
        match self.txn.ops.iter().rfind(|op| matches!(op, TxOp::Write { .. }))? {
            TxOp::Write { off: 0, data, .. } if data.len() as u64 == self.obs.oi.size => Some(data.clone()),
            _ => None,
        }
    }
}
