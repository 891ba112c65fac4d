//! Tests what a lookup of a followed tag causes.

use std::time::Duration;

use model::{ImageUpdates, RollbackSecrets};

use crate::stacks::image_updates::{Found, Lookup, conclude, due};
use crate::state::{Command, IdSource};
use crate::test_fixture::{STACK, TestCluster, rolling, stack};

fn following() -> TestCluster {
    let mut web = rolling("web", |_| ());
    web.container.image = "app:1@a".into();
    web.labels.insert(ImageUpdates::label("schedule"), "@hourly".into());

    let mut world = TestCluster::new(1);
    world.up(stack([web])).unwrap();
    world.finish();
    world
}

/// Records a lookup that has found `image`, and returns the image that the service then has.
fn check(world: &mut TestCluster, image: &str, backup_error: Option<&str>) -> String {
    let service = world.service("web");
    let lookup = Lookup {
        service: service.id,
        image: service.spec.container.image.clone(),
        found: Ok(Found { image: image.into(), platforms: Vec::new() }),
        backup_error: backup_error.map(Into::into),
    };
    let ids = IdSource::new(world.ids.next_id());
    world.apply(conclude(&world.state, STACK, &[lookup], world.now, ids));
    world.finish();
    world.service("web").spec.container.image.clone()
}

#[test]
fn missed_checks_become_one() {
    let mut world = following();
    assert!(due(&world.state, world.now).stacks.is_empty());

    world.now = world.now.plus(Duration::from_secs(5 * 3600));
    assert_eq!(due(&world.state, world.now).stacks[STACK].len(), 1);
    check(&mut world, "app:1@a", None);
    assert!(due(&world.state, world.now).stacks.is_empty());
    assert_eq!(world.state.releases_of(STACK).count(), 1);
}

#[test]
fn digest_that_was_undone_is_not_tried_again() {
    let mut world = following();
    assert_eq!(check(&mut world, "app:1@b", None), "app:1@b");

    let ids = IdSource::new(world.ids.next_id());
    world.apply([Command::RollbackStack { stack: STACK.into(), release: 1, secrets: RollbackSecrets::Auto, ids }]);
    world.finish();
    assert_eq!(world.service("web").current_image_check().unwrap().available, "app:1@b");
    assert_eq!(check(&mut world, "app:1@b", None), "app:1@a");
    assert_eq!(check(&mut world, "app:1@c", None), "app:1@c");
}

#[test]
fn failed_backup_postpones_the_update() {
    let mut world = following();
    assert_eq!(check(&mut world, "app:1@b", Some("no space")), "app:1@a");
    assert_eq!(world.service("web").image_check.error, "no space");
    assert_eq!(check(&mut world, "app:1@b", None), "app:1@b");
}
