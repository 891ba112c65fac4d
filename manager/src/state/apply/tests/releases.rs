//! Tests of stack releases and rollbacks.

use model::{DependencyCondition, RestartCondition, ServiceMode, ServiceSpec, Stack, TaskState, UpdateState};

use crate::state::{ApplyError, Command, Entry, IdSource, apply};
use crate::test_fixture::{
    NET, STACK, TestCluster, config, config_file, dependency, replicas, rolling, secret, secret_file, service, stack,
};

/// Returns a stack whose image, config and secret all have the value `version`.
fn app(version: &str) -> Stack {
    let mut web = ServiceSpec { mode: replicas(2), ..rolling("web", |_| ()) };
    web.container.image = version.into();
    web.container.configs = vec![config_file("shop_conf")];
    web.container.secrets = vec![secret_file("shop_key")];
    let configs = vec![config("shop_conf", version)];
    let secrets = vec![secret("shop_key", version)];
    Stack { configs, secrets, ..stack([web]) }
}

/// Adds a second service with the secret of [`app`].
fn with_db(mut release: Stack) -> Stack {
    let mut db = rolling("db", |_| ());
    db.container.secrets = vec![secret_file("shop_key")];
    release.services.push(db);
    release
}

fn rollback(world: &mut TestCluster, release: u64) -> Result<(), ApplyError> {
    let ids = IdSource::new(world.ids.next_id());
    world.try_apply([Command::RollbackStack { stack: STACK.into(), release, ids }])?;
    world.finish();
    Ok(())
}

/// Returns the image, config data and secret data of the running `web` task.
fn running_values(world: &TestCluster) -> (String, String, String) {
    let task = world.live("web").remove(0);
    let spec = &task.spec.container;
    let config = &world.state.configs[&spec.configs[0].id.unwrap()].spec.data;
    let secret = world.state.secrets[&spec.secrets[0].id.unwrap()].spec.data.reveal();
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    (spec.image.clone(), text(config), text(secret))
}

fn numbers(world: &TestCluster) -> Vec<(u64, u64)> {
    world.state.releases[STACK].iter().map(|release| (release.number, release.rollback_of)).collect()
}

#[test]
fn rejected_secret_returns_only_when_it_is_supplied_again() {
    for is_of_stack in [true, false] {
        let mut world = TestCluster::new(2);
        world.up(app("one")).unwrap();
        world.finish();
        world.up(app("two")).unwrap();

        if !is_of_stack {
            world.roll_back("web").unwrap();
            world.finish();
        }
        rollback(&mut world, 1).unwrap();
        assert_eq!(running_values(&world).2, "one");

        for (secrets, expected) in [(Vec::new(), "one"), (app("two").secrets, "two")] {
            world.up(Stack { secrets, ..app("two") }).unwrap();
            world.finish();
            assert_eq!(running_values(&world).2, expected);
        }
    }
}

#[test]
fn job_and_new_service_get_the_secret_that_a_rollback_has_restored() {
    let with_user = |mut release: Stack, key: &str, mode: ServiceMode| {
        let mut user = ServiceSpec { mode, ..rolling(key, |_| ()) };
        user.normalize_job_restart();
        user.container.secrets = vec![secret_file("shop_key")];
        release.services.push(user);
        release
    };
    let job = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 0 };
    let pinned = |world: &TestCluster, key: &str| world.service(key).spec.container.secrets[0].id;

    let mut world = TestCluster::new(2);
    world.up(with_user(app("one"), "backup", job)).unwrap();
    world.finish();
    let first = pinned(&world, "web");

    // The service that this release adds does not count, because the rollback removes it.
    world.up(with_user(with_user(app("two"), "backup", job), "added", replicas(1))).unwrap();
    rollback(&mut world, 1).unwrap();
    assert_eq!(pinned(&world, "backup"), first);

    world.up(with_user(Stack { secrets: Vec::new(), ..app("one") }, "next", replicas(1))).unwrap();
    assert_eq!(pinned(&world, "next"), first);
}

#[test]
fn secret_that_only_some_services_have_rolled_back_needs_its_value() {
    let mut world = TestCluster::new(2);
    for value in ["one", "two"] {
        world.up(with_db(app(value))).unwrap();
        world.finish();
    }
    let before = world.state.clone();
    world.roll_back("web").unwrap();
    assert!(crate::warnings::between(&before, &world.state).concat().contains("have different values"));
    world.finish();

    let withheld = Stack { secrets: Vec::new(), ..with_db(app("two")) };
    let error = world.up(withheld.clone()).unwrap_err().to_string();
    assert!(error.contains("have different values"), "{error}");

    let mut undone = world.clone();
    rollback(&mut undone, 1).unwrap();
    assert_eq!(running_values(&undone).2, "one");
    assert_eq!(undone.service("db").spec.container.secrets, undone.service("web").spec.container.secrets);

    world.up(with_db(app("two"))).unwrap();
    world.finish();
    world.up(withheld).unwrap();
    assert_eq!(running_values(&world).2, "two");
}

