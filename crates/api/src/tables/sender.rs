//! The manager's side of the transfer of tables.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost::Message;

use super::{Compression, DIGESTS_MAX, Delta, Digest, Table};
use crate::dispatcher::{TableUpdate, TableUpdates};

/// The size in bytes at which a message is complete. A gRPC stream keeps a buffer as large as its largest message.
const BATCH_BYTES: usize = 8 << 10;

/// The tables that one session has sent.
#[derive(Debug, Default)]
pub struct TableSender {
    /// Sorted by ID.
    sent: Vec<Arc<Table>>,
    /// The tables that the agent had when it connected. Empty after the first update.
    held: BTreeSet<Digest>,
    compression: Compression,
}

enum Change {
    Added(Arc<Table>),
    /// The agent has the table from an earlier session.
    Kept(Arc<Table>),
    Replaced {
        old: Arc<Table>,
        new: Arc<Table>,
    },
    Removed(Arc<Table>),
}

impl TableSender {
    /// Creates the sender for an agent whose hello message has these `table_digests`.
    pub fn new(table_digests: &[u8], compression: Compression) -> Self {
        let (digests, _): (&[Digest], _) = table_digests.as_chunks();
        Self { sent: Vec::new(), held: digests.iter().take(DIGESTS_MAX).copied().collect(), compression }
    }

    /// Returns the messages after which the agent has exactly `tables`, which must be sorted by ID. Each message is
    /// built on demand, so that a slow agent holds little of the manager's memory.
    pub fn update(&mut self, tables: &[Arc<Table>]) -> impl Iterator<Item = TableUpdates> + use<> {
        let mut changes = self.changes(tables).into_iter();
        let compression = self.compression;
        std::iter::from_fn(move || {
            let mut updates = Vec::new();
            let mut bytes = 0;
            while bytes < BATCH_BYTES
                && let Some(change) = changes.next()
            {
                let update = change.encode(compression);
                bytes += update.encoded_len();
                updates.push(update);
            }
            (!updates.is_empty()).then_some(TableUpdates { updates })
        })
    }

    fn changes(&mut self, tables: &[Arc<Table>]) -> Vec<Change> {
        let held = std::mem::take(&mut self.held);
        let mut changes = Vec::new();
        if self.sent.iter().map(Arc::as_ptr).eq(tables.iter().map(Arc::as_ptr)) {
            return changes;
        }

        let mut sent = std::mem::replace(&mut self.sent, tables.to_vec()).into_iter().peekable();
        for new in tables {
            changes.extend(std::iter::from_fn(|| sent.next_if(|old| old.id() < new.id())).map(Change::Removed));
            match sent.next_if(|old| old.id() == new.id()) {
                Some(old) if old.encoded().digest == new.encoded().digest => {}
                Some(old) => changes.push(Change::Replaced { old, new: new.clone() }),
                None if held.contains(&new.encoded().digest) => changes.push(Change::Kept(new.clone())),
                None => changes.push(Change::Added(new.clone())),
            }
        }

        changes.extend(sent.map(Change::Removed));
        changes
    }
}

impl Change {
    fn encode(&self, compression: Compression) -> TableUpdate {
        let (table, delta) = match self {
            Self::Added(table) => (table, table.delta_from(None, compression)),
            Self::Kept(table) => (table, Delta::default()),
            Self::Replaced { old, new } => (new, new.delta_from(Some(old.encoded()), compression)),
            Self::Removed(table) => return TableUpdate { table: Some(table.id().into()), ..TableUpdate::default() },
        };

        let encoded = table.encoded();
        TableUpdate {
            table: Some(table.id().into()),
            digest: encoded.digest.to_vec(),
            delta: delta.bytes,
            version: encoded.version,
            is_compressed: delta.is_compressed,
        }
    }
}
