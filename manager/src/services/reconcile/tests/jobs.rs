//! Tests for jobs.

use model::{Availability, NodeState, RestartCondition, ServiceMode, ServiceSpec, Task, TaskState, job_label};
use proptest::prelude::*;

use super::placement::set_availability;
use crate::services::reconcile::jobs::completed;
use crate::stacks::tests::rollback::rollback_to;
use crate::state::Command;
use crate::test_fixture::{STACK, TestCluster, dependency, description, node, rolling, stack};

fn job(mode: ServiceMode) -> ServiceSpec {
    let mut spec = ServiceSpec { mode, ..rolling("job", |_| ()) };
    spec.container.restart.condition = RestartCondition::OnFailure;
    spec
}

fn start(nodes: u128, mode: ServiceMode) -> TestCluster {
    let mut world = TestCluster::new(nodes);
    world.up(stack([job(mode)])).unwrap();
    world.converge();
    world
}

fn running(world: &TestCluster) -> Vec<Task> {
    world.live("job").into_iter().filter(|task| task.status.state == TaskState::Running).collect()
}

fn done(world: &TestCluster) -> usize {
    completed(&world.state, world.service("job"))
}

#[test]
fn job_respects_max_concurrent_until_total_completions() {
    let mut world = start(2, ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 5 });
    let mut rounds = Vec::new();
    while let [first, ..] = running(&world).as_slice() {
        rounds.push(running(&world).len());
        world.exit(first, TaskState::Complete, 0);
        world.converge();
    }
    assert_eq!((rounds, done(&world)), (vec![2, 2, 2, 2, 1], 5));
    let before = world.state.version;
    world.finish();
    assert_eq!(world.state.version, before, "a completed job causes no further changes");
}

#[test]
fn orphaned_job_tasks_are_replaced_but_failed_ones_are_not() {
    let mut world = start(2, ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 2 });
    let tasks = running(&world);
    world.exit(&tasks[0], TaskState::Failed, 3);
    world.finish();
    assert_eq!(running(&world).len(), 1);
    let lost = running(&world)[0].node.unwrap();
    world.apply([Command::SetNodeState { node: lost, state: NodeState::Down }]);
    world.finish();
    assert_eq!(running(&world).len(), 1);
    assert_ne!(running(&world)[0].node, Some(lost));
}

#[test]
fn forced_job_rerun_resets_completion_count() {
    let mut world = start(1, ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 });
    world.exit(&running(&world)[0], TaskState::Complete, 0);
    world.finish();
    assert_eq!(done(&world), 1);
    world.update("job", |spec| spec.force_update += 1);
    world.converge();
    assert_eq!((done(&world), running(&world).len()), (0, 1));
    assert!(world.service("job").update.is_none(), "jobs have no rolling updates");
}

#[test]
fn global_job_runs_once_per_node() {
    let mut world = start(2, ServiceMode::GlobalJob);
    for task in running(&world) {
        world.exit(&task, TaskState::Complete, 0);
    }
    world.finish();
    assert_eq!(done(&world), 2);
    world.apply([Command::RegisterNode { node: node(3), description: description() }]);
    world.converge();
    assert_eq!(running(&world).iter().map(|task| task.node).collect::<Vec<_>>(), [Some(node(3))]);
}

#[test]
fn job_with_restart_always_is_rejected() {
    let mut spec = job(ServiceMode::GlobalJob);
    spec.container.restart.condition = RestartCondition::Always;
    let error = TestCluster::new(1).up(stack([spec])).unwrap_err().to_string();
    assert!(error.contains("is a job"), "{error}");
}

const ONCE: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };

/// Returns a job with a digest, whose container has the setting `level`.
fn pinned(digest: &str, level: &str, total_completions: u32) -> ServiceSpec {
    let mut spec = job(ServiceMode::ReplicatedJob { max_concurrent: total_completions, total_completions });
    spec.labels.insert(job_label::DIGEST.into(), digest.into());
    spec.container.env.insert("LOG".into(), level.into());
    spec
}

