//! Presents a node's local networks and the cluster's networks as one collection.

mod endpoints;
mod filter;
pub(crate) mod overlay;

use api::client::Connection;
use api::control::{ListServicesRequest, RemoveNetworkRequest};
use api::network::{
    CreateRequest, CreateResponse, InspectRequest, LabelFilter, ListRequest, Network, PruneRequest, RemoveRequest,
    ReplaceRequest,
};
use api::types::LocalNetwork;
use docker_types::filters::InvalidFilter;
use model::filter::PruneFilter;
use model::{DriverOptions, Timestamp};
use tonic::{Code, Response, Status};

pub use endpoints::{connect, disconnect};
pub use filter::{NetworkFilter, PREDEFINED};
pub use overlay::{OVERLAY, Warn, add_services, check_not_local, create_overlay, remove_overlay};

const GATEWAY_BRIDGE: &str = "docker_gwbridge";

/// The networks that Docker creates for a swarm. Setup scripts remove them to change their subnets, which must succeed
/// although Orca creates neither.
pub const DOCKER_SWARM_NETWORKS: [&str; 2] = ["ingress", GATEWAY_BRIDGE];

/// Explains why Orca lacks the [`DOCKER_SWARM_NETWORKS`].
pub const NO_SWARM_NETWORKS: &str = "Orca needs no network for the routing mesh or for outbound traffic";

/// Returns all networks. On a manager, this includes cluster networks that are not present on this node.
pub async fn list(client: &mut Connection, warn: Warn) -> Result<Vec<Network>, Status> {
    let mut networks = client.networks.list_networks(ListRequest {}).await?.into_inner().networks;
    let cluster_networks = overlay::list_or_warn(client, warn).await;
    networks.iter_mut().for_each(|network| add_manager_fields(network, &cluster_networks));
    let is_remote = |other: &Network| !networks.iter().any(|network| id(network) == id(other));
    let remote: Vec<Network> = cluster_networks.into_iter().filter(is_remote).collect();
    networks.extend(remote);
    Ok(networks)
}

/// Finds a network by name, ID or ID prefix, on this node or among the cluster's networks.
pub async fn find(client: &mut Connection, text: &str, warn: Warn) -> Result<Network, Status> {
    let found = client.networks.inspect_network(InspectRequest { network: text.to_owned() }).await;
    let is_exact_match = |network: &Network| id(network) == text || name(network) == text;
    let mut on_node = match found.map(Response::into_inner) {
        Ok(network) if network.stack.is_none() && is_exact_match(&network) => return Ok(network),
        // A prefix of several IDs on the node may still be the name of a cluster network.
        Err(status) if ![Code::NotFound, Code::InvalidArgument].contains(&status.code()) => return Err(status),
        found => found,
    };

    let mut others = overlay::list_or_warn(client, warn).await;
    if let Ok(network) = &mut on_node {
        add_manager_fields(network, &others);
        others.retain(|other| id(other) != id(network));
    }

    let all = || on_node.iter().chain(&others);
    if let Some(network) = all().find(|network| is_exact_match(network)) {
        return Ok(network.clone());
    }
    if on_node.as_ref().is_err_and(|status| status.code() == Code::InvalidArgument) {
        return on_node;
    }

    match all().filter(|network| !text.is_empty() && id(network).starts_with(text)).collect::<Vec<_>>()[..] {
        [] => on_node,
        [network] => Ok(network.clone()),
        ref several => {
            let count = several.len();
            let reason =
                format!("network id prefix {text:?} is ambiguous: it matches {count} networks; use a longer prefix");
            Err(Status::invalid_argument(reason))
        }
    }
}

/// Returns the network's name.
pub fn name(network: &Network) -> &str {
    network.network.as_ref().map_or("", |network| &network.name)
}

/// Returns the network's full ID.
pub fn id(network: &Network) -> &str {
    network.network.as_ref().map_or("", |network| &network.id)
}

/// Fills in the fields of a cluster network that only managers store, such as its labels and IP ranges.
fn add_manager_fields(network: &mut Network, cluster_networks: &[Network]) {
    let Some(from_manager) = cluster_networks.iter().find(|other| id(other) == id(network)) else { return };
    if let (Some(local), Some(from_manager)) = (&mut network.network, &from_manager.network) {
        (local.created_at, local.labels) = (from_manager.created_at, from_manager.labels.clone());
        local.ipam_options.clone_from(&from_manager.ipam_options);

        for pool in &mut local.pools {
            let Some(stored) = from_manager.pools.iter().find(|stored| stored.subnet == pool.subnet) else { continue };
            pool.range.clone_from(&stored.range);
            pool.auxiliary.clone_from(&stored.auxiliary);
        }
    }
    network.stack.clone_from(&from_manager.stack);
    network.ingress = from_manager.ingress;
}

/// Creates a cluster network if the driver is `overlay` or the scope is `swarm`, and otherwise a local network.
pub async fn create(client: &mut Connection, mut request: CreateRequest) -> Result<CreateResponse, Status> {
    let mut warnings = ignored_settings(&request);
    if request.is_for_swarm() {
        return Ok(CreateResponse { id: overlay::create(client, request).await?, warnings });
    }
    request.cluster_subnets = overlay::subnets(client).await;
    let reply = create_local(client, request).await?;
    warnings.extend(reply.warnings);
    Ok(CreateResponse { id: reply.id, warnings })
}

