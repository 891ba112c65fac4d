//! Keeps the daemon away from the containers on which it has crashed repeatedly.

use model::{ContainerId, ServiceId, Task};
use sys::crash::{self, Stage, Subject};

use super::{ContainerManager, ContainerManagerInner};
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// Returns the subject of a task: its revision, because a replacement task has a new ID and would crash the same way.
pub(super) fn of_task(task: &Task) -> Subject {
    of_revision(task.service, task.spec_version)
}

pub(super) fn of_container(record: &ContainerRecord) -> Subject {
    match record.task {
        Some(task) => of_revision(task.service, task.spec_version),
        None => Subject { stage: Stage::Run, id: record.id.leading_bits(), revision: 0 },
    }
}

fn of_revision(service: ServiceId, spec_version: u64) -> Subject {
    Subject { stage: Stage::Run, id: service.bits(), revision: spec_version }
}

pub(super) fn applies_to(Subject { stage, id, revision }: Subject) -> bool {
    crash::has_repeated(stage, id, revision..=revision)
}

/// Logs and returns [`Error::Quarantined`] if `subject`, to which the container `name` belongs, is quarantined.
pub(super) fn check(subject: Subject, name: &str) -> Result<()> {
    if applies_to(subject) {
        tracing::error!(container = name, "{}", Error::Quarantined);
        return Err(Error::Quarantined);
    }
    Ok(())
}

impl ContainerManagerInner {
    pub(super) fn subject(&self, id: ContainerId) -> Option<Subject> {
        self.state.lock().entries.get(&id).map(|entry| of_container(&entry.record))
    }

    pub(super) fn check_quarantine(&self, id: ContainerId) -> Result<()> {
        let state = self.state.lock();
        state.entries.get(&id).map_or(Ok(()), |entry| check(of_container(&entry.record), &entry.record.name))
    }
}

impl ContainerManager {
    /// Counts the quarantined standalone containers and live tasks.
    pub(crate) fn count_quarantined(&self) -> usize {
        let assigned = self.shared.executor.contents().borrow().clone();
        let tasks = assigned.tasks.values().filter(|task| task.is_live()).map(|task| of_task(task));

        let state = self.shared.state.lock();
        let standalone = state.entries.values().map(|entry| &entry.record).filter(|record| record.task.is_none());
        standalone.map(of_container).chain(tasks).filter(|subject| applies_to(*subject)).count()
    }
}
