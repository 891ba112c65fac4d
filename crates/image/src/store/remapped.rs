//! Copies of images with other owners, for user namespaces in which idmapped mounts are not permitted.
//!
//! A copy is one layer. It is stored in the directory of the image's top snapshot, and is deleted with it.

use std::collections::HashSet;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use image_io::xattr::read_value;
use model::shim::IdMap;
use oci::manifest::to_json;
use oci::{Digest, chain_ids};
use parking_lot::Mutex;
use rustix::fs::XattrFlags;

use super::{Image, Store};
use crate::error::{Error, Result};

const CAPABILITIES: &str = "security.capability";

impl Store {
    /// Returns a layer with the files of a prepared image, whose owners are the host IDs of `map`. The first call for
    /// an image and a mapping copies the files. Returns `None` if the image has no layers.
    ///
    /// # Errors
    /// Fails if the disk is full. No partial copy is left.
    pub fn remapped_layer(&self, image: &Image, map: &IdMap) -> Result<Option<PathBuf>> {
        // Replicas that start together wait for one copy.
        static COPYING: Mutex<()> = Mutex::new(());

        let chain = chain_ids(&image.config.rootfs.diff_ids);
        let Some(top) = chain.last() else { return Ok(None) };
        let key = Digest::sha256(&to_json("ID mapping", map)?);
        let layer = self.snapshots.path(top).join(format!("remapped-{}", key.hex()));

        let _copying = (!layer.exists()).then(|| COPYING.lock());
        if !layer.exists() {
            let _lease = self.lease(chain);
            self.copy_remapped(image, map, &layer)?;
        }
        Ok(Some(layer))
    }

    fn copy_remapped(&self, image: &Image, map: &IdMap, layer: &Path) -> Result<()> {
        let failed = |error: io::Error| Error::io("create", layer.display(), error);
        let scratch = self.scratch()?;
        let copy = scratch.path().join("fs");
        fs::create_dir(&copy).map_err(failed)?;
        let disk = File::open(&copy).map_err(failed)?;

        self.merged_root(image).copy_tree("/", &copy)?;
        remap_owners(&copy, map)?;

        rustix::fs::syncfs(&disk).map_err(|errno| failed(errno.into()))?;
        sys::fs::rename(&copy, layer).map_err(failed)
    }
}

/// Changes the owners in a tree from the container IDs of `map` to its host IDs. Other IDs stay. No other process may
/// have access to the tree.
///
/// # Errors
/// Returns [`Error::Io`], and leaves the tree partly changed.
pub fn remap_owners(root: &Path, map: &IdMap) -> Result<()> {
    let mut pending = vec![root.to_owned()];
    let mut linked = HashSet::new();
    while let Some(path) = pending.pop() {
        let failed = |error: io::Error| Error::io("change the owner of", path.display(), error);
        let file = fs::symlink_metadata(&path).map_err(failed)?;
        if file.is_dir() {
            for entry in fs::read_dir(&path).map_err(failed)? {
                pending.push(entry.map_err(failed)?.path());
            }
        } else if file.nlink() > 1 && !linked.insert(file.ino()) {
            continue;
        }
        remap_owner(&path, &file, map).map_err(failed)?;
    }
    Ok(())
}

fn remap_owner(path: &Path, file: &Metadata, map: &IdMap) -> io::Result<()> {
    let change = || lchown(path, map.uid(file.uid()), map.gid(file.gid()));
    if !file.is_file() {
        return change();
    }

    // chown(2) clears the capabilities and the setuid and setgid bits.
    let capabilities = read_value(|buffer| rustix::fs::lgetxattr(path, CAPABILITIES, buffer))?;
    change()?;
    fs::set_permissions(path, file.permissions())?;
    if let Some(value) = capabilities {
        rustix::fs::lsetxattr(path, CAPABILITIES, &value, XattrFlags::empty())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use model::shim::IdRange;

    use super::*;

    #[test]
    fn each_file_is_remapped_once_and_keeps_its_mode() {
        let tree = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let program = tree.path().join("su");
        fs::write(&program, "").unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o4755)).unwrap();
        fs::hard_link(&program, tree.path().join("again")).unwrap();
        symlink(outside.path(), tree.path().join("out")).unwrap();

        let ranges = vec![IdRange { container: 0, host: 7, count: 100 }];
        remap_owners(tree.path(), &IdMap { uids: ranges.clone(), gids: ranges }).unwrap();

        let file = fs::metadata(&program).unwrap();
        assert_eq!((file.uid(), file.gid(), file.mode() & 0o7777), (7, 7, 0o4755));
        assert_eq!(fs::metadata(outside.path()).unwrap().uid(), 0);
    }
}
