//! Cluster backups: the complete state in one file, encrypted with a key that the user keeps.
//!
//! The layout matches that of a Raft snapshot: `"orcabkup" | length: u32 LE, encrypted header | (length: u32 LE,
//! encrypted chunk)…`. The header holds the backup's metadata and the digest of the state.

use std::io::{self, Read};

use api::tls::Identity;
use model::{ClusterId, KEPT_KEY_LEN, KeptKey, Timestamp};
use prost::Message;
use ring::rand::{SecureRandom, SystemRandom};

use crate::error::{Error, RecordFlaw};
use crate::raft::seal::{Place, Sealer, SnapshotNonce};
use crate::state::{State, codec};

const MAGIC: &[u8; 8] = b"orcabkup";
/// Maximum bytes of state per chunk.
const CHUNK: usize = 1 << 20;
/// Maximum length of an encrypted record: one chunk plus encryption overhead. Longer records are invalid.
const LONGEST_RECORD: usize = CHUNK + 4096;
/// Placeholder cluster ID for the cipher. The real ID is unknown until the header has been decrypted.
const ANY: ClusterId = ClusterId::from_random(0);

/// Metadata from a backup's header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct About {
    pub cluster: ClusterId,
    pub made_at: Timestamp,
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
    pub about: About,
    pub state: State,
    /// The TLS client identity that the backed-up manager used with an external CA. Another machine can use it to call
    /// that CA until the certificate expires.
    pub shown: Option<Identity>,
}

/// An error in reading or writing a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not in the backup format.
    #[error("the file is not a cluster backup: create one with `orca swarm backup`")]
    Form,
    /// The file ends prematurely.
    #[error("the file is truncated: it may not have been copied completely")]
    Truncated,
    /// The header cannot be decrypted.
    #[error("wrong backup key, or the file's header is corrupt")]
    Key,
    /// The chunk with this index cannot be decrypted.
    #[error("the file is corrupt: cannot decrypt chunk {0}")]
    Damaged(u64),
    /// The state does not match the digest in the header.
    #[error("the state does not match the digest in the file's header")]
    Digest,
    /// This release cannot decode the backup's contents.
    #[error("this release cannot decode a backup created by release {release} ({reason}): use that release")]
    Content {
        /// The release that created the backup.
        release: String,
        reason: String,
    },
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// The cipher cannot be set up, or encryption failed.
    #[error(transparent)]
    Sealer(RecordFlaw),
}

#[derive(Clone, PartialEq, Message)]
struct HeaderRecord {
    #[prost(bytes = "vec", tag = "1")]
    nonce: Vec<u8>,
    #[prost(string, tag = "2")]
    cluster: String,
    #[prost(int64, tag = "3")]
    made_at: i64,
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
pub fn new_key() -> Result<KeptKey, Error> {
    let mut bytes = [0; KEPT_KEY_LEN];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::Random)?;
    Ok(KeptKey::new(bytes))
}

