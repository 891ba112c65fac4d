//! Tests for anti-affinity.

use model::confinement::CONFINED_LABEL;
use model::{
    Availability, Mount, MountSource, NodeId, NodeState, ServiceSpec, Task, TaskState, UpdateOrder, UpdateState,
};

use super::placement::{running, set_availability, web};
use crate::scheduling::scheduler::anti_affinity::check;
use crate::scheduling::scheduler::{check_fit, rebalance, schedule};
use crate::state::Command;
use crate::test_fixture::{STACK, TestCluster, description, node, replicas, rolling, stack};

fn avoiding(mut spec: ServiceSpec, rule: &str) -> ServiceSpec {
    spec.placement.anti_affinity.push(rule.parse().unwrap());
    spec
}

fn deploy(world: &mut TestCluster, spec: ServiceSpec) {
    world.up(stack([spec])).unwrap();
    world.finish();
}

fn scale(world: &mut TestCluster, key: &str, count: u32) {
    world.update(key, |spec| spec.mode = replicas(count));
    world.finish();
}

fn join(world: &mut TestCluster, number: u128) {
    world.apply([Command::RegisterNode { node: node(number), description: description() }]);
}

fn nodes(world: &TestCluster, key: &str) -> Vec<Option<NodeId>> {
    world.live(key).iter().map(|task| task.node).collect()
}

fn database() -> ServiceSpec {
    let mut spec = rolling("db", |_| ());
    let source =
        MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec: Default::default() };
    spec.container.mounts.push(Mount { target: "/data".into(), read_only: false, source });
    spec.container.image = "postgres".into();
    spec
}

#[test]
fn rule_binds_the_named_service_until_the_owner_leaves() {
    let mut world = running(1, avoiding(rolling("db", |_| ()), "web"));
    deploy(&mut world, web(1, UpdateOrder::StopFirst));
    let reasons = Vec::from_iter(schedule(&world.state).unschedulable.into_values());
    assert_eq!(reasons, ["no suitable node (1 node: anti-affinity with shop-db)"]);

    scale(&mut world, "db", 0);
    assert_eq!(nodes(&world, "web"), [Some(node(1))]);
}

#[test]
fn larger_service_leaves_a_node_to_the_smaller_one() {
    let mut world = TestCluster::new(2);
    world.up(stack([avoiding(web(2, UpdateOrder::StopFirst), "worker"), rolling("worker", |_| ())])).unwrap();
    world.finish();
    assert_eq!(nodes(&world, "worker"), [Some(node(1))]);
    assert_eq!(nodes(&world, "web"), [Some(node(2)); 2]);
}

#[test]
fn replicas_with_data_leave_a_node_to_a_service_that_is_placed_after_them() {
    let mut db = ServiceSpec { mode: replicas(2), ..database() };
    if let MountSource::Volume { name, .. } = &mut db.container.mounts[0].source {
        *name = Some("data-{{.Task.Slot}}".into());
    }

    let mut world = TestCluster::new(2);
    world.up(stack([db, avoiding(web(3, UpdateOrder::StopFirst), "db")])).unwrap();
    world.finish();
    assert_eq!(nodes(&world, "db"), [Some(node(1)); 2]);
    assert_eq!(nodes(&world, "web"), [Some(node(2)); 3]);
}

#[test]
fn idle_service_keeps_its_last_node_or_zone_unless_there_is_no_other() {
    for (count, rule, expected) in [
        (1, "web", [1, 1, 1]),
        (3, "web", [1, 2, 1]),
        (3, "web,topology=node.labels.zone", [1, 1, 1]),
        (3, "web,required=false", [1, 2, 3]),
    ] {
        let mut world = TestCluster::new(count);
        for number in 2..=count {
            super::global::update_node(&mut world, number, |spec| spec.labels = [("zone".into(), "a".into())].into());
        }
        deploy(&mut world, web(3, UpdateOrder::StopFirst));
        deploy(&mut world, avoiding(ServiceSpec { mode: replicas(0), ..rolling("app", |_| ()) }, rule));

        let mut state = world.state.clone();
        state.services.get_mut(&world.service("app").id).unwrap().spec.autoscale =
            Some(model::Autoscale { min: 0, max: 2, ..Default::default() });
        for mut task in world.live("web") {
            task.node = None;
            task.status.state = TaskState::Pending;
            state.put_task(task);
        }

        let chosen = schedule(&state).commands.into_iter().filter_map(|command| match command {
            Command::AssignTask { node, .. } => Some(node),
            _ => None,
        });
        assert_eq!(Vec::from_iter(chosen), expected.map(node), "{count} nodes, {rule}");
    }
}

#[test]
fn preferred_rule_only_ranks() {
    let mut world = running(2, rolling("db", |_| ()));
    deploy(&mut world, avoiding(web(2, UpdateOrder::StopFirst), "db,required=false"));
    assert_eq!(nodes(&world, "web"), [Some(node(2)); 2]);
    assert_eq!(rebalance::next_move(&world.state, world.service("web")), None);

    set_availability(&mut world, node(2), Availability::Drain);
    world.finish();
    assert_eq!(nodes(&world, "web"), [Some(node(1)); 2]);
}

#[test]
fn zone_takes_one_replica_and_so_does_a_node_without_a_zone() {
    let mut world = TestCluster::new(4);
    for number in [1, 2] {
        super::global::update_node(&mut world, number, |spec| spec.labels = [("zone".into(), "a".into())].into());
    }
    deploy(&mut world, avoiding(web(4, UpdateOrder::StopFirst), "web,topology=node.labels.zone"));
    assert_eq!(nodes(&world, "web"), [Some(node(1)), Some(node(3)), Some(node(4)), None]);
}

