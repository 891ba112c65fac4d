//! Reads the status of HTTP routes, and manages their certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::client::Connection;
use api::control::{
    BindAcmeAccountRequest, DnsZone, GetCertificateRequest, ListDnsZonesRequest, ListRoutesRequest, ListRoutesResponse,
    ProxyFailure, RenewCertificateRequest, RouteBackend, ServiceRoutes, SetMaintenanceRequest, TlsNode,
    UpdateAcmeRequest, UpdateDnsZoneRequest,
};
use api::node::PreflightRequest;
use api::swarm::GetSwarmRequest;
use api::types::NodeRole;
use model::proxy::ProxyPorts;
use model::{CertificateStatus, Maintenance, Node, RouteSpec, ServiceId, ServiceSpec, Setting};
use tonic::Status;

use crate::error::Result;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Routes, sorted by host and path, and the nodes whose proxy does not serve them.
#[derive(Debug, Default)]
pub struct RouteTable {
    pub routes: Vec<RouteStatus>,
    pub failures: Vec<ProxyFailure>,
    /// See [`api::route_status::proxy_warnings`].
    pub warnings: Vec<String>,
    pub edge: model::EdgeSettings,
}

/// A route and its current state.
#[derive(Debug, Default)]
pub struct RouteStatus {
    pub spec: RouteSpec,
    pub url: String,
    pub service: String,
    /// The stack or project. Empty if the service has none.
    pub stack: String,
    pub backends: Arc<[RouteBackend]>,
    /// `None` if the route does not use TLS.
    pub certificate: Option<CertificateStatus>,
    /// The nodes that terminate TLS. Empty if the route does not use TLS, or does not belong to a swarm.
    pub tls_nodes: Arc<[TlsNode]>,
    pub maintenance: Option<Maintenance>,
    /// The service in `forward_auth`, if the route cannot use it.
    pub missing_auth_service: Option<String>,
    /// Whether the service has no replicas until the next request.
    pub is_idle: bool,
}

impl RouteStatus {
    /// Returns the number of tasks that can receive requests.
    pub fn ready_backends(&self) -> usize {
        self.backends.iter().filter(|backend| backend.ready).count()
    }
}

impl TryFrom<ListRoutesResponse> for RouteTable {
    type Error = api::Error;

    fn try_from(reply: ListRoutesResponse) -> std::result::Result<Self, api::Error> {
        let ListRoutesResponse { services, ports, certificates, failures, tls_nodes, edge, warnings } = reply;
        let tls_nodes: Arc<[TlsNode]> = tls_nodes.into();
        let ports = ports.map(ProxyPorts::try_from).transpose()?.unwrap_or_default();
        let mut table = Self { routes: Vec::new(), failures, warnings, edge: edge.unwrap_or_default().try_into()? };
        for ServiceRoutes { name, stack, routes, backends, maintenance, missing_auth_services, is_idle } in services {
            let maintenance = maintenance.map(Maintenance::try_from).transpose()?;
            let backends: Arc<[RouteBackend]> = backends.into();
            for spec in routes {
                let spec = RouteSpec::try_from(spec)?;
                let certificate = certificates.get(&spec.host).cloned().map(TryInto::try_into).transpose()?;
                let url = spec.url(ports);
                let service = name.clone();
                let stack = stack.clone();
                let backends = backends.clone();
                let tls_nodes =
                    if certificates.contains_key(&spec.host) { Arc::clone(&tls_nodes) } else { Arc::default() };
                let auth_service = spec.options.forward_auth.as_ref().map(|auth| auth.service.clone());

                table.routes.push(RouteStatus {
                    spec,
                    url,
                    service,
                    stack,
                    backends,
                    certificate,
                    tls_nodes,
                    maintenance: maintenance.clone(),
                    is_idle,
                    missing_auth_service: auth_service.filter(|name| missing_auth_services.contains(name)),
                });
            }
        }

        table.routes.sort_by(|a, b| (&a.spec.host, &a.spec.path).cmp(&(&b.spec.host, &b.spec.path)));
        Ok(table)
    }
}

impl RouteTable {
    /// Fetches the routes of the services with these full names, or all routes if there are no names.
    pub async fn fetch(client: &Connection, services: Vec<String>) -> Result<Self> {
        let request = ListRoutesRequest { services, wait_for_proxies: false };
        Ok(client.control.clone().list_routes(request).await?.into_inner().try_into()?)
    }

    /// Describes each problem of a route, certificate or proxy, as a phrase that follows the word "the".
    pub fn problems(&self) -> Vec<String> {
        let certificates: BTreeMap<&String, &CertificateStatus> =
            self.routes.iter().filter_map(|it| Some((&it.spec.host, it.certificate.as_ref()?))).collect();
        let failed = certificates.into_iter().filter(|(_, status)| !status.error.is_empty());
        let failed = failed.map(|(host, status)| match status.expires_at.is_set() {
            true => format!("certificate for {host} needs attention: {}", status.error),
            false => format!("certificate for {host} is missing: {}", status.error),
        });
        let proxies = self.failures.iter().map(|it| format!("proxy on node {} has failed: {}", it.node, it.reason));
        failed.chain(proxies).chain(self.tls_outage()).chain(self.closures()).chain(self.warnings.clone()).collect()
    }

    fn closures(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();

        for RouteStatus { url, service, maintenance, missing_auth_service, .. } in &self.routes {
            if maintenance.is_some() {
                found.insert(format!(
                    "service {service} is in maintenance: end it with `orca route maintenance off {service}`"
                ));
            }
            if let Some(name) = missing_auth_service {
                found.insert(format!(
                    "route {url} denies every request: its forward_auth service {name} must exist, have a route with \
                     answers_forward_auth, and belong to the same stack or be shared with it"
                ));
            }
        }
        found
    }

