//! Users: people and CI systems that authenticate with a client certificate.

use std::collections::BTreeSet;

use crate::model::Timestamp;
use crate::model::access::Role;

/// A client of the `tcp://` listener, created by `orca user create`.
#[derive(Clone, PartialEq, Eq)]
pub struct ApiUser {
    pub name: String,
    pub role: Role,
    /// The stacks that the user reads, and that a deployer may change. A user without stacks reads all objects.
    pub stacks: BTreeSet<String>,
    /// Whether a deployer also reads the objects outside its stacks.
    pub read_all: bool,
    /// The newest certificate of this user (PEM).
    pub certificate: String,
    pub created_at: Timestamp,
    /// When the newest certificate expires.
    pub expires_at: Timestamp,
    /// The certificates that renewals have replaced, oldest first. Each is accepted until its overlap ends.
    pub previous: Vec<UserCertificate>,
}

/// A certificate that was issued to a user.
#[derive(Clone, PartialEq, Eq)]
pub struct UserCertificate {
    pub pem: String,
    /// When the managers stop accepting it. A renewal can make this earlier than the time in the certificate.
    pub expires_at: Timestamp,
}

impl ApiUser {
    /// Returns whether all of the user's certificates have expired at `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        now >= self.expires_at && self.previous.iter().all(|it| now >= it.expires_at)
    }
}
