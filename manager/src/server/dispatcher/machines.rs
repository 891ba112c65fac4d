//! Keeps one machine per node.
//!
//! A hello with a new boot ID comes from a reboot or from a clone. The leader challenges the machine that has held the
//! node so far, which can respond only in the second case.

use std::collections::BTreeMap;
use std::time::Duration;

use api::dispatcher::manager_message::Message as ToAgent;
use api::dispatcher::{Challenge, ManagerMessage};
use model::{NodeDescription, NodeId, NodeState};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

use crate::raft::store;
use crate::scheduling::timing::{Timing, fencing_delay, longest_lease};
use crate::state::State;

/// How long the owner has to respond, in addition to the time that it may need to reconnect in a large cluster.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A machine's request for a node's session.
pub struct Applicant<'a> {
    pub node: NodeId,
    pub description: &'a NodeDescription,
    /// Whether the machine has been rejected before, possibly by another leader.
    pub is_clone: bool,
    /// Whether the machine is the leader's own.
    pub is_local: bool,
    pub arrived_at: Instant,
}

/// The decision about an [`Applicant`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Admit,
    /// The owner may still respond.
    Wait,
    Reject,
}

/// The machine that holds a node.
struct Owner {
    boot_id: u64,
    /// The queue of the machine's latest session, unless that session has yet to start.
    session: Option<mpsc::WeakSender<Result<ManagerMessage, Status>>>,
    responded_at: Option<Instant>,
    /// The latest time at which the node may have been given a lease.
    leased_at: Instant,
    /// How long after `leased_at` the singletons of an earlier owner may keep running.
    lease_delay: Duration,
}

impl Owner {
    fn new(boot_id: u64, now: Instant) -> Self {
        Self { boot_id, session: None, responded_at: None, leased_at: now, lease_delay: Duration::ZERO }
    }

    /// Decides about an applicant. `is_gone` says that the owner has disconnected, or has had enough time to respond.
    fn judge(&self, applicant: &Applicant<'_>, is_gone: bool) -> Verdict {
        if applicant.is_local || applicant.description.boot_id == self.boot_id {
            Verdict::Admit
        } else if applicant.is_clone || self.responded_at >= Some(applicant.arrived_at) {
            Verdict::Reject
        } else if is_gone {
            Verdict::Admit
        } else {
            Verdict::Wait
        }
    }
}

/// The owners of the nodes that have connected, and the Raft term for which they are valid.
#[derive(Default)]
pub struct Machines(Mutex<(u64, BTreeMap<NodeId, Owner>)>);

impl Machines {
    /// Makes the applicant the owner of its node, or challenges the current owner.
    pub fn admit(&self, state: &State, term: u64, applicant: &Applicant<'_>, now: Instant) -> Verdict {
        let (known_term, owners) = &mut *self.0.lock();
        if term > *known_term {
            *known_term = term;
            owners.clear();
        }

        let boot_id = applicant.description.boot_id;
        let stored = state.nodes.get(&applicant.node);
        let stored_id = stored.map_or(boot_id, |node| node.description.boot_id);
        let owner = owners.entry(applicant.node).or_insert_with(|| Owner::new(stored_id, now));

        let session = owner.session.as_ref().and_then(mpsc::WeakSender::upgrade);
        let has_disconnected = owner.session.is_some() && session.is_none();
        let is_down = owner.boot_id == stored_id && stored.is_none_or(|node| node.state != NodeState::Ready);
        let is_late = now >= applicant.arrived_at + RESPONSE_TIMEOUT + Timing::of(state).reconnect_window;
        let verdict = owner.judge(applicant, has_disconnected || is_down || is_late);

        if verdict == Verdict::Admit {
            if owner.boot_id != boot_id && !applicant.is_local {
                owner.lease_delay = lease_delay(state, applicant.node);
            }
            owner.boot_id = boot_id;
            owner.session = None;
        } else if let Some(session) = session {
            // If the queue is full, the next call tries again.
            let _ = session.try_send(Ok(challenge(applicant.description)));
        }
        verdict
    }

    /// Records the session on which to challenge a machine. Returns `false` if it no longer holds the node.
    pub fn attach(&self, node: NodeId, boot_id: u64, session: &mpsc::Sender<Result<ManagerMessage, Status>>) -> bool {
        self.with_owner(node, boot_id, |owner| owner.session = Some(session.downgrade())).is_some()
    }

    /// Records that a machine has responded to a challenge.
    pub fn record_response(&self, node: NodeId, boot_id: u64, now: Instant) {
        self.with_owner(node, boot_id, |owner| owner.responded_at = Some(now));
    }

