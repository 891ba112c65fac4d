//! Orchestrator tests, run in a closed loop with simulated agents.

mod anti_affinity;
mod budget;
mod canary;
mod compose;
mod depends;
mod fallback;
pub(crate) mod global;
mod groups;
mod jobs;
mod one_off;
mod ordered;
pub(crate) mod placement;
mod progress;
pub(crate) mod revisions;
mod rolling;
mod scheduled;
mod tolerated_restarts;
mod unhealthy;
mod unready;

use std::time::Duration;

use model::{Availability, NodeSpec, RestartCondition, ServiceSpec, TaskState, Timestamp};

use crate::rules::reconcile::reconcile;
use crate::state::{Command, IdSource, IntentAction};
use crate::test_fixture::{
    NET, STACK, TestCluster, config, config_file, node, replicas, rolling, secret, secret_file, service, stack,
};

fn web(count: u32, change: impl FnOnce(&mut ServiceSpec)) -> model::Stack {
    let mut spec = ServiceSpec { mode: replicas(count), ..service("web") };
    change(&mut spec);
    stack([spec])
}

fn slots(world: &TestCluster) -> Vec<u32> {
    let mut slots: Vec<u32> = world.tasks("web").iter().map(|task| task.slot).collect();
    slots.sort_unstable();
    slots
}

#[test]
fn scaling_adds_and_removes_highest_numbered_slots() {
    let mut world = TestCluster::new(2);
    for (count, expected) in [(2, vec![1, 2]), (4, vec![1, 2, 3, 4]), (1, vec![1]), (0, vec![]), (1, vec![1])] {
        world.up(web(count, |_| ())).unwrap();
        world.converge();
        assert_eq!(slots(&world), expected);
        assert!(world.tasks("web").iter().all(|task| task.status.state == TaskState::Running));
    }
}

#[test]
fn tasks_are_named_by_slot_unless_container_name_is_set() {
    let mut world = TestCluster::new(1);
    world.up(web(1, |_| ())).unwrap();
    world.converge();
    assert_eq!(world.task("web").name, "shop-web-1");
    world.up(web(1, |spec| spec.container_name = Some("front".into()))).unwrap();
    world.converge();
    assert_eq!(world.task("web").name, "front");
}

#[test]
fn compose_containers_stay_on_paused_or_drained_node() {
    for availability in [Availability::Pause, Availability::Drain] {
        let mut world = TestCluster::new(2);
        let project =
            |image: &str| web(1, |spec| (spec.placement.node, spec.container.image) = (Some(node(1)), image.into()));
        world.up(project("one")).unwrap();
        world.converge();

        let before = world.task("web");
        let known = world.state.nodes[&node(1)].clone();
        let spec = NodeSpec { availability, ..known.spec };
        world.apply([Command::UpdateNode { node: node(1), spec, expected_version: known.meta.version }]);
        world.converge();
        assert_eq!(world.task("web"), before, "{availability}");

        world.up(project("two")).unwrap();
        world.converge();
        let after = world.task("web");
        assert_eq!((after.node, after.status.state), (Some(node(1)), TaskState::Running), "{availability}");
    }
}

#[test]
fn only_swarm_tasks_stop_when_unhealthy() {
    for (spec, ends) in [(service("web"), false), (rolling("web", |_| ()), true)] {
        let mut world = TestCluster::new(1);
        world.up(stack([spec])).unwrap();
        world.converge();
        assert_eq!(world.task("web").spec.container.restart.ends_unhealthy, ends);
    }
}

#[test]
fn new_task_waits_for_old_task_removal() {
    let mut world = TestCluster::new(1);
    world.up(web(1, |_| ())).unwrap();
    world.converge();
    let old = world.task("web");
    world.up(web(1, |spec| spec.container.image = "other".into())).unwrap();
    world.reconcile();
    assert_eq!((world.task("web").id, world.task("web").desired), (old.id, TaskState::Remove));

    world.reconcile();
    assert_eq!(world.task("web").id, old.id, "the agent has not stopped the old task yet");
    world.report(&old, TaskState::Shutdown, |_| ());
    world.reconcile();
    let new = world.task("web");
    assert!(new.id != old.id);
    assert!(new.spec_version == 2);
    assert!(new.spec.container.image == "other");
}

