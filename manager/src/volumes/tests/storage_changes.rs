//! Tests that a stack's services keep their data and their variables, unless the user allows a change.

use model::{Mount, MountSource, RollbackSecrets, ServiceMode, ServiceSpec, VolumeSpec};

use crate::state::{ApplyError, Command, IdSource};
use crate::test_fixture::{TestCluster, replicas, rolling, stack};

type Edit = fn(&mut ServiceSpec);

fn volume(name: &str, spec: VolumeSpec) -> MountSource {
    MountSource::Volume { name: Some(name.into()), no_copy: false, subpath: None, spec }
}

fn host_path(path: &str) -> MountSource {
    let propagation = model::Propagation::Rprivate;
    MountSource::Bind { path: path.into(), create: true, propagation, recursive: Default::default(), relabel: None }
}

fn service(key: &str, edits: &[Edit]) -> ServiceSpec {
    let mut spec = rolling(key, |_| ());
    let source = volume("data", VolumeSpec::default());
    spec.container.mounts = vec![Mount { target: "/data".into(), read_only: false, source }];
    spec.container.image = "postgres".into();

    edits.iter().for_each(|edit| edit(&mut spec));
    spec
}

fn running(edits: &[Edit]) -> TestCluster {
    let mut world = TestCluster::new(2);
    world.up(stack([service("db", edits)])).unwrap();
    world.finish();
    world
}

/// Checks that `command` is refused for `reason`, and then applies it with the override.
#[track_caller]
fn assert_needs_override(world: &mut TestCluster, command: Command, reason: &str) {
    let error = world.try_apply([command.clone()]).unwrap_err();
    assert!(matches!(error, ApplyError::StorageChange { .. }), "{error}");
    assert!(error.to_string().contains(reason), "{error}");

    world.apply([Command::AllowStorageChange, command]);
}

fn pruning(world: &mut TestCluster, spec: ServiceSpec) -> Command {
    world.apply_command(stack([spec]), |apply| apply.remove_orphans = true)
}

const RENAME: Edit = |spec| spec.container.mounts[0].source = volume("renamed", VolumeSpec::default());
const UNMOUNT: Edit = |spec| spec.container.mounts.clear();

#[test]
fn every_kind_of_storage_stays_at_its_path() {
    let kinds: [Edit; 5] = [
        |_| (),
        |spec| spec.mode = ServiceMode::Global,
        |spec| spec.container.mounts[0].source = host_path("/srv/data"),
        |spec| spec.container.mounts[0].source = volume("data-{{.Task.Slot}}", VolumeSpec::default()),
        |spec| {
            let driver_opts = [("type".to_owned(), "nfs".to_owned())].into();
            spec.container.mounts[0].source = volume("data", VolumeSpec { driver_opts, ..VolumeSpec::default() });
        },
    ];
    let changes: [Edit; 4] = [
        RENAME,
        UNMOUNT,
        |spec| spec.container.mounts[0].target = "/dta".into(),
        |spec| spec.container.mounts[0].source = host_path("/srv/other"),
    ];

    for kind in kinds {
        let world = running(&[kind]);
        for change in changes {
            let mut world = world.clone();
            let command = pruning(&mut world, service("db", &[kind, change]));
            assert_needs_override(&mut world, command, "at /data");
        }
    }
}

#[test]
fn service_without_replicas_still_has_its_data() {
    let mut world = running(&[]);
    world.update("db", |spec| spec.mode = replicas(0));
    world.finish();

    let command = pruning(&mut world, service("db", &[RENAME]));
    assert_needs_override(&mut world, command, "data at /data");
}

#[test]
fn cache_and_unused_volume_change_freely() {
    let cache: Edit = |spec| spec.labels = [(model::CACHE_VOLUME_LABEL.into(), "true".into())].into();
    running(&[cache]).up(stack([service("db", &[cache, RENAME])])).unwrap();

    let mut unused = TestCluster::new(2);
    unused.up(stack([service("db", &[])])).unwrap();
    unused.up(stack([service("db", &[RENAME])])).unwrap();
}

#[test]
fn rollback_does_not_return_to_an_older_copy() {
    let mut world = running(&[]);
    let command = pruning(&mut world, service("db", &[RENAME]));
    world.apply([Command::AllowStorageChange, command]);
    world.finish();

    let ids = IdSource::new(7);
    let rollback = Command::RollbackStack { stack: "shop".into(), release: 1, secrets: RollbackSecrets::Auto, ids };
    let mut description = world.state.nodes.values().next().unwrap().description.clone();
    description.volumes.insert("data".into());
    world.apply([Command::RegisterNode { node: crate::test_fixture::node(1), description }]);
    assert_needs_override(&mut world, rollback, "renamed at /data");
}

#[test]
fn renamed_service_takes_its_data_along() {
    let mut world = running(&[]);
    let command = pruning(&mut world, service("postgres", &[]));
    world.clone().apply([command]);

    let command = pruning(&mut world, service("postgres", &[RENAME]));
    assert_needs_override(&mut world, command, "shop-db renamed");
}

#[test]
fn anonymous_volume_keeps_the_name_and_the_node_of_its_service() {
    let mut world = running(&[UNMOUNT]);
    let task = world.task("db");
    world.report(&task, task.status.state, |status| status.has_anonymous_volume = true);

    let command = pruning(&mut world, service("postgres", &[UNMOUNT]));
    assert_needs_override(&mut world.clone(), command, "anonymous volume");

    let mut moved = service("db", &[UNMOUNT]);
    moved.placement.constraints.push(format!("node.id != {}", task.node.unwrap()).parse().unwrap());
    let command = pruning(&mut world, moved);
    assert_needs_override(&mut world, command, "would exclude node");
}

#[test]
fn variable_from_the_shell_does_not_lose_its_value() {
    let unset: Edit = |spec| spec.container.unset_env = ["PASSWORD".to_owned()].into();
    let mut world = running(&[unset]);
    world.up(stack([service("db", &[|spec| spec.container.env = [("PASSWORD".into(), "x".into())].into()])])).unwrap();

    let error = world.up(stack([service("db", &[unset])])).unwrap_err();
    assert!(error.to_string().contains("a value for PASSWORD"), "{error}");
    world.up(stack([service("db", &[])])).unwrap();
}
