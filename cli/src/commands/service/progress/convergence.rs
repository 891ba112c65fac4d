//! Follows services until they have [converged](has_converged), and decides when they no longer will. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use client::convergence::{NodeFacts, fills_slots, has_converged};
use client::projects::ProjectState;
use explain::canary;
use model::{CanaryPhase, Node, Service, ServiceId, SlotKey, Task, TaskState, Timestamp, UpdateState};

use super::Operation;
use super::task::{Convergence, TaskCriteria, TaskProgress};
use crate::commands::service::wait::WaitError;

/// Tracks the convergence of services across successive snapshots of the cluster state. All times are measured from the
/// start of the wait.
#[derive(Debug)]
pub struct ConvergenceTracker {
    /// The state version that includes the command's change.
    since: u64,
    /// The change that the command requested.
    operation: Operation,
    /// The progress of each slot and spec version. It outlasts a task, which is replaced if it keeps crashing.
    task_progress: BTreeMap<(ServiceId, SlotKey, u64), TaskProgress>,
    /// The start time of each service's latest update that has finished, or of an earlier rollback. It does not count
    /// as a failure of this command's change.
    finished_updates: BTreeMap<ServiceId, Timestamp>,
    nodes: BTreeMap<ServiceId, NodeFacts>,
}

impl ConvergenceTracker {
    /// Creates a tracker for a change that the cluster state includes from version `since` onwards.
    pub fn new(since: u64, operation: Operation) -> Self {
        Self {
            since,
            operation,
            task_progress: BTreeMap::new(),
            finished_updates: BTreeMap::new(),
            nodes: BTreeMap::new(),
        }
    }

    /// Sets the start times of rollbacks that began before the change. Their outcome is ignored.
    pub fn with_finished_updates(self, finished_updates: BTreeMap<ServiceId, Timestamp>) -> Self {
        Self { finished_updates, ..self }
    }

    /// Records what the current `nodes` mean for `services`.
    pub fn with_nodes(self, services: &[Service], nodes: &[Node]) -> Self {
        Self { nodes: services.iter().map(|service| (service.id, NodeFacts::new(service, nodes))).collect(), ..self }
    }

    /// Evaluates the services `ids` in `view` and returns their combined status.
    pub fn evaluate(&mut self, view: &ProjectState, ids: &[ServiceId], now: Duration) -> Convergence {
        if view.version < self.since {
            return Convergence::Pending(None);
        }

        let mut combined = Convergence::Converged;
        let mut dependents = Convergence::Converged;
        let mut has_failed_canary = false;
        for &id in ids {
            let status = self.check_service(view, id, now);
            let service = view.services.iter().find(|service| service.id == id);
            let state = service.and_then(|service| Some(service.update.as_ref()?.state));
            let is_rolled_back = state == Some(UpdateState::RollbackStarted)
                || matches!(status, Convergence::Failed(WaitError::RolledBack(..)));
            has_failed_canary |= is_rolled_back && service.and_then(Service::canary).is_some();
            if state == Some(UpdateState::Paused) && service.is_some_and(|it| !it.spec.depends_on.is_empty()) {
                dependents = dependents.and(status);
            } else {
                combined = combined.and(status);
            }
        }

        // The rollback of a canary pauses the updates that depend on it. Report the cause.
        if has_failed_canary { combined } else { combined.and(dependents) }
    }

    /// Returns whether the command scales a service whose target has failed. The stable revision then fills the
    /// slots, so the paused update is not a failure of the command.
    pub fn scales_stable_revision(&self, service: &Service) -> bool {
        self.operation == Operation::Scale && service.is_paused() && service.has_new_target()
    }

