//! Tests that the rules for deployers cover sidecars and init steps.

use super::*;
use crate::test_fixture::sidecar;

fn with_sidecar(change: impl FnOnce(&mut ContainerSpec)) -> Stack {
    let mut member = sidecar("proxy");
    change(&mut member.container);
    stack([web(|spec| spec.group.after.push(member))])
}

#[test]
fn sidecar_has_no_more_rights_than_its_main_container() {
    let cases: [Case<ContainerSpec>; 11] = [
        ("the label orca.group.member", |it| it.labels = pair(model::GROUP_MEMBER_LABEL, "db")),
        ("volumes_from", |it| it.mounts = vec![mount(MountSource::VolumesOf { container: "service:db".into() })]),
        ("privileged mode in sidecar proxy", |it| it.privileged = true),
        ("PID namespace", |it| it.pid = PidMode::Container("victim".into())),
        ("secret shop_eu_key", |it| it.secrets = vec![secret_file("shop_eu_key")]),
        ("config shop_eu_conf", |it| it.configs = vec![config_file("shop_eu_conf")]),
        ("volume shop_orders", |it| it.mounts = vec![volume("shop_orders", VolumeSpec::default())]),
        ("another stack's image", |it| it.image = "shop_eu_db".into()),
        ("4096 processes", |it| it.resources.limits.pids = Some(5000)),
        ("1,000 templates", |it| it.env = pair("A", &"{{.Task.ID}}".repeat(1001))),
        ("10 minutes to stop", |it| it.stop_grace_period = Some(std::time::Duration::from_secs(595))),
    ];

    let mut world = cluster();
    for (expected, change) in cases {
        assert_denied(deploy(&mut world, with_sidecar(change)), expected);
    }
}

#[test]
fn sidecar_is_confined_and_counted_and_may_share_within_its_task() {
    let mut world = cluster();
    deploy(&mut world, with_sidecar(|it| it.pid = PidMode::Container("service:web".into()))).unwrap();
    world.reconcile();

    assert!(world.task("web").spec.group.after[0].container.labels.contains_key(CONFINED_LABEL));
    assert_eq!(usage(&world.state, STACK, model::grants::Resource::Replicas), 2);
}

#[test]
fn init_steps_cannot_multiply_the_memory_of_scratch_volumes() {
    const LIMIT: Option<u64> = Some(64 << 20);
    let with_volumes = |volumes: [&str; 2]| {
        stack([web(|spec| {
            spec.container.resources.limits.memory = LIMIT;
            for (name, volume) in ["first", "second"].into_iter().zip(volumes) {
                let mut step = model::GroupMember { role: model::MemberRole::InitStep, ..sidecar(name) };
                let source = MountSource::Scratch { name: volume.into(), memory: true, size: LIMIT, subpath: None };
                step.container.mounts = vec![mount(source)];
                step.container.resources.limits.memory = LIMIT;
                spec.group.before.push(step);
            }
        })])
    };

    let mut world = cluster();
    assert_denied(deploy(&mut world, with_volumes(["work", "more"])), "exceed the memory limit");
    deploy(&mut world, with_volumes(["work", "work"])).unwrap();
}
