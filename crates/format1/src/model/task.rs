//! Tasks. A task assigns one version of a service's spec to one slot on one node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::model::{
    Attachment, ContainerId, ContainerSpec, ErrorText, Health, Meta, NetworkMode, NodeId, PortSpec, ServiceId, TaskId,
    Timestamp, VolumeClaims, VolumeId,
};

/// The lifecycle state of a task. It only moves forward. The numbers are those of SwarmKit's `TaskState` and leave gaps
/// for new states.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u16)]
pub enum TaskState {
    /// An orchestrator has created the task.
    #[default]
    New = 0,
    /// The task is waiting to be scheduled.
    Pending = 64,
    /// The scheduler has chosen a node.
    Assigned = 192,
    /// The agent has received the task.
    Accepted = 256,
    /// The image, volumes and networks are being prepared.
    Preparing = 320,
    /// The task can start, and is waiting for its desired state to become `Running`.
    Ready = 384,
    /// The process is being started.
    Starting = 448,
    /// The container has been started. It may currently be waiting for a restart, or stopped by a user.
    Running = 512,
    /// The container exited with code 0, and the restart policy does not restart it.
    Complete = 576,
    /// Orca stopped the task on request.
    Shutdown = 640,
    /// The task failed after `Starting`, and the restart policy does not restart it.
    Failed = 704,
    /// The task failed before `Starting`, because the node could not prepare it.
    Rejected = 768,
    /// Only used as a desired state: stop the container, then remove it.
    Remove = 800,
    /// The task's node was down for too long.
    Orphaned = 832,
}

impl TaskState {
    /// All states, in ascending order.
    pub const ALL: [Self; 14] = [
        Self::New,
        Self::Pending,
        Self::Assigned,
        Self::Accepted,
        Self::Preparing,
        Self::Ready,
        Self::Starting,
        Self::Running,
        Self::Complete,
        Self::Shutdown,
        Self::Failed,
        Self::Rejected,
        Self::Remove,
        Self::Orphaned,
    ];

    /// Returns the state with this numeric value, if there is one.
    pub fn from_number(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|state| *state as u16 == number)
    }

    /// Returns whether the state is final.
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }
}

impl std::fmt::Display for TaskState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        })
    }
}

/// The assignment of one version of a service's spec to one slot on one node.
#[derive(Clone, PartialEq, Eq)]
pub struct Task {
    pub id: TaskId,
    pub meta: Meta,
    pub service: ServiceId,
    /// The replica number within the service, starting at 1.
    pub slot: u32,
    /// The name of the task's container. In a Compose project it is `PROJECT-SERVICE-SLOT`.
    pub name: String,
    /// The spec of the task's revision, which its tasks share. It outlasts the revision's place in the service.
    pub spec: Arc<TaskSpec>,
    /// The service's `spec_version` when the task was created, or a later one for which `up` kept the task.
    pub spec_version: u64,
    /// The assigned node. `None` until the task is scheduled.
    pub node: Option<NodeId>,
    /// The desired state, set by the manager: `Ready`, `Running`, `Shutdown` or `Remove`. It only moves forward.
    pub desired: TaskState,
    /// The user's stop, start and restart requests for the container during the task's lifetime.
    pub intent: RunRequest,
    /// A terminated task with the same slot, spec and node, whose container this task reuses.
    pub predecessor: Option<TaskId>,
    /// Controls the reuse of anonymous volumes. With `Some(version)`, the task reuses its slot's volumes that were
    /// created for that `spec_version` or a later one, and its own volumes stay on the node for the next container.
    /// With `None`, the volumes are removed with the container.
    pub volumes_since: Option<u64>,
    /// The number of consecutive earlier tasks in this slot that failed to start or failed their health check.
    pub failed_attempts: u32,
    /// For a task of a global service, the only node on which it may run. Such a task has no slot number.
    pub pinned_node: Option<NodeId>,
    /// The fencing token. If it is set, the task may run only while its node holds a lease. A later task of the same
    /// service has a higher token.
    pub fencing_token: Option<u64>,
    /// The number of the scheduled job's run that the task belongs to.
    pub run: Option<u64>,
    /// The local volumes that tie the task's slot to its node. Empty until the task is assigned.
    pub volumes: VolumeClaims,
    /// Whether the task's node must start neither the main container nor a member that can write to a volume. The
    /// managers clear this when the node asks, so it proves that even a lost task has written nothing.
    pub needs_write_permit: bool,
    /// The status that the agent last reported.
    pub status: TaskStatus,
}

