//! Queries, creates and removes cluster networks through the managers.

use std::collections::BTreeMap;
use std::time::Duration;

use api::client::Connection;
use api::control::{CreateNetworkRequest, ListServicesRequest, ListTasksRequest, RemoveNetworkRequest};
use api::network::{CreateRequest, InspectRequest, ListRequest, Network};
use api::types::{AddressRange, EndpointNetwork, LocalNetwork, ServiceEndpoint};
use model::{Backend, IpSubnet, NetworkSpec, Service, Task};
use tonic::{Code, Status};

use crate::users::is_admin;

type Result<T, E = Status> = std::result::Result<T, E>;

/// Reports that the cluster's networks cannot be listed. The operation continues with those that the node knows.
pub type Warn = fn(&Status);

/// Name of the driver for networks that span the nodes of a cluster.
pub const OVERLAY: &str = "overlay";

/// The number of attempts, and the interval between them, when polling for a change on this node. The total equals
/// the time for which an agent can be disconnected before that is detected.
const POLL: (u32, Duration) = (100, Duration::from_millis(50));

/// Returns the cluster's networks in the node API's format, or an empty list if this node is not a manager. A failure
/// only causes a warning, so that local networks can still be listed.
pub async fn list_or_warn(client: &mut Connection, warn: Warn) -> Vec<Network> {
    list(client).await.unwrap_or_else(|error| {
        warn(&error);
        Vec::new()
    })
}

/// How long creating a local network waits for the cluster's networks. It must also work without a leader.
const SUBNETS_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the names of the cluster's networks by subnet, as far as the managers can be asked.
pub async fn subnets(client: &mut Connection) -> BTreeMap<String, String> {
    let listed = tokio::time::timeout(SUBNETS_TIMEOUT, list(client)).await.ok().and_then(Result::ok);
    let networks = listed.into_iter().flatten().filter_map(|network| network.network);
    networks.flat_map(|it| it.pools.into_iter().map(move |pool| (pool.subnet, it.name.clone()))).collect()
}

async fn list(client: &mut Connection) -> Result<Vec<Network>> {
    let networks = match client.control.networks().await {
        Ok(networks) => networks,
        Err(status) if status.code() == Code::FailedPrecondition => return Ok(Vec::new()),
        Err(status) => return Err(status),
    };
    // Skip the managers' `bridge` network, because each node has a local one.
    Ok(networks.into_iter().filter(|network| network.spec.name != "bridge").map(to_node_network).collect())
}

fn to_node_network(network: model::Network) -> Network {
    let model::Network { id, meta, spec, subnets, leases: _, claims: _ } = network;
    let pool = |subnet: &IpSubnet| AddressRange {
        subnet: subnet.to_string(),
        range: spec.ipam.ranges.iter().find(|range| subnet.contains(range.network())).map(ToString::to_string),
        // Empty if the user specified no gateway. In that case, each node uses a different gateway address.
        gateway: spec
            .ipam
            .gateways
            .iter()
            .find(|gateway| subnet.contains(**gateway))
            .map(ToString::to_string)
            .unwrap_or_default(),
        has_implied_gateway: false,
        auxiliary: spec
            .ipam
            .auxiliary
            .iter()
            .filter(|(_, address)| subnet.contains(**address))
            .map(|(name, address)| (name.clone(), address.to_string()))
            .collect(),
    };

    let pools = subnets.iter().map(pool).collect();
    let driver = if spec.driver.is_empty() { "bridge".to_owned() } else { spec.driver.clone() };
    let network = LocalNetwork {
        id: id.to_string(),
        name: spec.name,
        created_at: meta.created_at.0,
        labels: spec.labels,
        options: spec.options,
        internal: spec.internal,
        attachable: spec.attachable,
        pools,
        driver: spec.driver,
        ipam_options: spec.ipam.options,
        config_from: spec.config_from,
    };
    Network {
        network: Some(network),
        driver,
        stack: Some(spec.stack.unwrap_or_default()),
        ingress: spec.ingress,
        ..Network::default()
    }
}

/// Fills in `network.services` from the managers, if it is a cluster network and this node reported no services for it.
pub async fn add_services(client: &mut Connection, network: &mut Network) -> Result<()> {
    let needs_lookup = network.services.is_empty() && network.stack.is_some();
    if let Some(local) = network.network.as_ref().filter(|_| needs_lookup) {
        network.services = services(client, local).await?;
    }
    Ok(())
}

