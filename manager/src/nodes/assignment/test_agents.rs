//! Delivers assignments to agents as the dispatcher does, and compares them with a computation from scratch.

use api::tables::{AssignmentReceiver, Compression, TableSender};
use model::{AssignmentsDiff, NodeId};
use prost::Message;

use super::{AffectedNodes, AssignmentTracker, Changes, SharedTables, assignments};
use crate::state::State;

#[derive(Default)]
pub struct TestAgents {
    state: State,
    shared: SharedTables,
    pub sessions: Vec<(NodeId, AssignmentTracker, TableSender, AssignmentReceiver)>,
}

impl TestAgents {
    pub fn new(nodes: impl Iterator<Item = NodeId>) -> Self {
        let session = |node| (node, Default::default(), Default::default(), Default::default());
        Self { sessions: nodes.map(session).collect(), ..Self::default() }
    }

    /// Moves all agents to a new leader.
    pub fn fail_over(&mut self) {
        (self.state, self.shared) = Default::default();
        for (_, tracker, sender, receiver) in &mut self.sessions {
            *tracker = AssignmentTracker::default();
            *sender = TableSender::new(&receiver.start_session(), Compression::Zstd);
        }
    }

    /// Updates the affected agents to `state`, and returns the size of the table updates in bytes.
    pub fn sync(&mut self, state: &State) -> usize {
        let before = std::mem::replace(&mut self.state, state.clone());
        let affected = AffectedNodes::between(&before, state);
        let mut bytes = 0;
        self.shared.invalidate(&affected);
        for (node, tracker, sender, receiver) in &mut self.sessions {
            let mut due = Changes::default();
            let mut diff = AssignmentsDiff::default();
            if affected.contains(*node) {
                due.merge(&affected, *node);
                diff = tracker.update(state, &mut self.shared, *node, &due, |_| ());
            }

            for message in sender.update(tracker.tables()) {
                bytes += message.encoded_len();
                receiver.stage(message).unwrap();
            }

            let received = receiver.apply(*node, diff, before.cluster.is_none()).unwrap();
            let unknown = received.diff(&assignments(state, *node));
            assert!(unknown.is_empty(), "node {node} is missing assignment changes: {unknown:?}");
        }
        bytes
    }
}
