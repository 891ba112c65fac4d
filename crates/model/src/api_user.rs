//! Users: people and CI systems that authenticate with a client certificate (ADR 64).

use std::collections::BTreeSet;

use crate::Timestamp;
use crate::access::Role;

/// A client of the `tcp://` listener, created by `orca user create`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiUser {
    pub name: String,
    pub role: Role,
    /// The stacks that a deployer may change. Empty for other roles.
    pub stacks: BTreeSet<String>,
    /// The only certificate that authenticates this user (PEM).
    pub certificate: String,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
}

impl ApiUser {
    /// Returns whether the user's access has ended at `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        now >= self.expires_at
    }
}
