//! The per-node part of `orca network doctor`. Inspects the kernel, the mesh and the containers, and runs probes from
//! inside containers and from outside the host. It leaves nothing changed.

mod finding;
mod outside;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use model::{
    Assignments, Attachment, Backend, EndpointMode, Health, NetworkId, NodeId, PortSpec, Protocol, ServiceEndpoint,
    ServiceId, TaskId,
};
use net::netlink::{self, netns};
use net::plan::{Family, NodePlan};
use net::probe::{self, Echo};
use net::resolve::{self, LookupResult, QueryType, Tables};

use super::NetworkController;
use super::inputs::{Sandbox, SandboxAttachment, Sandboxes};
use super::plan;
use crate::Result;
use crate::offload::blocking;
use crate::record::ContainerView;

use finding::{
    ContainerNetworkState, ProbeResult, check_assignments, check_container, check_kernel, check_mesh, check_probe,
};
pub use finding::{Finding, check_conntrack};

/// Timeout for each probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Size in bytes of a probe packet that fits any MTU.
const SMALL_PACKET_BYTES: u32 = 64;
/// Maximum number of services probed concurrently. Each unreachable service takes the full timeout.
const MAX_CONCURRENT_PROBES: usize = 16;
/// Maximum number of tasks probed per service.
const MAX_PROBED_TASKS: usize = 64;

/// The results of the network checks on one node.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// The findings, in the order in which a packet passes the checked components.
    pub findings: Vec<Finding>,
    /// For each load-balanced service known to this node, the tasks that it routes traffic to.
    pub serving: BTreeMap<ServiceId, Vec<TaskId>>,
}

/// A connectivity probe to run from inside a container's network namespace.
struct ServiceProbe {
    netns: PathBuf,
    name: String,
    family: Family,
    result: ProbeResult,
}

impl NetworkController {
    /// Checks every step of the network path between containers, for `services` or for all services if the set is
    /// empty. `views` lists the containers that may be examined or send probes.
    ///
    /// # Errors
    /// Fails if the kernel cannot be queried.
    pub async fn diagnose(&self, views: Vec<ContainerView>, services: BTreeSet<ServiceId>) -> Result<Diagnosis> {
        let assigned = self.assignments();
        let permitted = BTreeSet::from_iter(views.iter().map(|view| view.id));
        let mut active = self.state.lock().sandboxes.clone();
        active.retain(|id, _| permitted.contains(id));

        let (mut node_plan, tables) = self.with_inputs(|inputs| (plan::plan(inputs), super::names::dns_tables(inputs)));
        super::host_ports::withhold(&mut node_plan, &self.status.borrow().withheld_ports);
        let differences = {
            let _nothing_is_applied_meanwhile = self.applying.lock().await;
            let kernel = self.kernel.clone();
            let node_plan = node_plan.clone();
            blocking("comparing kernel state with the network plan", move || Ok(kernel.find_drift(&node_plan)?)).await?
        };

        let mut findings = check_kernel(&differences, &self.connectivity_warnings());
        findings.extend(check_assignments(&self.assignment_warnings()));
        findings.extend(self.conntrack_usage().and_then(|(used, most)| check_conntrack(used, most)));
        let uplink_error = self.status.borrow().applied.uplink_error.clone();
        findings.extend(
            uplink_error.map(|it| Finding::broken("kernel", "", "containers have no outside access".to_owned(), it)),
        );
        if assigned.data_path_port.is_some() && !assigned.peers.is_empty() {
            let states = match net::netd::Client::connect(self.paths.run()).await {
                Ok(mut client) => client.peers().await,
                Err(error) => Err(error),
            };
            findings.extend(check_mesh(&assigned.peers, &states.map_err(|error| error.to_string())));
        }

        // A rootless node's ports are the sockets of an ordinary program.
        if !self.netns().is_private() {
            let policy = self.status.borrow().forward_policy.clone();
            let selected = select_ports(&node_plan, &assigned, &services);
            let probe = move || Ok(outside::check_ports(&selected, &policy));
            findings.extend(blocking("probing the published ports", probe).await?);
        }

        let is_selected =
            |service: Option<ServiceId>| services.is_empty() || service.is_some_and(|id| services.contains(&id));
        let node = self.node();
        let selected = assigned.endpoints.values().filter(|endpoint| is_selected(Some(endpoint.service)));
        let endpoints: Vec<_> = selected.map(|endpoint| with_local_replicas(endpoint, node, &active)).collect();
        let views: Vec<ContainerView> =
            views.into_iter().filter(|view| is_selected(view.task.map(|owner| owner.service))).collect();

        findings.extend(
            blocking("probing connectivity between containers", move || {
                let members = views
                    .iter()
                    .filter_map(|view| inspect_container(view, active.get(&view.id)?, &node_plan, &endpoints));
                let mut findings: Vec<Finding> = members.flat_map(|member| check_container(&member)).collect();
                let service_networks = endpoints.iter().flat_map(|endpoint| {
                    named_networks(endpoint, &active, &tables).into_iter().map(move |network| (endpoint, network))
                });
                let plans = service_networks
                    .filter_map(|(endpoint, on)| prepare_probe(endpoint, on, node, &active, &node_plan, &tables));
                findings.extend(run_probes(plans.collect()).iter().flat_map(check_probe));
                Ok(findings)
            })
            .await?,
        );

        // Read the backends last. The caller compares them with the managers' view, so this gives the node the most
        // time to catch up.
        let serving = |endpoint: &ServiceEndpoint| {
            endpoint.backends.iter().filter(|task| task.is_serving).map(|task| task.task).collect()
        };
        let known = self.assignments();
        let balanced = known.endpoints.values().filter(|endpoint| endpoint.mode != EndpointMode::Container);

        // Managers send no backends for a service that receives no traffic through this node.
        let balanced = balanced.filter(|it| !(it.networks.is_empty() && it.ports.is_empty() && it.routes.is_empty()));
        let known = balanced.filter(|endpoint| is_selected(Some(endpoint.service)));
        let serving = known.map(|endpoint| (endpoint.service, serving(endpoint))).collect();
        Ok(Diagnosis { findings, serving })
    }
}

