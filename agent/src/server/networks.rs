//! The `orca.network.v1.Networks` service, which manages this node's networks.

use std::collections::BTreeSet;

use api::network as wire;
use api::network::networks_server::{Networks, NetworksServer};
use model::event::EventType;
use model::{MacAddress, ServiceEndpoint, ServiceId, TaskId};
use net::plan::Family;
use tonic::{Request, Response, Status};

use super::{NodeService, RpcResult};
use crate::network::{Diagnosis, Finding, NetworkView};
use crate::record::ContainerView;
use crate::{Error, ErrorCategory};

impl NodeService {
    /// Returns a tonic server for `orca.network.v1.Networks`.
    pub fn networks_server(&self) -> NetworksServer<Self> {
        NetworksServer::new(self.clone()).max_decoding_message_size(api::client::MESSAGE_MAX)
    }

    fn view(&self, view: NetworkView) -> wire::Network {
        let visible = self.visible();
        let mut endpoints = self.containers().endpoints(&view);
        endpoints.retain(|container| visible.has_container(container));
        let endpoints = endpoints.iter().map(|container| endpoint(container, &view)).collect();
        let stack = view.assigned.then(String::new);
        let NetworkView { network, driver, .. } = view;
        wire::Network {
            network: Some(network.into()),
            driver: driver.into(),
            stack,
            endpoints,
            ..wire::Network::default()
        }
    }
}

fn endpoint(container: &ContainerView, view: &NetworkView) -> wire::Endpoint {
    let on = container.attachments.iter().find(|attachment| attachment.network_id == view.network.id);
    let prefix = |address: &std::net::IpAddr| {
        let subnet = view.network.pools.iter().find(|pool| pool.subnet.contains(*address));
        subnet.map_or(Family::of(*address).width(), |pool| pool.subnet.prefix())
    };
    let addresses = on.map(|on| on.addresses.as_slice()).unwrap_or_default();

    wire::Endpoint {
        container: container.id.to_string(),
        name: container.name.clone(),
        mac: on.and_then(|on| on.mac).map(|mac: MacAddress| mac.to_string()).unwrap_or_default(),
        addresses: addresses.iter().map(|address| format!("{address}/{}", prefix(address))).collect(),
    }
}

#[tonic::async_trait]
impl Networks for NodeService {
    async fn create_network(&self, request: Request<wire::CreateRequest>) -> RpcResult<wire::CreateResponse> {
        let (network, warnings) = self.containers().create_network(request.into_inner().parse()?).await?;
        Ok(Response::new(wire::CreateResponse { id: network.id.to_string(), warnings }))
    }

    async fn replace_networks(&self, request: Request<wire::ReplaceRequest>) -> RpcResult<wire::ReplaceResponse> {
        let requests = request.into_inner().networks.into_iter().map(wire::CreateRequest::parse);
        let requests = requests.collect::<Result<_, _>>()?;
        let warnings = self.containers().replace_networks(requests).await?;
        Ok(Response::new(wire::ReplaceResponse { warnings }))
    }

    async fn check_networks(&self, request: Request<wire::ReplaceRequest>) -> RpcResult<wire::CheckResponse> {
        let requests = request.into_inner().networks.into_iter().map(wire::CreateRequest::parse);
        let rejected = self.node().networks.check_replacements(requests.collect::<Result<_, _>>()?);
        let rejected = rejected.into_iter().map(|(name, error)| (name, error.to_string())).collect();
        Ok(Response::new(wire::CheckResponse { rejected }))
    }

    async fn list_networks(&self, request: Request<wire::ListRequest>) -> RpcResult<wire::ListResponse> {
        let service = self.for_request(&request);
        let networks = self.node().networks.list().into_iter().filter(service.visible().networks());
        let networks = networks.map(|view| service.view(view)).collect();
        Ok(Response::new(wire::ListResponse { networks }))
    }

