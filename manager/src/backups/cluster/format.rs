//! Cluster backups: the complete state in one file, encrypted with a key that the user keeps.
//!
//! The layout matches that of a Raft snapshot: `"orcabkup" | length: u32 LE, encrypted header | (length: u32 LE,
//! encrypted chunk)…`. The header holds the backup's metadata and the digest of the state.

use std::io::{self, Read};

use api::tls::Identity;
use model::{ClusterId, Timestamp, UnlockKey};
use prost::Message;

use crate::error::{BackupError, Error};
use crate::raft::encryption::{ClusterCipher, RecordAad, SnapshotNonce};
use crate::state::{State, codec};

const MAGIC: &[u8; 8] = b"orcabkup";
/// Maximum bytes of state per chunk.
const CHUNK_SIZE: usize = 1 << 20;
/// Maximum length of an encrypted record: one chunk plus encryption overhead. Longer records are invalid.
const MAX_RECORD_LEN: usize = CHUNK_SIZE + 4096;
/// Placeholder cluster ID for the cipher. The real ID is unknown until the header has been decrypted.
const ANY_CLUSTER: ClusterId = ClusterId::from_random(0);

/// Metadata from a backup's header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupMetadata {
    pub cluster: ClusterId,
    pub created_at: Timestamp,
    /// The Orca release that created the backup.
    pub release: String,
    /// The version of the backed-up state.
    pub version: u64,
    /// SHA-256 of the encoded state.
    pub digest: [u8; 32],
}

/// A decrypted and verified backup.
#[derive(Debug, Clone)]
pub struct Backup {
    pub metadata: BackupMetadata,
    pub state: State,
    /// The TLS client identity that the backed-up manager used with an external CA. After a restore, another machine
    /// can use this identity to call that CA until the certificate expires.
    pub external_ca_identity: Option<Identity>,
}

#[derive(Clone, PartialEq, Message)]
struct HeaderRecord {
    #[prost(bytes = "vec", tag = "1")]
    nonce: Vec<u8>,
    #[prost(string, tag = "2")]
    cluster: String,
    #[prost(int64, tag = "3")]
    created_at: i64,
    #[prost(string, tag = "4")]
    release: String,
    #[prost(uint64, tag = "5")]
    version: u64,
    #[prost(bytes = "vec", tag = "6")]
    digest: Vec<u8>,
    /// Certificate chain of the client identity for an external CA. This field and `key` are empty if there is no
    /// external CA.
    #[prost(string, tag = "7")]
    certificate: String,
    #[prost(string, tag = "8")]
    key: String,
}

/// Generates a random backup or unlock key.
///
/// # Errors
/// Returns [`Error::Random`] if the kernel provides no random bytes.
pub fn new_key() -> Result<UnlockKey, Error> {
    api::aead::new_unlock_key().ok_or(Error::Random)
}

/// An iterator over the encrypted chunks of a backup file, in the order in which to write them.
pub struct BackupChunks {
    cipher: ClusterCipher,
    nonce: SnapshotNonce,
    header: Option<Vec<u8>>,
    state: Vec<u8>,
    next: u64,
}

/// Starts an encrypted backup of `state`. If the cluster uses an external CA, the backup includes the given client
/// identity for it.
///
/// # Errors
/// Returns [`Error::Backup`] if the cipher cannot be set up, or [`Error::Refused`] if `state` has no cluster.
pub fn create(
    state: &State,
    client_identity: Option<&Identity>,
    key: &UnlockKey,
    created_at: Timestamp,
) -> Result<BackupChunks, Error> {
    let failed = |flaw| Error::Backup(BackupError::Cipher(flaw));
    let cluster = state.cluster.as_ref().ok_or(crate::state::ApplyError::NotInSwarm)?;
    let signer = cluster.identity.as_ref().map(|own| own.next.as_ref().map_or(&own.signer, |next| &next.signer));
    let client_identity = client_identity.filter(|_| signer.is_some_and(|signer| !signer.is_empty()));
    let cipher = ClusterCipher::new(key.reveal(), ANY_CLUSTER).map_err(failed)?;
    let nonce = cipher.snapshot_nonce().map_err(failed)?;
    let encoded = codec::encode_state(state);
    let header = HeaderRecord {
        nonce: nonce.to_vec(),
        cluster: cluster.id.to_string(),
        created_at: created_at.0,
        release: env!("CARGO_PKG_VERSION").into(),
        version: state.version,
        digest: codec::digest_of(&encoded).to_vec(),
        certificate: client_identity.map(|client_identity| client_identity.cert.clone()).unwrap_or_default(),
        key: client_identity.map(|client_identity| client_identity.key.clone()).unwrap_or_default(),
    };
    Ok(BackupChunks { cipher, nonce, header: Some(header.encode_to_vec()), state: encoded, next: 0 })
}

