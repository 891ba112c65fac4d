//! The users of the cluster, and the CA that issues their certificates.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::model::{ApiUser, SecretData};
use imbl::OrdMap;

/// The CA for users and for the `tcp://` listeners that they connect to. Nodes never trust it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct UserCa {
    /// The root certificate (PEM).
    pub certificate: String,
    /// The private key (PEM).
    pub key: SecretData,
    /// The hosts in the users' bundles. Every manager includes them in its server certificate.
    pub server_names: BTreeSet<String>,
}

/// The users that have not been revoked.
#[derive(Clone, Default, PartialEq)]
pub struct Users {
    /// The CA, which is created together with the first user.
    pub ca: Option<Arc<UserCa>>,
    pub by_name: OrdMap<String, Arc<ApiUser>>,
}
