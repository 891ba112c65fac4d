//! Config-only networks, which hold this node's subnets and options for other networks.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::ipam::CreateNetwork;
use model::{Assignments, DriverOptions, LocalNetwork, NetworkAssignment, NetworkId};

use super::resolved::ResolvedNetwork;
use crate::{Error, Result};

/// The node's config-only networks.
pub(super) type Configs = BTreeMap<NetworkId, LocalNetwork>;

fn find<'a>(configs: &'a Configs, name: &str, network: &str) -> Result<&'a LocalNetwork> {
    let found = configs.values().find(|config| config.name == name);
    found.ok_or_else(|| Error::NoConfigNetwork { network: network.into(), config: name.into() })
}

/// Fills in the request for a local network from the config-only network that it names.
pub(super) fn complete_request(request: &mut CreateNetwork, configs: &Configs) -> Result<()> {
    let Some(name) = &request.config_from else { return Ok(()) };
    if request.has_own_settings() {
        let reason = format!("its subnets and options come from configuration network {name}; set them there");
        return Err(Error::Network { name: request.name.clone(), reason });
    }

    let config = find(configs, name, &request.name)?;
    request.inherit(config);
    Ok(())
}

/// Returns a swarm network with this node's settings, or `None` if the managers supply them.
pub(super) fn configure(network: &NetworkAssignment, configs: &Configs) -> Result<Option<NetworkAssignment>> {
    let Some(name) = &network.config_from else { return Ok(None) };
    let config = find(configs, name, &network.name)?;

    let parsed = DriverOptions::parse(&network.driver, &config.options);
    parsed.and_then(|parsed| parsed.check_internal(network.internal)?.check_swarm()).map_err(|error| {
        Error::Network { name: network.name.clone(), reason: format!("configuration network {name}: {error}") }
    })?;

    let ResolvedNetwork { subnets, blocks, gateways, reserved, .. } = ResolvedNetwork::from(config);
    Ok(Some(NetworkAssignment {
        subnets,
        blocks,
        gateways,
        reserved: reserved.into_iter().collect(),
        options: config.options.clone(),
        ..network.clone()
    }))
}

/// Applies [`configure`] to all networks. One that fails has no subnet, so the node does not set it up.
pub(super) fn configure_all(mut assigned: Arc<Assignments>, configs: &Configs) -> Arc<Assignments> {
    let configured = Vec::from_iter(assigned.networks.values().filter_map(|it| configure(it, configs).ok().flatten()));
    for network in configured {
        Arc::make_mut(&mut assigned).networks.insert(network.id, network);
    }
    assigned
}
