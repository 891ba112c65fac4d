//! The operations that need Linux or the daemon's code, and their replacements in the client-only build.
//!
//! The feature selects the implementation, not the target, so that tests on Linux run the code for macOS.

#[cfg(not(feature = "daemon"))]
mod client_only;
#[cfg(feature = "daemon")]
mod node;

#[cfg(not(feature = "daemon"))]
pub use client_only::*;
#[cfg(feature = "daemon")]
pub use node::*;
