//! Tests of the commands with which Docker's clients manage a stack.

use std::collections::BTreeMap;

use model::{NetworkSpec, STACK_LABEL, SecretSpec, ServiceSpec, Stack};

use crate::services::networks::tests::networks::{cluster_of, create};
use crate::state::{ApplyError, Command, IdSource};
use crate::test_fixture::{NET, STACK, TestCluster, network, replicas, rolling, secret, stack};

fn label(stack: &str) -> BTreeMap<String, String> {
    [(STACK_LABEL.to_owned(), stack.to_owned())].into()
}

fn shop() -> Stack {
    let networks = vec![NetworkSpec { labels: label(STACK), ..network(NET, &[]) }];
    Stack { networks, ..stack([rolling("web", |_| ())]) }
}

#[test]
fn deploy_adopts_only_objects_with_its_own_label() {
    for (owner, is_adopted) in [(STACK, true), ("blog", false)] {
        let mut world = cluster_of(1);
        create(&mut world, NetworkSpec { stack: None, labels: label(owner), ..network(NET, &[]) }).unwrap();
        assert_eq!(world.up(shop()).is_ok(), is_adopted);
    }
}

#[test]
fn removing_the_last_service_keeps_the_network_until_the_stack_is_removed() {
    let mut world = cluster_of(1);
    world.up(shop()).unwrap();
    let service = world.service("web").id;
    let expected_version = world.service("web").meta.version;
    world.apply([Command::WithdrawService { service, expected_version }]);
    world.converge();
    assert!(world.state.services.is_empty());
    assert!(world.state.network_named(NET).is_some());
    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    world.converge();
    assert!(world.state.network_named(NET).is_none());
}

#[test]
fn plan_reports_a_changed_secret_after_a_service_was_removed() {
    use crate::rules::dry_run::{Action, ObjectKind, dry_run};

    let with_secret = |value| {
        let mut web = rolling("web", |_| ());
        web.container.secrets = vec![crate::test_fixture::secret_file("key")];
        let secrets = vec![SecretSpec { labels: label(STACK), ..secret("key", value) }];
        Stack { secrets, ..stack([web, rolling("agent", |_| ())]) }
    };
    let mut world = cluster_of(1);
    world.up(with_secret("one")).unwrap();
    let service = world.service("agent").id;
    let expected_version = world.service("agent").meta.version;
    world.apply([Command::WithdrawService { service, expected_version }]);
    world.converge();

    for (value, expected) in [("one", None), ("two", Some(Action::Updated))] {
        let command = world.apply_command(with_secret(value), |_| ());
        let steps = dry_run(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap().steps;
        assert_eq!(steps.iter().find(|step| step.kind == ObjectKind::Secret).map(|step| step.action), expected);
    }
}

#[test]
fn labelled_service_joins_its_stack_under_a_unique_key() {
    let create = |name: &str| {
        let spec = Box::new(ServiceSpec { name: name.into(), labels: label(STACK), ..ServiceSpec::default() });
        [Command::CreateService { spec, ids: IdSource::new(1) }]
    };
    let mut world = cluster_of(1);
    world.apply(create("shop_web"));
    assert_eq!(world.service("web").spec.name, "shop_web");
    assert!(matches!(world.try_apply(create("web")), Err(ApplyError::Duplicate { .. })));
}

#[test]
fn secret_update_changes_only_labels() {
    let spec = |name, data, stack| Box::new(SecretSpec { stack: None, labels: label(stack), ..secret(name, data) });
    let mut world = TestCluster::new(1);
    world.apply([Command::CreateSecret { spec: spec("key", "x", "a"), ids: IdSource::new(1) }]);
    for (name, data, is_valid) in [("key", "y", false), ("other", "x", false), ("key", "x", true), ("key", "", true)] {
        let stored = world.state.secret_named("key").unwrap();
        let secret = stored.id;
        let expected_version = stored.meta.version;
        let update = Command::UpdateSecret { secret, spec: spec(name, data, "b"), expected_version };
        assert_eq!(world.try_apply([update]).is_ok(), is_valid, "{name} {data}");
    }
    assert_eq!(world.state.secret_named("key").unwrap().spec, *spec("key", "x", "b"));
}

#[test]
fn scaling_clears_the_status_of_a_completed_update() {
    let mut world = TestCluster::new(1);
    world.up(shop()).unwrap();
    world.converge();
    world.update("web", |spec| spec.force_update += 1);
    world.finish();
    assert!(world.service("web").update.is_some());
    world.update("web", |spec| spec.mode = replicas(2));
    assert_eq!(world.service("web").update, None);
}

#[test]
fn member_cannot_lose_or_change_its_stack_label() {
    let mut world = TestCluster::new(1);
    world.up(stack([ServiceSpec { labels: label(STACK), ..rolling("web", |_| ()) }])).unwrap();

    for labels in [BTreeMap::new(), label("blog")] {
        let web = world.service("web");
        let spec = Box::new(ServiceSpec { labels, ..web.spec.clone() });
        let update = Command::UpdateService { service: web.id, spec, expected_version: web.meta.version };
        assert!(matches!(world.try_apply([update]), Err(ApplyError::Immutable { .. })));
    }
}
