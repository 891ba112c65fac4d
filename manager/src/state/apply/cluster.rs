//! Commands that change nodes and cluster-wide settings.

use std::time::Duration;

use model::{
    Availability, Cluster, ClusterSpec, Firewall, FirewallAction, FirewallMatch, MAX_FIREWALL_RULES, Node,
    NodeDescription, NodeId, NodeRole, NodeSpec, NodeState, RaftMember, RootCa, RootRotation, SecretData, Timestamp,
};

use super::{ApplyError, Draft, check_version};
use crate::state::{Event, ForceNewCluster, InitSwarm};

/// Amount added to the state version when forcing a new cluster. It exceeds the number of changes that the old cluster
/// can have made since the backup, or since the surviving manager lost contact.
const RECOVERY_VERSION_JUMP: u64 = 1 << 32;
/// Maximum assumed clock skew between two managers. Certificates use the same bound.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(2 * 24 * 3600);

impl Draft<'_> {
    fn cluster(&self) -> Result<Cluster, ApplyError> {
        self.state.cluster.as_deref().cloned().ok_or(ApplyError::NotInSwarm)
    }

    fn put_cluster(&mut self, mut cluster: Cluster) {
        let now = self.now;
        // Remember how long leases and certificates issued under the old, longer settings stay valid.
        if let Some(before) = &self.state.cluster {
            let ClusterSpec { heartbeat, certificate_expiry, .. } = before.spec;
            if cluster.spec.heartbeat < heartbeat {
                cluster.outstanding_leases.retain(|until, lease| *until > now && *lease > heartbeat);
                cluster.outstanding_leases.insert(now.plus(heartbeat + MAX_CLOCK_SKEW), heartbeat);
            }
            if cluster.spec.certificate_expiry < certificate_expiry {
                cluster.certificates_expire_by = cluster.certificates_expire_by.max(now.plus(certificate_expiry));
            }
        }

        self.state.cluster = Some(Cluster { meta: self.updated_meta(cluster.meta), ..cluster }.into());
        self.events.insert(Event::Cluster);
    }

    fn node(&self, id: NodeId) -> Result<Node, ApplyError> {
        let node = self.state.nodes.get(&id).cloned();
        node.ok_or_else(|| ApplyError::NotFound { kind: "node", name: id.to_string() })
    }

    pub(super) fn put_node(&mut self, node: Node) {
        self.observe_holder(&node);
        self.observe_source(&node);
        self.events.insert(Event::Node(node.id));
        let stale_since = node.stale_since.or((node.state == NodeState::Down).then_some(self.version));
        let lost_in_outage = node.lost_in_outage && node.state == NodeState::Down;
        self.state
            .nodes
            .insert(node.id, Node { meta: self.updated_meta(node.meta), stale_since, lost_in_outage, ..node });
    }

    /// Marks a node as ready and stores its description. In a swarm the node must have been admitted first. A
    /// standalone node is created on registration.
    pub(super) fn register_node(&mut self, id: NodeId, description: &NodeDescription) -> Result<(), ApplyError> {
        // The description was in flight when the node left.
        if self.state.nodes.get(&id).is_some_and(|node| self.state.has_left(node)) {
            return Ok(());
        }

        self.check_mesh_key(id, description)?;
        let is_swarm = self.state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
        let is_new = self.state.nodes.get(&id).is_none_or(|node| node.state != NodeState::Ready);
        let had_conditions = self.state.nodes.get(&id).is_some_and(|node| node.description.conditions.is_impaired());
        let has_booted = self.state.nodes.get(&id).is_some_and(|node| node.description.boot_id != description.boot_id);
        let node = match self.state.nodes.get(&id) {
            Some(node) => Node {
                description: description.clone(),
                state: NodeState::Ready,
                removed_replicas: super::removed_replicas::still_stored(node, description),
                ..node.clone()
            },
            None if is_swarm => return Err(ApplyError::NotFound { kind: "node", name: id.to_string() }),
            None => Node::new(id, self.new_meta(), description.clone(), NodeState::Ready),
        };
        self.put_node(node);
        self.update_claims(id, &description.claims);
        self.observe_node_volumes(id);
        self.follow_handovers(id)?;
        if has_booted {
            self.start_with_node(id);
        }
        if is_new || had_conditions && !description.conditions.is_impaired() {
            self.trigger_auto_rebalance();
        }
        Ok(())
    }

    pub(super) fn set_node_state(&mut self, id: NodeId, state: NodeState) -> Result<(), ApplyError> {
        let node = self.node(id)?;
        if node.state != state && !self.state.has_left(&node) {
            self.put_node(Node { state, ..node });
            if state == NodeState::Ready {
                self.trigger_auto_rebalance();
            }
        }
        Ok(())
    }

    pub(super) fn node_lost_in_outage(&mut self, id: NodeId) -> Result<(), ApplyError> {
        let node = self.node(id)?;
        self.put_node(Node { lost_in_outage: true, ..node });
        Ok(())
    }

    pub(super) fn node_caught_up(&mut self, id: NodeId) -> Result<(), ApplyError> {
        let node = self.node(id)?;
        if node.state == NodeState::Ready && node.stale_since.is_some() {
            self.put_node(Node { stale_since: None, ..node });
        }
        Ok(())
    }

    pub(super) fn init_swarm(&mut self, init: &InitSwarm) -> Result<(), ApplyError> {
        let cluster = self.cluster()?;
        if cluster.identity.is_some() {
            return Err(ApplyError::AlreadyExists { kind: "cluster", name: cluster.id.to_string() });
        }

        let InitSwarm { identity, spec, address_pools, node, key, manager, address, availability, data_path_port } =
            init.clone();
        let address_pools = if address_pools.is_empty() { cluster.address_pools } else { address_pools };
        self.put_cluster(Cluster { spec, identity: Some(identity), address_pools, data_path_port, ..cluster });
        let known = self.state.nodes.get(&node).cloned();
        let known =
            known.unwrap_or_else(|| Node::new(node, self.new_meta(), NodeDescription::default(), NodeState::Unknown));
        let spec = NodeSpec { role: NodeRole::Manager, availability, ..known.spec.clone() };
        self.put_node(Node { spec, key, manager: Some(manager), address, ..known });
        self.forget_projects();
        self.check_proxy_ports()
    }

    /// Deletes the Compose projects without stopping their tasks, which the node's project manager has taken over.
    fn forget_projects(&mut self) {
        let before = self.state.clone();
        for service in before.services.values().filter(|service| service.spec.belongs_to_node()) {
            for task in before.tasks_of(service.id) {
                self.state.drop_task(task.id);
                self.events.insert(Event::Task(task.id));
            }
            self.state.drop_service(service.id);
            self.events.insert(Event::Service(service.id));
        }
    }

    pub(super) fn update_cluster(&mut self, spec: ClusterSpec) -> Result<(), ApplyError> {
        let cluster = self.cluster()?;
        let moves_proxy = cluster.spec.proxy_ports != spec.proxy_ports;
        if cluster.spec != spec {
            self.put_cluster(Cluster { spec, ..cluster });
        }
        if moves_proxy { self.check_proxy_ports() } else { Ok(()) }
    }

    pub(super) fn set_firewall_rule(
        &mut self,
        clients: FirewallMatch,
        access: Option<FirewallAction>,
    ) -> Result<(), ApplyError> {
        let cluster = self.cluster()?;
        if let Some(node) = clients.node.filter(|_| access.is_some()) {
            self.node(node)?;
        }
        let mut firewall = cluster.firewall.clone();
        firewall.set(clients, access);
        self.put_firewall(cluster, firewall)
    }

    fn put_firewall(&mut self, cluster: Cluster, firewall: Firewall) -> Result<(), ApplyError> {
        if firewall.rules().len() > MAX_FIREWALL_RULES {
            return Err(ApplyError::TooManyRules { limit: MAX_FIREWALL_RULES });
        }
        if firewall != cluster.firewall {
            self.put_cluster(Cluster { firewall, ..cluster });
        }
        Ok(())
    }

    pub(super) fn rotate_token(&mut self, role: NodeRole, secret: &SecretData) -> Result<(), ApplyError> {
        let cluster = self.cluster()?;
        let mut identity = cluster.identity.clone().ok_or(ApplyError::NotInSwarm)?;
        match role {
            NodeRole::Worker => identity.worker_secret = secret.clone(),
            NodeRole::Manager => identity.manager_secret = secret.clone(),
        }
        self.put_cluster(Cluster { identity: Some(identity), ..cluster });
        Ok(())
    }

    pub(super) fn set_unlock_key(&mut self, key: &SecretData) -> Result<(), ApplyError> {
        let cluster = self.cluster()?;
        let identity = cluster.identity.clone().ok_or(ApplyError::NotInSwarm)?;
        let identity = RootCa { unlock_key: key.clone(), ..identity };
        self.put_cluster(Cluster { identity: Some(identity), ..cluster });
        Ok(())
    }

    pub(super) fn rotate_ca(&mut self, next: &RootRotation) -> Result<(), ApplyError> {
        let cluster = self.cluster()?;
        let identity = cluster.identity.clone().ok_or(ApplyError::NotInSwarm)?;
        // Reject a second rotation to a built-in CA while one is in progress, because it is redundant. Any other
        // rotation replaces the pending one, which may never finish if an external CA has stopped responding. Replacing
        // is safe: all nodes still trust the current CA, which has cross-signed both new CAs.
        let is_builtin = |next: &RootRotation| next.signer.is_empty();
        if identity.next.as_ref().is_some_and(|before| is_builtin(before) && is_builtin(next)) {
            return Err(ApplyError::AlreadyExists { kind: "CA rotation for cluster", name: cluster.id.to_string() });
        }

        let identity = RootCa { next: Some(next.clone()), ..identity };
        self.put_cluster(Cluster { identity: Some(identity), ..cluster });
        Ok(())
    }

    pub(super) fn finish_rotation(&mut self) -> Result<(), ApplyError> {
        let cluster = self.cluster()?;
        let identity = cluster.identity.clone().ok_or(ApplyError::NotInSwarm)?;
        if let Some(RootRotation { ca, ca_key, cross: _, signer }) = identity.next.clone() {
            let identity = RootCa { ca, ca_key, signer, next: None, ..identity };
            self.put_cluster(Cluster { identity: Some(identity), ..cluster });
        }
        Ok(())
    }

    pub(super) fn set_level(&mut self, level: u32) -> Result<(), ApplyError> {
        let cluster = self.cluster()?;
        if level > cluster.level {
            self.put_cluster(Cluster { level, ..cluster });
        }
        Ok(())
    }

    pub(super) fn set_agent_key(&mut self, id: NodeId, key: &[u8]) -> Result<(), ApplyError> {
        let node = self.node(id)?;
        self.put_node(Node { agent_key: key.to_vec(), ..node });
        Ok(())
    }

    pub(super) fn admit_node(
        &mut self,
        id: NodeId,
        key: &[u8],
        role: NodeRole,
        address: &str,
        availability: Availability,
    ) -> Result<(), ApplyError> {
        let cluster = self.cluster()?;
        if cluster.identity.is_none() {
            return Err(ApplyError::NotInSwarm);
        }

        let key = key.to_vec();
        let address = address.to_owned();
        let gone = || ApplyError::NotFound { kind: "node", name: id.to_string() };
        let node = match self.state.nodes.get(&id).cloned() {
            // An address change that was in flight must not bring back a node that has left or was removed.
            Some(node) if node.key.is_empty() => return Err(gone()),
            None if cluster.removed.contains_key(&id) => return Err(gone()),
            Some(node) if node.key == key => Node { address, ..node },
            Some(_) => return Err(ApplyError::KeyMismatch { node: id }),
            None => {
                let spec = NodeSpec { role, availability, ..NodeSpec::default() };
                let node = Node::new(id, self.new_meta(), NodeDescription::default(), NodeState::Unknown);
                Node { key, address, spec, ..node }
            }
        };

        self.put_node(node);
        Ok(())
    }

    fn is_last_manager(&self, id: NodeId) -> bool {
        let is_other = |node: &&Node| node.id != id && node.manager.is_some() && node.spec.role == NodeRole::Manager;
        !self.state.nodes.values().any(|node| is_other(&node))
    }

    pub(super) fn update_node(&mut self, id: NodeId, spec: &NodeSpec, seen: u64) -> Result<(), ApplyError> {
        let node = self.node(id)?;
        check_version("node", id, node.meta, seen, self.version)?;
        let is_demoted = node.spec.role == NodeRole::Manager && spec.role == NodeRole::Worker;
        if is_demoted && self.is_last_manager(id) {
            return Err(ApplyError::LastManager { node: id });
        }

        let is_activated = node.spec.availability != Availability::Active && spec.availability == Availability::Active;
        if node.spec != *spec {
            self.put_node(Node { spec: spec.clone(), ..node });
        }
        if is_activated {
            self.trigger_auto_rebalance();
        }
        Ok(())
    }

    pub(super) fn remove_node(&mut self, id: NodeId, force: bool) -> Result<(), ApplyError> {
        let node = self.node(id)?;
        if node.spec.role == NodeRole::Manager || node.manager.is_some() {
            return Err(ApplyError::IsManager { node: id });
        }
        if node.state != NodeState::Down && !force {
            return Err(ApplyError::NodeIsUp { node: id });
        }

        let tasks: Vec<_> = self.state.tasks_on(id).filter(|task| !task.status.state.is_terminal()).cloned().collect();
        tasks.into_iter().for_each(|task| self.mark_orphaned(model::Task::clone(&task)));
        let leased: Vec<_> = self
            .state
            .networks
            .values()
            .filter(|network| network.leases.contains_key(&id) || network.claims.iter().any(|it| it.node == id))
            .cloned()
            .collect();

        for mut network in leased {
            network.leases.remove(&id);
            network.claims.retain(|claim| claim.node != id);
            self.put_network(network);
        }

        // This returns the node's firewall rules to its place before they are deleted.
        self.vacate_places(id);
        self.state.nodes.remove(&id);
        self.events.insert(Event::Node(id));
        let mut cluster = self.cluster()?;
        let now = self.now;
        let expiry = cluster.spec.certificate_expiry;

        // Keep removed nodes blocked past their certificates' expiry, because another manager's clock may be behind.
        cluster.removed.retain(|_, until| until.plus(MAX_CLOCK_SKEW) > now);
        cluster.removed.entry(id).or_insert(cluster.certificates_expire_by.max(now.plus(expiry)));
        let rules = cluster.firewall.rules().iter().filter(|rule| rule.clients.node != Some(id)).copied();
        cluster.firewall = rules.collect();
        self.put_cluster(cluster);
        Ok(())
    }

    pub(super) fn set_manager(&mut self, id: NodeId, manager: Option<&RaftMember>) -> Result<(), ApplyError> {
        let node = self.node(id)?;
        if node.manager.as_ref() != manager {
            self.put_node(Node { manager: manager.cloned(), ..node });
        }
        Ok(())
    }

    /// Marks a node as having left. It stays in the node list, without a key, until an operator removes it. Its ID is
    /// never reused.
    pub(super) fn node_left(&mut self, id: NodeId) -> Result<(), ApplyError> {
        let node = self.node(id)?;
        if node.spec.role == NodeRole::Manager && self.is_last_manager(id) {
            return Err(ApplyError::LastManager { node: id });
        }
        let spec = NodeSpec { role: NodeRole::Worker, ..node.spec.clone() };
        self.put_node(Node { key: Vec::new(), agent_key: Vec::new(), state: NodeState::Down, spec, ..node });
        // If the machine joins again, its containers claim the same addresses as a new node.
        self.update_claims(id, &[]);
        Ok(())
    }

    /// Makes one node the only manager. The other managers may still be running, so they are removed and blocked from
    /// rejoining.
    pub(super) fn force_new_cluster(&mut self, command: &ForceNewCluster) -> Result<(), ApplyError> {
        let ForceNewCluster { node: id, key, manager, address } = command.clone();
        if self.cluster()?.identity.is_none() {
            return Err(ApplyError::NotInSwarm);
        }
        // Fencing tokens are state versions. Jump ahead so that all new tokens exceed any token that the old cluster
        // issued after this state was saved.
        self.version = self.version.saturating_add(RECOVERY_VERSION_JUMP);
        let is_manager = |node: &&Node| node.spec.role == NodeRole::Manager || node.manager.is_some();
        let others: Vec<Node> =
            self.state.nodes.values().filter(|node| node.id != id).filter(is_manager).cloned().collect();
        // A manager that had joined has lost its ID with its state, but keeps its labels.
        let replaced = others.iter().find(|other| other.address == address && !self.state.nodes.contains_key(&id));

        for other in &others {
            let spec = NodeSpec { role: NodeRole::Worker, ..other.spec.clone() };
            let demoted = Node { spec, manager: None, ..other.clone() };
            self.put_node(demoted.clone());
            self.remove_node(other.id, true)?;

            // Without this node's description, the task would start on another copy before an operator has chosen.
            if self.has_awaited_copy(other) {
                self.put_node(demoted);
                self.node_left(other.id)?;
            }
        }
        let mut cluster = self.cluster()?;
        // Block the removed managers permanently, because they have the CA key and can renew their certificates
        // forever.
        cluster.removed.extend(others.iter().map(|other| (other.id, Timestamp(i64::MAX))));
        cluster.removed.remove(&id);
        self.put_cluster(cluster);
        let known = self.state.nodes.get(&id).cloned().unwrap_or_else(|| {
            let mut node = Node::new(id, self.new_meta(), NodeDescription::default(), NodeState::Unknown);
            node.spec.labels = replaced.map(|other| other.spec.labels.clone()).unwrap_or_default();
            node
        });
        let spec = NodeSpec { role: NodeRole::Manager, ..known.spec.clone() };
        self.put_node(Node { spec, key, manager: Some(manager), address, ..known });
        Ok(())
    }
}
