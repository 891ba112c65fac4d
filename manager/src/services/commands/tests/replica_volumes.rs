//! Tests for several replicas on one writable volume.

use model::{Mount, MountSource, ServiceMode, ServiceSpec, VolumeSpec};

use crate::state::{ApplyError, Command, IdSource};
use crate::test_fixture::{TestCluster, replicas, rolling, service, stack};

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
