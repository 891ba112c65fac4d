//! Tests that a replica stays with the data in its host path.

use model::{Availability, NodeId, NodeState, SHARED_VOLUME_LABEL, ServiceSpec, TaskState};

use crate::services::reconcile::tests::placement::{running, set_availability};
use crate::services::reconcile::tests::revisions::serving;
use crate::stacks::tests::orphans::with_host_path;
use crate::state::Command;
use crate::test_fixture::{TestCluster, node, replicas, rolling, stack};

fn writer(path: &str) -> ServiceSpec {
    with_host_path(rolling("web", |_| ()), path, "serve")
}

fn nodes(world: &TestCluster) -> Vec<NodeId> {
    serving(world).iter().filter_map(|task| task.node).collect()
}

fn set_state(world: &mut TestCluster, state: NodeState) {
    world.apply([Command::SetNodeState { node: node(1), state }]);
    world.finish();
}

#[test]
fn replica_waits_for_its_node_until_that_is_drained() {
    let mut world = running(2, writer("/srv/db"));
    assert_eq!(world.task("web").home, Some(node(1)));

    set_state(&mut world, NodeState::Down);
    assert_eq!(nodes(&world), []);

    let mut returned = world.clone();
    set_state(&mut returned, NodeState::Ready);
    assert_eq!(nodes(&returned), [node(1)]);

    set_availability(&mut world, node(1), Availability::Drain);
    world.finish();
    assert_eq!(nodes(&world), [node(2)]);
    assert_eq!(serving(&world)[0].home, Some(node(2)));
}

#[test]
fn socket_or_shared_path_ties_no_replica() {
    let labels = [(SHARED_VOLUME_LABEL.into(), "true".into())].into();
    for spec in [writer("/var/run/docker.sock"), ServiceSpec { labels, ..writer("/srv/db") }] {
        let mut world = running(2, spec);
        set_state(&mut world, NodeState::Down);
        assert_eq!(nodes(&world), [node(2)]);
    }
}

#[test]
fn home_outlasts_updates_and_scaling_without_a_task_history() {
    let mut world = running(2, writer("/srv/db"));
    world.state.cluster_mut().spec.task_history = 0;
    world.update("web", |spec| spec.container.image = "v2".into());
    world.finish();
    assert_eq!(nodes(&world), [node(1)]);

    world.update("web", |spec| spec.mode = replicas(0));
    world.finish();
    set_state(&mut world, NodeState::Down);
    world.update("web", |spec| spec.mode = replicas(1));
    world.finish();
    assert_eq!(nodes(&world), []);
}

#[test]
fn node_that_has_refused_the_first_task_is_no_home() {
    let mut world = TestCluster::new(2);
    world.up(stack([writer("/srv/db")])).unwrap();
    world.reconcile();

    world.report(&world.task("web"), TaskState::Rejected, |_| ());
    world.finish();
    assert_eq!(nodes(&world), [node(2)]);
}
