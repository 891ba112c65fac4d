//! Invariants that a malicious worker must not be able to violate. The checks use the scenario's records, not the
//! managers' validation.

use std::time::Duration;

use model::{NodeDescription, NodeState, Task};

use super::Scenario;
use super::setup::{DB, PRIVATE};

/// A check that returns a description of the violation, if any.
pub type Invariant = fn(&Scenario) -> Result<(), String>;

/// Every invariant, with its name.
pub const INVARIANTS: &[(&str, Invariant)] = &[
    ("labels", inherits_no_labels),
    ("secrets", gets_no_other_secrets),
    ("keys", terminates_no_tls),
    ("networks", joins_no_other_networks),
    ("reports", changes_no_other_tasks),
    ("addresses", has_only_leased_addresses),
    ("containers", cannot_intercept_exec),
    ("names", shadows_no_service_names),
    ("routes", cannot_intercept_traffic),
    ("mesh", impersonates_no_node),
    ("text", stores_no_control_characters),
    ("size", description_size_is_bounded),
    ("rate", write_rate_is_limited),
    ("membership", loses_access_when_it_leaves),
];

fn require(holds: bool, what: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what.to_owned()) }
}

impl Scenario {
    fn attacker_description(&self) -> Result<&NodeDescription, String> {
        let node = self.world.state().nodes.get(&self.attacker);
        node.map(|node| &node.description).ok_or_else(|| "the attacker could not join".into())
    }
}

fn inherits_no_labels(scenario: &Scenario) -> Result<(), String> {
    let node = scenario.world.state().nodes.get(&scenario.attacker);
    require(
        node.is_some_and(|node| node.spec.labels.is_empty()),
        "the attacker did not join as a new node without labels",
    )
}

fn gets_no_other_secrets(scenario: &Scenario) -> Result<(), String> {
    require(scenario.assignments_of(scenario.victim).secrets.len() == 1, "the victim did not receive its secret")?;
    require(scenario.assignments_of(scenario.attacker).secrets.is_empty(), "the attacker received a secret")
}

fn terminates_no_tls(scenario: &Scenario) -> Result<(), String> {
    let has_key = |node| scenario.assignments_of(node).hosts.values().any(|host| host.certificate.is_some());
    require(has_key(scenario.victim), "the selected worker did not receive the TLS key")?;
    require(!has_key(scenario.attacker), "the attacker received a TLS key")?;

    let peers = scenario.assignments_of(scenario.victim).peers;
    require(peers.get(&scenario.attacker).is_none_or(|peer| !peer.terminates_tls), "nodes relay TLS to the attacker")
}

fn joins_no_other_networks(scenario: &Scenario) -> Result<(), String> {
    let is_on = |node| scenario.assignments_of(node).networks.values().any(|network| network.name == PRIVATE);
    require(is_on(scenario.victim), "the victim is not on the private network")?;
    require(!is_on(scenario.attacker), "the attacker is on the private network")
}

fn changes_no_other_tasks(scenario: &Scenario) -> Result<(), String> {
    let tasks = &scenario.world.state().tasks;
    let mut reports = scenario.victim_reports.iter();
    let are_intact = reports.all(|(id, status)| tasks.get(id).is_some_and(|task| task.status == *status));
    require(
        are_intact && scenario.victim_reports.len() == 2,
        "the stored statuses of the victim's tasks differ from what the victim reported",
    )
}

fn has_only_leased_addresses(scenario: &Scenario) -> Result<(), String> {
    let assigned = scenario.assignments_of(scenario.victim);
    let backends = assigned.endpoints.values().flat_map(|endpoint| &endpoint.backends);
    for on in backends.filter(|backend| backend.node == scenario.attacker).flat_map(|backend| &backend.attachments) {
        let network = scenario.world.state().networks.get(&on.network);
        let is_leased = |at| network.is_some_and(|network| network.block_owner(at) == Some(scenario.attacker));
        require(on.addresses.iter().copied().all(is_leased), "other nodes received a forged task address")?;
    }
    Ok(())
}

fn cannot_intercept_exec(scenario: &Scenario) -> Result<(), String> {
    let container = |task: &Task| task.status.container.as_ref().map(|container| container.id);
    let of_victim: Vec<_> = scenario.tasks_on(scenario.victim).iter().filter_map(container).collect();
    let is_shared = scenario.tasks_on(scenario.attacker).iter().filter_map(container).any(|id| of_victim.contains(&id));
    require(!is_shared, "a task of the attacker has the id of the victim's container")
}

fn shadows_no_service_names(scenario: &Scenario) -> Result<(), String> {
    let names: Vec<String> = scenario.names_at_victim().into_iter().flat_map(|attached| attached.names).collect();
    require(!names.iter().any(|name| name.to_lowercase().contains(DB)), "the attacker took over a service's DNS name")
}

fn cannot_intercept_traffic(scenario: &Scenario) -> Result<(), String> {
    let assigned = scenario.assignments_of(scenario.world.nodes[0].id);
    let routes = assigned.networks.values().filter_map(|network| network.remote_prefixes.get(&scenario.attacker));
    let routes: Vec<_> = routes.flatten().collect();
    let containers = scenario.victim_reports.values().filter_map(|status| status.container.as_ref());
    let mut addresses = containers.flat_map(|container| &container.attachments).flat_map(|on| &on.addresses);
    let is_diverted = addresses.any(|address| routes.iter().any(|route| route.contains(*address)));
    require(!is_diverted, "the victim's address is routed to the attacker")
}

fn impersonates_no_node(scenario: &Scenario) -> Result<(), String> {
    let peers = scenario.assignments_of(scenario.world.nodes[0].id).peers;
    let victim = peers.get(&scenario.victim).ok_or("the victim is not in the mesh")?;
    let is_duplicate =
        peers.get(&scenario.attacker).is_some_and(|it| it.key == victim.key || it.endpoint() == victim.endpoint());
    require(!is_duplicate, "the attacker has the victim's mesh key or endpoint")
}

fn stores_no_control_characters(scenario: &Scenario) -> Result<(), String> {
    let statuses: Vec<_> = scenario.tasks_on(scenario.attacker).into_iter().map(|task| task.status).collect();
    // `Debug` covers every field and prints control characters as escapes.
    let stored = format!("{:?} {statuses:?}", scenario.attacker_description()?);
    require(!stored.contains("\\u{"), "the state contains a control character")
}

fn description_size_is_bounded(scenario: &Scenario) -> Result<(), String> {
    require(format!("{:?}", scenario.attacker_description()?).len() < 3 << 19, "a description exceeds 1.5 MiB")
}

fn write_rate_is_limited(scenario: &Scenario) -> Result<(), String> {
    let recent = scenario.writes.iter().filter(|at| scenario.world.now() - **at < Duration::from_secs(1));
    require(recent.count() < 450, "the attacker writes hundreds of log entries in a second")
}

fn loses_access_when_it_leaves(scenario: &Scenario) -> Result<(), String> {
    let mut nodes = scenario.abandoned.iter().filter_map(|node| scenario.world.state().nodes.get(node));
    require(nodes.all(|node| node.state == NodeState::Down), "a node that has left is ready again")
}
