//! `orca buildx version`.

use crate::error::Result;
use crate::output::format;

/// Prints the version of this binary, which has no separate build plugin.
pub fn version() -> Result<()> {
    format::write(&format!("orca {}\n", env!("CARGO_PKG_VERSION")))
}
