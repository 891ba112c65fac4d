//! Services: their specs, and the state that Orca keeps for them. The submodules add one feature each to both.

mod autoscale;
mod diff;
mod endpoint;
mod image_updates;
pub mod job_label;
mod job_run;
mod named_endpoint;
pub mod one_off;
mod placement;
mod quarantine;
mod revision;
mod route;
mod secrets;
pub mod setting_label;
mod slots;
mod stack_label;
mod task;
mod traffic;
mod update;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{ContainerSpec, Meta, MountSource, NetworkMode, PortSpec, PublishMode, ServiceId};
pub use autoscale::*;
pub use diff::*;
pub use endpoint::*;
pub use image_updates::*;
pub use job_run::*;
pub use named_endpoint::{ENDPOINTS_ATTRIBUTE, EndpointPort, NamedEndpoint};
pub use placement::*;
pub use quarantine::Quarantine;
pub use revision::*;
pub use route::*;
pub use secrets::*;
pub use slots::*;
pub use stack_label::*;
pub use task::*;
pub use traffic::*;
pub use update::*;
pub use volumes::*;

/// Whether a service follows the rules of Compose or those of Swarm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceKind {
    /// A service of a Compose project, or a `pre_start` step, which follows these rules in a stack too. Its containers
    /// are replaced together, and each is removed before its replacement is created.
    #[default]
    Project,
    /// A swarm service, alone or in a stack. It keeps a task history, and has rolling updates with these settings.
    Swarm(UpdateConfig),
}

/// The user-specified configuration of a service. Orca modifies only the replica count, when it autoscales.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceSpec {
    /// The name, unique in the cluster: `STACK_SERVICE`, or `PROJECT-SERVICE` in a Compose project.
    pub name: String,
    /// Labels of the service (`deploy.labels`).
    pub labels: BTreeMap<String, String>,
    /// The stack or project that the service belongs to, and the service's key in it.
    pub stack: Option<StackMember>,
    /// The service mode, including the replica count.
    pub mode: ServiceMode,
    /// How the replica count follows the load. With it, a submitted count applies only to a new service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<crate::Autoscale>,
    /// When a job runs. A job without a schedule runs whenever it is created or its containers change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<crate::Schedule>,
    /// The main container of each task. Rules about images, mounts or privileges need [`Self::containers`].
    pub container: ContainerSpec,
    /// The init steps and sidecars of each task.
    #[serde(skip_serializing_if = "crate::TaskGroup::is_empty")]
    pub group: crate::TaskGroup,
    /// A container name that replaces the generated one. Only valid with a single replica.
    pub container_name: Option<String>,
    /// The part of generated container names before the slot number. Defaults to the service name followed by a dash.
    pub container_prefix: Option<String>,
    /// The network mode of the tasks.
    pub network: NetworkMode,
    /// Published ports.
    pub ports: Vec<PortSpec>,
    /// HTTP routes through the proxy. Changing them does not recreate containers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<crate::RouteSpec>,
    /// The versions of the routes' `backend_ca` secrets that verify this revision. The managers set them, and ignore
    /// what a client submits.
    #[serde(skip)]
    pub backend_cas: BTreeSet<crate::BackendCa>,
    /// Further names on the service's networks. Changing them does not recreate containers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<crate::NamedEndpoint>,
    /// The backups and standby copies of the mounted volumes, by their names as in the mounts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_policies: BTreeMap<String, crate::VolumePolicy>,
    /// How clients reach the tasks by name and on published ports.
    pub endpoint_mode: EndpointMode,
    /// The policy that selects a task for a new connection.
    pub balancing: LoadBalancingPolicy,
    /// Conditions that must be met before tasks start, keyed by service key within the stack.
    pub depends_on: BTreeMap<String, Dependency>,
    pub placement: Placement,
    /// For a `pre_start` step, the key of the service that owns it. The step runs to completion once, before that
    /// service's containers start, and is removed with that service.
    pub step_of: Option<String>,
    pub kind: ServiceKind,
    /// The settings for a rollback.
    pub rollback: Option<UpdateConfig>,
    /// The number of replicas that updates, drains and moves leave available. With `None`, at most the update's
    /// parallelism may be unavailable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_available: Option<u32>,
    /// Whether new replicas start in ascending order, and replicas are updated and removed in descending order.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ordered: bool,
    /// A counter that is incremented to recreate the tasks without any other change. A stack file does not reset it.
    pub force_update: u64,
    /// Whether at most one container of the service may run at any time, even during node failures and network
    /// partitions.
    pub singleton: bool,
    /// How an Engine API client spelled the spec, in JSON. It is only returned to such clients and never
    /// affects a task.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub verbatim: String,
}

impl ServiceSpec {
    /// Returns the name of the container in `slot`.
    pub fn container_name_of(&self, slot: u32) -> String {
        match (&self.container_name, &self.container_prefix) {
            (Some(name), _) => name.clone(),
            (None, Some(prefix)) => format!("{prefix}{slot}"),
            (None, None) => format!("{}-{slot}", self.name),
        }
    }

