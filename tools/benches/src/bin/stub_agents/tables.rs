//! The shared tables of one stub agent. It keeps only their digests, because one machine could not hold the content
//! for thousands of agents.

use std::collections::BTreeMap;

use api::dispatcher::TableUpdates;
use api::tables::TableId;

use crate::BoxError;

#[derive(Default)]
pub struct TableDigests {
    /// Each digest with the number of the session that last named the table.
    digests: BTreeMap<TableId, (Vec<u8>, u64)>,
    session: u64,
}

impl TableDigests {
    /// Returns the digests for a hello message.
    pub fn start_session(&mut self) -> Vec<u8> {
        self.session += 1;
        self.digests.values().flat_map(|(digest, _)| digest).copied().collect()
    }

    pub fn stage(&mut self, message: TableUpdates) -> Result<(), BoxError> {
        for update in message.updates {
            let id = TableId::try_from(update.table.ok_or("a table update has no ID")?)?;
            if update.digest.is_empty() {
                self.digests.remove(&id);
            } else {
                self.digests.insert(id, (update.digest, self.session));
            }
        }
        Ok(())
    }

    /// Drops the tables that a full set of assignments does not include.
    pub fn apply(&mut self, is_full: bool) {
        if is_full {
            self.digests.retain(|_, (_, session)| *session == self.session);
        }
    }
}
