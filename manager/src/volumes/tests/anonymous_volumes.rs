//! Tests that a replica stays with the data in its anonymous volumes.

use model::{
    Availability, Mount, MountSource, NodeId, NodeState, SHARED_VOLUME_LABEL, ServiceSpec, SlotKey, TaskState,
    UpdateOrder,
};

use crate::services::reconcile::tests::placement::{running, set_availability};
use crate::services::reconcile::tests::revisions::serving;
use crate::state::{Command, NodeVolumes};
use crate::test_fixture::{TestCluster, node, replicas, rolling, stack};

fn web() -> ServiceSpec {
    rolling("web", |update| update.order = UpdateOrder::StartFirst)
}

/// Reports that the image of every live task declares a volume.
fn report_volumes(world: &mut TestCluster) {
    for task in world.live("web") {
        world.report(&task, task.status.state, |status| status.has_anonymous_volume = true);
    }
}

fn with_volume(spec: ServiceSpec) -> TestCluster {
    let mut world = running(2, spec);
    report_volumes(&mut world);
    world
}

fn nodes(world: &TestCluster) -> Vec<NodeId> {
    serving(world).iter().filter_map(|task| task.node).collect()
}

fn order(world: &TestCluster) -> UpdateOrder {
    world.service("web").active_config().order
}

#[test]
fn replica_waits_for_its_node_until_that_is_removed() {
    let mut world = with_volume(web());
    assert_eq!(world.task("web").home, Some(node(1)));

    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
    world.finish();
    assert_eq!(nodes(&world), []);

    set_availability(&mut world, node(1), Availability::Drain);
    world.finish();
    assert_eq!(nodes(&world), []);

    world.apply([Command::RemoveNode { node: node(1), force: true, volumes: NodeVolumes::Protect }]);
    world.finish();
    assert_eq!(nodes(&world), [node(2)]);
}

#[test]
fn replica_waits_through_a_drain_and_returns_to_its_node() {
    let mut world = with_volume(web());
    set_availability(&mut world, node(1), Availability::Drain);
    world.finish();
    assert_eq!(nodes(&world), []);

    set_availability(&mut world, node(1), Availability::Active);
    world.finish();
    assert_eq!(nodes(&world), [node(1)]);
}

#[test]
fn drain_moves_a_replica_whose_release_has_dropped_the_volume() {
    let mut world = with_volume(web());
    world.update("web", |spec| spec.container.image = "v2".into());
    world.finish();

    set_availability(&mut world, node(1), Availability::Drain);
    world.finish();
    assert_eq!(nodes(&world), [node(2)]);
}

#[test]
fn update_stops_first_on_the_same_node_and_records_its_start() {
    let mut world = with_volume(web());
    world.update("web", |spec| spec.container.image = "v2".into());
    world.reconcile();

    let next = world.live("web").into_iter().find(|task| task.spec_version == 2).unwrap();
    assert!(next.is_replica);
    assert_eq!(next.node, Some(node(1)));
    assert_eq!(next.desired, TaskState::Ready);

    // The new task is prepared, and then the old one stops.
    for _ in 0..2 {
        world.run_agents();
        world.reconcile();
    }
    assert_eq!(world.service("web").started_on(SlotKey::Slot(1)), Some(2));
}

#[test]
fn revision_without_a_volume_starts_first_once_it_has_succeeded() {
    let mut world = with_volume(web());
    world.update("web", |spec| spec.container.image = "v2".into());
    assert_eq!(order(&world), UpdateOrder::StopFirst);

    world.finish();
    assert_eq!(order(&world), UpdateOrder::StartFirst);
    assert_eq!(serving(&world)[0].home, None);
}

