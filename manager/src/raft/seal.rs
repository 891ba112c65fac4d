//! Encryption at rest, built on [`api::sealed`]. A record's associated data includes its location and the cluster ID,
//! so a record that is moved, or copied to another cluster, fails to decrypt. A cluster must rotate its key before it
//! writes more than 2^32 records.

use api::sealed;
pub use api::sealed::KEY_LEN;
use model::ClusterId;

use crate::error::RecordFlaw;

/// A random snapshot identifier that prevents mixing chunks from different snapshots.
pub type SnapshotNonce = [u8; 16];

/// The location of an encrypted record, authenticated as AEAD associated data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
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
    /// A plan that a user saved to a file.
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

impl Place {
    fn associated_data(self, cluster: ClusterId) -> Vec<u8> {
        let mut data = format!("orca raft {} {cluster} ", sealed::VERSION).into_bytes();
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
            Self::SnapshotChunk { snapshot, index, last } => part(&mut data, b"snapshot chunk ", snapshot, index, last),
            Self::WrappedKey => data.extend(b"wrapped key"),
            Self::NodeKey => data.extend(b"node key"),
            Self::Plan => data.extend(b"plan"),
            Self::BackupHeader => data.extend(b"backup header"),
            Self::BackupChunk { snapshot, index, last } => part(&mut data, b"backup chunk ", snapshot, index, last),
        }
        data
    }
}

fn part(data: &mut Vec<u8>, kind: &[u8], of: SnapshotNonce, index: u64, last: bool) {
    data.extend(kind);
    data.extend(of);
    data.extend(index.to_be_bytes());
    data.push(u8::from(last));
}

/// Encrypts and decrypts the records of one cluster.
pub struct Sealer {
    sealer: sealed::Sealer,
    cluster: ClusterId,
}

impl Sealer {
    /// Creates a cipher for `cluster` from the key `secret`.
    pub fn new(secret: &[u8; KEY_LEN], cluster: ClusterId) -> Result<Self, RecordFlaw> {
        Ok(Self { sealer: sealed::Sealer::new(secret)?, cluster })
    }

    /// Encrypts `plain` and binds it to the location `aad`.
    pub fn seal(&self, place: Place, plain: &[u8]) -> Result<Vec<u8>, RecordFlaw> {
        Ok(self.sealer.seal(&place.associated_data(self.cluster), plain)?)
    }

    /// Decrypts a record. Fails unless the record was encrypted for the location `aad` in this cluster.
    pub fn open(&self, place: Place, record: &[u8]) -> Result<Vec<u8>, RecordFlaw> {
        Ok(self.sealer.open(&place.associated_data(self.cluster), record)?)
    }

    /// Generates a random 16-byte identifier for a snapshot.
    pub fn snapshot_nonce(&self) -> Result<SnapshotNonce, RecordFlaw> {
        Ok(self.sealer.random_bytes()?)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn sealer(key: u8, cluster: u128) -> Sealer {
        Sealer::new(&[key; KEY_LEN], ClusterId::from_random(cluster)).unwrap()
    }

    #[test]
    fn what_is_sealed_opens_only_in_its_place_and_cluster() {
        let record = sealer(1, 1).seal(Place::Log(7), b"hello").unwrap();
        assert_eq!(sealer(1, 1).open(Place::Log(7), &record).unwrap(), b"hello");
        assert!(!record.windows(5).any(|window| window == b"hello"));
        for flaw in [
            sealer(1, 1).open(Place::Log(8), &record),
            sealer(1, 1).open(Place::Meta("vote"), &record),
            sealer(1, 2).open(Place::Log(7), &record),
            sealer(2, 1).open(Place::Log(7), &record),
        ] {
            assert_eq!(flaw, Err(RecordFlaw::Sealed));
        }
    }

    #[test]
    fn every_changed_bit_and_every_cut_is_noticed() {
        let sealer = sealer(1, 1);
        let record = sealer.seal(Place::Meta("vote"), b"x").unwrap();
        for bit in 0..record.len() * 8 {
            let mut changed = record.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(sealer.open(Place::Meta("vote"), &changed).is_err(), "bit {bit}");
        }
        for length in 0..record.len() {
            assert!(sealer.open(Place::Meta("vote"), &record[..length]).is_err(), "length {length}");
        }
        assert_eq!(sealer.open(Place::Meta("vote"), &[9, 0]), Err(RecordFlaw::Version(9)));
    }

    #[test]
    fn a_record_of_format_1_still_opens() {
        // Written by the first release: key 32 x 0x01, cluster 1, log index 7, nonce 12 x 0x02.
        let golden = include_bytes!("golden/log-entry-1.bin");
        let plain = sealer(1, 1).open(Place::Log(7), golden).unwrap();
        assert_eq!(plain, crate::raft::record::tests::golden_entry());
        let Sealer { sealer, cluster } = sealer(1, 1);
        assert_eq!(sealer.seal_with([2; 12], &Place::Log(7).associated_data(cluster), &plain).unwrap(), golden);
    }
}
