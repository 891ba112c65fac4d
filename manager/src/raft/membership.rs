//! Raft membership: lists the members, changes them one at a time, and transfers leadership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::{Instant, WatchReceiver};
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, RaftMetrics};

use super::Member;
use super::state_machine::StateMachine;
use super::types::{Address, Membership, Payload, StoredMembership, Types};
use crate::error::Error;

type OpenRaft = openraft::Raft<Types, StateMachine>;

/// A learner may become a voter when it is at most this many entries behind.
const MAX_PROMOTION_LAG: u64 = 100;
/// A member that has not responded for this long is considered unreachable.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// How long to wait for first contact with a member when either the leader or the member is new.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether a member has responded to this leader recently. Always returns `true` on a follower, because only
/// the leader tracks responses.
fn is_reachable(metrics: &RaftMetrics<Types>, id: u64) -> bool {
    let Some(heartbeats) = metrics.heartbeat.as_ref().filter(|_| id != metrics.id) else { return true };
    heartbeats.get(&id).and_then(Option::as_ref).is_some_and(|at| at.elapsed() <= UNREACHABLE_AFTER)
}

/// Returns all members of the Raft group.
pub fn members(metrics: &RaftMetrics<Types>) -> Vec<Member> {
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let member = |(raft, address): (&u64, &Address)| Member {
        raft_id: *raft,
        address: address.0.clone(),
        is_voter: voters.contains(raft),
        is_reachable: is_reachable(metrics, *raft),
    };
    membership.nodes().map(member).collect()
}

/// Checks whether the voters for which `stay` returns `true` have a reachable majority. Returns an empty list if they
/// do, and otherwise the Raft IDs of those that are unreachable.
pub fn missing_for_quorum(members: &[Member], stay: impl Fn(&Member) -> bool) -> Vec<u64> {
    let voters = members.iter().filter(|member| member.is_voter && stay(member));
    let (heartbeats, unreachable): (Vec<&Member>, Vec<&Member>) = voters.partition(|member| member.is_reachable);
    if heartbeats.len() > unreachable.len() {
        Vec::new()
    } else {
        unreachable.iter().map(|member| member.raft_id).collect()
    }
}

/// Adds a manager as a non-voting member.
pub async fn add_learner(raft: &OpenRaft, id: u64, address: String) -> Result<(), Error> {
    change_in_one_entry(raft, |_, members| {
        members.entry(id).or_insert(Address(address));
    })
    .await
}

/// Returns how many entries a member is behind, or `None` if it is unreachable.
fn replication_lag(metrics: &RaftMetrics<Types>, id: u64) -> Option<u64> {
    let matched = (*metrics.replication.as_ref()?.get(&id)?)?;
    is_reachable(metrics, id).then(|| metrics.last_log_index.unwrap_or(0).saturating_sub(matched.index))
}

/// Promotes a learner to a voter once it is reachable and up to date. Fails if that takes longer than
/// `CONTACT_TIMEOUT`.
pub async fn promote(raft: &OpenRaft, id: u64) -> Result<(), Error> {
    let is_ready =
        |metrics: &RaftMetrics<Types>| replication_lag(metrics, id).is_some_and(|entries| entries <= MAX_PROMOTION_LAG);
    if raft.wait(Some(CONTACT_TIMEOUT)).metrics(is_ready, "a member that is up to date").await.is_err() {
        let entries = replication_lag(&raft.metrics().borrow_watched(), id);
        return Err(
            entries.map_or(Error::Unreachable { manager: id }, |entries| Error::Behind { manager: id, entries })
        );
    }

    change_in_one_entry(raft, |voters, _| {
        voters.insert(id);
    })
    .await
}

/// Updates a member's address.
pub async fn set_address(raft: &OpenRaft, id: u64, address: String) -> Result<(), Error> {
    let (_, unchanged) = current_membership(raft)?;
    let moved = ChangeMembers::SetNodes(BTreeMap::from([(id, Address(address))]));
    raft.change_membership_if(moved, false, [unchanged]).await.map(drop).map_err(write_error)
}

