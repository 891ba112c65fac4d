//! Encryption of records on disk. The format is `version: 1 byte | nonce: 12 bytes | AES-256-GCM ciphertext and 16-byte
//! tag`. A record's location is its associated data, so records cannot be moved or swapped.
//!
//! Nonces are random. NIST SP 800-38D §8.3 allows 2^32 records per key, which is about four years at 30 records per
//! second.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};

/// The format version that this release writes.
pub const VERSION: u8 = 1;
/// Length of a key in bytes.
pub const KEY_LEN: usize = 32;

/// The error returned when a record cannot be encrypted or decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AeadError {
    /// The record is truncated.
    #[error("the record is truncated")]
    Truncated,
    /// The record has an unsupported format version.
    #[error("the record has format version {0}, but this release supports only version {VERSION}")]
    Version(u8),
    /// Authentication failed: the record is corrupted, or the key or associated data is wrong.
    #[error("the record is corrupted or was encrypted with a different key")]
    Authentication,
    /// The key is invalid.
    #[error("the key is not valid for AES-256-GCM")]
    Key,
    /// The kernel provided no random bytes.
    #[error("cannot get random bytes (getrandom(2) failed)")]
    Random,
}

/// Encrypts and decrypts records with one AES-256-GCM key.
pub struct RecordCipher {
    key: LessSafeKey,
    random: SystemRandom,
}

impl RecordCipher {
    /// Creates a cipher with the given key.
    ///
    /// # Errors
    /// Returns [`AeadError::Key`] if the key is invalid.
    pub fn new(secret: &[u8; KEY_LEN]) -> Result<Self, AeadError> {
        let key = UnboundKey::new(&AES_256_GCM, secret).map_err(|_| AeadError::Key)?;
        Ok(Self { key: LessSafeKey::new(key), random: SystemRandom::new() })
    }

    /// Encrypts `plain` with a random nonce. `aad` is the associated data, which identifies the record's location.
    ///
    /// # Errors
    /// Returns [`AeadError::Random`] if no nonce can be generated, and [`AeadError::Key`] if the input exceeds the
    /// cipher's limit.
    pub fn encrypt(&self, aad: &[u8], plain: &[u8]) -> Result<Vec<u8>, AeadError> {
        self.encrypt_with_nonce(self.random_bytes()?, aad, plain)
    }

    /// Encrypts with an explicit nonce, so that golden-file tests get reproducible output. The nonce must never have
    /// been used with this key.
    ///
    /// # Errors
    /// Returns [`AeadError::Key`] if the input exceeds the cipher's limit.
    pub fn encrypt_with_nonce(&self, nonce: [u8; NONCE_LEN], aad: &[u8], plain: &[u8]) -> Result<Vec<u8>, AeadError> {
        let start = 1 + NONCE_LEN;
        let mut record = Vec::with_capacity(start + plain.len() + AES_256_GCM.tag_len());
        record.push(VERSION);
        record.extend(nonce);
        record.extend(plain);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let sealed = self.key.seal_in_place_separate_tag(nonce, Aad::from(aad), &mut record[start..]);
        record.extend(sealed.map_err(|_| AeadError::Key)?.as_ref());
        Ok(record)
    }

    /// Decrypts a record. `aad` must equal the associated data used to encrypt it.
    ///
    /// # Errors
    /// Returns an error if the record is truncated, has an unsupported version or fails authentication.
    pub fn decrypt(&self, aad: &[u8], record: &[u8]) -> Result<Vec<u8>, AeadError> {
        let (&version, rest) = record.split_first().ok_or(AeadError::Truncated)?;
        if version != VERSION {
            return Err(AeadError::Version(version));
        }
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_LEN>().ok_or(AeadError::Truncated)?;
        let mut plain = sealed.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length =
            self.key.open_in_place(nonce, Aad::from(aad), &mut plain).map_err(|_| AeadError::Authentication)?.len();
        plain.truncate(length);
        Ok(plain)
    }

    /// Returns `N` cryptographically secure random bytes.
    pub fn random_bytes<const N: usize>(&self) -> Result<[u8; N], AeadError> {
        let mut bytes = [0; N];
        self.random.fill(&mut bytes).map_err(|_| AeadError::Random)?;
        Ok(bytes)
    }
}

/// Generates a backup or unlock key. Returns `None` if the kernel provides no random bytes.
pub fn new_unlock_key() -> Option<model::UnlockKey> {
    let bytes = ring::rand::generate(&ring::rand::SystemRandom::new()).ok()?;
    Some(model::UnlockKey::new(bytes.expose()))
}