/// An iterator over the encrypted chunks of a backup file, in the order in which to write them.
pub struct Pieces {
    sealer: Sealer,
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
pub fn seal(state: &State, shown: Option<&Identity>, key: &KeptKey, made_at: Timestamp) -> Result<Pieces, Error> {
    let failed = |flaw| Error::Backup(BackupError::Sealer(flaw));
    let cluster = state.cluster.as_ref().ok_or(crate::state::Refusal::NotOpen)?;
    let signer = cluster.identity.as_ref().map(|own| own.next.as_ref().map_or(&own.signer, |next| &next.signer));
    let shown = shown.filter(|_| signer.is_some_and(|signer| !signer.is_empty()));
    let sealer = Sealer::new(key.reveal(), ANY).map_err(failed)?;
    let nonce = sealer.snapshot_nonce().map_err(failed)?;
    let encoded = codec::encode_state(state);
    let header = HeaderRecord {
        nonce: nonce.to_vec(),
        cluster: cluster.id.to_string(),
        made_at: made_at.0,
        release: env!("CARGO_PKG_VERSION").into(),
        version: state.version,
        digest: codec::digest_of(&encoded).to_vec(),
        certificate: shown.map(|shown| shown.cert.clone()).unwrap_or_default(),
        key: shown.map(|shown| shown.key.clone()).unwrap_or_default(),
    };
    Ok(Pieces { sealer, nonce, header: Some(header.encode_to_vec()), state: encoded, next: 0 })
}

fn framed(record: &[u8]) -> Vec<u8> {
    let length = u32::try_from(record.len()).unwrap_or(u32::MAX);
    [&length.to_le_bytes(), record].concat()
}

impl Iterator for Pieces {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let failed = |flaw| Error::Backup(BackupError::Sealer(flaw));
        if let Some(header) = self.header.take() {
            let sealed = self.sealer.seal(Place::BackupHeader, &header).map_err(failed);
            return Some(sealed.map(|sealed| [MAGIC.as_slice(), &framed(&sealed)].concat()));
        }
        // An empty state still has one final chunk.
        let count = self.state.len().div_ceil(CHUNK).max(1) as u64;
        let index = self.next;
        if index == count {
            return None;
        }
        self.next += 1;
        let begin = usize::try_from(index).unwrap_or(usize::MAX).saturating_mul(CHUNK);
        let chunk = &self.state[begin..self.state.len().min(begin + CHUNK)];
        let place = Place::BackupChunk { snapshot: self.nonce, index, last: self.next == count };
        Some(self.sealer.seal(place, chunk).map(|sealed| framed(&sealed)).map_err(failed))
    }
}

/// Reads and decrypts a complete backup, and verifies its digest.
///
/// # Errors
/// Fails if the key is wrong, or if the file is corrupt, truncated or from an incompatible release.
pub fn open(mut input: impl Read, key: &KeptKey) -> Result<Backup, BackupError> {
    let mut magic = [0; MAGIC.len()];
    input.read_exact(&mut magic).map_err(|error| cut(error, BackupError::Form))?;
    if magic != *MAGIC {
        return Err(BackupError::Form);
    }
    let sealer = Sealer::new(key.reveal(), ANY).map_err(BackupError::Sealer)?;
    let sealed = record(&mut input)?.ok_or(BackupError::Truncated)?;
    let header = sealer.open(Place::BackupHeader, &sealed).map_err(|_| BackupError::Key)?;
    let unknown = |release: &str, reason: String| BackupError::Content { release: release.to_owned(), reason };
    let header = HeaderRecord::decode(header.as_slice()).map_err(|error| unknown("(unknown)", error.to_string()))?;
    let bad = |field: &str| unknown(&header.release, format!("invalid {field} in the header"));
    let nonce = header.nonce.as_slice().try_into().map_err(|_| bad("nonce"))?;
    let about = About {
        cluster: header.cluster.parse().map_err(|_| bad("cluster"))?,
        made_at: Timestamp(header.made_at),
        release: header.release.clone(),
        version: header.version,
        digest: header.digest.as_slice().try_into().map_err(|_| bad("digest"))?,
    };
    let encoded = chunks(&mut input, &sealer, nonce)?;
    if codec::digest_of(&encoded) != about.digest {
        return Err(BackupError::Digest);
    }
    let state = codec::decode_state(&encoded).map_err(|error| unknown(&about.release, error.to_string()))?;
    let HeaderRecord { certificate: cert, key, .. } = header;
    let shown = Some(Identity { ca: String::new(), cert, key }).filter(|shown| !shown.cert.is_empty());
    Ok(Backup { about, state, shown })
}

