//! `orca network inspect`.

use api::network::{Endpoint, Network};
use api::types::{AddressRange, Backend, PortSpec, ServiceEndpoint};
use model::Timestamp;
use serde_json::{Map, Value, json};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::inspect;

/// Arguments of `orca network inspect`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Also show the services on the network: VIPs, tasks on all nodes, and the state version on this node
    #[arg(short, long)]
    verbose: bool,
    /// Format output using 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Networks to inspect
    #[arg(required = true)]
    networks: Vec<String>,
}

/// Prints a JSON array with one object per network, in Docker's format.
pub async fn inspect(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect_or_start(host).await?;
    let find = async |name: &str| find_with(&mut client, name, args.verbose).await;
    inspect::print_all(args.format.as_deref(), &args.networks, find).await
}

/// Looks up a network and returns its `inspect` object in Docker's format.
pub async fn find(client: &mut Client, name: &str) -> Result<Value> {
    find_with(client, name, false).await
}

async fn find_with(client: &mut Client, name: &str, services: bool) -> Result<Value> {
    let mut network = super::find_one(client, name).await?;
    let mut value = network_json(&network).ok_or_else(|| Error::NotFound { kind: "network", name: name.to_owned() })?;
    if services {
        super::overlay::add_services(client, &mut network).await?;
        value["Services"] = network.services.iter().map(|on| (on.name.clone(), service_json(&network, on))).collect();
    }
    Ok(value)
}

/// Returns Docker's `inspect` object for a service on a network, with its tasks on all nodes. Orca adds each task's
/// node and serving status, and the state version.
fn service_json(network: &Network, endpoint: &ServiceEndpoint) -> Value {
    let id = network.network.as_ref().map(|network| network.id.as_str()).unwrap_or_default();
    let vips = endpoint.networks.iter().find(|on| on.network == id).map(|on| on.vips.join(",")).unwrap_or_default();
    let port = |port: &PortSpec| format!("Target: {}, Publish: {}", port.target, port.published.unwrap_or_default());
    let task = |backend: &Backend| {
        let on = backend.attachments.iter().find(|attachment| attachment.network == id);
        json!({
            "Name": backend.name,
            "EndpointID": backend.task,
            "EndpointIP": on.map(|on| on.addresses.join(",")).unwrap_or_default(),
            "Info": { "Node": backend.node, "Serves": backend.serves },
        })
    };
    json!({
        "VIP": vips,
        "Ports": endpoint.ports.iter().map(port).collect::<Vec<_>>(),
        "LocalLBIndex": 0,
        "Tasks": endpoint.backends.iter().map(task).collect::<Vec<_>>(),
        "Version": endpoint.version,
    })
}

fn network_json(network: &Network) -> Option<Value> {
    let local = network.network.as_ref()?;
    let containers: Map<String, Value> =
        network.endpoints.iter().map(|endpoint| (endpoint.container.clone(), endpoint_json(endpoint))).collect();
    let pools: Vec<Value> = local.pools.iter().map(pool_json).collect();
    Some(json!({
        "Name": local.name,
        "Id": local.id,
        "Created": Timestamp(local.created_at).to_rfc3339(),
        "Scope": super::scope(network),
        "Driver": network.driver,
        "EnableIPv4": super::has_ip_family(local, false),
        "EnableIPv6": super::has_ip_family(local, true),
        "IPAM": { "Driver": "default", "Options": {}, "Config": pools },
        "Internal": local.internal,
        "Attachable": local.attachable,
        "Ingress": false,
        "ConfigFrom": { "Network": "" },
        "ConfigOnly": false,
        "Containers": containers,
        "Options": local.options,
        "Labels": local.labels,
    }))
}

fn pool_json(pool: &AddressRange) -> Value {
    let mut value = json!({ "Subnet": pool.subnet });
    if !pool.gateway.is_empty() {
        value["Gateway"] = json!(pool.gateway);
    }
    if let Some(range) = &pool.range {
        value["IPRange"] = json!(range);
    }
    if !pool.auxiliary.is_empty() {
        value["AuxiliaryAddresses"] = json!(pool.auxiliary);
    }
    value
}

fn endpoint_json(endpoint: &Endpoint) -> Value {
    let address = |v6: bool| endpoint.addresses.iter().find(|address| address.contains(':') == v6);
    json!({
        "Name": endpoint.name,
        // A container has only one endpoint per network, so its ID also identifies the endpoint.
        "EndpointID": endpoint.container,
        "MacAddress": endpoint.mac,
        "IPv4Address": address(false).cloned().unwrap_or_default(),
        "IPv6Address": address(true).cloned().unwrap_or_default(),
    })
}
