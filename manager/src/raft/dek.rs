//! The file that holds the data encryption key (DEK) for the Raft directory. It is text, with one `name value` pair per
//! line.
//!
//! ```text
//! orca-raft-key 1
//! kind plain
//! cluster 0000000000000000000000001
//! key 64 hex digits
//! ```
//!
//! With `kind plain`, the key is unencrypted and protected only by the file mode 0600. Locking a manager changes the
//! kind to `wrapped` and encrypts the key with the unlock key. No other record is rewritten.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::{fs, io};

use model::{ClusterId, UnlockKey};
use ring::rand::{SecureRandom, SystemRandom};
use sys::fs::{AtomicFile, Durability};

use super::encryption::{ClusterCipher, KEY_LEN, RecordAad};
use crate::error::Error;
use crate::state::DecryptError;
use crate::state::codec::CodecError;

/// Name of the key file in the Raft directory.
pub const FILE: &str = "key";
/// The first line, up to the version.
const HEADER: &str = "orca-raft-key ";
/// The version of the key file format.
pub const FORMAT: u32 = 1;

/// The key that encrypts a manager's Raft log and snapshots.
pub struct RaftKey {
    /// The cluster that the key belongs to.
    pub cluster: ClusterId,
    secret: [u8; KEY_LEN],
}

/// The parsed contents of the key file.
struct KeyFile {
    cluster: ClusterId,
    is_wrapped: bool,
    /// The key, which is encrypted if `is_wrapped` is set.
    bytes: Vec<u8>,
}

impl RaftKey {
    /// Loads the key from `dir`. A wrapped key requires the unlock key. If there is neither a key nor a log, creates a
    /// new key for the cluster ID in `joins`, or for a new cluster if `joins` is `None`.
    pub fn load_or_create(
        dir: &Path,
        has_log: bool,
        joins: Option<ClusterId>,
        unlock: Option<&UnlockKey>,
    ) -> Result<Self, Error> {
        let path = dir.join(FILE);
        match read(&path)? {
            Some(content) => Self::from_key_file(content, unlock, &path),
            None if !has_log => Self::create(&path, joins),
            None => Err(Error::Key {
                path,
                reason: "it is missing, and the raft log cannot be read without it; restore it from a backup".into(),
            }),
        }
    }

    /// Returns the ID of the cluster whose key is in `dir`, if any.
    pub fn cluster_in(dir: &Path) -> Result<Option<ClusterId>, Error> {
        Ok(read(&dir.join(FILE))?.map(|content| content.cluster))
    }

    /// Returns whether the key in `dir` needs the unlock key.
    pub fn is_wrapped_in(dir: &Path) -> Result<bool, Error> {
        Ok(read(&dir.join(FILE))?.is_some_and(|content| content.is_wrapped))
    }

    /// Returns the raw key bytes.
    pub fn secret(&self) -> &[u8] {
        &self.secret
    }

    /// Returns a cipher that uses this key.
    pub fn cipher(&self) -> Result<ClusterCipher, DecryptError> {
        ClusterCipher::new(&self.secret, self.cluster)
    }

    /// Rewrites the key file. The key is wrapped with `lock` if one is given, and stored unencrypted otherwise.
    pub fn save(&self, dir: &Path, lock: Option<&UnlockKey>) -> Result<(), Error> {
        let path = dir.join(FILE);
        let failed = |flaw: DecryptError| Error::Key { path: path.clone(), reason: flaw.to_string() };
        let text = match lock {
            None => self.file_text("plain", &self.secret),
            Some(lock) => {
                let cipher = ClusterCipher::new(lock.reveal(), self.cluster).map_err(failed)?;
                self.file_text("wrapped", &cipher.encrypt(RecordAad::WrappedKey, &self.secret).map_err(failed)?)
            }
        };
        write_durably(&path, text.as_bytes()).map_err(|source| Error::file("write", &path, source))
    }

