//! The persistent record of a container, and the read-only snapshot that API callers get. Pure.

mod group;
mod pod;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use model::compose_label::{self, ONE_OFF, PROJECT, SERVICE};
use model::confinement::CONFINED_LABEL;
use model::{
    AttachConfig, Attachment, ContainerId, ContainerPhase, ContainerSpec, ContainerStatus, NetworkMode, PortSpec,
    RunRequest, STACK_LABEL, ServiceId, Task, TaskId, TaskStatus, Timestamp,
};
use volume::VolumeOwner;

use crate::task::{ContainerState, DesiredState, Exit, HookPhase, PersistedState, StateMachine};

pub use group::{GroupRole, round_sandbox};
pub use pod::{GroupPolicy, PodMember, SandboxId};
pub use view::{AttachmentView, ContainerView, MountView};

/// The label of containers that execute a build's `RUN` step. They are hidden from listings, and the daemon removes
/// leftover ones at startup.
pub const BUILD_LABEL: &str = "io.orca.build";

/// A container as stored in the database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerRecord {
    pub id: ContainerId,
    /// The container name, which is unique on the node.
    pub name: String,
    pub spec: ContainerSpec,
    pub network: NetworkMode,
    /// The container's published ports. Empty if it [is balanced](Self::is_balanced).
    pub ports: Vec<PortSpec>,
    /// The indexes of the `ports` whose host IP is the network's default, which may change between runs.
    pub ports_with_default_ip: BTreeSet<u32>,
    /// The TCP ports on which the container must listen before its task serves.
    pub required_ports: BTreeSet<u16>,
    /// Whether to remove the container when it exits.
    pub auto_remove: bool,
    /// Whether the user asked to publish all exposed ports. They are included in `ports`.
    pub publish_all: bool,
    /// The `--volumes-from` arguments, as `CONTAINER[:ro]`. The inherited mounts are included in the spec.
    pub volumes_from: Vec<String>,
    /// The streams that the client attached to at creation, and the file to which it wrote the container ID
    /// (`--cidfile`).
    pub attach: AttachConfig,
    /// The task that owns the container, or `None` for a standalone container.
    pub task: Option<TaskRef>,
    /// Set if the task has init steps or sidecars.
    pub group: Option<GroupRole>,
    /// Set if the container belongs to a kubelet.
    pub pod: Option<PodMember>,
    /// The digest of the image's config. Empty until the image has been resolved.
    pub image_id: String,
    /// The effective entrypoint and command.
    pub args: Vec<String>,
    /// The image's labels, overridden by the spec's.
    pub labels: BTreeMap<String, String>,
    pub created_at: Timestamp,
    /// The container's networks and its addresses on them.
    pub attachments: Vec<Attachment>,
    /// The latest [`model::Node::stale_since`] of any peer when the container got its addresses, or 0. A peer that has
    /// been stale since then may know the addresses as those of another container.
    pub address_version: u64,
    /// The container's volumes and their mount targets.
    pub volumes: Vec<VolumeUse>,
    /// The last stop, start or restart request that was applied to the container's task.
    pub intent: RunRequest,
    /// The state machine's persisted state, which survives a daemon restart.
    pub lifecycle: PersistedState,
    /// The last reported status of the task.
    pub status: TaskStatus,
}

/// What decides who may read a task's container. The labels of the image have no effect on it.
#[derive(Debug, Clone)]
pub struct Owner {
    pub service: ServiceId,
    /// The stack that the labels of the spec name. The leader checks the labels of a deployer.
    pub stack: Option<String>,
}

impl Owner {
    /// Returns the owner of a container, or `None` for a standalone container.
    pub fn of(task: Option<TaskRef>, spec: &ContainerSpec) -> Option<Self> {
        let stack = spec.labels.get(CONFINED_LABEL).or(spec.labels.get(STACK_LABEL));
        Some(Self { service: task?.service, stack: stack.cloned() })
    }
}

impl ContainerRecord {
    /// Returns whether the container belongs to a build or a kubelet. Lists, events and pruning leave it out then.
    pub fn is_hidden(&self) -> bool {
        self.pod.is_some() || self.labels.contains_key(BUILD_LABEL)
    }

    /// Returns whether the container's files are of no use after its run, so that they need not survive a power loss.
    pub fn is_disposable(&self) -> bool {
        self.auto_remove || self.pod.is_some()
    }

    /// Returns whether the node creates a network namespace for the container.
    pub fn has_own_network(&self) -> bool {
        self.network != NetworkMode::Host && !self.network.is_shared() && self.pod.is_none()
    }

    /// Returns the names of the volumes that the container mounts.
    pub fn volume_names(&self) -> impl Iterator<Item = &str> {
        self.volumes.iter().map(|volume| volume.name.as_str())
    }

    /// Returns the Compose project that the container belongs to.
    ///
    /// Like the other accessors below, this ignores the labels of the image: an image must not be able to make its
    /// container a member of a project (compare containerd CVE-2026-53488).
    pub fn project(&self) -> Option<&str> {
        self.spec.labels.get(PROJECT).map(String::as_str)
    }

