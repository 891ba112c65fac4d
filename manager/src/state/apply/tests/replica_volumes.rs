//! Tests for several replicas on one writable volume.

use model::{Mount, MountSource, ServiceMode, ServiceSpec, VolumeSpec};

use crate::state::{ApplyError, Command, IdSource};
use crate::test_fixture::{TestCluster, description, node, replicas, rolling, service, stack};

type Edit = fn(&mut ServiceSpec);

fn mount(name: &str, spec: VolumeSpec) -> Vec<Mount> {
    let source = MountSource::Volume { name: Some(name.into()), no_copy: false, subpath: None, spec };
    vec![Mount { target: "/data".into(), read_only: false, source }]
}

fn web(count: u32, edit: Edit) -> ServiceSpec {
    let mut spec = ServiceSpec { mode: replicas(count), ..rolling("web", |_| ()) };
    spec.container.mounts = mount("data", VolumeSpec::default());
    edit(&mut spec);
    spec
}

fn label(spec: &mut ServiceSpec, label: &str) {
    let labels = [(label.to_owned(), "true".to_owned())].into();
    spec.container.mounts = mount("data", VolumeSpec { labels, ..VolumeSpec::default() });
}

fn share(spec: &mut ServiceSpec) {
    label(spec, model::SHARED_VOLUME_LABEL);
}

fn use_nfs(spec: &mut ServiceSpec) {
    let driver_opts = [("type".to_owned(), "nfs".to_owned())].into();
    spec.container.mounts = mount("data", VolumeSpec { driver_opts, ..VolumeSpec::default() });
}

fn autoscale(spec: &mut ServiceSpec) {
    spec.autoscale = Some("max=3,cpu=1".parse().unwrap());
}

fn scale(world: &mut TestCluster, name: &str, count: u32) -> Result<(), ApplyError> {
    let service = world.state.service_named(name).unwrap().clone();
    let spec = Box::new(ServiceSpec { mode: replicas(count), ..service.spec });
    let update = Command::UpdateService { service: service.id, spec, expected_version: service.meta.version };
    world.try_apply([update]).map(drop)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, ApplyError>, text: &str) {
    let error = result.unwrap_err();
    assert!(matches!(error, ApplyError::ReplicasOnVolume { .. }), "{error}");
    assert!(error.to_string().contains(text), "{error}");
}

#[test]
fn stack_must_say_whether_replicas_share_a_volume() {
    assert_refused(TestCluster::new(2).up(stack([web(2, |_| ())])), "io.orca.volume.shared=true");

    let accepted: [Edit; 9] = [
        share,
        use_nfs,
        |it| label(it, model::SINGLE_COPY_LABEL),
        |it| label(it, model::CACHE_VOLUME_LABEL),
        |it| it.container.mounts = mount("data-{{.Task.Slot}}", VolumeSpec::default()),
        |it| it.container.mounts = mount("data-{{.Node.Hostname}}", VolumeSpec::default()),
        |it| it.container.mounts[0].read_only = true,
        |it| it.mode = ServiceMode::Global,
        |it| it.placement.max_replicas = 1,
    ];
    for edit in accepted {
        TestCluster::new(2).up(stack([web(2, edit)])).unwrap();
    }

    let mut both = web(2, share);
    both.placement.max_replicas = 1;
    assert_refused(TestCluster::new(2).up(stack([both])), "Remove one of them");
}

#[test]
fn scaling_follows_the_rule_only_in_a_release() {
    let mut world = TestCluster::new(2);
    world.up(stack([web(1, |_| ())])).unwrap();
    assert_refused(scale(&mut world, "shop-web", 2), "2 replicas");

    let mut world = TestCluster::new(2);
    let labels = [(model::STACK_LABEL.to_owned(), "shop".to_owned())].into();
    let network = model::NetworkMode::None;
    let spec = Box::new(ServiceSpec { name: "shop_web".into(), stack: None, labels, network, ..web(2, |_| ()) });
    world.apply([Command::CreateService { spec, ids: IdSource::new(1) }]);
    scale(&mut world, "shop_web", 3).unwrap();
}

#[test]
fn only_writer_is_never_autoscaled() {
    let mut project = ServiceSpec { mode: replicas(2), ..service("web") };
    project.container.mounts = mount("data", VolumeSpec::default());
    TestCluster::new(1).up(stack([project.clone()])).unwrap();

    for mut spec in [web(1, |_| ()), web(1, use_nfs), project] {
        autoscale(&mut spec);
        assert_refused(TestCluster::new(1).up(stack([spec.clone()])), "3 replicas");

        share(&mut spec);
        TestCluster::new(1).up(stack([spec])).unwrap();
    }
}

#[test]
fn stored_service_can_be_scaled_down_and_rolled_back() {
    let mut world = TestCluster::new(3);
    world.up(stack([web(3, |it| it.placement.max_replicas = 1)])).unwrap();
    world.finish();

    let mut stored = world.service("web").clone();
    stored.spec.placement.max_replicas = 0;
    world.state.put_service(stored);

    assert_refused(scale(&mut world, "shop-web", 4), "4 replicas");
    scale(&mut world, "shop-web", 2).unwrap();
    world.update("web", |spec| spec.container.image = "next".into());
    world.roll_back("web").unwrap();
}

