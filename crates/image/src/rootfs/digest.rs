//! Hashes the files below a directory of the merged view.

use std::fs::File;
use std::io::{self, BufRead, BufReader};

use oci::{Digest, Hasher};
use rustix::fs::{FileType, Mode, OFlags};

use super::MergedRoot;
use super::copy::DEPTH_LIMIT;
use super::merged::{Leaf, MergedDir, MergedEntry};
use crate::error::{Error, Result};

impl MergedRoot {
    /// Hashes the paths and contents of the files and symlinks below `path`. Returns `None` if there are none.
    /// Directories, owners, modes and times do not count, so a rebuild from the same source has the same digest.
    ///
    /// # Errors
    /// Returns [`Error::Rootfs`] if the tree is too deep, or [`Error::Io`].
    pub fn digest_of_files(&self, path: &str) -> Result<Option<Digest>> {
        let directory = match self.resolve(path) {
            Ok(MergedEntry::Dir(directory)) => directory,
            Ok(MergedEntry::Leaf(_)) | Err(Error::NotFoundInRootfs { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };

        let mut hasher = Hasher::new();
        hash_directory(&directory, path, &mut Vec::new(), &mut hasher)?;
        Ok((hasher.size() > 0).then(|| hasher.finish()))
    }
}

/// Adds the files of `directory`, which is at the path `at` below `root`.
fn hash_directory(directory: &MergedDir, root: &str, at: &mut Vec<Vec<u8>>, hasher: &mut Hasher) -> Result<()> {
    if at.len() > DEPTH_LIMIT {
        let reason = format!("the tree is deeper than {DEPTH_LIMIT} directories");
        return Err(Error::Rootfs { path: root.to_owned(), reason });
    }

    for name in directory.names(root)? {
        let Some(entry) = directory.lookup(&name, root)? else { continue };
        at.push(name);
        match entry {
            MergedEntry::Dir(child) => hash_directory(&child, root, at, hasher)?,
            MergedEntry::Leaf(leaf) => {
                let content = hash_content(&leaf).map_err(|error| Error::io("read the files in", root, error))?;
                hasher.update(&at.join(&b'/'));
                hasher.update(format!("\0{content}").as_bytes());
            }
        }
        at.pop();
    }
    Ok(())
}

fn hash_content(leaf: &Leaf) -> io::Result<Digest> {
    let mut hasher = Hasher::new();
    match FileType::from_raw_mode(leaf.stat.st_mode) {
        FileType::Symlink => {
            hasher.update(rustix::fs::readlinkat(leaf.dir.as_ref(), &leaf.name, Vec::new())?.as_bytes())
        }
        FileType::RegularFile => {
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let file = rustix::fs::openat(leaf.dir.as_ref(), &leaf.name, flags, Mode::empty())?;
            let mut reader = BufReader::with_capacity(64 << 10, File::from(file));
            while let chunk @ [_, ..] = reader.fill_buf()? {
                hasher.update(chunk);
                let length = chunk.len();
                reader.consume(length);
            }
        }
        _ => {}
    }
    Ok(hasher.finish())
}