#[test]
fn plan_compares_a_secret_with_the_value_that_a_rollback_has_restored() {
    use crate::dry_run::{ObjectKind, dry_run};

    let mut world = TestCluster::new(2);
    world.up(app("one")).unwrap();
    world.finish();
    world.up(app("two")).unwrap();
    rollback(&mut world, 1).unwrap();

    for (secrets, is_changed) in [(app("one").secrets, false), (app("two").secrets, true), (Vec::new(), false)] {
        let command = world.apply_command(Stack { secrets, ..app("one") }, |_| ());
        let steps = dry_run(&world.state, STACK, command, world.now, &mut IdSource::new(99)).unwrap().steps;
        assert_eq!(steps.iter().any(|step| step.kind == ObjectKind::Secret), is_changed);
    }
}

#[test]
fn rotation_without_replicas_survives_the_rollback_of_a_later_release() {
    let stopped = |value| {
        let mut release = app(value);
        release.services[0].mode = replicas(0);
        release
    };
    let mut world = TestCluster::new(2);
    for release in [app("one"), stopped("one"), stopped("two")] {
        world.up(release).unwrap();
        world.finish();
    }

    world.up(Stack { secrets: Vec::new(), ..app("three") }).unwrap();
    rollback(&mut world, 1).unwrap();
    assert_eq!(running_values(&world).2, "two");
}

#[test]
fn rollback_undoes_a_rotation_whose_failed_service_was_removed() {
    let mut world = TestCluster::new(2);
    world.up(with_db(app("one"))).unwrap();
    world.finish();

    let mut failing = with_db(app("two"));
    failing.services[0].placement.constraints = vec!["node.labels.missing==true".parse().unwrap()];
    world.up(failing).unwrap();
    world.finish();
    let service = world.service("web").id;
    let expected_version = world.service("web").meta.version;
    world.apply([Command::WithdrawService { service, expected_version }]);
    world.finish();

    rollback(&mut world, 1).unwrap();
    assert_eq!(running_values(&world).2, "one");
}

#[test]
fn rollback_keeps_a_rotation_that_has_completed_in_a_failed_release() {
    let unplaceable = |mut spec: ServiceSpec| {
        spec.placement.constraints = vec!["node.labels.missing==true".parse().unwrap()];
        spec
    };
    let mut second = with_db(app("two"));
    second.services.push(unplaceable(rolling("other", |_| ())));
    let mut third = with_db(app("three"));
    third.services[0] = unplaceable(third.services[0].clone());

    let mut world = TestCluster::new(2);
    for release in [with_db(app("one")), second, third] {
        world.up(release).unwrap();
        world.finish();
    }
    rollback(&mut world, 1).unwrap();
    assert_eq!(running_values(&world).2, "two");
}

#[test]
fn secret_of_a_paused_rotation_needs_its_value() {
    let mut world = TestCluster::new(2);
    world.up(app("one")).unwrap();
    world.finish();

    let mut failing = app("two");
    failing.services[0].placement.constraints = vec!["node.labels.missing==true".parse().unwrap()];
    world.up(failing).unwrap();
    world.finish();

    let error = world.up(Stack { secrets: Vec::new(), ..app("one") }).unwrap_err().to_string();
    assert!(error.contains("have different values"), "{error}");
}

#[test]
fn secret_that_moves_to_another_service_keeps_its_restored_value() {
    let mut world = TestCluster::new(2);
    world.up(app("one")).unwrap();
    world.finish();
    let restored = world.service("web").spec.container.secrets.clone();
    world.up(app("two")).unwrap();
    rollback(&mut world, 1).unwrap();

    let mut release = Stack { secrets: Vec::new(), ..app("one") };
    release.services.iter_mut().for_each(|spec| spec.container.secrets.clear());
    let mut next = rolling("next", |_| ());
    next.container.secrets = vec![secret_file("shop_key")];
    release.services.push(next);

    world.up(release).unwrap();
    assert_eq!(world.service("next").spec.container.secrets, restored);
}

#[test]
fn rollback_restores_earlier_release() {
    let mut world = TestCluster::new(2);
    for version in ["one", "one", "two", "three"] {
        world.up(app(version)).unwrap();
        world.finish();
    }

    assert_eq!(numbers(&world), [(1, 0), (2, 0), (3, 0)], "an identical deploy creates no release");
    rollback(&mut world, 1).unwrap();
    let now = |image: &str, config: &str| (image.to_owned(), config.to_owned(), "three".to_owned());
    assert_eq!(running_values(&world), now("one", "one"), "a rollback does not undo a secret rotation");
    assert_eq!(numbers(&world).last(), Some(&(4, 1)));

    // Release 0 means the previous release, so repeating it toggles between two.
    rollback(&mut world, 0).unwrap();
    assert_eq!(running_values(&world), now("three", "three"));
    rollback(&mut world, 0).unwrap();
    assert_eq!(running_values(&world), now("one", "one"));
    assert!(rollback(&mut world, 99).unwrap_err().to_string().contains("has no release 99"));
}

