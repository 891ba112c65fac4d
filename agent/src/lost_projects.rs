//! Keeps the containers of Compose projects that no manager has a record of. Pure.
//!
//! A manager with a new log assigns no tasks, so their containers would be removed, and the next `orca up` would start
//! with empty anonymous volumes. Standalone containers keep running instead, and `up` takes over their volumes, as it
//! does from Docker Compose.

use model::Assignments;

use crate::record::ContainerRecord;
use crate::task::DesiredState;
use crate::worker::is_of_project;

/// Whether the node has the log in which a manager keeps its Compose projects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProjectLog {
    /// The log exists.
    Present,
    /// The log is about to be created: the node is new, or an operator has moved the log away.
    Missing,
}

/// Returns whether a container is a replica of a project's service, and is meant to stay.
pub(crate) fn is_replica(record: &ContainerRecord) -> bool {
    let is_leaving = matches!(record.lifecycle.desired_state, DesiredState::Remove { .. });
    record.task.is_some_and(|task| task.volumes_since.is_some()) && !record.is_member() && !is_leaving
}

/// Makes a replica standalone.
pub(crate) fn release(record: &mut ContainerRecord) {
    // No manager would end a wait, or replace a container that it has shut down.
    if record.lifecycle.desired_state != DesiredState::Run {
        record.lifecycle.desired_state = DesiredState::Created;
    }
    record.spec.labels = record.own_labels();
    record.task = None;
}

/// Removes the projects from stored assignments, so that their tasks get no new containers.
pub(crate) fn unassign(assigned: &mut Assignments) {
    assigned.tasks.retain(|_, task| !task.is_compose_container());
    assigned.endpoints.retain(|_, endpoint| !is_of_project(endpoint));
}
