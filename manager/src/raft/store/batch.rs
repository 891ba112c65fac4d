//! The leader's decision on the requests that are waiting: their answers, and one log entry with their effects. Pure.

use std::sync::Arc;

use api::feature_level::{FIRST_LEVEL, LEVEL};
use prost::Message;

use super::replica::{Published, Recorded};
use super::rules::Rules;
use crate::error::Error;
use crate::raft::migration;
use crate::state::{ApplyError, Command, Entry, State, codec};

/// Maximum size of one log entry in bytes. The largest stack fits with its previous specs, its release and its tasks.
pub const MAX_ENTRY_BYTES: usize = 48 << 20;
/// The size in bytes above which the requests of a batch get an entry each.
const BATCH_MAX_BYTES: usize = 16 << 20;

/// The result of a request that was accepted.
#[derive(Debug, Clone)]
pub struct Applied {
    /// The state on which the leader decided.
    pub before: Arc<State>,
    pub after: Arc<State>,
}

/// The managers that can only replay a log of format 1.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outdated {
    /// Whether this manager counts as one, because its old binary may still return.
    pub is_leader: bool,
    /// The Raft IDs of the others, including those that have not responded yet.
    pub members: Vec<u64>,
}

/// The decision on the first of the waiting requests. It holds only once its entry is applied.
pub struct Batch {
    /// One answer for each request that was decided, in order.
    pub answers: Vec<Result<Applied, Error>>,
    /// `None` if no request changes the state.
    pub recorded: Option<Recorded>,
}

/// Decides `requests` in order, each on the state that the previous one has left.
pub fn decide(rules: &Rules, base: &Published, outdated: &Outdated, requests: &[Entry]) -> Batch {
    let mut state = base.state.clone();
    let answer = |request: &Entry| {
        let before = state.clone();
        let next = rules.next_state(&before, request)?.map(|(next, _)| next);

        // A log that cannot be written lacks what the nodes report, so a user must not hear that nothing is to be done.
        let is_new_of_user = !request.actor.is_empty() && !before.requests.contains(request.request_id);
        if base.format1.is_some() && (next.is_some() || is_new_of_user) {
            check_switch(outdated, next.as_ref().unwrap_or(&before))?;
        }

        if let Some(next) = next {
            state = Arc::new(next);
        }
        Ok(Applied { before, after: state.clone() })
    };
    let answers = requests.iter().map(answer).collect();

    if Arc::ptr_eq(&state, &base.state) {
        return Batch { answers, recorded: None };
    }

    match (record(base, &state, requests), requests) {
        (Ok(recorded), _) if requests.len() == 1 || recorded.entry.len() <= BATCH_MAX_BYTES => {
            Batch { answers, recorded: Some(recorded) }
        }
        (Err(error), [_]) => Batch { answers: vec![Err(error)], recorded: None },
        // One request must not fail the others.
        _ => decide(rules, base, outdated, &requests[..requests.len() / 2]),
    }
}

/// Checks that the log may leave format 1 with the change to `next`: every node that stays a manager can follow.
fn check_switch(outdated: &Outdated, next: &State) -> Result<(), Error> {
    let is_outdated = |node: &&model::Node| {
        node.spec.role == model::NodeRole::Manager
            && node.manager.as_ref().is_some_and(|manager| outdated.members.contains(&manager.raft))
    };
    let managers = Vec::from_iter(next.nodes.raft_members().filter(is_outdated).map(|node| node.name().to_owned()));

    if outdated.is_leader || !managers.is_empty() { Err(Error::Upgrading { managers }) } else { Ok(()) }
}

/// Encodes the entry that turns `base` into `after`, which is the result of `requests`.
///
/// The entry is applied here once, so that no entry reaches the log that managers could not read.
///
/// # Errors
/// Fails if the change is too large, needs a higher feature level, or does not survive its encoding.
pub fn record(base: &Published, after: &State, requests: &[Entry]) -> Result<Recorded, Error> {
    let unrecordable = |reason| Error::Unrecordable { reason };
    let mut entry = codec::entry_between(&base.state, after);
    if let Some(format1) = &base.format1 {
        entry.format1_digest = migration::switch_digest(format1).map_err(unrecordable)?.to_vec();
    }

    let level = after.cluster.as_ref().map_or(LEVEL, |cluster| cluster.level.max(FIRST_LEVEL));
    if level < LEVEL
        && let Some(what) = codec::strip_unsupported(level, &mut entry).map_err(unrecordable)?
        && !requests.iter().flat_map(|request| &request.commands).all(is_report)
    {
        return Err(ApplyError::FeatureLevel { what, level }.into());
    }

    let entry: Arc<[u8]> = entry.encode_to_vec().into();
    if entry.len() > MAX_ENTRY_BYTES {
        return Err(Error::TooLarge { size: entry.len(), limit: MAX_ENTRY_BYTES });
    }

    let state = codec::apply_entry(&base.state, &entry).map_err(unrecordable)?;
    Ok(Recorded { entry, state: Arc::new(state) })
}

/// Returns whether `command` remains correct without the fields that older managers do not support.
fn is_report(command: &Command) -> bool {
    matches!(command, Command::RegisterNode { .. } | Command::ReportStatuses { .. })
}
