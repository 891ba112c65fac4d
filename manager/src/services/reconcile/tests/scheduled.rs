//! Tests for scheduled jobs. Times are minutes after a midnight, and the job runs every hour.

use std::time::Duration;

use model::RunState::{Cancelled, Failed, Missed, Queued, Running, Succeeded, TimedOut};
use model::{
    DependencyCondition, JobRuns, NodeState, OverlapPolicy, RestartCondition, RunState, Schedule, ServiceMode,
    ServiceSpec, TaskState, Timestamp,
};

use crate::rules::apply::apply;
use crate::state::codec::{decode_state, encode_state};
use crate::state::{Command, Entry, IdSource, ScheduleStep};
use crate::test_fixture::{STACK, TestCluster, dependency, hourly, node, rolling, service, stack};

const YEAR: i64 = 365 * 24 * 60;

fn time(minutes: i64) -> Timestamp {
    Timestamp::from_date(2027, 1, 1, minutes * 60)
}

fn job(change: impl FnOnce(&mut Schedule)) -> ServiceSpec {
    let mut spec = hourly(rolling("job", |_| ()));
    change(spec.schedule.as_mut().unwrap());
    spec
}

fn start(services: impl IntoIterator<Item = ServiceSpec>) -> TestCluster {
    let mut world = TestCluster::new(2);
    world.now = time(1);
    world.up(stack(services)).unwrap();
    world.converge();
    world
}

fn wait_until(world: &mut TestCluster, minutes: i64) {
    world.now = time(minutes);
    world.converge();
}

fn exit(world: &mut TestCluster, code: i32) {
    for task in world.live("job").iter().filter(|task| task.status.state == TaskState::Running) {
        world.exit(task, if code == 0 { TaskState::Complete } else { TaskState::Failed }, code);
    }
    world.converge();
}

/// Restores the state on a new leader with each of these clocks, and returns the occurrences that run.
fn visit(world: &mut TestCluster, times: impl IntoIterator<Item = i64>) -> Vec<i64> {
    let mut found = Vec::new();
    for minutes in times {
        world.state = decode_state(&encode_state(&world.state)).unwrap();
        world.elect(time(minutes).0 - world.now.0);
        world.converge();
        found.extend(runs(world).in_state(Running).map(|run| (run.scheduled_at.0 - time(0).0) / 60_000_000_000));
        exit(world, 0);
    }
    found
}

fn runs(world: &TestCluster) -> &JobRuns {
    &world.service("job").runs
}

fn states(world: &TestCluster) -> Vec<RunState> {
    runs(world).history.iter().map(|run| run.status.state).collect()
}

#[test]
fn occurrences_run_once_whatever_the_clock_does() {
    let cases: [(&[i64], &[i64]); 6] = [
        (&[59, 60, 60, 61, 120], &[60, 120]),
        (&[60, 120, 59, 60, 120, 180], &[60, 120, 180]),
        // A jump forward is corrected, and its time comes later.
        (&[60, YEAR, 70, 120, YEAR - 60, YEAR, YEAR + 60], &[60, YEAR, 120, YEAR - 60, YEAR + 60]),
        // A machine boots with a reset clock.
        (&[60, -50 * YEAR + 5, 70, 120], &[60, 120]),
        // The job was created while the clock was ahead.
        (&[-YEAR + 5, -YEAR + 60], &[-YEAR + 60]),
        // The next leader is slightly behind the leader that caught up.
        (&[300, 299, 300, 360], &[300, 360]),
    ];

    for (times, expected) in cases {
        assert_eq!(visit(&mut start([job(|_| ())]), times.iter().copied()), expected, "{times:?}");
    }
}

/// Kubernetes' CronJob controller used to stop for good after 100 missed start times.
#[test]
fn only_the_newest_occurrence_runs_after_an_outage() {
    let mut world = start([job(|_| ())]);
    assert_eq!(visit(&mut world, [200 * 60 + 30]), [200 * 60]);
    assert_eq!((runs(&world).missed.count, runs(&world).missed.last), (199, time(199 * 60)));
}

#[test]
fn many_outages_keep_the_state_bounded_and_repeat_nothing() {
    let mut world = start([job(|it| it.history = 2)]);
    world.state.cluster_mut().spec.task_history = 0;
    let times = || (1..25).map(|index| index * 180);
    assert_eq!(visit(&mut world, times().chain(times())), Vec::from_iter(times()));
    assert_eq!((runs(&world).handled.len(), states(&world).len(), world.tasks("job").len()), (16, 2, 2));
}

