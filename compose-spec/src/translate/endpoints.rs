//! Translates `x-orca-endpoints`.

use model::{ENDPOINTS_ATTRIBUTE, NamedEndpoint, ServiceSpec};

use super::diagnostics::Diagnostics;
use super::fields::{Fields, single_value};
use crate::error::Error;
use crate::node::Node;

const SCALAR_KEYS: [&str; 5] = ["headless", "include_unready", "affinity", "slot", "external"];

/// Sets the endpoints of `spec`, whose networks and endpoint mode must already be translated.
pub fn apply(fields: &Fields, spec: &mut ServiceSpec, diagnostics: &mut Diagnostics) {
    let Some(node) = fields.take(ENDPOINTS_ATTRIBUTE) else { return };
    let Some(items) = node.as_list() else {
        return fields.invalid(ENDPOINTS_ATTRIBUTE, "expected a list", diagnostics);
    };

    for (index, item) in items.iter().enumerate() {
        match endpoint(item, &format!("{}[{index}]", fields.path(ENDPOINTS_ATTRIBUTE))) {
            Ok(endpoint) => spec.endpoints.push(endpoint),
            Err(error) => diagnostics.push(error),
        }
    }

    if let Err(reason) = spec.validate_endpoints() {
        fields.invalid(ENDPOINTS_ATTRIBUTE, reason, diagnostics);
    }
}

fn endpoint(item: &Node, path: &str) -> Result<NamedEndpoint, Error> {
    check_keys(item, &[["names", "ports"].as_slice(), SCALAR_KEYS.as_slice()].concat(), path)?;

    let mut endpoint = NamedEndpoint::default();
    let mut set = |key: &str, node: &Node, value: String| {
        endpoint.set(key, &value).map_err(|reason| Error::invalid(node.span, path, reason))
    };

    for node in values(item, "names") {
        set("name", node, single_value(node, path)?)?;
    }
    for node in values(item, "ports") {
        set("port", node, short_port(node, &format!("{path}.ports"))?)?;
    }
    for key in SCALAR_KEYS {
        let Some(node) = item.get(key) else { continue };
        set(key, node, single_value(node, path)?)?;
    }

    endpoint.validate().map_err(|reason| Error::invalid(item.span, path, reason))?;
    Ok(endpoint)
}

/// Returns the items of a list, or a single value as one item.
fn values<'a>(item: &'a Node, key: &str) -> &'a [Node] {
    item.get(key).map(|node| node.as_list().unwrap_or(std::slice::from_ref(node))).unwrap_or_default()
}

/// Returns a port in its short syntax.
fn short_port(node: &Node, path: &str) -> Result<String, Error> {
    if node.as_map().is_none() {
        return single_value(node, path);
    }

    check_keys(node, &["name", "port", "target", "protocol"], path)?;
    let text = |key: &str| node.get(key).map(|value| single_value(value, path)).transpose();

    let name = text("name")?.map(|name| format!("{name}=")).unwrap_or_default();
    let port = text("port")?.ok_or_else(|| Error::invalid(node.span, path, "the key `port` is missing"))?;
    let target = text("target")?.unwrap_or_else(|| port.clone());
    Ok(format!("{name}{port}:{target}/{}", text("protocol")?.unwrap_or_default()))
}

fn check_keys(node: &Node, keys: &[&str], path: &str) -> Result<(), Error> {
    let known = keys.join(", ");
    let Some(map) = node.as_map() else {
        return Err(Error::invalid(node.span, path, format!("expected a mapping with the keys {known}")));
    };

    match map.iter().find(|(key, _)| !key.starts_with("x-") && !keys.contains(&key.as_str())) {
        Some((key, value)) => {
            Err(Error::invalid(value.key_span, format!("{path}.{key}"), format!("unknown key: the keys are {known}")))
        }
        None => Ok(()),
    }
}
