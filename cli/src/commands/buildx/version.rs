//! `orca buildx version`.

use crate::error::Result;
use crate::output::format;

/// The release of buildx whose flags Orca has. Docker's GitHub actions choose their flags by the first version printed.
pub const BUILDX_VERSION: &str = "v0.20.0";

/// Prints the version of this binary, which has no separate build plugin.
pub fn version() -> Result<()> {
    format::write(&format!("orca {BUILDX_VERSION}+orca.{}\n", env!("CARGO_PKG_VERSION")))
}
