//! Lists what the services of a stack run now. Pure.

use std::collections::{BTreeMap, BTreeSet};

use docker_types::convert::human::display_name;
use model::{NodeState, Service, Task, TaskState, UpdateState};
use serde::Serialize;

use super::blame::{has_failed, is_job};
use super::wording::plain;
use crate::health::is_in_maintenance;
use crate::snapshot::Snapshot;

/// What a service runs. A service whose replicas serve two revisions appears once for each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RunningService {
    pub name: String,
    pub image: String,
    /// The number of the stack's release to which these replicas belong. `None` if it is unknown, and for a job.
    pub release: Option<u64>,
    pub serving: usize,
    pub desired: usize,
    /// The counts in words, or the result of a job: `2 of 2 serving`, `completed`.
    pub state: String,
    #[serde(skip)]
    pub(super) revision: Revision,
}

/// Which definition of the service is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Revision {
    /// No replica serves, or the service is a job.
    None,
    Earlier,
    Newest,
}

/// Describes `services`, in their order.
pub(super) fn list(snapshot: &Snapshot, services: &[&Service]) -> Vec<RunningService> {
    services.iter().flat_map(|service| describe(snapshot, service)).collect()
}

/// Names the services whose rollback has failed too.
pub(super) fn stuck_rollbacks(services: &[&Service]) -> Vec<String> {
    let describe = |service: &&Service| {
        let update = service.update.as_ref().filter(|update| update.state == UpdateState::RollbackPaused)?;
        Some(format!("The service {} has not returned: {}.", service.spec.name, plain(&update.message)))
    };
    services.iter().filter_map(describe).collect()
}

fn describe(snapshot: &Snapshot, service: &Service) -> Vec<RunningService> {
    let tasks = Vec::from_iter(snapshot.tasks_of(service.id).filter(|task| task.is_live() && !task.is_canary()));
    let occupied = || BTreeSet::from_iter(tasks.iter().map(|task| task.slot_key())).len();
    let desired = service.spec.mode.slots().map_or_else(occupied, |slots| slots as usize);

    let row = |image: &str, serving, revision| RunningService {
        name: service.spec.name.clone(),
        image: display_name(image).to_owned(),
        release: None,
        serving,
        desired,
        state: if is_in_maintenance(service) {
            "in maintenance".into()
        } else {
            format!("{serving} of {desired} serving")
        },
        revision,
    };
    let idle = row(&service.spec.container.image, 0, Revision::None);
    if is_job(snapshot, service) {
        return vec![RunningService { state: job_state(service, &tasks).into(), ..idle }];
    }

    let mut serving: BTreeMap<(u64, &str), usize> = BTreeMap::new();
    for task in tasks.iter().filter(|task| is_serving(snapshot, task)) {
        *serving.entry((task.spec_version, task.spec.container.image.as_str())).or_default() += 1;
    }
    if serving.is_empty() {
        return vec![idle];
    }

    let revision = |version| if version == service.spec_version { Revision::Newest } else { Revision::Earlier };
    serving.into_iter().map(|((version, image), count)| row(image, count, revision(version))).collect()
}

fn is_serving(snapshot: &Snapshot, task: &Task) -> bool {
    let is_lost = snapshot.node_of(task).is_some_and(|node| node.state == NodeState::Down);
    task.status.is_serving() && !task.status.is_crash_looping(snapshot.now) && !is_lost
}

fn job_state(job: &Service, tasks: &[&Task]) -> &'static str {
    let newest = || tasks.iter().copied().filter(|task| task.spec_version == job.spec_version);
    let is_in = |state| newest().any(|task| task.status.state == state);

    if job.is_scheduled() {
        "scheduled"
    } else if newest().any(has_failed) {
        "failed"
    } else if is_in(TaskState::Running) {
        "running"
    } else if is_in(TaskState::Complete) {
        "completed"
    } else {
        "not run"
    }
}
