//! The `Config` section of `container inspect`: the user's settings merged with the image config.

use std::collections::BTreeMap;
use std::time::Duration;

use api::node::{Container, Image};
use model::{ContainerSpec, Mount, MountSource};
use serde_json::{Map, Value as Json};

use crate::convert::fields::{health_config, non_empty};
use crate::convert::mount::needs_long_syntax;
use crate::convert::summary;
use crate::types::{ContainerConfig, Empty, HealthConfig, Inheritable};

pub fn container_config(container: &Container, spec: &ContainerSpec, image: &Image) -> ContainerConfig {
    let document: Json = serde_json::from_str(&image.config_json).unwrap_or_default();
    let image_config = document.get("config").cloned().unwrap_or_default();
    let text = |from_spec: &Option<String>, key: &str| {
        from_spec.clone().or_else(|| Some(image_config.get(key)?.as_str()?.to_owned())).unwrap_or_default()
    };
    let attach = container.attach_config.clone().unwrap_or_default();

    ContainerConfig {
        hostname: spec.hostname.clone().unwrap_or_else(|| container.id.chars().take(12).collect()),
        domainname: spec.domainname.clone().unwrap_or_default(),
        user: text(&spec.user, "User"),
        attach_stdin: attach.stdin,
        attach_stdout: attach.stdout,
        attach_stderr: attach.stderr,
        exposed_ports: exposed(container, &image_config),
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        stdin_once: attach.stdin_once.unwrap_or(attach.stdin && spec.open_stdin),
        env: non_empty(environment(spec, &image_config)),
        cmd: match (&spec.command, &spec.entrypoint) {
            (None, None) => inherited(&image_config, "Cmd"),
            (command, _) => command.clone().and_then(non_empty).map(Inheritable::Own),
        },
        healthcheck: match &spec.healthcheck {
            Some(check) => Some(Inheritable::Own(merged_health_config(check, &image_config["Healthcheck"]))),
            None => inherited(&image_config, "Healthcheck"),
        },
        image: spec.image.clone(),
        volumes: non_empty(volumes(spec, &image_config)),
        working_dir: text(&spec.working_dir, "WorkingDir"),
        entrypoint: match &spec.entrypoint {
            Some(entrypoint) => non_empty(entrypoint.clone()).map(Inheritable::Own),
            None => inherited(&image_config, "Entrypoint"),
        },
        network_disabled: false,
        mac_address: String::new(),
        on_build: image_config.get("OnBuild").cloned().unwrap_or_default(),
        labels: container.labels.clone(),
        stop_signal: text(&spec.stop_signal, "StopSignal"),
        stop_timeout: spec.stop_grace_period.map(stop_timeout),
    }
}

/// Returns the user's health check, with the image's value for each setting that the user has left out.
fn merged_health_config(check: &model::Healthcheck, image: &Json) -> HealthConfig {
    let own = health_config(check);
    let number = |own: Option<u64>, key: &str| own.filter(|number| *number > 0).or_else(|| image[key].as_u64());
    HealthConfig {
        test: non_empty(own.test).or_else(|| serde_json::from_value(image["Test"].clone()).ok()).unwrap_or_default(),
        interval: number(own.interval, "Interval"),
        timeout: number(own.timeout, "Timeout"),
        start_period: number(own.start_period, "StartPeriod"),
        start_interval: number(own.start_interval, "StartInterval"),
        retries: number(own.retries.map(u64::from), "Retries").and_then(|count| count.try_into().ok()),
    }
}

fn inherited<T>(image_config: &Json, key: &str) -> Option<Inheritable<T>> {
    image_config.get(key).filter(|value| !value.is_null()).cloned().map(Inheritable::Inherited)
}

/// Returns the stop timeout in seconds. Returns -1 for an infinite timeout, which the API encodes as `u64::MAX`
/// nanoseconds.
fn stop_timeout(grace: Duration) -> i64 {
    if grace >= Duration::from_nanos(u64::MAX) { -1 } else { grace.as_secs().cast_signed() }
}

fn exposed(container: &Container, image_config: &Json) -> BTreeMap<String, Empty> {
    let from_spec = container.ports.iter().map(super::network::port_key);
    let from_image =
        image_config.get("ExposedPorts").and_then(Json::as_object).into_iter().flat_map(Map::keys).cloned();
    from_spec.chain(from_image).chain(summary::exposed(container)).map(|port| (port, Empty {})).collect()
}

/// Returns the image's volumes and the user's anonymous volumes.
fn volumes(spec: &ContainerSpec, image_config: &Json) -> Map<String, Json> {
    let is_anonymous = |mount: &&Mount| matches!(mount.source, MountSource::Volume { name: None, .. });
    let from_spec = spec.mounts.iter().filter(is_anonymous).filter(|mount| !needs_long_syntax(mount));
    let mut volumes = image_config.get("Volumes").and_then(Json::as_object).cloned().unwrap_or_default();
    volumes.extend(from_spec.map(|mount| (mount.target.clone(), Json::Object(Map::new()))));
    volumes
}

/// Returns the environment: the user's variables, then the bare names of unset variables, then the image's variables
/// that the user did not override.
fn environment(spec: &ContainerSpec, image_config: &Json) -> Vec<String> {
    let unset = spec.unset_env.iter().filter(|key| !spec.env.contains_key(*key)).cloned();
    let from_spec = spec.env.iter().map(|(key, value)| format!("{key}={value}")).chain(unset);
    let from_image = image_config.get("Env").and_then(Json::as_array).into_iter().flatten().filter_map(Json::as_str);
    let is_overridden = |key: &str| spec.env.contains_key(key) || spec.unset_env.iter().any(|unset| unset == key);
    let from_image = from_image.filter(|line| !is_overridden(line.split('=').next().unwrap_or(line)));
    from_spec.chain(from_image.map(str::to_owned)).collect()
}
