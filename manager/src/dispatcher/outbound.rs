//! Encodes a node's assignments in the form that its agent supports.

use api::dispatcher::TableUpdates;
use api::tables::TableSender;
use model::{Assignments, AssignmentsDiff, NodeId};

use crate::assignment::AssignmentTracker;

/// What a session has sent of the shared tables.
#[derive(Debug)]
pub enum Encoder {
    Tables(TableSender),
    /// An agent of an earlier release needs the content of the tables in its diffs, so its session keeps a copy.
    Inline(Box<Assignments>),
}

impl Encoder {
    /// Creates the encoder for an agent with these fields in its hello message.
    pub fn new(supports_tables: bool, table_digests: &[u8]) -> Self {
        if supports_tables { Self::Tables(TableSender::new(table_digests)) } else { Self::Inline(Box::default()) }
    }

    /// Returns the table updates to send, and the diff that follows them. `own` is the result of the tracker's update.
    pub fn encode(
        &mut self,
        tracker: &AssignmentTracker,
        node: NodeId,
        own: AssignmentsDiff,
    ) -> (Box<dyn Iterator<Item = TableUpdates> + Send>, AssignmentsDiff) {
        match self {
            Self::Tables(sender) => (Box::new(sender.update(tracker.tables())), own),
            Self::Inline(sent) => {
                let before = std::mem::replace(&mut **sent, tracker.complete(node));
                (Box::new(std::iter::empty()), before.diff(sent))
            }
        }
    }
}
