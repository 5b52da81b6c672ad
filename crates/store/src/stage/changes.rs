//! The changes of rows and space that a transaction makes.

use bytes::Bytes;
use denc::{Encode, Encoder};

use super::slots::Slots;
use crate::arena::Arena;
use crate::key;
use crate::kv::Table;
use crate::overlay::Overlay;
use crate::record::encode_meta;

/// One transaction after the other uses the same memory.
#[derive(Debug)]
pub struct Changes {
    pub overlay: Overlay,
    pub(super) slots: Slots,
    encoder: Encoder,
    /// For data that bypasses the page cache, and for data that stays in it. Each kind is adjacent on the disk, too.
    arenas: [Arena; 2],
}

impl Default for Changes {
    fn default() -> Self {
        Self {
            overlay: Overlay::default(),
            slots: Slots::default(),
            encoder: Encoder::new(0),
            arenas: Default::default(),
        }
    }
}

impl Changes {
    /// An encoder that has held more gives up its memory.
    const ENCODER_MAX: usize = 64 << 10;
    /// For changes that take more memory, the buffer is allocated at once.
    const RESERVE_FROM: usize = 4 << 20;

    /// Forgets all of a transaction that was refused. The arenas stay: a buffer that is given up early takes all its memory
    /// until its last copy is freed.
    pub fn discard(&mut self) {
        *self = Self { arenas: std::mem::take(&mut self.arenas), ..Self::default() };
    }

    /// Sets a row to the encoding of a value, or removes it.
    pub(super) fn put(&mut self, table: Table, key: &[u8], value: Option<&impl Encode>) {
        self.overlay.set(table, key, encoded(&mut self.encoder, value));
    }

    /// Sets or removes the rows of the objects that have changed.
    pub(super) fn put_onodes(&mut self) {
        let Self { overlay, slots, encoder, .. } = self;
        slots.write_dirty(|key, onode| overlay.set(Table::Object, key, encoded(encoder, onode)));
    }

    /// Sets or removes a key of the omap with this number.
    pub(super) fn set_omap(&mut self, id: u64, name: &[u8], value: Option<&[u8]>) {
        self.overlay.set(Table::Omap, &key::numbered(id, name), value);
    }

    /// Copies data that goes through the log: a slice would keep the whole network frame alive.
    pub(super) fn copy_logged(&mut self, data: &[u8], cached: bool) -> Bytes {
        self.arenas[usize::from(cached)].copy(data)
    }

    /// As the log has them.
    pub fn encode(&mut self, next_id: u64) -> Bytes {
        self.encoder.clear();
        // A buffer that grows is copied each time. What is reserved and not written takes no memory.
        let bytes = self.overlay.mem_bytes();
        if bytes > Self::RESERVE_FROM {
            self.encoder.reserve(bytes);
        }
        encode_meta(&self.overlay, next_id, &mut self.encoder);
        match self.encoder.len() > Self::ENCODER_MAX {
            true => std::mem::replace(&mut self.encoder, Encoder::new(0)).finish(),
            false => Bytes::copy_from_slice(self.encoder.as_slice()),
        }
    }
}

fn encoded<'a>(encoder: &'a mut Encoder, value: Option<&impl Encode>) -> Option<&'a [u8]> {
    encoder.clear();
    value?.encode(encoder);
    Some(encoder.as_slice())
}
