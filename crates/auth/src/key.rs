//! Keys: what an entity proves who it is with, and what tickets are sealed with.

use std::fmt;
use std::str::FromStr;

use base64ct::{Base64, Encoding};
use bytes::Bytes;
use denc::{Decode, DecodeError, Decoder, Encode, Encoder};
use types::UTime;
use zeroize::Zeroizing;

use crate::wire::envelope;
use crate::{Random, cipher};

/// `CEPH_CRYPTO_*`: how a key encrypts. The order is that of strength: where two parties know different ones, the
/// lower is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyType {
    /// AES-128-CBC with a fixed initialisation vector: all that releases before 19.2.6, and kernels before 7.0, know.
    Aes = 1,
    /// AES256-CTS-HMAC-SHA384-192 (RFC 8009), which also detects changes.
    Aes256k = 2,
}

impl KeyType {
    pub const ALL: [Self; 2] = [Self::Aes, Self::Aes256k];

    /// The number that stands for the type in encodings.
    pub fn code(self) -> u16 {
        self as u16
    }

    pub fn from_code(code: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|t| t.code() == code)
    }

    /// As options and commands have it (`auth_allowed_ciphers`, `--key-type`).
    pub fn name(self) -> &'static str {
        match self {
            Self::Aes => "aes",
            Self::Aes256k => "aes256k",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|t| t.name() == name)
    }

    /// Bytes in a new secret; a shorter one is refused.
    pub fn secret_len(self) -> usize {
        match self {
            Self::Aes => 16,
            Self::Aes256k => 32,
        }
    }
}

/// What is encrypted (`CEPHX_KEY_USAGE_*`). For `aes256k` keys each use has its own key, so that nothing can be passed
/// off as something else; `aes` keys ignore it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Usage {
    ConnectionSecret = 0x03,
    TicketSessionKey = 0x04,
    TicketBlob = 0x05,
    Authorize = 0x10,
    AuthorizeChallenge = 0x11,
    AuthorizeReply = 0x12,
    RotatingSecret = 0x20,
    TicketInfo = 0x30,
}

/// Why a text or bytes are not a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("the key is not in base64")]
    Base64,
    #[error("the key is cut off or otherwise damaged")]
    Encoding,
    #[error("the key is of unknown type {0}; known are 1 (aes) and 2 (aes256k)")]
    Type(u16),
    #[error("the key has {len} bytes, too few for type {}", kind.name())]
    Short { kind: KeyType, len: usize },
}

/// What was to be decrypted was not encrypted with this key, or has been changed. Deliberately without details.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not encrypted with this key")]
pub struct NotOurs;

/// `CryptoKey`: a secret, its type, and when it was made.
///
/// The secret is wiped from memory on drop, compared in constant time, and never printed.
#[derive(Clone)]
pub struct CryptoKey {
    kind: KeyType,
    created: UTime,
    secret: Zeroizing<Vec<u8>>,
}

impl CryptoKey {
    pub fn generate(kind: KeyType, now: UTime, random: &mut Random) -> Self {
        let mut secret = Zeroizing::new(vec![0; kind.secret_len()]);
        random.fill(&mut secret);
        Self { kind, created: now, secret }
    }

    /// # Errors
    /// [`KeyError::Short`].
    pub fn new(kind: KeyType, created: UTime, secret: &[u8]) -> Result<Self, KeyError> {
        if secret.len() < kind.secret_len() {
            return Err(KeyError::Short { kind, len: secret.len() });
        }
        Ok(Self { kind, created, secret: Zeroizing::new(secret.to_vec()) })
    }

    pub fn kind(&self) -> KeyType {
        self.kind
    }

    pub fn created(&self) -> UTime {
        self.created
    }

    /// The bare secret. What is copied from it must be wiped by whoever copies it.
    pub fn secret(&self) -> &[u8] {
        &self.secret
    }

    /// As keyrings and commands show it.
    pub fn to_base64(&self) -> Zeroizing<String> {
        let encoded = wiped(denc::to_bytes(self, 0));
        Zeroizing::new(Base64::encode_string(&encoded))
    }

    /// Encrypts as cephx does: with padding (`aes`), or with a random first block and a MAC (`aes256k`).
    pub(crate) fn encrypt(&self, usage: Usage, plaintext: &[u8], random: &mut Random) -> Vec<u8> {
        match self.kind {
            KeyType::Aes => cipher::encrypt_aes(&self.secret, plaintext),
            KeyType::Aes256k => cipher::encrypt_aes256k(&self.secret, usage as u32, &random.array(), plaintext),
        }
    }

    /// # Errors
    /// [`NotOurs`]. An `aes` key cannot always tell: check what comes out.
    pub(crate) fn decrypt(&self, usage: Usage, ciphertext: &[u8]) -> Result<Zeroizing<Vec<u8>>, NotOurs> {
        match self.kind {
            KeyType::Aes => cipher::decrypt_aes(&self.secret, ciphertext),
            KeyType::Aes256k => cipher::decrypt_aes256k(&self.secret, usage as u32, ciphertext),
        }
        .ok_or(NotOurs)
    }

    /// HMAC-SHA256 over all `parts`: the signature of an msgr2 handshake.
    pub fn sign(&self, parts: &[&[u8]]) -> [u8; 32] {
        cipher::hmac_sha256(&self.secret, parts)
    }