    /// Returns the Compose service that the container belongs to.
    pub fn service(&self) -> Option<&str> {
        self.spec.labels.get(SERVICE).map(String::as_str)
    }

    /// Returns the name of the container's project or stack.
    pub fn project_or_stack(&self) -> Option<&str> {
        self.spec.project_or_stack()
    }

    /// Returns the labels of the spec. For a container of a Compose project, adds the labels that differ between the
    /// containers of one service.
    pub fn own_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.spec.labels.clone();
        let Some(service) = self.service().filter(|_| labels.contains_key(compose_label::VERSION)) else {
            return labels;
        };
        labels.insert(compose_label::IMAGE.into(), self.image_id.clone());

        let Some(TaskRef { slot, spec_version, volumes_since, .. }) = self.task else { return labels };
        labels.insert(compose_label::CONTAINER_NUMBER.into(), slot.to_string());
        // As in Compose, a container counts as a replacement if it inherits anonymous volumes.
        if spec_version > 1 && volumes_since.is_some_and(|since| since < spec_version) {
            let short = format!("{service}-{slot}");
            let replaced = if self.name.ends_with(&short) { short } else { self.name.clone() };
            labels.insert(compose_label::REPLACE.into(), replaced);
        }
        labels
    }

    /// Returns whether the container may run only while the node holds a lease.
    pub fn needs_lease(&self) -> bool {
        self.task.is_some_and(|task| task.fence.is_some())
    }

    /// Returns whether the container is a backend of a service's load balancer. Its aliases and published ports then
    /// belong to the service.
    pub fn is_balanced(&self) -> bool {
        self.task.is_some_and(|task| !task.has_own_endpoint)
    }

    /// Returns whether the container belongs to a task that is not a project's.
    pub fn is_swarm_task(&self) -> bool {
        self.task.is_some_and(|task| task.volumes_since.is_none())
    }

    /// Returns the volumes and host paths for which the container's group waits until their last writer has stopped.
    pub fn exclusive_storage(&self) -> impl Iterator<Item = &str> {
        self.group_mounts().filter_map(|mount| exclusive_storage(mount, self.is_swarm_task()))
    }

    /// Returns a static address in whose place the container has a dynamic one.
    pub fn missing_static_address(&self) -> Option<std::net::IpAddr> {
        self.network.attachments().iter().zip(&self.attachments).find_map(|(spec, on)| {
            let mut wanted = spec.ipv4_address.into_iter().chain(spec.ipv6_address);
            wanted.find(|wanted| on.addresses.iter().any(|own| own.is_ipv4() == wanted.is_ipv4() && own != wanted))
        })
    }

    /// Returns whether this is a one-off container (`compose run`), which belongs to a project but not to a task.
    pub fn is_one_off(&self) -> bool {
        self.spec.labels.get(ONE_OFF).is_some_and(|value| value == "True")
    }
}

/// A reference to the task that owns a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskRef {
    pub task: TaskId,
    pub service: ServiceId,
    pub slot: u32,
    /// The version of the service spec that the task was created from.
    pub spec_version: u64,
    /// The oldest spec version whose anonymous volumes this task reuses from earlier containers in its slot. If set,
    /// the task's own anonymous volumes are also kept for the next container. A swarm task has `None`.
    pub volumes_since: Option<u64>,
    /// See [`Task::is_replica`].
    pub is_replica: bool,
    /// The fencing token. If set, the container may run only while the node holds a lease.
    pub fence: Option<u64>,
    /// Whether the container has its own DNS names and published ports, as in a Compose project.
    pub has_own_endpoint: bool,
}

impl TaskRef {
    /// Creates a reference to `task`.
    pub fn from_task(task: &Task) -> Self {
        let has_own_endpoint = task.spec.has_own_endpoint;
        let Task { id: task, service, slot, spec_version, volumes_since, is_replica, fencing_token, .. } = *task;
        Self { task, service, slot, spec_version, volumes_since, is_replica, fence: fencing_token, has_own_endpoint }
    }

    /// See [`Task::keeps_volumes`].
    pub fn keeps_volumes(&self) -> bool {
        self.is_replica || self.volumes_since.is_some()
    }

    /// Returns the owner to record for an anonymous volume that this task's main container mounts at `target`.
    pub fn volume_owner(&self, target: &str) -> VolumeOwner {
        let Self { service, slot, spec_version, .. } = *self;
        VolumeOwner { service, slot, member: None, target: target.to_owned(), spec_version }
    }
}

/// A volume that a container mounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeUse {
    /// The mount path in the container.
    pub target: String,
    /// The name of the volume.
    pub name: String,
    /// Whether the volume is anonymous, and can therefore be removed with the container.
    pub anonymous: bool,
}

/// Builds the externally visible status of a container from its record and state machine.
pub fn container_status(record: &ContainerRecord, machine: &StateMachine) -> ContainerStatus {
    ContainerStatus { attachments: record.attachments.clone(), ..machine_status(record.id, machine) }
}