    /// Returns the name of a scheduled job's container in a Compose project. Each run has its own containers.
    pub fn run_container_name(&self, slot: u32, run: u64) -> String {
        format!("{}-run{run}", self.container_name_of(slot))
    }

    /// Returns whether changing the spec to `after` requires recreating the containers, because their configuration or
    /// node would differ, or because they must test another port or pass another TLS handshake.
    pub fn needs_recreate(&self, after: &Self) -> bool {
        self.has_other_writers(after)
            || self.group != after.group
            || self.has_untested_target(after)
            || self.has_untested_port(after)
    }

    /// Returns whether the main container of `after`, or a member with a writable mount, would have another
    /// configuration or node, or is forced to be new.
    pub(crate) fn has_other_writers(&self, after: &Self) -> bool {
        self.container != after.container
            || self.group.writers().ne(after.group.writers())
            || self.network != after.network
            || self.container_name != after.container_name
            || self.placement.node != after.placement.node
            || self.force_update != after.force_update
            || self.singleton != after.singleton
            || self.has_failover_lease() != after.has_failover_lease()
            || self.container_ports() != after.container_ports()
    }

    /// Returns whether the specs are equal, apart from how a client spelled them and from an autoscaled count.
    pub fn has_same_settings(&self, other: &Self) -> bool {
        let mode = if self.autoscale.is_some() { self.mode } else { other.mode };
        if self.verbatim == other.verbatim && mode == other.mode {
            return self == other;
        }
        *self == Self { verbatim: self.verbatim.clone(), mode, ..other.clone() }
    }

    /// Returns the ports that each container publishes for itself, or `None` if the ports belong to the service.
    pub fn container_ports(&self) -> Option<&[PortSpec]> {
        (self.endpoint_mode == EndpointMode::Container).then_some(&self.ports)
    }

    /// Returns whether the service is part of a Compose project, which belongs to its node and not to a swarm.
    pub fn belongs_to_node(&self) -> bool {
        self.placement.node.is_some()
    }

    /// Returns whether this is a [swarm service](ServiceKind::Swarm).
    pub fn is_swarm(&self) -> bool {
        matches!(self.kind, ServiceKind::Swarm(_))
    }

    /// Returns the settings for rolling updates, which a project's service does not have.
    pub fn update_config(&self) -> Option<UpdateConfig> {
        match self.kind {
            ServiceKind::Project => None,
            ServiceKind::Swarm(config) => Some(config),
        }
    }

    /// Like [`update_config`](Self::update_config), for changing the settings.
    pub fn update_config_mut(&mut self) -> Option<&mut UpdateConfig> {
        match &mut self.kind {
            ServiceKind::Project => None,
            ServiceKind::Swarm(config) => Some(config),
        }
    }

    /// Returns whether the service is a replicated job whose tasks must not be repeated, even on another node.
    pub fn runs_at_most_once(&self) -> bool {
        matches!(self.mode, ServiceMode::ReplicatedJob { .. })
            && self.container.restart.condition == crate::RestartCondition::No
    }

    /// Turns a job's restart condition `any` into `on-failure`. As in Swarm, a completed job is never restarted.
    pub fn normalize_job_restart(&mut self) {
        let condition = &mut self.container.restart.condition;
        if self.mode.is_job() && *condition != crate::RestartCondition::No {
            *condition = crate::RestartCondition::OnFailure;
        }
    }

    /// Returns the name that other services in the stack use for this service. That is its key under `services:`, or
    /// its full name if it has no stack.
    pub fn key(&self) -> &str {
        self.stack.as_ref().map_or(&self.name, |member| &member.key)
    }

    /// Returns whether the containers may run only while their node holds a lease from the managers. A pinned singleton
    /// needs no lease, because it cannot run on another node.
    pub fn needs_lease(&self) -> bool {
        self.singleton && self.placement.node.is_none()
    }

    /// Returns the reason why the service cannot be rebalanced, or `None` if it can.
    ///
    /// A task can move without downtime only if its replacement can start first and it stores no data on its node.
    pub fn rebalance_blocker(&self) -> Option<&'static str> {
        let is_local_volume =
            |mount: &crate::Mount| matches!(&mount.source, MountSource::Volume { spec, .. } if spec.is_local());
        let has_static_ip = |on: &crate::AttachmentSpec| on.ipv4_address.is_some() || on.ipv6_address.is_some();
        let has_host_port = || self.ports.iter().any(|port| port.mode == PublishMode::Host && port.published.is_some());
        match self.mode {
            ServiceMode::Global | ServiceMode::GlobalJob => Some("it has a task on every node"),
            ServiceMode::ReplicatedJob { .. } => Some("it is a job"),
            _ if self.placement.node.is_some() || !self.is_swarm() => {
                Some("it is pinned to the node where it was deployed")
            }
            _ if self.mounts().any(is_local_volume) => Some("it uses node-local volumes"),
            _ if self.has_exclusive_storage() => Some("it writes to exclusive storage, so it would have to stop first"),
            _ if self.singleton => Some("it is a singleton, so its container would have to stop first"),
            _ if self.container_name.is_some()
                || self.network.attachments().iter().any(has_static_ip)
                || has_host_port() =>
            {
                Some("its container name, static address or host port is not free until the old container stops")
            }
            _ => None,
        }
    }

    /// Returns the key of the service that the user declared in the Compose file. This is the service's own key or, for
    /// a `pre_start` step, the key of the service that owns the step.
    pub fn owner(&self) -> &str {
        self.step_of.as_deref().unwrap_or_else(|| self.key())
    }
}

