//! Spare disk space for the catalog. Removing an image writes the catalog before it frees anything, and must work on a
//! full disk.
//!
//! The spare file is overwritten rather than deleted, because whatever has filled the disk would take its blocks.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FallocateFlags, RenameFlags};

fn spare_path(catalog: &Path) -> PathBuf {
    catalog.with_extension("spare")
}

/// Allocates space for a catalog of `bytes` bytes.
pub(super) fn reserve(catalog: &Path, bytes: u64) -> io::Result<()> {
    let file = File::options().write(true).create(true).truncate(false).open(spare_path(catalog))?;
    Ok(rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes)?)
}

/// Replaces the catalog atomically, using the reserved space. The old catalog becomes the spare file, so the caller
/// must sync the directory before the next call.
pub(super) fn replace(catalog: &Path, content: &[u8]) -> io::Result<()> {
    let spare = spare_path(catalog);
    let mut file = File::options().write(true).open(&spare)?;
    file.write_all(content)?;
    file.set_len(content.len() as u64)?;
    file.sync_all()?;

    Ok(rustix::fs::renameat_with(CWD, &spare, CWD, catalog, RenameFlags::EXCHANGE)?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn one_reservation_serves_repeated_replacements() {
        let dir = tempfile::tempdir().unwrap();
        let catalog = dir.path().join("index.json");
        fs::write(&catalog, "a b c").unwrap();
        reserve(&catalog, 5).unwrap();

        for content in ["b c", "c"] {
            replace(&catalog, content.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&catalog).unwrap(), content);
        }
    }
}