    /// Bytes that only who has the key can compute, the same each time: the ciphertext of `text` for `aes`. An `aes256k`
    /// key encrypts differently each time, so there it is an HMAC.
    pub(crate) fn digest(&self, text: &[u8]) -> Vec<u8> {
        match self.kind {
            KeyType::Aes => cipher::encrypt_aes(&self.secret, text),
            KeyType::Aes256k => self.sign(&[text]).to_vec(),
        }
    }

    /// The outer error says that bytes are missing, the inner one what is wrong with them.
    fn read(d: &mut Decoder) -> Result<Result<Self, KeyError>, DecodeError> {
        let (kind, created, len) = (d.u16()?, d.get()?, d.u16()?);
        let secret = d.slice(len.into())?;
        Ok(KeyType::from_code(kind).ok_or(KeyError::Type(kind)).and_then(|kind| Self::new(kind, created, secret)))
    }
}

/// The little-endian words of `bytes`, xored; what does not fill a word is left out.
pub(crate) fn xor_words(bytes: &[u8]) -> u64 {
    bytes.as_chunks().0.iter().fold(0, |sum, word| sum ^ u64::from_le_bytes(*word))
}

/// The answer to a server's challenge (Ceph: `cephx_calc_client_server_challenge`).
pub(crate) fn proof(key: &CryptoKey, server_challenge: u64, client_challenge: u64) -> u64 {
    let challenges = (server_challenge, client_challenge);
    match key.kind {
        KeyType::Aes => {
            let sealed = key.digest(&envelope(&challenges));
            // The length counts as well, as it does where sealed values travel.
            let len = u32::try_from(sealed.len()).expect("two numbers are short");
            xor_words(&[&len.to_le_bytes(), &sealed[..]].concat())
        }
        KeyType::Aes256k => xor_words(&key.digest(&denc::to_bytes(&challenges, 0))),
    }
}

/// Takes over encoded bytes so that they are wiped. They must not be shared.
pub(crate) fn wiped(encoded: Bytes) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(encoded.into())
}

impl PartialEq for CryptoKey {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && cipher::same(&self.secret, &other.secret)
    }
}

impl Eq for CryptoKey {}

impl fmt::Debug for CryptoKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CryptoKey({})", self.kind.name())
    }
}

impl FromStr for CryptoKey {
    type Err = KeyError;

    /// Reads what [`Self::to_base64`] writes; white space around it does not matter.
    fn from_str(text: &str) -> Result<Self, KeyError> {
        let encoded = Zeroizing::new(Base64::decode_vec(text.trim()).map_err(|_| KeyError::Base64)?);
        Self::read(&mut Decoder::new(Bytes::from_owner(encoded))).map_err(|_| KeyError::Encoding)?
    }
}

impl Encode for CryptoKey {
    fn encode(&self, e: &mut Encoder) {
        e.u16(self.kind.code());
        e.put(&self.created);
        e.u16(u16::try_from(self.secret.len()).expect("a secret was read with a 16-bit length, or made short"));
        e.raw(&self.secret);
    }
}

impl Decode for CryptoKey {
    const MIN_SIZE: usize = 12;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let type_code = u64::from(d.clone().u16()?);
        Self::read(d)?.map_err(|_| DecodeError::Invalid { what: "CryptoKey", value: type_code })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From a cluster that is long gone.
    const AES: &str = "AQAKAAFrNlk6DhAAlGeAf+r8yEfgxzXpp36qIA==";
    /// The key of RFC 8009, appendix A.
    const AES256K: &str = "AgAAAAAAAAAAACAAbUBNN/r3n53w0zVo0yBmmADrSDZHLqigJtFrcYJGDFI=";

    #[test]
    fn keys_are_read_as_they_are_written() {
        for (text, kind) in [(AES, KeyType::Aes), (AES256K, KeyType::Aes256k)] {
            let key: CryptoKey = format!(" {text}\n").parse().unwrap();
            assert_eq!((key.kind(), key.to_base64().as_str()), (kind, text));
        }
    }

    #[test]
    fn what_is_no_key_is_refused() {
        for (text, error) in [
            ("", KeyError::Encoding),
            ("not base64", KeyError::Base64),
            (&AES[..24], KeyError::Encoding),
            ("AwAAAAAAAAAAAAAA", KeyError::Type(3)),
            ("AQAAAAAAAAAAAAAA", KeyError::Short { kind: KeyType::Aes, len: 0 }),
        ] {
            assert_eq!(text.parse::<CryptoKey>(), Err(error), "{text}");
        }
    }

    #[test]
    fn a_key_is_never_printed() {
        let key: CryptoKey = AES.parse().unwrap();
        assert_eq!(format!("{key:?}"), "CryptoKey(aes)");
    }

    /// Computed with another implementation.
    #[test]
    fn an_aes256k_key_answers_a_challenge_with_an_hmac() {
        let key: CryptoKey = AES256K.parse().unwrap();
        assert_eq!(proof(&key, 0x0123_4567_89ab_cdef, 0xfedc_ba98_7654_3210), 0x4677_8d11_8671_2d33);
    }
}
