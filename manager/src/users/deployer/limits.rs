//! Bounds how long a deployer's service makes an operator wait, and the load that quotas do not count.

use std::collections::BTreeSet;
use std::time::Duration;

use model::confinement::PIDS_MAX;
use model::{ContainerSpec, MountSource, Schedule, ServiceSpec, VolumePolicy};

use super::container::check_each;
use super::{Verdict, forbid};

/// The longest wait for a task to stop, and for its replacement. It is also the default progress deadline.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The shim holds this buffer, outside the container's memory limit.
const LOG_BUFFER_MAX_BYTES: u64 = 8 << 20;
/// The daemon reads a volume for each transfer, outside the container's limits.
const STANDBY_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Checks the durations and sizes of a service.
pub fn check(spec: &ServiceSpec) -> Verdict {
    check_waits(spec)?;
    check_scratch_volumes(spec)?;
    spec.volume_policies.values().try_for_each(check_volume_policy)?;

    check_each(&spec.container, &spec.group, check_sizes)?;
    forbid([
        (
            spec.schedule.as_ref().is_some_and(repeats_within_a_minute),
            "deploy.x-orca-schedule",
            "a schedule with more than one run in a minute",
        ),
        (
            spec.image_updates().is_some_and(|updates| repeats_within_a_minute(&updates.schedule)),
            "x-orca-update",
            "more than one check of an image in a minute",
        ),
    ])
}

fn check_sizes(container: &ContainerSpec) -> Verdict {
    let limits = &container.resources.limits;
    let memory = limits.memory.unwrap_or(0);
    let adds_swap = |total: i64| memory > 0 && (total < 0 || total.unsigned_abs() > memory.saturating_mul(2));
    let buffer = container.log.options.get("max-buffer-size").and_then(|it| model::size::parse(it.trim()).ok());
    forbid([
        (
            limits.pids.is_some_and(|pids| pids > PIDS_MAX),
            "pids_limit,deploy.resources.limits.pids",
            "a limit of more than 4096 processes",
        ),
        (limits.memory_swap.is_some_and(adds_swap), "memswap_limit", "more swap than memory"),
        (buffer.is_some_and(|bytes| bytes > LOG_BUFFER_MAX_BYTES), "logging.options", "a log buffer above 8 MiB"),
    ])
}

/// Checks the number and sizes of a task's scratch volumes in memory. Their files outlive the cgroup of the run that
/// wrote them, so a container could evade its memory limit by restarting.
fn check_scratch_volumes(spec: &ServiceSpec) -> Verdict {
    let volumes = BTreeSet::from_iter(spec.mounts().filter_map(|mount| match &mount.source {
        MountSource::Scratch { name, memory: true, size, .. } => Some((name, *size)),
        _ => None,
    }));
    let total = volumes.iter().map(|(_, size)| size.unwrap_or(u64::MAX)).fold(0, u64::saturating_add);

    let limit = |container: &ContainerSpec| container.resources.limits.memory.filter(|limit| *limit > 0);
    let allowed = spec.peak(|container| limit(container).unwrap_or(u64::MAX));

    forbid([
        (volumes.len() > 8, "volumes", "more than 8 scratch volumes in memory"),
        (
            total > allowed,
            "volumes",
            "scratch volumes in memory that have no size, or that together exceed the memory limit",
        ),
    ])
}

/// Removals, drains, shutdowns and fencing wait for these durations. The deadline also overrides `min_available`.
fn check_waits(spec: &ServiceSpec) -> Verdict {
    // Each hook gets the grace period too, or 10 seconds if that is zero.
    let stop = Duration::from_nanos(spec.peak(|container| {
        let grace = container.stop_grace().max(Duration::from_secs(10));
        u64::try_from(grace.as_nanos()).unwrap_or(u64::MAX).saturating_mul(container.pre_stop.len() as u64 + 1)
    }));
    let mut configs = spec.update_config().into_iter().chain(spec.rollback);

    forbid([
        (
            stop > WAIT_MAX,
            "stop_grace_period,pre_stop",
            "more than 10 minutes to stop (each stop_grace_period, and the same again for each pre_stop hook)",
        ),
        (
            configs.any(|config| config.progress_deadline > WAIT_MAX),
            "deploy.update_config.x-orca-progress-deadline,deploy.rollback_config.x-orca-progress-deadline",
            "a progress deadline above 10 minutes",
        ),
    ])
}

fn check_volume_policy(policy: &VolumePolicy) -> Verdict {
    let backup = policy.backup.as_ref();
    forbid([
        (
            backup.is_some_and(|it| repeats_within_a_minute(&it.to_schedule())),
            "volumes",
            "more than one backup in a minute",
        ),
        (backup.is_some_and(|it| it.hooks.timeout > WAIT_MAX), "volumes", "a backup hook timeout above 10 minutes"),
        (
            policy.standby.is_some_and(|it| it.interval < STANDBY_INTERVAL_MIN),
            "volumes",
            "a standby interval below 10 seconds",
        ),
    ])
}

fn repeats_within_a_minute(schedule: &Schedule) -> bool {
    let fields = Vec::from_iter(schedule.cron.split_whitespace());
    fields.len() > 5 && fields[0].parse::<u8>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_of_backups_and_standby_copies_is_limited() {
        let is_allowed = |schedule: &str, timeout: &str, interval: &str| {
            let mut backup = model::BackupPolicy::new("offsite");
            backup.set("schedule", schedule).unwrap();
            backup.set("timeout", timeout).unwrap();
            let mut standby = model::StandbyPolicy::default();
            standby.set("interval", interval).unwrap();

            let policy = VolumePolicy { backup: Some(backup), standby: Some(standby) };
            check(&ServiceSpec { volume_policies: [("data".into(), policy)].into(), ..ServiceSpec::default() }).is_ok()
        };

        assert!(is_allowed("* * * * *", "10m", "10s"));
        assert!(!is_allowed("* * * * * *", "10m", "10s"));
        assert!(!is_allowed("* * * * *", "11m", "10s"));
        assert!(!is_allowed("* * * * *", "10m", "9s"));
    }

    fn allows_scratch(volumes: &[(&str, Option<u64>)]) -> bool {
        let mut spec = ContainerSpec::default();
        spec.resources.limits.memory = Some(100);
        for &(name, size) in volumes {
            let source = MountSource::Scratch { name: name.into(), memory: true, size, subpath: None };
            spec.mounts.push(model::Mount { target: "/a".into(), read_only: false, source });
        }
        check_scratch_volumes(&ServiceSpec { container: spec, ..ServiceSpec::default() }).is_ok()
    }

    #[test]
    fn volumes_in_memory_must_fit_into_the_memory_limit() {
        assert!(allows_scratch(&[("a", Some(60)), ("a", Some(60)), ("b", Some(40))]));
        assert!(!allows_scratch(&[("a", Some(60)), ("b", Some(60))]));
        assert!(!allows_scratch(&[("a", None)]));
    }
}
