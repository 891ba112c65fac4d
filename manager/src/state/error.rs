//! The errors with which a change is rejected, or a stored record cannot be read.

use std::net::IpAddr;

/// The reason why the state machine rejected a change. The messages are shown to the user who requested it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The command was based on an outdated version of the object.
    #[error(
        "{kind} {id} was modified concurrently (expected version {expected_version}, current version {current_version})"
    )]
    Stale {
        kind: &'static str,
        id: String,
        /// The version that the command was based on.
        expected_version: u64,
        current_version: u64,
    },
    /// The stack release to roll back to does not exist.
    #[error("{}", no_release(stack, *release))]
    NoRelease {
        stack: String,
        /// The requested release number. 0 means the previous release.
        release: u64,
    },
    /// The object does not exist.
    #[error("no such {kind}: {name}")]
    NotFound {
        kind: &'static str,
        /// The object's name or ID.
        name: String,
    },
    /// An object with this name or ID already exists.
    #[error("{kind} {name} already exists")]
    AlreadyExists {
        kind: &'static str,
        /// The object's name or ID.
        name: String,
    },
    /// The data of a secret or config is too large.
    #[error("{kind} {name} is too large: {size} bytes, but at most {limit} are allowed")]
    TooLarge {
        /// `secret` or `config`.
        kind: &'static str,
        name: String,
        /// Size of the data in bytes.
        size: usize,
        /// Maximum size in bytes.
        limit: usize,
    },
    /// A spec, or a sum over the specs of a stack, is too large.
    #[error("{kind} {name:.255}: {reason}")]
    SizeLimit { kind: &'static str, name: String, reason: String },
    /// The data of a secret or config is empty.
    #[error("{kind} {name} is empty: its data must be larger than 0 bytes")]
    Empty {
        /// `secret` or `config`.
        kind: &'static str,
        name: String,
    },
    /// A secret or config cannot be removed because services use it.
    #[error("{kind} '{name}' is in use by the following service: {users}")]
    InUse {
        /// `secret` or `config`.
        kind: &'static str,
        name: String,
        /// Comma-separated names of the services.
        users: String,
    },
    /// Too many firewall rules for published ports. The number is limited because each packet is matched against them.
    #[error(
        "too many firewall rules for published ports (the limit is {limit}): merge adjacent source ranges into shorter prefixes"
    )]
    TooManyRules { limit: usize },
    /// An object has an invalid value.
    #[error("{kind} {name:?}: {reason}")]
    Invalid {
        kind: &'static str,
        /// The object's name, which may itself be invalid.
        name: String,
        /// A description of the problem and how to fix it.
        reason: String,
    },
    /// A service requests more replicas than the per-service limit.
    #[error("service {service}: {replicas} replicas are too many: a service can have at most {limit}")]
    TooManyReplicas {
        service: String,
        /// The requested replicas, or completions of a job.
        replicas: u32,
        limit: u32,
    },
    /// The replicas of all services together would exceed the cluster limit.
    #[error("the cluster would have {total} replicas, and can have at most {limit}: scale services down first")]
    ClusterFull {
        /// Total replicas of all services after the change.
        total: u64,
        limit: u64,
    },
    /// An object name is invalid.
    #[error(transparent)]
    Name(#[from] model::NameError),
    /// The name is used by an object with a different owner.
    #[error("{kind} {name} belongs to {owner}; choose another name")]
    NameConflict {
        kind: &'static str,
        name: String,
        /// The current owner: `stack <NAME>` or `no stack`.
        owner: String,
    },
    /// A route or port belongs to a service that the deployment no longer declares.
    #[error("{conflict}. The file no longer declares {orphan}: if it was renamed, add `{flag}`")]
    HeldByOrphan { conflict: String, orphan: String, flag: &'static str },
    /// A published port is already used by another service.
    #[error("service {service}: port {port}/{protocol} is already published by service {holder}")]
    PortInUse {
        service: String,
        port: u16,
        protocol: model::Protocol,
        /// The service that already publishes the port.
        holder: String,
    },
    /// A subnet overlaps a subnet of another network.
    #[error("network {network}: subnet {subnet} overlaps with {other_subnet} of network {other}")]
    SubnetOverlap {
        network: String,
        subnet: model::IpSubnet,
        /// The name of the other network.
        other: String,
        other_subnet: model::IpSubnet,
    },
    /// A subnet overlaps a subnet that a node uses locally.
    #[error(
        "network {network}: subnet {subnet} overlaps with {other}, which is in use on node {node} ({holder}); choose another subnet, or omit it"
    )]
    NodeSubnetOverlap {
        network: String,
        subnet: model::IpSubnet,
        /// The node's name.
        node: String,
        /// The overlapping subnet on the node.
        other: model::IpSubnet,
        /// The device or network that uses the subnet on the node, such as `device eth0` or `network front`.
        holder: String,
    },
    /// A node reported a WireGuard key that belongs to another node.
    #[error(
        "node {node} has the same WireGuard key as node {holder}, which happens when a running machine is cloned: node {node} will generate a new key automatically, or when you stop `orca netd` on that node"
    )]
    DuplicateMeshKey {
        /// The name of the node that is registering.
        node: String,
        /// The name of the node that owns the key.
        holder: String,
    },
    /// A static IP address is outside its network's subnets.
    #[error(
        "service {service}: address {address} is not in any subnet of network {network}; add a subnet that contains it"
    )]
    AddressOutsideSubnet { service: String, address: IpAddr, network: String },
    /// A static IP address is already used by another service or a standalone container.
    #[error("service {service}: address {address} already belongs to {holder}")]
    AddressInUse {
        service: String,
        address: IpAddr,
        /// The service or container that uses the address.
        holder: String,
    },
    /// A subnet is too small to hold the node's address, a service VIP and a container.
    #[error("network {network}: subnet {subnet} is too small; give it a prefix of /29 or shorter, or /120 in IPv6")]
    SubnetTooSmall { network: String, subnet: model::IpSubnet },
    /// An object is declared in a stack that it does not belong to.
    #[error("{kind} {name} is declared in stack {stack}, but does not belong to it")]
    NotInStack { kind: &'static str, name: String, stack: String },
    /// Two objects in a stack have the same name or key.
    #[error("{kind} {name} is declared twice")]
    Duplicate {
        kind: &'static str,
        /// The duplicated name or key.
        name: String,
    },
    /// A stack's network cannot be removed separately from the stack.
    #[error("network {network} belongs to stack {stack}: use `orca down` or `orca stack rm {stack}` to remove it")]
    OwnedByStack { network: String, stack: String },
    /// A network cannot be removed because services or containers use it.
    #[error("network {network} is in use by {users}")]
    NetworkInUse {
        network: String,
        /// A list such as `service web, container db on node host2`.
        users: String,
    },
    /// The service dependencies form a cycle.
    #[error(
        "dependency cycle: service {service} depends on itself through {through}; if your file has no cycle, deploy \
         all its services, because some still have an earlier depends_on"
    )]
    DependencyCycle {
        /// A service in the cycle.
        service: String,
        /// The direct dependency of `service` that leads back to `service`.
        through: String,
    },
    /// An address range cannot be allocated to a node or as a service VIP.
    #[error("network {network}: cannot allocate {range} to {requester}: {reason}")]
    AddressUnavailable {
        network: String,
        range: model::IpSubnet,
        /// The node or service that the range was meant for.
        requester: String,
        reason: &'static str,
    },
    /// A service publishes more ports than allowed.
    #[error("service {service}: {error}")]
    TooManyPorts { service: String, error: model::TooManyPorts },
    /// The requested state is not a valid desired state for a task.
    #[error("invalid desired state {state} for task {task}")]
    InvalidDesiredState { task: model::TaskId, state: model::TaskState },
    /// The command needs a swarm, but this node is standalone.
    #[error(
        "this node is not a swarm manager, and not part of a cluster: run `orca swarm init` or \
         `orca swarm join --token TOKEN HOST` first"
    )]
    NotInSwarm,
    /// Another machine with a different key has this node's ID.
    #[error(
        "node {node} is registered with a different key: was its data directory copied or restored? Run `orca node rm --force {node}` on a manager to let it join again"
    )]
    KeyMismatch { node: model::NodeId },
    /// The last manager cannot be demoted or leave the cluster.
    #[error("node {node} is the last manager of the cluster; promote another one first")]
    LastManager { node: model::NodeId },
    /// The log entry contains a field that managers running an older release cannot apply.
    #[error(
        "this change requires {what}, which not all managers support yet (the cluster's feature level is {level}): \
         run `orca daemon upgrade` on each manager first"
    )]
    FeatureLevel {
        /// The unsupported field or feature.
        what: String,
        /// The feature level that all managers support.
        level: u32,
    },
    /// A manager cannot be removed until it has been demoted.
    #[error("node {node} is a manager; demote it first, with `orca node demote {node}`")]
    IsManager { node: model::NodeId },
    /// A node that is not down cannot be removed without `--force`.
    #[error("node {node} is not down: run `orca swarm leave` on it, or use --force")]
    NodeIsUp { node: model::NodeId },
    /// The node cannot be removed because it may still be running a singleton task.
    #[error(
        "node {node} may still be running singleton task {task}: repeat the command when the node's lease has expired (`orca why {task}` shows when); --force revokes the node's membership and waits up to a minute"
    )]
    MayStillRun {
        node: model::NodeId,
        /// The task's name.
        task: String,
    },
    /// Removing the node would abandon the data of services.
    #[error(
        "node {node} holds the data of these volumes: {}. Add --accept-data-loss to start their services without that data, or --keep-volumes to make them wait until the machine joins again",
        volumes.join(", ")
    )]
    NodeHasVolumes { node: String, volumes: Vec<String> },
    /// Like [`Self::NodeHasVolumes`], but a standby copy can replace the volumes in `copied`.
    #[error(
        "node {node} holds the data of these volumes: {}. First run `orca volume promote VOLUME` for those with a standby copy: {}. Or add --keep-volumes to make their services wait, or --accept-data-loss to start them without that data and without the standby copy",
        volumes.join(", "),
        copied.join(", ")
    )]
    NodeHasCopiedVolumes { node: String, volumes: Vec<String>, copied: Vec<String> },
    /// The node has the only standby copy of volumes whose source is lost.
    #[error(
        "node {node} holds the last copy of these volumes, whose own node is lost: {}. Bring that node back, or run `orca volume promote VOLUME`. If {node} has left the cluster, recover the data from its volume VOLUME-aside-ID. Add --keep-volumes to remove it anyway, after which the copy cannot be promoted",
        volumes.join(", ")
    )]
    NodeHasLastCopy { node: String, volumes: Vec<String> },
    /// A task that may be running uses the volume.
    #[error("volume {volume} is in use by task {task}: scale its service to 0 or drain its node first")]
    VolumeInUse { volume: String, task: String },
    /// A route is invalid, or conflicts with another service.
    #[error("service {service} cannot have the route {route}: {reason}")]
    Route { service: String, route: String, reason: String },
    /// A published port is one of the proxy's ports.
    #[error(
        "service {service} and the HTTP proxy cannot both use port {port}: publish another port, use a route instead, \
         or choose another port with {flag} of `swarm update`"
    )]
    ProxyPort { service: String, port: u16, flag: &'static str },
    /// A published port would bypass the access rules of a route.
    #[error(
        "service {service}: publishing container port {target} would serve {route} without its access rules. Remove the port, publish it on 127.0.0.1, or mark it with `x-orca-public: true` (the label {label}={target}). `--allow-public` overrides this once",
        label = model::PUBLIC_PORTS_LABEL
    )]
    UnprotectedPort { service: String, published: Option<u16>, target: u16, route: String },
    /// Several replicas would write to a volume, and the spec does not settle whether they share one copy.
    #[error("service {service}: {replicas} replicas would write to volume {volume}: {reason}")]
    ReplicasOnVolume {
        service: String,
        /// The number of replicas, or the maximum of an autoscaled service.
        replicas: u32,
        volume: String,
        /// The volume's path in the container.
        target: String,
        reason: String,
    },
    /// A service would not find its data. `target` is the path of the mount that causes this, or empty.
    #[error(
        "service {service} would start without its data: {reason}. If you have copied the data, or do not need it, \
         deploy or roll back the stack with --allow-storage-change, which deletes no file"
    )]
    StorageChange { service: String, target: String, reason: String },
    /// A singleton service has a spec that would run more than one container at a time.
    #[error("service {service} is a singleton: {reason}")]
    Singleton { service: String, reason: &'static str },
    /// The service's tasks cannot be moved to other nodes.
    #[error("service {service} is not rebalanced: {reason}")]
    CannotRebalance { service: String, reason: &'static str },
    /// A request tries to remove a task that its service would replace.
    #[error("cannot remove task {task}: its service would replace it; scale the service down instead")]
    TaskOfSwarmService { task: String },
    /// The task's container keeps the volumes and the image of an idle service in use.
    #[error("cannot remove container {task}: its service is idle and starts with the next request; stop it first")]
    TaskOfIdleService { task: String },
    /// An update tries to change an immutable property of a service.
    #[error("service {service}: its {what} cannot be changed; remove the service and create it again")]
    Immutable {
        service: String,
        /// The name of the immutable property.
        what: &'static str,
    },
    /// The service has no previous spec to roll back to.
    #[error("service {service} does not have a previous spec to roll back to")]
    NoPreviousSpec { service: String },
    /// The service cannot have a canary release, or its release does not allow the request.
    #[error("service {service}: {reason}")]
    Canary { service: String, reason: String },
    /// A global service uses a setting that allows only one container.
    #[error("service {service} cannot be global because it has {why}")]
    CannotBeGlobal {
        service: String,
        /// The setting: `a container_name` or `a fixed address`.
        why: &'static str,
    },
    /// A job has a restart policy with which it would never complete.
    #[error("service {service} is a job, so it must restart only on failure or never")]
    JobRestarts { service: String },
    /// A volume in which the release to roll back to kept its data was removed.
    #[error(
        "cannot roll back: service {service} kept its data in volume {volume}, which no node has any more. Restore it \
         with `orca volume import {volume} FILE`, or deploy that release's file to start with an empty volume"
    )]
    ReleaseVolumeGone { service: String, volume: String },
    /// A run of a job cannot start, or cannot take the requested step.
    #[error("cannot run service {service}: {reason}")]
    CannotRun { service: String, reason: &'static str },
    /// A service with several replicas uses a setting that allows only one container.
    #[error("service {service} cannot have {replicas} replicas because it has {why}")]
    CannotScale {
        service: String,
        replicas: u32,
        /// The setting: `a container_name` or `a fixed address`.
        why: &'static str,
    },
}

