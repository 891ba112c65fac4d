//! The owner of a daemon that runs without root (ADR 126).

use serde::{Deserialize, Serialize};

/// The host's IDs of the user who runs a rootless daemon. In the daemon's user namespace, both are 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rootless {
    pub uid: u32,
    pub gid: u32,
}