/// Deploys the job, and returns the slot and the setting of each task that runs.
fn deploy(world: &mut TestCluster, spec: ServiceSpec) -> Vec<(u32, String)> {
    world.up(stack([spec])).unwrap();
    world.converge();
    running(world).iter().map(|task| (task.slot, task.spec.container.env["LOG"].clone())).collect()
}

fn end(world: &mut TestCluster, slot: u32, state: TaskState) {
    let task = running(world).into_iter().find(|task| task.slot == slot).unwrap();
    world.exit(&task, state, (state != TaskState::Complete).into());
    world.converge();
}

#[test]
fn job_with_a_digest_repeats_only_the_slots_that_have_failed() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, pinned("seed", "wrong", 2));
    end(&mut world, 1, TaskState::Complete);
    end(&mut world, 2, TaskState::Failed);

    assert_eq!(deploy(&mut world, pinned("seed", "wrong", 0)), []);
    assert_eq!(deploy(&mut world, pinned("seed", "info", 2)), [(2, "info".into())]);
    end(&mut world, 2, TaskState::Complete);

    for (level, completions) in [("debug", 2), ("debug", 0), ("info", 2)] {
        assert_eq!(deploy(&mut world, pinned("seed", level, completions)), []);
        assert_eq!(done(&world), 2);
    }
}

#[test]
fn job_with_a_digest_that_changes_while_it_runs_is_repeated_only_if_it_fails() {
    for (result, repeated) in [(TaskState::Complete, vec![]), (TaskState::Failed, vec![(1, "debug".to_owned())])] {
        let mut world = TestCluster::new(1);
        deploy(&mut world, pinned("seed", "info", 1));
        assert_eq!(deploy(&mut world, pinned("seed", "debug", 1)), [(1, "info".into())]);

        end(&mut world, 1, result);
        assert_eq!(deploy(&mut world, pinned("seed", "debug", 1)), repeated);
        assert!(world.service("job").update.as_ref().is_none_or(|update| update.state.is_finished()));
    }
}

#[test]
fn another_digest_is_refused_unless_the_job_has_failed_or_is_replaceable() {
    for (is_replaceable, result, refusal) in [
        (false, None, Some("is still running")),
        (true, None, Some("is still running")),
        (false, Some(TaskState::Complete), Some("has already succeeded")),
        (true, Some(TaskState::Complete), None),
        (false, Some(TaskState::Failed), None),
    ] {
        let mut first = pinned("seed", "info", 1);
        first.labels.extend(is_replaceable.then(|| (job_label::REPLACEABLE.into(), "true".into())));
        let mut world = TestCluster::new(1);
        deploy(&mut world, first);
        result.into_iter().for_each(|state| end(&mut world, 1, state));

        let other = pinned("reset", "debug", 1);
        match refusal {
            Some(text) => assert!(world.up(stack([other])).unwrap_err().to_string().contains(text)),
            None => assert_eq!(deploy(&mut world, other), [(1, "debug".into())]),
        }
    }
}

#[test]
fn job_with_a_digest_runs_again_once_after_its_removal_or_a_forced_update() {
    for is_removed in [false, true] {
        let mut world = TestCluster::new(1);
        deploy(&mut world, pinned("seed", "info", 1));
        end(&mut world, 1, TaskState::Complete);

        let job = world.service("job").clone();
        if is_removed {
            world.apply([Command::WithdrawService { service: job.id, expected_version: job.meta.version }]);
            deploy(&mut world, pinned("seed", "info", 1));
        } else {
            world.update("job", |spec| spec.force_update += 1);
            world.converge();
        }

        end(&mut world, 1, TaskState::Complete);
        assert_eq!(deploy(&mut world, pinned("seed", "info", 1)), []);
    }
}