fn no_release(stack: &str, release: u64) -> String {
    match release {
        0 => format!("stack {stack} has no previous release"),
        number => {
            format!("stack {stack} has no release {number}: `orca stack history {stack}` lists the available releases")
        }
    }
}

/// The reason why an encrypted record cannot be read or written. Each message follows the name of the record or file,
/// which is what "it" refers to.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// The record ends prematurely.
    #[error("it is truncated; restore the file from a backup")]
    Truncated,
    /// The record has an unsupported format version.
    #[error("it has format version {0}, and this release only reads version 1")]
    Version(u8),
    /// Authentication failed: the record is corrupt, or belongs to another key, location or cluster.
    #[error("it is corrupt, or was written with a different key file; restore both files from the same backup")]
    Authentication,
    /// The decrypted content cannot be decoded.
    #[error("this release cannot decode it ({0})")]
    Decode(String),
    /// The unencrypted parts of a file are invalid.
    #[error("it is corrupt ({0}); restore the file from a backup")]
    Framing(String),
    /// The log has a gap at this record.
    #[error("it is missing although later records exist; restore the file from a backup")]
    Missing,
    /// The log database refers to a file that is gone, or has lost its content.
    #[error("the file is missing or damaged, and the log is incomplete without it")]
    Lost,
    /// The encryption key is invalid.
    #[error("its key is not a valid AES-256-GCM key")]
    Key,
    /// The kernel provided no random bytes.
    #[error("cannot get random bytes from the kernel (getrandom(2) failed)")]
    Random,
}

impl DecryptError {
    /// Returns whether another release has written the record, so that it is not damaged.
    pub fn is_unreadable(&self) -> bool {
        // The version is not authenticated, so zeros and arbitrary bytes must not pass for one.
        matches!(self, Self::Version(2..=15) | Self::Decode(_))
    }
}

impl From<api::aead::AeadError> for DecryptError {
    fn from(flaw: api::aead::AeadError) -> Self {
        use api::aead::AeadError;
        match flaw {
            AeadError::Truncated => Self::Truncated,
            AeadError::Version(version) => Self::Version(version),
            AeadError::Authentication => Self::Authentication,
            AeadError::Key => Self::Key,
            AeadError::Random => Self::Random,
        }
    }
}
