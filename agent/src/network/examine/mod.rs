//! The per-node part of `orca network doctor`. Inspects the kernel, the mesh and the containers, and runs probes from
//! inside containers. It changes nothing.

mod finding;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use model::{Backend, EndpointNetwork, Health, PortSpec, Protocol, ServiceEndpoint, ServiceId, TaskId};
use net::netlink::{self, netns};
use net::plan::{Family, NodePlan};
use net::probe::{self, Echo};
use net::resolve::{self, Kind, Outcome, Tables};

use super::Networks;
use super::plan::{self, Active};
use crate::Result;
use crate::containers::ContainerView;
use crate::executor::blocking;

pub use finding::Finding;
pub(super) use finding::of_connections;
use finding::{Member, Trial, of_assignments, of_kernel, of_member, of_mesh, of_trial};

/// Timeout for each probe.
const PATIENCE: Duration = Duration::from_secs(2);
/// Size in bytes of a probe packet that fits any MTU.
const SHORT: u32 = 64;
/// Maximum number of services probed concurrently. Each unreachable service takes the full timeout.
const AT_ONCE: usize = 16;
/// Maximum number of tasks probed per service.
const TASKS: usize = 64;

/// The results of the network checks on one node.
#[derive(Debug, Default)]
pub struct Examination {
    /// The findings, in the order in which a packet passes the checked components.
    pub findings: Vec<Finding>,
    /// For each service known to this node, the tasks that it routes traffic to.
    pub serving: BTreeMap<ServiceId, Vec<TaskId>>,
}

/// A connectivity probe to run from inside a container's network namespace.
struct Plan {
    netns: PathBuf,
    name: String,
    family: Family,
    trial: Trial,
}

impl Networks {
    /// Checks every hop between containers for `services`, or for all services if the set is empty. `views` lists the
    /// node's containers.
    ///
    /// # Errors
    /// Fails if the kernel cannot be queried.
    pub async fn examine(&self, views: Vec<ContainerView>, services: BTreeSet<ServiceId>) -> Result<Examination> {
        let assigned = self.assigned();
        let active = self.state().active.clone();
        let (node_plan, tables) = self.inputs(|inputs| (plan::plan(inputs), plan::names(inputs)));
        let differences = {
            let _nothing_is_applied_meanwhile = self.applying.lock().await;
            let (kernel, node_plan) = (self.kernel.clone(), node_plan.clone());
            blocking("comparing kernel state with the network plan", move || Ok(kernel.compare(&node_plan)?)).await?
        };
        let mut findings = of_kernel(&differences, &self.refusals(), self.port_warning());
        findings.extend(of_assignments(&self.shortcomings()));
        findings.extend(net::nft::connections().and_then(|(used, most)| of_connections(used, most)));
        if assigned.data_path_port.is_some() && !assigned.peers.is_empty() {
            let states = match net::netd::Client::connect(self.paths.run()).await {
                Ok(mut client) => client.peers().await,
                Err(error) => Err(error),
            };
            findings.extend(of_mesh(&assigned.peers, &states.map_err(|error| error.to_string())));
        }
        let is_meant =
            |service: Option<ServiceId>| services.is_empty() || service.is_some_and(|id| services.contains(&id));
        let node = self.node();
        let endpoints: Vec<ServiceEndpoint> =
            assigned.endpoints.values().filter(|endpoint| is_meant(Some(endpoint.service))).cloned().collect();
        let views: Vec<ContainerView> =
            views.into_iter().filter(|view| is_meant(view.task.map(|owner| owner.service))).collect();
        findings.extend(
            blocking("probing connectivity between containers", move || {
                let members =
                    views.iter().filter_map(|view| member(view, active.get(&view.id)?, &node_plan, &endpoints));
                let mut findings: Vec<Finding> = members.flat_map(|member| of_member(&member)).collect();
                let ways = endpoints.iter().flat_map(|endpoint| endpoint.networks.iter().map(move |on| (endpoint, on)));
                let plans = ways.filter_map(|(endpoint, on)| prepare(endpoint, on, node, &active, &node_plan, &tables));
                findings.extend(carry_out(plans.collect()).iter().flat_map(of_trial));
                Ok(findings)
            })
            .await?,
        );
        // Read the backends last. The caller compares them with the managers' view, so this gives the node the most
        // time to catch up.
        let serving = |endpoint: &ServiceEndpoint| {
            endpoint.backends.iter().filter(|task| task.serves).map(|task| task.task).collect()
        };
        let known = self.assigned();
        let known = known.endpoints.values().filter(|endpoint| is_meant(Some(endpoint.service)));
        let serving = known.map(|endpoint| (endpoint.service, serving(endpoint))).collect();
        Ok(Examination { findings, serving })
    }
}