/// Builds the status of a container without its addresses.
pub fn machine_status(id: ContainerId, machine: &StateMachine) -> ContainerStatus {
    let last = machine.last_exit();
    let (pid, started_at) = match machine.state() {
        ContainerState::Running { pid, started_at } => (Some(pid), started_at),
        _ => (None, last.map_or(Timestamp::NEVER, |exit: Exit| exit.started_at)),
    };

    ContainerStatus {
        id,
        phase: machine.phase(),
        pid,
        exit_code: last.map(|exit| exit.code),
        oom_killed: last.is_some_and(|exit| exit.oom_killed),
        health: machine.health(),
        restart_count: machine.restart_count(),
        restarts_done: machine.restarts_done(),
        started_at,
        finished_at: last.map_or(Timestamp::NEVER, |exit| exit.finished_at),
        attachments: Vec::new(),
    }
}

/// Returns the storage of `mount` that has one writer at a time. Outside a swarm, bind mounts follow Docker's rules.
pub fn exclusive_storage(mount: &model::Mount, is_swarm_task: bool) -> Option<&str> {
    if is_swarm_task { mount.exclusive_storage() } else { mount.exclusive_volume() }
}

/// Describes the wait for the container `writer` to stop.
fn writer_message(record: &ContainerRecord, writer: ContainerId) -> String {
    let describe = |name: &str| if name.contains('/') { name.to_owned() } else { format!("volume {name}") };
    let storage = Vec::from_iter(BTreeSet::from_iter(record.exclusive_storage()).into_iter().map(describe));
    let storage = if storage.is_empty() { "its anonymous volumes".into() } else { storage.join(" or ") };
    format!("waiting for container {} to stop writing to {storage}", writer.short())
}

/// Builds the task status to report. The caller sets its revision and timestamp.
pub fn task_status(record: &ContainerRecord, machine: &StateMachine) -> TaskStatus {
    let container = ContainerStatus { health: machine.task_health(), ..container_status(record, machine) };
    let message = match (machine.state(), container.phase) {
        (ContainerState::Running { .. } | ContainerState::Waiting { .. }, _)
            if let Some(reason) = machine.passive_reason() =>
        {
            reason.into()
        }
        (ContainerState::New | ContainerState::Preparing, _) => {
            let image = record.spec.image.split('@').next().unwrap_or_default();
            format!("preparing image {image}, volumes and networks")
        }
        (ContainerState::Prepared | ContainerState::Exited, _)
            if let DesiredState::AwaitVolumes { writer: Some(writer) } = machine.desired_state() =>
        {
            writer_message(record, writer)
        }
        (ContainerState::Prepared, _) => "ready to start".into(),
        (ContainerState::Starting, _) => "starting".into(),
        (ContainerState::Running { .. }, _) => match machine.hook() {
            Some((HookPhase::PreStop, index)) if index as usize >= record.spec.pre_stop.len() => "running".into(),
            Some((turn, index)) => format!("running, with {turn} hook {}", index + 1),
            None if let Some(message) = machine.probe_message() => message,
            None if let Some(message) = machine.listen_diagnosis() => message.into(),
            None if machine.is_awaiting_listener() => {
                crate::task::listen_message(&record.required_ports, " and ", &BTreeSet::new())
            }
            None if let Some(address) = record.missing_static_address() => format!(
                "running with a dynamic address until it gets {address}, which needs a manager, a subnet that contains \
                 it, and no other holder, such as an old entry in `orca node ls`"
            ),
            None => "running".into(),
        },
        (ContainerState::Waiting { .. }, _) if machine.are_starts_suspended() => "stopped with its node".into(),
        (ContainerState::Waiting { .. }, _) if let Some(message) = machine.probe_message() => message,
        (ContainerState::Waiting { .. }, _) => {
            format!("restarting after code {}", container.exit_code.unwrap_or_default())
        }
        (ContainerState::Exited, ContainerPhase::Exited) if machine.is_stopped() => "stopped by user".into(),
        (ContainerState::Exited, _) if machine.desired_state() == DesiredState::AwaitLease => {
            "on hold until this node can reach a manager".into()
        }
        (ContainerState::Exited, ContainerPhase::Exited) => {
            format!("exited with code {}", container.exit_code.unwrap_or_default())
        }
        (ContainerState::Exited, _) => "could not be started".into(),
        (ContainerState::Rejected, _) => "could not be prepared".into(),
        (ContainerState::Removing | ContainerState::Removed, _) => "being removed".into(),
    };

    TaskStatus {
        state: machine.task_state(),
        revision: 0,
        at: Timestamp::NEVER,
        message,
        error: machine.error().cloned(),
        container: Some(container),
        members: BTreeMap::new(),
        volumes: BTreeMap::new(),
        has_anonymous_volume: record.volumes.iter().any(|volume| volume.anonymous),
        anonymous_paths: record.volumes.iter().filter(|it| it.anonymous).map(|it| it.target.clone()).collect(),
        storage: record.status.storage,
    }
}
