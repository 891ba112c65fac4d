//! Objects of the replicated state. Each combines a spec with fields that Orca manages.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::model::{
    AddressClaim, ClusterId, ClusterSpec, ConfigId, ConfigSpec, Firewall, IpSubnet, MESH_PORT, NetworkId, NetworkSpec,
    NodeId, NodeSpec, PortSpec, RaftMember, Revision, RootCa, SecretId, SecretSpec, ServiceId, ServiceMode,
    ServiceSpec, StandaloneEndpoint, Timestamp, UpdateStatus, WireGuardEndpoint,
};

/// Metadata common to all objects in the store.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Meta {
    /// The state version at which the object last changed.
    pub version: u64,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

/// The cluster-wide settings and state.
#[derive(Clone, PartialEq, Eq)]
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
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct AddressPool {
    pub base: IpSubnet,
    /// The prefix length of each subnet.
    pub prefix: u8,
}

/// A service in the store: its spec and the state that Orca manages.
#[derive(Clone, PartialEq, Eq)]
pub struct Service {
    pub id: ServiceId,
    pub meta: Meta,
    pub spec: ServiceSpec,
    /// Incremented when a spec change requires new containers, and by `--force-recreate`.
    pub spec_version: u64,
    /// When `spec_version` last changed. It grows even in a rollback, so only a restore can take it back.
    pub revised_at: crate::model::Timestamp,
    /// The oldest `spec_version` whose anonymous volumes are reused by new containers (`up --renew-anon-volumes`).
    pub volumes_since: u64,
    /// The runs of a scheduled job.
    pub runs: crate::model::JobRuns,
    /// Whether the service is being removed. Orca removes dependent services first, then the service's tasks, and then
    /// the service itself.
    pub removing: bool,
    /// Whether the service has left its stack, and runs only until the stack's release has succeeded.
    pub retiring: bool,
    /// What the service has declared, but gets only once it works. Another service has that traffic until then.
    pub incoming: crate::model::Traffic,
    /// What the service no longer declares, but keeps until another service has taken it over.
    pub outgoing: crate::model::Traffic,
    /// Set while the service's routes show the maintenance page. It is not in the spec, so that deployments keep it.
    pub maintenance: Option<crate::model::Maintenance>,
    /// Each `HOST[/PATH]` that answers 403, because this service would get its requests without their protection.
    pub closed_routes: BTreeSet<String>,
    /// The hosts that the stack has had ever since an admin declared them, unless `spec` is that declaration. They
    /// need no grant. See `crate::model::RouteState::ungranted_hosts`.
    pub inherited_hosts: BTreeSet<String>,
    /// For each protected or closed `HOST[/PATH]` whose release has not worked, a digest of the revision that served
    /// its requests before. A closed path also opens for that revision.
    pub served_before: BTreeMap<String, String>,
    /// The `spec_version` of the latest candidate that added protection, or 0 once it serves.
    /// See [`Self::withholds_requests`].
    pub guarded_version: u64,
    /// Whether such a candidate has failed, and the serving revision has all requests again, with its own rules.
    pub has_old_rules: bool,
    /// The versions of the reserve and the leftovers that the routes in force do not fit. See [`Self::is_unfit`].
    pub unfit_versions: BTreeSet<u64>,
    /// The version of the reserve or of a leftover while no other revision works, or 0. Routes and ports then admit
    /// only what it has declared.
    pub lone_version: u64,
    /// The outgoing routes, by `HOST[/PATH]`.
    pub held_routes: BTreeMap<String, crate::model::HeldRoute>,
    /// The routes that are served with other access rules than declared, until a handover has ended or an
    /// authentication service works, or while a revision is alone. Also the routes of a candidate that apply early.
    pub interim_routes: Vec<crate::model::RouteSpec>,
    /// The routes that a service had before it lost the last one that its successor or a `forward_auth` still needs.
    pub former_routes: Vec<crate::model::RouteSpec>,
    /// The endpoints that a release has changed or dropped. The stack's old revisions need them until it has converged.
    pub former_endpoints: Vec<crate::model::NamedEndpoint>,
    /// Whether the service was created with an HTTPS backend, and no task has served yet. Its tasks are then tested
    /// like those of a candidate.
    pub awaits_first_handshake: bool,
    /// Whether new tasks are only prepared, and wait for a user to start them.
    pub create_only: bool,
    /// The VIPs and ports allocated to the service.
    pub endpoint: Endpoint,
    /// The spec before the last update that replaced the service's tasks.
    pub previous: Option<Box<Revision>>,
    /// A third revision, for an outage in which no other works: the last release that completed, after one that did
    /// not has become the serving revision, or else a release that was rolled back automatically, or replaced before it
    /// had succeeded.
    pub reserve: Option<Box<Revision>>,
    /// The revisions that have ended but still have tasks, as on a paused node, if their routes differ from the active
    /// ones. Their specs have only routes and ports.
    pub leftovers: Vec<Revision>,
    /// The spec before the latest update, if it is not that of `previous`. See [`Self::former_spec`].
    pub former: Option<Box<ServiceSpec>>,
    /// Whether `spec` has yet to succeed. `previous` is then the serving revision.
    pub is_candidate: bool,
    /// The latest `spec_version` that has got past its dependencies, or 0. Not recorded in a Compose project.
    pub started_version: u64,
    /// The latest `spec_version` of a candidate or first deployment with a replica that served for a while, or 0.
    pub proven_version: u64,
    /// The status of the current or most recent rolling update.
    pub update: Option<UpdateStatus>,
    /// Whether the service is being rebalanced. Its tasks move one at a time to less loaded nodes until no move
    /// improves the balance.
    pub rebalances: bool,
    /// For a confined service, a copy of its stack's [node grant](crate::model::grants::Grants::nodes).
    pub granted_nodes: Vec<crate::model::Constraint>,
    /// Set if the leader has crashed repeatedly on this spec.
    pub quarantine: Option<crate::model::Quarantine>,
    pub slots: crate::model::SlotHistory,
    pub scaling: crate::model::Scaling,
}

