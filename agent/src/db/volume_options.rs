//! Encrypts the options of plugin volumes, which may include credentials.
//!
//! They have their own key, because that of the secrets is deleted whenever the managers can send them again.

use std::collections::BTreeMap;
use std::path::Path;

use parking_lot::Mutex;
use volume::VolumeRecord;

use super::codec::{self, DecodeError};
use super::secret_store::SecretStore;
use crate::Result;

/// The name of the key file, which is in the same directory as the database.
pub const VOLUME_KEY_FILE: &str = "volumes.key";

/// Encodes and decodes volume records. A volume whose options are lost becomes external, so that it still mounts, but
/// is never created again without them.
#[derive(Debug)]
pub struct VolumeCodec(Mutex<SecretStore>);

impl VolumeCodec {
    /// Loads the key file next to `database`, if it exists.
    pub fn load(database: &Path) -> Result<Self> {
        Ok(Self(Mutex::new(SecretStore::load(database.with_file_name(VOLUME_KEY_FILE))?)))
    }

    /// Creates the key, unless it exists.
    pub fn create_key(&self) -> Result<()> {
        self.0.lock().encrypt("", &[]).map(drop)
    }

    /// Returns the row of a volume.
    pub fn encode(&self, record: &VolumeRecord) -> Vec<u8> {
        if record.spec.driver.is_none() || record.spec.driver_opts.is_empty() {
            return codec::volume(record, Vec::new());
        }

        let mut record = record.clone();
        let options = serde_json::json!(record.spec.driver_opts).to_string();
        record.spec.driver_opts.clear();

        let encrypted = self.0.lock().encrypt(&record.name, options.as_bytes());
        if let Err(error) = &encrypted {
            tracing::error!(volume = record.name, %error, "failed to store the options of a volume");
            record.spec.external = true;
        }
        codec::volume(&record, encrypted.unwrap_or_default())
    }

    /// Reads the row of a volume.
    pub fn decode(&self, mut row: api::agent::VolumeRecord) -> std::result::Result<VolumeRecord, DecodeError> {
        let encrypted = std::mem::take(&mut row.encrypted_options);
        let mut record = codec::read_volume(row)?;
        if encrypted.is_empty() {
            return Ok(record);
        }

        if let Some(options) = self.decrypt(&record.name, &encrypted) {
            record.spec.driver_opts = options;
        } else {
            tracing::warn!(volume = record.name, "cannot decrypt a volume's options; repeat its `volume create`");
            record.spec.external = true;
        }
        Ok(record)
    }

    fn decrypt(&self, name: &str, encrypted: &[u8]) -> Option<BTreeMap<String, String>> {
        let plain = self.0.lock().decrypt(name, encrypted).ok()?;
        serde_json::from_slice(&plain).ok()
    }
}
