//! Measures and copies the files of volumes and writable layers.

use std::collections::HashSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use volume::exact::{self, Connection, MAX_PASSES, Pass, Receiver, Writers};

use crate::error::{Error, Result};

/// A copy of a directory that can be brought up to date. It continues from whatever its target contains.
pub struct TreeCopy {
    /// The object in progress reports, such as `Volume db`.
    pub title: String,
    source: PathBuf,
    receiver: Receiver,
}

impl TreeCopy {
    pub fn new(title: String, source: &Path, target: &Path) -> Result<Self> {
        // Files in the target are deleted, so an empty path in a daemon's response must not get this far.
        if !source.is_absolute() || !target.is_absolute() || source.starts_with(target) || target.starts_with(source) {
            return Err(Error::Copy {
                path: source.into(),
                reason: format!("invalid target \"{}\"", target.display()),
            });
        }

        let created = fs::DirBuilder::new().recursive(true).mode(0o755).create(target);
        created.map_err(|error| Error::file("create", target, error))?;
        Ok(Self { title, source: source.into(), receiver: Receiver::new(target.into()) })
    }

    /// Copies the changes and flushes them. If the writers are stopped, the copy is then verified to be exact.
    pub fn update(&mut self, writers: Writers) -> Result<()> {
        self.converge(writers).map_err(|reason| Error::Copy { path: self.source.clone(), reason })
    }

    fn converge(&mut self, writers: Writers) -> Result<(), String> {
        let mut previous = None;
        for number in 1..=MAX_PASSES {
            let pass = self.pass(writers)?;
            if pass.is_last(previous.replace(pass), writers) {
                break;
            }
            if number == MAX_PASSES && writers == Writers::Stopped {
                return Err("it keeps changing; stop the process on the host that writes to it".into());
            }
        }

        if let Some(warning) = self.receiver.omissions().warning().filter(|_| writers == Writers::Stopped) {
            return Err(format!("{warning}; change or delete that file"));
        }
        self.receiver.flush().map_err(|error| error.to_string())
    }

    fn pass(&mut self, writers: Writers) -> Result<Pass, String> {
        let (near, far) = UnixStream::pair().map_err(|error| error.to_string())?;
        let source = self.source.clone();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let mut connection = Connection::new(far);
                if let Err(error) = exact::send(&mut connection, &source, |_| true, writers) {
                    connection.send_error(&error.to_string());
                }
            });

            // Closing this end stops the sender after a failure.
            let mut connection = Connection::new(near);
            self.receiver.receive(&mut connection).map_err(|error| match error {
                image_io::Error::Peer(reason) => reason,
                error => error.to_string(),
            })
        })
    }
}

/// Visits `root` and the readable files below it until `is_wanted` accepts one, and returns whether it did.
fn find(root: &Path, mut is_wanted: impl FnMut(&Path, &Metadata) -> bool) -> bool {
    // The root may be a link to another disk.
    let mut pending = Vec::from_iter(root.canonicalize().ok());
    while let Some(path) = pending.pop() {
        let Ok(metadata) = path.symlink_metadata() else { continue };
        if is_wanted(&path, &metadata) {
            return true;
        }
        if metadata.is_dir() {
            pending.extend(fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()));
        }
    }
    false
}

/// Returns the space that a copy of `root` takes. Holes and further hard links take none.
pub fn allocated_bytes(root: &Path) -> u64 {
    let mut linked = HashSet::new();
    let mut total = 0;
    find(root, |_, file| {
        if file.nlink() == 1 || linked.insert((file.dev(), file.ino())) {
            total += file.blocks() * 512;
        }
        false
    });
    total
}

/// Returns whether a file in `root` has changed after the Unix time `since`.
pub fn has_changed(root: &Path, since: Duration) -> bool {
    let since = (since.as_secs().cast_signed(), i64::from(since.subsec_nanos()));
    find(root, |_, file| (file.ctime(), file.ctime_nsec()) > since)
}

/// Returns whether a writable layer works without the overlayfs features that Orca turns off.
pub fn is_plain_layer(root: &Path) -> bool {
    const XATTRS: [&str; 2] = ["trusted.overlay.metacopy", "trusted.overlay.redirect"];
    let has = |path: &Path, name: &str| rustix::fs::lgetxattr(path, name, &mut [0u8; 4096][..]).is_ok();
    root.is_dir() && !find(root, |path, _| XATTRS.into_iter().any(|name| has(path, name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn final_update_copies_late_writes_and_deletions() {
        let source = tempfile::tempdir().unwrap();
        let target = tempfile::tempdir().unwrap();
        fs::write(source.path().join("row"), "old").unwrap();
        fs::write(source.path().join("pid"), "1").unwrap();
        let mut copy = TreeCopy::new(String::new(), source.path(), target.path()).unwrap();
        copy.update(Writers::Running).unwrap();

        fs::write(source.path().join("row"), "new").unwrap();
        fs::remove_file(source.path().join("pid")).unwrap();
        copy.update(Writers::Stopped).unwrap();

        assert_eq!(fs::read_to_string(target.path().join("row")).unwrap(), "new");
        assert!(!target.path().join("pid").exists());
    }

    #[test]
    fn missing_source_is_an_error_and_deletes_nothing() {
        let target = tempfile::tempdir().unwrap();
        fs::write(target.path().join("row"), "kept").unwrap();

        let mut copy = TreeCopy::new(String::new(), Path::new("/no/such/volume"), target.path()).unwrap();
        assert!(copy.update(Writers::Stopped).is_err());
        assert!(target.path().join("row").exists());
    }
}