/// Returns the plan with only the ports that lead to `services`, or with all ports if the set is empty.
fn select_ports(plan: &NodePlan, assigned: &Assignments, services: &BTreeSet<ServiceId>) -> NodePlan {
    let mut plan = plan.clone();
    if services.is_empty() {
        return plan;
    }

    let selected = || services.iter().filter_map(|id| assigned.endpoints.get(id));
    let ports: BTreeSet<_> = selected().flat_map(|it| &it.ports).map(|port| (port.protocol, port.published)).collect();
    plan.ports.retain(|port| ports.contains(&(port.protocol, Some(port.published))));
    plan.proxy.take_if(|_| selected().all(|endpoint| endpoint.routes.is_empty()));
    plan
}

fn inspect_container(
    view: &ContainerView,
    active: &Sandbox,
    plan: &NodePlan,
    endpoints: &[ServiceEndpoint],
) -> Option<ContainerNetworkState> {
    let own = plan.attachments.iter().filter(|on| on.container == view.id);
    let attachments: Vec<_> = own
        .map(|on| {
            (on.clone(), plan.network(on.network).is_some_and(|network| !network.internal && network.is_host_routed()))
        })
        .collect();
    if attachments.is_empty() {
        return None;
    }

    let service = endpoints.iter().find(|endpoint| Some(endpoint.service) == active.service);
    let published = match service.zip(view.task).filter(|_| active.is_balanced) {
        Some((service, task)) => crate::revisions::ports(service, task.spec_version),
        None => &active.ports,
    };
    Some(ContainerNetworkState {
        name: view.name.clone(),
        attachments,
        observed: netns::within(&active.netns, netlink::read_netns_state).map_err(|error| error.to_string()),
        ports: published.iter().map(|port: &PortSpec| (port.protocol, port.target)).collect(),
        is_unhealthy: view.status.health == Health::Unhealthy,
    })
}

fn containers_of<'a>(
    endpoint: &'a ServiceEndpoint,
    active: &'a Sandboxes,
) -> impl Iterator<Item = &'a Sandbox> + Clone {
    active.values().map(|container| &**container).filter(move |container| container.service == Some(endpoint.service))
}

/// Returns the endpoint, with the local backends of a Compose service taken from its containers, as DNS does.
fn with_local_replicas(endpoint: &ServiceEndpoint, node: NodeId, active: &Sandboxes) -> ServiceEndpoint {
    let mut complete = endpoint.clone();
    if endpoint.mode == EndpointMode::Container {
        let attachment = |on: &SandboxAttachment| Attachment { network: on.network, addresses: on.addresses.clone() };
        let backend = |container: &Sandbox| {
            let attachments = container.attachments.iter().map(attachment).collect();
            Some(Backend {
                task: container.task?,
                // A project has the same traffic in all revisions.
                spec_version: 0,
                name: container.name.clone(),
                slot: None,
                hostname: None,
                node,
                attachments,
                is_serving: true,
                is_canary: false,
                is_unready: false,
            })
        };

        complete.backends.retain(|backend| backend.node != node);
        complete.backends.extend(containers_of(endpoint, active).filter_map(backend));
    }
    complete
}

/// Returns the networks on which the service has a DNS name. The managers do not know the local ones.
fn named_networks(endpoint: &ServiceEndpoint, active: &Sandboxes, tables: &Tables) -> BTreeSet<NetworkId> {
    let replicas = containers_of(endpoint, active).filter(|container| !container.is_balanced);
    let local = replicas.flat_map(|container| &container.attachments).map(|on| on.network);
    let all = endpoint.networks.iter().map(|on| on.network).chain(local);
    all.filter(|network| tables.zones.contains_key(network)).collect()
}

