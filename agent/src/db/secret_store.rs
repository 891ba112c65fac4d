//! Encrypts secrets and configs at rest.
//!
//! The key is stored in a separate file with mode 0600, like a manager's key. No secret is written to disk in
//! plaintext, and deleting the key file makes all stored payloads unreadable.

use std::path::{Path, PathBuf};

use api::aead::{AeadError, KEY_LEN, RecordCipher};
use ring::rand::{SecureRandom, SystemRandom};
use sys::fs::{Durability, write_atomic};

use crate::{Error, Result};

/// The name of the key file, which is in the same directory as the database.
pub const KEY_FILE: &str = "contents.key";
/// The first line of a key file, up to the version.
const KEY_FILE_HEADER: &str = "orca-contents-key ";
const KEY_FILE_FORMAT: u32 = 1;

/// Encrypts and decrypts secret and config payloads. The key is created on first use.
pub struct SecretStore {
    path: PathBuf,
    cipher: Option<RecordCipher>,
}

impl std::fmt::Debug for SecretStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretStore").field("path", &self.path).finish_non_exhaustive()
    }
}

impl SecretStore {
    /// Loads the key file at `path`, if it exists.
    ///
    /// # Errors
    /// Returns [`Error::Format`], [`Error::Damaged`] if the key file is invalid, or [`Error::Io`] if it cannot be read.
    pub fn load(path: PathBuf) -> Result<Self> {
        let cipher = match std::fs::read_to_string(&path) {
            Ok(text) => Some(parse(&path, &text)?),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => return Err(Error::io("read", &path)(error)),
        };
        Ok(Self { path, cipher })
    }

    /// Returns whether an encryption key exists, in which case the database may contain encrypted rows.
    pub fn has_key(&self) -> bool {
        self.cipher.is_some()
    }

    /// Encrypts `content` for the row named `row`, creating the key if necessary.
    ///
    /// # Errors
    /// Fails if there is no key and the key file cannot be written.
    pub fn encrypt(&mut self, row: &str, content: &[u8]) -> Result<Vec<u8>> {
        let cipher = match &mut self.cipher {
            Some(cipher) => cipher,
            none => none.insert(generate_key(&self.path)?),
        };
        cipher.encrypt(row.as_bytes(), content).map_err(|cause| crypto_error(&self.path, cause))
    }

    /// Decrypts the contents of the row named `row`.
    ///
    /// # Errors
    /// Fails if the key is missing, or if the data is corrupt or belongs to another row.
    pub fn decrypt(&self, row: &str, ciphertext: &[u8]) -> Result<Vec<u8>> {
        let opened =
            self.cipher.as_ref().ok_or(AeadError::Key).and_then(|cipher| cipher.decrypt(row.as_bytes(), ciphertext));
        opened.map_err(|cause| crypto_error(&self.path, cause))
    }

    /// Deletes the key, which makes any remaining encrypted rows unreadable.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if the key file cannot be removed.
    pub fn delete_key(&mut self) -> Result<()> {
        self.cipher = None;
        sys::fs::remove_synced(&self.path).map_err(Error::io("remove", &self.path))
    }
}

fn crypto_error(path: &Path, cause: AeadError) -> Error {
    Error::Damaged { path: path.into(), reason: format!("cannot encrypt or decrypt a secret or config: {cause}") }
}

fn generate_key(path: &Path) -> Result<RecordCipher> {
    let mut key = [0; KEY_LEN];
    SystemRandom::new().fill(&mut key).map_err(|_| crypto_error(path, AeadError::Random))?;
    let hex = hex::encode(key);
    let text = format!("{KEY_FILE_HEADER}{KEY_FILE_FORMAT}\n{hex}\n");
    write_atomic(path, text.as_bytes(), 0o600, Durability::Synced).map_err(Error::io("write", path))?;
    RecordCipher::new(&key).map_err(|cause| crypto_error(path, cause))
}

fn parse(path: &Path, text: &str) -> Result<RecordCipher> {
    let invalid = || Error::Damaged { path: path.into(), reason: "invalid key file".into() };
    let (version, hex) = text.strip_prefix(KEY_FILE_HEADER).and_then(|it| it.split_once('\n')).ok_or_else(invalid)?;
    let found = version.parse().map_err(|_| invalid())?;
    if found != KEY_FILE_FORMAT {
        return Err(Error::Format { path: path.into(), found, known: KEY_FILE_FORMAT });
    }

    let mut key = [0; KEY_LEN];
    hex::decode_to_slice(hex.trim(), &mut key).map_err(|_| invalid())?;
    RecordCipher::new(&key).map_err(|_| invalid())
}
