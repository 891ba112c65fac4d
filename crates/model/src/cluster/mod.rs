//! Cluster membership and settings: node roles, availability, the cluster spec and the root CA.

pub mod access;
mod alert;
mod api_user;
mod audit;
mod join_token;
mod unlock_key;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::SecretData;
use crate::proxy::ProxyPorts;
pub use alert::*;
pub use api_user::*;
pub use audit::*;
pub use join_token::*;
pub use unlock_key::*;

/// The default TCP port on which nodes connect to each other, as in Docker Swarm.
pub const CLUSTER_PORT: u16 = 2377;

/// The role of a node in its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// The node runs tasks.
    #[default]
    Worker,
    /// The node runs tasks and also stores the cluster's desired state.
    Manager,
}

/// The scheduling availability of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// The node accepts new tasks.
    #[default]
    Active,
    /// The node keeps its existing tasks but accepts no new ones.
    Pause,
    /// The node's tasks are rescheduled to other nodes.
    Drain,
}

/// The error returned for a string that matches no variant of an enum.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {text:?}: expected {expected}")]
pub struct ParseEnumError {
    pub(crate) text: String,
    pub(crate) expected: &'static str,
}

macro_rules! string_enum {
    ($name:ident, $expected:literal, $($variant:ident = $word:literal),+) => {
        impl $name {
            /// Returns the name used in flags and output.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::ParseEnumError;

            fn from_str(text: &str) -> Result<Self, $crate::ParseEnumError> {
                match text {
                    $($word => Ok(Self::$variant),)+
                    _ => Err($crate::ParseEnumError { text: text.chars().take(40).collect(), expected: $expected }),
                }
            }
        }
    };
}

pub(crate) use string_enum;

string_enum!(NodeRole, "worker or manager", Worker = "worker", Manager = "manager");
string_enum!(Availability, "active, pause or drain", Active = "active", Pause = "pause", Drain = "drain");

/// The user-configurable settings of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeSpec {
    /// A name that Engine API clients set and read back. Orca identifies a node by its ID or hostname.
    pub name: String,
    pub role: NodeRole,
    pub availability: Availability,
    pub labels: BTreeMap<String, String>,
}

/// A manager's identity in the Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftMember {
    /// The manager's Raft id.
    pub raft: u64,
    /// The manager's listen address, as `HOST:PORT`.
    pub address: String,
}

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
