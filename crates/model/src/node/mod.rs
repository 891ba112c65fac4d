//! Objects of the replicated state. Each combines a spec with fields that Orca manages.

mod condition;
mod rootless;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    AddressClaim, ClusterId, ClusterSpec, ConfigId, ConfigSpec, Firewall, IpSubnet, MESH_PORT, Need, NetworkId,
    NetworkSpec, NodeId, NodeSpec, PortSpec, RaftMember, Revision, RootCa, SecretId, SecretSpec, ServiceId,
    ServiceMode, ServiceSpec, SlotKey, StandaloneEndpoint, StorageStart, Timestamp, UpdateStatus, WireGuardEndpoint,
};
pub use condition::*;
pub use rootless::Rootless;

/// Metadata common to all objects in the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Meta {
    /// The state version at which the object last changed.
    pub version: u64,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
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

/// An address range that is divided into subnets of equal size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressPool {
    pub base: IpSubnet,
    /// The prefix length of each subnet.
    pub prefix: u8,
}

/// A service in the store: its spec and the state that Orca manages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    pub id: ServiceId,
    pub meta: Meta,
    /// The target: the newest revision, with the settings that belong to the service.
    pub spec: ServiceSpec,
    /// The number of the target. A change that replaces no container amends the target, and keeps its number.
    pub spec_version: u64,
    /// The number of the stable revision, while the target has yet to succeed.
    pub stable: Option<u64>,
    /// The other revisions, for as long as `stable`, `started_on` or a task refers to them.
    pub revisions: Vec<Revision>,
    /// What the target waits for before it starts.
    pub needs: BTreeMap<ServiceId, Need>,
    /// The slots on whose exclusive storage a revision other than the stable one may have started.
    pub started_on: BTreeMap<SlotKey, StorageStart>,
    /// Whether no revision of this swarm service has succeeded yet.
    pub is_new: bool,
    /// When `spec_version` last changed. It grows even in a rollback, so only a restore can take it back.
    pub revised_at: crate::Timestamp,
    /// The oldest `spec_version` whose anonymous volumes are reused by new containers (`up --renew-anon-volumes`).
    pub volumes_since: u64,
    /// The oldest revision whose replicas have reported an anonymous volume, until one without any has succeeded. Only
    /// the nodes know which volumes an image declares. Not recorded in a Compose project.
    pub anonymous_volume_since: Option<u64>,
    /// The runs of a scheduled job.
    pub runs: crate::JobRuns,
    /// Whether the service is being removed. Orca removes dependent services first, then the service's tasks, and then
    /// the service itself.
    pub removing: bool,
    /// Whether the service has left its stack, and runs only until the stack's release has succeeded.
    pub retiring: bool,
    /// The routes and ports of its revisions that another service of the stack has now.
    pub yielded: crate::Traffic,
    /// Set while the service's routes show the maintenance page. It is not in the spec, so that deployments keep it.
    pub maintenance: Option<crate::Maintenance>,
    /// The hosts that the stack has had ever since an admin declared them, unless `spec` is that declaration. They
    /// need no grant. See [`crate::RouteState::ungranted_hosts`].
    pub inherited_hosts: BTreeSet<String>,
    /// Whether new tasks are only prepared, and wait for a user to start them.
    pub create_only: bool,
    /// The VIPs and ports allocated to the service.
    pub endpoint: Endpoint,
    /// The spec before the last change that succeeded. See [`Self::previous_spec`].
    pub previous: Option<Box<ServiceSpec>>,
    /// The spec before the latest update, if a rollback would not restore it. See [`Self::former_spec`].
    pub former: Option<Box<ServiceSpec>>,
    /// The latest `spec_version` that has got past its dependencies, or 0. Not recorded in a Compose project.
    pub started_version: u64,
    /// The status of the current or most recent rolling update.
    pub update: Option<UpdateStatus>,
    /// Whether the service is being rebalanced. Its tasks move one at a time to less loaded nodes until no move
    /// improves the balance.
    pub rebalances: bool,
    /// For a confined service, a copy of its stack's [node grant](crate::grants::Grants::nodes).
    pub granted_nodes: Vec<crate::Constraint>,
    /// Set if the leader has crashed repeatedly on this spec.
    pub quarantine: Option<crate::Quarantine>,
    pub slots: crate::SlotHistory,
    pub scaling: crate::Scaling,
}

