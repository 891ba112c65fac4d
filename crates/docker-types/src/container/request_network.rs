//! Converts the networks and ports of a new container. Pure.

use model::{AttachmentSpec, NetworkMode, PortSpec};

use super::ContainerCreate;
use crate::parse::fields::{endpoint, optional};
use crate::parse::value_error::{ValueError, invalid};
use crate::parse::values::{self, parse_links};
use crate::types::PortMap;

/// Resolves the names that stand for the default network.
pub fn name(network: &str) -> &str {
    if matches!(network, "" | "default") { "bridge" } else { network }
}

/// Combines `NetworkMode` and the endpoints. As in Docker, a network that is only named by `NetworkMode` is joined only
/// if there are no endpoints.
pub fn mode(body: &ContainerCreate, warnings: &mut Vec<String>) -> Result<NetworkMode, ValueError> {
    if body.network_disabled {
        return Ok(NetworkMode::None);
    }

    let primary = name(&body.host_config.network_mode);
    let bare = AttachmentSpec { network: primary.into(), ..AttachmentSpec::default() };
    let endpoints = body.networking_config.endpoints_config.0.iter();
    let specs = endpoints.map(|(network, settings)| endpoint(name(network), settings.clone(), warnings));
    let mut specs = specs.collect::<Result<Vec<_>, _>>()?;
    if specs.is_empty() {
        specs.push(bare.clone());
    }

    specs.sort_by_key(|spec| spec.network != primary);
    if let Some(first) = specs.first_mut() {
        first.mac_address = first.mac_address.or(optional("MAC address", &body.mac_address)?);
        for link in body.host_config.links.iter().flatten() {
            first.links.extend(parse_links(std::slice::from_ref(link)).map_err(invalid("Links"))?);
        }
    }

    let mode = match (primary, primary.strip_prefix("container:")) {
        ("none", _) => NetworkMode::None,
        ("host", _) => NetworkMode::Host,
        (_, Some("")) => return Err("invalid network mode: expected container:<name|id>".into()),
        (_, Some(other)) => NetworkMode::Container(other.into()),
        _ => {
            specs.sort_by_key(|spec| std::cmp::Reverse(spec.gateway_priority));
            return Ok(NetworkMode::Networks(specs));
        }
    };
    if specs.iter().any(|spec| spec.network != primary) {
        return Err(format!("conflicting options: network mode {primary} cannot be combined with networks").into());
    }
    if specs != [bare] {
        warnings.push(format!("Addresses, aliases and links are discarded when using network mode {primary}"));
    }
    Ok(mode)
}

/// Converts `PortBindings`. As in Docker, a port with an empty list of bindings is published on any free port.
pub fn published(bindings: &PortMap) -> Result<Vec<PortSpec>, ValueError> {
    let mut ports = Vec::new();
    let any = vec![Default::default()];
    for (port, bindings) in &bindings.0 {
        for binding in bindings.as_ref().filter(|bindings| !bindings.is_empty()).unwrap_or(&any) {
            // Docker ignores a protocol after the host port.
            let host_port = binding.host_port.split('/').next().unwrap_or_default();
            let text = format!("[{}]:{host_port}:{port}", binding.host_ip);
            ports.extend(values::ports(&text).map_err(invalid("port specification"))?);
            model::check_port_count(ports.len()).map_err(invalid("PortBindings"))?;
        }
    }
    Ok(ports)
}
