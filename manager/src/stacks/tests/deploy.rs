//! Tests of which stack changes recreate containers and which do not.

use model::{DependencyCondition, ServiceSpec, Stack, TaskState};

use crate::stacks::commands::deploy::{StackChanges, changed_services};
use crate::state::{ApplyStack, Command, IntentAction, Recreate};
use crate::test_fixture::{
    STACK, TestCluster, config, config_file, dependency, network, port, replicas, rolling, secret, secret_file,
    service, stack,
};

fn version(world: &TestCluster, key: &str) -> u64 {
    world.service(key).spec_version
}

/// Deploys `before` and then `after`. Returns the resulting `spec_version` of `web`.
fn version_after(before: Stack, after: Stack, change: impl FnOnce(&mut ApplyStack)) -> u64 {
    let mut world = TestCluster::new(1);
    world.up(before).unwrap();
    world.converge();
    world.up_with(after, change).unwrap();
    version(&world, "web")
}

fn web(change: impl FnOnce(&mut ServiceSpec)) -> Stack {
    let mut spec = service("web");
    change(&mut spec);
    stack([spec])
}

#[test]
fn deploy_creates_objects_and_is_idempotent() {
    let mut world = TestCluster::new(1);
    world.up(web(|_| ())).unwrap();
    assert_eq!(version(&world, "web"), 1);
    assert!(world.state.network_named("shop_default").is_some());
    let before = world.state.clone();
    assert_eq!(world.up(web(|_| ())), Ok(Vec::new()));
    assert_eq!(world.state, before);
}

#[test]
fn only_container_changes_bump_spec_version() {
    let usual = |_: &mut ApplyStack| ();
    let changed = |change: fn(&mut ServiceSpec)| version_after(web(|_| ()), web(change), usual);
    assert_eq!(changed(|_| ()), 1);
    assert_eq!(changed(|spec| spec.container.image = "other".into()), 2);
    assert_eq!(changed(|spec| spec.container_name = Some("shopfront".into())), 2);
    assert_eq!(changed(|spec| spec.network = model::NetworkMode::Host), 2);
    assert_eq!(changed(|spec| spec.placement.node = Some(crate::test_fixture::node(1))), 2);
    assert_eq!(changed(|spec| spec.ports = vec![port(Some(8080))]), 1);
    assert_eq!(changed(|spec| spec.mode = replicas(3)), 1);
    assert_eq!(changed(|spec| drop(spec.labels.insert("a".into(), "b".into()))), 1);
    assert_eq!(
        changed(|spec| {
            spec.depends_on.insert("db".into(), dependency(DependencyCondition::ServiceStarted));
        }),
        1
    );
}

#[test]
fn force_recreate_always_recreates_and_no_recreate_never_does() {
    let image = |spec: &mut ServiceSpec| spec.container.image = "other".into();
    assert_eq!(version_after(web(|_| ()), web(|_| ()), |apply| apply.recreate = Recreate::Force), 2);
    assert_eq!(version_after(web(|_| ()), web(image), |apply| apply.recreate = Recreate::Never), 1);
}

#[test]
fn change_skipped_by_no_recreate_applies_on_next_deploy() {
    let mut world = TestCluster::new(1);
    let other = || web(|spec| spec.container.image = "other".into());
    world.up(web(|_| ())).unwrap();
    world.converge();
    world.up_with(other(), |apply| apply.recreate = Recreate::Never).unwrap();
    assert_eq!(version(&world, "web"), 1);
    world.up(other()).unwrap();
    assert_eq!((version(&world, "web"), world.service("web").spec.container.image.as_str()), (2, "other"));
}

#[test]
fn changed_secret_or_config_recreates_its_users() {
    let app = |value: &str| {
        let mut web = service("web");
        let mut api = service("api");
        web.container.secrets = vec![secret_file("shop_key")];
        api.container.configs = vec![config_file("shop_conf")];
        Stack {
            secrets: vec![secret("shop_key", value)],
            configs: vec![config("shop_conf", "same")],
            ..stack([web, api, service("db")])
        }
    };

    let mut world = TestCluster::new(1);
    world.up(app("one")).unwrap();
    world.up(app("two")).unwrap();
    assert_eq!((version(&world, "web"), version(&world, "api"), version(&world, "db")), (2, 1, 1));

    let mut conf = app("two");
    conf.configs[0].data = b"other".to_vec();
    world.up(conf).unwrap();
    assert_eq!((version(&world, "web"), version(&world, "api"), version(&world, "db")), (2, 2, 1));
}

