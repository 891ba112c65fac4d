//! Reconciles the Raft membership with the managers in the cluster state, one change at a time.

use std::time::Duration;

use model::{Node, NodeId, NodeRole};

use super::backoff::Backoff;
use crate::error::Error;
use crate::raft::{Member, missed};
use crate::state::{Command, State};
use crate::store::Store;

/// Delay before retrying a membership change.
const RETRY: Duration = Duration::from_millis(500);

/// A change to the Raft membership.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Change {
    /// Add a manager as a learner, so that it catches up on the log.
    Add(u64, String),
    /// Promote a learner to a voter.
    Promote(u64),
    /// Update a member's address.
    Move(u64, String),
    /// Remove a member that is no longer a manager.
    Remove(u64),
    /// Clear the Raft details of a demoted node that has already left the Raft group.
    Forget(NodeId),
    /// Transfer leadership to one of these members, so that the current leader can be removed.
    HandOver(Vec<u64>),
}

/// Returns the changes that make the Raft membership match the state, in the order in which to try them.
fn due(state: &State, members: &[Member], own: u64) -> Vec<Change> {
    let managers = || state.nodes.values().filter_map(|node| Some((node, node.manager.as_ref()?)));
    let is_one = |node: &Node| node.spec.role == NodeRole::Manager;
    let member = |raft: u64| members.iter().find(|member| member.raft == raft);
    let joining =
        managers().filter(|(node, _)| is_one(node)).filter_map(|(node, manager)| match member(manager.raft) {
            None => Some(Change::Add(manager.raft, manager.address.clone())),
            Some(member) if member.address != manager.address => {
                Some(Change::Move(manager.raft, manager.address.clone()))
            }
            Some(member) => (!member.votes && !node.key.is_empty()).then_some(Change::Promote(manager.raft)),
        });
    let gone = managers().filter(|(node, manager)| !is_one(node) && member(manager.raft).is_none());
    let wanted = |member: &&Member| managers().any(|(node, manager)| manager.raft == member.raft && is_one(node));
    let mut leaving: Vec<&Member> = members.iter().filter(|member| !wanted(member)).collect();
    // Remove unreachable members first, which is always safe and may allow further removals. The leader is removed
    // last, after it has transferred leadership.
    leaving.sort_by_key(|member| (member.raft == own, member.answers));
    let heirs: Vec<u64> = members.iter().filter(|member| member.votes && wanted(member)).map(|it| it.raft).collect();
    let leaving = leaving.into_iter().filter_map(|member| match member.raft == own {
        false => Some(Change::Remove(member.raft)),
        // The last voter is never removed, regardless of the state.
        true => (!heirs.is_empty()).then(|| Change::HandOver(heirs.clone())),
    });
    joining.chain(gone.map(|(node, _)| Change::Forget(node.id))).chain(leaving).collect()
}

/// Checks that the remaining managers would have a quorum without `node`. Raft keeps the node as a voter until they do,
/// so the user who demotes it needs to know why.
///
/// # Errors
/// Returns [`Error::Needed`] with the unreachable managers.
pub fn check_demotion(state: &State, members: &[Member], node: NodeId) -> Result<(), Error> {
    let leaving = state.nodes.get(&node);
    let raft = leaving.and_then(|node| node.manager.as_ref()).map(|manager| manager.raft);
    let counts = members.iter().any(|member| Some(member.raft) == raft && member.votes && member.answers);
    let Some(leaving) = leaving.filter(|_| counts) else { return Ok(()) };
    let of = |raft: u64| state.nodes.values().find(|node| node.manager.as_ref().is_some_and(|it| it.raft == raft));
    let stays = |node: &Node| node.id != leaving.id && node.spec.role == NodeRole::Manager;
    let silent = missed(members, |member| of(member.raft).is_some_and(stays));
    if silent.is_empty() {
        return Ok(());
    }
    let name = |node: &Node| format!("{} ({})", node.description.hostname, node.id);
    Err(Error::Needed { manager: name(leaving), silent: silent.into_iter().filter_map(of).map(name).collect() })
}

fn due_now(store: &Store) -> Vec<Change> {
    let state = store.snapshot();
    let is_open = state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
    if is_open { due(&state, &store.raft().members(), store.raft().id()) } else { Vec::new() }
}

