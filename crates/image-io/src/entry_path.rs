//! Validates the paths of archive entries.

use std::ffi::CString;

use crate::archive::{DEPTH_LIMIT, PATH_LIMIT};
use crate::error::{Error, Result};

/// Splits an entry's path into components. Empty components and `.` are dropped, so `/etc` becomes `etc` and the root
/// has no components.
///
/// # Errors
/// Returns [`Error::InvalidEntry`] if the path contains `..` or a NUL byte, or is too long or too deep.
pub fn components(path: &[u8]) -> Result<Vec<&[u8]>> {
    if path.len() > PATH_LIMIT || path.contains(&0) {
        return Err(Error::entry(path, "the name is too long or contains a NUL byte"));
    }
    let parts = split(path)?;
    if parts.len() > DEPTH_LIMIT {
        return Err(Error::entry(path, format!("the name has more than {DEPTH_LIMIT} components")));
    }
    Ok(parts)
}

/// Like [`components`], for a path of any length and depth.
///
/// # Errors
/// Returns [`Error::InvalidEntry`] if the path contains `..`.
pub fn split(path: &[u8]) -> Result<Vec<&[u8]>> {
    let parts: Vec<&[u8]> = path.split(|&b| b == b'/').filter(|part| !matches!(*part, b"" | b".")).collect();
    if parts.contains(&&b".."[..]) {
        return Err(Error::entry(path, "the name contains \"..\""));
    }
    Ok(parts)
}

/// Converts a file name for a system call.
pub fn c_string(name: &[u8]) -> Result<CString> {
    CString::new(name).map_err(|_| Error::entry(name, "the name contains a NUL byte"))
}