#[test]
fn subnet_change_also_recreates_services_omitted_from_the_deploy() {
    let mut world = TestCluster::new(1);
    let app = |subnet, services: Vec<ServiceSpec>| Stack {
        networks: vec![network("shop_default", &[subnet])],
        ..stack(services)
    };
    world.up(app("10.1.0.0/24", vec![service("web"), service("db")])).unwrap();
    world.converge();
    world.up(app("10.2.0.0/24", vec![service("web")])).unwrap();
    assert_eq!((version(&world, "web"), version(&world, "db")), (2, 2));
    assert!(world.state.network_named("shop_default").unwrap().leases.is_empty());

    world.converge();
    assert_eq!(world.task("db").spec_version, 2);
}

#[test]
fn orphans_are_removed_only_with_remove_orphans() {
    let mut world = TestCluster::new(1);
    world.up(stack([service("web"), service("old")])).unwrap();
    world.up(stack([service("web")])).unwrap();
    assert!(!world.service("old").removing);

    let before = world.state.clone();
    let command = world.apply_command(stack([service("web")]), |apply| apply.remove_orphans = true);
    world.apply([command.clone()]);
    assert!(world.service("old").removing);
    assert!(!world.service("web").removing);

    let Command::ApplyStack(apply) = command else { unreachable!() };
    let removed =
        StackChanges { unchanged: vec!["web".into()], removed: vec!["old".into()], ..StackChanges::default() };
    assert_eq!(changed_services(&before, &world.state, &apply), removed);
    assert_eq!(world.up_with(stack([service("web")]), |apply| apply.remove_orphans = true), Ok(Vec::new()));
}

#[test]
fn keep_replicas_preserves_manual_scaling() {
    let mut world = TestCluster::new(1);
    world.up(web(|spec| spec.mode = replicas(3))).unwrap();
    world.up_with(web(|_| ()), |apply| apply.keep_replicas = vec!["web".into()]).unwrap();
    assert_eq!(world.service("web").spec.mode, replicas(3));
    world.up(web(|_| ())).unwrap();
    assert_eq!(world.service("web").spec.mode, replicas(1));
}

#[test]
fn start_stopped_restarts_stopped_and_exited_tasks() {
    let mut world = TestCluster::new(1);
    world.up(stack([service("web"), service("job")])).unwrap();
    world.converge();
    let web = world.task("web");
    let job = world.task("job");
    let ids = world.ids;
    world.apply([Command::SetIntent { tasks: vec![web.id], action: IntentAction::Stop, ids }]);
    world.exit(&job, TaskState::Complete, 0);
    world.up(stack([service("web"), service("job")])).unwrap();
    assert!(world.task("web").intent.stopped);
    assert!(world.task("job").status.state == TaskState::Complete);

    world.up_with(stack([service("web"), service("job")]), |apply| apply.start_stopped = true).unwrap();
    assert!(!world.task("web").intent.stopped);
    assert_eq!((world.task("web").id, world.task("job").predecessor), (web.id, Some(job.id)));
}

#[test]
fn stopped_containers_of_a_project_start_in_dependency_order() {
    let up = |world: &mut TestCluster| {
        let mut services = [service("web"), service("job")];
        services[0].depends_on.insert("job".into(), dependency(DependencyCondition::ServiceCompletedSuccessfully));
        services.iter_mut().for_each(|spec| spec.placement.node = Some(crate::test_fixture::node(1)));
        world.up_with(stack(services), |apply| apply.start_stopped = true).unwrap();
        world.converge();
    };
    let complete_job = |world: &mut TestCluster| {
        world.exit(&world.task("job"), TaskState::Complete, 0);
        world.converge();
    };
    let mut world = TestCluster::new(1);
    up(&mut world);
    complete_job(&mut world);

    let stopped = world.task("web").id;
    world.apply([Command::SetIntent { tasks: vec![stopped], action: IntentAction::Stop, ids: world.ids }]);
    up(&mut world);
    assert_eq!(world.task("web").predecessor, Some(stopped));
    assert_eq!(world.task("web").desired, TaskState::Ready, "the job's earlier run does not count");

    complete_job(&mut world);
    assert_eq!(world.task("web").status.state, TaskState::Running);
}

