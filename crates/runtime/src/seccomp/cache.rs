//! A direct-mapped cache in a directory, which processes share without locks.
//!
//! The hash of a key selects one of a fixed number of files, so nothing needs to be evicted. A file holds the whole key
//! before the value, so a colliding profile cannot give its filter to another container.

use std::hash::{DefaultHasher, Hasher};
use std::path::Path;
use std::{fs, io};

use sys::fs::{AtomicFile, Durability};

const SLOTS: u64 = 64;

/// The default profile and its filter need about 15 KB.
const ENTRY_BYTES_MAX: usize = 128 << 10;

/// Returns the cached value of `key`, or computes it and tries to store it.
///
/// # Errors
/// Returns only the error of `compute`.
pub fn get_or_insert(
    directory: &Path,
    key: &[u8],
    compute: impl FnOnce() -> io::Result<Vec<u8>>,
) -> io::Result<Vec<u8>> {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    let path = directory.join((hasher.finish() % SLOTS).to_string());
    let mut entry = [&key.len().to_ne_bytes(), key].concat();
    if let Some(value) = fs::read(&path).unwrap_or_default().strip_prefix(entry.as_slice()) {
        return Ok(value.to_vec());
    }

    let value = compute()?;
    entry.extend(&value);
    if entry.len() <= ENTRY_BYTES_MAX {
        let _ =
            AtomicFile::create_concurrent(&path, 0o666, Durability::Unsynced).and_then(|file| file.commit_with(&entry));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colliding_keys_get_their_own_values_and_are_computed_once() {
        let directory = tempfile::tempdir().unwrap();
        // Each key is a prefix of the earlier ones.
        for length in (0..=u8::MAX).rev() {
            let key = vec![b'k'; length.into()];
            assert_eq!(get_or_insert(directory.path(), &key, || Ok(vec![length])).unwrap(), [length]);
            assert_eq!(get_or_insert(directory.path(), &key, || panic!("not cached")).unwrap(), [length]);
        }
        assert!(fs::read_dir(directory.path()).unwrap().count() as u64 <= SLOTS);
    }

    #[test]
    fn missing_directory_is_not_an_error() {
        assert_eq!(get_or_insert(Path::new("/nonexistent/cache"), b"key", || Ok(vec![1])).unwrap(), [1]);
    }
}
