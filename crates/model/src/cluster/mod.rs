//! The cluster: its settings, its root CA, its users and its alerts.

pub mod access;
mod alert;
mod api_user;
mod audit;
mod join_token;
mod unlock_key;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{AddressPool, ClusterId, Firewall, MESH_PORT, Meta, NodeId, NodeRole, ProxyPorts, SecretData, Timestamp};
pub use alert::*;
pub use api_user::*;
pub use audit::*;
pub use join_token::*;
pub use unlock_key::*;

/// The default TCP port on which nodes connect to each other, as in Docker Swarm.
pub const CLUSTER_PORT: u16 = 2377;

/// The user-configurable settings of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSpec {
    /// The number of terminated tasks to retain per slot.
    pub task_history: u32,
    /// The time without a heartbeat after which a node is considered down.
    pub heartbeat: Duration,
    /// The validity period of node certificates.
    pub certificate_expiry: Duration,
    /// Whether services are rebalanced when a node joins or recovers.
    pub rebalance: bool,
    pub proxy_ports: ProxyPorts,
    pub edge: crate::EdgeSettings,
    pub recorded: RecordedSettings,
}

/// Swarm settings that Engine API clients set and read back, but that the managers do not act on. Zero means not set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordedSettings {
    pub labels: BTreeMap<String, String>,
    pub election_tick: u32,
    pub heartbeat_tick: u32,
    pub snapshot_interval: u64,
    pub keep_old_snapshots: u64,
    pub log_entries_for_slow_followers: u64,
    /// A counter that a client changes to request a CA rotation.
    pub force_rotate: u64,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            task_history: 5,
            heartbeat: Duration::from_secs(5),
            certificate_expiry: Duration::from_secs(90 * 24 * 3600),
            rebalance: false,
            proxy_ports: ProxyPorts::default(),
            edge: crate::EdgeSettings::default(),
            recorded: RecordedSettings::default(),
        }
    }
}

/// The cluster's root CA and join token secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootCa {
    /// The CA certificate (PEM).
    pub ca: String,
    /// The CA's private key (PEM). Empty for an external CA.
    pub ca_key: SecretData,
    /// The address of the external CA, a server that implements the CFSSL API. Empty for the built-in CA.
    pub signer: String,
    /// The secret in the worker join token.
    pub worker_secret: SecretData,
    /// The secret in the manager join token.
    pub manager_secret: SecretData,
    /// The autolock key of the managers. Empty if autolock is disabled.
    pub unlock_key: SecretData,
    /// The new CA, while a root rotation is in progress.
    pub next: Option<RootRotation>,
}

/// A root CA rotation in progress. The new CA replaces the old one once every node has a certificate from the new CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootRotation {
    /// The new CA's certificate (PEM).
    pub ca: String,
    /// The new CA's private key (PEM). Empty for an external CA.
    pub ca_key: SecretData,
    /// The new CA's certificate, cross-signed by the old CA (PEM). It lets nodes that trust the old CA verify
    /// certificates from the new one.
    pub cross: String,
    /// The address of the new CA, if it is external.
    pub signer: String,
}

impl RootCa {
    /// Returns the unlock key, or `None` if autolock is disabled.
    pub fn unlock_key(&self) -> Option<UnlockKey> {
        self.unlock_key.reveal().try_into().ok().map(UnlockKey::new)
    }

    /// Returns the PEM bundle of trusted CA certificates. During a rotation it contains both the old and the new CA.
    pub fn trust_bundle(&self) -> String {
        self.next.as_ref().map_or_else(|| self.ca.clone(), |next| format!("{}{}", self.ca, next.ca))
    }

    /// Returns the secret in the join token for `role`.
    pub fn secret(&self, role: NodeRole) -> &SecretData {
        match role {
            NodeRole::Worker => &self.worker_secret,
            NodeRole::Manager => &self.manager_secret,
        }
    }
}

/// The cluster-wide settings and state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    pub id: ClusterId,
    pub meta: Meta,
    /// The pools from which subnets are allocated.
    pub address_pools: Vec<AddressPool>,
    /// The user-configurable settings.
    pub spec: ClusterSpec,
    /// The root CA and join secrets. `None` for a standalone node that other nodes cannot join.
    pub identity: Option<RootCa>,
    /// The nodes that were removed from the cluster, each with the time by which all its certificates will have
    /// expired. Entries for lost managers are kept forever.
    pub removed: BTreeMap<NodeId, Timestamp>,
    /// The UDP port on which nodes listen for mesh traffic.
    pub data_path_port: u16,
    /// The feature level: the version of the Raft log format that all managers support. It never decreases.
    pub level: u32,
    /// The firewall rules for published ports.
    pub firewall: Firewall,
    /// The durations of leases that were granted before the heartbeat period was shortened. Each key is the time until
    /// which a node may still hold a lease of that duration.
    pub outstanding_leases: BTreeMap<Timestamp, Duration>,
    /// The time by which all certificates that were issued before the validity period was shortened will have expired.
    pub certificates_expire_by: Timestamp,
}

impl Cluster {
    /// Creates a single-node cluster that other nodes cannot join yet.
    pub fn new(id: ClusterId, meta: Meta, address_pools: Vec<AddressPool>) -> Self {
        let (spec, removed, outstanding_leases, certificates_expire_by) = Default::default();
        let identity = None;
        let data_path_port = MESH_PORT;
        let level = 0;
        let firewall = Firewall::default();

        Self {
            id,
            meta,
            address_pools,
            spec,
            identity,
            removed,
            data_path_port,
            level,
            firewall,
            outstanding_leases,
            certificates_expire_by,
        }
    }

    /// Returns the longest lease that a node may still hold at `now`.
    pub fn longest_lease(&self, now: Timestamp) -> Duration {
        let outstanding_leases =
            self.outstanding_leases.iter().filter(|(until, _)| **until > now).map(|(_, lease)| *lease);
        outstanding_leases.fold(self.spec.heartbeat, Duration::max)
    }
}
