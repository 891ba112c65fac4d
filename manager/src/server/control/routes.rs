//! Lists the HTTP routes and their status, and switches their maintenance.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::{
    ListRoutesRequest, ListRoutesResponse, ProxyFailure, ServiceRoutes, SetMaintenanceRequest, SetMaintenanceResponse,
    TlsNode,
};
use model::{Maintenance, Service};
use tonic::Status;

use super::{ControlApi, parse};
use crate::state::{Command, State};

/// How long a deployment waits for a node that does not respond, but is not down yet.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the proxy of every node has the current routes and tasks, or [`ACK_TIMEOUT`] has passed.
pub async fn wait_for_proxies(api: &ControlApi) {
    let applied = api.acks.wait_until_applied(&api.store, api.store.snapshot().version);
    let _ = tokio::time::timeout(ACK_TIMEOUT, applied).await;
}

/// Starts or ends the maintenance of services. Waits for the proxies, because a migration may follow immediately.
pub async fn set_maintenance(
    api: &ControlApi,
    request: SetMaintenanceRequest,
) -> Result<SetMaintenanceResponse, Status> {
    api.propose(maintenance_command(request)?).await?;
    wait_for_proxies(api).await;
    Ok(SetMaintenanceResponse {})
}

/// Converts the request to a state machine command.
pub fn maintenance_command(request: SetMaintenanceRequest) -> Result<Command, Status> {
    let services = request.services.iter().map(|id| parse(id)).collect::<Result<BTreeSet<_>, _>>()?;
    let maintenance = request.maintenance.map(Maintenance::try_from).transpose()?;

    Ok(Command::SetMaintenance { services: Vec::from_iter(services), maintenance })
}

pub fn list(state: &State, request: ListRoutesRequest) -> ListRoutesResponse {
    let names = BTreeSet::from_iter(request.services);
    let is_listed = |it: &&Service| !it.removing && (names.is_empty() || names.contains(&it.spec.name));
    let services = || state.routed_services().filter(is_listed);
    let hosts: BTreeSet<String> = services().flat_map(Service::served_routes).map(|route| route.host.clone()).collect();
    let certificate = |host: &String| Some((host.clone(), state.certificate_status(host)?.into()));
    ListRoutesResponse {
        services: services().map(|service| describe(state, service)).collect(),
        ports: Some(state.proxy_ports().into()),
        edge: Some(state.edge().into()),
        failures: state.nodes.values().filter(|_| !hosts.is_empty()).filter_map(ProxyFailure::of).collect(),
        tls_nodes: state.nodes.values().filter(|_| !hosts.is_empty()).filter_map(TlsNode::of).collect(),
        warnings: api::route_status::proxy_warnings(state.nodes.values(), |id| {
            state.services.get(&id).is_some_and(|it| is_listed(&it))
        }),
        certificates: hosts.iter().filter_map(certificate).collect(),
    }
}

fn describe(state: &State, service: &Service) -> ServiceRoutes {
    let tasks = state.tasks_of(service.id).map(|task| (task, task.node.and_then(|id| state.nodes.get(&id))));
    let names = service.auth_service_names().into_iter();
    let missing = names.filter(|name| state.whole().auth_service(service, name).is_none());
    ServiceRoutes { missing_auth_services: missing.collect(), ..ServiceRoutes::new(service, tasks) }
}