#[test]
fn deadline_drops_late_and_unschedulable_runs() {
    let mut world = start([job(|it| it.deadline = Some(Duration::from_secs(600)))]);
    assert_eq!(visit(&mut world, [71, 129]), [120]);
    world.update("job", |spec| spec.placement.constraints = vec!["node.labels.a==b".parse().unwrap()]);
    wait_until(&mut world, 180);
    wait_until(&mut world, 191);
    assert_eq!((states(&world), runs(&world).missed.count), (vec![Succeeded, Missed], 2));
}

#[test]
fn overlap_policy_decides_about_scheduled_and_manual_runs() {
    for (overlap, expected, skipped) in [
        (OverlapPolicy::Skip, vec![Running], 2),
        (OverlapPolicy::Queue, vec![Running, Queued], 1),
        (OverlapPolicy::Replace, vec![Cancelled, Cancelled, Running], 0),
    ] {
        let mut world = start([job(|it| it.overlap = overlap)]);
        (1..=3).for_each(|hour| wait_until(&mut world, hour * 60));
        assert_eq!((states(&world), runs(&world).skipped.count), (expected, skipped));
        assert_eq!(runs(&world).is_blocked(), skipped > 0);
        let manual = Command::RunJob { service: world.service("job").id, request: 0 };
        assert_eq!(world.try_apply([manual]).is_ok(), overlap == OverlapPolicy::Replace);
        exit(&mut world, 0);
        assert_eq!(world.live("job").is_empty(), overlap == OverlapPolicy::Skip);
    }
}

#[test]
fn deployment_neither_starts_nor_stops_a_run() {
    for mut spec in [job(|_| ()), hourly(service("job"))] {
        let mut world = start([spec.clone()]);
        let meta = world.service("job").meta;
        assert!(world.tasks("job").is_empty());
        wait_until(&mut world, 60);
        assert_eq!(world.service("job").meta, meta, "a run must not invalidate a concurrent update");

        let task = world.task("job");
        spec.container.image = "other".into();
        let deploy = world.apply_command(stack([spec]), |apply| apply.start_stopped = true);
        let plan =
            crate::rules::dry_run::dry_run(&world.state, STACK, deploy.clone(), time(120), &mut IdSource::new(9));
        assert!(plan.unwrap().services[0].task_changes.is_empty());

        world.apply([deploy]);
        world.converge();
        assert_eq!(world.task("job"), task);
        exit(&mut world, 3);
        assert_eq!((states(&world), runs(&world).history[0].status.exit_code), (vec![Failed], Some(3)));

        wait_until(&mut world, 120);
        assert_eq!(world.live("job")[0].spec.container.image, "other");
    }
}

/// See kubernetes/kubernetes#123220.
#[test]
fn changing_or_resuming_a_schedule_does_not_run_past_occurrences() {
    let mut world = start([job(|_| ())]);
    wait_until(&mut world, 50);
    world.update("job", |spec| spec.schedule = Some(Schedule::new("30 * * * *")));
    assert_eq!(visit(&mut world, [51, 90]), [90]);
    let service = world.service("job").id;
    world.apply([Command::PauseSchedule { service, paused: true }]);
    assert!(visit(&mut world, [150, 220]).is_empty());
    world.apply([Command::PauseSchedule { service, paused: false }]);
    assert_eq!((visit(&mut world, [221, 270]), runs(&world).missed.count), (vec![270], 0));
}

#[test]
fn timeout_ends_a_run_but_a_clock_jump_does_not() {
    let mut world = start([job(|it| it.timeout = Some(Duration::from_secs(600)))]);
    wait_until(&mut world, 60);
    world.shift_clock(time(30).0 - time(0).0);
    world.converge();
    assert_eq!(states(&world), [Running]);
    wait_until(&mut world, 101);
    assert_eq!((states(&world), world.task("job").status.state), (vec![TimedOut], TaskState::Shutdown));
}

#[test]
fn global_run_has_limited_retries_and_does_not_wait_for_a_lost_node() {
    let mut spec = ServiceSpec { mode: ServiceMode::GlobalJob, ..job(|_| ()) };
    spec.container.restart.condition = RestartCondition::OnFailure;
    let mut world = start([spec]);
    wait_until(&mut world, 60);
    assert_eq!(Vec::from_iter(world.live("job").iter().map(|it| it.spec.container.restart.max_attempts)), [Some(3); 2]);
    world.apply([Command::SetNodeState { node: node(2), state: NodeState::Down }]);
    world.converge();
    exit(&mut world, 0);
    wait_until(&mut world, 120);
    exit(&mut world, 0);
    assert_eq!(states(&world), [Failed, Succeeded]);
}

