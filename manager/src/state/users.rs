//! The users of the cluster, and the CA that issues their certificates.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use model::{ApiUser, SecretData, Timestamp};

/// The CA for users and for the `tcp://` listeners that they connect to. Nodes never trust it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserCa {
    /// The root certificate (PEM).
    pub certificate: String,
    /// The private key (PEM).
    pub key: SecretData,
    /// The hosts in the users' bundles. Every manager includes them in its server certificate.
    pub server_names: BTreeSet<String>,
}

/// The users that have not been revoked.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Users {
    /// The CA, which is created together with the first user.
    pub ca: Option<Arc<UserCa>>,
    pub by_name: OrdMap<String, Arc<ApiUser>>,
}

/// The reason why a user's certificate grants no access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UserRejection {
    #[error("the certificate was revoked: ask an admin for a new one")]
    Revoked,
    #[error("the certificate has expired: ask an admin for a new one")]
    Expired,
    #[error("the user's role or stacks have changed: connect again")]
    Changed,
    #[error(
        "this node cannot check the certificate, because it is not a manager in contact with the leader: try another manager"
    )]
    Unconfirmed,
}

impl Users {
    /// Returns the user `name` if `certificate` (PEM) is exactly one that was issued to it. A signature by the CA
    /// is not enough: it may be from an earlier user with that name, or from a former manager that kept the CA's key.
    ///
    /// # Errors
    /// Returns [`UserRejection::Revoked`] or [`UserRejection::Expired`].
    pub fn authenticate(&self, name: &str, certificate: &str, now: Timestamp) -> Result<&Arc<ApiUser>, UserRejection> {
        let user = self.by_name.get(name).ok_or(UserRejection::Revoked)?;
        let expires_at = user.expiry_of(certificate).ok_or(UserRejection::Revoked)?;
        if now >= expires_at { Err(UserRejection::Expired) } else { Ok(user) }
    }
}