/// Creates a network on the node. The caller supplies the subnets of the cluster.
pub async fn create_local(client: &Connection, request: CreateRequest) -> Result<CreateResponse, Status> {
    Ok(client.networks.clone().create_network(request).await?.into_inner())
}

/// Returns a warning for each setting that is accepted, as in Docker, but has no effect.
fn ignored_settings(request: &CreateRequest) -> Vec<String> {
    if request.config_from.is_some() {
        let has_own = request.clone().parse().is_ok_and(|request| request.has_own_settings());
        return Vec::from_iter(has_own.then(|| "subnets and options have no effect with --config-from".to_owned()));
    }
    if request.ingress || request.name == GATEWAY_BRIDGE {
        return vec![format!("network {} has no effect on services: {NO_SWARM_NETWORKS}", request.name)];
    }

    let keys = DriverOptions::parse(&request.driver, &request.options).map(|options| options.ignored);
    // The driver that will read the options of a config-only network is unknown.
    let options =
        keys.into_iter().flatten().filter(|_| !request.config_only).map(|key| format!("option {key} has no effect"));
    let ipam = request.ipam_options.iter().map(|(key, value)| format!("IPAM option {key}={value} has no effect"));
    let ipv6 = request.subnets.iter().filter(|subnet| subnet.contains(':') && !request.ipv6);
    options.chain(ipam).chain(ipv6.map(|subnet| format!("subnet {subnet} has no effect without --ipv6"))).collect()
}

/// Removes a local or cluster network.
///
/// # Errors
/// Returns `FailedPrecondition` if a running container or a service uses the network.
pub async fn remove(client: &mut Connection, network: &Network) -> Result<(), Status> {
    if network.stack.is_some() {
        return remove_overlay(client, id(network)).await;
    }
    remove_local(client, id(network).into(), false).await
}

/// Removes a network of the node. With `force`, stopped containers do not keep it.
pub async fn remove_local(client: &Connection, network: String, force: bool) -> Result<(), Status> {
    client.networks.clone().remove_network(RemoveRequest { network, force }).await.map(drop)
}

/// Removes unused local and cluster networks, and returns their sorted names.
pub async fn prune(client: &mut Connection, mut request: PruneRequest, warn: Warn) -> Result<Vec<String>, Status> {
    request.keep = used_by_projects(client).await?;
    let mut names = client.networks.prune_networks(request.clone()).await?.into_inner().names;
    let standalone = overlay::list_or_warn(client, warn)
        .await
        .into_iter()
        .filter(|network| network.stack.as_deref() == Some("") && !network.ingress);

    // A project on any node may need its overlay network for the next run of a job, so only `down` removes it.
    let matches_filter = |network: &LocalNetwork| {
        request.matches(&network.name, Timestamp(network.created_at), &network.labels)
            && !network.labels.contains_key(model::compose_label::PROJECT)
    };

    for LocalNetwork { id, name, .. } in standalone.filter_map(|network| network.network).filter(matches_filter) {
        match client.control.remove_network(RemoveNetworkRequest { network: id, wait: false }).await {
            Ok(_) => names.push(name),
            // The network is in use, or another client has already removed it.
            Err(status) if [Code::FailedPrecondition, Code::NotFound].contains(&status.code()) => {}
            Err(status) => return Err(status),
        }
    }

    names.sort();
    Ok(names)
}

/// Returns the names of the networks that the services of the node's projects use. They look unused between the runs of
/// a job, and while containers wait, are replaced or are retried.
async fn used_by_projects(client: &Connection) -> Result<Vec<String>, Status> {
    let services = client.for_projects().control.services(ListServicesRequest::default()).await?;
    let wanted = services.iter().filter(|service| service.spec.belongs_to_node() && service.has_containers());
    let attachments = wanted.flat_map(|service| service.spec.network.attachments());
    Ok(attachments.map(|attachment| attachment.network.clone()).collect())
}

/// Builds a prune request from filters in the syntax of [`PruneFilter::parse`].
pub fn prune_request(filters: &[String]) -> Result<PruneRequest, InvalidFilter> {
    let label_filter = |label: &str, negate| {
        let (key, value) = label.split_once('=').map_or((label, None), |(key, value)| (key, Some(value)));
        LabelFilter { key: key.to_owned(), value: value.map(str::to_owned), negate }
    };
    let mut request = PruneRequest::default();
    for text in filters {
        match PruneFilter::parse(text)
            .map_err(|error| InvalidFilter { filter: text.clone(), reason: error.to_string() })?
        {
            PruneFilter::Until(time) => request.until = Some(time.0),
            PruneFilter::Label(label) => request.labels.push(label_filter(&label, false)),
            PruneFilter::NotLabel(label) => request.labels.push(label_filter(&label, true)),
        }
    }
    Ok(request)
}

/// Creates local networks in place of those with the same names, and returns the warnings.
pub async fn replace(client: &Connection, request: ReplaceRequest) -> Result<Vec<String>, Status> {
    Ok(client.networks.clone().replace_networks(request).await?.into_inner().warnings)
}
