//! Manager metrics for the cluster state, Raft and proposals. `docs/reference/metrics.md` lists them all.

use model::{Metric, NodeState, RunState, Service, ServiceId, Task, TaskState, Timestamp, UpdateState};

use crate::raft::RaftStatus;
use crate::raft::store::Store;
use crate::state::State;

/// Returns all metrics of a manager.
pub fn metrics(store: &Store) -> Vec<Metric> {
    let mut metrics = raft_metrics(&store.raft().view());
    metrics.extend(store.proposals().metrics());
    metrics.extend(schedule_metrics(&store.snapshot()));
    metrics.extend(certificate_metrics(&store.snapshot()));
    metrics.extend(backup_metrics(&store.snapshot()));
    metrics.extend(standby_metrics(&store.snapshot(), crate::raft::store::now()));
    metrics.push(alert_metric(&store.snapshot()));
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

fn certificate_metrics(state: &State) -> [Metric; 2] {
    let hosts = state.route_hosts();
    let hosts = Vec::from_iter(hosts.filter_map(|host| Some((host, state.certificate_status(host)?))));
    let per_host = |metric: Metric, value: fn(&model::CertificateStatus) -> u64| {
        metric.with_labeled_values("host", hosts.iter().map(|(host, status)| ((*host).to_owned(), value(status))))
    };

    [
        per_host(
            Metric::gauge(
                "orca_route_certificate_expiry_timestamp_seconds",
                "When a host's certificate expires, or 0.",
            ),
            |status| u64::try_from(status.expires_at.unix_seconds()).unwrap_or_default(),
        ),
        per_host(
            Metric::gauge(
                "orca_route_certificate_error",
                "Whether a host's last order failed or its secrets are unusable.",
            ),
            |status| u64::from(!status.error.is_empty()),
        ),
    ]
}

fn backup_metrics(state: &State) -> [Metric; 3] {
    use model::BackupOperation::{Backup, Prune, Restore, Verify};

    let mut last =
        Metric::gauge("orca_backup_last_success_timestamp_seconds", "When the last good backup began, or 0.");
    let mut failures = Metric::gauge("orca_backup_failures", "Consecutive failed attempts, by operation.");
    let mut damaged = Metric::gauge("orca_backup_damaged", "Backups that are known to be damaged.");

    for it in state.backups.all() {
        let labels = vec![
            ("volume", it.volume.clone()),
            ("copy", it.copy_name()),
            ("target", it.target.clone()),
            ("id", it.id.to_string()),
        ];
        for operation in [Backup, Restore, Verify, Prune] {
            let labels = [labels.clone(), vec![("operation", operation.to_string())]].concat();
            failures.add(labels, it.failure(operation).map_or(0, |failure| failure.count));
        }

        let at = it.last_good().and_then(|backup| u64::try_from(backup.at.unix_seconds()).ok());
        last.add(labels.clone(), at.unwrap_or_default());
        damaged.add(labels, it.backups.len() - it.good().count());
    }
    [last, failures, damaged]
}

fn standby_metrics(state: &State, now: Timestamp) -> [Metric; 2] {
    let mut ages = Metric::gauge("orca_standby_age_seconds", "Age of the newest complete standby copy.");
    let mut healthy = Metric::gauge("orca_standby_healthy", "Whether a standby is not stale and has no error.");

    for it in state.standbys.values().filter(|it| it.is_wanted()) {
        let labels = vec![("volumes", it.names()), ("id", it.id.to_string())];
        if let Some(age) = it.age(now) {
            ages.add(labels.clone(), age.as_secs());
        }
        healthy.add(labels, !it.is_stale(now) && it.error().is_none());
    }
    [ages, healthy]
}

fn alert_metric(state: &State) -> Metric {
    let count = |severity: &str| state.alerts.log.firing().filter(|alert| alert.severity() == severity).count();
    Metric::gauge("orca_alerts_firing", "Firing alerts, by severity. Always 0 without an alert target.")
        .with_labeled_values("severity", ["warning", "critical"].map(|it| (it.to_owned(), count(it))))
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
        conditions(state),
        tasks(state),
        Metric::gauge("orca_pending_tasks", "Tasks waiting to be scheduled; `orca why SERVICE` shows the reason.")
            .with_value(state.tasks.values().filter(|task| is_pending(task)).count()),
        Metric::gauge("orca_quarantined_services", "Services that the leader skips because it crashed on them.")
            .with_value(state.services.values().filter(|service| service.quarantine.is_some()).count()),
        updates(state),
        per_service_gauge("orca_service_wanted_tasks", "Tasks that should be running, by service.", state, should_run),
        per_service_gauge(
            "orca_service_running_tasks",
            "Tasks that are running, healthy and not in a crash loop, by service.",
            state,
            |task| {
                should_run(task)
                    && task.counts_as_running(task.node.and_then(|id| state.nodes.get(&id)), crate::raft::store::now())
            },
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

fn schedule_metrics(state: &State) -> [Metric; 5] {
    fn seconds(time: Timestamp) -> u64 {
        u64::try_from(time.unix_seconds()).unwrap_or_default()
    }
    let per_job = |metric: Metric, value: fn(&Service) -> u64| {
        let jobs = state.services.values().filter(|service| service.is_scheduled());
        metric.with_labeled_values("service", jobs.map(|job| (job.spec.name.clone(), value(job))))
    };

    [
        per_job(
            Metric::gauge("orca_job_last_success_timestamp_seconds", "When a scheduled job last succeeded, or 0."),
            |job| seconds(job.runs.last_success),
        ),
        per_job(Metric::gauge("orca_job_next_run_timestamp_seconds", "When a scheduled job runs next, or 0."), |job| {
            job.next_run(crate::raft::store::now()).map_or(0, seconds)
        }),
        per_job(Metric::gauge("orca_job_last_run_failed", "Whether the last run failed or was skipped."), |job| {
            let has_failed = job.runs.last_finished().is_some_and(|run| run.status.state != RunState::Succeeded);
            (has_failed || job.runs.is_blocked()).into()
        }),
        per_job(Metric::counter("orca_job_missed_total", "Occurrences that could not start in time."), |job| {
            job.runs.missed.count
        }),
        per_job(Metric::counter("orca_job_skipped_total", "Occurrences that the overlap policy dropped."), |job| {
            job.runs.skipped.count
        }),
    ]
}

fn conditions(state: &State) -> Metric {
    let active: Vec<&str> =
        state.nodes.values().flat_map(|node| node.conditions(state.nodes.values()).names()).collect();
    let count = |name: &str| active.iter().filter(|active| **active == name).count();
    let each = model::NodeConditions::default().all().map(|it| (it.name.to_owned(), count(it.name)));
    Metric::gauge("orca_nodes_with_condition", "Ready nodes that have a condition, by condition.")
        .with_labeled_values("condition", each)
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
    use crate::test_fixture::{TestCluster, hourly, replicas, rolling, service, stack};

    #[test]
    fn schedule_metrics_report_the_last_success_and_are_documented() {
        let mut world = TestCluster::new(1);
        world.now = Timestamp(60_000_000_000);
        world.up(stack([hourly(service("job"))])).unwrap();
        world.now = Timestamp(7_200_000_000_000);
        world.converge();
        world.exit(&world.task("job"), TaskState::Complete, 0);
        world.converge();
        let metrics = schedule_metrics(&world.state);
        let [success, _, failed, missed, skipped] = metrics.each_ref().map(|metric| metric.samples[0].value);
        assert_eq!([success, failed, missed, skipped], [7200.0, 0.0, 1.0, 0.0]);
        assert!(metrics.iter().all(|metric| include_str!("../../../docs/reference/metrics.md").contains(metric.name)));
    }

    #[test]
    fn backup_and_standby_metrics_are_documented() {
        let state = State::default();
        for metric in backup_metrics(&state).into_iter().chain(standby_metrics(&state, Timestamp(1))) {
            let line = format!("`{}` (gauge): {}", metric.name, metric.help);
            assert!(include_str!("../../../docs/reference/metrics.md").contains(&line), "{line}");
        }
    }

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
    fn only_healthy_and_stable_tasks_count_as_running() {
        let mut world = TestCluster::new(1);
        world.up(stack([model::ServiceSpec { mode: replicas(5), ..rolling("web", |_| ()) }])).unwrap();
        world.converge();
        let tasks = world.tasks("web");
        world.run(&tasks[0], model::Health::Starting);
        world.run(&tasks[1], model::Health::Unhealthy);
        world.exit(&tasks[2], TaskState::Running, 1);
        world.report(&tasks[3], TaskState::Running, |status| {
            (status.at, status.container.as_mut().unwrap().restart_count) = (model::Timestamp(i64::MAX), 2);
        });

        let text = model::exposition(&state_metrics(&world.state));
        assert!(text.contains("orca_service_running_tasks{service=\"shop-web\"} 1\n"), "{text}");
    }

    #[test]
    fn completed_and_stopped_tasks_are_not_counted_as_wanted() {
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
        assert!(text.contains("orca_raft_unreachable_members 1\n"), "{text}");
        assert!(text.contains("orca_raft_leader 1\n"), "{text}");
        assert!(text.contains("orca_raft_members{kind=\"voter\"} 3\n"), "{text}");
        let follower = RaftStatus { is_leader: false, ..leader };
        assert!(!model::exposition(&raft_metrics(&follower)).contains("unreachable"), "{text}");
    }
}
