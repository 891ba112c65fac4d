//! Tests of stack releases and rollbacks.

use model::{
    DependencyCondition, FailureAction, ReleaseStatus, RestartCondition, RollbackSecrets, ServiceSpec, Stack,
    TaskState, UpdateState,
};

use crate::rules::apply::apply;
use crate::state::{ApplyError, Command, Entry, IdSource};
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
    rollback_with(world, release, RollbackSecrets::Auto)
}

fn rollback_with(world: &mut TestCluster, release: u64, secrets: RollbackSecrets) -> Result<(), ApplyError> {
    let ids = IdSource::new(world.ids.next_id());
    world.try_apply([Command::RollbackStack { stack: STACK.into(), release, secrets, ids }])?;
    world.finish();
    Ok(())
}

/// Returns a cluster in which each of the releases has had its time.
fn after(releases: impl IntoIterator<Item = Stack>) -> TestCluster {
    let mut world = TestCluster::new(2);
    for release in releases {
        world.up(release).unwrap();
        world.finish();
    }
    world
}

fn status(world: &TestCluster) -> ReleaseStatus {
    world.state.newest_release(STACK).unwrap().status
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
fn plan_compares_a_secret_with_the_value_that_a_rollback_has_restored() {
    use crate::rules::dry_run::{ObjectKind, dry_run};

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
fn automatic_rollback_restores_the_secret_of_every_service() {
    let mut failing = with_db(app("two"));
    failing.services[0].kind = rolling("web", |config| config.failure_action = FailureAction::Auto).kind;
    failing.services[0].placement.constraints = vec!["node.labels.missing==true".parse().unwrap()];
    let world = after([with_db(app("one")), failing]);

    assert_eq!((status(&world), numbers(&world).len()), (ReleaseStatus::RolledBack, 2));
    assert_eq!(running_values(&world).2, "one");
    assert_eq!(world.state.secret_named("shop_key").unwrap().spec.data.reveal(), b"one");
    assert_eq!(world.live("db")[0].spec.container.secrets, world.service("web").spec.container.secrets);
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
fn rollback_restores_the_last_release_with_its_secrets() {
    let mut world = after(["one", "one", "two", "three"].map(app));
    assert_eq!(numbers(&world), [(1, 0), (2, 0), (3, 0)], "an identical deploy creates no release");
    assert_eq!(world.state.rollback_target(STACK).unwrap().number, 2);

    rollback(&mut world, 2).unwrap();
    assert_eq!(running_values(&world), ("two".into(), "two".into(), "two".into()));
    assert_eq!((numbers(&world).last(), status(&world)), (Some(&(4, 2)), ReleaseStatus::Succeeded));
    assert!(rollback(&mut world, 1).unwrap_err().to_string().contains("--restore-secrets"));
    assert!(rollback(&mut world, 99).unwrap_err().to_string().contains("has no release 99"));
}

#[test]
fn new_failure_action_alone_makes_no_release() {
    let mut changed = app("one");
    for config in changed.services.iter_mut().filter_map(|spec| spec.update_config_mut()) {
        config.failure_action = model::FailureAction::Continue;
    }
    let world = after([app("one"), changed]);
    assert_eq!(numbers(&world), [(1, 0)]);

    let release = world.state.newest_release("shop").unwrap();
    let action = release.services.iter().find_map(|spec| spec.update_config()).unwrap().failure_action;
    assert_eq!(action, model::FailureAction::Continue);
}

#[test]
fn going_back_further_changes_a_secret_only_on_request() {
    let mut world = after(["one", "two", "three"].map(app));
    let error = rollback(&mut world, 1).unwrap_err().to_string();
    assert!(["shop_key", "--restore-secrets", "--keep-secrets"].iter().all(|it| error.contains(it)), "{error}");

    for (secrets, expected) in [(RollbackSecrets::Restore, "one"), (RollbackSecrets::Keep, "three")] {
        let mut world = world.clone();
        rollback_with(&mut world, 1, secrets).unwrap();
        assert_eq!(running_values(&world), ("one".into(), "one".into(), expected.into()));
    }

    let mut world = after(["one", "two", "three"].map(|it| Stack { secrets: app("same").secrets, ..app(it) }));
    rollback(&mut world, 1).unwrap();
}

#[test]
fn restart_counter_belongs_to_the_service() {
    let ids = |world: &TestCluster| Vec::from_iter(world.live("web").iter().map(|task| task.id));
    let mut world = after([app("one")]);
    world.update("web", |spec| spec.force_update += 1);
    world.finish();
    let restarted = ids(&world);

    world.up(app("one")).unwrap();
    world.finish();
    assert_eq!(ids(&world), restarted);

    rollback(&mut world, 1).unwrap();
    assert_eq!(ids(&world), restarted);
}

#[test]
fn release_that_a_user_has_abandoned_does_not_succeed() {
    let routed = |route: &str| stack([ServiceSpec { routes: vec![route.parse().unwrap()], ..rolling("web", |_| ()) }]);
    let mut world = after([routed("a.test:80")]);
    world.up(routed("a.test:81")).unwrap();
    world.roll_back("web").unwrap();
    world.finish();

    assert_ne!(status(&world), ReleaseStatus::Succeeded);
}

#[test]
fn retried_rollback_request_applies_once() {
    let mut world = TestCluster::new(1);
    for version in ["good", "bad"] {
        world.up(app(version)).unwrap();
        world.finish();
    }

    for request_id in [5, 5] {
        let rollback = Command::RollbackStack {
            stack: STACK.into(),
            release: 1,
            secrets: RollbackSecrets::Auto,
            ids: IdSource::new(9),
        };
        apply(&mut world.state, &Entry { request_id, ..Entry::new(world.now, vec![rollback]) }).unwrap();
    }

    world.finish();
    assert_eq!(numbers(&world), [(1, 0), (2, 0), (3, 1)]);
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
    assert_eq!(world.service("migrate").spec.container.image, "two", "a rollback touches no job");
}

#[test]
fn rollback_to_a_failed_release_tries_it_again() {
    let mut world = after([app("one")]);
    world.up(app("two")).unwrap();
    world.reconcile();
    let task = world.live("web").into_iter().find(|task| task.spec_version == 2).unwrap();
    world.report(&task, TaskState::Failed, |_| ());
    world.finish();
    assert_eq!((status(&world), running_values(&world).0.as_str()), (ReleaseStatus::Paused, "one"));

    rollback(&mut world, 2).unwrap();
    assert_eq!((status(&world), running_values(&world).0.as_str()), (ReleaseStatus::Succeeded, "two"));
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
