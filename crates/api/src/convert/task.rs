//! Conversions for tasks and task statuses.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{ServiceId, TaskSpec, TaskState, Timestamp};

use super::volume::{claims_from_wire, claims_to_wire, ids_from_wire, ids_to_wire};
use super::{WireEnum, from_wire_list, or_default, parse_field, parse_optional, port, required, to_wire_list};
use crate::{Error, types};

fn state(field: &'static str, number: u32) -> Result<TaskState, Error> {
    let state = u16::try_from(number).ok().and_then(TaskState::from_number);
    state.ok_or_else(|| Error::invalid(field, number))
}

impl From<model::Task> for types::Task {
    fn from(task: model::Task) -> Self {
        RevisionSpecs::default().encode(task)
    }
}

impl TryFrom<types::Task> for model::Task {
    type Error = Error;

    fn try_from(task: types::Task) -> Result<Self, Error> {
        RevisionSpecs::default().decode(task)
    }
}

/// Converts the tasks of one message, in order. The first task of a revision carries its spec, and the others refer to
/// the revision, so that the message does not grow with the product of replicas and spec size (ADR 83).
#[derive(Debug, Default)]
pub struct RevisionSpecs(BTreeMap<(ServiceId, u64), Arc<TaskSpec>>);

impl RevisionSpecs {
    /// Encodes the next task, without its spec if the previous task of its revision had an equal one.
    pub fn encode(&mut self, task: model::Task) -> types::Task {
        let model::Task {
            id,
            meta,
            service,
            slot,
            name,
            spec,
            spec_version,
            node,
            desired,
            intent,
            predecessor,
            volumes_since,
            failed_attempts,
            pinned_node,
            fencing_token,
            run,
            volumes,
            status,
        } = task;
        let is_known = self.0.insert((service, spec_version), spec.clone()).is_some_and(|known| known == spec);

        types::Task {
            id: id.to_string(),
            meta: Some(meta.into()),
            service: service.to_string(),
            slot,
            name,
            spec: (!is_known).then(|| Arc::unwrap_or_clone(spec).into()),
            spec_version,
            node: node.map(|node| node.to_string()),
            desired: u32::from(desired as u16),
            intent: Some(intent.into()),
            predecessor: predecessor.map(|task| task.to_string()),
            volumes_since,
            failed_attempts,
            pinned_node: pinned_node.map(|node| node.to_string()),
            fencing_token,
            run,
            volumes: claims_to_wire(volumes),
            status: Some(status.into()),
        }
    }

    /// Decodes the next task. The tasks of a revision share their spec.
    ///
    /// # Errors
    /// Fails if a field is invalid, or if the task refers to a revision whose spec has not been given.
    pub fn decode(&mut self, task: types::Task) -> Result<model::Task, Error> {
        let types::Task {
            id,
            meta,
            service,
            slot,
            name,
            spec,
            spec_version,
            node,
            desired,
            intent,
            predecessor,
            volumes_since,
            failed_attempts,
            pinned_node,
            fencing_token,
            run,
            volumes,
            status,
        } = task;
        let id = parse_field("task.id", id)?;
        let service = parse_field("task.service", service)?;

        Ok(model::Task {
            id,
            meta: or_default(meta)?,
            service,
            slot,
            name,
            spec: self.resolve((service, spec_version), spec)?,
            spec_version,
            node: parse_optional("task.node", node)?,
            desired: state("task.desired", desired)?,
            intent: or_default(intent)?,
            predecessor: parse_optional("task.predecessor", predecessor)?,
            volumes_since,
            failed_attempts,
            pinned_node: parse_optional("task.pinned_node", pinned_node)?,
            fencing_token,
            run,
            volumes: claims_from_wire(volumes)?,
            status: or_default(status)?,
        })
    }