    /// Records a lease for a machine. Returns `false` instead if another machine may be running the node's singletons.
    pub fn try_lease(&self, node: NodeId, boot_id: u64, now: Instant) -> bool {
        let lease = |owner: &mut Owner| {
            let is_safe = now.duration_since(owner.leased_at) >= owner.lease_delay;
            if is_safe {
                owner.leased_at = now;
                owner.lease_delay = Duration::ZERO;
            }
            is_safe
        };
        self.with_owner(node, boot_id, lease).unwrap_or(false)
    }

    fn with_owner<T>(&self, node: NodeId, boot_id: u64, change: impl FnOnce(&mut Owner) -> T) -> Option<T> {
        let (_, owners) = &mut *self.0.lock();
        owners.get_mut(&node).filter(|owner| owner.boot_id == boot_id).map(change)
    }
}

/// Returns how long the node's singletons may outlast the last lease of a machine that is only cut off.
fn lease_delay(state: &State, node: NodeId) -> Duration {
    let leased = state.leased_tasks_on(node);
    let grace = leased.map(|task| task.spec.stop_grace()).max();
    grace.map_or(Duration::ZERO, |grace| fencing_delay(longest_lease(state, store::now()), grace))
}

fn challenge(applicant: &NodeDescription) -> ManagerMessage {
    let machine = match applicant.mesh {
        Some(mesh) => format!("{} at {}", applicant.hostname, mesh.address),
        None => applicant.hostname.clone(),
    };
    ManagerMessage { message: Some(ToAgent::Challenge(Challenge { machine })) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Command;
    use crate::test_fixture::{TestCluster, node, rolling, stack};

    /// The boot ID of the fixture's nodes.
    const ORIGINAL: u64 = 0;
    const OTHER: u64 = 1;

    /// A new leader of a cluster whose only node runs a singleton.
    struct Leader {
        world: TestCluster,
        machines: Machines,
        start: Instant,
    }

    impl Leader {
        fn new() -> Self {
            let mut world = TestCluster::new(1);
            world.up(stack([model::ServiceSpec { singleton: true, ..rolling("web", |_| ()) }])).unwrap();
            world.finish();
            Self { world, machines: Machines::default(), start: Instant::now() }
        }

        fn admit(&self, boot_id: u64, is_clone: bool, waited: Duration) -> Verdict {
            let description = &NodeDescription { boot_id, ..NodeDescription::default() };
            let applicant = Applicant { node: node(1), description, is_clone, is_local: false, arrived_at: self.start };
            self.machines.admit(&self.world.state, 1, &applicant, self.start + waited)
        }
    }

    #[test]
    fn clone_that_reaches_a_new_leader_first_is_rejected_once_the_original_responds() {
        let leader = Leader::new();
        assert_eq!(leader.admit(OTHER, false, Duration::ZERO), Verdict::Wait);
        assert_eq!(leader.admit(ORIGINAL, false, Duration::ZERO), Verdict::Admit);

        let (session, mut messages) = mpsc::channel(1);
        assert!(leader.machines.attach(node(1), ORIGINAL, &session));
        assert_eq!(leader.admit(OTHER, false, Duration::ZERO), Verdict::Wait);
        assert!(messages.try_recv().is_ok());

        leader.machines.record_response(node(1), ORIGINAL, leader.start);
        assert_eq!(leader.admit(OTHER, false, RESPONSE_TIMEOUT), Verdict::Reject);
        assert!(leader.machines.try_lease(node(1), ORIGINAL, leader.start));
    }

    #[test]
    fn rebooted_node_is_admitted_as_soon_as_its_old_session_has_closed() {
        let leader = Leader::new();
        leader.admit(ORIGINAL, false, Duration::ZERO);
        leader.machines.attach(node(1), ORIGINAL, &mpsc::channel(1).0);

        assert_eq!(leader.admit(OTHER, false, Duration::ZERO), Verdict::Admit);
    }

    #[test]
    fn down_node_goes_to_the_first_machine_that_is_not_a_known_clone() {
        let mut leader = Leader::new();
        leader.world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);

        assert_eq!(leader.admit(7, true, RESPONSE_TIMEOUT), Verdict::Reject);
        assert_eq!(leader.admit(OTHER, false, Duration::ZERO), Verdict::Admit);
        assert_eq!(leader.admit(8, false, Duration::ZERO), Verdict::Wait);
    }

    #[test]
    fn successor_of_a_silent_machine_waits_for_its_singletons_to_stop() {
        let leader = Leader::new();
        assert_eq!(leader.admit(OTHER, false, RESPONSE_TIMEOUT), Verdict::Admit);

        let may_lease =
            |boot_id, seconds| leader.machines.try_lease(node(1), boot_id, leader.start + Duration::from_secs(seconds));
        assert!(!may_lease(OTHER, 15));
        assert!(!may_lease(ORIGINAL, 30));
        assert!(may_lease(OTHER, 30));
    }
}
