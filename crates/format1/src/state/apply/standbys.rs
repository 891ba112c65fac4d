//! Records standbys, the reports of their holders, and their part in moves.

use std::sync::Arc;
use std::time::Duration;

use crate::model::{
    FailoverRecord, MovePhase, Node, NodeId, NodeState, Standby, StandbyCopy, StandbyReport, Task, Timestamp,
    VolumeMove,
};

use super::{ApplyError, Draft};
use crate::state::Event;
use crate::state::standbys::is_unleased_writer;

/// How far the date of a copy may be ahead of the leader's clock because of drift.
const MAX_DRIFT: Duration = Duration::from_secs(5);

impl Draft<'_> {
    fn store_standby(&mut self, standby: Standby) {
        self.events.insert(Event::Standby(standby.id));
        if standby.is_wanted() || !standby.copies.is_empty() {
            self.state.standbys.insert(standby.id, Arc::new(standby));
        } else {
            self.state.standbys.remove(&standby.id);
        }
    }

    fn standbys_where(&self, is_selected: impl Fn(&Standby) -> bool) -> Vec<Standby> {
        self.state.standbys.values().map(Arc::as_ref).filter(|it| is_selected(it)).cloned().collect()
    }

    /// Stores the leader's decisions. It keeps what was observed meanwhile, so that no report makes a plan stale.
    pub(super) fn put_standby(&mut self, next: &Standby) -> Result<(), ApplyError> {
        let current = self.state.standbys.get(&next.id);
        let revision = current.map_or(0, |it| it.revision);
        if next.revision != revision {
            return Err(ApplyError::Stale {
                kind: "standby",
                id: next.names(),
                expected_version: next.revision,
                current_version: revision,
            });
        }

        let mut next = Standby { revision: revision + 1, ..next.clone() };
        if let Some(current) = current {
            next.move_failed_at = current.move_failed_at;
            next.replaced_at = current.replaced_at;
            next.is_unfenced |= current.is_unfenced && self.state.available_source(&next).is_err();
            for copy in &mut next.copies {
                let Some(known) = current.copies.iter().find(|it| it.report.id == copy.report.id) else { continue };
                *copy = StandbyCopy { failing_since: copy.failing_since, is_retired: copy.is_retired, ..known.clone() };
            }
        }
        self.store_standby(next);
        Ok(())
    }

    /// Stores a report, unless it is about the copy of another node.
    pub(super) fn report_standby(&mut self, node: NodeId, report: &StandbyReport) {
        let is_own = |copy: &StandbyCopy| copy.holder == node && copy.report.id == report.id;
        let Some(mut standby) = self.standbys_where(|it| it.copies.iter().any(is_own)).pop() else { return };

        // Activation uses up the copy, whose date is still needed for the record of the failover.
        if self.state.move_of_standby(&standby).is_some_and(|it| it.target == node && it.phase == MovePhase::Activating)
        {
            return;
        }
        let Some(copy) = standby.copies.iter_mut().find(|copy| is_own(copy)) else { return };

        // The loss window must be measured on one clock, so a later leader's dates do not change it.
        let is_settled = !standby.is_unfenced && copy.report.as_of.is_set() && copy.report.as_of <= standby.lost_at;
        let as_of = if is_settled && report.as_of.is_set() {
            copy.report.as_of
        } else if report.as_of > self.now.plus(MAX_DRIFT) {
            // The age is unknown, so the copy counts as old.
            standby.since.min(self.now)
        } else {
            report.as_of.min(self.now)
        };

        let volumes = report.volumes.iter().filter(|name| standby.volumes.contains_key(*name)).cloned().collect();
        copy.report = StandbyReport { as_of, volumes, ..report.clone() };
        copy.reported_at = self.now;

        // A copy without a date may still be receiving the earlier files.
        if standby.live_copies().all(|copy| copy.report.as_of >= standby.replaced_at) {
            standby.replaced_at = Timestamp::NEVER;
        }
        self.store_standby(standby);
    }

    /// Notes that a source has replaced the files of a volume, if it has. `node` must not be stored yet.
    pub(super) fn observe_source(&mut self, node: &Node) {
        let Some(before) = self.state.nodes.get(&node.id) else { return };
        let is_replaced = |name: &String| {
            let at = node.description.replaced_volumes.get(name);
            at.is_some() && at != before.description.replaced_volumes.get(name)
        };

        for standby in self.standbys_where(|it| it.source == node.id && it.volumes.keys().any(is_replaced)) {
            self.store_standby(Standby { replaced_at: self.now, ..standby });
        }
    }

    /// Notes that a holder has come back, if it has. `node` must not be stored yet.
    pub(super) fn observe_holder(&mut self, node: &Node) {
        let Some(before) = self.state.nodes.get(&node.id) else { return };
        let has_rebooted = before.description.boot_id != node.description.boot_id;
        let has_reconnected = before.state == NodeState::Down && node.state == NodeState::Ready;
        if !has_rebooted && !has_reconnected {
            return;
        }

        for mut standby in self.standbys_where(|it| it.copies.iter().any(|copy| copy.holder == node.id)) {
            for copy in standby.copies.iter_mut().filter(|copy| copy.holder == node.id) {
                copy.has_rebooted = has_rebooted || copy.has_rebooted && copy.returned_at > copy.report.as_of;
                copy.returned_at = self.now;
            }
            self.store_standby(standby);
        }
    }

    /// Remembers that an orphaned task may still be writing. The task itself may soon leave the history.
    pub(super) fn observe_orphan(&mut self, task: &Task) {
        self.mark_unfenced(|standby| is_unleased_writer(standby, task));
    }

    /// Rules out an automatic failover of the selected standbys until their sources have caught up.
    pub(super) fn mark_unfenced(&mut self, is_selected: impl Fn(&Standby) -> bool) {
        for standby in self.standbys_where(is_selected) {
            self.store_standby(Standby { is_unfenced: true, ..standby });
        }
    }

    /// Applies a step of a move to the standby of its volumes. The step must not be stored yet.
    pub(super) fn move_standby(&mut self, next: &VolumeMove) -> Result<(), ApplyError> {
        let Some(standby) = self.state.standby_of_move(next).cloned() else { return Ok(()) };
        let was_activating = self.state.volume_move(next.id).is_some_and(|it| it.phase == MovePhase::Activating);
        let is_promotion = next.promotion.is_some();

        match next.phase {
            // The source has returned since the promotion was decided, so nothing needs to be lost.
            MovePhase::Stopping | MovePhase::Activating
                if is_promotion && self.state.available_source(&standby).is_ok() =>
            {
                return Err(ApplyError::Stale {
                    kind: "volume",
                    id: next.names(),
                    expected_version: next.step.into(),
                    current_version: self.state.version,
                });
            }
            MovePhase::Stopping if is_promotion => self.give_up_unleased_tasks(&standby),
            MovePhase::Cleaning if was_activating => self.follow_move(standby, next),
            MovePhase::Failed if is_promotion && was_activating => self.undo_promotion(standby, next),
            MovePhase::Failed if self.completes_return(next) => self.follow_return(standby, next),
            MovePhase::Failed => self.store_standby(Standby { move_failed_at: self.now, ..standby }),
            _ => {}
        }
        Ok(())
    }

    /// Orphans the tasks that would wait for a source that is down. Those with a lease are orphaned when it expires.
    fn give_up_unleased_tasks(&mut self, standby: &Standby) {
        let is_down = self.state.nodes.get(&standby.source).is_some_and(|node| node.state == NodeState::Down);
        let tasks = self.state.source_tasks(standby).filter(|task| is_down && task.fencing_token.is_none());
        for task in Vec::from_iter(tasks.cloned()) {
            self.mark_orphaned(task);
        }
    }

    /// Makes the target of a move the new source.
    fn follow_move(&mut self, mut standby: Standby, moved: &VolumeMove) {
        let used = standby.copies.iter().find(|copy| copy.holder == moved.target);
        if let Some(promotion) = moved.promotion {
            standby.last_failover = Some(FailoverRecord {
                id: moved.id,
                at: self.now,
                from: self.state.source_name(&standby),
                to: self.state.nodes.get(&moved.target).map(Node::name).unwrap_or_default(),
                as_of: used.map_or(Timestamp::NEVER, |copy| copy.report.as_of),
                // A task that was only cut off keeps writing after its node is marked as down.
                lost_at: self.now,
                is_automatic: promotion.is_automatic,
            });
        }

        standby.copies.iter_mut().for_each(|copy| copy.is_retired |= copy.holder == moved.target);
        standby.volumes.iter_mut().for_each(|(name, id)| *id = moved.volumes.get(name).copied().flatten());
        self.store_standby(Standby {
            revision: standby.revision + 1,
            source: moved.target,
            since: self.now,
            replaced_at: Timestamp::NEVER,
            lost_at: Timestamp::NEVER,
            is_unfenced: false,
            waiting: String::new(),
            ..standby
        });
    }

    /// Records the new identities of volumes that stay on their source. The standby copies remain valid.
    fn follow_return(&mut self, mut standby: Standby, failed: &VolumeMove) {
        standby.volumes.iter_mut().for_each(|(name, id)| *id = failed.volumes.get(name).copied().flatten());
        self.store_standby(Standby { revision: standby.revision + 1, move_failed_at: self.now, ..standby });
    }

    /// Binds the slots to the source's data again, which still has its identity.
    fn undo_promotion(&mut self, mut standby: Standby, failed: &VolumeMove) {
        for (name, id) in &standby.volumes {
            self.rebind(name, failed.target, failed.source, *id);
        }

        for copy in standby.copies.iter_mut().filter(|copy| copy.holder == failed.target) {
            if failed.promotion.is_some_and(|it| it.is_automatic) {
                // The holder may have a damaged copy, which an operator can still promote.
                copy.report.obstacle = format!("the automatic failover was refused: {}", failed.error);
            } else {
                copy.report = StandbyReport { error: failed.error.clone(), ..StandbyReport::new(copy.report.id) };
            }
        }
        self.store_standby(standby);
    }
}