fn framed(record: &[u8]) -> Vec<u8> {
    let length = u32::try_from(record.len()).unwrap_or(u32::MAX);
    [&length.to_le_bytes(), record].concat()
}

impl Iterator for BackupChunks {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let failed = |flaw| Error::Backup(BackupError::Cipher(flaw));
        if let Some(header) = self.header.take() {
            let encrypted = self.cipher.encrypt(RecordAad::BackupHeader, &header).map_err(failed);
            return Some(encrypted.map(|encrypted| [MAGIC.as_slice(), &framed(&encrypted)].concat()));
        }

        // An empty state still has one final chunk.
        let count = self.state.len().div_ceil(CHUNK_SIZE).max(1) as u64;
        let index = self.next;
        if index == count {
            return None;
        }

        self.next += 1;
        let start = usize::try_from(index).unwrap_or(usize::MAX).saturating_mul(CHUNK_SIZE);
        let chunk = &self.state[start..self.state.len().min(start + CHUNK_SIZE)];
        let aad = RecordAad::BackupChunk { snapshot: self.nonce, index, last: self.next == count };
        Some(self.cipher.encrypt(aad, chunk).map(|encrypted| framed(&encrypted)).map_err(failed))
    }
}

/// Reads and decrypts a complete backup, and verifies its digest.
///
/// # Errors
/// Fails if the key is wrong, or if the file is corrupt, truncated or from an incompatible release.
pub fn open(mut input: impl Read, key: &UnlockKey) -> Result<Backup, BackupError> {
    let mut magic = [0; MAGIC.len()];
    input.read_exact(&mut magic).map_err(|error| map_eof(error, BackupError::InvalidFormat))?;
    if magic != *MAGIC {
        return Err(BackupError::InvalidFormat);
    }

    let cipher = ClusterCipher::new(key.reveal(), ANY_CLUSTER).map_err(BackupError::Cipher)?;
    let encrypted = read_record(&mut input)?.ok_or(BackupError::Truncated)?;
    let unknown = |release: &str, reason: String| BackupError::Decode { release: release.to_owned(), reason };
    let header = cipher.decrypt(RecordAad::BackupHeader, &encrypted).map_err(|flaw| {
        if flaw.is_unreadable() { unknown("(unknown)", flaw.to_string()) } else { BackupError::WrongKey }
    })?;
    let header = HeaderRecord::decode(header.as_slice()).map_err(|error| unknown("(unknown)", error.to_string()))?;
    let bad = |field: &str| unknown(&header.release, format!("invalid {field} in the header"));
    let nonce = header.nonce.as_slice().try_into().map_err(|_| bad("nonce"))?;
    let metadata = BackupMetadata {
        cluster: header.cluster.parse().map_err(|_| bad("cluster"))?,
        created_at: Timestamp(header.created_at),
        release: header.release.clone(),
        version: header.version,
        digest: header.digest.as_slice().try_into().map_err(|_| bad("digest"))?,
    };

    let encoded = read_chunks(&mut input, &cipher, nonce)?;
    if codec::digest_of(&encoded) != metadata.digest {
        return Err(BackupError::DigestMismatch);
    }

    let state = crate::raft::migration::decode_state(&encoded)
        .map_err(|error| unknown(&metadata.release, error.to_string()))?;
    let HeaderRecord { certificate: cert, key, .. } = header;
    let external_ca_identity = Some(Identity { ca: String::new(), cert, key })
        .filter(|external_ca_identity| !external_ca_identity.cert.is_empty());
    Ok(Backup { metadata, state, external_ca_identity })
}

fn read_chunks(input: &mut impl Read, cipher: &ClusterCipher, snapshot: SnapshotNonce) -> Result<Vec<u8>, BackupError> {
    let mut state = Vec::new();
    let mut next = read_record(input)?;
    let mut index = 0;
    while let Some(encrypted) = next {
        next = read_record(input)?;
        let aad = RecordAad::BackupChunk { snapshot, index, last: next.is_none() };
        let opened = cipher.decrypt(aad, &encrypted).map_err(|_| match next {
            // A corrupt last chunk is indistinguishable from missing chunks after it.
            None => BackupError::Truncated,
            Some(_) => BackupError::Damaged(index),
        })?;
        state.extend(opened);
        index += 1;
    }
    if index == 0 { Err(BackupError::Truncated) } else { Ok(state) }
}