fn member(view: &ContainerView, active: &Active, plan: &NodePlan, endpoints: &[ServiceEndpoint]) -> Option<Member> {
    let own = plan.attachments.iter().filter(|on| on.container == view.id);
    let attachments: Vec<_> = own
        .map(|on| {
            (on.clone(), plan.network(on.network).is_some_and(|network| !network.internal && network.meets_host()))
        })
        .collect();
    if attachments.is_empty() {
        return None;
    }
    let service = endpoints.iter().find(|endpoint| Some(endpoint.service) == active.service);
    let published = service.map_or(&active.ports, |endpoint| &endpoint.ports);
    Some(Member {
        name: view.name.clone(),
        attachments,
        inside: netns::within(&active.netns, netlink::inside).map_err(|error| error.to_string()),
        ports: published.iter().map(|port: &PortSpec| (port.protocol, port.target)).collect(),
        is_unhealthy: view.status.health == Health::Unhealthy,
    })
}

/// Prepares a probe of a service on one network from a local container. Returns `None` if no local container has a
/// usable address on that network.
fn prepare(
    endpoint: &ServiceEndpoint,
    on: &EndpointNetwork,
    node: model::NodeId,
    active: &plan::Actives,
    plan: &NodePlan,
    tables: &Tables,
) -> Option<Plan> {
    let network = plan.network(on.network)?;
    let family = Family::ALL.into_iter().find(|family| network.side(*family).is_some())?;
    let address = |asker: &Active| {
        let here = asker.attachments.iter().find(|attachment| attachment.network == on.network)?;
        here.addresses.iter().copied().find(|address| Family::of(*address) == family)
    };
    // Prefer a client that is not a task of the probed service.
    let askers = || active.iter().filter(|(_, asker)| asker.ready && address(asker).is_some());
    let (id, asker) =
        askers().find(|(_, asker)| asker.service != Some(endpoint.service)).or_else(|| askers().next())?;
    let own = address(asker);
    let serving: Vec<&Backend> = endpoint.backends.iter().filter(|backend| backend.serves).collect();
    let at = |backend: &Backend| {
        let here = backend.attachments.iter().find(|attachment| attachment.network == on.network)?;
        here.addresses.iter().copied().find(|address| Family::of(*address) == family)
    };
    let reachable = |backend: &&&Backend| !network.apart && at(backend) != own;
    let mut sent: BTreeSet<Echo> = BTreeSet::new();
    let mut tasks = BTreeMap::new();
    for backend in serving.iter().filter(reachable).take(TASKS) {
        let Some(address) = at(backend) else { continue };
        tasks.insert(address, backend.name.clone());
        sent.insert((address, SHORT));
        sent.extend(network.mtu.filter(|_| backend.node != node).map(|mtu| (address, mtu)));
    }
    let key = endpoint.stack.as_ref().map_or(&endpoint.name, |member| &member.key);
    let kind = if family == Family::V4 { Kind::A } else { Kind::Aaaa };
    let wanted = match resolve::lookup(tables, *id, key, kind, 0) {
        Outcome::Addresses(addresses) => addresses.into_iter().collect(),
        _ => BTreeSet::new(),
    };
    let door: Option<IpAddr> = wanted.iter().next().copied();
    let tcp = endpoint.ports.iter().filter(|port| port.protocol == Protocol::Tcp).map(|port| port.target);
    let doors = door.into_iter().flat_map(|door| tcp.clone().map(move |port| SocketAddr::new(door, port)));
    let connections = doors.collect::<BTreeSet<_>>().into_iter().map(|door| (door, None)).collect();
    let trial = Trial {
        asker: asker.name.clone(),
        service: endpoint.name.clone(),
        serving: serving.len(),
        wanted,
        told: Ok(BTreeSet::new()),
        tasks,
        sent,
        answered: BTreeSet::new(),
        connections,
    };
    Some(Plan { netns: asker.netns.clone(), name: key.clone(), family, trial })
}

fn carry_out(plans: Vec<Plan>) -> Vec<Trial> {
    let mut plans = plans.into_iter();
    let mut trials = Vec::with_capacity(plans.len());
    while plans.len() > 0 {
        let some: Vec<Plan> = plans.by_ref().take(AT_ONCE).collect();
        std::thread::scope(|scope| {
            let threads: Vec<_> = some.into_iter().map(|plan| scope.spawn(|| plan.carry_out())).collect();
            trials.extend(threads.into_iter().filter_map(|thread| thread.join().ok()));
        });
    }
    trials
}

impl Plan {
    fn carry_out(self) -> Trial {
        let Self { netns, name, family, mut trial } = self;
        let tried = netns::within(&netns, || {
            let told = probe::resolve(resolve::ADDRESS.into(), &name, family, PATIENCE);
            trial.told = told.map(|told| told.into_iter().collect()).map_err(|error| error.to_string());
            if trial.serving > 0 {
                trial.answered = probe::echo(&trial.sent, PATIENCE).unwrap_or_default();
                for (door, failed) in &mut trial.connections {
                    *failed = TcpStream::connect_timeout(door, PATIENCE).err().map(|error| error.to_string());
                }
            }
            Ok(())
        });
        if let Err(error) = tried {
            trial.told = Err(error.to_string());
        }
        trial
    }
}