    fn create(path: &Path, joins: Option<ClusterId>) -> Result<Self, Error> {
        let random = SystemRandom::new();
        let mut cluster = [0; 16];
        let mut secret = [0; KEY_LEN];
        random.fill(&mut cluster).and_then(|()| random.fill(&mut secret)).map_err(|_| Error::Random)?;
        let cluster = joins.unwrap_or(ClusterId::from_random(u128::from_le_bytes(cluster)));
        let key = Self { cluster, secret };
        let text = key.file_text("plain", &key.secret);
        write_durably(path, text.as_bytes()).map_err(|source| Error::file("write", path, source))?;
        Ok(key)
    }

    fn from_key_file(content: KeyFile, unlock: Option<&UnlockKey>, path: &Path) -> Result<Self, Error> {
        let KeyFile { cluster, is_wrapped, bytes } = content;
        let plain = match (is_wrapped, unlock) {
            (false, _) => bytes,
            (true, None) => return Err(Error::Locked),
            (true, Some(unlock)) => {
                let cipher = ClusterCipher::new(unlock.reveal(), cluster);
                match cipher.and_then(|cipher| cipher.decrypt(RecordAad::WrappedKey, &bytes)) {
                    Err(flaw) if flaw.is_unreadable() => return Err(unreadable(path, flaw.into())),
                    decrypted => decrypted.map_err(|_| Error::WrongKey)?,
                }
            }
        };

        let secret = plain.as_slice().try_into().map_err(|_| Error::Key {
            path: path.into(),
            reason: "its key is not 64 hex digits; restore it from a backup".into(),
        })?;
        Ok(Self { cluster, secret })
    }

    fn file_text(&self, kind: &str, bytes: &[u8]) -> String {
        let hex = hex::encode(bytes);
        format!("{HEADER}{FORMAT}\nkind {kind}\ncluster {}\nkey {hex}\n", self.cluster)
    }
}

fn read(path: &Path) -> Result<Option<KeyFile>, Error> {
    let failed = |source| Error::file("read", path, source);
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
    };

    let unusable = |reason| Error::Key { path: path.into(), reason };
    let mode = fs::metadata(path).map_err(failed)?.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(unusable(format!("its mode is {mode:o}, so other users can read it; run chmod 600 on it")));
    }
    if let Some(what) = unknown_content(&text) {
        return Err(unreadable(path, CodecError::UnknownField { what }));
    }
    parse(&text).map(Some).map_err(unusable)
}

fn unreadable(path: &Path, reason: CodecError) -> Error {
    Error::Unreadable { path: path.parent().unwrap_or(path).into(), reason }
}

/// Describes what only another release can have written into a key file.
fn unknown_content(text: &str) -> Option<String> {
    // An incomplete line is a sign of damage.
    let mut lines = text.split_inclusive('\n').map_while(|line| line.strip_suffix('\n'));
    let version: u32 = lines.next()?.strip_prefix(HEADER)?.parse().ok()?;
    if version > FORMAT {
        return Some(format!("a key file of format {version}"));
    }

    let kind = lines.next()?.strip_prefix("kind ")?;
    (!["plain", "wrapped"].contains(&kind)).then(|| format!("a key of the kind {kind:?}"))
}

fn parse(text: &str) -> Result<KeyFile, String> {
    let mut lines = text.lines();
    let first = format!("{HEADER}{FORMAT}");
    if lines.next() != Some(&first) {
        return Err(format!("its first line is not {first:?}; restore it from a backup"));
    }

    let mut field = |name: &str| {
        let line = lines.next().unwrap_or_default();
        let value = line.strip_prefix(name).and_then(|rest| rest.strip_prefix(' '));
        value.ok_or_else(|| format!("its {name:?} line is missing or out of order; restore it from a backup"))
    };

    let is_wrapped = field("kind")? == "wrapped";

    // A shortened wrapped key would otherwise be reported as a wrong unlock key.
    if is_wrapped && !text.ends_with('\n') {
        return Err("it is truncated; restore it from a backup".into());
    }

    let cluster = field("cluster")?.parse().map_err(|error| format!("{error}"))?;
    let bytes = parse_hex(field("key")?).filter(|bytes| is_wrapped || bytes.len() == KEY_LEN);
    let bytes = bytes.ok_or("its key is not 64 hex digits; restore it from a backup")?;
    Ok(KeyFile { cluster, is_wrapped, bytes })
}

