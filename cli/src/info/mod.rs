//! `orca version`, `orca info` and `orca system df`: system-wide information about a node.

mod df;
mod node;
mod shared_size;
mod swarm;
mod version;

pub use df::{UsageArgs, usage};
pub use node::{InfoArgs, info};
pub use version::{VersionArgs, version};

/// Returns this machine's architecture under its Go name (`GOARCH`).
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
