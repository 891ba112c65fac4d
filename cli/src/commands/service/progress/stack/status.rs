//! Decides what the line of a service says during a deployment. Pure.

use std::collections::BTreeMap;
use std::fmt;

use api::control::ReleaseSummary;
use api::types::ReleaseStatus;
use client::convergence::{self, NodeFacts};
use client::projects::ProjectState;
use explain::Snapshot;
use explain::failure::{self, FailureReport};
use explain::health::{Health, task_health};
use explain::why::Explainer;
use model::{Node, Service, Task, TaskId, TaskState, Timestamp, UpdateState};

use super::super::{canary, counts};

/// How far a service has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Working,
    /// A task is failing, but the service may still succeed.
    Struggling,
    Succeeded,
    Failed,
    /// The service waits for a user to promote a canary.
    Held,
    /// The service has neither succeeded nor failed, as when another one has caused a rollback.
    Halted,
}

/// The line of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub phase: Phase,
    /// A few words, such as `2/3 ready` or `rolled back`.
    pub summary: String,
    /// What the service waits for. It may be empty, and is untrusted.
    pub detail: String,
}

impl Status {
    fn new(phase: Phase, summary: &str) -> Self {
        Self { phase, summary: summary.to_owned(), detail: String::new() }
    }

    /// Returns the status of a service that no longer exists.
    pub fn removed() -> Self {
        Self::new(Phase::Halted, "removed")
    }

    /// Returns the status that remains when the command stops waiting.
    pub fn halted(self) -> Self {
        let phase = match self.phase {
            Phase::Working => Phase::Halted,
            Phase::Struggling => Phase::Failed,
            settled => settled,
        };
        Self { phase, ..self }
    }

    /// Returns whether a log needs another line. Growing figures in the detail, such as those of a pull, do not count.
    pub fn is_news_after(&self, before: &Self) -> bool {
        let words = |status: &Self| status.detail.replace(|c: char| c.is_ascii_digit() || c == '.', "");
        self.summary != before.summary || words(self) != words(before)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.detail.is_empty() { "" } else { ", " };
        write!(f, "{}{separator}{}", self.summary, self.detail)
    }
}

/// What is known about a deployment at one time.
pub struct Observation<'a> {
    view: &'a ProjectState,
    release: &'a ReleaseSummary,
    /// The name of the service that has made the release fail.
    cause: Option<String>,
    pulls: &'a BTreeMap<TaskId, String>,
    /// The nodes, and the tasks of the services' targets.
    snapshot: Snapshot,
}

impl<'a> Observation<'a> {
    /// Combines the state of the services with that of their release. `pulls` describes the pull of each task.
    pub fn new(
        view: &'a ProjectState,
        nodes: &[Node],
        release: &'a ReleaseSummary,
        pulls: &'a BTreeMap<TaskId, String>,
        now: Timestamp,
    ) -> Self {
        let cause = (!release.failure.is_empty()).then(|| {
            let whole = snapshot(view, nodes, now, |_, _| true);
            FailureReport::of_release(&whole, &release.stack, &release.failure).map(|report| report.service)
        });

        let snapshot = snapshot(view, nodes, now, |service, task| task.spec_version == service.spec_version);
        Self { view, release, cause: cause.flatten(), pulls, snapshot }
    }

    /// Returns the status of `service` while the command waits.
    pub fn status(&self, service: &Service) -> Status {
        if let Some(status) = self.after_failure(service) {
            status
        } else if canary::awaits_promotion(self.view, service) {
            held(service)
        } else if self.has_succeeded(service) {
            self.succeeded(service)
        } else if service.is_paused() && !service.is_in_canary() {
            Status::new(Phase::Halted, "paused")
        } else {
            self.in_progress(service)
        }
    }

    /// Returns the status of `service` after a successful wait. The managers' verdict may be newer than the view.
    pub fn after_success(&self, service: &Service) -> Status {
        if canary::awaits_promotion(self.view, service) { held(service) } else { self.succeeded(service) }
    }

    /// Returns what the failure of the release has done to `service`, if anything.
    fn after_failure(&self, service: &Service) -> Option<Status> {
        let name = &service.spec.name;
        let kept = &self.release.kept;
        let is_cause = self.cause.as_ref() == Some(name);

        // A rollback undoes no job.
        let is_undone = self.release.status() == ReleaseStatus::RolledBack || !kept.is_empty();
        if !is_undone || self.runs_once(service) {
            return is_cause.then(|| Status::new(Phase::Failed, "failed"));
        }

        let (phase, result) = match service.update.as_ref().map(|update| update.state) {
            _ if kept.contains(name) => (Phase::Halted, "not rolled back"),
            Some(UpdateState::RollbackStarted) if !service.retiring => (Phase::Working, "rolling back"),
            Some(UpdateState::RollbackPaused) => (Phase::Failed, "rollback paused"),
            _ => (Phase::Halted, "rolled back"),
        };
        Some(if is_cause {
            Status::new(Phase::Failed, &format!("failed, {result}"))
        } else {
            Status::new(phase, result)
        })
    }

