//! Tests of the placement of tasks with plugin volumes.

use model::{Mount, MountSource, ServiceSpec, VolumeSpec};

use super::filter::rejection_reason;
use super::node_info::AvailableResources;
use crate::state::Command;
use crate::test_fixture::{TestCluster, node, replicas, rolling, stack};

fn database() -> ServiceSpec {
    let spec = VolumeSpec { driver: Some("san".into()), ..VolumeSpec::default() };
    let source = MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec };
    let mut db = ServiceSpec { mode: replicas(2), ..rolling("db", |_| ()) };
    db.container.mounts = vec![Mount { target: "/data".into(), read_only: false, source }];
    db
}

#[test]
fn tasks_wait_for_a_node_with_the_driver_and_are_not_bound_to_it() {
    let mut world = TestCluster::new(2);
    world.up(stack([database()])).unwrap();
    world.reconcile();

    let task = world.tasks("db").remove(0);
    let reason = {
        let free = AvailableResources::new(&world.state, &world.state.nodes[&node(1)]);
        rejection_reason(&world.state, &task, node(1), Some(&free), 0, &[])
    };
    assert_eq!(task.node, None);
    assert_eq!(reason.unwrap(), "volume driver san is missing or does not respond");

    let mut description = world.state.nodes[&node(2)].description.clone();
    description.volume_plugins.insert("san".into());
    world.apply([Command::RegisterNode { node: node(2), description }]);
    world.finish();

    assert_eq!(world.state.tasks_on(node(2)).count(), 2);
    assert_eq!(world.state.volumes.named("data").count(), 0);
}

#[test]
fn writer_never_overlaps_with_its_replacement_unless_the_volume_is_shared() {
    let mut db = database();
    assert!(db.has_exclusive_storage());
    assert!(db.rebalance_blocker().is_some());

    db.labels.insert(model::SHARED_VOLUME_LABEL.into(), "true".into());
    assert!(!db.has_exclusive_storage());
    assert_eq!(db.rebalance_blocker(), None);
}
