use std::time::Duration;

use model::{Hook, Mount, MountSource, NetworkSpec, ServiceKind, VolumeSpec};

use super::*;

fn spec(name: &str, image: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
    spec.container.image = image.into();
    spec
}

fn volume(spec: VolumeSpec) -> Mount {
    let source = MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec };
    Mount { target: "/data".into(), read_only: true, source }
}

fn with_password(password: &str) -> ServiceSpec {
    let values = BTreeMap::from([("password".to_owned(), password.to_owned())]);
    let mut spec = ServiceSpec { verbatim: password.into(), ..spec("web", "web:1") };
    spec.container.env = values.clone();
    spec.container.log.options = values.clone();
    spec.container.pre_stop = vec![Hook { env: values.clone(), ..Hook::default() }];
    spec.container.mounts = vec![volume(VolumeSpec { driver_opts: values, ..VolumeSpec::default() })];

    let mut backup = model::BackupPolicy::new("offsite");
    backup.hooks.before = password.into();
    spec.volume_policies.entry("data".into()).or_default().backup = Some(backup);
    spec
}

#[test]
fn environment_of_a_sidecar_is_hidden() {
    let mut member = model::GroupMember { name: "proxy".into(), ..Default::default() };
    member.container.env.insert("TOKEN".into(), "hunter2".into());
    let mut spec = model::ServiceSpec::default();
    spec.group.before.push(member);

    let shows = |reveal| super::settings(&spec, reveal).iter().any(|setting| setting.value.contains("hunter2"));
    assert!(shows(true));
    assert!(!shows(false));
}

#[test]
fn settings_use_compose_keys_and_omit_defaults() {
    let mut web = spec("web", "web:1");
    web.container.cap_add = vec!["NET_ADMIN".into(), "SYS_TIME".into()];
    web.container.resources.limits.memory = Some(64 << 20);
    web.container.restart.delay = Some(Duration::from_secs(90));
    web.container.mounts = vec![volume(VolumeSpec::default())];
    web.kind = ServiceKind::Swarm(model::UpdateConfig { parallelism: 0, ..Default::default() });

    let lines = Vec::from_iter(settings(&web, false).iter().map(|it| format!("{}: {}", it.key, it.value)));
    let expected = [
        "cap_add: NET_ADMIN\nSYS_TIME",
        "deploy.mode: replicated",
        "deploy.replicas: 1",
        "deploy.resources.limits.memory: 64MiB",
        "deploy.restart_policy.condition: no",
        "deploy.restart_policy.delay: 1m30s",
        "deploy.update_config.parallelism: 0",
        "image: web:1",
        "volumes[/data]: volume data, read-only",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn container_settings_get_their_keys_from_the_model() {
    let mut web = spec("web", "web:1");
    web.container.fresh_root = true;
    web.container.fs_group = Some(0);
    web.container.open_stdin = true;
    web.container.unset_env = vec!["TERM".into()];

    let lines = Vec::from_iter(settings(&web, false).iter().map(|it| format!("{}: {}", it.key, it.value)));
    for expected in ["x-orca-fresh-root: true", "x-orca-fs-group: 0", "stdin_open: true", "unset_env: TERM"] {
        assert!(lines.iter().any(|line| line == expected), "{expected} is not in {lines:?}");
    }
}

#[test]
fn sensitive_values_are_absent_until_revealed() {
    let before = with_password("tiger1");
    let after = with_password("tiger2");
    let count = |reveal| {
        let shown = (settings(&after, reveal), diff(Some(&before), Some(&after), reveal));
        format!("{shown:?}").matches("tiger").count()
    };
    assert_eq!((count(false), count(true)), (0, 15));
    assert_eq!(diff(Some(&before), Some(&after), false).len(), 5, "hidden changes are still listed");
}

#[test]
fn release_diff_lists_only_objects_that_differ() {
    let before = Release { services: vec![spec("db", "db"), spec("old", "a"), spec("web", "a")], ..Release::default() };
    let networks = vec![NetworkSpec { name: "back".into(), ..NetworkSpec::default() }];
    let after = Release { services: vec![spec("db", "db"), spec("web", "b")], networks, ..Release::default() };
    let objects = diff_releases(&before, &after, false);
    let actions = Vec::from_iter(objects.iter().map(|it| (it.name.as_str(), it.action)));
    assert_eq!(actions, [("old", Action::Removed), ("web", Action::Changed), ("back", Action::Added)]);
    let image = Change { key: "image".into(), before: Some("a".into()), after: Some("b".into()), hidden: false };
    assert_eq!(objects[1].changes, [image]);
}
