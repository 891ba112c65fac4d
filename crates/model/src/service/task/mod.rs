//! Tasks. A task assigns one version of a service's spec to one slot on one node.

mod counts;
mod group;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    Attachment, ContainerId, ContainerSpec, EndpointMode, ErrorText, Health, Meta, NetworkMode, NodeId, PortSpec,
    ServiceId, ServiceSpec, TaskId, Timestamp, VolumeClaims, VolumeId,
};
pub use counts::*;
pub use group::{GROUP_MEMBER_LABEL, GroupMember, MemberRole, MemberStatuses, TaskGroup};

/// The lifecycle state of a task. It only moves forward. The numbers are those of SwarmKit's `TaskState` and leave gaps
/// for new states.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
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
#[derive(Debug, Clone, PartialEq, Eq)]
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
    /// A swarm task has `None`.
    pub volumes_since: Option<u64>,
    /// Whether the task is a replica of a long-running swarm service, and so shares its anonymous volumes with the
    /// earlier and later tasks of its slot. Those of a job or a canary are removed with the container.
    pub is_replica: bool,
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
    /// The node with the slot's exclusive host path or anonymous volume. The slot waits for it until it is drained or
    /// removed.
    pub home: Option<NodeId>,
    /// Asks the node whether a file on the task's exclusive storage has changed since this time on its clock.
    pub storage_check_since: Option<Timestamp>,
    /// The status that the agent last reported.
    pub status: TaskStatus,
}

/// The position that a task fills in its service: a slot number or a node. Each position has at most one live task,
/// plus that task's replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SlotKey {
    /// A slot number of a replicated service.
    Slot(u32),
    /// A node of a global service.
    Node(NodeId),
}

impl Task {
    /// Returns whether the task belongs to a project that `up` started.
    pub fn is_compose_container(&self) -> bool {
        self.volumes_since.is_some()
    }

    /// Returns whether the task's anonymous volumes stay on the node for the next task of its slot.
    pub fn keeps_volumes(&self) -> bool {
        self.is_replica || self.is_compose_container()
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
    pub fn reservations(&self) -> Option<crate::Reservations> {
        (!self.is_compose_container()).then(|| self.spec.reservations())
    }

    /// Returns whether the task's replacement must run on the same node, because it has data there or its service is
    /// global.
    pub fn is_tied_to_node(&self) -> bool {
        self.pinned_node.is_some() || !self.volumes.is_empty() || self.home.is_some()
    }

    /// Returns whether the task's slot keeps data in an anonymous volume of its `service`.
    pub fn keeps_anonymous_volume(&self, service: Option<&crate::Service>) -> bool {
        self.is_replica && service.is_some_and(crate::Service::has_anonymous_volume)
    }

    /// Says that the task waits for its [`home`](Self::home), and which commands end the wait.
    pub fn describe_wait(&self, service: Option<&crate::Service>, home: &crate::Node) -> String {
        let name = home.name();
        if !self.keeps_anonymous_volume(service) {
            return format!(
                "it writes to its host path on node {name}, and waits for that node: to start elsewhere without those \
                 files, run `orca node update --availability drain {name}`"
            );
        }

        let activate = match home.spec.availability {
            crate::Availability::Active => String::new(),
            _ => format!("to start it there, run `orca node update --availability active {name}`; "),
        };
        let demote = match home.spec.role {
            crate::NodeRole::Manager => format!("`orca node demote {name}` and "),
            crate::NodeRole::Worker => String::new(),
        };
        format!(
            "it writes to its anonymous volume on node {name}, and waits for that node: {activate}to start elsewhere \
             without those files, run {demote}`orca node rm --force {name}`"
        )
    }

    /// Returns whether the task is serving, is meant to stay, and is on a `node` that is not down.
    pub fn is_available(&self, node: Option<&crate::Node>) -> bool {
        self.is_live() && self.status.is_serving() && node.is_some_and(|node| node.state != crate::NodeState::Down)
    }

    /// Returns whether the task counts as a running replica: it is available, and is not in a crash loop.
    pub fn counts_as_running(&self, node: Option<&crate::Node>, now: Timestamp) -> bool {
        self.is_available(node) && !self.status.is_crash_looping(now)
    }

    /// Returns the slot or node that the task fills in its service.
    pub fn slot_key(&self) -> SlotKey {
        self.pinned_node.map_or(SlotKey::Slot(self.slot), SlotKey::Node)
    }

    /// Returns the task's slot, unless its service is global.
    pub fn replica_slot(&self) -> Option<u32> {
        self.pinned_node.is_none().then_some(self.slot)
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
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskSpec {
    pub container: ContainerSpec,
    pub group: crate::TaskGroup,
    pub network: NetworkMode,
    /// Whether the container has its own DNS names and published ports, like a standalone container
    /// ([`EndpointMode::Container`]). Otherwise it is a backend of its service's load balancer.
    pub has_own_endpoint: bool,
    /// The ports that the container publishes. Empty unless it has its own endpoint.
    pub ports: Vec<PortSpec>,
    /// The TCP ports on which the container must listen before it serves.
    pub required_ports: BTreeSet<u16>,
    /// Where the task answers `forward_auth`. A restore recognizes a task by a hash that covers this field.
    pub auth_check: Option<crate::AuthCheck>,
    /// The versions of `backend_ca` secrets that proxies trust until the task has ended, even if its revision is no
    /// longer stored. Empty if the container has its own endpoint.
    pub backend_cas: BTreeSet<crate::SecretId>,
}

impl From<&ServiceSpec> for TaskSpec {
    fn from(service: &ServiceSpec) -> Self {
        let has_own_endpoint = service.endpoint_mode == EndpointMode::Container;
        Self {
            container: service.container.clone(),
            group: service.group.clone(),
            network: service.network.clone(),
            has_own_endpoint,
            ports: service.container_ports().unwrap_or_default().to_vec(),
            required_ports: service.required_ports(),
            auth_check: service.auth_check(),
            backend_cas: service.backend_ca_ids().filter(|_| !has_own_endpoint).collect(),
        }
    }
}

/// A user's `stop`, `start` and `restart` requests for a task's container. They do not replace the container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRequest {
    /// Whether a user has stopped the container.
    pub stopped: bool,
    /// The number of `restart` requests so far. The agent restarts the container when this count exceeds the number of
    /// requests that it has already handled.
    pub restarts: u64,
}

/// The status of a task, as reported by its agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub members: crate::MemberStatuses,
    /// The IDs of the local volumes that the container mounts, by name.
    #[serde(skip)]
    pub volumes: BTreeMap<String, VolumeId>,
    /// Whether the container has an anonymous volume, which its image may have declared.
    #[serde(skip)]
    pub has_anonymous_volume: bool,
    /// The paths of those volumes in their containers. An older node reports none.
    #[serde(skip)]
    pub anonymous_paths: BTreeSet<String>,
    /// The answer to [`Task::storage_check_since`].
    #[serde(skip)]
    pub storage: StorageCheck,
}

/// What a node has found on the exclusive storage of a task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StorageCheck {
    #[default]
    Unanswered,
    /// No file has changed, but a container of the task could still run.
    UnchangedSoFar,
    /// No file has changed, and the task had ended before the node looked.
    Unchanged,
    /// A file has changed, or the node could not check.
    Changed,
}

