//! Tests for the services and aliases that a release drops.

use model::{AttachmentSpec, NetworkMode, SHARED_VOLUME_LABEL, ServiceSpec};

use crate::nodes::assignment::assignments;
use crate::services::reconcile::tests::placement::running;
use crate::services::reconcile::tests::revisions::{deploy, end_migration, migrating, release, with_volume};
use crate::state::{Command, IdSource};
use crate::test_fixture::{NET, TestCluster, node, on, port, replicas, rolling, service, stack};

fn named(key: &str) -> ServiceSpec {
    rolling(key, |_| ())
}

#[test]
fn renamed_writer_needs_prune_or_the_shared_label() {
    let mut world = running(1, with_volume(named("web")));
    let renamed = with_volume(named("db"));
    let error = world.up(stack([renamed.clone()])).unwrap_err();
    assert!(error.to_string().contains("--prune"), "{error}");

    let labels = [(SHARED_VOLUME_LABEL.into(), "true".into())].into();
    world.clone().up(stack([ServiceSpec { labels, ..renamed.clone() }])).unwrap();

    world.up_with(stack([renamed]), |apply| apply.remove_orphans = true).unwrap();
    world.reconcile();
    assert!(!world.service("web").removing, "its successor is not prepared yet");

    let mut reverted = world.clone();
    reverted.up(stack([with_volume(named("web"))])).unwrap_err();
    reverted.up_with(stack([with_volume(named("web"))]), |apply| apply.remove_orphans = true).unwrap();
    assert!(reverted.service("db").removing);

    world.run_agents();
    world.reconcile();
    assert!(world.service("web").removing);
    assert_eq!(world.task("db").desired, model::TaskState::Ready, "its predecessor is still stopping");

    world.converge();
    assert!(world.task("db").status.is_serving());
}

#[test]
fn pruned_backend_stays_until_the_release_has_succeeded() {
    for code in [0, 1] {
        let mut world = TestCluster::new(2);
        let mut first = release("v1", named("web"));
        first.services.push(ServiceSpec { ports: vec![port(Some(6379))], ..with_volume(named("cache")) });
        deploy(&mut world, first);
        end_migration(&mut world, 0);

        world.up_with(release("v2", named("web")), |apply| apply.remove_orphans = true).unwrap();
        world.converge();
        assert!(world.task("cache").status.is_serving());

        end_migration(&mut world, code);
        world.finish();
        assert_eq!(world.state.service_named("shop-cache").is_some(), code == 1);
    }
}

#[test]
fn running_migration_is_not_pruned() {
    let mut world = migrating(named("web"), named("web"));
    let error = world.up_with(stack([named("web")]), |apply| apply.remove_orphans = true).unwrap_err();
    assert!(error.to_string().contains("orca service rm shop-migrate"), "{error}");

    end_migration(&mut world, 0);
    world.up_with(stack([named("web")]), |apply| apply.remove_orphans = true).unwrap();
}

#[test]
fn alias_stays_until_the_target_has_succeeded() {
    let with_alias = |alias: &str| {
        let network = NetworkMode::Networks(vec![AttachmentSpec { aliases: vec![alias.into()], ..on(NET) }]);
        ServiceSpec { network, ports: vec![port(Some(8080))], ..named("web") }
    };

    for (code, aliases) in [(0, vec!["new"]), (1, vec!["new", "old"])] {
        let mut world = migrating(with_alias("old"), with_alias("new"));
        end_migration(&mut world, code);
        world.finish();

        let assigned = assignments(&world.state, node(1));
        assert_eq!(assigned.endpoints[&world.service("web").id].networks[0].aliases, aliases);
    }
}

