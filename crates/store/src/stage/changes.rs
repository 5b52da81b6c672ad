//! The changes of rows and space that a transaction makes.

use bytes::Bytes;
use denc::{Encode, Encoder};

use crate::key;
use crate::kv::Table;
use crate::overlay::Overlay;
use crate::record::encode_meta;

/// One transaction after the other uses the same memory.
#[derive(Debug)]
pub struct Changes {
    pub overlay: Overlay,
    encoder: Encoder,
}

impl Default for Changes {
    fn default() -> Self {
        Self { overlay: Overlay::default(), encoder: Encoder::new(0) }
    }
}

impl Changes {
    /// An encoder that has held more gives up its memory.
    const ENCODER_MAX: usize = 64 << 10;

    /// Sets a row to the encoding of a value, or removes it.
    pub(super) fn put(&mut self, table: Table, key: &[u8], value: Option<&impl Encode>) {
        self.encoder.clear();
        value.inspect(|value| value.encode(&mut self.encoder));
        self.overlay.set(table, key, value.map(|_| self.encoder.as_slice()));
    }

    /// Sets or removes a key of the omap with this number.
    pub(super) fn set_omap(&mut self, id: u64, name: &[u8], value: Option<&[u8]>) {
        self.overlay.set(Table::Omap, &key::numbered(id, name), value);
    }

    /// As the log has them.
    pub fn encode(&mut self, next_id: u64) -> Bytes {
        self.encoder.clear();
        encode_meta(&self.overlay, next_id, &mut self.encoder);
        match self.encoder.len() > Self::ENCODER_MAX {
            true => std::mem::replace(&mut self.encoder, Encoder::new(0)).finish(),
            false => Bytes::copy_from_slice(self.encoder.as_slice()),
        }
    }
}
