//! Reconciles the Raft membership with the managers in the cluster state, one change at a time.

use std::time::Duration;

use api::feature_level::FIRST_LEVEL;
use model::{Node, NodeId, NodeRole};

use super::backoff::Backoff;
use crate::error::Error;
use crate::raft::store::Store;
use crate::raft::{Member, missing_for_quorum};
use crate::state::{Command, State};

/// Delay before retrying a membership change.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A change to the Raft membership.
#[derive(Debug, Clone, PartialEq, Eq)]
enum MembershipChange {
    /// Add a manager as a learner, so that it catches up on the log.
    Add(u64, String),
    /// Promote a learner to a voter.
    Promote(u64),
    /// Update a member's address.
    SetAddress(u64, String),
    /// Remove a member that is no longer a manager.
    Remove(u64),
    /// Clear the Raft details of a demoted node that has already left the Raft group.
    ClearManager(NodeId),
    /// Transfer leadership to one of these members, so that the current leader can be removed.
    TransferLeadership(Vec<u64>),
}

/// Returns the changes that make the Raft membership match the state, in the order in which to try them.
fn pending_changes(state: &State, members: &[Member], own: u64) -> Vec<MembershipChange> {
    let managers = || state.nodes.raft_members().filter_map(|node| Some((node, node.manager.as_ref()?)));
    let is_manager = |node: &Node| node.spec.role == NodeRole::Manager;
    let member = |raft: u64| members.iter().find(|member| member.raft_id == raft);
    let joining =
        managers().filter(|(node, _)| is_manager(node)).filter_map(|(node, manager)| match member(manager.raft) {
            None => Some(MembershipChange::Add(manager.raft, manager.address.clone())),
            Some(member) if member.address != manager.address => {
                Some(MembershipChange::SetAddress(manager.raft, manager.address.clone()))
            }
            Some(member) => {
                (!member.is_voter && !node.key.is_empty()).then_some(MembershipChange::Promote(manager.raft))
            }
        });

    let departed = managers().filter(|(node, manager)| !is_manager(node) && member(manager.raft).is_none());
    let wanted =
        |member: &&Member| managers().any(|(node, manager)| manager.raft == member.raft_id && is_manager(node));
    let mut leaving: Vec<&Member> = members.iter().filter(|member| !wanted(member)).collect();

    // Remove unreachable members first, which is always safe and may allow further removals. The leader is removed
    // last, after it has transferred leadership.
    leaving.sort_by_key(|member| (member.raft_id == own, member.is_reachable));
    let candidates: Vec<u64> =
        members.iter().filter(|member| member.is_voter && wanted(member)).map(|it| it.raft_id).collect();
    let leaving = leaving.into_iter().filter_map(|member| match member.raft_id == own {
        false => Some(MembershipChange::Remove(member.raft_id)),
        // The last voter is never removed, regardless of the state.
        true => (!candidates.is_empty()).then(|| MembershipChange::TransferLeadership(candidates.clone())),
    });
    joining.chain(departed.map(|(node, _)| MembershipChange::ClearManager(node.id))).chain(leaving).collect()
}

/// Checks that the remaining managers would have a quorum without `node`. Without such a quorum, Raft keeps the node as
/// a voter, and this error explains why to the user who demotes it.
///
/// # Errors
/// Returns [`Error::WouldLoseQuorum`] with the unreachable managers.
pub fn check_demotion(state: &State, members: &[Member], node: NodeId) -> Result<(), Error> {
    let leaving = state.nodes.get(&node);
    let raft = leaving.and_then(|node| node.manager.as_ref()).map(|manager| manager.raft);
    let counts = members.iter().any(|member| Some(member.raft_id) == raft && member.is_voter && member.is_reachable);
    let Some(leaving) = leaving.filter(|_| counts) else { return Ok(()) };
    let node_by_raft_id =
        |raft: u64| state.nodes.raft_members().find(|node| node.manager.as_ref().is_some_and(|it| it.raft == raft));
    let stays = |node: &Node| node.id != leaving.id && node.spec.role == NodeRole::Manager;
    let unreachable = missing_for_quorum(members, |member| node_by_raft_id(member.raft_id).is_some_and(stays));
    if unreachable.is_empty() {
        return Ok(());
    }

    let name = |node: &Node| format!("{} ({})", node.description.hostname, node.id);
    Err(Error::WouldLoseQuorum {
        manager: name(leaving),
        silent: unreachable.into_iter().filter_map(node_by_raft_id).map(name).collect(),
    })
}

