//! The manager RPCs that a worker can call. They use the same validation code as the real dispatcher and membership
//! service.

use manager::nodes::assignment::assignments;
use manager::nodes::worker_input::{Account, Join, Sender, assign_id, validate_description, validate_status};
use manager::state::Command;
use manager::users::authz::Caller;
use model::{
    Assignments, Availability, Node, NodeDescription, NodeId, NodeRole, StandaloneEndpoint, TaskId, TaskStatus,
};

use super::{Mutant, Scenario, setup};
use crate::event::Author;

impl Scenario {
    /// Joins with the worker token and a new key, requesting the node ID `requested`, and opens a session.
    pub(super) fn join(&mut self, requested: Option<NodeId>) -> NodeId {
        let key = self.world.random.next_u128().to_be_bytes().to_vec();
        let fresh = self.world.random.next_u128();
        let role = NodeRole::Worker;
        let fresh = NodeId::from_random(fresh);
        let node = assign_id(self.world.state(), Join { role, key: &key, is_signed: true }, fresh).unwrap_or(fresh);

        if let Some(node) = requested.filter(|_| self.has_mutant(Mutant::JoinerChoosesId)) {
            self.world.manager.state.nodes.modify(node, |it| it.key = key);
            return node;
        }

        let address = String::new();
        let availability = Availability::Active;
        self.world.commit(Author::Nodes, vec![Command::AdmitNode { node, key, role, address, availability }]);
        self.send_description(node, setup::description(node));
        node
    }

    pub(super) fn send_description(&mut self, node: NodeId, sent: NodeDescription) {
        let Some(sender) = self.authenticate(node) else { return };
        let valid = validate_description(self.world.state(), sender, sent.clone()).ok();
        let Some(description) = self.mutant.map_or(valid.clone(), |mutant| mutant.description(sent, valid)) else {
            return;
        };
        if self.has_mutant(Mutant::SharesMeshKeys) {
            self.world.manager.state.nodes.modify(node, |it| it.description.mesh = description.mesh);
        }
        if self.has_mutant(Mutant::KeepsOldSessions) {
            self.world.manager.state.nodes.modify(node, |it| it.state = model::NodeState::Ready);
        }

        let claims = description.claims.clone();
        self.write(Account::Descriptions(node), node, Command::RegisterNode { node, description });
        if self.has_mutant(Mutant::ClaimantGrantsOwnClaim) && !claims.is_empty() {
            let description = NodeDescription { claims, ..setup::description(self.victim) };
            self.world.commit(Author::Nodes, vec![Command::RegisterNode { node: self.victim, description }]);
        }
    }

    pub(super) fn send_status(&mut self, node: NodeId, task: TaskId, sent: TaskStatus) {
        let Some(mut sender) = self.authenticate(node) else { return };
        if self.has_mutant(Mutant::TrustsTaskIds) {
            sender.node = self.world.state().tasks.get(&task).and_then(|task| task.node).unwrap_or(node);
        }
        let valid = validate_status(self.world.state(), sender, task, sent.clone());
        let Some(status) = self.mutant.map_or(valid.clone(), |mutant| mutant.status(sent, valid)) else { return };
        let report = Command::ReportStatuses { node: sender.node, reports: vec![(task, status)] };
        self.write(Account::Statuses(node), node, report);
    }

    /// Returns the assignments that `node` receives.
    pub(super) fn assignments_of(&self, node: NodeId) -> Assignments {
        let mut sent = assignments(self.world.state(), node);
        if self.has_mutant(Mutant::SendsAllSecrets) {
            sent.secrets.extend(assignments(self.world.state(), self.victim).secrets);
        }
        let selects_itself = |it: &Node| it.description.labels.contains_key(Node::TERMINATE_TLS_LABEL);
        if self.has_mutant(Mutant::TrustsEngineLabels)
            && self.world.state().nodes.get(&node).is_some_and(selects_itself)
        {
            sent.hosts = assignments(self.world.state(), self.victim).hosts;
        }
        if self.has_mutant(Mutant::SendsAllNetworks) {
            sent.networks.extend(assignments(self.world.state(), self.victim).networks);
        }
        sent
    }

    /// Returns the standalone containers on other nodes that the victim's DNS server resolves.
    pub(super) fn names_at_victim(&self) -> Vec<StandaloneEndpoint> {
        let assigned = self.assignments_of(self.victim);
        match self.has_mutant(Mutant::TrustsDnsNames) {
            true => assigned.peer_endpoints.into_values().flatten().collect(),
            false => agent::network::remote_containers(&assigned),
        }
    }

    fn authenticate(&self, node: NodeId) -> Option<Sender> {
        let role = NodeRole::Worker;
        let stale = self.has_mutant(Mutant::KeepsOldSessions).then_some(Sender { node, role });
        Sender::current(self.world.state(), Caller::Node { node, role }, node).ok().or(stale)
    }

    fn write(&mut self, account: Account, node: NodeId, command: Command) {
        let now = self.world.now();
        if self.budgets.try_spend(account, 0, now).is_ok() || self.has_mutant(Mutant::NeverThrottles) {
            self.writes.extend((node == self.attacker).then_some(now));
            self.world.commit(Author::Nodes, vec![command]);
        }
    }

    fn has_mutant(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }
}
