//! Lists the services of the cluster and looks them up by name or ID.

use api::control::{ListNetworksRequest, ListServicesRequest};
use model::{Network, Service};

use super::Client;
use crate::error::Result;
use crate::output::format::natural_key;

/// Returns the services of `stack`, or all services if it is `None`, sorted by name.
pub async fn list_all(client: &mut Client, stack: Option<String>) -> Result<Vec<Service>> {
    let services = client.control.list_services(ListServicesRequest { stack }).await?.into_inner().services;
    let services: Result<Vec<Service>, api::Error> = services.into_iter().map(Service::try_from).collect();
    let mut services = services?;
    services.sort_by(|a, b| natural_key(&a.spec.name).cmp(&natural_key(&b.spec.name)));
    Ok(services)
}

/// Finds a service by name, ID or ID prefix.
pub fn find<'a>(services: &'a [Service], name: &str) -> Result<&'a Service> {
    Ok(docker_api::select::service(services, name)?)
}

/// Fetches a service by name, ID or ID prefix.
pub async fn fetch(client: &mut Client, name: &str) -> Result<Service> {
    let services = list_all(client, None).await?;
    find(&services, name).cloned()
}

/// Returns the cluster's networks, whose IDs and subnets appear in the descriptions of services and tasks.
pub async fn networks(client: &mut Client) -> Result<Vec<Network>> {
    let networks = client.control.list_networks(ListNetworksRequest::default()).await?.into_inner().networks;
    Ok(networks.into_iter().map(Network::try_from).collect::<Result<_, api::Error>>()?)
}
