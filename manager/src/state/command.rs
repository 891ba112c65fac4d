//! The requests on which the leader decides, and their commands. They are never stored.

use model::{
    AddressPool, Availability, ClusterId, ClusterSpec, ConfigId, ConfigSpec, Endpoint, ErrorText, FirewallAction,
    FirewallMatch, IpSubnet, NetworkId, NetworkSpec, NodeDescription, NodeId, NodeRole, NodeSpec, NodeState,
    RaftMember, RootCa, RootRotation, SecretData, SecretId, SecretSpec, ServiceId, ServiceSpec, Stack, Task, TaskId,
    TaskState, TaskStatus, Timestamp, UpdateStatus,
};

use super::{IdSource, PullCredentials, UserCa};

/// A request in the leader's queue. Its commands are applied atomically.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    /// The time at which the entry was proposed.
    pub now: Timestamp,
    /// The user who requested the change, as in [`model::AuditEvent::actor`].
    pub actor: String,
    /// The idempotency key: each request ID changes the state at most once. 0 means that the entry has no request ID.
    pub request_id: u64,
    /// The commands, applied in order.
    pub commands: Vec<Command>,
}

impl Entry {
    /// Creates an entry on behalf of the managers, with no actor or request ID.
    pub fn new(now: Timestamp, commands: Vec<Command>) -> Self {
        Self { now, actor: String::new(), request_id: 0, commands }
    }
}

