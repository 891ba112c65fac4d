//! Manager metrics for the cluster state, Raft and proposals. `docs/reference/metrics.md` lists them all.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use model::{Metric, NodeState, ServiceId, Task, TaskState, Timestamp, UpdateState};

use crate::error::Error;
use crate::state::State;
use crate::store::Store;

/// Counters for proposal outcomes since the manager started.
#[derive(Debug, Default)]
pub struct ProposalMetrics {
    applied: AtomicU64,
    refused: AtomicU64,
    failed: AtomicU64,
    /// Total duration of applied and rejected proposals, in microseconds.
    total_micros: AtomicU64,
    /// The time of this manager's last plan as the leader, or 0 if it has never planned.
    planned_at: AtomicI64,
}

impl ProposalMetrics {
    /// Records the outcome and duration of one proposal.
    pub fn record<T>(&self, result: &Result<T, Error>, took: Duration) {
        let counter = match result {
            Ok(_) => &self.applied,
            Err(Error::Rejected(_)) => &self.refused,
            Err(_) => &self.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        if !matches!(result, Err(error) if !matches!(error, Error::Rejected(_))) {
            self.total_micros.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    /// Records that the leader computed a plan at `now`.
    pub fn record_plan(&self, now: Timestamp) {
        self.planned_at.store(now.0, Ordering::Relaxed);
    }

    fn metrics(&self) -> [Metric; 3] {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let planned = Metric::gauge(
            "orca_last_plan_time_seconds",
            "Unix time of this manager's last reconciliation as the leader.",
        );
        let planned_at = Timestamp(self.planned_at.load(Ordering::Relaxed));
        let results = [("applied", &self.applied), ("refused", &self.refused), ("failed", &self.failed)];
        [
            Metric::counter("orca_proposals_total", "Changes proposed by this manager, by result.")
                .with_labeled_values("result", results.map(|(result, counter)| (result.to_owned(), read(counter)))),
            Metric::counter("orca_proposal_seconds_total", "Total duration of applied and refused proposals.")
                .with_value(Duration::from_micros(read(&self.total_micros)).as_secs_f64()),
            planned.with_value(planned_at.since(Timestamp::NEVER).as_secs_f64()),
        ]
    }
}

/// The status of this manager's Raft member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RaftStatus {
    pub is_leader: bool,
    /// Whether a leader is known. It may be this manager.
    pub has_leader: bool,
    pub term: u64,
    /// Index of the last log entry.
    pub last: u64,
    /// Index of the last entry applied to the state.
    pub applied: u64,
    /// Index of the last entry in the Raft snapshot.
    pub snapshot: u64,
    /// Number of voting members.
    pub voters: usize,
    /// Number of non-voting members that are catching up.
    pub learners: usize,
    /// Number of members that have not responded to the leader recently.
    pub unreachable: usize,
}

/// Returns all metrics of a manager.
pub fn metrics(store: &Store) -> Vec<Metric> {
    let mut metrics = raft_metrics(&store.raft().view());
    metrics.extend(store.proposals().metrics());
    metrics.extend(state_metrics(&store.snapshot()));
    metrics
}

fn raft_metrics(view: &RaftStatus) -> Vec<Metric> {
    let members = [("voter", view.voters), ("learner", view.learners)];
    let mut metrics = vec![
        Metric::gauge("orca_raft_leader", "Whether this manager is the Raft leader.").with_value(view.is_leader),
        Metric::gauge("orca_raft_has_leader", "Whether this manager knows of a Raft leader, including itself.")
            .with_value(view.has_leader),
        Metric::gauge("orca_raft_term", "Current Raft term.").with_value(view.term),
        Metric::gauge("orca_raft_last_index", "Index of the last Raft log entry.").with_value(view.last),
        Metric::gauge("orca_raft_applied_index", "Index of the last Raft log entry applied to the state.")
            .with_value(view.applied),
        Metric::gauge("orca_raft_snapshot_index", "Index of the last entry in the Raft snapshot.")
            .with_value(view.snapshot),
        Metric::gauge("orca_raft_members", "Raft members, by kind (voter or learner).")
            .with_labeled_values("kind", members.map(|(kind, count)| (kind.to_owned(), count))),
    ];
    if view.is_leader {
        let unreachable = Metric::gauge(
            "orca_raft_unreachable_members",
            "Raft members that have not responded recently. Only the leader reports this.",
        );
        metrics.push(unreachable.with_value(view.unreachable));
    }
    metrics
}

const NODE_STATES: [(NodeState, &str); 3] =
    [(NodeState::Ready, "ready"), (NodeState::Down, "down"), (NodeState::Unknown, "unknown")];

const UPDATE_STATES: [UpdateState; 6] = [
    UpdateState::Updating,
    UpdateState::Paused,
    UpdateState::Completed,
    UpdateState::RollbackStarted,
    UpdateState::RollbackPaused,
    UpdateState::RollbackCompleted,
];

fn state_metrics(state: &State) -> Vec<Metric> {
    let nodes = |wanted| state.nodes.values().filter(|node| node.state == wanted).count();
    let objects = [
        ("service", state.services.len()),
        ("network", state.networks.len()),
        ("secret", state.secrets.len()),
        ("config", state.configs.len()),
    ];
    vec![
        Metric::gauge("orca_state_version", "Version of the state.").with_value(state.version),
        Metric::gauge("orca_objects", "Objects in the state, by kind.")
            .with_labeled_values("kind", objects.map(|(kind, count)| (kind.to_owned(), count))),
        Metric::gauge("orca_nodes", "Nodes by state.")
            .with_labeled_values("state", NODE_STATES.map(|(wanted, name)| (name.to_owned(), nodes(wanted)))),
        tasks(state),
        Metric::gauge("orca_pending_tasks", "Tasks waiting to be scheduled; `orca why` shows the reason.")
            .with_value(state.tasks.values().filter(|task| is_pending(task)).count()),
        updates(state),
        per_service_gauge("orca_service_wanted_tasks", "Tasks that should be running, by service.", state, should_run),
        per_service_gauge(
            "orca_service_running_tasks",
            "Tasks that should be running and are, by service.",
            state,
            |task| should_run(task) && task.status.state == TaskState::Running,
        ),
    ]
}

/// Returns whether the task should be running. Completed tasks and tasks that a user stopped should not.
fn should_run(task: &Task) -> bool {
    task.is_live() && !task.intent.stopped && task.status.state != TaskState::Complete
}

fn is_pending(task: &Task) -> bool {
    task.is_live() && task.status.state <= TaskState::Pending
}

fn updates(state: &State) -> Metric {
    let last = || state.services.values().filter_map(|service| Some(service.update.as_ref()?.state));
    let each = UPDATE_STATES.map(|of| (of.to_string(), last().filter(|state| *state == of).count()));
    Metric::gauge("orca_updates", "Services that were ever updated, by the state of the last update.")
        .with_labeled_values("state", each)
}

fn tasks(state: &State) -> Metric {
    let mut counts = std::collections::BTreeMap::<TaskState, usize>::new();
    for task in state.tasks.values() {
        *counts.entry(task.status.state).or_default() += 1;
    }
    let count = |of| counts.get(&of).copied().unwrap_or(0);
    // `Remove` is only a desired state, never an observed one.
    let states = TaskState::ALL.into_iter().filter(|state| *state != TaskState::Remove);
    let each = states.map(|of| (of.to_string(), count(of)));
    Metric::gauge("orca_tasks", "Tasks by state, including the task history.").with_labeled_values("state", each)
}

fn per_service_gauge(name: &'static str, help: &'static str, state: &State, counts: impl Fn(&Task) -> bool) -> Metric {
    let of = |service: ServiceId| state.tasks_of(service).filter(|task| counts(task)).count();
    let each = state.services.values().map(|service| (service.spec.name.clone(), of(service.id)));
    Metric::gauge(name, help).with_labeled_values("service", each)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Command, IdSource, IntentAction};
    use crate::test_fixture::{TestCluster, replicas, rolling, service, stack};

    #[test]
    fn tasks_are_counted_by_state_and_by_service() {
        let mut world = TestCluster::new(1);
        let web = model::ServiceSpec { mode: replicas(2), ..service("web") };
        world.up(stack([web, service("db")])).unwrap();
        let text = model::exposition(&state_metrics(&world.state));
        assert!(text.contains("orca_service_wanted_tasks{service=\"shop-web\"} 0\n"), "{text}");
        world.converge();
        let text = model::exposition(&state_metrics(&world.state));
        for line in [
            "orca_tasks{state=\"running\"} 3",
            "orca_tasks{state=\"orphaned\"} 0",
            "orca_pending_tasks 0",
            "orca_service_wanted_tasks{service=\"shop-web\"} 2",
            "orca_service_running_tasks{service=\"shop-web\"} 2",
            "orca_objects{kind=\"service\"} 2",
        ] {
            assert!(text.contains(&format!("{line}\n")), "{line}: {text}");
        }
    }

    #[test]
    fn completed_and_stopped_tasks_are_not_desired() {
        let mut world = TestCluster::new(1);
        let mut job = rolling("job", |_| ());
        job.mode = model::ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        job.container.restart.condition = model::RestartCondition::OnFailure;
        world.up(stack([job, service("web"), rolling("db", |_| ())])).unwrap();
        world.converge();
        let counts = |world: &TestCluster, key: &str| {
            let text = model::exposition(&state_metrics(&world.state));
            ["wanted", "running"].map(|which| {
                let name = format!("orca_service_{which}_tasks{{service=\"shop-{key}\"}} ");
                text.lines().find_map(|line| line.strip_prefix(&name)).unwrap().to_owned()
            })
        };
        assert_eq!(counts(&world, "job"), ["1", "1"]);
        world.exit(&world.task("job"), TaskState::Complete, 0);
        world.converge();
        assert_eq!(counts(&world, "job"), ["0", "0"]);
        let tasks = vec![world.task("web").id];
        world.apply([Command::SetIntent { tasks, action: IntentAction::Stop, ids: IdSource::new(9) }]);
        assert_eq!(counts(&world, "web"), ["0", "0"]);
        world.exit(&world.task("db"), TaskState::Failed, 1);
        assert_eq!(counts(&world, "db"), ["1", "0"]);
    }

    #[test]
    fn updates_are_counted_by_their_state() {
        let mut world = TestCluster::new(1);
        world.up(stack([rolling("web", |_| ()), rolling("db", |_| ())])).unwrap();
        world.finish();
        world.update("web", |spec| spec.container.image = "other".into());
        let text = model::exposition(&state_metrics(&world.state));
        assert!(text.contains("orca_updates{state=\"updating\"} 1\n"), "{text}");
        world.finish();
        let text = model::exposition(&state_metrics(&world.state));
        assert!(text.contains("orca_updates{state=\"completed\"} 1\n"), "{text}");
        assert!(text.contains("orca_updates{state=\"updating\"} 0\n"), "{text}");
    }

    #[test]
    fn only_leader_reports_unreachable_members() {
        let leader =
            RaftStatus { is_leader: true, has_leader: true, voters: 3, unreachable: 1, ..RaftStatus::default() };
        let text = model::exposition(&raft_metrics(&leader));
        assert!(text.contains("orca_raft_unreachable_members 1\n") && text.contains("orca_raft_leader 1\n"), "{text}");
        assert!(text.contains("orca_raft_members{kind=\"voter\"} 3\n"), "{text}");
        let follower = RaftStatus { is_leader: false, ..leader };
        assert!(!model::exposition(&raft_metrics(&follower)).contains("unreachable"), "{text}");
    }

    #[test]
    fn proposals_are_counted_by_result() {
        let proposals = ProposalMetrics::default();
        proposals.record(&Ok(()), Duration::from_millis(1_500));
        proposals.record::<()>(&Err(Error::NotLeader), Duration::from_secs(9));
        let text = model::exposition(&proposals.metrics());
        assert!(text.contains("{result=\"applied\"} 1\n") && text.contains("{result=\"failed\"} 1\n"), "{text}");
        assert!(text.contains("orca_proposal_seconds_total 1.5\n"), "{text}");
        assert!(text.contains("orca_last_plan_time_seconds 0\n"), "{text}");
        proposals.record_plan(Timestamp(2_500_000_000));
        assert!(model::exposition(&proposals.metrics()).contains("orca_last_plan_time_seconds 2.5\n"));
    }
}
