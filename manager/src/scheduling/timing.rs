//! The timeouts of heartbeats and leases, and how long a task with a lease may outlive its last heartbeat. Pure.

use std::time::Duration;

use model::{ClusterSpec, Timestamp};

use crate::state::State;

/// The number of heartbeats that an agent sends per timeout period.
const HEARTBEATS_PER_TIMEOUT: u32 = 3;

/// The safety margin that [`fencing_delay`] adds to the lease and the stop grace period. A deposed leader may renew
/// leases for a second before it notices, and a killed process takes a moment to exit.
const SAFETY_MARGIN: Duration = Duration::from_secs(2);

/// The divisor for the clock drift allowance. 100 assumes that the clock rates of two machines differ by less than 1%.
const CLOCK_DRIFT_DIVISOR: u32 = 100;

/// The timeouts that depend on the size of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// How long a node may go without a heartbeat. Also the duration of a lease.
    pub heartbeat_timeout: Duration,
    /// See [`api::reconnect`].
    pub reconnect_window: Duration,
}

impl Timing {
    /// Returns the cluster's current timeouts. Nodes that are down count, so that an outage does not shorten them.
    pub fn of(state: &State) -> Self {
        Self::for_size(state, state.nodes.len() - state.nodes.pending())
    }

    pub(crate) fn for_size(state: &State, nodes: usize) -> Self {
        // There are few steps, because every agent reconnects at each.
        let (timeout_min, window) = match nodes {
            0..=250 => (0, 0),
            251..=2_000 => (15, 2),
            _ => (30, 5),
        };
        let configured = state.cluster.as_ref().map_or(ClusterSpec::default().heartbeat, |it| it.spec.heartbeat);
        Self {
            heartbeat_timeout: configured.max(Duration::from_secs(timeout_min)),
            reconnect_window: Duration::from_secs(window),
        }
    }
}

/// Returns the longest lease from an earlier leader that a node may still hold at `wall`.
pub fn longest_lease(state: &State, wall: Timestamp) -> Duration {
    let Some(cluster) = &state.cluster else { return Timing::of(state).heartbeat_timeout };
    // The cluster may just have been larger. Removals stay on record for days.
    let largest = Timing::for_size(state, state.nodes.len() + cluster.removed.len());
    cluster.longest_lease(wall).max(largest.heartbeat_timeout)
}

/// Returns the interval between an agent's heartbeats for the given heartbeat timeout.
pub fn heartbeat_interval(timeout: Duration) -> Duration {
    timeout / HEARTBEATS_PER_TIMEOUT
}

/// Returns how long after a node's last heartbeat its singleton containers, which need a lease, are guaranteed to have
/// stopped. `grace` is their stop grace period.
pub fn fencing_delay(lease: Duration, grace: Duration) -> Duration {
    let run = lease.saturating_add(grace);
    run.saturating_add(run / CLOCK_DRIFT_DIVISOR).saturating_add(SAFETY_MARGIN)
}

/// Returns the time until which a singleton may still run on a lease from before a restore, if that is after `now`.
pub fn fenced_by_restore(state: &State, service: &model::Service, now: Timestamp) -> Option<Timestamp> {
    let at = Some(state.restore.at).filter(|at| at.is_set() && service.spec.needs_lease())?;
    let until = at.plus(fencing_delay(longest_lease(state, at), service.spec.stop_grace()));
    (at..until).contains(&now).then_some(until)
}
