//! Conversions for tasks and task statuses.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{ServiceId, TaskSpec};

use super::encoding::{
    Encoding, Enum, List, Map, Message, Narrow, OmitDefault, Optional, Required, Same, StateNumber, Text, Texts, Time,
    messages,
};
use super::volume::Claim;
use super::{or_default, parse_field, parse_optional, required};
use crate::{Error, types};

messages! {
    TaskSpec as "task_spec" {
        container: Required,
        group: OmitDefault,
        network: Required,
        has_own_endpoint,
        ports: List<Message>,
        required_ports: List<Narrow>,
        auth_check: Optional<Message>,
        backend_cas: List<Text>,
    }

    TaskStatus as "task_status" {
        state: StateNumber,
        revision,
        at: Time,
        message,
        error & public_error: Texts,
        container: Optional<Message>,
        members: Map<Same, Message>,
        volumes: Map<Same, Text>,
        has_anonymous_volume,
        anonymous_paths: List<Same>,
        storage: Enum,
    }

    ContainerStatus as "container_status" {
        id: Text,
        phase: Enum,
        pid,
        exit_code,
        oom_killed,
        health: Enum,
        restart_count,
        restarts_done,
        started_at: Time,
        finished_at: Time,
        attachments: List<Message>,
    }

    RunRequest as "intent" { stopped, restarts }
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
/// the revision, so that the message does not grow with the product of replicas and spec size.
#[derive(Debug, Default)]
pub struct RevisionSpecs(BTreeMap<(ServiceId, u64), Arc<TaskSpec>>);

impl RevisionSpecs {
    /// Treats the spec of `task` as given, because the receiver has the task already.
    pub fn remember(&mut self, task: &model::Task) {
        self.0.insert((task.service, task.spec_version), task.spec.clone());
    }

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
            is_replica,
            failed_attempts,
            pinned_node,
            fencing_token,
            run,
            volumes,
            home,
            storage_check_since,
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
            desired: StateNumber::encode(desired),
            intent: Some(intent.into()),
            predecessor: predecessor.map(|task| task.to_string()),
            volumes_since,
            is_replica,
            failed_attempts,
            pinned_node: pinned_node.map(|node| node.to_string()),
            fencing_token,
            run,
            volumes: Map::<Same, Claim>::encode(volumes),
            home: home.map(|node| node.to_string()),
            storage_check_since: storage_check_since.map(|at| at.0),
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
            is_replica,
            failed_attempts,
            pinned_node,
            fencing_token,
            run,
            volumes,
            home,
            storage_check_since,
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
            desired: StateNumber::decode("task.desired", desired)?,
            intent: or_default(intent)?,
            predecessor: parse_optional("task.predecessor", predecessor)?,
            volumes_since,
            is_replica,
            failed_attempts,
            pinned_node: parse_optional("task.pinned_node", pinned_node)?,
            fencing_token,
            run,
            volumes: Map::<Same, Claim>::decode("task.volumes", volumes)?,
            home: parse_optional("task.home", home)?,
            storage_check_since: storage_check_since.map(model::Timestamp),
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