/// Fetches the services on a network, with their tasks, from the managers. This is needed because a node knows the
/// services only of networks that it participates in. Returns an empty list if this node is not a manager.
async fn services(client: &mut Connection, network: &LocalNetwork) -> Result<Vec<ServiceEndpoint>> {
    let mut services = match client.control.services(ListServicesRequest::default()).await {
        Ok(services) => services,
        Err(status) if status.code() == Code::FailedPrecondition => return Ok(Vec::new()),
        Err(status) => return Err(status),
    };

    services.retain(|it| it.spec.network.attachments().iter().any(|on| on.network == network.name && !on.local));
    if services.is_empty() {
        return Ok(Vec::new());
    }

    let ids = services.iter().map(|service| service.id.to_string()).collect();
    let mut tasks = std::collections::BTreeMap::<_, Vec<Task>>::new();
    for task in client.control.tasks(ListTasksRequest { services: ids, ..Default::default() }).await?.tasks {
        tasks.entry(task.service).or_default().push(task);
    }
    Ok(services.iter().map(|it| service_endpoint(it, &tasks.remove(&it.id).unwrap_or_default(), network)).collect())
}

fn service_endpoint(service: &Service, tasks: &[Task], network: &LocalNetwork) -> ServiceEndpoint {
    let vips = service.endpoint.own_vips().filter(|vip| vip.network.to_string() == network.id);
    let vips = vips.map(|vip| vip.address.to_string()).collect();
    ServiceEndpoint {
        service: service.id.to_string(),
        name: service.spec.name.clone(),
        networks: vec![EndpointNetwork { network: network.id.clone(), vips, ..EndpointNetwork::default() }],
        ports: service.endpoint.ports.iter().cloned().map(Into::into).collect(),
        backends: tasks.iter().filter_map(Backend::from_task).map(Into::into).collect(),
        version: tasks.iter().map(|task| task.meta.version).fold(service.meta.version, u64::max),
        ..ServiceEndpoint::default()
    }
}

/// Fails if a new cluster network would get the name of a local network of this node.
pub async fn check_not_local(client: &mut Connection, name: &str) -> Result<()> {
    let own = client.networks.list_networks(ListRequest {}).await?.into_inner().networks;
    let mut own = own.into_iter().filter(|network| network.stack.is_none()).filter_map(|network| network.network);
    let is_local = own.any(|it| it.name == name && !it.labels.contains_key(model::LocalNetwork::FALLBACK_LABEL));

    if is_local && list(client).await?.iter().all(|network| super::name(network) != name) {
        return Err(Status::already_exists(format!(
            "network with name {name} already exists on this node: choose another name, or first remove it or take \
             its project down"
        )));
    }
    Ok(())
}

/// Like [`create_overlay`], but first checks that no local network has the name.
pub async fn create(client: &mut Connection, request: CreateRequest) -> Result<String> {
    let name = request.name.clone();
    let spec = request.parse()?.into_swarm_spec().map_err(|error| Status::invalid_argument(error.to_string()))?;
    check_not_local(client, &name).await?;
    create_overlay(client, spec).await
}

/// Creates a cluster network and returns its ID. For an attachable network, waits until it appears on this node, so
/// that standalone containers can connect right away.
pub async fn create_overlay(client: &mut Connection, spec: NetworkSpec) -> Result<String> {
    let attachable = spec.attachable;
    let request = CreateNetworkRequest { spec: Some(spec.into()) };
    let id = client.control.create_network(request).await?.into_inner().id;
    // Only admins run standalone containers, and a node may not show the network to others.
    if attachable && is_admin(client).await {
        wait_for_node(client, &id, true).await;
    }
    Ok(id)
}

/// Removes a cluster network, and waits until this node no longer lists it.
pub async fn remove_overlay(client: &mut Connection, id: &str) -> Result<()> {
    client.control.remove_network(RemoveNetworkRequest { network: id.into(), wait: true }).await?;
    wait_for_node(client, id, false).await;
    Ok(())
}

async fn wait_for_node(client: &mut Connection, id: &str, exists: bool) {
    let (attempts, interval) = POLL;
    for _ in 0..attempts {
        if client.networks.inspect_network(InspectRequest { network: id.into() }).await.is_ok() == exists {
            break;
        }
        tokio::time::sleep(interval).await;
    }
}
