//! Nodes: their roles and settings, and what they report to the managers.

mod condition;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    AddressClaim, IpSubnet, Meta, MoveReport, NodeId, ServiceId, StandaloneEndpoint, VolumeMove, WireGuardEndpoint,
    string_enum,
};
pub use condition::*;

/// A cluster node in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    pub id: NodeId,
    pub meta: Meta,
    /// The properties that the node reports.
    pub description: NodeDescription,
    /// The liveness of the node's agent.
    pub state: NodeState,
    /// The user-configurable settings.
    pub spec: NodeSpec,
    /// The public key that identifies the node. Empty if the node has not joined or has left.
    pub key: Vec<u8>,
    /// The node's Raft identity, if it is a manager.
    pub manager: Option<RaftMember>,
    /// The address at which other nodes reach this node.
    pub address: String,
    /// A second public key with only worker privileges, which the agent uses while the node's manager is locked. Empty
    /// if there is none.
    pub agent_key: Vec<u8>,
    /// The state version at which the node went down, until it has applied current assignments again. Its proxy, load
    /// balancers and DNS records may use outdated addresses meanwhile.
    pub stale_since: Option<u64>,
    /// Whether the node is down, and disappeared while the cluster had no leader to notify of a shutdown.
    pub lost_in_outage: bool,
    /// The replicas of removed services whose anonymous volumes are still on the node.
    pub removed_replicas: BTreeSet<RemovedReplica>,
}

/// A replica that gets its anonymous volumes back if its stack deploys the service again.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemovedReplica {
    /// The ID under which the node keeps the volumes.
    pub service: ServiceId,
    pub stack: String,
    /// The name of the service.
    pub name: String,
    pub slot: u32,
}

/// The properties that a node reports to the managers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeDescription {
    pub hostname: String,
    /// The CPU architecture: `x86_64` or `aarch64`.
    pub architecture: String,
    /// The operating system, always `linux`.
    pub os: String,
    /// The Orca version.
    pub engine_version: String,
    /// The CPU capacity in billionths of a CPU.
    pub nano_cpus: u64,
    /// The total memory in bytes.
    pub memory: u64,
    /// The problems that the node observes. [`Node::conditions`] returns those that count against it.
    pub conditions: crate::NodeConditions,
    /// The nodes that cause the condition `PeerUnreachable`.
    pub unreachable_peers: BTreeSet<NodeId>,
    /// The hostname and address of the machine that causes the condition `Cloned`.
    pub rejected_clone: String,
    /// The cause of the condition `AssignmentsFailed`.
    pub assignment_error: String,
    /// A random number that the machine keeps until it reboots. It distinguishes a node from a copy of its disk.
    pub boot_id: u64,
    /// The node's WireGuard endpoint, if it has one.
    pub mesh: Option<WireGuardEndpoint>,
    /// The labels configured on the node's daemon (`engine.labels`).
    pub labels: BTreeMap<String, String>,
    /// The generic resources that the node advertises, as a count per kind.
    pub generic: BTreeMap<String, u64>,
    /// The SHA-256 digest of the CA certificate that issued the node's certificate. Empty if the node has no
    /// certificate.
    pub authority: Vec<u8>,
    /// The qualified names of the node's CDI devices, such as `nvidia.com/gpu=0`.
    pub devices: BTreeSet<String>,
    /// The previews that have volumes on the node.
    pub previews: BTreeSet<String>,
    /// The volume plugins that respond on the node.
    pub volume_plugins: BTreeSet<String>,
    /// The volume plugins that do not respond, although containers have mounted their volumes.
    pub missing_volume_plugins: BTreeSet<String>,
    /// Named volumes whose data is stored only on this node.
    pub volumes: BTreeSet<String>,
    /// The IDs of those volumes that a service task has started on.
    pub volume_ids: BTreeMap<String, crate::VolumeId>,
    /// The services whose slots have anonymous volumes on the node.
    pub anonymous_volume_owners: BTreeSet<ServiceId>,
    /// The volumes that the node has given up in a move and has not used since, each with the target of that move.
    pub handovers: BTreeMap<String, NodeId>,
    /// The volumes whose files a restore or an import has replaced since the daemon started, each with the node's time.
    pub replaced_volumes: BTreeMap<String, crate::Timestamp>,
    /// The backup policies of a swarm member's Compose projects, which the swarm's managers do not store.
    pub project_backups: Vec<crate::ProjectBackup>,
    /// The volumes that the containers of Compose projects write to, sorted.
    pub project_mounts: Vec<crate::ProjectMount>,
    /// The services that cannot publish a port on the node, each with the reason.
    pub port_conflicts: BTreeMap<crate::ServiceId, String>,
    pub proxy: ProxyStatus,
    /// The node's progress in the volume moves that it works on.
    pub move_reports: Vec<crate::MoveReport>,
    /// The state of the standby copies that the node holds. The managers store it with the standbys, not with the node.
    pub standby_reports: Vec<crate::StandbyReport>,
    /// Whether the daemon is exiting on purpose, as for a restart or an upgrade. That rules out an automatic failover.
    /// The source of a standby sets it, and waits briefly for a barrier, before its session or its manager stops.
    pub is_exiting: bool,
    /// Subnets that are in use on the node and that the managers do not control. Each maps to a description of its
    /// owner, such as `device eth0` or `network front`.
    pub subnets: BTreeMap<IpSubnet, String>,
    /// The node's standalone containers on cluster networks, sorted.
    pub attached: Vec<StandaloneEndpoint>,
    /// How many standalone containers use an address in each cluster network, or wait for one. Unlike `attached`, this
    /// includes those that are still starting.
    pub address_demand: BTreeMap<crate::NetworkId, u32>,
    /// Digest prefixes of the images most recently tagged on the node by a build, load or pull. Images pulled for tasks
    /// are excluded.
    pub images: BTreeSet<String>,
    /// The node's own address claims, plus its responses to other nodes that claim an address in this node's blocks.
    pub claims: Vec<AddressClaim>,
}