/// Keeps the Raft membership in sync with the state. Runs for one leader term.
pub async fn run(store: &Store) {
    let mut changes = store.watch();
    let mut backoff = Backoff::default();
    loop {
        changes.mark_unchanged();
        let due = due_now(store);
        if due.is_empty() {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }
        match make_one(store, due.clone()).await {
            Ok(()) => backoff.reset(),
            Err(error) => {
                // Cut the backoff short if a manager joins or leaves, so that a blocked change does not delay it.
                let others = async { while changes.changed().await.is_ok() && due_now(store) == due {} };
                tokio::select! {
                    () = backoff.wait("failed to change the raft membership", &error) => {}
                    () = others => backoff.reset(),
                }
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

/// Applies the first change that succeeds, so that a blocked change does not hold up the others. If all fail, returns
/// the last error.
async fn make_one(store: &Store, due: Vec<Change>) -> Result<(), Error> {
    let mut result = Ok(());
    for change in due {
        tracing::info!(?change, "changing the raft membership");
        result = make(store, change).await;
        match &result {
            Ok(()) => break,
            Err(error) => tracing::info!(%error, "raft membership change is postponed"),
        }
    }
    result
}

async fn make(store: &Store, change: Change) -> Result<(), Error> {
    let raft = store.raft();
    match change {
        Change::Add(id, address) => raft.add_learner(id, address).await,
        Change::Promote(id) => raft.promote(id).await,
        Change::Move(id, address) => raft.set_address(id, address).await,
        Change::Remove(id) => raft.remove(id).await,
        Change::Forget(node) => store.propose(vec![Command::SetManager { node, manager: None }]).await.map(|_| ()),
        Change::HandOver(to) => {
            if !raft.hand_over(&to).await {
                return Err(Error::Members { reason: "no remaining manager can become the leader yet".into() });
            }
            tokio::time::sleep(RETRY).await;
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{ManagerMember, Meta, NodeDescription, NodeId, NodeState};

    fn state(managers: &[(u128, u64, &str, NodeRole)]) -> State {
        let mut state = State::default();
        for (id, raft, address, role) in managers {
            let id = NodeId::from_random(*id);
            let mut node = Node::new(id, Meta::default(), NodeDescription::default(), NodeState::Ready);
            (node.key, node.spec.role) = (vec![1], *role);
            node.manager = Some(ManagerMember { raft: *raft, address: (*address).into() });
            state.nodes.insert(id, node);
        }
        state
    }

    fn member(raft: u64, address: &str, votes: bool) -> Member {
        Member { raft, address: address.into(), votes, answers: true }
    }

    #[test]
    fn one_step_after_the_other_leads_to_what_the_state_says() {
        use NodeRole::{Manager, Worker};
        let two = state(&[(1, 10, "a", Manager), (2, 20, "b", Manager)]);
        let own = || member(10, "a", true);
        assert_eq!(due(&two, &[own()], 10), [Change::Add(20, "b".into())]);
        assert_eq!(due(&two, &[own(), member(20, "b", false)], 10), [Change::Promote(20)]);
        assert_eq!(due(&two, &[own(), member(20, "c", true)], 10), [Change::Move(20, "b".into())]);
        assert_eq!(due(&two, &[own(), member(20, "b", true)], 10), []);
        let demoted = state(&[(1, 10, "a", Manager), (2, 20, "b", Worker)]);
        assert_eq!(due(&demoted, &[own(), member(20, "b", true)], 10), [Change::Remove(20)]);
        assert_eq!(due(&demoted, &[own()], 10), [Change::Forget(NodeId::from_random(2))]);
        // A demoted leader first transfers leadership. The new leader then removes it.
        let members = [own(), member(20, "b", true)];
        let own_demoted = state(&[(1, 10, "a", Worker), (2, 20, "b", Manager)]);
        assert_eq!(due(&own_demoted, &members, 10), [Change::HandOver(vec![20])]);
        assert_eq!(due(&own_demoted, &members, 20), [Change::Remove(10)]);
        assert_eq!(due(&state(&[(1, 10, "a", Worker)]), &[own()], 10), [], "the last voter is never removed");
        // Unreachable members are removed first, and a pending promotion does not block removals.
        let three = state(&[(1, 10, "a", Manager), (2, 20, "b", Worker), (3, 30, "c", Worker), (4, 40, "d", Manager)]);
        let silent = Member { answers: false, ..member(30, "c", true) };
        let members = [own(), member(20, "b", true), silent, member(40, "d", false)];
        assert_eq!(due(&three, &members, 10), [Change::Promote(40), Change::Remove(30), Change::Remove(20)]);
    }

    #[test]
    fn a_manager_that_the_others_cannot_spare_is_not_demoted() {
        let mut three =
            state(&[(1, 10, "a", NodeRole::Manager), (2, 20, "b", NodeRole::Manager), (3, 30, "c", NodeRole::Manager)]);
        let node = NodeId::from_random;
        three.nodes[&node(3)].description.hostname = "web3".into();
        let silent = Member { answers: false, ..member(30, "c", true) };
        let mut members = [member(10, "a", true), member(20, "b", true), silent];
        let error = check_demotion(&three, &members, node(2)).unwrap_err().to_string();
        assert!(error.contains("web3") && error.contains("does not respond"), "{error}");
        assert!(check_demotion(&three, &members, node(1)).is_err(), "the leader counts like any other voter");
        assert!(check_demotion(&three, &members, node(3)).is_ok(), "an unreachable manager can be demoted");
        three.nodes[&node(2)].spec.role = NodeRole::Worker;
        assert!(check_demotion(&three, &members, node(2)).is_err(), "a retry on the next leader gets the same error");
        three.nodes[&node(2)].spec.role = NodeRole::Manager;
        // If only one manager remains, it is a quorum alone.
        three.nodes[&node(3)].spec.role = NodeRole::Worker;
        assert!(check_demotion(&three, &members, node(2)).is_ok());
        three.nodes[&node(3)].spec.role = NodeRole::Manager;
        members[2].answers = true;
        assert!(check_demotion(&three, &members, node(2)).is_ok());
    }
}
