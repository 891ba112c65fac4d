//! Decides whether a standby copy takes over from a lost source without an operator.

use std::time::Duration;

use model::{NodeId, NodeState, Standby, StandbyCopy, Timestamp};

use crate::scheduling::scheduler::standby::{promotable, tasks};
use crate::services::reconcile::Plan;
use crate::state::State;

/// How long a source may take to return after a power cut, or after the cluster had no quorum.
const OUTAGE_GRACE: Duration = Duration::from_secs(600);
/// How long a source may take to return after a standby node that was cut off at the same time.
const RECONNECT_GRACE: Duration = Duration::from_secs(15);

/// Returns the standby node to promote now. Returns `None` while leases expire, or no task needs the data.
///
/// # Errors
/// Returns why there is no failover, and what an operator can do.
pub(super) fn decide(
    state: &State,
    standby: &Standby,
    now: Timestamp,
    timers: &mut Plan,
) -> Result<Option<NodeId>, String> {
    let copy = promotable(state, standby)?;
    if let Some(reason) = objection(state, standby, copy, now, timers) {
        let name = standby.volumes.keys().next().map_or("", String::as_str);
        return Err(format!("{reason}: bring the node back, or run `orca volume promote {name}`"));
    }

    let has_lease = state.source_tasks(standby).any(|task| task.fencing_token.is_some());
    Ok((!has_lease && !tasks(state, standby).is_empty()).then_some(copy.node))
}

fn objection(
    state: &State,
    standby: &Standby,
    copy: &StandbyCopy,
    now: Timestamp,
    timers: &mut Plan,
) -> Option<&'static str> {
    if !standby.settings.is_automatic {
        return Some("failover is manual");
    }
    // A disk may only be mounted late, and a machine that has left may join again.
    let Some(source) = state.nodes.get(&standby.source).filter(|it| it.state == NodeState::Down && !state.has_left(it))
    else {
        return Some("only a node that is down causes an automatic failover");
    };

    let grace = if copy.has_rebooted { OUTAGE_GRACE } else { RECONNECT_GRACE };
    if source.description.conditions.stopping || source.description.is_exiting {
        Some("it was stopped on purpose, which causes no automatic failover")
    } else if state.is_unfenced(standby) {
        Some("a task without a lease may still be writing there")
    } else if standby.lost_at.since(copy.report.as_of) > standby.settings.max_loss {
        Some("the standby copy was older than max_loss by then")
    } else if standby.predates_restore(copy) {
        Some("the standby copy still has the files from before a restore or an import")
    } else if !copy.report.obstacle.is_empty() {
        Some("the standby node lacks an image, a bind source, a port or an intact copy")
    } else if source.lost_in_outage && !timers.has_elapsed(standby.lost_at, OUTAGE_GRACE, now)
        || copy.returned_at > copy.report.as_of && !timers.has_elapsed(copy.returned_at, grace, now)
    {
        Some("the failover waits up to 10 minutes, because the node was lost in a wider outage")
    } else {
        None
    }
}