    async fn inspect_network(&self, request: Request<wire::InspectRequest>) -> RpcResult<wire::Network> {
        let service = self.for_request(&request);
        let visible = service.visible();
        let view = self.node().networks.find_among(&request.into_inner().network, visible.networks())?;

        let is_on = |endpoint: &&ServiceEndpoint| endpoint.networks.iter().any(|on| on.network == view.network.id);
        let services = visible.services().filter(is_on).cloned().map(Into::into).collect();
        let peers = if visible.is_all() { self.node().networks.peers(view.network.id) } else { Default::default() };
        Ok(Response::new(wire::Network { services, peers, ..service.view(view) }))
    }

    async fn remove_network(&self, request: Request<wire::RemoveRequest>) -> RpcResult<wire::RemoveResponse> {
        let wire::RemoveRequest { network, force } = request.into_inner();
        let name = match self.containers().remove_network(&network).await {
            Err(error) if force && error.kind() == ErrorCategory::NotFound => String::new(),
            done => done?,
        };
        Ok(Response::new(wire::RemoveResponse { name }))
    }

    async fn prune_networks(&self, request: Request<wire::PruneRequest>) -> RpcResult<wire::PruneResponse> {
        let request = request.into_inner();
        let wanted =
            |network: &model::LocalNetwork| request.matches(&network.name, network.created_at, &network.labels);
        let names = self.containers().prune_networks(wanted).await?;
        self.node().events.record(EventType::Network, "prune", "", &[("reclaimed", "0".into())]);
        Ok(Response::new(wire::PruneResponse { names }))
    }

    async fn connect_network(&self, request: Request<wire::ConnectRequest>) -> RpcResult<wire::ConnectResponse> {
        let wire::ConnectRequest { container, attachment } = request.into_inner();
        let attachment =
            attachment.ok_or_else(|| Status::invalid_argument("the request does not specify a network"))?;
        let id = self.resolve(&container)?;
        self.containers().connect_network(id, attachment.try_into()?).await?;
        Ok(Response::new(wire::ConnectResponse {}))
    }

    async fn diagnose(&self, request: Request<wire::DiagnoseRequest>) -> RpcResult<wire::DiagnoseResponse> {
        let visible = self.for_request(&request).visible();
        let mut services = BTreeSet::from_iter(request.into_inner().service_ids()?);
        if !visible.is_all() {
            let own = visible.services().map(|endpoint| endpoint.service);
            services = own.filter(|id| services.is_empty() || services.contains(id)).collect();
            // An empty set selects all services.
            if services.is_empty() {
                let message = "has none of these services".into();
                let findings = vec![wire::Finding { hop: "node".into(), message, ..wire::Finding::default() }];
                return Ok(Response::new(wire::DiagnoseResponse { findings, services: Vec::new() }));
            }
        }

        let views = visible.containers().into_iter().filter(ContainerView::is_up).collect();
        let networks = &self.node().networks;
        let proxy = &self.node().proxy;
        let routes = networks.diagnose_routes(&proxy.config(), proxy.status().error, &services).await;
        let Diagnosis { mut findings, serving } = networks.diagnose(views, services).await?;
        findings.extend(routes);
        if !visible.is_all() {
            findings.iter_mut().for_each(Finding::hide_node_details);
        }

        let finding = |Finding { hop, subject, message, advice }| wire::Finding {
            hop: hop.into(),
            subject,
            message,
            advice: advice.unwrap_or_default(),
        };

        let backends = |(service, tasks): (ServiceId, Vec<TaskId>)| wire::ServiceBackends {
            service: service.to_string(),
            tasks: tasks.iter().map(ToString::to_string).collect(),
        };
        Ok(Response::new(wire::DiagnoseResponse {
            findings: findings.into_iter().map(finding).collect(),
            services: serving.into_iter().map(backends).collect(),
        }))
    }

    async fn disconnect_network(
        &self,
        request: Request<wire::DisconnectRequest>,
    ) -> RpcResult<wire::DisconnectResponse> {
        let wire::DisconnectRequest { network, container, force } = request.into_inner();
        let id = self.resolve(&container)?;
        match self.containers().disconnect_network(id, &network).await {
            Err(Error::NotConnected { .. }) if force => {}
            done => done?,
        }
        Ok(Response::new(wire::DisconnectResponse {}))
    }
}