#[test]
fn rollback_does_not_bring_back_a_pruned_job() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, pinned("seed", "wrong", 1));
    end(&mut world, 1, TaskState::Failed);
    deploy(&mut world, pinned("seed", "info", 1));
    end(&mut world, 1, TaskState::Complete);
    world.up_with(stack([rolling("web", |_| ())]), |apply| apply.remove_orphans = true).unwrap();
    world.finish();

    world.apply([rollback_to(1)]);
    world.finish();
    assert_eq!(world.state.service_of_stack(STACK, "job"), None);
}

#[test]
fn lost_job_that_is_awaited_or_has_no_retries_is_not_repeated_by_a_waiting_deployment() {
    for is_awaited in [false, true] {
        let version = |level| {
            let mut spec = pinned("seed", level, 1);
            match is_awaited {
                true => drop(spec.labels.insert(job_label::AWAITED.into(), "true".into())),
                false => spec.container.restart.condition = RestartCondition::No,
            }
            spec
        };
        let mut world = TestCluster::new(2);
        deploy(&mut world, version("info"));
        deploy(&mut world, version("debug"));

        let lost = running_nodes(&world)[0];
        world.apply([Command::SetNodeState { node: lost, state: NodeState::Down }]);
        world.finish();
        assert_eq!(running(&world), []);
        assert_eq!(world.task("job").status.state, TaskState::Orphaned);
        assert_eq!(world.task("job").spec_version, world.service("job").spec_version);
    }
}

#[test]
fn suspending_a_failed_job_does_not_start_it() {
    let mut world = TestCluster::new(1);
    deploy(&mut world, pinned("seed", "info", 1));
    end(&mut world, 1, TaskState::Failed);

    let failed = world.live("job");
    world.up_with(stack([pinned("seed", "info", 0)]), |apply| apply.start_stopped = true).unwrap();
    assert_eq!(world.live("job"), failed);
}

#[test]
fn rollout_whose_hook_has_succeeded_does_not_fail_with_the_next_hook() {
    let release = |image: &str| {
        let mut web = rolling("web", |update| update.order = model::UpdateOrder::StopFirst);
        web.depends_on.insert("job".into(), dependency(model::DependencyCondition::ServiceCompletedSuccessfully));
        let mut services = [job(ONCE), web];
        services.iter_mut().for_each(|spec| spec.container.image = image.into());
        services
    };
    let mut world = TestCluster::new(1);
    world.up(stack(release("v1"))).unwrap();
    world.converge();
    end(&mut world, 1, TaskState::Complete);
    world.finish();

    world.up(stack(release("v2"))).unwrap();
    world.converge();
    world.exit(&running(&world)[0], TaskState::Complete, 0);
    let [hook, _] = release("v3");
    world.up_with(stack([hook]), |apply| apply.deferred.push("web".into())).unwrap();
    world.converge();
    end(&mut world, 1, TaskState::Failed);

    world.finish();
    assert!(world.live("web").iter().map(|task| &task.spec.container.image).eq(["v2"]));
    assert!(!world.service("web").has_new_target());
}

#[test]
fn late_verdict_on_the_hooks_does_not_end_the_release_that_continues_them() {
    let mut world = TestCluster::new(1);
    world.up(stack([rolling("web", |_| ())])).unwrap();
    world.finish();

    world.up_with(stack([job(ONCE)]), |apply| apply.deferred.push("web".into())).unwrap();
    let hooks = world.state.newest_release(STACK).unwrap().clone();
    world.shift_clock(1);
    world.up(stack([job(ONCE), rolling("web", |_| ())])).unwrap();

    let verdict = crate::state::Verdict::Replaced;
    world.apply([Command::SettleRelease { stack: STACK.into(), release: hooks.number, at: hooks.at, verdict }]);

    let whole = world.state.newest_release(STACK).unwrap();
    assert_eq!(whole.number, hooks.number);
    assert_eq!(whole.status, model::ReleaseStatus::Running);
}

fn running_nodes(world: &TestCluster) -> Vec<model::NodeId> {
    running(world).iter().filter_map(|task| task.node).collect()
}