#[test]
fn retried_rollback_request_applies_once() {
    let mut world = TestCluster::new(1);
    for version in ["good", "bad"] {
        world.up(app(version)).unwrap();
        world.finish();
    }

    for request_id in [5, 5] {
        let rollback =
            Command::RollbackStack { stack: STACK.into(), release: 0, ids: IdSource::new(world.ids.next_id()) };
        apply(&mut world.state, &Entry { request_id, ..Entry::new(world.now, vec![rollback]) }).unwrap();
    }

    world.finish();
    assert_eq!(running_values(&world).0, "good");
}

#[test]
fn rollback_skips_old_migration_and_keeps_manual_scale() {
    let mut world = TestCluster::new(1);
    for version in ["one", "two"] {
        let [mut migrate, mut web] = ["migrate", "web"].map(|key| rolling(key, |_| ()));
        migrate.container.restart.condition = RestartCondition::No;
        let done = dependency(DependencyCondition::ServiceCompletedSuccessfully);
        web.depends_on.insert("migrate".into(), done);
        (migrate.container.image, web.container.image) = (version.into(), version.into());
        world.up_with(stack([migrate, web]), |apply| apply.keep_replicas = vec!["web".into()]).unwrap();
        world.converge();
        world.exit(&world.live("migrate")[0], TaskState::Complete, 0);
        world.finish();
    }

    world.update("web", |spec| spec.mode = replicas(4));
    world.finish();
    let ran = world.tasks("migrate").len();
    rollback(&mut world, 1).unwrap();
    let images: Vec<String> = world.live("web").iter().map(|task| task.spec.container.image.clone()).collect();
    assert_eq!((images, world.tasks("migrate").len()), (vec!["one".to_owned(); 4], ran));
    assert_eq!(world.service("web").update.as_ref().unwrap().state, UpdateState::RollbackCompleted);
    assert_eq!(
        world.service("migrate").spec.container.image,
        "one",
        "the next deploy is compared with the restored spec"
    );
}

#[test]
fn rollback_retries_failed_tasks() {
    let job = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    for mode in [replicas(1), job] {
        let mut world = TestCluster::new(1);
        for (first, web) in [("one", "one"), ("two", "one"), ("two", "two")] {
            let mut specs = [("first", first), ("web", web)].map(|(key, image)| {
                let mut spec = rolling(key, |_| ());
                spec.container.image = image.into();
                spec
            });

            specs[0].mode = mode;
            specs[0].container.restart.condition = RestartCondition::OnFailure;
            world.up(stack(specs)).unwrap();
            world.reconcile();
            let task = world.live("first").into_iter().find(|task| task.spec.container.image == first).unwrap();

            if first == "two" && task.status.state != TaskState::Failed {
                world.report(&task, TaskState::Failed, |_| ());
            } else if first == "one" && mode == job {
                world.exit(&task, TaskState::Complete, 0);
            }
            world.finish();
        }

        rollback(&mut world, 2).unwrap();
        let states: Vec<TaskState> = world.live("first").iter().map(|task| task.status.state).collect();
        assert_eq!(states, [TaskState::Running], "{mode:?}");
    }
}

#[test]
fn rollback_restores_removed_objects_and_removes_new_ones() {
    let mut world = TestCluster::new(1);
    world.up(stack([rolling("db", |_| ()), rolling("web", |_| ())])).unwrap();
    world.finish();
    let alone = ServiceSpec { network: model::NetworkMode::None, ..rolling("cache", |_| ()) };
    let next = Stack { networks: Vec::new(), ..stack([alone]) };
    world.up_with(next, |apply| apply.remove_orphans = true).unwrap();
    for _ in 0..3 {
        world.finish();
    }

    rollback(&mut world, 1).unwrap();
    let keys: Vec<&str> = world.state.services_of_stack(STACK).map(|service| service.spec.key()).collect();
    assert_eq!(keys, ["db", "web"]);
    assert!(world.state.network_named(NET).is_some());
}

#[test]
fn release_history_is_limited_and_deleted_with_the_stack() {
    let mut world = TestCluster::new(1);
    for number in 0..12 {
        world.up(app(&number.to_string())).unwrap();
        world.finish();
    }

    assert_eq!(numbers(&world), (3..=12).map(|number| (number, 0)).collect::<Vec<_>>());
    assert_eq!(world.state.configs.len(), 10);
    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    world.finish();
    assert!(world.state.releases.is_empty());
    assert!(world.state.configs.is_empty());
    assert!(world.state.secrets.is_empty());

    // Projects created by `orca up` have no releases.
    world.up(stack([service("web")])).unwrap();
    assert!(world.state.releases.is_empty());
}
