//! Encoding. What writes a single number is `#[inline]`, as in the decoder.

use bytes::Bytes;

/// Enough for most values, so that the buffer rarely has to grow.
const FIRST_CAPACITY: usize = 512;

/// A buffer for encoded values. `features` are the peer's feature bits, since some structs have older encodings for
/// peers that lack a feature.
#[derive(Debug)]
pub struct Encoder {
    buf: Vec<u8>,
    features: u64,
}

impl Encoder {
    pub fn new(features: u64) -> Self {
        Self::with_capacity(features, FIRST_CAPACITY)
    }

    #[inline]
    pub fn with_capacity(features: u64, bytes: usize) -> Self {
        Self { buf: Vec::with_capacity(bytes), features }
    }

    #[inline]
    pub fn features(&self) -> u64 {
        self.features
    }

    /// Whether the peer has all features in `mask`.
    #[inline]
    pub fn has_feature(&self, mask: u64) -> bool {
        self.features & mask == mask
    }

    /// Bytes written so far.
    #[inline]
    pub fn len(&self) -> usize {
        self.buf.len()
    }

    pub fn is_empty(&self) -> bool {
        self.buf.is_empty()
    }

    /// Makes space for this many more bytes.
    pub fn reserve(&mut self, bytes: usize) {
        self.buf.reserve(bytes);
    }

    /// The bytes written so far, for checksums.
    pub fn as_slice(&self) -> &[u8] {
        &self.buf
    }

    /// Starts again, in the same memory.
    pub fn clear(&mut self) {
        self.buf.clear();
    }

    pub fn finish(self) -> Bytes {
        self.buf.into()
    }

    #[inline]
    pub fn u8(&mut self, v: u8) {
        self.buf.push(v);
    }

    #[inline]
    pub fn u16(&mut self, v: u16) {
        self.buf.extend_from_slice(&v.to_le_bytes());
    }

    #[inline]
    pub fn u32(&mut self, v: u32) {
        self.buf.extend_from_slice(&v.to_le_bytes());
    }

    #[inline]
    pub fn u64(&mut self, v: u64) {
        self.buf.extend_from_slice(&v.to_le_bytes());
    }

    #[inline]
    pub fn i8(&mut self, v: i8) {
        self.buf.push(v as u8);
    }

    #[inline]
    pub fn i32(&mut self, v: i32) {
        self.buf.extend_from_slice(&v.to_le_bytes());
    }

    #[inline]
    pub fn i64(&mut self, v: i64) {
        self.buf.extend_from_slice(&v.to_le_bytes());
    }

    #[inline]
    pub fn f32(&mut self, v: f32) {
        self.buf.extend_from_slice(&v.to_le_bytes());
    }

    #[inline]
    pub fn f64(&mut self, v: f64) {
        self.buf.extend_from_slice(&v.to_le_bytes());
    }

    #[inline]
    pub fn bool(&mut self, v: bool) {
        self.buf.push(v.into());
    }

    /// Bytes without a length.
    #[inline]
    pub fn raw(&mut self, v: &[u8]) {
        self.buf.extend_from_slice(v);
    }

    /// A 32-bit length, then the bytes (Ceph: `bufferlist`, `std::string`).
    pub fn blob(&mut self, v: &[u8]) {
        self.u32(u32::try_from(v.len()).expect("no single field reaches 4 GiB"));
        // Many are empty, and copying nothing would still be a call.
        if !v.is_empty() {
            if v.len() > self.buf.capacity() - self.buf.len() {
                self.grow_for(v.len());
            }
            self.buf.extend_from_slice(v);
        }
    }

    /// Leaves space for the fields after a large one. Otherwise the next of them would have all of it copied to a buffer of
    /// twice the size.
    #[cold]
    fn grow_for(&mut self, bytes: usize) {
        self.buf.reserve(bytes + bytes / 32);
    }

    pub fn string(&mut self, v: &str) {
        self.blob(v.as_bytes());
    }

    #[inline]
    pub fn put<T: crate::Encode + ?Sized>(&mut self, v: &T) {
        v.encode(self);
    }

    /// A collection of known length: its count, then each item.
    pub fn seq<'a, T: crate::Encode + 'a>(&mut self, items: impl ExactSizeIterator<Item = &'a T>) {
        self.u32(u32::try_from(items.len()).expect("no collection reaches 2^32 items"));
        for item in items {
            item.encode(self);
        }
    }

    /// A versioned frame (Ceph: `ENCODE_START(v, compat, bl)` … `ENCODE_FINISH`).
    pub fn versioned(&mut self, version: u8, compat: u8, body: impl FnOnce(&mut Self)) {
        self.raw(&[version, compat]);
        self.with_length(body);
    }

    /// A 32-bit length, then what `body` writes, as for a struct that is encoded into a `bufferlist` field.
    pub fn with_length(&mut self, body: impl FnOnce(&mut Self)) {
        let at = self.reserve_u32();
        body(self);
        let len = self.buf.len() - at - 4;
        self.fill_u32(at, u32::try_from(len).expect("no frame reaches 4 GiB"));
    }

    /// Reserves space for a u32 that is set later, and returns its position.
    #[inline]
    pub fn reserve_u32(&mut self) -> usize {
        let at = self.buf.len();
        self.buf.extend_from_slice(&[0; 4]);
        at
    }

    /// Sets the value that [`Self::reserve_u32`] reserved.
    #[inline]
    pub fn fill_u32(&mut self, at: usize, v: u32) {
        self.buf[at..at + 4].copy_from_slice(&v.to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_after_large_data_do_not_double_the_buffer() {
        let mut e = Encoder::new(0);
        e.blob(&vec![7; 1 << 20]);
        (0..1000).for_each(|n| e.u64(n));
        assert!(e.buf.capacity() < e.len() / 10 * 11, "{}", e.buf.capacity());
    }
}
