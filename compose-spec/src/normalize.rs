//! Normalizes a model: first adds fixed defaults, then the values that derive from the rest of the project.

use crate::budget::Budget;
use crate::canonical::volume;
use crate::env::Env;
use crate::error::Error;
use crate::groups::Mains;
use crate::node::{Map, Node, Span, Value};

/// Adds default values to the model of one set of files. Runs before paths are resolved.
pub fn apply_defaults(model: &mut Node, is_stack: bool) {
    // Swarm rejects a task whose bind source is missing.
    default_create_host_path(model, !is_stack);

    for service in model.values_mut("services") {
        let Some(service) = service.as_map_mut() else { continue };
        if let Some(build) = service.get_mut("build") {
            set_default(build, "context", Value::String(".".into()));
        }

        for secret in list(service, "secrets") {
            let source = secret.get("source").and_then(Node::as_str).unwrap_or_default().to_owned();
            set_default(secret, "target", Value::String(format!("/run/secrets/{source}")));
        }

        for port in list(service, "ports") {
            set_default(port, "protocol", Value::String("tcp".into()));
            set_default(port, "mode", Value::String("ingress".into()));
        }

        for gpu in list(service, "gpus") {
            default_device_count(gpu);
        }

        let reservations = service
            .get_mut("deploy")
            .and_then(|node| node.get_mut("resources"))
            .and_then(|node| node.get_mut("reservations"));
        for device in
            reservations.and_then(|node| node.get_mut("devices")).and_then(Node::as_list_mut).into_iter().flatten()
        {
            default_device_count(device);
        }
    }
}

/// Sets `create_host_path` in the `bind` options of each bind mount, unless it has a value.
pub fn default_create_host_path(model: &mut Node, create: bool) {
    let mounts = model.values_mut("services").flat_map(|service| service.items_mut("volumes"));
    let binds = mounts.filter(|mount| mount.get("type").and_then(Node::as_str) == Some("bind"));
    for options in binds.filter_map(|mount| mount.get_mut("bind")) {
        set_default(options, "create_host_path", Value::Bool(create));
    }
}

fn default_device_count(request: &mut Node) {
    if request.get("count").is_none() && request.get("device_ids").is_none() {
        set_default(request, "count", Value::String("all".into()));
    }
}

/// Sets `key` unless it is already present.
fn set_default(node: &mut Node, key: &str, value: Value) {
    let span = node.span;
    if let Some(map) = node.as_map_mut() {
        map.entry(key.to_owned()).or_insert_with(|| Node::new(value, span));
    }
}

fn list<'a>(map: &'a mut Map, key: &str) -> impl Iterator<Item = &'a mut Node> {
    map.get_mut(key).and_then(Node::as_list_mut).into_iter().flatten()
}

/// Adds the defaults that apply only if a key is absent. Must run before empty values are dropped, because `dockerfile:
/// ""`, `network_mode: ""` and `name: ""` suppress the default Dockerfile, network and name.
pub fn default_absent_keys(model: &mut Node, project: &str) {
    add_default_network(model);
    set_default_names(model, project);
    for build in model.values_mut("services").filter_map(|service| service.get_mut("build")) {
        if build.get("dockerfile_inline").is_none() {
            set_default(build, "dockerfile", Value::String("Dockerfile".into()));
        }
    }
}

/// Copies `scale` to `deploy.replicas`, as compose-go does. Call this after validation has checked that the two values
/// do not conflict.
pub fn copy_scale_to_replicas<'a>(services: impl Iterator<Item = &'a mut Node>) {
    for service in services {
        if let Some(scale) = service.get("scale").cloned()
            && let Some(deploy) = service.get_mut("deploy")
        {
            set_default(deploy, "replicas", scale.value);
        }
    }
}

/// Normalizes a typed model: adds implied dependencies and hook images, and fills in variables from the environment.
pub fn normalize(model: &mut Node, env: &Env, mains: &Mains, budget: &mut Budget) -> Result<(), Error> {
    for (name, service) in model.entries_mut("services") {
        if let Some(service) = service.as_map_mut() {
            self::service(service, env, mains.get(name).map(String::as_str), budget)?;
        }
    }
    Ok(())
}

fn add_default_network(model: &mut Node) {
    let mut uses_default = false;
    let mut at = Span::default();
    for service in model.values_mut("services") {
        let span = service.span;
        let Some(service) = service.as_map_mut() else { continue };
        if service.contains_key("provider") || service.contains_key("network_mode") {
            continue;
        }

        let named = service.get("networks").and_then(Node::as_map).filter(|networks| !networks.is_empty());
        match named {
            Some(networks) if !networks.contains_key("default") => {}
            Some(_) => uses_default = true,
            None => {
                let default = Map::from([("default".to_owned(), Node::new(Value::Null, span))]);
                service.insert("networks".into(), Node::new(Value::Map(default), span));
                uses_default = true;
            }
        }
        at = span;
    }

    if uses_default && let Some(top) = model.as_map_mut() {
        let networks = top.entry("networks".into()).or_insert_with(|| Node::map(at));
        set_default(networks, "default", Value::Null);
    }
}

