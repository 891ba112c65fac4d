//! This node's part in standby copies.
//!
//! - `source`: captures the volumes for their standby node
//! - `backoff`: spaces out captures that exceed their pause
//! - `refresh`: refreshes, reports and deletes a copy
//! - `transfer`: the protocol between the two
//! - `moves`: promotes a copy, or starts a move from it
//! - `survival`: turns the copies into volumes when the managers are lost

mod backoff;
mod moves;
mod refresh;
mod source;
mod survival;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::BTreeMap;
use std::time::Duration;

use model::{LeaderClock, MovePhase, NodeId, StandbyAssignment, StandbyId, StandbyMode};
use parking_lot::Mutex;
use sys::keyed_lock::KeyedLocks;
use volume::Volumes;

use super::{Assigned, VolumeMover};
use crate::offload::blocking;
use crate::{Error, Result};
use transfer::Cache;

/// What the node keeps in memory about standby copies.
#[derive(Default)]
pub(super) struct Standbys {
    /// Each lock is held while the files of its copy are used.
    held: KeyedLocks<StandbyId, Mutex<Cache>>,
    captures: Mutex<source::CaptureLimit>,
    backoff: Mutex<backoff::Backoff>,
}

/// What a standby node has to do with a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Duty {
    Refresh,
    Keep,
    Discard,
    Preserve,
    /// Neither change nor report the copy, because it is being promoted or no manager has responded.
    Wait,
}

impl Assigned {
    /// Pairs each assignment with a clock. Only a new time from the leader gives a new clock.
    pub(super) fn with_clocks(
        &self,
        standbys: &[StandbyAssignment],
        now: Duration,
    ) -> BTreeMap<StandbyId, (StandbyAssignment, LeaderClock)> {
        let pair = |standby: &StandbyAssignment| {
            let known = self.clock(standby.id).filter(|clock| clock.leader_time == standby.leader_time);
            let clock = known.unwrap_or(LeaderClock { leader_time: standby.leader_time, received: now });
            (standby.id, (standby.clone(), clock))
        };
        standbys.iter().map(pair).collect()
    }

    fn clock(&self, id: StandbyId) -> Option<LeaderClock> {
        self.standbys.get(&id).map(|(_, clock)| *clock)
    }

    fn standby(&self, id: StandbyId) -> Option<&StandbyAssignment> {
        self.standbys.get(&id).map(|(standby, _)| standby)
    }

    /// Returns the assignment if this node is its standby node.
    fn held(&self, id: StandbyId) -> Option<&StandbyAssignment> {
        self.standby(id).filter(|standby| Some(standby.standby_node) == self.node)
    }

    /// Returns the assignment if this node has to refresh its copy.
    fn refreshed(&self, id: StandbyId) -> Option<&StandbyAssignment> {
        self.held(id).filter(|_| self.duty(id) == Duty::Refresh)
    }

    /// Returns the assignment if this node has to be ready for its tasks, which includes while the source is lost.
    fn kept_ready(&self, id: StandbyId) -> Option<&StandbyAssignment> {
        self.held(id).filter(|it| it.mode != StandbyMode::Discard && self.duty(id) != Duty::Wait)
    }

    /// Returns the assignment if `peer` may pull captures for it from this node.
    fn served(&self, id: StandbyId, peer: NodeId) -> Option<&StandbyAssignment> {
        self.standby(id)
            .filter(|it| it.standby_node == peer && Some(it.source) == self.node && it.mode == StandbyMode::Refresh)
    }

    fn duty(&self, id: StandbyId) -> Duty {
        let Some(node) = self.node else { return Duty::Wait };
        let moving = self.moves.iter().find(|it| it.standby == Some(id) && it.target == node && it.involves(node));

        match (moving, self.held(id).map(|standby| standby.mode)) {
            (Some(moving), _) if moving.phase == MovePhase::Activating => Duty::Wait,
            (Some(_), _) | (None, Some(StandbyMode::Keep)) => Duty::Keep,
            (None, Some(StandbyMode::Refresh)) => Duty::Refresh,
            (None, Some(StandbyMode::Discard)) => Duty::Discard,
            (None, None) => Duty::Preserve,
        }
    }
}

/// Returns whether a transfer that began under the assignment `before` may continue under `now`.
fn continues(before: &StandbyAssignment, now: Option<&StandbyAssignment>) -> bool {
    now.is_some_and(|now| {
        now.source == before.source && now.volumes == before.volumes && now.replaced_at <= before.replaced_at
    })
}

fn is_disk_full(error: &Error) -> bool {
    match error {
        Error::Image(error) => error.is_disk_full(),
        Error::Io { source, .. } => source.kind() == std::io::ErrorKind::StorageFull,
        _ => false,
    }
}

impl VolumeMover {
    /// Returns a future that completes when `condition` is true of the assignments.
    fn until<F: Fn(&Assigned) -> bool + Send>(&self, condition: F) -> impl Future<Output = ()> + Send + use<F> {
        let mut changes = self.assigned.subscribe();
        async move { drop(changes.wait_for(condition).await) }
    }

    /// Describes how a copy differs from what its last transfer left, if it does.
    async fn damage(&self, id: StandbyId) -> Result<Option<String>> {
        self.with_copy(id, move |volumes, _| Ok(volumes.standby(id)?.damage())).await
    }

    /// Runs blocking work as the only user of a copy's files.
    async fn with_copy<T: Send + 'static>(
        &self,
        id: StandbyId,
        work: impl FnOnce(&Volumes, &mut Cache) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let volumes = self.node.volumes.clone();
        let cache = self.standbys.held.get(id);
        blocking("working on a standby copy", move || work(&volumes, &mut cache.lock())).await
    }
}
