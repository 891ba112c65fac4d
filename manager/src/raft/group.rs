//! Who is in the group, changes of that one at a time, and who leads next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::{Instant, WatchReceiver};
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, RaftMetrics};

use super::Member;
use super::machine::Machine;
use super::types::{Address, Membership, Payload, StoredMembership, Types};
use crate::error::Error;

type OpenRaft = openraft::Raft<Types, Machine>;

/// A member that lacks at most so many entries is let vote.
const UP_TO_DATE: u64 = 100;
/// A member that has not answered for so long is called unreachable.
const SILENT: Duration = Duration::from_secs(3);
/// How long those are waited for that a new leader has not heard yet, or that are new themselves.
const MOMENT: Duration = Duration::from_millis(500);
/// How long another member may take to lead.
const HAND_OVER: Duration = Duration::from_secs(1);

/// Whether a member has answered this leader lately. Others do not know, and say that it has.
fn answers(metrics: &RaftMetrics<Types>, id: u64) -> bool {
    let Some(heard) = metrics.heartbeat.as_ref().filter(|_| id != metrics.id) else { return true };
    heard.get(&id).and_then(Option::as_ref).is_some_and(|at| at.elapsed() <= SILENT)
}

/// Everybody in the group.
pub fn members(metrics: &RaftMetrics<Types>) -> Vec<Member> {
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let member = |(raft, address): (&u64, &Address)| Member {
        raft: *raft,
        address: address.0.clone(),
        votes: voters.contains(raft),
        answers: answers(metrics, *raft),
    };
    membership.nodes().map(member).collect()
}

/// The voters that do not answer, if those that `stay` could decide nothing without them; none if they can.
pub fn missed(members: &[Member], stay: impl Fn(&Member) -> bool) -> Vec<u64> {
    let voters = members.iter().filter(|member| member.votes && stay(member));
    let (heard, silent): (Vec<&Member>, Vec<&Member>) = voters.partition(|member| member.answers);
    if heard.len() > silent.len() { Vec::new() } else { silent.iter().map(|member| member.raft).collect() }
}

/// Makes another manager a member that does not vote yet.
pub async fn add_learner(raft: &OpenRaft, id: u64, address: String) -> Result<(), Error> {
    change(raft, |_, members| {
        members.entry(id).or_insert(Address(address));
    })
    .await
}

/// How many entries a member lacks; `None` if it does not answer.
fn lacks(metrics: &RaftMetrics<Types>, id: u64) -> Option<u64> {
    let matched = (*metrics.replication.as_ref()?.get(&id)?)?;
    answers(metrics, id).then(|| metrics.last_log_index.unwrap_or(0).saturating_sub(matched.index))
}

/// Lets a member vote once it answers and is up to date; an error if that takes long.
pub async fn promote(raft: &OpenRaft, id: u64) -> Result<(), Error> {
    let is_ready = |metrics: &RaftMetrics<Types>| lacks(metrics, id).is_some_and(|entries| entries <= UP_TO_DATE);
    if raft.wait(Some(MOMENT)).metrics(is_ready, "a member that is up to date").await.is_err() {
        let entries = lacks(&raft.metrics().borrow_watched(), id);
        return Err(entries.map_or(Error::Unheard { manager: id }, |entries| Error::Behind { manager: id, entries }));
    }
    change(raft, |voters, _| {
        voters.insert(id);
    })
    .await
}

/// Says where a member listens now.
pub async fn set_address(raft: &OpenRaft, id: u64, address: String) -> Result<(), Error> {
    let (_, unchanged) = present(raft)?;
    let moved = ChangeMembers::SetNodes(BTreeMap::from([(id, Address(address))]));
    raft.change_membership_if(moved, false, [unchanged]).await.map(drop).map_err(write_error)
}