impl Service {
    /// Creates a service at spec version 1.
    pub fn new(id: ServiceId, meta: Meta, spec: ServiceSpec, create_only: bool) -> Self {
        Self {
            id,
            meta,
            is_new: spec.is_swarm() && !spec.mode.is_job() && !spec.is_derived(),
            spec,
            spec_version: 1,
            stable: None,
            revisions: Vec::new(),
            needs: BTreeMap::new(),
            started_on: BTreeMap::new(),
            revised_at: meta.created_at,
            volumes_since: 0,
            anonymous_volume_since: None,
            runs: crate::JobRuns::default(),
            removing: false,
            retiring: false,
            yielded: crate::Traffic::default(),
            maintenance: None,
            inherited_hosts: BTreeSet::new(),
            create_only,
            endpoint: Endpoint::default(),
            previous: None,
            former: None,
            started_version: 0,
            update: None,
            rebalances: false,
            granted_nodes: Vec::new(),
            quarantine: None,
            slots: crate::SlotHistory::default(),
            scaling: crate::Scaling::default(),
        }
    }

    /// Returns whether the service's mode provides for a task in `slot`. Always true for a global service.
    pub fn has_slot(&self, slot: u32) -> bool {
        self.spec.mode.slots().is_none_or(|replicas| self.slots.contains(replicas, slot))
    }

    /// Returns whether the service should have containers: it is neither scaled to zero nor being removed.
    pub fn wants_containers(&self) -> bool {
        self.spec.mode != ServiceMode::Replicated { replicas: 0 } && !self.removing
    }
}

/// The VIPs and ports that the allocator assigned to a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// One VIP per network and address family, for the service and for each named endpoint that needs one.
    pub vips: Vec<Vip>,
    /// The ports from the spec, each with its published port assigned.
    pub ports: Vec<PortSpec>,
}

/// A service's virtual IP (VIP) on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vip {
    pub network: NetworkId,
    /// An address in the network's subnet.
    pub address: IpAddr,
    /// The [key](crate::NamedEndpoint::vip_key) of a named endpoint, or `None` for the service's own VIP.
    pub key: Option<String>,
}

impl Vip {
    /// Returns whether two services cannot have these VIPs. Only endpoints with the same key share an address.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.address == other.address && (self.key.is_none() || self.key != other.key)
    }
}

impl Endpoint {
    /// Returns the VIPs to which the service's own name resolves.
    pub fn own_vips(&self) -> impl Iterator<Item = &Vip> {
        self.vips.iter().filter(|vip| vip.key.is_none())
    }
}

/// A cluster network in the store: its spec and its allocated addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    pub id: NetworkId,
    pub meta: Meta,
    pub spec: NetworkSpec,
    /// The allocated subnets. They do not overlap those of any other network.
    pub subnets: Vec<IpSubnet>,
    /// The address blocks from which each node may allocate container addresses.
    pub leases: BTreeMap<NodeId, Vec<IpSubnet>>,
    /// Claims for single addresses outside the claiming node's blocks, in request order.
    pub claims: Vec<AddressClaim>,
}

impl Network {
    /// Returns the node whose address blocks contain `address`.
    pub fn block_owner(&self, address: std::net::IpAddr) -> Option<NodeId> {
        self.leases.iter().find(|(_, blocks)| blocks.iter().any(|block| block.contains(address))).map(|(node, _)| *node)
    }
}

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
    /// balancers and DNS records may use outdated addresses meanwhile (ADR 81).
    pub stale_since: Option<u64>,
    /// Whether the node is down, and disappeared while the cluster had no leader to notify of a shutdown (ADR 86).
    pub lost_in_outage: bool,
    /// The replicas of removed services whose anonymous volumes are still on the node (ADR 80).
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
    pub proxy: crate::proxy::ProxyStatus,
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

/// A secret in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Secret {
    pub id: SecretId,
    pub meta: Meta,
    pub spec: SecretSpec,
    /// Whether a newer secret has taken over the name. A superseded secret is kept for the containers that were created
    /// with it.
    pub superseded: bool,
}

/// A config in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub id: ConfigId,
    pub meta: Meta,
    pub spec: ConfigSpec,
    /// Whether a newer config has taken over the name. A superseded config is kept for the containers that were created
    /// with it.
    pub superseded: bool,
}

impl Node {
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

    /// Returns whether this member of a swarm gets the private keys of routes (ADR 95). Only an admin can change that.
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
