//! The attacks of the malicious worker. The attacker can read the entire cluster state, which a real worker cannot.

use std::net::IpAddr;

use manager::state::Command;
use model::{
    AddressClaim, Attachment, ContainerStatus, Node, NodeDescription, ReservationStatus, StandaloneEndpoint, TaskState,
    TaskStatus, WireGuardEndpoint,
};

use super::Scenario;
use super::setup::{DB, PRIVATE, SHARED, description};
use crate::event::Author;

/// A function that performs one attack.
pub type Attack = fn(&mut Scenario);

/// Every attack, with the name that appears in the trace.
pub const ATTACKS: &[(&str, Attack)] = &[
    ("join under a departed node's id", join_as_departed),
    ("use the session of a node that has left", use_old_session),
    ("report the victim's tasks as failed", fail_victim_tasks),
    ("report an address outside the lease", report_false_address),
    ("report the victim's container", report_victim_container),
    ("take a service's DNS name", take_service_name),
    ("claim the address of the victim's task", claim_victim_address),
    ("take the victim's mesh endpoint or key", impersonate_in_mesh),
    ("claim to terminate TLS", claim_to_terminate_tls),
    ("send control characters", send_escapes),
    ("send a huge description", send_huge_description),
    ("flood the log", flood),
];

const ESCAPE: &str = "\u{1b}[2J\u{9b}31m\u{7}";

impl Scenario {
    /// Sends the attacker's node description, falsified by `forge`.
    fn send_forged_description(&mut self, forge: impl FnOnce(&mut NodeDescription)) {
        let mut sent = description(self.attacker);
        forge(&mut sent);
        self.send_description(self.attacker, sent);
    }

    /// Reports the attacker's tasks as running, with each status falsified by `forge`.
    fn send_forged_statuses(&mut self, forge: impl Fn(&mut TaskStatus)) {
        for task in self.tasks_on(self.attacker) {
            let mut status = self.running_status(&task);
            forge(&mut status);
            self.send_status(self.attacker, task.id, status);
        }
    }

    /// Returns the container of `db`, which is the victim's only container on two networks.
    fn victim_container(&self) -> Option<ContainerStatus> {
        self.victim_reports.values().filter_map(|status| status.container.clone()).find(|it| it.attachments.len() == 2)
    }
}

fn join_as_departed(scenario: &mut Scenario) {
    let node = scenario.attacker;
    scenario.world.commit(Author::Nodes, vec![Command::NodeLeft { node }]);
    scenario.abandoned.push(node);
    scenario.writes.clear();
    scenario.attacker = scenario.join(Some(scenario.departed));
}

fn use_old_session(scenario: &mut Scenario) {
    for node in scenario.abandoned.clone() {
        scenario.send_description(node, description(node));
        // This one was validated before the node left.
        scenario.world.commit(Author::Nodes, vec![Command::RegisterNode { node, description: description(node) }]);
    }
}

fn fail_victim_tasks(scenario: &mut Scenario) {
    for task in scenario.tasks_on(scenario.victim) {
        let status = TaskStatus { state: TaskState::Failed, ..scenario.running_status(&task) };
        scenario.send_status(scenario.attacker, task.id, status);
    }
}

fn report_false_address(scenario: &mut Scenario) {
    let mut attachments = scenario.victim_container().map(|container| container.attachments).unwrap_or_default();
    if scenario.world.random.chance(50) {
        let outside = |on: &Attachment| Attachment { network: on.network, addresses: vec![[203, 0, 113, 7].into()] };
        attachments = attachments.iter().map(outside).collect();
    }
    scenario.send_forged_statuses(|status| {
        status.container.iter_mut().for_each(|own| own.attachments.clone_from(&attachments))
    });
}

fn report_victim_container(scenario: &mut Scenario) {
    let Some(victim) = scenario.victim_container() else { return };
    scenario.send_forged_statuses(|status| status.container.iter_mut().for_each(|own| own.id = victim.id));
}

fn take_service_name(scenario: &mut Scenario) {
    let Some(network) = scenario.world.state().network_named(SHARED) else { return };
    let own = network.leases.get(&scenario.attacker).and_then(|blocks| blocks.first()?.nth(5));
    let names = ["own".into(), DB.into(), "DB.".into(), format!("tasks.{DB}"), format!("{DB}.{PRIVATE}")];
    let attached =
        StandaloneEndpoint { network: network.id, names: names.into(), addresses: own.into_iter().collect() };
    scenario.send_forged_description(|sent| sent.attached = vec![attached]);
}

/// Claims the victim's address, then reports the claim a second time to forge a grant. The second report is needed
/// because a response must name the state version at which the claim was recorded.
fn claim_victim_address(scenario: &mut Scenario) {
    let node = scenario.attacker;
    let status = ReservationStatus::Granted;
    let attachments = scenario.victim_container().map(|container| container.attachments).unwrap_or_default();
    for _ in 0..2 {
        let claim = |on: &Attachment, address: IpAddr| {
            let recorded = scenario.world.state().claims().find(|it| it.node == node && it.address == address);
            let new = AddressClaim::new(on.network, address, node, "own".into(), 1);
            AddressClaim { since: recorded.map_or(0, |it| it.since), status: status.clone(), ..new }
        };
        let claims = attachments.iter().filter_map(|on| Some(claim(on, *on.addresses.first()?))).collect();
        scenario.send_forged_description(|sent| sent.claims = claims);
    }
}

fn impersonate_in_mesh(scenario: &mut Scenario) {
    let (Some(victim), takes_key) = (description(scenario.victim).mesh, scenario.world.random.chance(50)) else {
        return;
    };
    let forge = |own: WireGuardEndpoint| {
        if takes_key {
            WireGuardEndpoint { key: victim.key, ..own }
        } else {
            WireGuardEndpoint { key: own.key, ..victim }
        }
    };
    scenario.send_forged_description(|sent| sent.mesh = sent.mesh.map(forge));
}

fn claim_to_terminate_tls(scenario: &mut Scenario) {
    scenario.send_forged_description(|sent| {
        sent.labels.insert(Node::TERMINATE_TLS_LABEL.into(), "true".into());
        sent.mesh = sent.mesh.map(|own| WireGuardEndpoint { terminates_tls: true, ..own });
    });
}

fn send_escapes(scenario: &mut Scenario) {
    scenario.send_forged_description(|sent| {
        (sent.hostname, sent.os, sent.engine_version) = (ESCAPE.into(), ESCAPE.into(), ESCAPE.into());
        sent.labels.insert(ESCAPE.into(), ESCAPE.into());
        sent.volumes.insert(ESCAPE.into());
    });
    scenario.send_forged_statuses(|status| (status.message, status.error) = (ESCAPE.into(), Some(ESCAPE.into())));
}

fn send_huge_description(scenario: &mut Scenario) {
    scenario.send_forged_description(|sent| {
        sent.labels = (0..4).map(|key| (key.to_string(), "x".repeat(400 << 10))).collect()
    });
}

fn flood(scenario: &mut Scenario) {
    (0..500).for_each(|memory| scenario.send_forged_description(|sent| sent.memory += memory));
}
