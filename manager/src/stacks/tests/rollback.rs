//! Tests that a stack's rollback restores a whole release.

use model::{ReleaseStatus, RollbackSecrets, SecretData, Stack};

use super::failed_releases::{app, crash, image, newest, released, start};
use crate::state::{Command, IdSource};
use crate::test_fixture::{STACK, TestCluster, secret, secret_file, stack};

pub(crate) fn rollback_to(release: u64) -> Command {
    rollback_with(release, RollbackSecrets::Auto)
}

fn rollback_with(release: u64, secrets: RollbackSecrets) -> Command {
    Command::RollbackStack { stack: STACK.into(), release, secrets, ids: IdSource::new(1) }
}

fn with_key(value: &str) -> Stack {
    let mut web = app("web", "v1");
    web.container.secrets = vec![secret_file("key")];
    Stack { secrets: vec![secret("key", value)], ..stack([web]) }
}

/// Returns a cluster in which one release has succeeded for each value of a secret.
fn rotated(values: &[&str]) -> TestCluster {
    let mut world = TestCluster::new(1);
    for value in values {
        world.up(with_key(value)).unwrap();
        world.finish();
    }
    world
}

#[track_caller]
fn assert_key(world: &TestCluster, value: &str) {
    let mounted = world.live("web")[0].spec.container.secrets[0].id.unwrap();
    let expected = SecretData::new(value.into());

    assert_eq!(world.state.secret(mounted).unwrap().spec.data, expected);
    assert_eq!(world.state.secret_named("key").unwrap().spec.data, expected);
}

#[test]
fn rollback_is_a_release_that_restores_the_set_of_services() {
    let mut world = released([app("web", "v1"), app("pruned", "v1")]);
    start(&mut world, [app("web", "v2"), app("added", "v2")]);
    world.finish();

    world.apply([rollback_to(1)]);
    world.finish();

    let release = newest(&world);
    assert_eq!((release.number, release.rollback_of, release.status), (3, 1, ReleaseStatus::Succeeded));
    assert_eq!(["web", "pruned"].map(|key| image(&world, key)), ["v1"; 2]);
    assert_eq!(world.state.service_of_stack(STACK, "added"), None);
}

#[test]
fn rollback_to_the_last_good_release_restores_its_secrets() {
    let mut world = rotated(&["right", "mistyped"]);
    world.apply([rollback_to(1)]);
    world.finish();

    assert_key(&world, "right");
}

#[test]
fn failed_release_restores_the_secrets_too() {
    let mut world = rotated(&["right"]);
    world.up(with_key("mistyped")).unwrap();
    world.converge();

    crash(&mut world, "web");
    world.finish();
    assert_key(&world, "right");
}

#[test]
fn going_back_further_needs_a_decision_on_secrets() {
    for (secrets, expected) in [(RollbackSecrets::Restore, "first"), (RollbackSecrets::Keep, "third")] {
        let mut world = rotated(&["first", "second", "third"]);
        let error = world.try_apply([rollback_to(1)]).unwrap_err().to_string();
        assert!(error.contains("--restore-secrets"), "{error}");

        world.apply([rollback_with(1, secrets)]);
        world.finish();
        assert_key(&world, expected);
    }
}
