//! One consistent version of the cluster state, and how outages change it.

use std::ops::{Deref, DerefMut};

use model::{NodeId, Timestamp};
use tonic::Status;

use super::status::{ConnectionState, ConnectionStatus, Notice};

/// How long a recovery or a leader change is announced, in seconds.
const NOTICE_SECONDS: i64 = 60;

/// The cluster state, and whether it is current. During an outage, it is the last known state.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    pub status: ConnectionStatus,
    known: explain::Snapshot,
}

impl From<explain::Snapshot> for Snapshot {
    fn from(known: explain::Snapshot) -> Self {
        Self { status: ConnectionStatus::default(), known }
    }
}

impl Deref for Snapshot {
    type Target = explain::Snapshot;

    fn deref(&self) -> &explain::Snapshot {
        &self.known
    }
}

impl DerefMut for Snapshot {
    fn deref_mut(&mut self) -> &mut explain::Snapshot {
        &mut self.known
    }
}

impl Snapshot {
    /// Returns the snapshot if it has a state to show.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` with the reason, for example on a worker or a locked manager.
    pub fn require(&self) -> Result<&Self, Status> {
        if self.loaded { Ok(self) } else { Err(Status::unavailable(self.status.message.clone())) }
    }

    /// Returns whether the first attempt to load the state is still in progress.
    pub fn is_connecting(&self) -> bool {
        self.status.state == ConnectionState::Connecting
    }

    /// Returns the leader, unless the cluster is known to have lost it.
    pub fn current_leader(&self) -> Option<NodeId> {
        self.leader.filter(|_| self.status.state != ConnectionState::NoLeader)
    }

    /// Takes over the cluster state of `current`, and announces a recovery or a new leader.
    pub(super) fn connected(&mut self, current: Self) {
        let recovery = match self.status.state {
            ConnectionState::Unreachable => Some("Reconnected to the daemon.".to_owned()),
            ConnectionState::NoLeader => Some("Reconnected to the cluster.".to_owned()),
            _ => None,
        };

        let elected = current.leader.filter(|new| self.leader.is_some_and(|old| old != *new));
        let elected = elected.and_then(|id| current.node(id)).map(|it| format!("The leader changed to {}.", it.name()));
        let message = Vec::from_iter(recovery.into_iter().chain(elected)).join(" ");
        let notice = (!message.is_empty()).then_some(Notice { at: self.now.0 / 1_000_000, message });
        let notice = notice.or(self.status.notice.take());
        self.replace_state(current.known);
        self.status = ConnectionStatus { notice, ..ConnectionStatus::new(ConnectionState::Connected, "") };
    }

    /// Records why the state is no longer current. Forgets the state if the client may no longer read it.
    pub(super) fn disconnected(&mut self, status: ConnectionStatus) {
        if !matches!(status.state, ConnectionState::Unreachable | ConnectionState::NoLeader) {
            self.replace_state(explain::Snapshot { is_swarm: self.is_swarm, ..Default::default() });
        }
        self.status = status;
    }

    fn replace_state(&mut self, other: explain::Snapshot) {
        let local_error = std::mem::take(&mut self.local_error);
        self.known = explain::Snapshot { now: self.now, local_node: self.local_node, local_error, ..other };
    }

    /// Advances the time, which expires the notice.
    pub(super) fn set_time(&mut self, now: Timestamp) {
        self.now = now;
        self.status.notice.take_if(|notice| now.unix_seconds() - notice.at / 1000 > NOTICE_SECONDS);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use api::control::ClusterUpdate;

    use super::*;
    use crate::cluster::test_fixture::{cluster, node_id, running_task};

    fn notice(snapshot: &Snapshot) -> Option<&str> {
        snapshot.status.notice.as_ref().map(|notice| notice.message.as_str())
    }

    #[test]
    fn applies_changes_and_recognizes_heartbeats() {
        let mut snapshot = Snapshot::default();
        let task = running_task(1, 1);
        let at = |version| ClusterUpdate { version, ..ClusterUpdate::default() };
        let tasks = vec![task.clone().into()];
        let waiting = [(task.id.to_string(), "delayed".into())].into();
        assert!(snapshot.apply(at(1)).unwrap());
        assert!(snapshot.apply(ClusterUpdate { tasks, waiting, ..at(1) }).unwrap());
        assert!(!snapshot.apply(at(1)).unwrap());
        assert_eq!((snapshot.task(task.id), snapshot.waiting(task.id)), (Some(&task), Some("delayed")));
        assert!(snapshot.apply(ClusterUpdate { unreachable: vec![node_id(2).to_string()], ..at(1) }).unwrap());
        assert!(snapshot.apply(ClusterUpdate { removed_tasks: vec![task.id.to_string()], ..at(2) }).unwrap());
        assert_eq!(snapshot.tasks().count(), 0);
    }

    #[test]
    fn announces_a_new_leader_and_a_recovery_for_a_while() {
        let mut snapshot = Snapshot::default();
        snapshot.connected(cluster());
        assert_eq!(notice(&snapshot), None);
        for _ in 0..2 {
            snapshot.connected(explain::Snapshot { leader: Some(node_id(2)), ..cluster().known }.into());
            assert_eq!(notice(&snapshot), Some("The leader changed to n2."));
        }

        snapshot.disconnected(ConnectionStatus::new(ConnectionState::Unreachable, "refused"));
        snapshot.connected(cluster());
        assert_eq!(notice(&snapshot), Some("Reconnected to the daemon. The leader changed to n1."));
        snapshot.set_time(snapshot.now.plus(Duration::from_secs(61)));
        assert_eq!(notice(&snapshot), None);
    }

    #[test]
    fn keeps_the_state_during_an_outage_but_not_after_a_demotion() {
        let mut snapshot = cluster();
        snapshot.disconnected(ConnectionStatus::new(ConnectionState::NoLeader, "no quorum"));
        assert_eq!(snapshot.require().unwrap().nodes().count(), 3);
        snapshot.disconnected(ConnectionStatus::new(ConnectionState::Worker, "not a manager"));
        assert_eq!(snapshot.require().unwrap_err().message(), "not a manager");
        assert_eq!((snapshot.nodes().count(), snapshot.local_node), (0, Some(node_id(1))));
    }
}
