//! Tests for copies of a project's containers.

use std::collections::BTreeMap;

use model::compose_label::{CONFIG_HASH, CONTAINER_NUMBER, PROJECT, SERVICE, VERSION};
use model::{NetworkMode, ServiceSpec, Stack};

use crate::state::{Command, IdSource, IntentAction, State};
use crate::test_fixture::{STACK, TestCluster, node, replicas, secret, secret_file, service, stack};

fn labels(hash: &str) -> BTreeMap<String, String> {
    let labels = [(PROJECT, STACK), (SERVICE, "web"), (CONFIG_HASH, hash), (VERSION, "5")];
    labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

fn running(count: u32) -> TestCluster {
    let mut web = ServiceSpec { mode: replicas(count), network: NetworkMode::None, ..service("web") };
    web.placement.node = Some(node(1));
    web.container.labels = labels("a");
    web.container.secrets = vec![secret_file("shop_key")];

    let mut world = TestCluster::new(1);
    world.up(Stack { secrets: vec![secret("shop_key", "tiger")], networks: Vec::new(), ..stack([web]) }).unwrap();
    world.converge();
    world
}

fn emptied(count: u32) -> TestCluster {
    let mut world = running(count);
    let tasks = world.tasks("web").iter().map(|task| task.id).collect();
    world.apply([Command::SetIntent { tasks, action: IntentAction::Remove, ids: IdSource::new(7) }]);
    world.converge();
    assert!(world.state.services.is_empty());
    world
}

fn adopt(world: &mut TestCluster, name: &str, slot: u32, hash: &str) {
    let mut labels = labels(hash);
    labels.insert(CONTAINER_NUMBER.into(), slot.to_string());
    world.apply([Command::AdoptContainer { name: name.into(), labels, running: false, ids: IdSource::new(8) }]);
    world.reconcile();
}

#[test]
fn copies_restore_their_slots_in_any_order_and_do_not_start() {
    let mut world = emptied(3);
    let stored = State::try_from(api::log::State::from(world.state.clone())).unwrap();
    assert_eq!(stored.former_services, world.state.former_services);

    for (slot, expected) in [(3, vec![3]), (1, vec![1, 3]), (2, vec![1, 2, 3])] {
        adopt(&mut world, &format!("shop-web-{slot}"), slot, "a");
        assert_eq!(Vec::from_iter(world.tasks("web").iter().map(|task| task.slot)), expected);
    }

    assert!(world.tasks("web").iter().all(|task| task.intent.stopped));
    assert!(world.state.secret_named("shop_key").is_some());
    assert!(world.state.former_services.is_empty());
}

#[test]
fn copy_replaces_the_task_of_a_renamed_container() {
    let mut world = running(1);
    let old = world.task("web");
    adopt(&mut world, "shop-web-1", 1, "a");

    assert_eq!(world.task("web").predecessor, Some(old.id));
    assert!(world.task("web").intent.stopped);
}

#[test]
fn container_with_another_name_or_definition_is_not_adopted() {
    let mut world = emptied(1);
    for (name, slot, hash) in
        [("other", 1, "a"), ("shop-web-1", 1, "b"), ("shop-web-0", 0, "a"), ("shop-web-4294967295", u32::MAX, "a")]
    {
        adopt(&mut world, name, slot, hash);
        assert!(world.state.services.is_empty(), "{name} {hash}");
    }
}

#[test]
fn former_service_expires_with_its_secret() {
    let mut world = emptied(1);
    world.finish();
    assert!(world.state.secrets.is_empty());

    adopt(&mut world, "shop-web-1", 1, "a");
    assert!(world.state.services.is_empty());
}