    fn check_service(&mut self, view: &ProjectState, id: ServiceId, now: Duration) -> Convergence {
        let Some(service) = view.services.iter().find(|service| service.id == id && !service.removing) else {
            return Convergence::failed("the service was removed".into());
        };
        if service.is_scheduled() || super::canary::awaits_promotion(view, service) {
            return Convergence::Converged;
        }

        let scales_stable = self.scales_stable_revision(service) && service.wants_containers();
        if !scales_stable && let Some(convergence) = self.check_update(service) {
            return convergence;
        }

        let nodes = self.nodes.get(&id).cloned().unwrap_or_default();
        let is_job = service.spec.mode.is_job();
        let completes = is_job || view.is_awaited_to_complete(service);
        let mut of_tasks = Convergence::Pending(None);
        let is_ready = |task: &Task| {
            let status = self.check_task(view, service, task, completes, now);
            let status = if is_job { as_job_failure(status, service, task) } else { status };
            let is_ready = status == Convergence::Converged;
            of_tasks = of_tasks.clone().and(status);
            is_ready
        };

        let tasks = view.service_tasks(id);
        let is_converged = if scales_stable {
            // A task of the target keeps its slot only if it serves, or has started on the slot's storage.
            let stays = |task: &&Task| {
                task.spec_version == service.stable_version()
                    || task.status.is_serving()
                    || service.started_on(task.slot_key()) == Some(task.spec_version)
            };
            fills_slots(service, tasks.iter().filter(|task| !task.is_canary()).filter(stays), &nodes, is_ready)
        } else {
            has_converged(service, tasks, &nodes, is_ready)
        };

        if is_converged && !matches!(of_tasks, Convergence::Failed(_)) { Convergence::Converged } else { of_tasks }
    }

    /// Returns the service's status if its update is in progress, paused or rolled back. Otherwise returns `None`, and
    /// the status depends on the service's tasks.
    fn check_update(&mut self, service: &Service) -> Option<Convergence> {
        // An update stays paused while the service is scaled to zero, but the scaling has not failed.
        let update = service.update.as_ref().filter(|_| service.wants_containers() || !service.is_paused())?;
        let name = &service.spec.name;
        let phase = service.canary().map(|canary| canary.phase);
        match update.state {
            UpdateState::Updating | UpdateState::RollbackStarted => Some(Convergence::Pending(None)),
            UpdateState::Paused | UpdateState::RollbackPaused => {
                let report = canary::report(service).filter(|_| phase == Some(CanaryPhase::Inconclusive));
                Some(Convergence::Failed(match report {
                    Some(report) => WaitError::CanaryFailed(format!("service {name}: {report}"), service.id),
                    None => WaitError::Failed(format!("service {name}: {}", update.message)),
                }))
            }
            // A rollback that began before this change is not a failure of this change.
            UpdateState::RollbackCompleted
                if self.operation != Operation::Rollback
                    && service.meta.version > self.since
                    && self.finished_updates.get(&service.id) != Some(&update.started_at) =>
            {
                let report = canary::report(service);
                let reported = report.is_some().then_some(service.id);
                let reason = report.as_deref().or(update.reason.as_deref());
                let why = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
                let message = format!("service {name}: the update failed and was rolled back{why}");
                Some(Convergence::Failed(WaitError::RolledBack(message, reported)))
            }
            UpdateState::Completed | UpdateState::RollbackCompleted => {
                self.finished_updates.insert(service.id, update.started_at);
                None
            }
        }
    }