/// The position that a task fills in its service: a slot number or a node. Each position has at most one live task,
/// plus that task's replacement.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SlotKey {
    /// A slot number of a replicated service.
    Slot(u32),
    /// A node of a global service.
    Node(NodeId),
}

impl Task {
    /// Returns whether the task belongs to a project that `up` started. Only such a task reuses its slot's volumes.
    pub fn is_compose_container(&self) -> bool {
        self.volumes_since.is_some()
    }

    /// Returns whether the task has ended, or its container was stopped through the managers or through its node.
    pub fn is_down(&self) -> bool {
        let has_exited = self.status.container.as_ref().is_some_and(|container| {
            container.phase == ContainerPhase::Exited && container.restarts_done >= self.intent.restarts
        });
        let has_exited = has_exited && !self.status.has_active_member();
        self.status.state.is_terminal() || self.intent.stopped || self.status.state == TaskState::Running && has_exited
    }

    /// Returns the resources that the scheduler reserves for the task. As in Docker, a container of a Compose project
    /// reserves nothing: its memory reservation is only a soft limit.
    pub fn reservations(&self) -> Option<crate::model::Reservations> {
        (!self.is_compose_container()).then(|| self.spec.reservations())
    }

    /// Returns whether the task is serving, is meant to stay, and is on a `node` that is not down.
    pub fn is_available(&self, node: Option<&crate::model::Node>) -> bool {
        self.is_live()
            && self.status.is_serving()
            && node.is_some_and(|node| node.state != crate::model::NodeState::Down)
    }

    /// Returns the slot or node that the task fills in its service.
    pub fn slot_key(&self) -> SlotKey {
        self.pinned_node.map_or(SlotKey::Slot(self.slot), SlotKey::Node)
    }

    /// Returns whether the desired state is `Running` or earlier. The container may still have exited without being
    /// stopped.
    pub fn is_live(&self) -> bool {
        self.desired <= TaskState::Running
    }

    /// Returns whether the task's node still needs the task's networks: its container runs, is stopping, or may start.
    pub fn needs_networks(&self) -> bool {
        !self.status.state.is_terminal()
    }
}

/// The part of a service's spec that its tasks run. It never changes within a task.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TaskSpec {
    pub container: ContainerSpec,
    pub group: crate::model::TaskGroup,
    pub network: NetworkMode,
    /// Whether the container has its own DNS names and published ports, like a standalone container
    /// ([`EndpointMode::Container`]). Otherwise it is a backend of its service's load balancer.
    pub has_own_endpoint: bool,
    /// The ports that the container publishes. Empty unless it has its own endpoint.
    pub ports: Vec<PortSpec>,
    /// The TCP ports on which the container must listen before it serves.
    pub required_ports: BTreeSet<u16>,
    /// Where the task answers `forward_auth`, for when its revision is no longer stored.
    pub auth_check: Option<crate::model::AuthCheck>,
    /// The versions of `backend_ca` secrets that proxies trust until the task has ended, even if its revision is no
    /// longer stored. Empty if the container has its own endpoint.
    pub backend_cas: BTreeSet<crate::model::SecretId>,
}

/// A user's `stop`, `start` and `restart` requests for a task's container. They do not replace the container.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct RunRequest {
    /// Whether a user has stopped the container.
    pub stopped: bool,
    /// The number of `restart` requests so far. The agent restarts the container when this count exceeds the number of
    /// requests that it has already handled.
    pub restarts: u64,
}

