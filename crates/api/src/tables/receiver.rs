//! The agent's side of the transfer of tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Assignments, AssignmentsDiff, NodeId};
use prost::Message;

use super::{Content, DIGESTS_MAX, Encoded, TableId, delta};
use crate::Error;
use crate::dispatcher::{TableRows, TableUpdate, TableUpdates};

/// Assembles a node's assignments from diffs and tables. It keeps the tables from one session to the next.
#[derive(Debug, Default)]
pub struct AssignmentReceiver {
    tables: BTreeMap<TableId, Encoded>,
    /// The tables that were named since the session's last diff.
    staged: BTreeSet<TableId>,
    /// `None` until the session has delivered a full set.
    assigned: Option<Arc<Assignments>>,
}

impl AssignmentReceiver {
    /// Starts a session, and returns the `table_digests` for its hello message.
    pub fn start_session(&mut self) -> Vec<u8> {
        self.staged.clear();
        self.assigned = None;
        self.tables.values().take(DIGESTS_MAX).flat_map(|table| table.digest).collect()
    }

    /// Updates the tables. The assignments change with the next [`apply`](Self::apply).
    ///
    /// # Errors
    /// Fails if an update is malformed or does not match its digest. The session must end, and the next one delivers
    /// that table in full.
    pub fn stage(&mut self, message: TableUpdates) -> Result<(), Error> {
        for TableUpdate { table, digest, delta, version, is_compressed } in message.updates {
            let id = TableId::try_from(table.ok_or(Error::Missing("table"))?)?;
            self.staged.insert(id);
            let old = self.tables.remove(&id).unwrap_or_default();
            if digest == old.digest {
                self.tables.insert(id, Encoded { version, ..old });
            } else if !digest.is_empty() {
                let delta = if is_compressed { delta::decompress(&delta).ok_or_else(|| damaged(id))? } else { delta };
                let new =
                    delta::apply(&old.rows, &delta).map(|rows| Encoded { digest: id.digest(&rows), rows, version });
                self.tables.insert(id, new.filter(|new| digest == new.digest).ok_or_else(|| damaged(id))?);
            }
        }
        Ok(())
    }

    /// Applies a diff together with the staged tables, and returns the complete assignments of `node`.
    ///
    /// # Errors
    /// Fails if a table is malformed, or if the session's first diff is not full.
    pub fn apply(&mut self, node: NodeId, diff: AssignmentsDiff, is_full: bool) -> Result<Arc<Assignments>, Error> {
        let mut staged = std::mem::take(&mut self.staged);
        if is_full {
            self.tables.retain(|id, _| staged.contains(id));
            self.assigned = Some(Arc::default());
        }

        let mut next = Arc::unwrap_or_clone(self.assigned.take().ok_or(Error::Missing("assignments.full"))?);
        // The diff replaces these networks, including their prefixes.
        let replaced = diff.upserts.networks.keys().copied().map(TableId::Prefixes);
        staged.extend(replaced.filter(|id| self.tables.contains_key(id)));
        next.apply(diff);
        next.peers.retain(|peer, _| !staged.contains(&TableId::of_peer(*peer)));
        next.endpoints.retain(|service, _| !staged.contains(&TableId::Endpoint(*service)));

        for (id, table) in staged.iter().filter_map(|id| self.tables.get_key_value(id)) {
            let rows = TableRows::decode(&table.rows[..]).map_err(|_| damaged(*id))?;
            Content::from_rows(*id, rows, table.version)?.add_to(&mut next, node);
        }
        Ok(self.assigned.insert(Arc::new(next)).clone())
    }
}

fn damaged(id: TableId) -> Error {
    Error::Invalid { field: "table.delta", value: format!("a damaged update of {id:?}") }
}