impl Service {
    /// Creates a service at spec version 1.
    pub fn new(id: ServiceId, meta: Meta, spec: ServiceSpec, create_only: bool) -> Self {
        let endpoint = Endpoint::default();
        let previous = None;
        let update = None;
        let spec_version = 1;
        let volumes_since = 0;
        let removing = false;
        let rebalances = false;
        let awaits_first_handshake = !spec.tls_targets().is_empty();

        Self {
            id,
            meta,
            spec,
            spec_version,
            volumes_since,
            runs: crate::model::JobRuns::default(),
            removing,
            create_only,
            endpoint,
            previous,
            reserve: None,
            former: None,
            retiring: false,
            incoming: crate::model::Traffic::default(),
            outgoing: crate::model::Traffic::default(),
            maintenance: None,
            closed_routes: BTreeSet::new(),
            inherited_hosts: BTreeSet::new(),
            served_before: BTreeMap::new(),
            guarded_version: 0,
            has_old_rules: false,
            unfit_versions: BTreeSet::new(),
            lone_version: 0,
            leftovers: Vec::new(),
            held_routes: BTreeMap::new(),
            interim_routes: Vec::new(),
            former_routes: Vec::new(),
            former_endpoints: Vec::new(),
            awaits_first_handshake,
            is_candidate: false,
            started_version: 0,
            proven_version: 0,
            revised_at: meta.created_at,
            update,
            rebalances,
            granted_nodes: Vec::new(),
            quarantine: None,
            slots: crate::model::SlotHistory::default(),
            scaling: crate::model::Scaling::default(),
        }
    }

    /// Returns the spec that a rollback would restore, if there is one.
    pub fn previous_spec(&self) -> Option<&ServiceSpec> {
        self.previous.as_ref().map(|previous| &previous.spec)
    }

    /// Returns the highest `spec_version` that a task of this service can have.
    pub fn newest_version(&self) -> u64 {
        let earlier = self.earlier_revisions().map(|revision| revision.spec_version);
        earlier.chain([self.started_version, self.proven_version]).fold(self.spec_version, u64::max)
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
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// One VIP per network and address family, for the service and for each named endpoint that needs one.
    pub vips: Vec<Vip>,
    /// The ports from the spec, each with its published port assigned.
    pub ports: Vec<PortSpec>,
}

/// A service's virtual IP (VIP) on a network.
#[derive(Clone, PartialEq, Eq)]
pub struct Vip {
    pub network: NetworkId,
    /// An address in the network's subnet.
    pub address: IpAddr,
    /// The key of a named endpoint, or `None` for the service's own VIP.
    pub key: Option<String>,
}

impl Vip {
    /// Returns whether two services cannot have these VIPs. Only endpoints with the same key share an address.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.address == other.address && (self.key.is_none() || self.key != other.key)
    }
}

/// A cluster network in the store: its spec and its allocated addresses.
#[derive(Clone, PartialEq, Eq)]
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
#[derive(Clone, PartialEq, Eq)]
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
}

/// The properties that a node reports to the managers.
#[derive(Clone, Default, PartialEq, Eq)]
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
    pub conditions: crate::model::NodeConditions,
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
    pub volume_ids: BTreeMap<String, crate::model::VolumeId>,
    /// The volumes that the node has given up in a move and has not used since, each with the target of that move.
    pub handovers: BTreeMap<String, NodeId>,
    /// The volumes whose files a restore or an import has replaced since the daemon started, each with the node's time.
    pub replaced_volumes: BTreeMap<String, crate::model::Timestamp>,
    /// The backup policies of a swarm member's Compose projects, which the swarm's managers do not store.
    pub project_backups: Vec<crate::model::ProjectBackup>,
    /// The services that cannot publish a port on the node, each with the reason.
    pub port_conflicts: BTreeMap<crate::model::ServiceId, String>,
    pub proxy: crate::model::proxy::ProxyStatus,
    /// The node's progress in the volume moves that it works on.
    pub move_reports: Vec<crate::model::MoveReport>,
    /// The state of the standby copies that the node holds. The managers store it with the standbys, not with the node.
    pub standby_reports: Vec<crate::model::StandbyReport>,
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
#[derive(Clone, Copy, Default, PartialEq, Eq)]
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
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    pub id: SecretId,
    pub meta: Meta,
    pub spec: SecretSpec,
    /// Whether a newer secret has taken over the name. A superseded secret is kept for the containers that were created
    /// with it.
    pub superseded: bool,
}

/// A config in the store.
#[derive(Clone, PartialEq, Eq)]
pub struct Config {
    pub id: ConfigId,
    pub meta: Meta,
    pub spec: ConfigSpec,
    /// Whether a newer config has taken over the name. A superseded config is kept for the containers that were created
    /// with it.
    pub superseded: bool,
}

impl Node {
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
        }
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
}
