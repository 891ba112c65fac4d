//! Builds the image configuration for `commit` from a container. Pure.

use model::{HealthTest, MountSource, Protocol};
use oci::manifest::{Healthcheck, RunConfig, Unit};

use crate::record::ContainerRecord;

/// Returns the image configuration for a commit of `record`: the original image's configuration, overridden by the
/// container's spec.
pub fn commit_run_config(record: &ContainerRecord, image: &RunConfig) -> RunConfig {
    let spec = &record.spec;
    let mut config = RunConfig { on_build: Vec::new(), labels: record.labels.clone(), ..image.clone() };
    config.env.retain(|entry| !spec.unset_env.iter().any(|unset| entry.split('=').next() == Some(unset.as_str())));
    for (key, value) in &spec.env {
        config.set_env(key, value);
    }

    if let Some(entrypoint) = &spec.entrypoint {
        config.entrypoint = Some(entrypoint.clone()).filter(|args| !args.is_empty());
        // As in Docker, overriding the entrypoint clears the image's command.
        config.cmd = None;
    }

    if let Some(command) = &spec.command {
        config.cmd = Some(command.clone()).filter(|args| !args.is_empty());
    }

    for (given, field) in [(&spec.user, &mut config.user), (&spec.working_dir, &mut config.working_dir)] {
        if let Some(given) = given {
            field.clone_from(given);
        }
    }

    if spec.stop_signal.is_some() {
        config.stop_signal.clone_from(&spec.stop_signal);
    }

    config.exposed_ports.extend(spec.exposed.iter().map(|port| (port.clone(), Unit {})));
    for port in &record.ports {
        let protocol = match port.protocol {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::Sctp => "sctp",
        };
        config.exposed_ports.insert(format!("{}/{protocol}", port.target), Unit {});
    }

    let anonymous = |source: &MountSource| matches!(source, MountSource::Volume { name: None, .. });
    for mount in spec.mounts.iter().filter(|mount| anonymous(&mount.source)) {
        config.volumes.insert(mount.target.clone(), Unit {});
    }

    if let Some(check) = &spec.healthcheck {
        config.healthcheck = Some(healthcheck(check, config.healthcheck.take().unwrap_or_default()));
    }
    config
}

/// Merges the non-empty settings of `given` into `config`. Source: `merge` in moby's daemon/commit.go.
pub fn override_run_config(config: &mut RunConfig, given: RunConfig) {
    for (key, value) in given.env.iter().filter_map(|entry| entry.split_once('=')) {
        config.set_env(key, value);
    }

    let is_set = |args: &Option<Vec<String>>| args.as_ref().is_some_and(|args| !args.is_empty());
    if is_set(&given.entrypoint) || is_set(&given.cmd) {
        config.cmd = given.cmd;
    }

    for (given, field) in [(given.user, &mut config.user), (given.working_dir, &mut config.working_dir)] {
        if !given.is_empty() {
            *field = given;
        }
    }

    config.entrypoint = given.entrypoint.or(config.entrypoint.take());
    config.healthcheck = given.healthcheck.or(config.healthcheck.take());
    config.stop_signal = given.stop_signal.or(config.stop_signal.take());
    config.exposed_ports.extend(given.exposed_ports);
    config.volumes.extend(given.volumes);
    config.labels.extend(given.labels);
    config.on_build.extend(given.on_build);
}

fn healthcheck(check: &model::Healthcheck, image: Healthcheck) -> Healthcheck {
    let nanos = |duration: Option<std::time::Duration>, other: i64| {
        duration.map_or(other, |duration| i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
    };
    let test = match &check.test {
        None => image.test,
        Some(HealthTest::Disabled) => vec!["NONE".into()],
        Some(HealthTest::Exec(args)) => std::iter::once("CMD".into()).chain(args.iter().cloned()).collect(),
        Some(HealthTest::Shell(command)) => vec!["CMD-SHELL".into(), command.clone()],
    };

    Healthcheck {
        test,
        interval: nanos(check.interval, image.interval),
        timeout: nanos(check.timeout, image.timeout),
        start_period: nanos(check.start_period, image.start_period),
        start_interval: nanos(check.start_interval, image.start_interval),
        retries: check.retries.map_or(image.retries, i64::from),
    }
}
