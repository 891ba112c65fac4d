use super::*;
use crate::{Mount, MountSource, Revision, Service, ServiceId, ServiceKind, ServiceMode, ServiceSpec, VolumeSpec};

fn mounting(names: &[&str]) -> ServiceSpec {
    let mut service = ServiceSpec { kind: ServiceKind::Swarm(Default::default()), ..ServiceSpec::default() };
    for &name in names {
        let mut spec = VolumeSpec::default();
        match name {
            "nfs" | "ext4" => spec.driver_opts = [("type".into(), name.into())].into(),
            "cache" => spec.labels = [(crate::CACHE_VOLUME_LABEL.into(), "true".into())].into(),
            _ => {}
        }

        let source = MountSource::Volume { name: Some(name.into()), no_copy: false, subpath: None, spec };
        service.container.mounts.push(Mount { target: format!("/{name}"), read_only: false, source });
    }
    service
}

fn backed_up(names: &[&str], target: &str) -> ServiceSpec {
    let policy = VolumePolicy { backup: Some(BackupPolicy::new(target)), standby: None };
    let volume_policies = names.iter().map(|&name| (name.to_owned(), policy.clone())).collect();
    ServiceSpec { volume_policies, ..mounting(names) }
}

fn backup(text: &str, current: Option<BackupPolicy>) -> Result<BackupPolicy, String> {
    VolumeSettings::parse(text, &mounting(&["data"]))?.backup(current)
}

#[test]
fn count_replaces_the_default_retention_but_no_count_in_use() {
    let plain = backup("target=a", None).unwrap();
    assert_eq!(plain, BackupPolicy::new("a"));

    assert_eq!(backup("target=a,keep-daily=7", None).unwrap().keep, Retention { daily: 7, ..Retention::default() });
    assert_eq!(backup("keep-daily=7", Some(plain)).unwrap().keep, Retention { daily: 7, ..Retention::DEFAULT });
}

#[test]
fn method_and_exclusions_survive_their_text_and_can_be_removed() {
    let dump = backup("target=a,dump=sh -c 'pg_dump $DB' '#1' '',restore=psql", None).unwrap();
    let arguments = ["sh", "-c", "pg_dump $DB", "#1", ""].map(String::from).into();
    assert_eq!(dump.method, BackupMethod::Dump(DumpCommands { dump: arguments, restore: vec!["psql".into()] }));

    let live = backup("target=a,pause=false,exclude=* !db", None).unwrap();
    assert_eq!(live.method, BackupMethod::Live);
    assert_eq!(live.exclude, ["*", "!db"]);

    for (policy, removal) in [(dump, "dump=,restore="), (live, "pause=true,exclude=")] {
        let mut parsed = BackupPolicy::new("");
        policy.settings().iter().for_each(|(key, value)| parsed.set(key, value).unwrap());
        assert_eq!(parsed, policy);
        assert_eq!(backup(removal, Some(policy)).unwrap(), BackupPolicy::new("a"));
    }
}