fn parse_hex(text: &str) -> Option<Vec<u8>> {
    if text.len() > 1024 { None } else { hex::decode(text).ok() }
}

/// Atomically and durably writes a file that only its owner can read.
fn write_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    AtomicFile::create_via(path.with_extension("partial"), path, 0o600, Durability::Synced)?.commit_with(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_created_once_and_reloaded() {
        let dir = tempfile::tempdir().unwrap();
        let created = RaftKey::load_or_create(dir.path(), false, None, None).unwrap();
        let read = RaftKey::load_or_create(dir.path(), true, None, None).unwrap();
        assert_eq!((created.cluster, created.secret), (read.cluster, read.secret));
        let mode = fs::metadata(dir.path().join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn wrapped_key_requires_correct_unlock_key() {
        let dir = tempfile::tempdir().unwrap();
        let unlock = |byte| UnlockKey::new([byte; 32]);
        let created = RaftKey::load_or_create(dir.path(), false, None, None).unwrap();
        created.save(dir.path(), Some(&unlock(1))).unwrap();
        assert!(RaftKey::is_wrapped_in(dir.path()).unwrap());
        assert_eq!(RaftKey::cluster_in(dir.path()).unwrap(), Some(created.cluster));

        let hex = hex::encode(created.secret);
        assert!(!fs::read_to_string(dir.path().join(FILE)).unwrap().contains(&hex));
        let load = |key: Option<UnlockKey>| RaftKey::load_or_create(dir.path(), true, None, key.as_ref());
        assert!(matches!(load(None), Err(Error::Locked)));
        assert!(matches!(load(Some(unlock(2))), Err(Error::WrongKey)));
        assert_eq!(load(Some(unlock(1))).unwrap().secret, created.secret);

        created.save(dir.path(), None).unwrap();
        assert!(!RaftKey::is_wrapped_in(dir.path()).unwrap());
        assert_eq!(load(Some(unlock(2))).unwrap().secret, created.secret, "a plain key ignores the unlock key");
    }

    #[test]
    fn reads_golden_keys_format_1() {
        let key = RaftKey { cluster: ClusterId::from_random(9), secret: std::array::from_fn(|index| index as u8) };
        for (kind, lock) in [("plain", None), ("wrapped", Some(UnlockKey::new([1; 32])))] {
            let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("src/raft/golden/key-{kind}-1.txt"));
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("key");

            // Git does not preserve mode 0600, so copy the file.
            write_durably(&path, &fs::read(&golden).unwrap()).unwrap();
            assert_eq!(RaftKey::is_wrapped_in(dir.path()).unwrap(), lock.is_some());
            let read = RaftKey::load_or_create(dir.path(), true, None, lock.as_ref()).unwrap();
            assert_eq!((read.cluster, read.secret), (key.cluster, key.secret), "{kind}");
        }
    }

    #[test]
    fn missing_invalid_or_world_readable_key_file_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let error = || RaftKey::load_or_create(dir.path(), true, None, None).err().unwrap().to_string();
        assert!(error().contains("missing"));
        assert!(error().contains(path.to_str().unwrap()));

        write_durably(&path, b"orca-raft-key 2\n").unwrap();
        assert!(error().contains("a key file of format 2"));
        assert!(error().contains("start the release that wrote it"));
        write_durably(&path, b"orca-raft-key 1\nkind other\n").unwrap();
        assert!(error().contains("\"other\""));
        write_durably(&path, b"orca-raft-key 1\nkind pl").unwrap();
        assert!(error().contains("restore it from a backup"));

        write_durably(&path, b"orca-raft-key 1\nkind plain\ncluster 0000000000000000000000001\nkey 00\n").unwrap();
        assert!(error().contains("64 hex digits"));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(error().contains("chmod 600"));
    }
}
