//! Simulates `orca swarm restore`. The nodes keep running, and know a newer state than the managers.

use manager::backups::recovery::restore;
use manager::state::{ForceNewCluster, State};
use model::RaftMember;

use super::World;
use super::invariants::Observation;

impl World {
    /// Replaces the cluster state with `backup`, with the first node as the only manager.
    pub(crate) fn restore(&mut self, backup: &State) {
        self.trace.record(self.queue.now(), format!("the backup of version {} is restored", backup.version));

        let seed = ForceNewCluster {
            node: self.nodes[0].id,
            key: vec![1],
            manager: RaftMember { raft: 1, address: "192.0.2.1:2377".into() },
            address: "192.0.2.1".into(),
        };
        match restore(backup, seed, self.leader_wall_time()) {
            Ok(state) => self.manager.state = state,
            Err(error) => return self.record_violation(format!("the restore was rejected: {error}")),
        }

        self.depose_leader();
        // No proposal of the former managers can reach the new log.
        self.manager.confirmed = true;
        self.check_invariants(&Observation::Restored);
    }
}