#[test]
fn shared_label_is_refused_while_replicas_have_separate_copies() {
    let mut world = TestCluster::new(2);
    world.up(stack([web(2, |it| it.placement.max_replicas = 1)])).unwrap();
    world.finish();

    assert_refused(world.up(stack([web(2, share)])), "they have separate ones");
    world.up(stack([web(1, share)])).unwrap();
}

fn use_template(spec: &mut ServiceSpec) {
    spec.container.mounts = mount("data-{{.Task.Slot}}", VolumeSpec::default());
}

fn with_data() -> TestCluster {
    let mut world = TestCluster::new(2);
    world.up(stack([web(1, |_| ())])).unwrap();
    world.finish();
    world
}

#[test]
fn template_is_advised_only_for_a_volume_without_data() {
    assert_refused(TestCluster::new(2).up(stack([web(2, |_| ())])), "put {{.Task.Slot}} in");

    let mut world = with_data();
    let error = world.up(stack([web(2, |_| ())])).unwrap_err().to_string();
    assert!(!error.contains(".Task.Slot"), "{error}");
    assert!(error.contains("max_replicas_per_node"), "{error}");
    world.up(stack([web(2, |it| it.placement.max_replicas = 1)])).unwrap();
}

#[test]
fn template_replaces_a_volume_only_once_its_data_is_copied() {
    let mut world = with_data();
    for count in [1, 0] {
        scale(&mut world, "shop-web", count).unwrap();
        world.finish();

        let error = world.up(stack([web(2, use_template)])).unwrap_err();
        assert!(matches!(error, ApplyError::VolumeReplaced { .. }), "{error}");
        assert!(error.to_string().contains("data-1 data.tar"), "{error}");
    }

    let mut description = description();
    description.volumes.insert("data-1".into());
    world.apply([Command::RegisterNode { node: node(2), description }]);
    world.up(stack([web(2, use_template)])).unwrap();
}

fn rename(spec: &mut ServiceSpec) {
    spec.container.mounts = mount("renamed", VolumeSpec::default());
}

fn use_host_path(spec: &mut ServiceSpec) {
    spec.container.mounts[0].source = MountSource::Bind {
        path: "/srv/data".into(),
        create: true,
        propagation: model::Propagation::Rprivate,
        recursive: model::Recursive::default(),
        relabel: None,
    };
}

fn running(edit: Edit) -> TestCluster {
    let mut world = TestCluster::new(2);
    world.up(stack([web(1, edit)])).unwrap();
    world.finish();
    world
}

#[test]
fn empty_volume_replaces_no_storage_with_data_even_with_prune() {
    let global: Edit = |spec| spec.mode = ServiceMode::Global;

    for edit in [|_| (), share, use_nfs, use_host_path, global] as [Edit; 5] {
        let mut world = running(edit);
        let mut renamed = web(1, edit);
        rename(&mut renamed);

        let error = world.up_with(stack([renamed.clone()]), |apply| apply.remove_orphans = true).unwrap_err();
        assert!(error.to_string().contains("`orca volume create renamed`"), "{error}");

        let mut description = world.state.nodes[&node(1)].description.clone();
        description.volumes.insert("renamed".into());
        world.apply([Command::RegisterNode { node: node(1), description }]);
        world.up(stack([renamed])).unwrap();
    }
}

#[test]
fn volume_with_data_leaves_a_service_only_with_prune() {
    let mut world = with_data();
    let without = || stack([web(1, |spec| spec.container.mounts.clear())]);

    let error = world.up_with(without(), |apply| apply.remove_orphans = false).unwrap_err();
    assert!(error.to_string().contains("no longer mounts the volume data"), "{error}");
    world.up_with(without(), |apply| apply.remove_orphans = true).unwrap();
}

#[test]
fn cache_unused_volume_and_moved_target_change_freely() {
    running(|spec| label(spec, model::CACHE_VOLUME_LABEL)).up(stack([web(1, rename)])).unwrap();
    with_data().up(stack([web(1, |spec| spec.container.mounts[0].target = "/other".into())])).unwrap();

    let mut unused = TestCluster::new(2);
    unused.up(stack([web(1, |_| ())])).unwrap();
    unused.up(stack([web(1, rename)])).unwrap();
}

#[test]
fn rollback_returns_to_no_older_copy_but_may_drop_an_added_volume() {
    let roll_back = |first: Edit, has_anonymous_volume: bool| {
        let mut world = running(first);
        let mut description = world.state.nodes[&node(1)].description.clone();
        description.volumes.insert("renamed".into());
        description.anonymous_volume_owners.extend(has_anonymous_volume.then_some(world.service("web").id));
        world.apply([Command::RegisterNode { node: node(1), description }]);

        world.up(stack([web(1, rename)])).unwrap();
        world.finish();
        let secrets = crate::state::RollbackSecrets::Auto;
        let rollback = Command::RollbackStack { stack: "shop".into(), release: 1, secrets, ids: IdSource::new(7) };
        world.try_apply([rollback]).map(drop).map_err(|error| error.to_string())
    };
    let unmounted: Edit = |spec| spec.container.mounts.clear();

    assert!(roll_back(|_| (), false).unwrap_err().contains("the older files in data"));
    assert!(roll_back(unmounted, true).unwrap_err().contains("the older files in its anonymous volume"));
    assert_eq!(roll_back(unmounted, false), Ok(()));
}