#[test]
fn migration_that_a_boot_has_interrupted_runs_again_once_its_database_is_healthy() {
    let node = crate::test_fixture::node(1);
    let mut services = [service("web"), service("job"), service("db")];
    services[0].depends_on.insert("job".into(), dependency(DependencyCondition::ServiceCompletedSuccessfully));
    services[1].depends_on.insert("db".into(), dependency(DependencyCondition::ServiceHealthy));
    services[1].container.restart.condition = model::RestartCondition::No;
    services.iter_mut().for_each(|spec| spec.placement.node = Some(node));

    let mut world = TestCluster::new(1);
    world.up(stack(services)).unwrap();
    world.converge();
    world.run(&world.task("db"), model::Health::Healthy);
    world.converge();

    let mut description = world.state.nodes[&node].description.clone();
    description.boot_id += 1;
    world.apply([Command::RegisterNode { node, description }]);
    let interrupted = world.task("job");
    world.run(&world.task("db"), model::Health::Starting);
    world.exit(&interrupted, TaskState::Failed, 255);
    world.reconcile();
    assert_eq!(world.task("job").id, interrupted.id);

    world.run(&world.task("db"), model::Health::Healthy);
    world.reconcile();
    assert_eq!(world.task("job").predecessor, Some(interrupted.id));
}

#[test]
fn pre_start_steps_run_once_and_are_removed_with_service() {
    let step = || model::ServiceSpec { step_of: Some("web".into()), ..service("web-pre_start-0") };
    let up = |world: &mut TestCluster, services: Vec<model::ServiceSpec>| {
        world.up_with(stack(services), |apply| apply.start_stopped = true).unwrap();
    };
    let mut world = TestCluster::new(1);
    up(&mut world, vec![service("web"), step()]);
    world.converge();

    let failed = world.task("web-pre_start-0");
    world.exit(&failed, TaskState::Failed, 3);
    up(&mut world, vec![service("web"), step()]);
    assert_eq!(world.task("web-pre_start-0").predecessor, Some(failed.id), "a failed step is retried");

    world.converge();
    let passed = world.task("web-pre_start-0");
    world.exit(&passed, TaskState::Complete, 0);
    up(&mut world, vec![service("web"), step()]);
    assert_eq!(world.task("web-pre_start-0").id, passed.id, "a completed step does not run again");

    up(&mut world, vec![service("db")]);
    assert!(!world.service("web-pre_start-0").removing, "the deploy did not include the step's service");
    up(&mut world, vec![service("web")]);
    assert!(world.service("web-pre_start-0").removing, "the service no longer declares the step");

    up(&mut world, vec![service("web"), step()]);
    let keys = vec!["web".to_owned()];
    world.apply([Command::RemoveStack { stack: "shop".into(), services: keys }]);
    assert!(world.service("web-pre_start-0").removing);
    assert!(!world.service("db").removing);
}

#[test]
fn dependents_with_restart_flag_restart_when_dependency_is_recreated() {
    let app = |make_spec: fn(&str) -> ServiceSpec, image: &str| {
        let mut db = make_spec("db");
        let mut web = make_spec("web");
        let mut api = make_spec("api");
        db.container.image = image.into();
        let started = dependency(DependencyCondition::ServiceStarted);
        web.depends_on.insert("db".into(), model::Dependency { restart: true, ..started });
        api.depends_on.insert("db".into(), started);
        stack([db, web, api])
    };

    let mut world = TestCluster::new(1);
    world.up(app(service, "one")).unwrap();
    world.converge();
    world.up(app(service, "two")).unwrap();
    assert_eq!((version(&world, "db"), version(&world, "web"), version(&world, "api")), (2, 1, 1));
    assert_eq!((world.task("web").intent.restarts, world.task("api").intent.restarts), (1, 0));

    // With rolling updates, dependents are replaced one at a time and only after their dependency is available. The
    // same applies to a rollback.
    let several = |key: &str| ServiceSpec { mode: replicas(3), ..rolling(key, |_| ()) };
    let mut world = TestCluster::new(1);
    world.up(app(several, "one")).unwrap();
    world.finish();
    world.up(app(several, "two")).unwrap();
    roll(&mut world, 2);

    let ids = world.ids;
    world.apply([Command::RollbackStack {
        stack: STACK.into(),
        release: 1,
        secrets: model::RollbackSecrets::Auto,
        ids,
    }]);
    roll(&mut world, 3);
}

