//! Caches the parts of the assignments that many nodes share, so that each is computed and stored once. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::tables::{Content, Table, TableId};
use model::NodeId;

use super::{AffectedNodes, View, endpoint, peer, prefixes, visible_containers};
use crate::state::State;

/// The tables of the current state, built on demand. Every state change must be passed to
/// [`invalidate`](Self::invalidate).
#[derive(Debug, Clone, Default)]
pub struct SharedTables {
    tables: BTreeMap<TableId, BTreeMap<View, Arc<Table>>>,
    nodes_with_containers: Option<Vec<NodeId>>,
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
