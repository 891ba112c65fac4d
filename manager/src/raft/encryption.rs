//! Encryption at rest, built on [`api::aead`]. A record's associated data includes its location and the cluster ID, so
//! a record that is moved, or copied to another cluster, fails to decrypt. A cluster must rotate its key before it
//! writes more than 2^32 records.

use api::aead;
use model::ClusterId;

use crate::state::DecryptError;
pub use api::aead::KEY_LEN;

/// A random snapshot identifier that prevents mixing chunks from different snapshots.
pub type SnapshotNonce = [u8; 16];

/// The location of an encrypted record, authenticated as AEAD associated data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordAad {
    /// The log entry with this index.
    Log(u64),
    /// The metadata value with this name.
    Meta(&'static str),
    /// The header record of a Raft snapshot.
    SnapshotHeader,
    /// A chunk of a Raft snapshot.
    SnapshotChunk {
        /// The nonce of the snapshot that the chunk belongs to.
        snapshot: SnapshotNonce,
        /// Zero-based chunk index.
        index: u64,
        /// Whether this is the final chunk.
        last: bool,
    },
    /// The data encryption key, wrapped in the key file.
    WrappedKey,
    /// The node's private key, stored next to the log.
    NodeKey,
    /// A deployment plan that a user saved to a file.
    Plan,
    /// The header record of a backup.
    BackupHeader,
    /// A chunk of a backup.
    BackupChunk {
        /// The nonce of the backup that the chunk belongs to.
        snapshot: SnapshotNonce,
        /// Zero-based chunk index.
        index: u64,
        /// Whether this is the final chunk.
        last: bool,
    },
}

impl RecordAad {
    fn associated_data(self, cluster: ClusterId) -> Vec<u8> {
        let mut data = format!("orca raft {} {cluster} ", aead::VERSION).into_bytes();
        match self {
            Self::Log(index) => {
                data.extend(b"log ");
                data.extend(index.to_be_bytes());
            }
            Self::Meta(name) => {
                data.extend(b"meta ");
                data.extend(name.as_bytes());
            }
            Self::SnapshotHeader => data.extend(b"snapshot header"),
            Self::SnapshotChunk { snapshot, index, last } => {
                append_chunk_aad(&mut data, b"snapshot chunk ", snapshot, index, last)
            }
            Self::WrappedKey => data.extend(b"wrapped key"),
            Self::NodeKey => data.extend(b"node key"),
            Self::Plan => data.extend(b"plan"),
            Self::BackupHeader => data.extend(b"backup header"),
            Self::BackupChunk { snapshot, index, last } => {
                append_chunk_aad(&mut data, b"backup chunk ", snapshot, index, last)
            }
        }
        data
    }
}

fn append_chunk_aad(data: &mut Vec<u8>, kind: &[u8], nonce: SnapshotNonce, index: u64, last: bool) {
    data.extend(kind);
    data.extend(nonce);
    data.extend(index.to_be_bytes());
    data.push(u8::from(last));
}

/// Encrypts and decrypts the records of one cluster.
pub struct ClusterCipher {
    cipher: aead::RecordCipher,
    cluster: ClusterId,
}

impl ClusterCipher {
    /// Creates a cipher for `cluster` from the key `secret`.
    pub fn new(secret: &[u8; KEY_LEN], cluster: ClusterId) -> Result<Self, DecryptError> {
        Ok(Self { cipher: aead::RecordCipher::new(secret)?, cluster })
    }

    /// Encrypts `plain` and binds it to the location `aad`.
    pub fn encrypt(&self, aad: RecordAad, plain: &[u8]) -> Result<Vec<u8>, DecryptError> {
        Ok(self.cipher.encrypt(&aad.associated_data(self.cluster), plain)?)
    }

    /// Decrypts a record. Fails unless the record was encrypted for the location `aad` in this cluster.
    pub fn decrypt(&self, aad: RecordAad, record: &[u8]) -> Result<Vec<u8>, DecryptError> {
        Ok(self.cipher.decrypt(&aad.associated_data(self.cluster), record)?)
    }

    /// Generates a random 16-byte identifier for a snapshot.
    pub fn snapshot_nonce(&self) -> Result<SnapshotNonce, DecryptError> {
        Ok(self.cipher.random_bytes()?)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn test_cipher(key: u8, cluster: u128) -> ClusterCipher {
        ClusterCipher::new(&[key; KEY_LEN], ClusterId::from_random(cluster)).unwrap()
    }

    #[test]
    fn decryption_requires_same_key_location_and_cluster() {
        let record = test_cipher(1, 1).encrypt(RecordAad::Log(7), b"hello").unwrap();
        assert_eq!(test_cipher(1, 1).decrypt(RecordAad::Log(7), &record).unwrap(), b"hello");
        assert!(!record.windows(5).any(|window| window == b"hello"));
        for result in [
            test_cipher(1, 1).decrypt(RecordAad::Log(8), &record),
            test_cipher(1, 1).decrypt(RecordAad::Meta("vote"), &record),
            test_cipher(1, 2).decrypt(RecordAad::Log(7), &record),
            test_cipher(2, 1).decrypt(RecordAad::Log(7), &record),
        ] {
            assert_eq!(result, Err(DecryptError::Authentication));
        }
    }

    #[test]
    fn bit_flips_and_truncation_are_detected() {
        let cipher = test_cipher(1, 1);
        let record = cipher.encrypt(RecordAad::Meta("vote"), b"x").unwrap();
        for bit in 0..record.len() * 8 {
            let mut changed = record.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(cipher.decrypt(RecordAad::Meta("vote"), &changed).is_err(), "bit {bit}");
        }
        for length in 0..record.len() {
            assert!(cipher.decrypt(RecordAad::Meta("vote"), &record[..length]).is_err(), "length {length}");
        }
        assert_eq!(cipher.decrypt(RecordAad::Meta("vote"), &[9, 0]), Err(DecryptError::Version(9)));
    }

    #[test]
    fn format_1_record_still_decrypts() {
        // Written by the first release: key 32 x 0x01, cluster 1, log index 7, nonce 12 x 0x02.
        let golden = include_bytes!("golden/log-entry-1.bin");
        let plain = test_cipher(1, 1).decrypt(RecordAad::Log(7), golden).unwrap();
        assert_eq!(plain, crate::raft::record::tests::golden_entry());
        let ClusterCipher { cipher, cluster } = test_cipher(1, 1);
        assert_eq!(
            cipher.encrypt_with_nonce([2; 12], &RecordAad::Log(7).associated_data(cluster), &plain).unwrap(),
            golden
        );
    }
}