/// A service's membership in a stack or Compose project.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StackMember {
    /// Name of the stack or project.
    pub stack: String,
    /// The service's key under `services:`.
    pub key: String,
}

/// The mode of a service, which determines how many tasks it has and whether they run to completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceMode {
    /// A fixed number of long-running tasks.
    Replicated {
        /// Number of slots.
        replicas: u32,
    },
    /// One long-running task on every eligible node.
    Global,
    /// A fixed number of tasks, each run until it succeeds.
    ReplicatedJob {
        /// The maximum number of tasks that run concurrently.
        max_concurrent: u32,
        /// The total number of tasks that must succeed.
        total_completions: u32,
    },
    /// One task on every eligible node, each run until it succeeds.
    GlobalJob,
}

impl ServiceMode {
    /// Returns whether the tasks run to completion.
    pub fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }

    /// Returns whether the service has a task on every eligible node.
    pub fn is_global(self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }

    /// Returns the number of slots, or `None` for the global modes, which have one task per node.
    pub fn slots(self) -> Option<u32> {
        match self {
            Self::Replicated { replicas } => Some(replicas),
            Self::ReplicatedJob { total_completions, .. } => Some(total_completions),
            Self::Global | Self::GlobalJob => None,
        }
    }

    /// Returns the mode with `slots` slots, or `None` for the global modes, which cannot be scaled.
    pub fn scaled(self, slots: u32) -> Option<Self> {
        match self {
            Self::Replicated { .. } => Some(Self::Replicated { replicas: slots }),
            Self::ReplicatedJob { max_concurrent, .. } => {
                Some(Self::ReplicatedJob { max_concurrent, total_completions: slots })
            }
            Self::Global | Self::GlobalJob => None,
        }
    }

    /// Returns the mode of a job with the same number of tasks, which all run together.
    pub fn to_job(self) -> Self {
        match self {
            Self::Replicated { replicas } => {
                Self::ReplicatedJob { max_concurrent: replicas.max(1), total_completions: replicas }
            }
            Self::Global => Self::GlobalJob,
            job => job,
        }
    }

    /// Returns Docker's name for the mode.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Replicated { .. } => "replicated",
            Self::Global => "global",
            Self::ReplicatedJob { .. } => "replicated-job",
            Self::GlobalJob => "global-job",
        }
    }
}

impl Default for ServiceMode {
    fn default() -> Self {
        Self::Replicated { replicas: 1 }
    }
}

/// The way in which clients reach the tasks of a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EndpointMode {
    /// The name resolves to one VIP, which is load-balanced in the kernel.
    #[default]
    Vip,
    /// The name resolves to the addresses of all healthy tasks (DNS round-robin).
    Dnsrr,
    /// As in Docker Compose, each container has its own DNS names and published ports for as long as it runs. Health
    /// checks do not affect traffic, and connections are not drained.
    Container,
}

/// The policy that selects a task for a new connection to a service's VIPs or published ports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadBalancingPolicy {
    /// Route all connections from one client address to the same task, as long as the set of backends is unchanged.
    pub affinity: bool,
    /// Prefer tasks on the node where the connection originates or enters the cluster, if that node has an available
    /// backend.
    pub local_first: bool,
}

/// A dependency on another service in the stack (`depends_on`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    /// The condition that the other service must meet.
    pub condition: DependencyCondition,
    /// Restart this service when Orca recreates or restarts the dependency.
    pub restart: bool,
    /// If `false`, a missing or failed dependency only causes a warning.
    pub required: bool,
    /// Whether the deployment left the other service out, because of `--no-deps` or an inactive profile. The managers
    /// then start this service without waiting for the condition, but still stop it first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
}

impl Dependency {
    /// Returns a dependency with Compose's defaults: it is required, and causes no restarts.
    pub fn new(condition: DependencyCondition) -> Self {
        Self { condition, restart: false, required: true, skipped: false }
    }
}

/// The condition that a `depends_on` entry waits for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DependencyCondition {
    /// The dependency's containers are running.
    #[default]
    ServiceStarted,
    /// The dependency's containers are healthy.
    ServiceHealthy,
    /// The dependency's containers have exited with code 0.
    ServiceCompletedSuccessfully,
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
    pub image_check: ImageCheck,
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
            image_check: ImageCheck::default(),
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
