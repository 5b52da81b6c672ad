//! What both sides of a connection know once they have authenticated each other.

use zeroize::Zeroizing;

use crate::CryptoKey;
use crate::key::xor_words;
use crate::secure::{self, Opener, Sealer};

/// How long the secret of a connection in secure mode is (Ceph: `get_connection_secret_length`).
pub const SECURE_SECRET_LEN: usize = 64;

/// Which side of a connection we are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// We have connected.
    Client,
    /// We have accepted.
    Server,
}

/// The keys of one connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub key: CryptoKey,
    /// Empty unless the connection is in secure mode.
    pub connection_secret: Zeroizing<Vec<u8>>,
}

impl Session {
    /// The signature in msgr2's `AUTH_SIGNATURE`, over all bytes that one side has sent before its own. Each side sends
    /// that of what it has received, and compares what it gets with that of what it has sent.
    pub fn sign_handshake(&self, sent: &[&[u8]]) -> [u8; 32] {
        self.key.sign(sent)
    }

    /// Encrypts and decrypts the frames from `AUTH_SIGNATURE` on; `None` in crc mode, where there is no secret.
    pub fn secure(&self, side: Side) -> Option<(Sealer, Opener)> {
        secure::pair(&self.connection_secret, side)
    }

    /// The signature of a message of messenger v1, for its footer (Ceph: `CephxSessionHandler::_calc_signature`).
    pub fn sign_message(&self, message: &MessageSums) -> u64 {
        let m = message;
        let words = [
            m.header_crc,
            m.front_crc,
            m.front_len,
            m.middle_crc,
            m.middle_len,
            m.data_crc,
            m.data_len,
            m.seq as u32, // the lower half
        ];
        let mut block = [0; 32];
        for (bytes, word) in block.as_chunks_mut::<4>().0.iter_mut().zip(words) {
            *bytes = word.to_le_bytes();
        }
        xor_words(&self.key.digest(&block)[..32])
    }
}

/// What is signed of a message of messenger v1: sums and lengths, as they are in its header and footer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MessageSums {
    pub header_crc: u32,
    pub front_crc: u32,
    pub front_len: u32,
    pub middle_crc: u32,
    pub middle_len: u32,
    pub data_crc: u32,
    pub data_len: u32,
    pub seq: u64,
}