/// A single change to the state.
///
/// `expected_version` is the version of the object that the command was based on. The command is rejected as stale if
/// the object has changed since.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "nodes rarely register, and commands are rarely moved")]
pub enum Command {
    /// Creates the cluster and the `bridge` network for standalone containers.
    Bootstrap {
        cluster: ClusterId,
        /// The ID of the `bridge` network.
        bridge: NetworkId,
    },
    /// Registers a node whose session has started.
    RegisterNode {
        node: NodeId,
        /// The description that the node reports.
        description: NodeDescription,
    },
    /// Sets a node's state when its heartbeats stop or resume.
    SetNodeState { node: NodeId, state: NodeState },
    /// Creates or updates a stack to match its declaration.
    ApplyStack(Box<ApplyStack>),
    /// Marks services of a stack for removal.
    RemoveStack {
        stack: String,
        /// The keys of the services to remove. Empty means all. Another client may already have removed some.
        services: Vec<String>,
    },
    /// Stops, starts or restarts tasks.
    SetIntent {
        tasks: Vec<TaskId>,
        action: IntentAction,
        /// The source of IDs for tasks that replace terminated ones.
        ids: IdSource,
    },
    /// Gives a new task to the slot of a project's service whose name and labels a standalone container has. Does
    /// nothing if there is no such service.
    AdoptContainer { name: String, labels: std::collections::BTreeMap<String, String>, running: bool, ids: IdSource },
    /// Deletes an entry of [`State::former_services`](super::State::former_services).
    ForgetService { name: String },
    /// Records task statuses reported by an agent.
    ReportStatuses {
        /// The reporting node.
        node: NodeId,
        reports: Vec<(TaskId, TaskStatus)>,
    },
    /// Creates a task. Proposed by the orchestrator.
    CreateTask {
        task: Box<Task>,
        /// The expected version of the task's service.
        expected_version: u64,
    },
    /// Advances a task's desired state. The desired state never moves backwards.
    SetDesired {
        task: TaskId,
        /// `Ready`, `Running`, `Shutdown` or `Remove`.
        desired: TaskState,
        expected_version: u64,
    },
    /// Assigns a task to the node that the scheduler chose.
    AssignTask {
        task: TaskId,
        node: NodeId,
        /// The expected version of the task.
        expected_version: u64,
    },
    /// Marks a task as orphaned because its node has been down for too long.
    OrphanTask { task: TaskId, expected_version: u64 },
    /// Deletes a task from the state.
    DeleteTask { task: TaskId, expected_version: u64 },
    /// Sets the subnets that the allocator chose for a network.
    SetSubnets { network: NetworkId, subnets: Vec<IpSubnet>, expected_version: u64 },
    /// Sets the address blocks of a network that are allocated to a node.
    SetLease {
        network: NetworkId,
        node: NodeId,
        /// The node's complete list of blocks on this network. An empty list releases the lease, unless the network has
        /// `config_from` and the node may hold one.
        blocks: Vec<IpSubnet>,
        /// The expected version of the network.
        expected_version: u64,
    },
    /// Sets the VIPs and published ports that the allocator chose for a service.
    SetEndpoint { service: ServiceId, endpoint: Endpoint, expected_version: u64 },
    /// Deletes a service that has no tasks left.
    RemoveService { service: ServiceId, expected_version: u64 },
    /// Deletes a stack's network that is no longer used.
    RemoveNetwork { network: NetworkId, expected_version: u64 },
    /// Deletes a secret that is no longer used.
    RemoveSecret { secret: SecretId, expected_version: u64 },
    /// Deletes a config that is no longer used.
    RemoveConfig { config: ConfigId, expected_version: u64 },
    /// Handles the occurrences of a job's schedule. `revision` is the expected [`model::JobRuns::revision`].
    AdvanceSchedule { service: ServiceId, step: ScheduleStep, revision: u64 },
    /// Starts or finishes a run of a scheduled job.
    SetRunStatus { service: ServiceId, run: u64, status: model::RunStatus, revision: u64 },
    /// Runs a job at a user's request. `request` is the request's idempotency key.
    RunJob { service: ServiceId, request: u64 },
    /// Stops or resumes a job's schedule. Stopping also cancels the unfinished runs.
    /// For an autoscaled service without replicas, it decides whether a request starts one.
    PauseSchedule { service: ServiceId, paused: bool },
    /// Turns a standalone node into a swarm that other nodes can join.
    InitSwarm(Box<InitSwarm>),
    /// Updates the cluster's settings.
    UpdateCluster { spec: ClusterSpec },
    /// Replaces the join token for a role, which invalidates the old token.
    RotateToken {
        role: NodeRole,
        /// The secret of the new token.
        secret: SecretData,
    },
    /// Allows or denies access to published ports for matching clients.
    SetFirewallRule {
        clients: FirewallMatch,
        /// The action for matching clients. `None` removes the rule.
        access: Option<FirewallAction>,
    },
    /// Admits an authorized node that is joining or renewing its certificate.
    AdmitNode {
        node: NodeId,
        /// The public key that identifies the node.
        key: Vec<u8>,
        /// The initial role. Ignored for an existing node.
        role: NodeRole,
        /// The node's advertise address.
        address: String,
        /// The initial availability. Ignored for an existing node.
        availability: Availability,
    },
    /// Updates a node's spec.
    UpdateNode { node: NodeId, spec: NodeSpec, expected_version: u64 },
    /// Removes a node from the cluster.
    RemoveNode {
        node: NodeId,
        /// Whether to remove the node even if it is not down.
        force: bool,
        volumes: NodeVolumes,
    },
    /// Unbinds all service slots from the copy of a volume on `node`, so that they may start without its data.
    AbandonVolume { name: String, node: NodeId },
    /// Starts a volume move (step 0), or takes its next step.
    PutMove(Box<model::VolumeMove>),
    /// Stores the next revision of a standby, or removes one that has neither services nor copies.
    PutStandby(Box<model::Standby>),
    /// Records what `node` reports about the standby copies that it holds.
    ReportStandbys { node: NodeId, reports: Vec<model::StandbyReport> },
    /// Records that a node has joined or left the Raft group.
    SetManager {
        node: NodeId,
        /// The node's Raft ID and address, or `None` if it has left the group.
        manager: Option<RaftMember>,
    },
    /// Creates a secret that belongs to no stack.
    CreateSecret { spec: Box<SecretSpec>, ids: IdSource },
    /// Creates a config that belongs to no stack.
    CreateConfig { spec: Box<ConfigSpec>, ids: IdSource },
    /// Replaces the labels of a secret.
    UpdateSecret { secret: SecretId, spec: Box<SecretSpec>, expected_version: u64 },
    /// Replaces the labels of a config.
    UpdateConfig { config: ConfigId, spec: Box<ConfigSpec>, expected_version: u64 },
    /// Removes a secret at a user's request. It is deleted once no rollback can need it.
    WithdrawSecret { secret: SecretId, expected_version: u64 },
    /// Removes a config at a user's request. It is deleted once no rollback can need it.
    WithdrawConfig { config: ConfigId, expected_version: u64 },
    /// Creates a network that belongs to no stack.
    CreateNetwork { spec: Box<NetworkSpec>, ids: IdSource },
    /// Removes a network at a user's request.
    WithdrawNetwork { network: NetworkId },
    /// Creates a service that belongs to no stack.
    CreateService { spec: Box<ServiceSpec>, ids: IdSource },
    /// Updates a service's spec.
    UpdateService { service: ServiceId, spec: Box<ServiceSpec>, expected_version: u64 },
    /// Stores registry credentials for the services with these names. It follows the command that declares them.
    SetPullCredentials { services: Vec<String>, credentials: PullCredentials },
    /// Rolls a service back to its previous spec.
    RollbackService {
        service: ServiceId,
        /// The reason why the update failed, for an automatic rollback. `None` if a user requested the rollback.
        failed: Option<ErrorText>,
        expected_version: u64,
    },
    /// Marks a service for removal at a user's request.
    WithdrawService { service: ServiceId, expected_version: u64 },
    /// Rolls a stack back to an earlier release.
    RollbackStack {
        stack: String,
        /// The release number.
        release: u64,
        secrets: model::RollbackSecrets,
        /// The source of IDs for new objects.
        ids: IdSource,
    },
    /// Promotes a service's canary at a user's request, or a scheduled job whose dependencies have succeeded.
    PromoteService { service: ServiceId, expected_version: u64 },
    /// Records the cluster-wide request counts of a canary release.
    RecordCanary(Box<model::proxy::CanaryStats>),
    /// Changes the replica count of an autoscaled service.
    ScaleService(ScaleService),
    /// Records the progress of a rolling update.
    SetUpdate { service: ServiceId, status: UpdateStatus, expected_version: u64 },
    /// Records that the first revision of a service has succeeded.
    RecordFirstSuccess { service: ServiceId, expected_version: u64 },
    /// Asks the node of a task whether its exclusive storage has changed.
    CheckStorage { task: TaskId, since: Timestamp },
    /// Ends a release, unless it is no longer the stack's newest or has ended already.
    ///
    /// `at` is the time of the release that was judged. The deployment that follows its hooks has the same number.
    SettleRelease { stack: String, release: u64, at: model::Timestamp, verdict: Verdict },
    /// Ends a phase of a preview's data, unless it is no longer the one that began at `since`. Only a copy can fail.
    AdvancePreview { stack: String, since: Timestamp, result: Result<(), ErrorText> },
    /// Removes a preview, unless a deployment has changed when it expires.
    EndPreview { stack: String, expires_at: Timestamp },
    /// Records what the leader has found for the tag that a service follows.
    RecordImageCheck { service: ServiceId, check: Box<model::ImageCheck> },
    /// Lets the other commands of the entry serve a protected path without its access rules.
    AllowPublic,
    /// Lets the other commands of the entry take storage with data away from a service.
    AllowStorageChange,
    /// Starts or stops moving a service's tasks to less loaded nodes.
    SetRebalance { service: ServiceId, on: bool, expected_version: u64 },
    /// Starts the maintenance of services, or ends it with `None`.
    SetMaintenance { services: Vec<ServiceId>, maintenance: Option<model::Maintenance> },
    /// Quarantines a service, or lifts its quarantine.
    SetQuarantine { service: ServiceId, quarantine: Option<model::Quarantine>, expected_version: u64 },
    /// Records that a node has left the cluster.
    NodeLeft { node: NodeId },
    /// Rebuilds the tasks on a node from its first report after a restore.
    RebuildTasks { node: NodeId, tasks: Vec<api::held_task::HeldTask> },
    /// Records that a node which was down has applied current assignments.
    NodeCaughtUp { node: NodeId },
    /// Sets [`model::Node::lost_in_outage`] for a node that is down.
    NodeLostInOutage { node: NodeId },
    /// Makes one node the only manager, using its current state. The other managers are removed from the cluster.
    ForceNewCluster(Box<ForceNewCluster>),
    /// Sets or clears the autolock key of the managers.
    SetUnlockKey {
        /// The unlock key. Empty disables autolock.
        key: SecretData,
    },
    /// Starts a root CA rotation. Nodes get their certificates from the new CA from now on.
    RotateCa(RootRotation),
    /// Finishes a CA rotation once every node has a new certificate. The old CA is no longer trusted.
    FinishRotation,
    /// Keeps the images that the services use now until the next backup, so that this one can be restored.
    RecordBackup,
    /// Changes a backup target, or the records of backups.
    ChangeBackups(super::backups::BackupChange),
    /// Changes what the deployers of a stack may use.
    ChangeGrants(Box<model::grants::GrantChange>),
    /// Changes the targets, silences or delay of alerts.
    ChangeAlerts(Box<model::AlertChange>),
    /// Replaces the record of what the leader has found and sent.
    RecordAlerts(model::AlertLog),
    /// Creates a user, or replaces an expired one.
    CreateUser {
        user: Box<model::ApiUser>,
        /// The CA that issued the user's certificate. It is stored if the cluster has none yet.
        ca: Box<UserCa>,
    },
    /// Gives a user another certificate.
    RenewUser {
        name: String,
        certificate: model::UserCertificate,
        /// When the earlier certificates stop being accepted, unless they expire sooner.
        overlap_until: Option<model::Timestamp>,
        /// The CA that issued the certificate.
        ca: Box<UserCa>,
    },
    /// Changes the role or the stacks of a user.
    UpdateUser(Box<UpdateUser>),
    /// Deletes a user, which invalidates its certificates.
    RevokeUser { name: String },
    /// Deletes all users and their CA.
    RevokeAllUsers,
    /// Changes the certificates of routes or the ACME settings.
    ChangeCertificates(super::certificates::CertificateChange),
    /// Sets a node's agent key, a second public key that grants only the worker role.
    SetAgentKey { node: NodeId, key: Vec<u8> },
    /// Raises the cluster's feature level once all managers support it.
    SetLevel { level: u32 },
}

