//! Tests for the stored registry credentials of services.

use std::collections::BTreeSet;

use model::{SecretData, ServiceSpec};

use crate::nodes::assignment::test_agents::TestAgents;
use crate::rules::admit::admit;
use crate::state::codec::{decode_state, encode_state};
use crate::state::{Command, MAX_RELEASES, PullCredentials};
use crate::test_fixture::{STACK, TestCluster, node, rolling, stack};
use crate::users::deployer::Scope;

const WEB: &str = "shop_web";

fn set(password: &str) -> Command {
    let data = SecretData::new(password.into());
    let credentials = PullCredentials { registry: "a.test".into(), data, ..Default::default() };
    Command::SetPullCredentials { services: vec![WEB.into()], credentials }
}

fn deploy(world: &mut TestCluster, image: &str) {
    let mut web = ServiceSpec { name: WEB.into(), ..rolling("web", |_| ()) };
    web.container.image = image.into();
    world.up(stack([web])).unwrap();
    world.finish();
}

fn cluster() -> TestCluster {
    let mut world = TestCluster::new(2);
    deploy(&mut world, "a.test/app:1");
    world.apply([set("admin")]);
    world
}

fn update(world: &TestCluster, image: &str) -> Command {
    let service = world.service("web");
    let mut spec = Box::new(service.spec.clone());
    spec.container.image = image.into();
    Command::UpdateService { service: service.id, spec, expected_version: service.meta.version }
}

fn update_as_deployer(world: &mut TestCluster, image: &str, password: Option<&str>) {
    let mut commands = vec![update(world, image)];
    commands.extend(password.map(set));
    admit(&world.state, &Scope([STACK.into()].into()), &mut commands, world.now).unwrap();
    world.apply(commands);
    world.finish();
}

fn text(data: &SecretData) -> &str {
    std::str::from_utf8(data.reveal()).unwrap()
}

fn of_task(world: &TestCluster) -> Option<String> {
    let task = &world.live("web")[0];
    unpack(&world.state.credentials_of_task(task)?, &task.spec.container.image)
}

fn unpack(packed: &SecretData, image: &str) -> Option<String> {
    api::task_credentials::find(packed, image).map(|data| text(&data).to_owned())
}

#[test]
fn fresh_credentials_reach_only_the_node_of_the_running_task() {
    let mut world = cluster();
    let task = world.task("web");
    let mut agents = TestAgents::new([node(1), node(2)].into_iter());
    agents.sync(&world.state);

    world.apply([update(&world, "a.test/app:1"), set("fresh")]);
    world.finish();
    agents.sync(&world.state);

    assert_eq!(world.task("web").id, task.id);
    for (node, tracker, ..) in &agents.sessions {
        let sent = tracker.own().pull_credentials.values().next().and_then(|it| unpack(it, "a.test/app:1"));
        assert_eq!(sent.as_deref(), (task.node == Some(*node)).then_some("fresh"));
    }
}

#[test]
fn credentials_serve_one_registry_until_no_release_uses_it() {
    let mut world = cluster();
    for (image, expected) in [("a.test:5000/app", None), ("b.test/app", None), ("a.test/other", Some("admin"))] {
        deploy(&mut world, image);
        assert_eq!(of_task(&world).as_deref(), expected, "{image}");
    }

    for tag in 0..MAX_RELEASES {
        assert!(!world.state.pull_credentials.is_empty());
        deploy(&mut world, &format!("b.test/app:{tag}"));
    }
    assert!(world.state.pull_credentials.is_empty());
}

#[test]
fn deployer_gets_only_the_admins_images_with_the_admins_credentials() {
    let mut world = cluster();
    for (image, expected) in [("a.test/app:2", None), ("a.test/app:1", Some("admin")), ("a.test/payroll", None)] {
        update_as_deployer(&mut world, image, None);
        assert_eq!(of_task(&world).as_deref(), expected, "{image}");
    }

    world.apply([update(&world, "a.test/payroll"), set("fresh")]);
    assert_eq!(of_task(&world).as_deref(), None);
    assert_eq!(world.state.credentials_for_update(WEB, "a.test/payroll", None), None);

    world.apply([update(&world, "a.test/app:3"), set("fresh")]);
    world.finish();
    assert_eq!(of_task(&world).as_deref(), Some("fresh"));
}

#[test]
fn deployer_resolves_tags_only_with_its_own_stacks_credentials() {
    let mut world = cluster();
    let own = BTreeSet::from([STACK.to_owned()]);
    let other = BTreeSet::from(["blog".to_owned()]);
    assert_eq!(world.state.credentials_for_update(WEB, "a.test/x", None).map(text), Some("admin"));
    assert_eq!(world.state.credentials_for_update(WEB, "a.test/x", Some(&own)), None);

    update_as_deployer(&mut world, "a.test/app:2", Some("deployer"));
    assert_eq!(of_task(&world).as_deref(), Some("deployer"));
    assert_eq!(world.state.credentials_for_update(WEB, "a.test/x", Some(&own)).map(text), Some("deployer"));
    assert_eq!(world.state.credentials_for_update(WEB, "a.test/x", Some(&other)), None);
    assert!(admit(&world.state, &Scope(other), &mut [set("deployer")], world.now).is_err());
}

#[test]
fn credentials_round_trip_in_entries_and_snapshots() {
    let mut world = cluster();
    update_as_deployer(&mut world, "a.test/app:2", Some("deployer"));
    assert_eq!(decode_state(&encode_state(&world.state)).unwrap().pull_credentials, world.state.pull_credentials);
}

#[test]
fn each_member_gets_only_the_credentials_for_its_own_image() {
    let mut world = cluster();
    let service = world.service("web");
    let mut spec = Box::new(service.spec.clone());
    for (name, image) in [("proxy", "b.test/proxy"), ("thief", "a.test/private")] {
        let mut member = crate::test_fixture::sidecar(name);
        member.container.image = image.into();
        spec.group.before.push(member);
    }

    let data = SecretData::new("own".into());
    let credentials = PullCredentials { registry: "b.test".into(), data, ..Default::default() };
    let mut commands = [
        Command::UpdateService { service: service.id, spec, expected_version: service.meta.version },
        Command::SetPullCredentials { services: vec![WEB.into()], credentials },
    ];
    admit(&world.state, &Scope([STACK.into()].into()), &mut commands, world.now).unwrap();
    world.apply(commands);
    world.finish();

    let packed = world.state.credentials_of_task(&world.live("web")[0]).unwrap();
    assert_eq!(unpack(&packed, "a.test/app:1").as_deref(), Some("admin"));
    assert_eq!(unpack(&packed, "b.test/proxy").as_deref(), Some("own"));
    assert_eq!(unpack(&packed, "a.test/private"), None);
}