/// Reads the next record, or returns `None` at the end of the file.
fn read_record(input: &mut impl Read) -> Result<Option<Vec<u8>>, BackupError> {
    let mut length = [0; 4];
    let mut filled = 0;
    while filled < length.len() {
        match input.read(&mut length[filled..])? {
            0 if filled == 0 => return Ok(None),
            0 => return Err(BackupError::Truncated),
            count => filled += count,
        }
    }

    let length = u32::from_le_bytes(length) as usize;
    if length > MAX_RECORD_LEN {
        return Err(BackupError::InvalidFormat);
    }

    let mut record = vec![0; length];
    input.read_exact(&mut record).map_err(|error| map_eof(error, BackupError::Truncated))?;
    Ok(Some(record))
}

fn map_eof(error: io::Error, on_eof: BackupError) -> BackupError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => on_eof,
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Cluster, Meta};

    fn state() -> State {
        let cluster = Cluster::new(ClusterId::from_random(9), Meta::default(), Vec::new());
        State { version: 5, cluster: Some(cluster.into()), ..State::default() }
    }

    fn with_external_ca(key: Vec<u8>) -> State {
        let mut state = state();
        let data = model::SecretData::new(key);
        let cluster = state.cluster_mut();
        let none = || model::SecretData::new(Vec::new());
        cluster.identity = Some(model::RootCa {
            ca: String::new(),
            ca_key: data,
            signer: "https://ca/sign".into(),
            worker_secret: none(),
            manager_secret: none(),
            unlock_key: none(),
            next: None,
        });
        state
    }

    fn backup_bytes(state: &State, key: u8) -> Vec<u8> {
        let client_identity = Identity { ca: String::new(), cert: "CERTIFICATE".into(), key: "KEY".into() };
        let backup_chunks = create(state, Some(&client_identity), &UnlockKey::new([key; 32]), Timestamp(7)).unwrap();
        backup_chunks.map(Result::unwrap).collect::<Vec<_>>().concat()
    }

    #[test]
    fn backup_round_trips_only_with_correct_key() {
        let bytes = backup_bytes(&state(), 1);
        let backup = open(bytes.as_slice(), &UnlockKey::new([1; 32])).unwrap();
        assert_eq!(backup.state, state());
        assert_eq!((backup.metadata.cluster, backup.metadata.version), (ClusterId::from_random(9), 5));
        assert_eq!(backup.metadata.created_at, Timestamp(7));
        assert!(matches!(open(bytes.as_slice(), &UnlockKey::new([2; 32])), Err(BackupError::WrongKey)));
        assert!(backup.external_ca_identity.is_none(), "the client identity is omitted without an external CA");
        assert!(
            create(&State::default(), None, &UnlockKey::new([1; 32]), Timestamp(7)).is_err(),
            "a state without a cluster cannot be backed up"
        );
    }

    #[test]
    fn reads_golden_backup_format_1() {
        let golden = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/backup-1.bin");
        let state = with_external_ca(b"key".to_vec());

        let backup = open(std::fs::File::open(&golden).unwrap(), &UnlockKey::new([1; 32])).unwrap();
        assert_eq!(backup.state, state);
        let metadata = backup.metadata;
        let client_identity = backup.external_ca_identity.unwrap();
        assert_eq!(
            (metadata.cluster, metadata.version, metadata.created_at),
            (ClusterId::from_random(9), 5, Timestamp(7))
        );
        assert!(!metadata.release.is_empty());
        assert_eq!((client_identity.cert.as_str(), client_identity.key.as_str()), ("CERTIFICATE", "KEY"));
    }

    #[test]
    fn large_state_is_split_into_chunks() {
        let large = with_external_ca((0..3 * CHUNK_SIZE).map(|byte| byte as u8).collect());
        let bytes = backup_bytes(&large, 1);
        let backup = open(bytes.as_slice(), &UnlockKey::new([1; 32])).unwrap();
        assert!(backup.state == large);
        assert!(backup.external_ca_identity.is_some_and(|client_identity| client_identity.key == "KEY"));
    }

    #[test]
    fn bit_flips_and_truncation_are_detected() {
        let bytes = backup_bytes(&state(), 1);
        let key = UnlockKey::new([1; 32]);
        for length in 0..bytes.len() {
            assert!(open(&bytes[..length], &key).is_err(), "length {length}");
        }
        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(open(changed.as_slice(), &key).is_err(), "bit {bit}");
        }
        assert!(open([bytes.as_slice(), &[0]].concat().as_slice(), &key).is_err(), "trailing data is rejected");
    }
}
