//! Caches the parts of the assignments that many nodes share, so that each is computed and stored once. Pure.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use api::tables::{Content, Table, TableId};
use model::{ConfigId, NodeId};

use super::{AffectedNodes, View, endpoint, images, peer, prefixes, visible_containers};
use crate::state::State;

/// The tables of the current state, built on demand. Every state change must be passed to
/// [`invalidate`](Self::invalidate).
#[derive(Debug, Clone, Default)]
pub struct SharedTables {
    tables: BTreeMap<TableId, BTreeMap<View, Arc<Table>>>,
    nodes_with_containers: Option<Vec<NodeId>>,
    images: Option<Arc<BTreeMap<String, String>>>,
    /// The payloads that sessions hold. The data behind an ID never changes.
    configs: BTreeMap<ConfigId, Weak<Vec<u8>>>,
}

impl SharedTables {
    /// Drops what a state change may have made stale.
    pub fn invalidate(&mut self, affected: &AffectedNodes) {
        for id in &affected.tables {
            self.tables.remove(id);
        }
        if affected.changes.containers || affected.changes.everything {
            self.nodes_with_containers = None;
        }
        if affected.changes.images || affected.changes.everything {
            self.images = None;
        }
    }

    /// Returns the images that the cluster needs.
    pub(super) fn images(&mut self, state: &State) -> Arc<BTreeMap<String, String>> {
        self.images.get_or_insert_with(|| Arc::new(images::needed(state))).clone()
    }

    /// Returns the payload of a config, or `None` if it does not exist.
    pub(super) fn config(&mut self, state: &State, id: ConfigId) -> Option<Arc<Vec<u8>>> {
        let config = state.config(id)?;
        if let Some(data) = self.configs.get(&id).and_then(Weak::upgrade) {
            return Some(data);
        }

        if self.configs.len() > 2 * state.configs.len() {
            self.configs.retain(|known, _| state.configs.contains_key(known));
        }

        let data = Arc::new(config.spec.data.clone());
        self.configs.insert(id, Arc::downgrade(&data));
        Some(data)
    }

    /// Returns a table, or `None` if its network or service does not exist.
    pub(super) fn get(&mut self, state: &State, id: TableId, view: View) -> Option<Arc<Table>> {
        if let Some(table) = self.tables.get(&id).and_then(|views| views.get(&view)) {
            return Some(table.clone());
        }
        let table = Arc::new(Table::new(content(state, id, view)?));
        self.tables.entry(id).or_default().insert(view, table.clone());
        Some(table)
    }

    /// Returns the nodes whose standalone containers other nodes may see.
    pub(super) fn nodes_with_containers(&mut self, state: &State) -> &[NodeId] {
        self.nodes_with_containers.get_or_insert_with(|| {
            state.nodes.values().filter(|node| !visible_containers(Some(node)).is_empty()).map(|node| node.id).collect()
        })
    }
}

fn content(state: &State, id: TableId, view: View) -> Option<Content> {
    Some(match id {
        TableId::Peers(shard) => {
            let nodes = state.nodes.iter().filter(|(node, _)| TableId::of_peer(**node) == id);
            Content::Peers(shard, nodes.filter_map(|(id, node)| Some((*id, peer(node)?))).collect())
        }
        TableId::Prefixes(network) => Content::Prefixes(network, prefixes(state, state.networks.get(&network)?)),
        TableId::Endpoint(service) => Content::Endpoint(Box::new(endpoint(state, state.services.get(&service)?, view))),
    })
}

#[cfg(test)]
mod tests {
    use model::{
        Availability, MeshKey, NodeDescription, NodeRole, RootCa, ServiceMode, ServiceSpec, WireGuardEndpoint,
    };

    use super::*;
    use crate::nodes::assignment::test_agents::TestAgents;
    use crate::state::Command;
    use crate::test_fixture::{TestCluster, description, node, service, stack};

    const NODES: u8 = 100;
    const AGENTS: usize = 2;

    fn register(number: u8, edit: fn(&mut NodeDescription)) -> Command {
        let key = MeshKey::new([number; 32]);
        let address = [192, 0, 2, number].into();
        let mesh = Some(WireGuardEndpoint {
            key,
            address,
            port: 2378,
            images: None,
            mtu: None,
            stale_since: None,
            terminates_tls: false,
        });
        let mut description = NodeDescription { mesh, ..description() };
        edit(&mut description);
        Command::RegisterNode { node: node(number.into()), description }
    }

    fn join(world: &mut TestCluster, number: u8) {
        let address = format!("192.0.2.{number}");
        let role = NodeRole::Worker;
        let availability = Availability::Active;
        let admit = Command::AdmitNode { node: node(number.into()), key: vec![number], role, address, availability };
        world.apply([admit, register(number, |_| ())]);
    }

    /// Builds a swarm with a global service on an overlay network.
    fn swarm() -> (TestCluster, TestAgents) {
        let mut world = TestCluster::new(0);
        let (ca, signer, ca_key, worker_secret, manager_secret, unlock_key) = Default::default();
        world.state.cluster_mut().identity =
            Some(RootCa { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next: None });
        (1..=NODES).for_each(|number| join(&mut world, number));
        world.up(stack([ServiceSpec { mode: ServiceMode::Global, ..service("web") }])).unwrap();
        world.converge();
        let mut agents = TestAgents::new((1..).map(node).take(AGENTS));
        assert!(agents.sync(&world.state) > AGENTS * 20_000);
        (world, agents)
    }

    #[test]
    fn sessions_hold_no_copy_of_peers_prefixes_or_endpoints() {
        let (_, agents) = swarm();
        let [first, second] = [0, 1].map(|at| &agents.sessions[at].1);
        assert!(first.tables().iter().map(Arc::as_ptr).eq(second.tables().iter().map(Arc::as_ptr)));
        assert!(first.own().peers.is_empty());
        assert!(first.own().endpoints.is_empty());
        assert!(first.own().networks.values().all(|network| network.remote_prefixes.is_empty()));
    }

    #[test]
    fn join_sends_only_new_rows_and_failover_only_digests() {
        let (mut world, mut agents) = swarm();
        join(&mut world, NODES + 1);
        world.converge();
        assert!(agents.sync(&world.state) < AGENTS * 600);
        agents.fail_over();
        assert!(agents.sync(&world.state) < AGENTS * 1000);
    }

    #[test]
    fn peer_is_stale_from_going_down_until_it_has_caught_up() {
        let (mut world, mut agents) = swarm();
        let went_down = Some(world.state.version + 1);
        let down = || Command::SetNodeState { node: node(2), state: model::NodeState::Down };
        let caught_up = || Command::NodeCaughtUp { node: node(2) };

        for (command, expected) in [
            (down(), went_down),
            (register(2, |_| ()), went_down),
            (down(), went_down),
            (caught_up(), went_down),
            (register(2, |_| ()), went_down),
            (caught_up(), None),
        ] {
            world.apply([command]);
            agents.sync(&world.state);
            assert_eq!(agents.sessions[0].1.complete(node(1)).peers[&node(2)].stale_since, expected);
        }
    }

    #[test]
    fn tables_follow_node_descriptions() {
        let (mut world, mut agents) = swarm();
        let edits: [fn(&mut NodeDescription); 4] = [
            |it| it.conditions.mesh_unreachable = true,
            |it| it.mesh = None,
            |it| it.conditions.disk_failed = true,
            |_| (),
        ];

        for edit in edits {
            for number in [1, NODES] {
                world.apply([register(number, edit)]);
                assert!(agents.sync(&world.state) > 0);
            }
        }
    }
}
