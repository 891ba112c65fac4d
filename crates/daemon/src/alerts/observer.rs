//! Finds the problems in the state of a local manager.

use explain::Snapshot;
use manager::server::control::ClusterReader;
use model::access::{Principal, Role};
use model::{Alert, NodeConditions};
use tonic::Status;

use crate::policy::Redact;

/// A copy of the state as a viewer reads it, so that no alert can quote a secret or an environment value.
pub struct Observer {
    reader: ClusterReader,
    pub snapshot: Snapshot,
}

impl Observer {
    /// Creates an observer that has read nothing yet.
    pub fn new(reader: ClusterReader) -> Self {
        Self { reader, snapshot: Snapshot::default() }
    }

    /// Updates the copy, and returns its problems. `local` has the current conditions of this node.
    pub async fn find(mut self, local: NodeConditions) -> Result<(Self, Vec<Alert>), Status> {
        let task = tokio::task::spawn_blocking(move || {
            self.catch_up()?;
            self.set_disk_conditions(local);

            let found = explain::alerts::find(&self.snapshot);
            Ok::<_, Status>((self, found))
        });
        task.await.map_err(|error| Status::internal(error.to_string()))?
    }

    fn catch_up(&mut self) -> Result<(), Status> {
        let viewer = Principal::new("alerts", Role::Viewer);
        self.snapshot.now = manager::raft::store::now();

        loop {
            let mut update = self.reader.read();
            let is_complete = !update.partial;
            update.redact(&viewer);
            self.snapshot.apply(update)?;
            if is_complete {
                return Ok(());
            }
        }
    }

    /// Corrects the leader's own node. A leader whose disk is full cannot write that fact to the state.
    fn set_disk_conditions(&mut self, local: NodeConditions) {
        let Some(mut node) = self.snapshot.leader.and_then(|id| self.snapshot.node(id)).cloned() else { return };

        // The condition of a stalled log counts only on a ready member of a swarm's Raft group.
        if local.raft_stalled || local.disk_failed {
            node.state = model::NodeState::Ready;
            node.manager.get_or_insert(model::RaftMember { raft: 0, address: String::new() });
        }

        let conditions = &mut node.description.conditions;
        conditions.disk_pressure = local.disk_pressure;
        conditions.disk_failed = local.disk_failed;
        conditions.raft_stalled = local.raft_stalled;
        self.snapshot.state.put_node(node);
    }
}
