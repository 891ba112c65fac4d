//! Keeps the records of standbys in step with every change of their nodes and tasks.

use std::sync::Arc;

use model::{Node, NodeState, Standby, Task};

use super::Draft;
use crate::state::standbys::is_unleased_writer;
use crate::state::{Event, State};

pub(crate) fn store_standby(draft: &mut Draft, standby: Standby) {
    draft.events.insert(Event::Standby(standby.id));
    if standby.is_wanted() || !standby.copies.is_empty() {
        draft.state.standbys.insert(standby.id, Arc::new(standby));
    } else {
        draft.state.standbys.remove(&standby.id);
    }
}

pub(crate) fn standbys_where(state: &State, is_selected: impl Fn(&Standby) -> bool) -> Vec<Standby> {
    state.standbys.values().map(Arc::as_ref).filter(|it| is_selected(it)).cloned().collect()
}

/// Notes that a source has replaced the files of a volume, if it has. `node` must not be stored yet.
pub(super) fn observe_source(draft: &mut Draft, node: &Node) {
    let Some(before) = draft.state.nodes.get(&node.id) else { return };
    let is_replaced = |name: &String| {
        let at = node.description.replaced_volumes.get(name);
        at.is_some() && at != before.description.replaced_volumes.get(name)
    };

    for standby in standbys_where(&draft.state, |it| it.source == node.id && it.volumes.keys().any(is_replaced)) {
        store_standby(draft, Standby { replaced_at: draft.now, ..standby });
    }
}

/// Notes that a standby node has come back, if it has. `node` must not be stored yet.
pub(super) fn observe_standby_node(draft: &mut Draft, node: &Node) {
    let Some(before) = draft.state.nodes.get(&node.id) else { return };
    let has_rebooted = before.description.boot_id != node.description.boot_id;
    let has_reconnected = before.state == NodeState::Down && node.state == NodeState::Ready;
    if !has_rebooted && !has_reconnected {
        return;
    }

    for mut standby in standbys_where(&draft.state, |it| it.copies.iter().any(|copy| copy.node == node.id)) {
        for copy in standby.copies.iter_mut().filter(|copy| copy.node == node.id) {
            copy.has_rebooted = has_rebooted || copy.has_rebooted && copy.returned_at > copy.report.as_of;
            copy.returned_at = draft.now;
        }
        store_standby(draft, standby);
    }
}

/// Remembers that an orphaned task may still be writing. The task itself may soon leave the history.
pub(crate) fn observe_orphan(draft: &mut Draft, task: &Task) {
    mark_unfenced(draft, |standby| is_unleased_writer(standby, task));
}

/// Rules out an automatic failover of the selected standbys until their sources have caught up.
pub(crate) fn mark_unfenced(draft: &mut Draft, is_selected: impl Fn(&Standby) -> bool) {
    for standby in standbys_where(&draft.state, is_selected) {
        store_standby(draft, Standby { is_unfenced: true, ..standby });
    }
}