    fn resolve(&mut self, revision: (ServiceId, u64), given: Option<types::TaskSpec>) -> Result<Arc<TaskSpec>, Error> {
        if let (None, Some(known)) = (&given, self.0.get(&revision)) {
            return Ok(known.clone());
        }

        let given: Arc<TaskSpec> = Arc::new(required(given, "task.spec")?);
        let known = self.0.entry(revision).or_insert_with(|| given.clone());
        if *known != given {
            *known = given;
        }
        Ok(known.clone())
    }
}

impl From<TaskSpec> for types::TaskSpec {
    fn from(TaskSpec { container, network, has_own_endpoint, ports, required_ports }: TaskSpec) -> Self {
        Self {
            container: Some(container.into()),
            network: Some(network.into()),
            has_own_endpoint,
            ports: to_wire_list(ports),
            required_ports: to_wire_list(required_ports),
        }
    }
}

impl TryFrom<types::TaskSpec> for TaskSpec {
    type Error = Error;

    fn try_from(
        types::TaskSpec { container, network, has_own_endpoint, ports, required_ports }: types::TaskSpec,
    ) -> Result<Self, Error> {
        let container = required(container, "task_spec.container")?;
        let required_ports = required_ports.into_iter().map(|number| port("task_spec.required_ports", number));
        Ok(Self {
            container,
            network: required(network, "task_spec.network")?,
            has_own_endpoint,
            ports: from_wire_list(ports)?,
            required_ports: required_ports.collect::<Result<_, _>>()?,
        })
    }
}

impl From<model::TaskStatus> for types::TaskStatus {
    fn from(status: model::TaskStatus) -> Self {
        let model::TaskStatus { state, revision, at, message, error, container, volumes, has_anonymous_volume } =
            status;
        let container = container.map(Into::into);
        Self {
            state: u32::from(state as u16),
            revision,
            at: at.0,
            message,
            error,
            container,
            volumes: ids_to_wire(volumes),
            has_anonymous_volume,
        }
    }
}

impl TryFrom<types::TaskStatus> for model::TaskStatus {
    type Error = Error;

    fn try_from(status: types::TaskStatus) -> Result<Self, Error> {
        let types::TaskStatus { state: number, revision, at, message, error, container, volumes, has_anonymous_volume } =
            status;
        Ok(Self {
            state: state("task_status.state", number)?,
            revision,
            at: Timestamp(at),
            message,
            error,
            container: container.map(TryInto::try_into).transpose()?,
            volumes: ids_from_wire("task_status.volumes", volumes)?,
            has_anonymous_volume,
        })
    }
}

impl From<model::ContainerStatus> for types::ContainerStatus {
    fn from(status: model::ContainerStatus) -> Self {
        let model::ContainerStatus {
            id,
            phase,
            pid,
            exit_code,
            oom_killed,
            health,
            restart_count,
            restarts_done,
            started_at,
            finished_at,
            attachments,
        } = status;

        Self {
            id: id.to_string(),
            phase: phase.number(),
            pid,
            exit_code,
            oom_killed,
            health: health.number(),
            restart_count,
            restarts_done,
            started_at: started_at.0,
            finished_at: finished_at.0,
            attachments: to_wire_list(attachments),
        }
    }
}

impl TryFrom<types::ContainerStatus> for model::ContainerStatus {
    type Error = Error;

    fn try_from(status: types::ContainerStatus) -> Result<Self, Error> {
        let types::ContainerStatus {
            id,
            phase,
            pid,
            exit_code,
            oom_killed,
            health,
            restart_count,
            restarts_done,
            started_at,
            finished_at,
            attachments,
        } = status;

        Ok(Self {
            id: parse_field("container_status.id", id)?,
            phase: WireEnum::from_number("container_status.phase", phase)?,
            pid,
            exit_code,
            oom_killed,
            health: WireEnum::from_number("container_status.health", health)?,
            restart_count,
            restarts_done,
            started_at: Timestamp(started_at),
            finished_at: Timestamp(finished_at),
            attachments: from_wire_list(attachments)?,
        })
    }
}