/// The parameters for turning a standalone node into a swarm.
#[derive(Debug, Clone, PartialEq)]
pub struct InitSwarm {
    /// The root CA and the join tokens.
    pub identity: RootCa,
    pub spec: ClusterSpec,
    /// The pools to allocate subnets from. Empty keeps the current pools.
    pub address_pools: Vec<AddressPool>,
    /// The node that initializes the swarm and becomes its first manager.
    pub node: NodeId,
    /// The public key that identifies the node.
    pub key: Vec<u8>,
    /// The node's Raft ID and address.
    pub manager: RaftMember,
    /// The node's advertise address.
    pub address: String,
    /// Whether the node accepts tasks.
    pub availability: Availability,
    /// The UDP port for overlay traffic between nodes.
    pub data_path_port: u16,
}

/// The leader's decision about the occurrences of a schedule up to a point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScheduleStep {
    /// The time to record as handled.
    pub to: Timestamp,
    /// Whether `to` is an occurrence that gets a run, if the overlap policy allows it.
    pub is_due: bool,
    /// The earlier occurrences that get no run.
    pub missed: model::OccurrenceCount,
}

/// The parameters for making one node the only manager of a cluster that has lost its other managers.
#[derive(Debug, Clone, PartialEq)]
pub struct ForceNewCluster {
    pub node: NodeId,
    /// The public key that identifies the node.
    pub key: Vec<u8>,
    /// The node's Raft ID and address.
    pub manager: RaftMember,
    /// The node's advertise address.
    pub address: String,
}