#[test]
fn updates_and_canaries_need_no_spare_node() {
    for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
        let mut world = running(2, avoiding(web(2, order), "web"));
        world.update("web", |spec| spec.force_update += 1);
        world.finish();
        assert_eq!(world.service("web").update.as_ref().unwrap().state, UpdateState::Completed);

        let fits = |slot| check_fit(&world.state, &Task { slot, ..world.live("web").remove(0) }, &[]).is_ok();
        assert_eq!([3, model::CANARY_SLOT_BASE + 1].map(fits), [false, true]);
    }
}

#[test]
fn added_rule_moves_replicas_within_the_budget_once_there_is_room() {
    for (order, fewest) in [(UpdateOrder::StartFirst, 3), (UpdateOrder::StopFirst, 2)] {
        let mut world = running(1, web(3, order));
        let before = world.live("web");
        deploy(&mut world, avoiding(web(3, order), "web"));
        assert_eq!(world.live("web"), before);

        join(&mut world, 2);
        join(&mut world, 3);
        for _ in 0..20 {
            world.reconcile();
            assert!(world.live("web").iter().filter(|task| task.status.is_serving()).count() >= fewest);
            world.run_agents();
        }
        assert_eq!(nodes(&world, "web"), [1, 3, 2].map(|number| Some(node(number))));
    }
}

/// Returns a cluster with `api` on the first node, and the service `web` that it avoids on the two others.
fn crowded(web: ServiceSpec) -> TestCluster {
    let mut world = running(3, avoiding(rolling("api", |_| ()), "web"));
    deploy(&mut world, web);
    world
}

fn lose_first_node(world: &mut TestCluster) {
    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
}

#[test]
fn replicas_make_room_for_a_pending_task_within_their_budget() {
    for (order, fewest) in [(UpdateOrder::StartFirst, 4), (UpdateOrder::StopFirst, 3)] {
        let mut world = crowded(web(4, order));
        lose_first_node(&mut world);
        for _ in 0..20 {
            world.reconcile();
            assert!(world.live("web").iter().filter(|task| task.status.is_serving()).count() >= fewest);
            assert!(!nodes(&world, "web").contains(&nodes(&world, "api")[0]));
            world.run_agents();
        }

        assert_eq!(nodes(&world, "api"), [Some(node(2))]);
        assert_eq!(nodes(&world, "web"), [Some(node(3)); 4]);
        assert_eq!(world.tasks("web").len(), 6, "two moves are enough");
    }
}

#[test]
fn no_replica_makes_room_unless_all_of_them_can() {
    let mut spec = web(4, UpdateOrder::StartFirst);
    spec.placement.max_replicas = 3;
    let mut world = crowded(spec);
    let before = world.tasks("web");

    lose_first_node(&mut world);
    world.finish();
    assert_eq!(nodes(&world, "api"), [None]);
    assert_eq!(world.tasks("web"), before);
}

#[test]
fn no_replica_makes_room_for_a_task_that_would_not_fit() {
    let mut world = running(2, web(2, UpdateOrder::StartFirst));
    let before = world.tasks("web");
    let mut api = avoiding(rolling("api", |_| ()), "web");
    api.placement.constraints.push("node.labels.typo==1".parse().unwrap());

    deploy(&mut world, api);
    assert_eq!(world.tasks("web"), before);
}

/// Fails the one task of `web` that is starting.
fn fail_start(world: &mut TestCluster) {
    world.reconcile();
    let new = world.live("web").into_iter().find(|task| !task.status.is_serving()).unwrap();
    world.report(&new, TaskState::Failed, |_| ());
}

#[test]
fn replicas_make_room_despite_a_paused_update_and_a_failed_move() {
    let mut world = crowded(web(4, UpdateOrder::StartFirst));
    world.update("web", |spec| spec.container.image = "bad".into());
    fail_start(&mut world);
    world.finish();
    assert!(world.service("web").is_paused());

    lose_first_node(&mut world);
    fail_start(&mut world);
    world.finish();
    assert_eq!(nodes(&world, "api"), [Some(node(2))]);
    assert!(world.live("web").iter().all(|task| task.spec.container.image != "bad"));
}

#[test]
fn volume_reserves_its_node() {
    let mut world = running(2, avoiding(database(), "web"));
    deploy(&mut world, web(1, UpdateOrder::StopFirst));
    assert!(check(&world.state, world.live("db").iter(), node(2)).is_err());

    scale(&mut world, "db", 0);
    world.apply([Command::SetNodeState { node: node(2), state: NodeState::Down }]);
    world.finish();
    assert_eq!(nodes(&world, "web"), [None]);
}

#[test]
fn task_returns_to_its_volume_and_the_other_one_moves() {
    let mut world = running(1, database());
    scale(&mut world, "db", 0);
    deploy(&mut world, web(1, UpdateOrder::StopFirst));
    deploy(&mut world, avoiding(database(), "web"));
    assert_eq!(nodes(&world, "db"), [Some(node(1))]);

    join(&mut world, 2);
    world.finish();
    assert_eq!(nodes(&world, "web"), [Some(node(2))]);
}

#[test]
fn rule_of_a_deployer_stays_within_its_stack() {
    let world = running(1, rolling("db", |_| ()));
    let rule: model::AntiAffinity = format!("{STACK}-db").parse().unwrap();
    let mut owner = world.service("db").clone();
    owner.spec.stack = Some(model::StackMember { stack: "other".into(), key: "web".into() });
    assert!(world.state.avoided_service(&owner, &rule).is_some());

    owner.spec.labels.insert(CONFINED_LABEL.into(), "other".into());
    assert!(world.state.avoided_service(&owner, &rule).is_none());
}