impl NodeDescription {
    /// Returns whether the node reports having the image `name`, which must include a digest.
    pub fn has_image(&self, name: &str) -> bool {
        let digest = name.rsplit_once("@sha256:").and_then(|(_, hex)| hex.get(..12));
        digest.is_some_and(|digest| self.images.contains(digest))
    }

    /// Finds the first of `subnets` that overlaps a subnet in use on the node. Returns that subnet, the node's subnet
    /// and a description of the latter's owner.
    pub fn overlap<'a>(&'a self, subnets: &'a [IpSubnet]) -> Option<(IpSubnet, IpSubnet, &'a str)> {
        let holder = |subnet: &IpSubnet| {
            let (other, holder) = self.subnets.iter().find(|(other, _)| other.overlaps(subnet))?;
            Some((*subnet, *other, holder.as_str()))
        };
        subnets.iter().find_map(holder)
    }
}

/// The liveness of a node, as seen by the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// The agent has not connected yet, or not since the current leader was elected.
    #[default]
    Unknown,
    /// The agent has an active session.
    Ready,
    /// The agent missed its heartbeat deadline.
    Down,
}

impl Node {
    /// The node label that reserves a node if it is `true`. As a label, it survives an update by Docker's clients.
    pub const RESERVED_LABEL: &str = "io.orca.reserved";

    /// Returns whether the node gets only the services that select it.
    pub fn is_reserved(&self) -> bool {
        self.spec.labels.get(Self::RESERVED_LABEL).is_some_and(|value| value == "true")
    }

    /// The node label that makes a worker terminate TLS if its value is `true`.
    pub const TERMINATE_TLS_LABEL: &str = "io.orca.terminate-tls";

    /// Creates a node with the default spec and no keys, address or Raft identity.
    pub fn new(id: NodeId, meta: Meta, description: NodeDescription, state: NodeState) -> Self {
        let spec = NodeSpec::default();
        let key = Vec::new();
        let manager = None;
        let address = String::new();
        Self {
            id,
            meta,
            description,
            state,
            spec,
            key,
            manager,
            address,
            agent_key: Vec::new(),
            stale_since: None,
            lost_in_outage: false,
            removed_replicas: BTreeSet::new(),
        }
    }

    /// Returns whether this member of a swarm gets the private keys of routes. Only an admin can change that.
    pub fn terminates_tls(&self) -> bool {
        self.spec.role == crate::NodeRole::Manager
            || self.spec.labels.get(Self::TERMINATE_TLS_LABEL).is_some_and(|value| value == "true")
    }

    /// Returns whether the node's agent has ever opened a session.
    pub fn has_connected(&self) -> bool {
        self.state == NodeState::Ready || self.description != NodeDescription::default()
    }

    /// Returns the node's display name: its hostname, or its id if it has not reported a hostname yet.
    pub fn name(&self) -> String {
        match self.description.hostname.as_str() {
            "" => self.id.to_string(),
            name => name.to_owned(),
        }
    }
}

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

/// The host's IDs of the user who runs a rootless daemon. In the daemon's user namespace, both are 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rootless {
    pub uid: u32,
    pub gid: u32,
}

/// The state of a node's proxy. The default value means that the proxy works or is not needed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProxyStatus {
    /// Why the proxy is not running or not listening on one of its ports, or empty.
    pub error: String,
    /// For each service that gets protected paths from a project or the swarm, a phrase that follows the node's name.
    pub warnings: std::collections::BTreeMap<crate::ServiceId, String>,
    /// The hosts of the routes of the node's projects. A deployer needs a grant to take one.
    pub project_hosts: std::collections::BTreeSet<String>,
}

impl Node {
    /// Returns the volume plugins that are in use and do not respond, if the node is ready.
    pub fn missing_volume_plugins(&self) -> impl Iterator<Item = &str> {
        let is_ready = self.state == NodeState::Ready;
        self.description.missing_volume_plugins.iter().filter(move |_| is_ready).map(String::as_str)
    }
}

impl VolumeMove {
    /// Returns what `node` has reported about the current step, if it is the [`actor`](Self::actor).
    pub fn report_of<'a>(&self, node: &'a Node) -> Option<&'a MoveReport> {
        let mut reports = node.description.move_reports.iter().filter(|_| self.actor() == Some(node.id));
        reports.find(|report| (report.id, report.step) == (self.id, self.step))
    }
}
