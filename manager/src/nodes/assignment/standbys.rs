//! Lists for each node the standby copies that it holds or serves.

use model::{MovePhase, NodeId, Standby, StandbyAssignment, StandbyCopy, StandbyMode, Timestamp};

use crate::state::State;

pub(super) fn of_node(state: &State, node: NodeId) -> Vec<StandbyAssignment> {
    let mut assigned = Vec::new();
    for standby in state.standbys.values() {
        let copies = standby.copies.iter().filter(|it| it.node == node || standby.source == node && !it.is_retired);
        assigned.extend(copies.map(|copy| assignment(state, standby, copy, copy.node == node)));
    }
    assigned
}

fn assignment(state: &State, standby: &Standby, copy: &StandbyCopy, is_standby_node: bool) -> StandbyAssignment {
    let is_moving =
        state.move_of_standby(standby).is_some_and(|it| it.target == copy.node || it.phase > MovePhase::Copying);
    let mode = if copy.is_retired {
        StandbyMode::Discard
    } else if is_moving || standby.lost_at.is_set() {
        StandbyMode::Keep
    } else {
        StandbyMode::Refresh
    };

    StandbyAssignment {
        id: copy.report.id,
        source: standby.source,
        standby_node: copy.node,
        volumes: standby.volumes.iter().map(|(name, id)| (name.clone(), id.filter(|_| !is_standby_node))).collect(),
        mode,
        interval: standby.settings.interval,
        max_pause: standby.settings.max_pause,
        needs: standby.needs.clone(),
        replaced_at: standby.replaced_at,
        // The session sends the current time instead. This value makes it do so after each report.
        leader_time: if is_standby_node { copy.reported_at } else { Timestamp::NEVER },
    }
}