    fn tls_outage(&self) -> Option<String> {
        let nodes = self.routes.iter().map(|route| &route.tls_nodes).find(|nodes| !nodes.is_empty())?;
        nodes.iter().all(|node| !node.ready).then(|| {
            format!(
                "nodes that terminate TLS are all down or have a failed proxy, so HTTPS may fail on every node: repair \
                 one, or select a worker with `orca node update --label-add {}=true NODE`",
                Node::TERMINATE_TLS_LABEL
            )
        })
    }
}

/// Returns the managers that order this node's certificates, with the swarm's first, and a warning on a worker.
async fn acme_managers(client: &mut Connection) -> Result<(Vec<Connection>, Option<&'static str>), Status> {
    let swarm = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner();
    let role = (!swarm.cluster.is_empty()).then(|| swarm.role());

    let mut managers = Vec::from_iter((role == Some(NodeRole::Manager)).then(|| client.for_swarm()));
    managers.push(client.for_projects());
    let warning = "this node is a worker, so the settings apply only to its projects";
    Ok((managers, (role == Some(NodeRole::Worker)).then_some(warning)))
}

/// Changes the ACME settings of the swarm and of the node's projects. Returns a warning for the user if there is one.
pub async fn update_acme(client: &mut Connection, request: UpdateAcmeRequest) -> Result<Option<&'static str>, Status> {
    let (managers, warning) = acme_managers(client).await?;
    for mut manager in managers {
        manager.control.update_acme(request.clone()).await?;
    }
    Ok(warning)
}

/// Works like [`update_acme`], and registers an account with an external account binding, which the projects share.
pub async fn bind_acme_account(
    client: &mut Connection,
    mut request: BindAcmeAccountRequest,
) -> Result<Option<&'static str>, Status> {
    let (managers, warning) = acme_managers(client).await?;
    for mut manager in managers {
        let response = manager.control.bind_acme_account(request.clone()).await?;
        request.swarm_account = Some(response.into_inner().account);
    }
    Ok(warning)
}

/// Sets or removes a DNS zone of the swarm and of the node's projects. Returns a warning for the user if there is one.
pub async fn update_zone(
    client: &mut Connection,
    request: UpdateDnsZoneRequest,
) -> Result<Option<&'static str>, Status> {
    let (managers, warning) = acme_managers(client).await?;
    let mut result = Err(Status::not_found(format!("no such zone: {}", request.name)));
    for mut manager in managers {
        match manager.control.update_dns_zone(request.clone()).await {
            Ok(_) => result = Ok(warning),
            // The zone may have been set through another node.
            Err(status) if status.code() == tonic::Code::NotFound => {}
            Err(status) => return Err(status),
        }
    }
    result
}

/// Returns the DNS zones of the swarm and of the node's projects. If both have a zone, it returns the swarm's.
pub async fn list_zones(client: &mut Connection) -> Result<BTreeMap<String, DnsZone>, Status> {
    let (managers, _) = acme_managers(client).await?;
    let mut zones = BTreeMap::new();
    for mut manager in managers {
        for (name, zone) in manager.control.list_dns_zones(ListDnsZonesRequest {}).await?.into_inner().zones {
            zones.entry(name).or_insert(zone);
        }
    }
    Ok(zones)
}

/// Starts the maintenance of `services`, or ends it with `None`. Waits until the proxies that respond have applied it.
pub async fn set_maintenance(
    client: &Connection,
    services: &[ServiceId],
    maintenance: Option<Maintenance>,
) -> Result<(), Status> {
    client.control.clone().set_maintenance(maintenance_request(services, maintenance)).await.map(drop)
}

/// Builds the request that [`set_maintenance`] sends.
pub fn maintenance_request(services: &[ServiceId], maintenance: Option<Maintenance>) -> SetMaintenanceRequest {
    SetMaintenanceRequest {
        services: services.iter().map(ToString::to_string).collect(),
        maintenance: maintenance.map(Into::into),
    }
}

/// Requests a new certificate for `host`.
pub async fn renew_certificate(client: &mut Connection, host: &str) -> Result<(), Status> {
    client.control.renew_certificate(RenewCertificateRequest { host: host.to_owned() }).await.map(drop)
}

/// Waits for the result of the first attempt after [`renew_certificate`].
pub async fn wait_for_renewal(client: &mut Connection, host: &str) -> Result<CertificateStatus> {
    loop {
        let reply = client.control.get_certificate(GetCertificateRequest { host: host.to_owned() }).await?.into_inner();
        if !reply.is_renewing {
            return Ok(CertificateStatus::try_from(reply.status.unwrap_or_default())?);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the reasons why the proxy cannot listen for `route` on the connected node. Only an admin may run a node's
/// checks, so there are none for other users.
pub async fn proxy_port_problems(client: &Connection, route: &RouteSpec) -> Result<Vec<String>, Status> {
    if !crate::is_admin(client).await {
        return Ok(Vec::new());
    }

    // The tasks may run on other nodes, so the service's other settings are not checked.
    let services = vec![ServiceSpec { routes: vec![route.clone()], ..ServiceSpec::default() }.into()];
    let mut findings = client.node.clone().preflight(PreflightRequest { services }).await?.into_inner().findings;

    findings.retain(|it| it.is_error && Setting::from_name(&it.setting) == Some(Setting::Routes));
    Ok(findings.into_iter().map(|finding| finding.reason).collect())
}
