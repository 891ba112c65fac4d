//! Support for `--cidfile`.

use std::path::PathBuf;

use crate::error::{Error, Result};

/// The file that `--cidfile` names. The file is created before the container is, and is removed on drop if no container
/// ID was written to it.
#[derive(Debug)]
pub struct Cidfile {
    path: PathBuf,
    written: bool,
}

impl Cidfile {
    /// Creates the file, which must not exist yet.
    pub fn create(path: PathBuf) -> Result<Self> {
        let file = std::fs::OpenOptions::new().write(true).create_new(true).open(&path);
        file.map_err(|source| Error::File { action: "create", path: path.clone(), source })?;
        Ok(Self { path, written: false })
    }

    /// Writes the container ID to the file.
    pub fn write(&mut self, id: &str) -> Result<()> {
        let written = std::fs::write(&self.path, id);
        written.map_err(|source| Error::File { action: "write", path: self.path.clone(), source })?;
        self.written = true;
        Ok(())
    }
}

impl Drop for Cidfile {
    fn drop(&mut self) {
        if !self.written {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