#[test]
fn dependencies_gate_each_run_and_dependents_do_not_wait() {
    let on = |key: &str, condition| [(key.to_owned(), dependency(condition))].into();
    let backup = ServiceSpec { depends_on: on("db", DependencyCondition::ServiceHealthy), ..job(|_| ()) };
    let web = ServiceSpec { depends_on: on("job", DependencyCondition::ServiceStarted), ..service("web") };
    let mut world = start([service("db"), backup, web]);
    assert_eq!(world.task("web").status.state, TaskState::Running);
    for (minutes, health) in [(60, model::Health::Healthy), (120, model::Health::Unhealthy)] {
        let db = world.task("db");
        world.run(&db, health);
        wait_until(&mut world, minutes);
        exit(&mut world, 0);
    }
    assert_eq!(states(&world), [Succeeded, Failed]);
}

/// Returns a cluster whose new leader finds a run of `job` due, and a database that was healthy before the outage.
fn after_outage(mut job: ServiceSpec) -> TestCluster {
    job.depends_on.insert("db".into(), dependency(DependencyCondition::ServiceHealthy));
    let mut world = start([service("db"), job]);
    world.run(&world.task("db"), model::Health::Healthy);
    world.reconcile();

    world.elect(time(70).0 - world.now.0);
    assert!(!is_released(&mut world));
    assert_eq!(states(&world), [Running]);
    world
}

fn is_released(world: &mut TestCluster) -> bool {
    world.reconcile();
    world.live("job").iter().any(|task| task.desired == TaskState::Running)
}

#[test]
fn run_after_an_outage_waits_for_new_health() {
    for spec in [job(|_| ()), hourly(service("job"))] {
        let mut world = after_outage(spec);
        world.run(&world.task("db"), model::Health::Starting);
        assert!(!is_released(&mut world));

        world.run(&world.task("db"), model::Health::Healthy);
        assert!(is_released(&mut world));
    }
}

#[test]
fn old_health_counts_once_its_node_has_stayed_ready() {
    let mut world = after_outage(job(|_| ()));
    world.now = time(71);
    assert!(is_released(&mut world));
}

#[test]
fn old_health_does_not_count_while_its_node_is_down_or_has_just_returned() {
    let mut world = after_outage(job(|_| ()));
    let node = world.task("db").node.unwrap();
    world.now = time(71);
    world.apply([Command::SetNodeState { node, state: NodeState::Down }]);
    assert!(!crate::services::reconcile::dependencies::check_start(&world.state, world.service("job")).is_met());

    world.apply([Command::SetNodeState { node, state: NodeState::Ready }]);
    assert!(!is_released(&mut world));

    world.apply([Command::NodeCaughtUp { node }]);
    assert!(is_released(&mut world));
}

#[test]
fn schedule_can_be_added_and_removed() {
    let mut world = start([ServiceSpec { schedule: None, ..job(|_| ()) }]);
    world.up(stack([job(|_| ())])).unwrap();
    world.converge();
    assert_eq!((states(&world), world.task("job").status.state), (vec![Running], TaskState::Running));

    let mut world = start([hourly(service("job"))]);
    visit(&mut world, [60, 120]);
    world.up(stack([service("job")])).unwrap();
    world.converge();
    assert_eq!(world.task("job").run, None);
}

#[test]
fn state_machine_rejects_a_repeated_occurrence_and_ignores_a_retried_request() {
    let mut world = start([job(|it| it.overlap = OverlapPolicy::Replace)]);
    wait_until(&mut world, 60);
    let service = world.service("job").id;
    let revision = runs(&world).revision;
    let step = ScheduleStep { to: time(60), is_due: true, missed: Default::default() };
    let again = Command::AdvanceSchedule { service, step, revision };
    assert!(world.try_apply([again]).unwrap_err().to_string().contains("already been handled"));
    let entry = Entry { request_id: 7, ..Entry::new(world.now, vec![Command::RunJob { service, request: 7 }]) };
    apply(&mut world.state, &entry).unwrap();
    apply(&mut world.state, &entry).unwrap();
    assert_eq!(states(&world), [Cancelled, Queued]);
}