#[test]
fn renamed_writer_is_recognized_without_a_list_of_services() {
    let mut world = running(1, with_volume(named("web")));
    let labels = [(model::STACK_LABEL.into(), "shop".into())].into();
    let mut spec = Box::new(ServiceSpec { name: "shop_db".into(), stack: None, labels, ..with_volume(named("db")) });
    spec.container.image = "orca/demo:next".into();
    spec.container.env.insert("CHANGED".into(), "yes".into());
    let error = world.try_apply([Command::CreateService { spec: spec.clone(), ids: IdSource::new(7) }]).unwrap_err();
    assert!(error.to_string().contains("--prune"), "{error}");

    spec.container.command = Some(vec!["worker".into()]);
    world.now = world.now.plus(std::time::Duration::from_secs(3600));
    world.apply([Command::CreateService { spec, ids: IdSource::new(7) }]);

    let mut world = running(1, with_volume(service("web")));
    let mut renamed = with_volume(service("db"));
    renamed.container.mounts.push(model::Mount { target: "/other".into(), ..renamed.container.mounts[0].clone() });
    world.clone().up(stack([renamed.clone()])).unwrap();
    let error = world.up_with(stack([renamed]), |apply| apply.orphans.push("web".into())).unwrap_err();
    assert!(error.to_string().contains("--remove-orphans"), "{error}");
    world.clone().up(stack(["web", "db"].map(service).map(with_volume))).unwrap();
    world.up_with(stack([with_volume(service("db"))]), |apply| apply.remove_orphans = true).unwrap();
}

#[test]
fn renamed_migration_does_not_overlap_its_predecessor() {
    let mut world = migrating(named("web"), named("web"));
    let old = world.service("migrate").spec.clone();
    let renamed = ServiceSpec { mode: old.mode, container: old.container, ..named("upgrade") };
    let error = world.up(stack([renamed.clone()])).unwrap_err();
    assert!(error.to_string().contains("running migration"), "{error}");

    end_migration(&mut world, 0);
    world.up(stack([renamed])).unwrap();
}

#[test]
fn pruned_service_keeps_its_reservation_while_it_works() {
    let reserving = |key| {
        let mut spec = named(key);
        spec.container.resources.reservations.memory = crate::test_fixture::description().memory;
        spec
    };
    let mut world = running(1, reserving("web"));
    let before = world.state.clone();
    world.up_with(stack([reserving("next")]), |apply| apply.remove_orphans = true).unwrap();
    assert!(crate::rules::warnings::between(&before, &world.state).concat().contains("orca service rm shop-web"));

    world.finish();
    assert!(world.task("web").status.is_serving());

    world.run(&world.task("web"), model::Health::Unhealthy);
    world.finish();
    assert!(world.task("next").status.is_serving());
}

#[test]
fn cancelled_migration_does_not_release_its_dependents() {
    let mut world = migrating(named("web"), named("web"));
    let migrate = world.service("migrate");
    let cancel = Command::WithdrawService { service: migrate.id, expected_version: migrate.meta.version };
    world.apply([cancel]);
    world.finish();
    assert_eq!(crate::services::reconcile::tests::revisions::images(&world), ["v1"]);

    deploy(&mut world, release("v2", named("web")));
    end_migration(&mut world, 0);
    world.finish();
    assert_eq!(crate::services::reconcile::tests::revisions::images(&world), ["v2"]);
}

#[test]
fn rolled_back_service_restarts_despite_the_failed_migration() {
    let web = rolling("web", |update| update.failure_action = model::FailureAction::Rollback);
    let mut world = migrating(web.clone(), web);
    end_migration(&mut world, 1);
    world.finish();
    assert_eq!(
        crate::services::reconcile::tests::revisions::status(&world, "web").message.to_string(),
        "rollback completed: job shop-migrate failed: it exited with code 1"
    );

    world.update("web", |spec| spec.force_update += 1);
    world.finish();
    assert_eq!(
        crate::services::reconcile::tests::revisions::status(&world, "web").state,
        model::UpdateState::Completed
    );
}

#[test]
fn stack_does_not_start_a_second_copy_of_a_writer_outside_it() {
    for old in [named("web"), service("web")] {
        let mut world = running(1, with_volume(old));
        let mut copy = ServiceSpec { name: "next-web".into(), network: NetworkMode::None, ..with_volume(named("web")) };
        copy.stack.as_mut().unwrap().stack = "next".into();

        let error = world.up(model::Stack { name: "next".into(), networks: Vec::new(), ..stack([copy]) }).unwrap_err();
        assert!(error.to_string().contains("remove that one first"), "{error}");
    }
}

/// Returns `spec` as a service of no stack.
fn standalone(name: &str, spec: ServiceSpec) -> ServiceSpec {
    ServiceSpec { name: name.into(), stack: None, network: NetworkMode::None, ..spec }
}

fn create(spec: ServiceSpec, seed: u128) -> Command {
    Command::CreateService { spec: Box::new(spec), ids: IdSource::new(seed) }
}