/// The observed state of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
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

impl std::fmt::Display for ContainerPhase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Exited => "exited",
            Self::Removing => "removing",
            Self::Dead => "dead",
        })
    }
}

impl ContainerStatus {
    /// Returns whether the container has ever had a process. A failed restart leaves no start time, but a container
    /// that has never run has not exited either.
    pub fn has_ever_run(&self) -> bool {
        self.started_at.is_set() || matches!(self.phase, ContainerPhase::Exited | ContainerPhase::Restarting)
    }
}

impl TaskStatus {
    /// The words in a message that precede the addresses which a container has opened instead of the awaited ones.
    pub const LISTENS_ELSEWHERE: &str = "; it listens on ";

    /// Returns whether the container has passed its health check, if it has one, but listens only on other ports.
    pub fn listens_elsewhere(&self) -> bool {
        self.message.contains(Self::LISTENS_ELSEWHERE)
    }

    /// Returns whether the message says more than the name of the state.
    pub fn has_detail(&self) -> bool {
        !self.message.is_empty() && self.message != self.state.to_string()
    }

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

    /// Returns whether the container is running although one of its hooks has failed.
    pub fn is_running_with_error(&self) -> bool {
        self.error.is_some() && self.container.as_ref().is_some_and(|it| it.phase == ContainerPhase::Running)
    }

    /// Returns whether `next` may replace this status: its revision is newer, and the state does not move backward or
    /// leave a terminal state.
    pub fn accepts(&self, next: &Self) -> bool {
        next.revision > self.revision && next.state >= self.state && !self.state.is_terminal()
            || self.state.is_terminal() && next.state == self.state && next.revision > self.revision
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_state_numbers_are_ordered_and_round_trip() {
        assert!(TaskState::ALL.is_sorted());
        for state in TaskState::ALL {
            assert_eq!(TaskState::from_number(state as u16), Some(state));
        }
        assert_eq!(TaskState::from_number(1), None);
    }

    #[test]
    fn task_status_never_moves_backward() {
        let at = |state, revision| TaskStatus { state, revision, ..TaskStatus::default() };
        assert!(at(TaskState::Ready, 1).accepts(&at(TaskState::Running, 2)));
        assert!(at(TaskState::Running, 1).accepts(&at(TaskState::Running, 2)));
        assert!(!at(TaskState::Running, 2).accepts(&at(TaskState::Running, 2)));
        assert!(!at(TaskState::Running, 1).accepts(&at(TaskState::Ready, 2)));
        assert!(!at(TaskState::Failed, 1).accepts(&at(TaskState::Orphaned, 2)));
    }
}
