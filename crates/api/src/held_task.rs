//! The tasks that a node reports when it connects, from which restored managers rebuild their records.

use model::{Assignments, MountSource, ServiceId, Task, TaskId, TaskSpec, TaskState};
use prost::Message;

use crate::convert::parse_field;
use crate::{Error, types};

/// The maximum number of tasks in a report, which must fit into a hello message. A restore replaces any others.
pub const TASKS_MAX: usize = 4000;
/// The maximum length of a name in bytes.
pub const NAME_MAX: usize = 100;
/// The maximum number of volumes that are reported for a task.
const VOLUMES_MAX: usize = 16;

/// A task that a node still wants to run, or that has completed there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldTask {
    pub id: TaskId,
    pub service: ServiceId,
    pub slot: u32,
    /// The task's name, for messages only.
    pub name: String,
    /// See [`spec_digest`].
    pub spec_digest: u64,
    /// The last desired state that the node received.
    pub desired: TaskState,
    /// The number of restart requests that the node has received.
    pub restarts: u32,
    /// The digests of the first items of [`written_by`].
    pub volumes: Vec<u32>,
}

impl HeldTask {
    /// Returns whether the task is known to write to the local volume or host path `name`.
    pub fn mounts(&self, name: &str) -> bool {
        self.volumes.contains(&name_digest(name))
    }

    /// Returns the volume of `earlier` in whose place this task mounts another one, if any.
    pub fn replaced_volume<'a>(&self, earlier: &'a Task) -> Option<&'a str> {
        let mut names = written_by(earlier);
        let has_other = self.volumes.iter().any(|own| names.clone().all(|name| name_digest(name) != *own));
        let is_known = has_other && self.volumes.len() < VOLUMES_MAX;
        names.find(|name| is_known && !self.mounts(name))
    }
}

/// Returns the local volumes and the host paths that a task may write to.
pub fn written_by(task: &Task) -> impl Iterator<Item = &str> + Clone {
    let is_read_only = move |volume: &str| {
        let is_source =
            |source: &MountSource| matches!(source, MountSource::Volume { name: Some(it), .. } if it == volume);
        task.spec.mounts().filter(|mount| is_source(&mount.source)).map(|mount| mount.read_only).min() == Some(true)
    };

    let volumes = task.volumes.keys().map(String::as_str).filter(move |name| !is_read_only(name));
    volumes.chain(task.spec.mounts().filter_map(model::Mount::writable_path))
}

/// Returns the report of a node with these assignments.
pub fn report(assigned: &Assignments, is_complete: impl Fn(TaskId) -> bool) -> Vec<HeldTask> {
    let is_held = |task: &&Task| task.is_live() || task.desired == TaskState::Shutdown && is_complete(task.id);
    let summarize = |task: &Task| HeldTask {
        id: task.id,
        service: task.service,
        slot: task.slot,
        name: task.name.chars().take(NAME_MAX).collect(),
        spec_digest: spec_digest(&task.spec),
        desired: task.desired,
        restarts: u32::try_from(task.intent.restarts).unwrap_or(u32::MAX),
        volumes: written_by(task).take(VOLUMES_MAX).map(name_digest).collect(),
    };

    assigned.tasks.values().map(|task| &**task).filter(is_held).take(TASKS_MAX).map(summarize).collect()
}

/// Returns a number that identifies a spec. Its version does not, because a restore makes versions repeat.
pub fn spec_digest(spec: &TaskSpec) -> u64 {
    digest(&types::TaskSpec::from(spec.clone()).encode_to_vec())
}

fn name_digest(name: &str) -> u32 {
    digest(name.as_bytes()) as u32
}

fn digest(data: &[u8]) -> u64 {
    let digest = ring::digest::digest(&ring::digest::SHA256, data);
    u64::from_le_bytes(digest.as_ref().first_chunk().copied().unwrap_or_default())
}

impl From<HeldTask> for types::HeldTask {
    fn from(HeldTask { id, service, slot, name, spec_digest, desired, restarts, volumes }: HeldTask) -> Self {
        Self {
            id: id.to_string(),
            service: service.to_string(),
            slot,
            name,
            spec_digest,
            desired: desired as u32,
            restarts,
            volumes,
        }
    }
}

impl TryFrom<types::HeldTask> for HeldTask {
    type Error = Error;

    fn try_from(task: types::HeldTask) -> Result<Self, Error> {
        let types::HeldTask { id, service, slot, name, spec_digest, desired, restarts, volumes } = task;
        let state = u16::try_from(desired).ok().and_then(TaskState::from_number);

        Ok(Self {
            id: parse_field("held_task.id", id)?,
            service: parse_field("held_task.service", service)?,
            slot,
            name,
            spec_digest,
            desired: state.ok_or_else(|| Error::Invalid { field: "held_task.desired", value: desired.to_string() })?,
            restarts,
            volumes: volumes.into_iter().take(VOLUMES_MAX).collect(),
        })
    }
}