/// Removes a member, unless the remaining reachable voters would have no quorum.
pub async fn remove(raft: &OpenRaft, id: u64) -> Result<(), Error> {
    let unreachable =
        |metrics: &RaftMetrics<Types>| missing_for_quorum(&members(metrics), |member| member.raft_id != id);
    if raft
        .wait(Some(CONTACT_TIMEOUT))
        .metrics(|metrics| unreachable(metrics).is_empty(), "a majority without it")
        .await
        .is_err()
    {
        let name = |id: u64| format!("manager {id:x}");
        let unreachable = unreachable(&raft.metrics().borrow_watched()).into_iter().map(name).collect();
        return Err(Error::WouldLoseQuorum { manager: name(id), silent: unreachable });
    }

    change_in_one_entry(raft, |voters, members| {
        voters.remove(&id);
        members.remove(&id);
    })
    .await
}

/// Returns the current membership, and a precondition that makes a later change fail if the membership has changed in
/// the meantime.
///
/// Returns `Error::NotLeader` if this node is no longer a voter, which leaves the change to the next leader. openraft
/// lets a removed leader continue briefly, but panics if that leader changes the membership.
fn current_membership(raft: &OpenRaft) -> Result<(Arc<StoredMembership>, Precondition<Types>), Error> {
    let group = raft.metrics().borrow_watched().membership_config.clone();
    let voters = group.get_joint_config().last();
    if !voters.is_some_and(|voters| voters.contains(raft.node_id())) {
        return Err(Error::NotLeader);
    }
    let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *group.log_id() };
    Ok((group, unchanged))
}

/// Adds or removes one voter or member with a single log entry.
///
/// This avoids openraft's `change_membership`, which writes two entries. A leader failure between those entries leaves
/// the group in a joint configuration, which needs two majorities and lets the departing member become the leader.
async fn change_in_one_entry(
    raft: &OpenRaft,
    edit: impl FnOnce(&mut BTreeSet<u64>, &mut BTreeMap<u64, Address>),
) -> Result<(), Error> {
    let (group, unchanged) = current_membership(raft)?;
    let mut voters = group.get_joint_config().last().cloned().unwrap_or_default();
    let mut members = group.nodes().map(|(id, address)| (*id, address.clone())).collect();
    edit(&mut voters, &mut members);
    let next =
        Membership::new(vec![voters], members).map_err(|error| Error::Membership { reason: error.to_string() })?;
    raft.append_membership(next, Payload::Blank, [unchanged]).await.map(drop).map_err(write_error)
}

/// Transfers leadership to the reachable, most up-to-date member of `to`, which avoids an election timeout. Returns
/// whether another member is now the leader.
pub async fn transfer_leadership(raft: &OpenRaft, to: &[u64]) -> bool {
    let own = *raft.node_id();
    let candidates = raft.voter_ids().filter(|id| *id != own && to.contains(id));
    let next = candidates.filter_map(|id| Some((replication_lag(&raft.metrics().borrow_watched(), id)?, id))).min();
    let Some((_, next)) = next.filter(|_| raft.is_leader()) else { return false };
    if let Err(error) = raft.trigger().transfer_leader(next).await {
        tracing::warn!(%error, "failed to transfer leadership");
        return false;
    }

    tracing::info!(to = format!("{next:x}"), "transferring leadership");
    let is_other = |metrics: &RaftMetrics<Types>| metrics.current_leader.is_some_and(|leader| leader != own);
    let is_done = raft.wait(Some(TRANSFER_TIMEOUT)).metrics(is_other, "another leader").await.is_ok();
    if !is_done {
        tracing::warn!("leadership transfer timed out");
    }
    is_done
}

/// Converts the openraft error from a failed write or membership change into this crate's error type.
pub fn write_error(error: RaftError<Types, ClientWriteError<Types>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Error::NotLeader,
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Error::OutcomeUnknown,
        RaftError::APIError(error) => Error::Membership { reason: error.to_string() },
        other => Error::Stopped { reason: other.to_string() },
    }
}
