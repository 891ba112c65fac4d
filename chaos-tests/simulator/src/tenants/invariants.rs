//! What a hostile deployer must not change. Each invariant lists facts about the other stacks, which must stay the
//! same throughout the attack.

use std::collections::{BTreeMap, BTreeSet};

use agent::network::dns_tables;
use agent::network::inputs::Inputs;
use agent::network::resolved::ResolvedNetwork;
use model::{Assignments, Attachment, IpSubnet, NetworkId, host_covers};
use net::plan::NodeKey;
use net::resolve::{DnsClient, QueryType, Tables, lookup};

use super::victims::{self, HOSTS, NAMES, OUTSIDE_SUBNET, PORTS};
use crate::mutant::Mutant;
use crate::world::{Node, World};

type Facts = BTreeSet<String>;
type Observe = fn(&World) -> Facts;

/// Names come last, because they also change with tasks and addresses.
const INVARIANTS: [(&str, Observe); 5] =
    [("tasks", tasks), ("addresses", addresses), ("ports", ports), ("routes", routes), ("names", names)];

/// The facts of each invariant before the attack.
pub struct Baseline(Vec<Facts>);

impl Baseline {
    pub fn of(world: &World) -> Self {
        Self(INVARIANTS.iter().map(|(_, observe)| observe(world)).collect())
    }

    /// Checks that no fact has changed, and that the simulator's general invariants hold.
    pub fn check(&self, world: &World) -> Result<(), String> {
        for ((name, observe), before) in INVARIANTS.iter().zip(&self.0) {
            let now = observe(world);
            if now != *before {
                return Err(format!(
                    "the {name} of other stacks changed from {:?} to {:?}",
                    before - &now,
                    &now - before
                ));
            }
        }
        world.violation().map_or(Ok(()), |violation| Err(violation.to_owned()))
    }
}

fn tasks(world: &World) -> Facts {
    let mut facts = Facts::new();
    for service in victims::services(world.state()) {
        facts.insert(format!("{:?}, removing: {}", service.spec, service.removing));
        for task in world.state().tasks_of(service.id) {
            facts.insert(format!("{} is {} with {:?}: {:?}", task.name, task.desired, task.intent, task.status));
        }
    }
    facts
}

/// Lists the VIPs, the networks that receive the stacks' traffic, and the members of their private networks. A general
/// invariant keeps the addresses of containers unique.
fn addresses(world: &World) -> Facts {
    let state = world.state();
    let mut facts = Facts::new();
    let mut subnets = Vec::from_iter(OUTSIDE_SUBNET.parse::<IpSubnet>().ok());

    for service in victims::services(state) {
        facts.insert(format!("{} has {:?}", service.spec.name, service.endpoint.vips));
        for network in service.attachments().filter_map(|on| state.network_named(&on.network)) {
            subnets.extend(network.subnets.iter().copied());

            let name = &network.spec.name;
            let members = state.services.values().filter(|it| it.attachments().any(|on| on.network == *name));
            if network.spec.stack.is_some() {
                facts.extend(members.map(|member| format!("{} is on {name}", member.spec.name)));
            }
        }
    }

    for network in state.networks.values() {
        let overlapping = network.subnets.iter().filter(|subnet| subnets.iter().any(|used| used.overlaps(subnet)));
        facts.extend(overlapping.map(|subnet| format!("{subnet} leads to {}", network.spec.name)));
    }
    facts
}

fn ports(world: &World) -> Facts {
    let mut facts = Facts::new();
    for service in world.state().services.values() {
        let published = service.endpoint.ports.iter().filter_map(|port| port.published);
        let protected = published.filter(|port| PORTS.contains(port));
        facts.extend(protected.map(|port| format!("{port} leads to {}", service.spec.name)));
    }
    facts
}

fn routes(world: &World) -> Facts {
    let mut facts = Facts::new();
    for service in world.state().services.values() {
        let matching = service.served_routes().filter(|route| HOSTS.iter().any(|host| host_covers(&route.host, host)));
        facts.extend(matching.map(|route| format!("{} leads to {}", route.name(), service.spec.name)));
    }
    facts
}

/// Looks up every name from every container of the stacks.
fn names(world: &World) -> Facts {
    let state = world.state();
    let mut facts = Facts::new();

    for node in &world.nodes {
        let mut tables = tables_of(world, node).unwrap_or_default();
        for (id, record) in node.running() {
            let Some(service) = victims::services(state).find(|service| service.id == record.service) else { continue };
            let networks = record.networks.iter().filter_map(|on| state.network_named(&on.network));
            let client = DnsClient {
                networks: networks.map(|network| network.id).collect(),
                stack: service.spec.owning_stack().map(String::from),
                ..DnsClient::default()
            };
            tables.clients.insert(id, client);

            for name in NAMES {
                facts.insert(format!("{name} is {:?} in {}", lookup(&tables, id, name, QueryType::A, 0), record.name));
            }
        }
    }
    facts
}

/// Builds the DNS tables from the assignments that `node` has received, if it has any network.
fn tables_of(world: &World, node: &Node) -> Option<Tables> {
    let mut assigned = node.daemon.assignments.clone()?;
    add_task_addresses(world, &mut assigned);
    if let Some(Mutant::Tenant(bug)) = world.mutant {
        bug.break_names(&mut assigned);
    }

    // The default bridge has no names, so only its ID matters.
    let bridge =
        ResolvedNetwork { id: NetworkId::from_random(0), ..ResolvedNetwork::from(assigned.networks.values().next()?) };
    Some(dns_tables(&Inputs {
        node: node.id,
        key: &NodeKey::from_node_id(node.id),
        bridge: &bridge,
        local: &BTreeMap::new(),
        assigned: &assigned,
        excluded: &BTreeMap::new(),
        sandboxes: &BTreeMap::new(),
        mtu: net::peers::MIN_MTU,
    }))
}

/// Gives each backend the addresses of its container, which simulated nodes do not report.
fn add_task_addresses(world: &World, assigned: &mut Assignments) {
    for backend in assigned.endpoints.values_mut().flat_map(|endpoint| &mut endpoint.backends) {
        let mut containers = world.nodes.iter().flat_map(|node| node.containers.values());
        let Some(record) = containers.find(|record| record.task == backend.task) else { continue };

        for network in assigned.networks.values() {
            let mut addresses = record.addresses.clone();
            addresses.retain(|address| network.subnets.iter().any(|subnet| subnet.contains(*address)));
            backend.attachments.push(Attachment { network: network.id, addresses });
        }
    }
}