/// Drives `db` and `web` to spec version `next`, checking that `web` stays available and waits for `db`.
fn roll(world: &mut TestCluster, next: u64) {
    assert_eq!((version(world, "db"), version(world, "web"), version(world, "api")), (next, next, 1));
    let serving = |world: &TestCluster, key: &str, versions: std::ops::RangeInclusive<u64>| {
        let tasks = world.live(key).into_iter().filter(|task| versions.contains(&task.spec_version));
        tasks.filter(|task| task.status.is_serving()).count()
    };

    for _ in 0..200 {
        let before = world.state.version;
        world.reconcile();
        assert!(serving(world, "web", 1..=next) >= 2, "web tasks must be replaced one at a time");
        let waits = serving(world, "web", 1..=next - 1) == 3;
        assert!(waits || serving(world, "db", next..=next) == 3, "web was updated before db was ready");
        world.run_agents();
        if world.state.version == before && !world.advance_to_deadline() {
            break;
        }
    }
    assert_eq!(serving(world, "web", next..=next), 3);
}

#[test]
fn remove_stack_marks_all_or_named_services_for_removal() {
    let mut world = TestCluster::new(1);
    world.up(stack([service("web"), service("db")])).unwrap();
    assert_eq!(world.apply([Command::RemoveStack { stack: STACK.into(), services: vec!["gone".into()] }]), []);
    world.apply([Command::RemoveStack { stack: STACK.into(), services: vec!["web".into(), "gone".into()] }]);
    assert!(world.service("web").removing);
    assert!(!world.service("db").removing);
    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    assert!(world.service("db").removing);
    assert_eq!(world.apply([Command::RemoveStack { stack: "unknown".into(), services: Vec::new() }]), []);
}

#[test]
fn redeploy_cancels_pending_service_removal() {
    let mut world = TestCluster::new(1);
    world.up(stack([service("web")])).unwrap();
    world.converge();
    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    let before = world.state.clone();
    let command = world.apply_command(stack([service("web")]), |_| ());
    world.apply([command.clone()]);

    let Command::ApplyStack(apply) = command else { unreachable!() };
    assert_eq!(changed_services(&before, &world.state, &apply).updated, ["web"]);
    assert!(!world.service("web").removing);
    world.converge();
    assert_eq!(world.task("web").status.state, TaskState::Running);
}

#[test]
fn stack_changes_are_reported_by_service_key() {
    let mut world = TestCluster::new(1);
    world.up(stack([service("web"), service("db")])).unwrap();
    let before = world.state.clone();
    let mut web = service("web");
    web.container.image = "other".into();

    let command = world.apply_command(stack([web, service("db"), service("new")]), |_| ());
    world.apply([command.clone()]);
    let Command::ApplyStack(apply) = command else { unreachable!() };
    let expected = StackChanges {
        created: vec!["new".into()],
        updated: vec!["web".into()],
        unchanged: vec!["db".into()],
        removed: Vec::new(),
    };
    assert_eq!(changed_services(&before, &world.state, &apply), expected);
}

