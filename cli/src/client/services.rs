//! Lists the services of the cluster and looks them up by name or ID.

use api::control::ListServicesRequest;
use model::{Network, Service};

use super::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format::natural_key;

/// Connects to the manager of the node's projects if `name` is one of their services, containers or routed hosts, and
/// otherwise to the swarm's managers.
pub async fn connect_to_owner(host: &DaemonTarget, name: &str) -> Result<Client> {
    owner_of(Client::connect(host).await?, name).await
}

/// Like [`connect_to_owner`], on an existing connection.
pub async fn owner_of(client: Client, name: &str) -> Result<Client> {
    let Some(mut projects) = client.project_manager().await? else { return Ok(client) };

    let slot = name.rsplit(['-', '_']).next().and_then(|number| number.parse().ok()).unwrap_or(1);
    let is_named = |service: &Service| {
        service.spec.name == name
            || service.id.to_string() == name
            || service.spec.container_name_of(slot) == name
            || service.spec.routes.iter().any(|route| route.host == name)
    };
    Ok(if list_all(&mut projects, None).await?.iter().any(is_named) { projects } else { client })
}

/// Returns the services of `stack`, or all services if it is `None`, sorted by name.
pub async fn list_all(client: &mut Client, stack: Option<String>) -> Result<Vec<Service>> {
    let mut services = client.control.services(ListServicesRequest { stack, ..Default::default() }).await?;
    services.sort_by(|a, b| natural_key(&a.spec.name).cmp(&natural_key(&b.spec.name)));
    Ok(services)
}

/// Finds a service by name, ID or ID prefix.
pub fn find<'a>(services: &'a [Service], name: &str) -> Result<&'a Service> {
    Ok(docker_types::select::service(services, name)?)
}

/// Returns the services that `names` can refer to, for a command that only reads. Replaces the name of a sidecar or an
/// init step with that of its service, and says so.
pub async fn list_with_owners(client: &mut Client, names: &mut [String]) -> Result<Vec<Service>> {
    let mut services = client::services::list_named(client, &*names).await?;
    for name in names {
        if find(&services, name).is_err()
            && let Some((service, _)) = client::groups::find_member(client, name).await
        {
            eprintln!("{name} runs in the tasks of {}", service.spec.name);
            name.clone_from(&service.spec.name);
            services.push(service);
        }
    }
    Ok(services)
}

/// Returns the cluster's networks, whose IDs and subnets appear in the descriptions of services and tasks.
pub async fn networks(client: &mut Client) -> Result<Vec<Network>> {
    Ok(client.control.networks().await?)
}
