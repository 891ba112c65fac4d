//! The history that managers keep: audit log events and stack releases.

use std::collections::BTreeMap;

use crate::model::{NetworkSpec, ServiceSpec, Timestamp};

/// An audit log entry that records a change or event in the cluster.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AuditEvent {
    /// The state version that the change produced.
    pub version: u64,
    pub at: Timestamp,
    /// The user who made the change: `root@host1` over the daemon's socket, or the name in a client certificate. Empty
    /// if the managers made it.
    pub actor: String,
    /// The object type: `service`, `node`, `secret`, `config`, `network`, `task`, `user` or `cluster`. A node's own
    /// log also has `container`, `image` and other local objects.
    pub kind: String,
    /// The action: `create`, `update` or `remove`. For tasks: `start`, `stop` or `restart`.
    pub action: String,
    /// The object's id.
    pub id: String,
    /// The object's name.
    pub name: String,
    /// Details of the change: Docker's event attributes (`image.old`, `image.new`), and the changed keys under
    /// `changed`. Never contains secrets.
    pub attributes: BTreeMap<String, String>,
    /// The stack that the object belonged to.
    pub stack: Option<String>,
}

/// One deployed revision of a stack.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Release {
    /// The stack's name.
    pub stack: String,
    /// The release number, starting at 1.
    pub number: u64,
    pub at: Timestamp,
    /// The user who deployed the release, in the format of [`AuditEvent::actor`].
    pub actor: String,
    /// The number of the earlier release that this one restores, or 0 if it is not a rollback.
    pub rollback_of: u64,
    /// All services of the stack, with their config references resolved.
    pub services: Vec<ServiceSpec>,
    pub networks: Vec<NetworkSpec>,
    /// The keys of services whose replica count is managed by scaling, not by the stack file.
    pub keep_replicas: Vec<String>,
    /// Whether all services have served this release. For the current release, it is recorded before the next change.
    pub converged: bool,
}

impl Release {
    /// Returns whether both releases define the same stack, ignoring the replica counts of services in
    /// `other.keep_replicas` and of autoscaled services.
    pub fn is_equivalent_to(&self, other: &Self) -> bool {
        let is_same = |(one, two): (&ServiceSpec, &ServiceSpec)| {
            let keeps_count = two.autoscale.is_some() || other.keep_replicas.iter().any(|key| key == two.key());
            let is_scaled = one.mode.as_str() == two.mode.as_str() && keeps_count;
            one == two || is_scaled && ServiceSpec { mode: two.mode, ..one.clone() } == *two
        };
        let are_same = self.services.len() == other.services.len() && self.networks == other.networks;
        are_same && self.services.iter().zip(&other.services).all(is_same)
    }
}