#[test]
fn no_recreate_keeps_networks_secrets_and_configs() {
    let app = |value: &str, subnet: &str| {
        let mut web = service("web");
        web.container.secrets = vec![secret_file("shop_key")];
        web.container.configs = vec![config_file("shop_conf")];
        Stack {
            networks: vec![network("shop_default", &[subnet])],
            secrets: vec![secret("shop_key", value)],
            configs: vec![config("shop_conf", value)],
            ..stack([web])
        }
    };

    let mut world = TestCluster::new(1);
    world.up(app("one", "10.1.0.0/24")).unwrap();
    world.converge();
    let before = world.state.clone();
    world.up_with(app("two", "10.2.0.0/24"), |apply| apply.recreate = Recreate::Never).unwrap();
    world.converge();
    assert_eq!(world.state, before);

    world.up(app("two", "10.2.0.0/24")).unwrap();
    assert_eq!(version(&world, "web"), 2);
    assert_eq!(world.state.secret_named("shop_key").unwrap().spec.data.reveal(), b"two");
    assert_eq!(world.state.network_named("shop_default").unwrap().subnets, ["10.2.0.0/24".parse().unwrap()]);
}

#[test]
fn no_start_creates_tasks_that_stay_stopped_until_started() {
    let app = |image: &str| {
        let mut web = service("web");
        let mut db = service("db");
        db.container.image = image.into();
        web.depends_on.insert("db".into(), dependency(DependencyCondition::ServiceStarted));
        web.ports = vec![port(Some(8080))];
        stack([web, db])
    };

    let mut world = TestCluster::new(1);
    world.up_with(app("one"), |apply| apply.no_start = true).unwrap();
    world.reconcile();
    assert!(world.task("web").intent.stopped);
    assert!(world.task("db").intent.stopped);
    assert_eq!(world.service("web").endpoint.ports, [], "ports are not published before the service starts");

    let ids = world.ids;
    let web = world.task("web");
    world.apply([Command::SetIntent { tasks: vec![web.id], action: IntentAction::Start, ids }]);
    world.reconcile();
    assert!(!world.service("web").create_only, "each service is started separately");
    assert!(world.service("db").create_only, "each service is started separately");
    assert_eq!(world.task("web").desired, TaskState::Running, "an explicit start does not wait for db");
    assert_eq!(world.service("web").endpoint.ports.len(), 1);

    world.up_with(app("one"), |apply| apply.start_stopped = true).unwrap();
    world.converge();
    assert!(!world.service("db").create_only);
    assert!(!world.task("db").intent.stopped);
    assert_eq!(world.task("web").status.state, TaskState::Running);

    // Running services keep running and keep their ports. Changed services are recreated but not started.
    world.up_with(app("two"), |apply| apply.no_start = true).unwrap();
    world.converge();
    assert!(!world.task("web").intent.stopped);
    assert!(world.task("db").intent.stopped);
    assert_eq!((world.task("db").spec_version, world.service("web").endpoint.ports.len()), (2, 1));
}

#[test]
fn force_recreates_named_services_and_renews_anonymous_volumes() {
    let mut world = TestCluster::new(1);
    let pinned = |key: &str| {
        let mut spec = service(key);
        spec.placement.node = Some(crate::test_fixture::node(1));
        spec
    };

    let shop = || stack([pinned("web"), pinned("db"), service("free")]);
    world.up(shop()).unwrap();
    world.converge();
    let since = |world: &TestCluster, key: &str| world.task(key).volumes_since;
    assert_eq!(
        (since(&world, "web"), since(&world, "free")),
        (Some(0), None),
        "an unpinned service does not inherit volumes"
    );

    let force = |apply: &mut ApplyStack| {
        apply.force = vec!["web".into()];
        apply.renew_volumes = true;
    };
    world.up_with(shop(), force).unwrap();
    world.converge();
    assert_eq!((version(&world, "web"), version(&world, "db")), (2, 1));
    assert_eq!((since(&world, "web"), since(&world, "db")), (Some(2), Some(0)));

    world.up_with(shop(), |apply| apply.force = vec!["web".into(), "db".into()]).unwrap();
    world.converge();
    assert_eq!((version(&world, "web"), version(&world, "db")), (3, 2));
    assert_eq!(
        (since(&world, "web"), since(&world, "db")),
        (Some(2), Some(0)),
        "the volumes of version 2 are inherited"
    );
}

#[test]
fn repeated_network_is_rejected() {
    let mut web = service("web");
    let attachments = web.network.attachments();
    web.network = model::NetworkMode::Networks([attachments, attachments].concat());

    let error = TestCluster::new(1).up(stack([web])).unwrap_err();
    assert!(error.to_string().contains("more than once"), "{error}");
}