/// A change to a user. `None` keeps a value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpdateUser {
    pub name: String,
    pub role: Option<model::access::Role>,
    pub add_stacks: Vec<String>,
    pub remove_stacks: Vec<String>,
    pub read_all: Option<bool>,
}

/// A stack declaration and the options for deploying it.
#[derive(Debug, Clone, PartialEq)]
pub struct ApplyStack {
    pub stack: Stack,
    /// The policy for recreating containers.
    pub recreate: Recreate,
    /// Whether to remove services of the stack that are not declared: those in `orphans`, if it lists any.
    pub remove_orphans: bool,
    /// Whether to start stopped and terminated tasks again.
    pub start_stopped: bool,
    /// Whether new tasks are only prepared and then wait for a user to start them.
    pub no_start: bool,
    /// Keys of services whose containers are recreated even if nothing has changed.
    pub force: Vec<String>,
    /// Tasks to replace even if their definition is unchanged, because an image name refers to a new image.
    pub stale_tasks: Vec<TaskId>,
    /// Keys of services that a Compose project no longer defines. `up` may omit others too.
    pub orphans: Vec<String>,
    /// Keys of services that stay as they are until a second request deploys the whole stack. They keep their versions
    /// of secrets and configs, and the declared services, which must be jobs, do not replace them.
    pub deferred: Vec<String>,
    /// Whether recreated containers get new anonymous volumes.
    pub renew_volumes: bool,
    /// Keys of services that keep their current replica count.
    pub keep_replicas: Vec<String>,
    /// The state version that the deployment was planned against. The deployment is rejected if the stack has changed
    /// since that version. `None` skips the check.
    pub expected_version: Option<u64>,
    /// The source of IDs for new objects.
    pub ids: IdSource,
}

