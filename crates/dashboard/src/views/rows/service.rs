//! The row of a service in lists. Pure.

use std::collections::BTreeSet;

use docker_types::convert::human::display_name;
use explain::health::{ServiceHealth, running_images};
use explain::why::routes::describe_maintenance;
use model::Service;
use serde::Serialize;

use super::{Health, millis};
use crate::cluster::Snapshot;

/// A service in a list.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct ServiceSummary {
    pub id: String,
    pub name: String,
    pub stack: Option<String>,
    #[cfg_attr(test, ts(type = "'replicated' | 'global' | 'replicated-job' | 'global-job'"))]
    pub mode: &'static str,
    /// The images of the running replicas, separated by commas.
    pub image: String,
    pub running: usize,
    pub desired: usize,
    pub completed: usize,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))]
    pub health: Health,
    /// A word or two for a badge, such as `running`, `updating` or `awaiting promotion`.
    pub status: &'static str,
    /// Which requests get the maintenance page, if any do.
    pub maintenance: Option<String>,
    pub updated_at: Option<i64>,
}

impl ServiceSummary {
    /// Describes `service`.
    pub fn new(snapshot: &Snapshot, service: &Service) -> Self {
        let spec = &service.spec;
        let ServiceHealth { running, desired, completed, health, status } = ServiceHealth::new(snapshot, service);
        let images = BTreeSet::from_iter(running_images(snapshot, service).into_iter().map(display_name));

        Self {
            id: service.id.to_string(),
            name: spec.name.clone(),
            stack: spec.owning_stack().map(str::to_owned),
            mode: spec.mode.as_str(),
            image: Vec::from_iter(images).join(", "),
            running,
            desired,
            completed,
            health,
            status,
            maintenance: describe_maintenance(service),
            updated_at: millis(service.meta.updated_at),
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{ContainerPhase, ServiceMode, Task, TaskState};

    use super::*;
    use crate::cluster::test_fixture::{cluster, node_id, pending_task, running_task, service};

    /// Summarizes a service of two tasks after changing the first `count` of them.
    fn summary(count: u32, change: impl Fn(&mut Task)) -> (Health, &'static str) {
        let mut snapshot = cluster();
        for mut task in (1..=count).map(|slot| running_task(1, slot)) {
            change(&mut task);
            snapshot.state.put_task(task, None);
        }
        let summary = ServiceSummary::new(&snapshot, &service(1));
        (summary.health, summary.status)
    }

    #[test]
    fn service_fails_only_when_no_task_is_left() {
        let crash = |task: &mut Task| task.status.container.as_mut().unwrap().phase = ContainerPhase::Restarting;
        assert_eq!(summary(0, crash), (Health::Healthy, "running"));
        assert_eq!(summary(1, crash), (Health::Degraded, "degraded"));
        assert_eq!(summary(2, crash), (Health::Failing, "failing"));
    }

    #[test]
    fn starting_stopped_and_finished_tasks_are_not_failures() {
        assert_eq!(summary(2, |task| *task = pending_task(1, task.slot)), (Health::Starting, "starting"));
        assert_eq!(summary(2, |task| task.intent.stopped = true), (Health::Stopped, "stopped"));
        assert_eq!(summary(2, |task| task.status.state = TaskState::Complete), (Health::Complete, "complete"));
    }

    #[test]
    fn exit_completes_a_migration_but_fails_a_server() {
        let mut snapshot = cluster();
        for mut task in (1..=2).map(|slot| running_task(1, slot)) {
            task.status.state = TaskState::Complete;
            snapshot.state.put_task(task, None);
        }
        let migration = ServiceSummary::new(&snapshot, &service(1));
        assert_eq!((migration.health, migration.desired, migration.completed), (Health::Complete, 0, 2));

        let mut server = service(1);
        server.spec.routes.push(model::RouteSpec::named("a.test"));
        snapshot.state.put_service(server.clone());
        let server = ServiceSummary::new(&snapshot, &server);
        assert_eq!((server.health, server.desired, server.completed), (Health::Failing, 2, 0));
    }

    #[test]
    fn global_service_wants_one_task_per_node_during_an_update() {
        let mut snapshot = cluster();
        let mut global = service(1);
        (global.spec.mode, global.spec_version) = (ServiceMode::Global, 2);
        for (number, node, spec_version) in [(1, 1, 1), (2, 2, 1), (3, 2, 2)] {
            let task = Task { pinned_node: Some(node_id(node)), spec_version, ..running_task(1, number) };
            snapshot.state.put_task(task, None);
        }
        assert_eq!(ServiceSummary::new(&snapshot, &global).desired, 2);
    }

    #[test]
    fn task_that_is_slow_to_start_needs_attention() {
        let stuck = |task: &mut Task| *task = Task { meta: model::Meta::default(), ..pending_task(1, 1) };
        assert_eq!(summary(1, stuck), (Health::Degraded, "pending"));
    }
}