    fn check_task(
        &mut self,
        view: &ProjectState,
        service: &Service,
        task: &Task,
        runs_to_completion: bool,
        now: Duration,
    ) -> Convergence {
        let is_migration = || view.is_awaited_to_complete(service) && !service.spec.mode.is_global();
        let is_lost = task.status.state == TaskState::Orphaned && task.desired == TaskState::Running;
        if is_lost && (service.spec.runs_at_most_once() || is_migration()) {
            let name = &service.spec.name;
            let message = format!(
                "job {name} failed: its node was lost, so its result is unknown. To run it again, use `orca service update --force {name}`"
            );
            return Convergence::Failed(WaitError::JobFailed(message, 1));
        }
        // Its node is down, so the status is stale.
        if task.status.is_serving() && view.waiting.contains_key(&task.id) {
            return Convergence::Pending(None);
        }

        let why = || view.waiting.get(&task.id).map_or("a dependency has failed", String::as_str);
        let criteria = TaskCriteria {
            runs_to_completion,
            monitor: service.spec.update_config().unwrap_or_default().monitor,
            progress_deadline: service.active_config().progress_deadline,
            tolerate_restarts: service.active_config().tolerate_restarts,
            monitored_until: service.update.as_ref().map_or(Timestamp::NEVER, |update| update.completed_at),
            blocked_reason: view.blocked.contains(&task.id).then(why),
        };
        let slot = (service.id, task.slot_key(), task.spec_version);
        self.task_progress.entry(slot).or_insert_with(|| TaskProgress::new(task)).observe(task, &criteria, now)
    }
}

/// Returns the code with which a command reports the failure of a job's task.
pub(super) fn job_exit_code(task: &Task) -> u8 {
    let code = task.status.container.as_ref().and_then(|container| container.exit_code);
    code.and_then(|code| u8::try_from(code).ok()).filter(|code| *code > 0).unwrap_or(1)
}