/// Ends a membership, unless most of the others would have to answer then and do not.
pub async fn remove(raft: &OpenRaft, id: u64) -> Result<(), Error> {
    let silent = |metrics: &RaftMetrics<Types>| missed(&members(metrics), |member| member.raft != id);
    if raft.wait(Some(MOMENT)).metrics(|metrics| silent(metrics).is_empty(), "a majority without it").await.is_err() {
        let name = |id: u64| format!("manager {id:x}");
        let silent = silent(&raft.metrics().borrow_watched()).into_iter().map(name).collect();
        return Err(Error::Needed { manager: name(id), silent });
    }
    change(raft, |voters, members| {
        voters.remove(&id);
        members.remove(&id);
    })
    .await
}

/// The group as this leader knows it, and the condition that it is still so.
///
/// openraft lets a leader that is out of the group lead on for a moment. Its own assertions forbid that one a change of members, which is
/// the next leader's to make.
fn present(raft: &OpenRaft) -> Result<(Arc<StoredMembership>, Precondition<Types>), Error> {
    let group = raft.metrics().borrow_watched().membership_config.clone();
    let voters = group.get_joint_config().last();
    if !voters.is_some_and(|voters| voters.contains(raft.node_id())) {
        return Err(Error::NotLeader);
    }
    let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *group.log_id() };
    Ok((group, unchanged))
}

/// Has the group go on with one voter or member more or less, in one entry.
///
/// openraft's `change_membership` writes two. A leader that goes away between them leaves a group that needs two majorities, and that
/// even who is on the way out may come to lead. Leaders of earlier releases wrote two: what one of them has left so is ended first.
async fn change(
    raft: &OpenRaft,
    edit: impl FnOnce(&mut BTreeSet<u64>, &mut BTreeMap<u64, Address>),
) -> Result<(), Error> {
    let (group, _) = present(raft)?;
    if group.get_joint_config().len() > 1 {
        append(raft, |_, _| ()).await?;
    }
    append(raft, edit).await
}

async fn append(
    raft: &OpenRaft,
    edit: impl FnOnce(&mut BTreeSet<u64>, &mut BTreeMap<u64, Address>),
) -> Result<(), Error> {
    let (group, unchanged) = present(raft)?;
    let mut voters = group.get_joint_config().last().cloned().unwrap_or_default();
    let mut members = group.nodes().map(|(id, address)| (*id, address.clone())).collect();
    edit(&mut voters, &mut members);
    let next = Membership::new(vec![voters], members).map_err(|error| Error::Members { reason: error.to_string() })?;
    raft.append_membership(next, Payload::Blank, [unchanged]).await.map(drop).map_err(write_error)
}

/// Has that one of `to` lead which answers and lacks least, so that nobody waits for an election. Whether another one leads now.
pub async fn hand_over(raft: &OpenRaft, to: &[u64]) -> bool {
    let own = *raft.node_id();
    let able = raft.voter_ids().filter(|id| *id != own && to.contains(id));
    let next = able.filter_map(|id| Some((lacks(&raft.metrics().borrow_watched(), id)?, id))).min();
    let Some((_, next)) = next.filter(|_| raft.is_leader()) else { return false };
    if let Err(error) = raft.trigger().transfer_leader(next).await {
        tracing::warn!(%error, "the lead could not be handed over");
        return false;
    }
    tracing::info!(to = format!("{next:x}"), "the lead is handed over");
    let is_other = |metrics: &RaftMetrics<Types>| metrics.current_leader.is_some_and(|leader| leader != own);
    let is_done = raft.wait(Some(HAND_OVER)).metrics(is_other, "another leader").await.is_ok();
    if !is_done {
        tracing::warn!("no other manager has taken the lead over");
    }
    is_done
}

/// Why a write, of members or of anything else, was not taken.
pub fn write_error(error: RaftError<Types, ClientWriteError<Types>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Error::NotLeader,
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Error::Uncertain,
        RaftError::APIError(error) => Error::Members { reason: error.to_string() },
        other => Error::Stopped { reason: other.to_string() },
    }
}
