//! Lists the services of the cluster and looks them up by name or ID.

use api::control::ListServicesRequest;
use model::Service;

use super::Client;
use crate::error::{Error, Result};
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
    let exact = |service: &&Service| service.spec.name == name || service.id.to_string() == name;
    if let Some(service) = services.iter().find(exact) {
        return Ok(service);
    }
    let by_prefix = services.iter().filter(|service| !name.is_empty() && service.id.to_string().starts_with(name));
    match by_prefix.collect::<Vec<_>>().as_slice() {
        [service] => Ok(service),
        [] => Err(Error::NotFound { kind: "service", name: name.to_owned() }),
        several => Err(Error::NotConverged(format!(
            "service {name} is ambiguous ({} matches found): use the service ID",
            several.len()
        ))),
    }
}

/// Fetches a service by name, ID or ID prefix.
pub async fn fetch(client: &mut Client, name: &str) -> Result<Service> {
    let services = list_all(client, None).await?;
    find(&services, name).cloned()
}
