//! Recognises data that need not be stored.

/// Whether all bytes are 0. Compares whole blocks, which is much faster than single bytes.
pub fn is_zero(data: &[u8]) -> bool {
    const ZEROS: &[u8] = &[0; 4096];
    data.chunks(ZEROS.len()).all(|block| block == &ZEROS[..block.len()])
}