#[test]
fn service_commands_do_not_start_a_second_copy() {
    let mut world = TestCluster::new(1);
    world.apply([create(standalone("db", with_volume(named("db"))), 7)]);
    world.finish();

    let copy = standalone("copy", with_volume(named("db")));
    let error = world.try_apply([create(copy.clone(), 8)]).unwrap_err();
    assert!(error.to_string().contains("together with service db. If it replaces that service, remove"), "{error}");

    let idle = ServiceSpec { mode: replicas(0), ..copy.clone() };
    let empty = standalone("copy", named("db"));
    for harmless in [idle, empty] {
        let mut world = world.clone();
        world.apply([create(harmless, 8)]);

        let service = world.state.service_named("copy").unwrap();
        let (service, expected_version) = (service.id, service.meta.version);
        let update = Command::UpdateService { service, spec: Box::new(copy.clone()), expected_version };
        assert!(world.try_apply([update]).unwrap_err().to_string().contains("together with service db"));
    }
}

#[test]
fn host_path_has_a_second_copy_only_on_the_same_node() {
    for (operator, is_refused) in [("==", true), ("!=", false)] {
        let mut world = running(2, with_host_path(named("web"), "/srv/db", "postgres"));
        let mut copy = standalone("copy", with_host_path(named("db"), "/srv/db", "postgres"));
        let home = world.live("web")[0].node.unwrap();
        copy.placement.constraints = vec![format!("node.id{operator}{home}").parse().unwrap()];

        assert_eq!(world.try_apply([create(copy, 7)]).is_err(), is_refused, "{operator}");
    }
}

#[test]
fn services_of_one_file_can_be_scaled_on_their_common_volume() {
    let mut world = TestCluster::new(1);
    let idle = ServiceSpec { mode: replicas(0), ..with_volume(named("worker")) };
    world.up(stack([with_volume(named("web")), idle])).unwrap();
    world.finish();

    world.update("worker", |spec| spec.mode = replicas(1));
    world.finish();
    assert_eq!(world.live("worker").len(), 1);
}

#[test]
fn writer_with_another_image_or_command_is_announced() {
    for (image, command) in [("postgis", None), ("orca/demo", Some(vec!["backup".into()]))] {
        let labels = [(model::STACK_LABEL.into(), "other".into())].into();
        let mut spec = ServiceSpec { name: "other_db".into(), stack: None, labels, ..with_volume(named("db")) };
        spec.container.image = image.into();
        spec.container.command = command;
        spec.network = NetworkMode::None;

        let mut world = running(1, with_volume(named("web")));
        let before = world.state.clone();
        world.apply([Command::CreateService { spec: Box::new(spec), ids: IdSource::new(7) }]);
        assert!(
            crate::rules::warnings::between(&before, &world.state).concat().contains("together with service shop-web")
        );
    }
}

pub(crate) fn with_host_path(mut spec: ServiceSpec, path: &str, command: &str) -> ServiceSpec {
    let source = model::MountSource::Bind {
        path: path.into(),
        create: true,
        propagation: Default::default(),
        recursive: Default::default(),
        relabel: None,
    };
    spec.container.mounts = vec![model::Mount { target: "/data".into(), read_only: false, source }];
    spec.container.command = Some(vec![command.into()]);
    spec
}

#[test]
fn dropped_service_keeps_its_host_path_from_any_image() {
    for (path, is_refused) in [("/srv/db", true), ("/var/run/docker.sock", false)] {
        let mut world = running(1, with_host_path(named("web"), path, "postgres"));
        let mut renamed = with_host_path(named("db"), path, "tuned");
        renamed.container.image = "postgis".into();

        let error = world.up(stack([renamed])).err().map(|error| error.to_string());
        assert_eq!(error.is_some_and(|error| error.contains("the host path /srv/db")), is_refused, "{path}");
    }
}

#[test]
fn second_file_of_a_project_can_add_a_worker_but_no_second_copy() {
    for (command, is_refused) in [("serve", true), ("work", false)] {
        let mut world = running(1, with_host_path(service("web"), "/code", "serve"));
        let added = with_host_path(service("other"), "/code", command);

        let result = world.up_with(stack([added]), |apply| apply.orphans.push("web".into()));
        assert_eq!(result.is_err(), is_refused, "{command}");
    }
}