/// Gives the failure of a job's task the exit code of its container.
fn as_job_failure(status: Convergence, job: &Service, task: &Task) -> Convergence {
    let Convergence::Failed(WaitError::Failed(reason)) = status else { return status };
    let code = job_exit_code(task);

    // A retry starts the same container, whose name has the ID of the first task.
    let retry = task.predecessor.map(|_| format!(" (retried as task {})", task.id)).unwrap_or_default();
    Convergence::Failed(WaitError::JobFailed(format!("job {} failed: {reason}{retry}", job.spec.name), code))
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use model::{
        Availability, Meta, NodeDescription, NodeId, NodeState, ServiceMode, ServiceSpec, UpdateConfig, UpdateStatus,
    };

    const ID: ServiceId = ServiceId::from_random(1);

    fn service(mode: ServiceMode) -> Service {
        let spec = ServiceSpec {
            name: "web".into(),
            mode,
            kind: model::ServiceKind::Swarm(UpdateConfig::default()),
            ..ServiceSpec::default()
        };
        Service::new(ID, Meta::default(), spec, false)
    }

    /// Returns a task of the service `web`.
    pub fn task(slot: u32, state: TaskState, code: Option<i32>) -> Task {
        use model::{ContainerId, ContainerPhase, ContainerStatus, Health, RunRequest, TaskSpec, TaskStatus};
        let container = ContainerStatus {
            id: ContainerId::from_random([1; 32]),
            phase: if state == TaskState::Running { ContainerPhase::Running } else { ContainerPhase::Exited },
            pid: None,
            exit_code: code,
            oom_killed: false,
            health: Health::None,
            restart_count: 0,
            restarts_done: 0,
            started_at: Timestamp(1),
            finished_at: Timestamp::NEVER,
            attachments: Vec::new(),
        };

        Task {
            id: model::TaskId::from_random(slot.into()),
            meta: Meta::default(),
            service: ID,
            slot,
            name: format!("web.{slot}"),
            spec: TaskSpec::default().into(),
            spec_version: 1,
            node: None,
            desired: TaskState::Running,
            intent: RunRequest::default(),
            predecessor: None,
            volumes_since: None,
            is_replica: false,
            failed_attempts: 0,
            pinned_node: None,
            fencing_token: None,
            home: None,
            storage_check_since: None,
            run: None,
            volumes: Default::default(),
            status: TaskStatus { state, container: Some(container), ..TaskStatus::default() },
        }
    }

    /// Returns the status of a service after two seconds without changes.
    fn convergence_of(service: Service, tasks: Vec<Task>, is_rollback: bool) -> Convergence {
        let view = ProjectState { services: vec![service], tasks, version: 5, ..ProjectState::default() };
        let operation = if is_rollback { Operation::Rollback } else { Operation::Update };
        let mut tracker = ConvergenceTracker::new(5, operation);
        assert_eq!(
            ConvergenceTracker::new(6, operation).evaluate(&view, &[ID], Duration::ZERO),
            Convergence::Pending(None),
            "a view that predates the change"
        );
        tracker.evaluate(&view, &[ID], Duration::ZERO);
        tracker.evaluate(&view, &[ID], Duration::from_secs(2))
    }

    #[test]
    fn converges_when_desired_replicas_are_serving() {
        let two = || service(ServiceMode::Replicated { replicas: 2 });
        let running = |slot| task(slot, TaskState::Running, None);
        assert_eq!(convergence_of(two(), vec![running(1)], false), Convergence::Pending(None));
        assert_eq!(convergence_of(two(), vec![running(1), running(2)], false), Convergence::Converged);
        assert_eq!(convergence_of(two(), vec![running(1), running(2), running(3)], false), Convergence::Pending(None));

        let rejected = task(2, TaskState::Rejected, None);
        assert_eq!(
            convergence_of(two(), vec![running(1), rejected], false),
            Convergence::failed("web.2: task failed".into())
        );

        let gone = Service { removing: true, ..two() };
        assert_eq!(
            convergence_of(gone, vec![running(1)], false),
            Convergence::failed("the service was removed".into())
        );
    }

    #[test]
    fn scaling_to_zero_waits_for_the_containers_to_stop() {
        for (state, expected) in
            [(TaskState::Running, Convergence::Pending(None)), (TaskState::Shutdown, Convergence::Converged)]
        {
            let tasks = vec![Task { desired: TaskState::Remove, ..task(1, state, None) }];
            assert_eq!(convergence_of(service(ServiceMode::Replicated { replicas: 0 }), tasks, false), expected);
        }
    }

    #[test]
    fn task_on_a_down_node_has_not_converged() {
        let task = task(1, TaskState::Running, None);
        let view = ProjectState {
            services: vec![service(ServiceMode::default())],
            waiting: [(task.id, "node a is down".to_owned())].into(),
            tasks: vec![task],
            ..ProjectState::default()
        };

        let mut tracker = ConvergenceTracker::new(0, Operation::Update);
        for seconds in [0, 2] {
            assert_eq!(tracker.evaluate(&view, &[ID], Duration::from_secs(seconds)), Convergence::Pending(None));
        }
    }

    #[test]
    fn scaling_after_a_failed_release_waits_for_the_stable_revision() {
        let mut web = service(ServiceMode::Replicated { replicas: 2 });
        web.revisions = vec![model::Revision { spec: web.spec.clone(), spec_version: 1 }];
        web.spec_version = 2;
        web.stable = Some(1);
        web.update = Some(UpdateStatus::started(UpdateState::Paused, Timestamp(1)));

        let status = |operation, replicas| {
            let tasks = (1..=replicas).map(|slot| task(slot, TaskState::Running, None)).collect();
            let view = ProjectState { services: vec![web.clone()], tasks, version: 5, ..ProjectState::default() };
            let mut tracker = ConvergenceTracker::new(5, operation);
            tracker.evaluate(&view, &[ID], Duration::ZERO);
            tracker.evaluate(&view, &[ID], Duration::from_secs(2))
        };
        assert_eq!(status(Operation::Scale, 1), Convergence::Pending(None));
        assert_eq!(status(Operation::Scale, 2), Convergence::Converged);
        assert!(matches!(status(Operation::Update, 2), Convergence::Failed(_)));
    }

    #[test]
    fn job_does_not_wait_for_lost_or_replaced_tasks() {
        let lost = task(1, TaskState::Orphaned, None);
        let once = service(ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 });
        assert!(matches!(
            convergence_of(once, vec![lost.clone()], false),
            Convergence::Failed(WaitError::JobFailed(_, 1))
        ));
        let tasks = vec![Task { desired: TaskState::Shutdown, ..lost }, task(2, TaskState::Complete, Some(0))];
        assert_eq!(convergence_of(service(ServiceMode::GlobalJob), tasks, false), Convergence::Converged);
    }

    #[test]
    fn global_service_does_not_wait_for_a_lost_node() {
        let id = NodeId::from_random(1);
        let converges = |tasks: Vec<Task>, state: NodeState| {
            let services = vec![service(ServiceMode::Global)];
            let view = ProjectState { services, tasks, version: 5, ..ProjectState::default() };
            let nodes = [Node::new(id, Meta::default(), NodeDescription::default(), state)];
            let mut tracker = ConvergenceTracker::new(5, Operation::Update).with_nodes(&view.services, &nodes);

            tracker.evaluate(&view, &[ID], Duration::ZERO);
            tracker.evaluate(&view, &[ID], Duration::from_secs(2)) == Convergence::Converged
        };

        for state in [TaskState::Pending, TaskState::Orphaned] {
            let waiting = Task { pinned_node: Some(id), ..task(1, state, None) };
            let both = vec![waiting.clone(), task(2, TaskState::Running, None)];
            assert!(converges(both.clone(), NodeState::Down));
            assert!(!converges(both, NodeState::Ready));
            assert!(!converges(vec![waiting], NodeState::Down), "no task serves");
        }
    }

    #[test]
    fn global_service_without_eligible_nodes_converges() {
        let mut node = Node::new(NodeId::from_random(1), Meta::default(), NodeDescription::default(), NodeState::Ready);
        for mode in [ServiceMode::Global, ServiceMode::GlobalJob] {
            let mut service = service(mode);
            service.spec.placement.constraints = vec!["node.labels.disk==tape".parse().unwrap()];
            let view = ProjectState { services: vec![service], version: 5, ..ProjectState::default() };
            let tracker = |nodes: &[Node]| {
                ConvergenceTracker::new(5, Operation::Update).with_nodes(&view.services, nodes).evaluate(
                    &view,
                    &[ID],
                    Duration::ZERO,
                )
            };
            assert_eq!(tracker(std::slice::from_ref(&node)), Convergence::Converged);
            assert_eq!(tracker(&[]), Convergence::Pending(None), "the list of nodes is unknown");

            node.spec.labels.insert("disk".into(), "tape".into());
            assert_eq!(tracker(std::slice::from_ref(&node)), Convergence::Pending(None));
            node.spec.availability = Availability::Drain;
            assert_eq!(tracker(std::slice::from_ref(&node)), Convergence::Converged);
            node.spec = Default::default();
        }
    }

    #[test]
    fn update_state_determines_status_but_earlier_rollback_is_ignored() {
        use UpdateState::{Completed, Paused, RollbackCompleted, RollbackPaused, Updating};
        for (state, version, is_rollback, expected) in [
            (Updating, 6, false, '?'),
            (Completed, 6, false, '+'),
            (Paused, 6, false, '-'),
            (RollbackCompleted, 6, false, '<'),
            (RollbackCompleted, 5, false, '+'),
            (RollbackCompleted, 6, true, '+'),
            (RollbackPaused, 6, true, '-'),
        ] {
            let update = Some(UpdateStatus::started(state, Timestamp(1)));
            let meta = Meta { version, ..Meta::default() };
            let service = Service { update, meta, ..service(ServiceMode::Replicated { replicas: 1 }) };
            let found = match convergence_of(service, vec![task(1, TaskState::Running, None)], is_rollback) {
                Convergence::Pending(_) => '?',
                Convergence::Converged => '+',
                Convergence::Failed(WaitError::RolledBack(..)) => '<',
                Convergence::Failed(_) => '-',
            };
            assert_eq!(found, expected, "{state} in version {version}");
        }
    }

    #[test]
    fn rollback_error_includes_its_cause() {
        let mut tracker = ConvergenceTracker::new(5, Operation::Update);
        let mut view = |state, reason: &'static str| {
            let update =
                Some(UpdateStatus { reason: Some(reason.into()), ..UpdateStatus::started(state, Timestamp(1)) });
            let meta = Meta { version: 6, ..Meta::default() };
            let service = Service { update, meta, ..service(ServiceMode::default()) };
            tracker.evaluate(
                &ProjectState { services: vec![service], version: 6, ..ProjectState::default() },
                &[ID],
                Duration::ZERO,
            )
        };

        let Convergence::Failed(WaitError::RolledBack(words, None)) =
            view(UpdateState::RollbackCompleted, "web.1: it ended with code 3")
        else {
            panic!("not rolled back")
        };
        assert_eq!(words, "service web: the update failed and was rolled back: web.1: it ended with code 3");
    }

    #[test]
    fn failed_canary_takes_precedence_over_a_paused_dependent() {
        let updated = |state, canary| {
            let update = Some(UpdateStatus { canary, ..UpdateStatus::started(state, Timestamp(1)) });
            Service { update, meta: Meta { version: 6, ..Meta::default() }, ..service(ServiceMode::default()) }
        };
        let evaluate = |state, phase| {
            let canary = updated(state, Some(model::CanaryStatus { phase, ..Default::default() }.into()));
            let mut dependent = Service { id: ServiceId::from_random(2), ..updated(UpdateState::Paused, None) };
            let dependency = model::Dependency::new(Default::default());
            dependent.spec.depends_on.insert("web".into(), dependency);
            let ids = [dependent.id, ID];
            let view = ProjectState { services: vec![dependent, canary], version: 6, ..ProjectState::default() };
            ConvergenceTracker::new(5, Operation::Update).evaluate(&view, &ids, Duration::ZERO)
        };
        assert_eq!(evaluate(UpdateState::RollbackStarted, CanaryPhase::Failed), Convergence::Pending(None));

        let ended = evaluate(UpdateState::RollbackCompleted, CanaryPhase::Failed);
        assert!(matches!(ended, Convergence::Failed(WaitError::RolledBack(_, Some(id))) if id == ID));
        let promoted = evaluate(UpdateState::Completed, CanaryPhase::Promoted);
        assert!(matches!(promoted, Convergence::Failed(WaitError::Failed(_))));
    }

    #[test]
    fn failed_job_reports_container_exit_code() {
        let job = || service(ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 2 });
        let done = |slot| task(slot, TaskState::Complete, Some(0));
        assert_eq!(convergence_of(job(), vec![done(1)], false), Convergence::Pending(None));
        assert_eq!(
            convergence_of(job(), vec![done(1), task(2, TaskState::Running, None)], false),
            Convergence::Pending(None)
        );
        assert_eq!(convergence_of(job(), vec![done(1), done(2)], false), Convergence::Converged);

        let failed = task(2, TaskState::Failed, Some(7));
        assert!(matches!(
            convergence_of(job(), vec![done(1), failed], false),
            Convergence::Failed(WaitError::JobFailed(_, 7))
        ));
    }

    #[test]
    fn worst_status_wins_and_failed_job_ranks_highest() {
        let ended = || Convergence::Failed(WaitError::JobFailed("job".into(), 7));
        let failed = || Convergence::failed("web".into());
        let at = |seconds| Convergence::Pending(Some(Duration::from_secs(seconds)));
        for (one, other, both) in [
            (Convergence::Converged, Convergence::Converged, Convergence::Converged),
            (Convergence::Converged, at(3), at(3)),
            (at(3), at(2), at(2)),
            (Convergence::Pending(None), at(2), at(2)),
            (at(2), failed(), failed()),
            (failed(), ended(), ended()),
        ] {
            assert_eq!(one.clone().and(other.clone()), both);
            assert_eq!(other.and(one), both);
        }
    }
}