/// The policy for recreating containers when a stack is deployed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Recreate {
    /// Recreate the containers whose configuration has changed.
    #[default]
    Changed,
    /// Recreate all containers.
    Force,
    /// Never recreate containers.
    Never,
}

/// What happens to the volumes that services have on a node when the node is removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NodeVolumes {
    /// They prevent the removal.
    #[default]
    Protect,
    /// Their tasks wait until the machine joins again.
    Keep,
    /// Their tasks start without the data.
    Abandon,
}

impl NodeVolumes {
    /// Converts the flags of `node rm`. If both are set, the data is kept.
    pub fn from_flags(keep_volumes: bool, accept_data_loss: bool) -> Self {
        match (keep_volumes, accept_data_loss) {
            (true, _) => Self::Keep,
            (false, true) => Self::Abandon,
            (false, false) => Self::Protect,
        }
    }
}

/// An action that a user requests on a task's container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IntentAction {
    /// Stop the container without removing it.
    Stop,
    /// Start a stopped container.
    Start,
    /// Stop the container and start it again.
    Restart,
    /// Remove a container of a Compose project, and scale its service down by one.
    Remove,
}

/// A decision of the autoscaler. It has no effect if the service's version or count has changed since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScaleService {
    pub service: ServiceId,
    pub expected_version: u64,
    pub from: u32,
    pub to: u32,
    pub reason: String,
}

/// How a release ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Succeeded,
    Replaced,
    /// It has failed, and the nodes must check its storage before it is rolled back.
    Failing(ErrorText),
    /// It has failed, and the stack stays as it is.
    Paused(ErrorText),
    /// It has failed, and the stack returns to the last release that succeeded.
    RollBack {
        failure: ErrorText,
        /// The services that stay on the failed release, because it may have changed their data.
        kept: Vec<ServiceId>,
        ids: IdSource,
    },
}