fn chunks(input: &mut impl Read, sealer: &Sealer, snapshot: SnapshotNonce) -> Result<Vec<u8>, BackupError> {
    let mut state = Vec::new();
    let mut next = record(input)?;
    let mut index = 0;
    while let Some(sealed) = next {
        next = record(input)?;
        let place = Place::BackupChunk { snapshot, index, last: next.is_none() };
        let opened = sealer.open(place, &sealed).map_err(|_| match next {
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
fn record(input: &mut impl Read) -> Result<Option<Vec<u8>>, BackupError> {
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
    if length > LONGEST_RECORD {
        return Err(BackupError::Form);
    }
    let mut record = vec![0; length];
    input.read_exact(&mut record).map_err(|error| cut(error, BackupError::Truncated))?;
    Ok(Some(record))
}

fn cut(error: io::Error, meaning: BackupError) -> BackupError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => meaning,
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Cluster, Meta};

    fn state() -> State {
        let mut state = State::default();
        state.version = 5;
        state.cluster = Some(Cluster::new(ClusterId::from_random(9), Meta::default(), Vec::new()).into());
        state
    }

    fn with_external_ca(key: Vec<u8>) -> State {
        let mut state = state();
        let data = model::SecretData::new(key);
        let cluster = state.cluster_mut();
        let none = || model::SecretData::new(Vec::new());
        cluster.identity = Some(model::ClusterIdentity {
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

    fn sealed(state: &State, key: u8) -> Vec<u8> {
        let shown = Identity { ca: String::new(), cert: "CERTIFICATE".into(), key: "KEY".into() };
        let pieces = seal(state, Some(&shown), &KeptKey::new([key; 32]), Timestamp(7)).unwrap();
        pieces.map(Result::unwrap).collect::<Vec<_>>().concat()
    }

    #[test]
    fn a_backup_is_read_back_with_its_key_only() {
        let bytes = sealed(&state(), 1);
        let backup = open(bytes.as_slice(), &KeptKey::new([1; 32])).unwrap();
        assert_eq!(backup.state, state());
        assert_eq!((backup.about.cluster, backup.about.version), (ClusterId::from_random(9), 5));
        assert_eq!(backup.about.made_at, Timestamp(7));
        assert!(matches!(open(bytes.as_slice(), &KeptKey::new([2; 32])), Err(BackupError::Key)));
        assert!(backup.shown.is_none(), "the client identity is omitted without an external CA");
        assert!(
            seal(&State::default(), None, &KeptKey::new([1; 32]), Timestamp(7)).is_err(),
            "a state without a cluster cannot be backed up"
        );
    }

    /// `ORCA_BLESS=1` writes the golden file only if it is missing. A new format needs a new file.
    #[test]
    fn the_golden_backup_of_format_1_is_read() {
        let golden = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/backup-1.bin");
        let state = with_external_ca(b"key".to_vec());
        if std::env::var_os("ORCA_BLESS").is_some() && !golden.exists() {
            std::fs::write(&golden, sealed(&state, 1)).unwrap();
        }
        let backup = open(std::fs::File::open(&golden).unwrap(), &KeptKey::new([1; 32])).unwrap();
        assert_eq!(backup.state, state);
        let (about, shown) = (backup.about, backup.shown.unwrap());
        assert_eq!((about.cluster, about.version, about.made_at), (ClusterId::from_random(9), 5, Timestamp(7)));
        assert!(!about.release.is_empty());
        assert_eq!((shown.cert.as_str(), shown.key.as_str()), ("CERTIFICATE", "KEY"));
    }

    #[test]
    fn a_large_state_is_cut_into_pieces() {
        let large = with_external_ca((0..3 * CHUNK).map(|byte| byte as u8).collect());
        let bytes = sealed(&large, 1);
        let backup = open(bytes.as_slice(), &KeptKey::new([1; 32])).unwrap();
        assert!(backup.state == large && backup.shown.is_some_and(|shown| shown.key == "KEY"));
    }

    #[test]
    fn every_changed_bit_and_every_cut_is_noticed() {
        let (bytes, key) = (sealed(&state(), 1), KeptKey::new([1; 32]));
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
