//! The files of a backup target.

pub(crate) mod confined;
pub(crate) mod directory;
mod lifecycle;
pub(crate) mod prefix;
pub(crate) mod s3;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::{Error, ErrorKind};

/// The most that one call reads or writes. Only the listing of a directory with millions of files comes close.
pub const MAX_FILE_BYTES: u64 = 128 << 20;

/// The most files in a listing.
pub(crate) const MAX_ENTRIES: usize = 1_000_000;

const MAX_NAME_BYTES: usize = 700;

/// A file in a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct Entry {
    /// The full name, as [`Store::read`] takes it.
    pub name: String,
    pub size: u64,
}

/// A store of any type.
pub type SharedStore = Arc<dyn Store>;

/// A set of immutable files. A name consists of parts separated by `/`, none of which is empty or starts with a dot.
#[tonic::async_trait]
pub trait Store: Send + Sync {
    /// Lists the files at any depth below `directory`, in any order. `""` is the root. A missing directory is empty.
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error>;

    /// Reads a file or a part of it. The result is shorter than `range` if the file ends first.
    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error>;

    /// Creates a file atomically and durably. Succeeds if it exists with the same content, and fails with
    /// [`ErrorKind::Exists`] if it has other content.
    async fn write(&self, name: &str, data: Bytes) -> Result<(), Error>;

    /// Deletes a file, if it exists.
    async fn delete(&self, name: &str) -> Result<(), Error>;
}

pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    let is_valid = name.len() <= MAX_NAME_BYTES
        && !name.contains(|c: char| c.is_control() || c == '\\')
        && name.split('/').all(|part| !part.is_empty() && !part.starts_with('.'));
    if is_valid { Ok(()) } else { Err(Error::invalid(format!("{name:?} is not a valid name in a backup target"))) }
}

pub(crate) fn check_directory(name: &str) -> Result<(), Error> {
    if name.is_empty() { Ok(()) } else { check_name(name) }
}

pub(crate) fn check_size(name: &str, size: u64) -> Result<(), Error> {
    if size > MAX_FILE_BYTES {
        return Err(Error::invalid(format!("{name} exceeds the limit of {} MiB", MAX_FILE_BYTES >> 20)));
    }
    Ok(())
}

pub(crate) fn check_count(entries: usize) -> Result<(), Error> {
    if entries > MAX_ENTRIES {
        return Err(Error::invalid(format!("a directory of the backup target has more than {MAX_ENTRIES} files")));
    }
    Ok(())
}

/// Joins two names, each of which may be empty.
pub(crate) fn join(directory: &str, name: &str) -> String {
    let separator = if directory.is_empty() || name.is_empty() { "" } else { "/" };
    format!("{directory}{separator}{name}")
}

/// Reverses [`join`] for a name below `directory`.
pub(crate) fn relative<'a>(directory: &str, name: &'a str) -> Option<&'a str> {
    if directory.is_empty() { Some(name) } else { name.strip_prefix(directory)?.strip_prefix('/') }
}

/// Decides the outcome of writing `data` to a file that exists already.
async fn compare_existing(store: &dyn Store, name: &str, data: &Bytes) -> Result<(), Error> {
    if store.read(name, Some(0..data.len() as u64 + 1)).await? == *data {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Exists, format!("{name} exists already in the backup target")))
}

/// Runs work that blocks, or that hashes a whole file, outside the runtime's threads.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(Error::failed)
}

/// Returns the text of the first element `name` in an XML document.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    xml.split_once(&format!("<{name}>"))?.1.split('<').next()
}