#[test]
fn drain_moves_a_job_only_after_it_has_failed() {
    let mut world = start(2, ONCE);
    set_availability(&mut world, node(1), Availability::Drain);
    world.finish();
    assert_eq!(running_nodes(&world), [node(1)]);
    world.report(&world.task("job"), TaskState::Running, |status| status.container.as_mut().unwrap().restart_count = 1);
    world.finish();
    assert_eq!(running_nodes(&world), [node(2)]);
}

#[test]
fn job_without_restarts_is_repeated_only_on_request() {
    let mut world = TestCluster::new(2);
    let mut spec = job(ONCE);
    spec.container.restart.condition = RestartCondition::No;
    world.up(stack([spec.clone()])).unwrap();
    world.finish();

    let task = world.task("job");
    set_availability(&mut world, node(1), Availability::Drain);
    world.finish();
    assert_eq!(world.task("job"), task);

    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
    world.finish();
    assert_eq!(world.task("job").status.state, TaskState::Orphaned);
    world.up_with(stack([spec]), |apply| apply.start_stopped = true).unwrap();
    world.finish();
    assert_eq!(running_nodes(&world), [node(2)]);
}

#[test]
fn retries_count_against_max_concurrent_and_max_attempts() {
    let mut spec = job(ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 2 });
    spec.container.restart.max_attempts = Some(2);
    let mut world = TestCluster::new(1);
    world.up(stack([spec])).unwrap();
    for slot in [1, 1, 1, 2] {
        world.reconcile();
        let mut active = world.live("job");
        active.retain(|task| !task.status.state.is_terminal());
        assert_eq!(active.iter().map(|task| task.slot).collect::<Vec<_>>(), [slot]);
        world.report(&active[0], TaskState::Rejected, |_| ());
        world.advance_to_deadline();
    }
}

#[test]
fn global_job_runs_only_on_active_matching_nodes() {
    let mut world = TestCluster::new(5);
    let mut spec = job(ServiceMode::GlobalJob);
    spec.placement.constraints = vec![format!("node.id!={}", node(2)).parse().unwrap()];
    set_availability(&mut world, node(3), Availability::Pause);
    set_availability(&mut world, node(4), Availability::Drain);
    world.apply([Command::SetNodeState { node: node(5), state: NodeState::Down }]);
    world.up(stack([spec])).unwrap();
    world.finish();

    let first = world.task("job");
    world.update("job", |spec| spec.force_update += 1);
    world.finish();
    assert_eq!(
        (running_nodes(&world), world.state.tasks[&first.id].status.state),
        (vec![node(1)], TaskState::Shutdown)
    );

    set_availability(&mut world, node(1), Availability::Drain);
    world.finish();
    assert_eq!(world.live("job"), []);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any order of successes and failures, the job never exceeds its concurrency limit or its total completions.
    #[test]
    fn job_never_exceeds_concurrency_or_completions(most in 1..4u32, total in 0..8u32, ends in proptest::collection::vec(any::<(u8, bool)>(), 0..40)) {
        let mode = ServiceMode::ReplicatedJob { max_concurrent: most, total_completions: total };
        let mut world = start(2, mode);
        for (which, good) in ends {
            let tasks = running(&world);
            prop_assert!(tasks.len() <= most as usize && world.live("job").len() <= total as usize);
            let Some(task) = tasks.get(usize::from(which) % tasks.len().max(1)) else { break };
            let (state, code) = if good { (TaskState::Complete, 0) } else { (TaskState::Failed, 1) };
            world.exit(task, state, code);
            world.converge();
        }
        while let [first, ..] = running(&world).as_slice() {
            world.exit(first, TaskState::Complete, 0);
            world.converge();
        }
        let failed = world.live("job").iter().filter(|task| task.status.state == TaskState::Failed).count();
        prop_assert_eq!(done(&world) + failed, total as usize);
    }
}