#[test]
fn volume_that_the_target_adds_does_not_hold_back_a_rollback() {
    let mut world = running(1, web());
    world.update("web", |spec| spec.container.image = "v2".into());
    world.reconcile();

    let next = world.live("web").into_iter().find(|task| task.spec_version == 2).unwrap();
    world.report(&next, TaskState::Starting, |status| status.has_anonymous_volume = true);
    assert_eq!(world.service("web").anonymous_volume_since, Some(2));
    assert!(world.service("web").started_on.is_empty());
}

#[test]
fn shared_label_allows_start_first_on_the_same_node() {
    let labels = [(SHARED_VOLUME_LABEL.into(), "true".into())].into();
    let world = with_volume(ServiceSpec { labels, ..web() });

    assert_eq!(order(&world), UpdateOrder::StartFirst);
    assert_eq!(world.task("web").home, Some(node(1)));
}

#[test]
fn new_named_volume_stops_first_on_the_same_node_despite_the_shared_label() {
    let labels = [(SHARED_VOLUME_LABEL.into(), "true".into())].into();
    let mut world = with_volume(ServiceSpec { labels, ..web() });
    let spec = model::VolumeSpec::default();
    let source = MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec };
    let mount = Mount { target: "/data".into(), read_only: false, source };
    world.update("web", |spec| spec.container.mounts.push(mount));
    world.reconcile();

    let next = world.live("web").into_iter().find(|task| task.spec_version == 2).unwrap();
    assert_eq!(next.node, Some(node(1)));
    assert_eq!(next.desired, TaskState::Ready);
}

#[test]
fn replica_that_was_scaled_away_returns_to_its_node() {
    let mut world = with_volume(web());
    world.update("web", |spec| spec.mode = replicas(0));
    world.finish();

    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
    world.update("web", |spec| spec.mode = replicas(1));
    world.finish();
    assert_eq!(nodes(&world), []);
}

/// Removes the stack of a service whose replica has its volume on node 1, and returns the service's ID.
fn remove(world: &mut TestCluster) -> model::ServiceId {
    let id = world.service("web").id;
    world.apply([Command::RemoveStack { stack: "shop".into(), services: Vec::new() }]);
    world.finish();

    assert!(world.state.services.is_empty());
    id
}

fn report_owners(world: &mut TestCluster, owners: &[model::ServiceId]) {
    let mut description = world.state.nodes[&node(1)].description.clone();
    description.anonymous_volume_owners = owners.iter().copied().collect();
    world.apply([Command::RegisterNode { node: node(1), description }]);
}

#[test]
fn removed_service_returns_to_its_volumes() {
    let mut world = with_volume(web());
    let id = remove(&mut world);

    set_availability(&mut world, node(1), Availability::Drain);
    world.up(stack([web()])).unwrap();
    world.converge();
    assert_eq!(world.service("web").id, id);
    assert_eq!(nodes(&world), []);

    set_availability(&mut world, node(1), Availability::Active);
    world.converge();
    assert_eq!(nodes(&world), [node(1)]);
}

#[test]
fn removed_service_is_forgotten_with_its_volumes() {
    let mut world = with_volume(web());
    let id = remove(&mut world);
    report_owners(&mut world, &[id]);
    assert_eq!(world.state.nodes[&node(1)].removed_replicas.len(), 1);

    report_owners(&mut world, &[]);
    set_availability(&mut world, node(1), Availability::Drain);
    world.up(stack([web()])).unwrap();
    world.finish();
    assert_ne!(world.service("web").id, id);
    assert_eq!(nodes(&world), [node(2)]);
}

#[test]
fn cache_label_gives_each_task_its_own_volumes_on_any_node() {
    let labels = [(model::CACHE_VOLUME_LABEL.into(), "true".into())].into();
    let mut world = with_volume(ServiceSpec { labels, ..web() });
    assert!(!world.task("web").is_replica);
    assert_eq!(order(&world), UpdateOrder::StartFirst);

    set_availability(&mut world, node(1), Availability::Drain);
    world.finish();
    assert_eq!(nodes(&world), [node(2)]);
}
