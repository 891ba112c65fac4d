//! Users: people and CI systems that authenticate with a client certificate.

use std::collections::BTreeSet;

use crate::Timestamp;
use crate::access::{Principal, ReadScope, Role};

/// A client of the `tcp://` listener, created by `orca user create`.
#[derive(Debug, Clone, PartialEq, Eq)]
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
    /// The admin who created the user, in the format of [`crate::AuditEvent::actor`]. Empty if it is not known.
    pub created_by: String,
    /// When the newest certificate expires.
    pub expires_at: Timestamp,
    /// The certificates that renewals have replaced, oldest first. Each is accepted until its overlap ends.
    pub previous: Vec<UserCertificate>,
}

/// A certificate that was issued to a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserCertificate {
    pub pem: String,
    /// When the managers stop accepting it. A renewal can make this earlier than the time in the certificate.
    pub expires_at: Timestamp,
}

impl ApiUser {
    /// Returns the identity and permissions of this user's connections.
    pub fn principal(&self) -> Principal {
        let reads_all = self.read_all || self.stacks.is_empty();
        Principal {
            name: self.name.clone(),
            role: self.role,
            stacks: if self.role == Role::Deployer { self.stacks.clone() } else { BTreeSet::new() },
            reads: if reads_all { ReadScope::All } else { ReadScope::Stacks(self.stacks.clone()) },
        }
    }

    /// Returns whether all of the user's certificates have expired at `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        now >= self.expires_at && self.previous.iter().all(|it| now >= it.expires_at)
    }

    /// Returns when `certificate` (PEM) expires, or `None` if it is not one of this user's.
    pub fn expiry_of(&self, certificate: &str) -> Option<Timestamp> {
        let previous = || self.previous.iter().find(|it| it.pem == certificate).map(|it| it.expires_at);
        (self.certificate == certificate).then_some(self.expires_at).or_else(previous)
    }
}