    fn runs_once(&self, service: &Service) -> bool {
        let spec = &service.spec;
        !service.is_scheduled()
            && (spec.mode.is_job() || spec.step_of.is_some() || self.view.is_awaited_to_complete(service))
    }

    fn has_succeeded(&self, service: &Service) -> bool {
        if service.is_scheduled() {
            return service.has_started() || service.needs.is_empty();
        }

        let runs_once = self.runs_once(service);
        let is_ready = |task: &Task| {
            if runs_once { task.status.state == TaskState::Complete } else { convergence::is_ready(task) }
        };
        let nodes = NodeFacts::new(service, self.snapshot.nodes());
        let is_monitored = service.is_new && !runs_once;
        !is_monitored && convergence::has_converged(service, self.view.service_tasks(service.id), &nodes, is_ready)
    }

    fn succeeded(&self, service: &Service) -> Status {
        let summary = if service.is_scheduled() {
            format!("scheduled, next run {}", explain::schedule::next_run(service, self.snapshot.now))
        } else if self.runs_once(service) {
            "completed".to_owned()
        } else {
            let (ready, desired) = counts(self.view, service);
            format!("{ready}/{desired} running")
        };
        Status::new(Phase::Succeeded, &summary)
    }

    fn in_progress(&self, service: &Service) -> Status {
        let tasks = self.snapshot.tasks_of(service.id).filter(|task| task.is_live() && task.run.is_none());
        let rated = tasks.map(|task| (task_health(&self.snapshot, task).0, task));
        // Among equals, the task that is furthest along decides, because the others wait for their turn.
        let worst = rated.max_by_key(|(health, task)| (*health, task.status.state, task.desired));
        let phase = if matches!(worst, Some((Health::Failing, _))) { Phase::Struggling } else { Phase::Working };
        let of_task = worst.filter(|(health, _)| *health > Health::Healthy).map(|(_, task)| self.task_reason(task));

        if let Some(step) = explain::canary::phase(service).filter(|_| service.is_in_canary()) {
            let evidence = service.canary().map(|canary| &canary.evidence).filter(|evidence| evidence.requests() > 0);
            let detail = of_task.or_else(|| evidence.map(explain::canary::brief)).unwrap_or_default();
            return Status { phase, summary: format!("canary {step}"), detail };
        }

        let (ready, desired) = counts(self.view, service);
        let summary = match of_task {
            _ if service.is_scheduled() => "not scheduled yet".to_owned(),
            _ if !self.runs_once(service) => format!("{ready}/{desired} ready"),
            None if worst.is_some() => return Status::new(phase, "running"),
            _ => format!("{ready}/{desired} completed"),
        };
        Status { phase, summary, detail: of_task.unwrap_or_else(|| self.service_reason(service, ready < desired)) }
    }

    /// Returns what `orca why` says about a task that is not ready.
    fn task_reason(&self, task: &Task) -> String {
        let mut explainer = Explainer::new(&self.snapshot, self.snapshot.now);
        explainer.pulls.extend(self.pulls.get(&task.id).map(|pull| (task.id, pull.clone())));

        let mut details = explainer.task_details(task);
        // What the node does meanwhile matters less than what the managers wait for.
        if !task.status.has_detail() || self.view.waiting.contains_key(&task.id) {
            details.retain(|detail| *detail != task.status.message);
        }
        if details.is_empty() { "starting".to_owned() } else { failure::plain(&details.join("; ")) }
    }

    /// Returns what a service waits for whose new tasks are all ready.
    fn service_reason(&self, service: &Service, lacks_tasks: bool) -> String {
        let update = service.update.as_ref().filter(|update| update.state == UpdateState::Updating);
        if let Some(reason) = update.and_then(|update| update.reason.as_deref()) {
            return failure::plain(reason);
        }

        let is_old = |task: &Task| task.spec_version != service.spec_version && task.status.state == TaskState::Running;
        let has_old_tasks = self.view.service_tasks(service.id).iter().any(is_old);
        if !service.has_started() && !service.needs.is_empty() {
            "waiting for its dependencies".to_owned()
        } else if lacks_tasks {
            "starting".to_owned()
        } else if has_old_tasks {
            "stopping the old tasks".to_owned()
        } else {
            format!("monitoring for {:?}", service.active_config().monitor)
        }
    }
}