/// Prepares a probe of a service on one network from a local container. Returns `None` if no local container has a
/// usable address on that network.
fn prepare_probe(
    endpoint: &ServiceEndpoint,
    on: NetworkId,
    node: NodeId,
    active: &Sandboxes,
    plan: &NodePlan,
    tables: &Tables,
) -> Option<ServiceProbe> {
    let is_public = !endpoint.ports.is_empty() || !endpoint.routes.is_empty();
    if endpoint.backends.is_empty() && endpoint.may_be_idle && (!is_public || endpoint.route_state.holds_requests) {
        return None;
    }

    let network = plan.network(on)?;
    let family = Family::ALL.into_iter().find(|family| network.subnet(*family).is_some())?;
    let address = |client: &Sandbox| {
        let here = client.attachments.iter().find(|attachment| attachment.network == on)?;
        here.addresses.iter().copied().find(|address| Family::of(*address) == family)
    };
    // Prefer a client that is not a task of the probed service.
    let clients = || active.iter().filter(|(_, client)| client.ready && address(client).is_some());
    let (id, client) =
        clients().find(|(_, client)| client.service != Some(endpoint.service)).or_else(|| clients().next())?;
    let own = address(client);
    let mut serving: Vec<&Backend> = endpoint.backends.iter().filter(|backend| backend.is_serving).collect();
    // A bridge does not lead to the tasks of other nodes.
    if network.is_bridge() && !serving.is_empty() {
        serving.retain(|backend| backend.node == node);
        if serving.is_empty() {
            return None;
        }
    }
    let at = |backend: &Backend| {
        let here = backend.attachments.iter().find(|attachment| attachment.network == on)?;
        here.addresses.iter().copied().find(|address| Family::of(*address) == family)
    };
    let reachable = |backend: &&&Backend| !network.isolate_containers && at(backend) != own;
    let mut sent: BTreeSet<Echo> = BTreeSet::new();
    let mut tasks = BTreeMap::new();
    for backend in serving.iter().filter(reachable).take(MAX_PROBED_TASKS) {
        let Some(address) = at(backend) else { continue };
        tasks.insert(address, backend.name.clone());
        sent.insert((address, SMALL_PACKET_BYTES));
        sent.extend(network.mtu.filter(|_| backend.node != node).map(|mtu| (address, mtu)));
    }
    let key = super::names::public_name(endpoint);
    // An endpoint with the same name may have other ports and tasks.
    let key = if tables.is_endpoint(*id, key) { format!("tasks.{key}") } else { key.clone() };
    let kind = if family == Family::V4 { QueryType::A } else { QueryType::Aaaa };
    let expected = match resolve::lookup(tables, *id, &key, kind, 0) {
        LookupResult::Addresses(addresses) => addresses.into_iter().collect(),
        _ => BTreeSet::new(),
    };
    let service_addr: Option<IpAddr> = expected.iter().next().copied();
    let own_ports = containers_of(endpoint, active).take(1).flat_map(|container| &container.ports);
    // A VIP does not translate ports, so only a port that all revisions have is certain to answer.
    let is_common =
        |port: &&PortSpec| serving.iter().all(|it| endpoint.published_target(it, port) == Some(port.target));
    let tcp = endpoint
        .ports
        .iter()
        .filter(is_common)
        .chain(own_ports)
        .filter(|port| port.protocol == Protocol::Tcp)
        .map(|port| port.target);
    let service_addrs = service_addr
        .into_iter()
        .flat_map(|service_addr| tcp.clone().map(move |port| SocketAddr::new(service_addr, port)));
    let connections =
        service_addrs.collect::<BTreeSet<_>>().into_iter().map(|service_addr| (service_addr, None)).collect();
    let result = ProbeResult {
        client: client.name.clone(),
        service: endpoint.name.clone(),
        serving: serving.len(),
        expected,
        resolved: Ok(BTreeSet::new()),
        tasks,
        sent,
        answered: BTreeSet::new(),
        connections,
    };
    Some(ServiceProbe { netns: client.netns.clone(), name: key, family, result })
}

fn run_probes(plans: Vec<ServiceProbe>) -> Vec<ProbeResult> {
    let mut plans = plans.into_iter();
    let mut trials = Vec::with_capacity(plans.len());
    while plans.len() > 0 {
        let batch: Vec<ServiceProbe> = plans.by_ref().take(MAX_CONCURRENT_PROBES).collect();
        std::thread::scope(|scope| {
            let threads: Vec<_> = batch.into_iter().map(|plan| scope.spawn(|| plan.run())).collect();
            trials.extend(threads.into_iter().filter_map(|thread| thread.join().ok()));
        });
    }
    trials
}

impl ServiceProbe {
    fn run(self) -> ProbeResult {
        let Self { netns, name, family, mut result } = self;
        let tried = netns::within(&netns, || {
            let resolved = probe::resolve(resolve::ADDRESS.into(), &name, family, PROBE_TIMEOUT);
            result.resolved =
                resolved.map(|resolved| resolved.into_iter().collect()).map_err(|error| error.to_string());
            if result.serving > 0 {
                result.answered = probe::echo(&result.sent, PROBE_TIMEOUT).unwrap_or_default();
                for (service_addr, failed) in &mut result.connections {
                    *failed =
                        TcpStream::connect_timeout(service_addr, PROBE_TIMEOUT).err().map(|error| error.to_string());
                }
            }
            Ok(())
        });
        if let Err(error) = tried {
            result.resolved = Err(error.to_string());
        }
        result
    }
}