fn service(service: &mut Map, env: &Env, main: Option<&str>, budget: &mut Budget) -> Result<(), Error> {
    if let Some(Node { value: Value::String(policy), .. }) = service.get_mut("pull_policy")
        && policy == "if_not_present"
    {
        *policy = "missing".into();
    }

    if let Some(build) = service.get_mut("build")
        && let Some(args) = build.get_mut("args")
    {
        fill_from_environment(args, env, budget)?;
        match &mut args.value {
            Value::Map(args) => args.retain(|_, value| !value.is_null()),
            Value::List(args) => args.retain(|arg| arg.as_str().is_some_and(|arg| arg.contains('='))),
            _ => {}
        }
        if matches!(&args.value, Value::Map(args) if args.is_empty())
            && let Some(build) = build.as_map_mut()
        {
            build.shift_remove("args");
        }
    }

    if let Some(environment) = service.get_mut("environment") {
        fill_from_environment(environment, env, budget)?;
    }

    for mount in list(service, "volumes") {
        if let Some(Node { value: Value::String(target), .. }) = mount.get_mut("target") {
            *target = if target.is_empty() { ".".into() } else { volume::clean(target) };
        }
    }

    add_implied_dependencies(service, main);
    let image = service.get("image").cloned();
    for hook in list(service, "pre_start") {
        if let Some(image) = &image {
            set_default(hook, "image", image.value.clone());
        }
    }
    Ok(())
}

/// Fills in the values of variables written in list form, such as `environment: [NAME]`. As in compose-go, variables in
/// mapping form are filled in later, from the top-level project's environment.
pub fn resolve_listed_variables(model: &mut Node, env: &Env, budget: &mut Budget) -> Result<(), Error> {
    for service in model.values_mut("services") {
        if let Some(environment) = service.get_mut("environment").filter(|node| node.as_list().is_some()) {
            fill_from_environment(environment, env, budget)?;
        }
    }
    Ok(())
}

/// Fills in each variable that has no value with its value in `env`. Also accepts the list form, which an untyped model
/// may contain.
fn fill_from_environment(variables: &mut Node, env: &Env, budget: &mut Budget) -> Result<(), Error> {
    for (name, node) in variables.as_map_mut().into_iter().flatten().filter(|(_, node)| node.is_null()) {
        if let Some(value) = env.get(name) {
            budget.charge_at(node.span, value.len())?;
            node.value = Value::String(value.clone());
        }
    }

    for item in variables.as_list_mut().into_iter().flatten() {
        if let Value::String(text) = &mut item.value
            && !text.contains('=')
            && let Some(value) = env.get(text)
        {
            budget.charge_at(item.span, value.len())?;
            *text = format!("{text}={value}");
        }
    }
    Ok(())
}

/// Adds the `depends_on` entries implied by `links`, shared namespaces and `volumes_from`.
/// A member of the group of `main` can use the network and the volumes of `main` before that starts.
fn add_implied_dependencies(service: &mut Map, main: Option<&str>) {
    let mut implied: Vec<(String, bool, Span)> = Vec::new();
    for link in list(service, "links") {
        let text = link.as_str().unwrap_or_default();
        let name = match text.split(':').collect::<Vec<_>>()[..] {
            [name, _] => name,
            _ => text,
        };
        implied.push((name.to_owned(), true, link.span));
    }

    for key in ["network_mode", "ipc", "pid", "uts", "cgroup"] {
        if let Some(node) = service.get(key).filter(|_| key != "network_mode" || main.is_none())
            && let Some(name) = node.as_str().and_then(|mode| mode.strip_prefix("service:"))
        {
            implied.push((name.to_owned(), true, node.span));
        }
    }

    for item in list(service, "volumes_from") {
        let text = item.as_str().unwrap_or_default();
        if !text.starts_with("container:") && text.split(':').next() != main {
            implied.push((text.split(':').next().unwrap_or_default().to_owned(), false, item.span));
        }
    }

    for (name, restart, span) in implied {
        let dependencies = service.entry("depends_on".into()).or_insert_with(|| Node::map(span));
        let mut dependency = crate::canonical::object(
            span,
            [("condition", Value::String("service_started".into())), ("required", Value::Bool(true))],
        );
        if restart {
            set_default(&mut dependency, "restart", Value::Bool(true));
        }
        if let Some(map) = dependencies.as_map_mut() {
            map.entry(name).or_insert(dependency);
        }
    }
}

/// Names each unnamed resource `<project>_<key>`, or just `<key>` if it is external.
fn set_default_names(model: &mut Node, project: &str) {
    for key in ["networks", "volumes", "configs", "secrets"] {
        let Some(resources) = model.get_mut(key).and_then(Node::as_map_mut) else { continue };
        for (name, resource) in resources {
            if resource.is_null() {
                resource.value = Value::Map(Map::new());
            }
            let external = resource.get("external").and_then(Node::scalar_text);
            let external = external.is_some_and(|word| matches!(&*word, "true" | "True" | "TRUE" | "t" | "T" | "1"));
            let full = if external { name.clone() } else { format!("{project}_{name}") };
            set_default(resource, "name", Value::String(full));
        }
    }
}