#[test]
fn invalid_settings_are_named() {
    for (text, expected) in [
        ("true", "target is required"),
        ("target=../a", "not a valid backup target name"),
        ("target=a,keep-last=0", "add up to 0"),
        ("target=a,keep-last=600,keep-daily=600", "add up to 1200"),
        ("keep-days=1", "keep_days: unknown setting"),
        ("schedule=0 1,13 * * *", "double quotes"),
        ("\"schedule=0 1,13 30 2 *\"", "never matches"),
        ("timezone=Mars", "unknown time zone"),
        ("max-pause=0", "max_pause: expected a duration from 1ms"),
        ("pause=no", "pause: expected true or false"),
        ("target=a,dump=pg_dump", "dump needs restore"),
        ("target=a,restore=psql", "restore needs dump"),
        ("dump=a,restore=b,pause=true", "a dump pauses nothing"),
        ("target=a,dump=a,restore=b,exclude=c", "does not apply to a dump"),
        ("dump=sh -c 'a", "quote is not closed"),
        ("exclude=*", "exclude every file"),
        ("exclude=a /**/*", "exclude every file"),
        ("exclude=!db **", "exclude every file"),
        ("exclude=.", "below the volume's root"),
        ("exclude=a/../b", "below the volume's root"),
        ("exclude=[a", "exclude: \"[a\""),
        ("volume=other", "does not mount volume other, only data"),
    ] {
        let error = backup(text, None).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn validation_bounds_values_that_were_never_parsed() {
    let changes: [fn(&mut BackupPolicy); 9] = [
        |it| it.exclude = vec!["**".into()],
        |it| it.method = BackupMethod::Dump(DumpCommands::default()),
        |it| it.method = BackupMethod::Dump(DumpCommands { dump: vec!["\0".into()], restore: vec!["a".into()] }),
        |it| it.schedule.clear(),
        |it| it.keep.last = u32::MAX,
        |it| it.hooks.after = "x".repeat(4097),
        |it| it.hooks.service = "\n".into(),
        |it| it.hooks.timeout = Duration::ZERO,
        |it| it.max_pause = Duration::MAX,
    ];
    for change in changes {
        let mut policy = BackupPolicy::new("a");
        change(&mut policy);
        assert!(policy.validate().is_err(), "{policy:?}");
    }

    assert!(StandbyPolicy { interval: Duration::ZERO, ..StandbyPolicy::default() }.validate().is_err());
}

#[test]
fn backup_needs_a_local_volume_and_standby_one_that_can_move() {
    for (name, allows_backup, allows_standby) in [
        ("data-{{.Task.Slot}}", true, true),
        ("data-{{.Node.ID}}", true, false),
        ("ext4", true, false),
        ("cache", true, false),
        ("data-{{.Task.ID}}", false, false),
        ("data-{{.Task.ShortID}}", false, false),
        ("data-{{.Task.Index}}", true, true),
        ("nfs", false, false),
    ] {
        let mut spec = backed_up(&[name], "a");
        assert_eq!(spec.validate_volume_policies().is_ok(), allows_backup, "{name}");

        spec.volume_policies.insert(name.into(), VolumePolicy { backup: None, standby: Some(Default::default()) });
        assert_eq!(spec.validate_volume_policies().is_ok(), allows_standby, "{name}");
        assert!(ServiceSpec { mode: ServiceMode::Global, ..spec.clone() }.validate_volume_policies().is_err());
        assert!(ServiceSpec { kind: ServiceKind::Project, ..spec }.validate_volume_policies().is_err());
    }
}

#[test]
fn stable_revision_decides_only_for_its_own_volumes() {
    let target = backed_up(&["both", "added"], "new");
    let mut service = Service::new(ServiceId::from_random(1), Default::default(), target, false);
    service.revisions.push(Revision { spec: backed_up(&["both", "left"], "old"), spec_version: 0 });
    service.stable = Some(0);

    let targets = |service: &Service| {
        let policies = service.volume_policies();
        Vec::from_iter(policies.map(|(name, it)| format!("{name}:{}", it.backup.as_ref().unwrap().target)))
    };
    assert_eq!(targets(&service), ["added:new", "both:new", "left:old"]);
    assert_eq!(targets(&service.as_stable().unwrap()), ["both:new", "left:old"]);
}

#[test]
fn policies_come_and_go_with_their_labels() {
    let relabel = |before: &ServiceSpec, labels: &[(&str, &str)]| {
        let labels = labels.iter().map(|&(key, value)| (format!("io.orca.{key}"), value.to_owned())).collect();
        let mut spec = ServiceSpec { labels, ..before.clone() };
        spec.update_from_labels(Some(before)).map(|()| spec).map_err(|error| error.reason)
    };
    let plain = mounting(&["data", "logs"]);

    let mut spec = relabel(&plain, &[("backup.1", "volume=data,target=a"), ("standby", "volume=logs")]).unwrap();
    assert_eq!(spec.volume_policies["data"].backup, Some(BackupPolicy::new("a")));
    assert_eq!(spec.volume_policies["logs"].standby, Some(StandbyPolicy::default()));
    assert_eq!(relabel(&spec, &[]).unwrap(), plain);

    spec.volume_policies.remove("data");
    assert_eq!(spec.check_labels_applied().unwrap_err().key, "io.orca.backup.1");

    assert!(relabel(&plain, &[("standby", "true")]).unwrap_err().contains("one of data, logs"));
    let twice = [("standby", "volume=data"), ("standby.2", "volume=data")];
    assert!(relabel(&plain, &twice).unwrap_err().contains("also applies"));
}

#[test]
fn diff_shows_the_changed_settings_without_commands() {
    let before = backed_up(&["data", "logs"], "a");
    let mut after = before.clone();
    let changed = backup("keep-daily=1,before=login tiger", Some(BackupPolicy::new("a"))).unwrap();
    after.volume_policies.entry("data".into()).or_default().backup = Some(changed);

    let values = Some(("data keep_daily=14".into(), "data keep_daily=1 before=<redacted> timeout=10m0s".into()));
    assert_eq!(before.differences(&after), [crate::FieldDiff { key: BACKUP_ATTRIBUTE.into(), values }]);
}
