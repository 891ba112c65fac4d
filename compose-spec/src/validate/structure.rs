//! Validates individual services and resources before anything is resolved. These rules also apply to disabled
//! services.

use std::net::IpAddr;

use crate::content::{BASE64_ATTRIBUTE, is_withheld};
use crate::error::{Error, Errors};
use crate::node::{Map, Node};

/// Validates each service and resource of a canonical model.
///
/// # Errors
/// Returns all errors found.
pub fn check_structure(model: &Node) -> Result<(), Errors> {
    let mut errors = Vec::new();
    for (name, volume) in model.entries("volumes") {
        check_external(&format!("volumes.{name}"), volume, &mut errors);
    }

    for (name, config) in model.entries("configs") {
        check_single_source(&format!("configs.{name}"), config, &["file", "environment", "content"], &mut errors);
    }

    for (name, secret) in model.entries("secrets").filter(|(_, secret)| !is_withheld(secret)) {
        check_single_source(&format!("secrets.{name}"), secret, &["file", "environment"], &mut errors);
    }

    for (name, service) in model.entries("services") {
        self::check_service(&format!("services.{name}"), service, &mut errors);
    }
    Errors(errors).into_result()
}

fn check_external(path: &str, resource: &Node, errors: &mut Vec<Error>) {
    if resource.get("external").and_then(Node::as_bool) != Some(true) {
        return;
    }

    for (key, node) in resource.as_map().into_iter().flat_map(Map::iter) {
        if !matches!(key.as_str(), "name" | "external") && !key.starts_with("x-") {
            errors.push(Error::invalid(
                node.key_span,
                path,
                format!("conflicting parameters \"external\" and {key:?} specified"),
            ));
        }
    }
}

fn check_single_source(path: &str, resource: &Node, keys: &[&str], errors: &mut Vec<Error>) {
    let set: Vec<&str> =
        keys.iter().copied().chain([BASE64_ATTRIBUTE]).filter(|key| resource.get(key).is_some()).collect();
    if set.len() > 1 {
        let named = if set.contains(&BASE64_ATTRIBUTE) { set.as_slice() } else { keys };
        errors.push(Error::invalid(
            resource.key_span,
            path,
            format!("{} attributes are mutually exclusive", named.join("|")),
        ));
    }
    if set.is_empty() && resource.get("driver").is_none() && resource.get("external").is_none() {
        errors.push(Error::invalid(resource.key_span, path, format!("one of {} must be set", keys.join("|"))));
    }
}

fn check_service(path: &str, service: &Node, errors: &mut Vec<Error>) {
    for (index, port) in list(service, &["ports"]).iter().enumerate() {
        if let Some(ip) = port.get("host_ip") {
            let text = ip.as_str().unwrap_or_default();
            if text.parse::<IpAddr>().is_err() {
                errors.push(Error::invalid(
                    ip.span,
                    format!("{path}.ports[{index}].host_ip"),
                    format!("invalid ip address: {text}"),
                ));
            }
        }
    }

    for key in ["secrets", "configs"] {
        for (index, item) in list(service, &[key]).iter().enumerate().filter(|(_, item)| item.get("source").is_none()) {
            errors.push(Error::invalid(item.span, format!("{path}.{key}[{index}]"), "source is missing"));
        }
    }

    for (index, mount) in list(service, &["volumes"]).iter().enumerate() {
        self::check_mount(&format!("{path}.volumes[{index}]"), mount, errors);
    }

    for (index, watch) in list(service, &["develop", "watch"]).iter().enumerate() {
        if let Some(watched) = watch.get("path").filter(|node| node.as_str() == Some("")) {
            errors.push(Error::invalid(
                watched.span,
                format!("{path}.develop.watch[{index}].path"),
                "value can't be blank",
            ));
        }
    }

    for keys in [&["gpus"][..], &["deploy", "resources", "reservations", "devices"]] {
        for (index, request) in list(service, keys).iter().enumerate() {
            if request.get("count").is_some() && request.get("device_ids").is_some() {
                let key_path = format!("{path}.{}[{index}]", keys.join("."));
                errors.push(Error::invalid(
                    request.span,
                    key_path,
                    "\"count\" and \"device_ids\" attributes are exclusive",
                ));
            }
        }
    }
}

fn check_mount(path: &str, mount: &Node, errors: &mut Vec<Error>) {
    if mount.get("type").and_then(Node::as_str) == Some("bind") && mount.get("source").is_none() {
        let reason = "invalid mount config for type \"bind\": field Source must not be empty";
        errors.push(Error::invalid(mount.span, path, reason));
    }
    if let Some(mode) = mount.get_path(&["tmpfs", "mode"]).filter(|mode| mode.as_str().is_some()) {
        errors.push(Error::wrong_type(mode, format!("{path}.tmpfs.mode"), "an integer such as 0o1777"));
    }
}

fn list<'a>(service: &'a Node, keys: &[&str]) -> &'a [Node] {
    service.get_path(keys).and_then(Node::as_list).unwrap_or_default()
}