#[test]
fn terminated_task_is_not_replaced_without_restart_policy() {
    for state in [TaskState::Complete, TaskState::Failed, TaskState::Rejected] {
        let mut world = TestCluster::new(1);
        world.up(web(1, |_| ())).unwrap();
        world.reconcile();
        let task = world.task("web");
        world.exit(&task, state, 0);
        world.now = world.now.plus(Duration::from_secs(1_000_000));
        world.reconcile();
        assert_eq!(world.task("web").id, task.id, "{state}");
    }
}

#[test]
fn restart_racing_with_exit_is_applied_to_next_task() {
    let mut world = TestCluster::new(1);
    world.up(web(1, |_| ())).unwrap();
    world.converge();
    let task = world.task("web");
    let ids = IdSource::new(world.ids.next_id());
    world.apply([Command::SetIntent { tasks: vec![task.id], action: IntentAction::Restart, ids }]);
    world.exit(&world.task("web"), TaskState::Complete, 0);
    world.converge();
    let next = world.task("web");
    assert_eq!((next.predecessor, next.status.state), (Some(task.id), TaskState::Running));
}

#[test]
fn rejected_task_is_retried_with_exponential_backoff() {
    let mut world = TestCluster::new(1);
    world.up(web(1, |spec| spec.container.restart.condition = RestartCondition::UnlessStopped)).unwrap();
    world.reconcile();
    let mut waits = Vec::new();
    for _ in 0..9 {
        let task = world.task("web");
        world.report(&task, TaskState::Rejected, |status| status.error = Some("no such image".into()));
        let refused_at = world.task("web").status.at;
        let wake = reconcile(&world.state, world.now, &mut world.ids).wake_at.unwrap();
        waits.push(wake.since(refused_at).as_secs());
        world.now = Timestamp(wake.0 - 1);
        assert_eq!(reconcile(&world.state, world.now, &mut world.ids).commands, []);
        world.now = wake;
        world.reconcile();
        assert_ne!(world.task("web").id, task.id);
    }
    assert_eq!(waits, [5, 10, 20, 40, 80, 160, 300, 300, 300]);
}

#[test]
fn stack_removal_deletes_all_its_objects() {
    let mut world = TestCluster::new(2);
    let mut app = web(3, |spec| {
        spec.container.secrets = vec![secret_file("shop_key")];
        spec.container.configs = vec![config_file("shop_conf")];
    });
    app.secrets = vec![secret("shop_key", "x")];
    app.configs = vec![config("shop_conf", "y")];
    world.up(app).unwrap();
    world.converge();

    let task = &world.tasks("web")[0].spec.container;
    assert!(task.secrets[0].id == world.state.secret_named("shop_key").map(|secret| secret.id));
    assert!(task.configs[0].id == world.state.config_named("shop_conf").map(|config| config.id));
    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    world.reconcile();
    assert!(world.state.network_named(NET).is_some(), "containers still use them");
    assert!(world.state.secrets.len() == 1, "containers still use them");

    world.converge();
    let state = &world.state;
    assert!(state.services.is_empty());
    assert!(state.tasks.is_empty());
    assert!(state.secrets.is_empty());
    assert!(state.configs.is_empty());
    assert_eq!(state.networks.values().map(|network| network.spec.name.as_str()).collect::<Vec<_>>(), ["bridge"]);
}

#[test]
fn unused_stack_network_is_removed() {
    let mut world = TestCluster::new(1);
    let mut app = web(1, |_| ());
    app.networks.push(crate::test_fixture::network("shop_back", &[]));
    world.up(app).unwrap();
    world.converge();
    assert!(world.state.network_named("shop_back").is_none());
    assert!(world.state.network_named(NET).is_some());
}

#[test]
fn converged_state_produces_no_commands() {
    let mut world = TestCluster::new(3);
    world.up(stack([service("web"), ServiceSpec { mode: replicas(5), ..service("api") }])).unwrap();
    world.converge();
    let plan = reconcile(&world.state, world.now, &mut world.ids);
    assert_eq!((plan.commands, plan.wake_at), (Vec::new(), None));
}

#[test]
fn swarm_task_gets_a_generated_name_if_its_container_name_is_taken() {
    let mut world = TestCluster::new(1);
    for key in ["web", "api"] {
        world.up(stack([ServiceSpec { container_name: Some("front".into()), ..rolling(key, |_| ()) }])).unwrap();
    }
    world.finish();
    world.update("web", |spec| spec.mode = replicas(2));
    world.finish();
    let tasks = [world.tasks("web"), world.tasks("api")].concat();
    assert_eq!(tasks.iter().map(|task| task.name == "front").collect::<Vec<_>>(), [true, false, false]);
}
