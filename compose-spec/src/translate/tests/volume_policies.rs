//! Tests for `x-orca-backup` and `x-orca-standby`.

use std::time::Duration;

use super::*;

/// Returns a file in which the keys of the volume start on line 5.
fn file(volume: &str) -> &'static str {
    format!("services:\n  db: {{image: x, volumes: ['data:/d']}}\nvolumes:\n  data:\n    {volume}\n").leak()
}

#[test]
fn every_setting_is_translated_also_for_an_external_volume() {
    let text = file(
        "external: true
    x-orca-standby: {interval: 1s, failover: auto, max_loss: 2s, max_pause: 3s}
    x-orca-backup: {target: a, schedule: '@hourly', timezone: Asia/Tokyo, keep: {last: 2, yearly: 1},
      before: dump $$DB, after: clean, service: db, timeout: 4s, max_pause: 6s}",
    );
    let seconds = Duration::from_secs;
    let backup = BackupPolicy {
        target: "a".into(),
        schedule: "@hourly".into(),
        timezone: "Asia/Tokyo".into(),
        keep: Retention { last: 2, yearly: 1, ..Retention::default() },
        hooks: BackupHooks {
            service: "db".into(),
            before: "dump $DB".into(),
            after: "clean".into(),
            timeout: seconds(4),
        },
        max_pause: seconds(6),
        ..BackupPolicy::new("")
    };
    let standby = StandbyPolicy {
        interval: seconds(1),
        failover: Failover::Auto,
        max_loss: Some(seconds(2)),
        max_pause: seconds(3),
    };

    let spec = stack_of(text, &as_stack()).unwrap().services.remove(0);
    assert_eq!(spec.volume_policies["data"], VolumePolicy { backup: Some(backup), standby: Some(standby) });
}

#[test]
fn policy_changes_neither_the_container_nor_the_hash_of_the_volume() {
    let plain = stack(file("{}")).services.remove(0);
    let saved = stack(file("x-orca-backup: {target: a}")).services.remove(0);

    assert_eq!(saved.volume_policies["p_data"].backup, Some(BackupPolicy::new("a")));
    assert_eq!(ServiceSpec { volume_policies: BTreeMap::new(), ..saved }, plain);
}

#[test]
fn method_and_exclusions_are_read() {
    let read = |settings: &str| {
        let mut spec = stack(file(&format!("x-orca-backup: {{target: a, {settings}}}"))).services.remove(0);
        spec.volume_policies.remove("p_data").unwrap().backup.unwrap()
    };

    let live = read("pause: false, exclude: [cache, '**/*.log']");
    assert_eq!(live.method, model::BackupMethod::Live);
    assert_eq!(live.exclude, ["cache", "**/*.log"]);

    let commands = model::DumpCommands { dump: vec!["a b".into(), "9".into()], restore: vec!["c".into()] };
    assert_eq!(read("dump: [a b, 9], restore: [c]").method, model::BackupMethod::Dump(commands));
}

#[test]
fn standby_has_defaults_in_a_stack_and_is_refused_under_up() {
    for (value, is_set) in [("{}", true), ("true", true), ("${UNSET:-true}", true), ("false", false)] {
        let text = file(&format!("x-orca-standby: {value}"));
        let spec = stack_of(text, &as_stack()).unwrap().services.remove(0);
        assert_eq!(spec.volume_policies.get("p_data").and_then(|it| it.standby), is_set.then(StandbyPolicy::default));

        if is_set {
            assert!(translation_errors(text).concat().contains("deploy it as a stack"));
        } else {
            assert!(stack(text).services[0].volume_policies.is_empty());
        }
    }
}

#[test]
fn each_mistake_is_reported_once_with_its_line() {
    for (volume, line, reason) in [
        ("x-orca-backups: {target: a}", 5, "did you mean \"x-orca-backup\""),
        ("x-orca-backup: {}", 5, "target is required"),
        ("x-orca-backup:\n      targt: a", 6, "did you mean \"target\""),
        ("x-orca-backup:\n      target: a\n      schedule: often", 7, "invalid cron"),
        ("x-orca-backup: {target: a, keep: 7}", 5, "expected a mapping"),
        ("x-orca-backup: {target: a, keep: {}}", 5, "add up to 0"),
        ("x-orca-backup: {target: a, keep: {dayly: 7}}", 5, "did you mean \"daily\""),
        ("x-orca-backup: {target: a, before: [sync]}", 5, "a single value"),
        ("x-orca-backup: {target: a, service: web}", 5, "mounts the volume: db"),
        ("x-orca-backup: {target: a, dump: pg_dump, restore: [psql]}", 5, "a list of arguments"),
        ("x-orca-backup: {target: a, dump: [], restore: [psql]}", 5, "a list of arguments"),
        ("x-orca-backup: {target: a, dump: [pg_dump]}", 5, "dump needs restore"),
        ("x-orca-backup: {target: a, pause: true, dump: [a], restore: [b]}", 5, "a dump pauses nothing"),
        ("x-orca-backup: {target: a, exclude: cache}", 5, "a list of patterns"),
        ("x-orca-backup: {target: a, exclude: ['*']}", 5, "exclude every file"),
        ("x-orca-standby: null", 5, "expected a mapping"),
        ("x-orca-standby: {interval: 30}", 5, "expected a duration"),
        ("driver_opts: {type: nfs}\n    x-orca-standby: true", 6, "not on a disk"),
    ] {
        let errors = stack_errors(file(volume));
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].contains(&format!("compose.yaml:{line}:")), "{errors:?}");
        assert!(errors[0].contains(reason), "{errors:?}");
    }
}

#[test]
fn policy_of_an_unmounted_volume_is_refused() {
    let text = file("x-orca-backup: {target: a}\n  spare: {x-orca-backup: {target: a}}");
    let errors = translation_errors(text);

    assert_eq!(errors.len(), 1);
    assert!(errors[0].contains("volumes.spare.x-orca-backup: no service mounts"), "{errors:?}");
}