/// Returns the nodes, the services of `view`, and those of their tasks that `is_included` accepts.
fn snapshot(
    view: &ProjectState,
    nodes: &[Node],
    now: Timestamp,
    is_included: impl Fn(&Service, &Task) -> bool,
) -> Snapshot {
    let mut snapshot = Snapshot { now, ..Snapshot::default() };
    nodes.iter().for_each(|node| snapshot.state.put_node(node.clone()));
    for service in &view.services {
        snapshot.state.put_service(service.clone());
        for task in view.service_tasks(service.id).iter().filter(|task| is_included(service, task)) {
            snapshot.state.put_task(task.clone(), view.waiting.get(&task.id).cloned());
        }
    }
    snapshot
}

fn held(service: &Service) -> Status {
    let whose = if service.is_in_canary() { "its canary" } else { "a dependency" };
    Status::new(Phase::Held, &format!("waiting for the promotion of {whose}"))
}

#[cfg(test)]
mod tests {
    use model::{Meta, ServiceId, ServiceKind, ServiceSpec, UpdateConfig, UpdateStatus};

    use super::*;
    use crate::commands::service::progress::convergence::tests::task;

    /// Returns a new service with one replica.
    fn web() -> Service {
        let kind = ServiceKind::Swarm(UpdateConfig::default());
        let spec = ServiceSpec { name: "web".into(), kind, ..ServiceSpec::default() };
        Service::new(ServiceId::from_random(1), Meta::default(), spec, false)
    }

    fn status(view: &ProjectState, release: &ReleaseSummary) -> Status {
        Observation::new(view, &[], release, &BTreeMap::new(), Timestamp(1)).status(&view.services[0])
    }

    #[test]
    fn new_service_succeeds_only_after_its_monitor_period() {
        let tasks = vec![task(1, TaskState::Running, None)];
        let mut view = ProjectState { services: vec![web()], tasks, ..ProjectState::default() };
        let monitored = status(&view, &ReleaseSummary::default());
        assert_eq!(monitored.phase, Phase::Working);
        assert!(monitored.to_string().starts_with("1/1 ready, monitoring for "), "{monitored}");

        view.services[0].is_new = false;
        assert_eq!(status(&view, &ReleaseSummary::default()), Status::new(Phase::Succeeded, "1/1 running"));
    }

    #[test]
    fn pending_task_gives_its_reason() {
        let pending = task(1, TaskState::Pending, None);
        let waiting = [(pending.id, "no suitable node".to_owned())].into();
        let view = ProjectState { services: vec![web()], tasks: vec![pending], waiting, ..ProjectState::default() };

        let status = status(&view, &ReleaseSummary::default());
        assert_eq!(status.to_string(), "0/1 ready, no suitable node");
        assert_eq!(status.halted().phase, Phase::Halted);
    }

    #[test]
    fn working_service_of_a_failed_release_has_not_succeeded() {
        use UpdateState::{Completed, RollbackCompleted, RollbackPaused, RollbackStarted};

        for (cause, kept, state, phase, summary) in [
            ("web", None, RollbackCompleted, Phase::Failed, "failed, rolled back"),
            ("web2", None, RollbackCompleted, Phase::Halted, "rolled back"),
            ("db", None, RollbackStarted, Phase::Working, "rolling back"),
            ("db", None, RollbackPaused, Phase::Failed, "rollback paused"),
            ("db", Some("web"), Completed, Phase::Halted, "not rolled back"),
        ] {
            let release = ReleaseSummary {
                status: ReleaseStatus::RolledBack.into(),
                failure: format!("service {cause} failed: it exited"),
                kept: kept.into_iter().map(str::to_owned).collect(),
                ..ReleaseSummary::default()
            };
            let service = Service { is_new: false, update: Some(UpdateStatus::started(state, Timestamp(1))), ..web() };
            let tasks = vec![task(1, TaskState::Running, None)];
            let view = ProjectState { services: vec![service], tasks, ..ProjectState::default() };

            assert_eq!(status(&view, &release), Status::new(phase, summary));
        }
    }

    #[test]
    fn progress_of_a_pull_is_no_news() {
        let with = |detail: &str| Status { detail: detail.into(), ..Status::new(Phase::Working, "0/1 ready") };
        assert!(!with("pulling web (34.5MB of 200MB)").is_news_after(&with("pulling web (2MB of 200MB)")));
        assert!(with("starting").is_news_after(&with("pulling web (2MB of 200MB)")));
    }
}