/// The status of a task, as reported by its agent.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TaskStatus {
    pub state: TaskState,
    /// A per-task sequence number, so that an old report never overwrites a newer one.
    pub revision: u64,
    /// The time of the report.
    pub at: Timestamp,
    /// A human-readable progress message, such as `pulling image` or `waiting for db to be healthy`. Viewers read
    /// it, so it must not quote an error.
    pub message: String,
    /// The error message, if the task encountered an error.
    pub error: Option<ErrorText>,
    /// The container's status, once the container exists.
    pub container: Option<ContainerStatus>,
    /// The containers of the init steps and sidecars.
    pub members: crate::model::MemberStatuses,
    /// The IDs of the local volumes that the container mounts, by name.
    pub volumes: BTreeMap<String, VolumeId>,
    /// Whether the container has an anonymous volume, which its image may have declared.
    pub has_anonymous_volume: bool,
    /// The targets of the TLS checks that the current run fails.
    pub failed_handshakes: BTreeSet<crate::model::TlsTarget>,
    /// Whether a group has got as far as a container that can write. See [`Task::needs_write_permit`].
    pub wants_write_permit: bool,
}

/// The observed state of a container.
#[derive(Clone, PartialEq, Eq)]
pub struct ContainerStatus {
    pub id: ContainerId,
    pub phase: ContainerPhase,
    /// The host PID while the container is running.
    pub pid: Option<u32>,
    /// The exit code of the last run, or 128 + the signal number.
    pub exit_code: Option<i32>,
    /// Whether the OOM killer terminated the last run.
    pub oom_killed: bool,
    pub health: Health,
    /// The number of restarts performed by the restart policy.
    pub restart_count: u32,
    /// The value of [`RunRequest::restarts`] that the agent has acted on.
    pub restarts_done: u64,
    /// The start time of the last run.
    pub started_at: Timestamp,
    /// The exit time of the last run.
    pub finished_at: Timestamp,
    /// The container's networks and addresses.
    pub attachments: Vec<Attachment>,
}

/// Docker's container states.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum ContainerPhase {
    /// The container was created but never started.
    #[default]
    Created,
    /// The container's process is running.
    Running,
    /// The container's processes are frozen.
    Paused,
    /// The container is waiting to be restarted.
    Restarting,
    /// The container's process has exited.
    Exited,
    /// The container is being removed.
    Removing,
    /// The container could not be removed.
    Dead,
}

impl TaskStatus {
    /// Returns whether the container may receive traffic: it is running, and it is healthy or has no health check.
    pub fn is_serving(&self) -> bool {
        self.state == TaskState::Running
            && self.container.as_ref().is_some_and(|container| {
                container.phase == ContainerPhase::Running && matches!(container.health, Health::None | Health::Healthy)
            })
    }

    /// Returns whether a container has been restarted repeatedly, and its last run is less than ten seconds old.
    /// After that time, Docker also resets its restart backoff.
    pub fn is_crash_looping(&self, now: Timestamp) -> bool {
        let is_recent = now.since(self.at) < std::time::Duration::from_secs(10);
        let members = self.members.values().filter(|member| member.phase != ContainerPhase::Exited);
        is_recent && self.container.iter().chain(members).any(|container| container.restart_count > 1)
    }

    /// Returns whether the container has been started.
    pub fn has_run(&self) -> bool {
        self.container.as_ref().is_some_and(|container| container.started_at.is_set())
    }

    /// Returns whether the task ended because its node could not prepare or start the container.
    pub fn failed_to_start(&self) -> bool {
        self.state == TaskState::Rejected || self.state == TaskState::Failed && !self.has_run()
    }

    /// Returns whether `next` may replace this status: its revision is newer, and the state does not move backward or
    /// leave a terminal state.
    pub fn accepts(&self, next: &Self) -> bool {
        next.revision > self.revision && next.state >= self.state && !self.state.is_terminal()
            || self.state.is_terminal() && next.state == self.state && next.revision > self.revision
    }
}
