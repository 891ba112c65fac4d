//! The `Config` section of `container inspect`: the user's settings merged with the image config.

use std::time::Duration;

use api::node::{Container, Image};
use model::{ContainerSpec, HealthTest, Healthcheck, Mount, MountSource};
use serde_json::{Map, Value as Json, json};

use super::host_config::needs_long_syntax;
use crate::output::human;

/// Builds the `Config` object, with fields in Docker's order.
pub fn describe(container: &Container, spec: &ContainerSpec, image: &Image) -> Json {
    let document: Json = serde_json::from_str(&image.config_json).unwrap_or_default();
    let image_config = document.get("config").cloned().unwrap_or_default();
    let text = |from_spec: &Option<String>, key: &str| {
        from_spec.clone().or_else(|| Some(image_config.get(key)?.as_str()?.to_owned())).unwrap_or_default()
    };
    let mut object = Map::new();
    let mut set = |name: &str, value: Json| {
        object.insert(name.to_owned(), value);
    };
    set("Hostname", json!(spec.hostname.clone().unwrap_or_else(|| container.id.chars().take(12).collect())));
    set("Domainname", json!(spec.domainname.clone().unwrap_or_default()));
    set("User", json!(text(&spec.user, "User")));
    let attach = container.attach_config.clone().unwrap_or_default();
    set("AttachStdin", json!(attach.stdin));
    set("AttachStdout", json!(attach.stdout));
    set("AttachStderr", json!(attach.stderr));
    let exposed = exposed(container, &image_config);
    if !exposed.is_empty() {
        set("ExposedPorts", Json::Object(exposed));
    }
    set("Tty", json!(spec.tty));
    set("OpenStdin", json!(spec.open_stdin));
    set("StdinOnce", json!(attach.stdin && spec.open_stdin));
    set("Env", json!(environment(spec, &image_config)));
    set("Cmd", command(spec, &image_config));
    match &spec.healthcheck {
        Some(check) => set("Healthcheck", healthcheck(check)),
        None => {
            if let Some(check) = image_config.get("Healthcheck").filter(|check| !check.is_null()) {
                set("Healthcheck", check.clone());
            }
        }
    }
    set("Image", json!(spec.image));
    set("Volumes", volumes(spec, &image_config));
    set("WorkingDir", json!(text(&spec.working_dir, "WorkingDir")));
    set("Entrypoint", entrypoint(spec, &image_config));
    set("OnBuild", image_config.get("OnBuild").cloned().unwrap_or_default());
    set("Labels", json!(container.labels.iter().collect::<std::collections::BTreeMap<_, _>>()));
    let signal = text(&spec.stop_signal, "StopSignal");
    if !signal.is_empty() {
        set("StopSignal", json!(signal));
    }
    if let Some(grace) = spec.stop_grace_period {
        // An infinite timeout is shown as -1, as the user specified it. The API encodes it as `u64::MAX` nanoseconds.
        let infinite = grace >= Duration::from_nanos(u64::MAX);
        set("StopTimeout", if infinite { json!(-1) } else { json!(grace.as_secs()) });
    }
    Json::Object(object)
}

fn exposed(container: &Container, image_config: &Json) -> Map<String, Json> {
    let from_spec = container.ports.iter().map(|port| format!("{}/{}", port.target, human::protocol(port)));
    let from_image =
        image_config.get("ExposedPorts").and_then(Json::as_object).into_iter().flat_map(Map::keys).cloned();
    let all: std::collections::BTreeSet<String> =
        from_spec.chain(from_image).chain(human::exposed(container)).collect();
    all.into_iter().map(|port| (port, json!({}))).collect()
}

/// Returns the image's volumes and the user's anonymous volumes, or null if there are none.
fn volumes(spec: &ContainerSpec, image_config: &Json) -> Json {
    let is_anonymous = |mount: &&Mount| matches!(mount.source, MountSource::Volume { name: None, .. });
    let from_spec = spec.mounts.iter().filter(is_anonymous).filter(|mount| !needs_long_syntax(mount));
    let mut volumes = image_config.get("Volumes").and_then(Json::as_object).cloned().unwrap_or_default();
    volumes.extend(from_spec.map(|mount| (mount.target.clone(), json!({}))));
    if volumes.is_empty() { Json::Null } else { Json::Object(volumes) }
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

fn command(spec: &ContainerSpec, image_config: &Json) -> Json {
    match (&spec.command, &spec.entrypoint) {
        (Some(command), _) if !command.is_empty() => json!(command),
        (None, None) => image_config.get("Cmd").cloned().unwrap_or_default(),
        _ => Json::Null,
    }
}

fn entrypoint(spec: &ContainerSpec, image_config: &Json) -> Json {
    match &spec.entrypoint {
        Some(entrypoint) if entrypoint.is_empty() => Json::Null,
        Some(entrypoint) => json!(entrypoint),
        None => image_config.get("Entrypoint").cloned().unwrap_or_default(),
    }
}

fn healthcheck(check: &Healthcheck) -> Json {
    let mut object = Map::new();
    let test = check.test.as_ref().map(|test| match test {
        HealthTest::Disabled => json!(["NONE"]),
        HealthTest::Exec(args) => json!(["CMD"].into_iter().chain(args.iter().map(String::as_str)).collect::<Vec<_>>()),
        HealthTest::Shell(text) => json!(["CMD-SHELL", text]),
    });
    let mut set = |name: &str, value: Option<Json>| {
        if let Some(value) = value {
            object.insert(name.to_owned(), value);
        }
    };
    let nanos = |time: Option<std::time::Duration>| time.map(|time| json!(u64::try_from(time.as_nanos()).unwrap_or(0)));
    set("Test", test);
    set("Interval", nanos(check.interval));
    set("Timeout", nanos(check.timeout));
    set("StartPeriod", nanos(check.start_period));
    set("StartInterval", nanos(check.start_interval));
    set("Retries", check.retries.map(|retries| json!(retries)));
    Json::Object(object)
}
