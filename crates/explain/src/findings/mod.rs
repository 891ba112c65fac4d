//! What needs attention in a cluster, and why. Pure.

pub mod rules;

use std::cmp::Reverse;

use model::{AlertKind, Service, Task, Timestamp, UpdateState, UpdateStatus};

pub use crate::finding::{Finding, Severity, Target};
use crate::health::{task_health, worst_first};
use crate::snapshot::Snapshot;
use crate::why::{Explainer, Explanation};

/// The maximum number of tasks to describe for one problem.
const ITEMS_MAX: usize = 3;

/// Returns all findings, the most urgent first. An object can have several.
pub fn all(snapshot: &Snapshot) -> Vec<Finding<'_>> {
    let mut found = Vec::from_iter(rules::quorum(snapshot).into_iter().chain(rules::root_ca(snapshot)));
    found.extend(snapshot.nodes().filter_map(|node| rules::node(snapshot, node)));
    found.extend(snapshot.nodes().filter_map(|node| rules::disk(snapshot, node)));
    found.extend(snapshot.services().filter_map(|service| rules::service(snapshot, service)));
    found.extend(snapshot.services().filter_map(|service| rules::rollback(snapshot, service)));
    found.extend(snapshot.services().filter_map(rules::maintenance));
    found.extend(snapshot.services().filter_map(rules::image));
    found.extend(snapshot.certificates.iter().filter_map(|(host, it)| rules::certificate(host, it, snapshot.now)));
    found.extend(crate::protection::findings(snapshot));

    for finding in found.iter_mut().filter(|finding| is_about_preview(snapshot, finding)) {
        finding.severity = Severity::Info;
    }
    found.sort_by(|a, b| a.rank().cmp(&b.rank()));
    found
}

/// Returns whether only a preview has the problem. That is for the author of its pull request, and causes no alert.
fn is_about_preview(snapshot: &Snapshot, finding: &Finding<'_>) -> bool {
    match finding.target {
        Target::Service(it) | Target::Maintenance(it) | Target::Uncovered(it) => it.spec.preview().is_some(),
        Target::Certificate(host) => snapshot
            .stacks
            .values()
            .filter_map(|stack| stack.preview.as_ref())
            .any(|it| model::preview::is_own_host(host, &model::preview::main_host(&it.stack, &it.settings.domain))),
        _ => false,
    }
}

impl Finding<'_> {
    /// Returns the service if this finding is about its completed rollback.
    fn rolled_back(&self) -> Option<(&Service, &UpdateStatus)> {
        let Target::Service(service) = self.target else { return None };
        let update = service.update.as_ref().filter(|update| update.state == UpdateState::RollbackCompleted)?;
        (self.kind == AlertKind::Release).then_some((service, update))
    }

    /// Returns whether this is the rollback of a release that another service has made fail. That one has the report.
    pub fn is_side_effect(&self, snapshot: &Snapshot) -> bool {
        self.rolled_back().is_some_and(|(service, _)| crate::failure::is_bystander(snapshot, service))
    }

    /// Returns the sort key. Among findings of one severity, likely causes come before their effects, and past
    /// rollbacks last, the newest first.
    fn rank(&self) -> (Severity, u8, Reverse<Timestamp>, &str) {
        if let Some((service, update)) = self.rolled_back() {
            return (self.severity, u8::MAX, Reverse(update.started_at), &service.spec.name);
        }

        let (order, name): (u8, &str) = match self.target {
            Target::Quorum | Target::RootCa => (0, ""),
            Target::Node(node) => (1, &node.description.hostname),
            Target::Service(service) | Target::Maintenance(service) => (2, &service.spec.name),
            Target::Certificate(host) => (3, host),
            Target::Standby(_) | Target::Failover(_) => (4, &self.title),
            Target::Storage(_) | Target::Hold(_) | Target::OldVersions(_) | Target::BackupLimit => (5, &self.title),
            Target::ClusterState | Target::Uncovered(_) => (5, &self.title),
            Target::Repository(it) | Target::Replacement(it) | Target::Schedule(it) => (6, &it.volume),
        };
        (self.severity, order, Reverse(Timestamp::NEVER), name)
    }

    /// Returns what `orca why` says about the target, followed by the notes.
    pub fn explain(&self, snapshot: &Snapshot) -> Explanation {
        let mut explainer = Explainer::new(snapshot, snapshot.now);
        explainer.limit = ITEMS_MAX;

        let explanation = match self.target {
            Target::Node(node) => explainer.node(node),
            Target::Service(service) => explainer.service(service, &evidence(snapshot, service)),
            _ => Explanation::default(),
        };
        Explanation { notes: self.notes.clone(), ..explanation }
    }
}

/// Returns the tasks that need attention or, if there are none, the last task that failed in a job's last run.
fn evidence<'a>(snapshot: &'a Snapshot, service: &Service) -> Vec<&'a Task> {
    let is_troubled = |task: &&Task| task_health(snapshot, task).0.needs_attention();
    let mut tasks = worst_first(snapshot, service);
    tasks.retain(is_troubled);
    if let Some(run) = service.runs.last_finished().filter(|_| tasks.is_empty()) {
        let has_failed =
            |task: &&Task| is_troubled(task) || task.status.restart_count() > 0 || task.status.error.is_some();
        let failed = snapshot.tasks_of(service.id).filter(|task| task.run == Some(run.number)).filter(has_failed);
        tasks.extend(failed.max_by_key(|task| task.meta.created_at));
    }
    tasks
}