fn current_pending_changes(store: &Store) -> Vec<MembershipChange> {
    let state = store.snapshot();
    let is_initialized = state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
    if is_initialized { pending_changes(&state, &store.raft().members(), store.raft().id()) } else { Vec::new() }
}

/// Keeps the Raft membership in sync with the state. Runs for one leader term.
pub async fn run(store: &Store) {
    let mut changes = store.watch();
    let mut backoff = Backoff::default();
    loop {
        changes.mark_unchanged();
        let pending = current_pending_changes(store);
        if pending.is_empty() {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }

        match apply_first_possible(store, pending.clone()).await {
            Ok(()) => backoff.reset(),
            Err(error) => {
                // End the backoff early if a manager joins or leaves, so that the new change does not wait behind a
                // blocked one.
                let others =
                    async { while changes.changed().await.is_ok() && current_pending_changes(store) == pending {} };
                tokio::select! {
                    () = backoff.wait("failed to change the raft membership", &error) => {}
                    () = others => backoff.reset(),
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Applies the first change that succeeds, so that a blocked change does not hold up the others. If all fail, returns
/// the last error.
async fn apply_first_possible(store: &Store, pending: Vec<MembershipChange>) -> Result<(), Error> {
    let mut result = Ok(());
    for change in pending {
        tracing::info!(?change, "changing the raft membership");
        result = apply_change(store, change).await;
        match &result {
            Ok(()) => break,
            Err(error) => tracing::info!(%error, "raft membership change is postponed"),
        }
    }
    result
}

/// Checks that a learner can apply the log. It acknowledges entries before it applies them, so it would seem to be up
/// to date, and then stop as a voter.
async fn check_release(store: &Store, id: u64) -> Result<(), Error> {
    let reported = || store.raft().feature_level_of(id);
    let mut levels = store.raft().watch_feature_levels();
    drop(tokio::time::timeout(RETRY_DELAY, levels.wait_for(|_| reported().is_some())).await);
    let level = reported().ok_or(Error::Unreachable { manager: id })?;

    if can_apply_log(&store.snapshot(), level) { Ok(()) } else { Err(Error::OutdatedManager { manager: id }) }
}

/// Returns whether a manager with the feature level `level` can apply the log of this cluster.
pub fn can_apply_log(state: &State, level: u32) -> bool {
    let needed = state.cluster.as_ref().map_or(0, |cluster| cluster.level);
    level >= needed || needed < FIRST_LEVEL
}

async fn apply_change(store: &Store, change: MembershipChange) -> Result<(), Error> {
    let raft = store.raft();
    match change {
        MembershipChange::Add(id, address) => raft.add_learner(id, address).await,
        MembershipChange::Promote(id) => {
            check_release(store, id).await?;
            raft.promote(id).await
        }
        MembershipChange::SetAddress(id, address) => raft.set_address(id, address).await,
        MembershipChange::Remove(id) => raft.remove(id).await,
        MembershipChange::ClearManager(node) => {
            store.propose(vec![Command::SetManager { node, manager: None }]).await.map(|_| ())
        }
        MembershipChange::TransferLeadership(to) => {
            if !raft.transfer_leadership(&to).await {
                return Err(Error::Membership { reason: "no remaining manager can become the leader yet".into() });
            }
            tokio::time::sleep(RETRY_DELAY).await;
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Meta, NodeDescription, NodeId, NodeState, RaftMember};

    fn state(managers: &[(u128, u64, &str, NodeRole)]) -> State {
        let mut state = State::default();
        for (id, raft, address, role) in managers {
            let id = NodeId::from_random(*id);
            let mut node = Node::new(id, Meta::default(), NodeDescription::default(), NodeState::Ready);
            (node.key, node.spec.role) = (vec![1], *role);
            node.manager = Some(RaftMember { raft: *raft, address: (*address).into() });
            state.nodes.insert(id, node);
        }
        state
    }

    fn member(raft_id: u64, address: &str, is_voter: bool) -> Member {
        Member { raft_id, address: address.into(), is_voter, is_reachable: true }
    }

    #[test]
    fn membership_converges_one_change_at_a_time() {
        use NodeRole::{Manager, Worker};
        let two = state(&[(1, 10, "a", Manager), (2, 20, "b", Manager)]);
        let own = || member(10, "a", true);
        assert_eq!(pending_changes(&two, &[own()], 10), [MembershipChange::Add(20, "b".into())]);
        assert_eq!(pending_changes(&two, &[own(), member(20, "b", false)], 10), [MembershipChange::Promote(20)]);
        assert_eq!(
            pending_changes(&two, &[own(), member(20, "c", true)], 10),
            [MembershipChange::SetAddress(20, "b".into())]
        );
        assert_eq!(pending_changes(&two, &[own(), member(20, "b", true)], 10), []);

        let demoted = state(&[(1, 10, "a", Manager), (2, 20, "b", Worker)]);
        assert_eq!(pending_changes(&demoted, &[own(), member(20, "b", true)], 10), [MembershipChange::Remove(20)]);
        assert_eq!(pending_changes(&demoted, &[own()], 10), [MembershipChange::ClearManager(NodeId::from_random(2))]);

        // A demoted leader first transfers leadership. The new leader then removes it.
        let members = [own(), member(20, "b", true)];
        let own_demoted = state(&[(1, 10, "a", Worker), (2, 20, "b", Manager)]);
        assert_eq!(pending_changes(&own_demoted, &members, 10), [MembershipChange::TransferLeadership(vec![20])]);
        assert_eq!(pending_changes(&own_demoted, &members, 20), [MembershipChange::Remove(10)]);
        assert_eq!(
            pending_changes(&state(&[(1, 10, "a", Worker)]), &[own()], 10),
            [],
            "the last voter is never removed"
        );

        // Unreachable members are removed first, and a pending promotion does not block removals.
        let three = state(&[(1, 10, "a", Manager), (2, 20, "b", Worker), (3, 30, "c", Worker), (4, 40, "d", Manager)]);
        let unreachable = Member { is_reachable: false, ..member(30, "c", true) };
        let members = [own(), member(20, "b", true), unreachable, member(40, "d", false)];
        assert_eq!(
            pending_changes(&three, &members, 10),
            [MembershipChange::Promote(40), MembershipChange::Remove(30), MembershipChange::Remove(20)]
        );
    }

    #[test]
    fn demotion_that_would_lose_quorum_is_rejected() {
        let mut three =
            state(&[(1, 10, "a", NodeRole::Manager), (2, 20, "b", NodeRole::Manager), (3, 30, "c", NodeRole::Manager)]);
        let node = NodeId::from_random;
        three.nodes.modify(node(3), |it| it.description.hostname = "web3".into());
        let unreachable = Member { is_reachable: false, ..member(30, "c", true) };
        let mut members = [member(10, "a", true), member(20, "b", true), unreachable];
        let error = check_demotion(&three, &members, node(2)).unwrap_err().to_string();
        assert!(error.contains("web3"), "{error}");
        assert!(error.contains("does not respond"), "{error}");
        assert!(check_demotion(&three, &members, node(1)).is_err(), "the leader counts like any other voter");
        assert!(check_demotion(&three, &members, node(3)).is_ok(), "an unreachable manager can be demoted");

        three.nodes.modify(node(2), |it| it.spec.role = NodeRole::Worker);
        assert!(check_demotion(&three, &members, node(2)).is_err(), "a retry on the next leader gets the same error");
        three.nodes.modify(node(2), |it| it.spec.role = NodeRole::Manager);

        // If only one manager remains, it is a quorum alone.
        three.nodes.modify(node(3), |it| it.spec.role = NodeRole::Worker);
        assert!(check_demotion(&three, &members, node(2)).is_ok());
        three.nodes.modify(node(3), |it| it.spec.role = NodeRole::Manager);
        members[2].is_reachable = true;
        assert!(check_demotion(&three, &members, node(2)).is_ok());
    }
}
