//! Temporary files for archives and downloads.

use std::fs::File;
use std::path::Path;

use super::error::{Error, Result};

/// Creates an anonymous temporary file in `dir`, which is deleted when its last descriptor is closed.
pub fn spool(dir: &Path) -> Result<File> {
    tempfile::tempfile_in(dir).map_err(Error::file("create a temporary file in", dir))
}
