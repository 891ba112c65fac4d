//! Simulates operators who move volumes, and the nodes' work on each step of a move.

use manager::scheduling::scheduler::volume_move::prepare;
use manager::state::Command;
use model::{MoveId, MoveOutcome, MovePhase, MoveReport, VolumeMove};

use super::{Node, World};
use crate::event::{Author, Event};
use crate::mutant::Mutant;
use crate::stacks::named_volumes;

impl Node {
    /// Returns whether a move keeps containers from mounting or creating the volume `name`.
    pub(super) fn is_reserved(&self, name: &str) -> bool {
        self.move_files.fences.contains_key(name) || self.move_files.copies.keys().any(|(_, copy)| copy == name)
    }

    pub(super) fn has_writer(&self, name: &str) -> bool {
        self.running().any(|(_, record)| named_volumes(&record.spec, record.slot).any(|mounted| mounted == name))
    }
}

impl World {
    /// Starts or cancels the move of a random volume.
    pub(crate) fn move_random_volume(&mut self) {
        let state = &self.manager.state;
        let Some(volume) = self.random.pick(&Vec::from_iter(state.volumes.values())) else { return };
        let next = match state.move_of(&volume.name, volume.node) {
            Some(current) => (current.phase < MovePhase::Releasing).then(|| current.failed("cancelled".into())),
            None => prepare(state, MoveId::from_random(self.random.next_u128()), &volume.name, volume.node, None).ok(),
        };
        if let Some(next) = next {
            self.propose(Author::User, vec![Command::PutMove(Box::new(next))]);
        }
    }

    /// Applies the moves in a node's new assignments.
    pub(super) fn assign_moves(&mut self, node: usize) {
        let Node { daemon, move_files, incarnation, .. } = &mut self.nodes[node];
        let moves = daemon.assignments.as_ref().map(|assigned| assigned.moves.clone()).unwrap_or_default();
        move_files.fences.retain(|_, id| moves.iter().any(|it| it.id == *id && it.phase > MovePhase::Copying));
        move_files.copies.retain(|(id, _), _| moves.iter().any(|it| it.id == *id));
        if std::mem::replace(&mut daemon.moves, moves) != daemon.moves {
            self.queue.after(self.random.millis(10, 900), Event::MoveVolumes { node, incarnation: *incarnation });
        }
    }

    /// Takes the steps that a node has not reported as done or failed.
    pub(super) fn work_on_moves(&mut self, node: usize) {
        let id = self.nodes[node].id;
        let incarnation = self.nodes[node].incarnation;
        let mut retries = false;
        for step in self.nodes[node].daemon.moves.clone().into_iter().filter(|it| it.actor() == Some(id)) {
            let reported = self.nodes[node].daemon.move_reports.get(&step.id);
            if reported.is_some_and(|it| it.step == step.step && it.outcome != MoveOutcome::Retrying) {
                continue;
            }

            let outcome = self.take_step(node, &step);
            self.trace.record(self.queue.now(), format!("  move of {} {:?}: {outcome:?}", step.names(), step.phase));
            retries |= outcome == MoveOutcome::Retrying;
            let report = MoveReport { id: step.id, step: step.step, outcome, bytes: 0, error: String::new() };
            self.nodes[node].daemon.move_reports.insert(step.id, report);
            self.schedule_description(node);
            if self.chaos && self.random.chance(5) {
                return self.kill_daemon(node);
            }
        }

        if retries {
            self.queue.after(self.random.millis(900, 1100), Event::MoveVolumes { node, incarnation });
        }
    }

    fn take_step(&mut self, node: usize, step: &VolumeMove) -> MoveOutcome {
        if step.promotion.is_some() {
            return self.take_promotion_step(node, step);
        }
        if step.phase < MovePhase::Releasing {
            return self.copy_volumes(self.indexes[&step.source], node, step);
        }

        let agent = &mut self.nodes[node];
        for (name, id) in &step.volumes {
            match (step.phase, agent.move_files.fences.get(name) == Some(&step.id)) {
                (MovePhase::Releasing, false) => return MoveOutcome::Failed,
                (MovePhase::Releasing, true) if self.mutant != Some(Mutant::KeepsMovedIdentity) => {
                    agent.move_files.released.extend(agent.volume_ids.remove_entry(name));
                    agent.move_files.handovers.insert(name.clone(), step.target);
                }
                (MovePhase::Activating, _) => {
                    let Some(writes) = agent.move_files.copies.get(&(step.id, name.clone())) else {
                        return MoveOutcome::Retrying;
                    };
                    agent.volumes.insert(name.clone());
                    agent.volume_ids.extend(id.map(|id| (name.clone(), id)));
                    agent.volume_writes.insert(name.clone(), *writes);
                }
                (MovePhase::Returning, false) => return MoveOutcome::Retrying,
                (MovePhase::Returning, true) => {
                    agent.move_files.released.remove(name);
                    agent.move_files.handovers.remove(name);
                    agent.volume_ids.extend(step.next_identities()[name].map(|id| (name.clone(), id)));
                }
                (MovePhase::Cleaning, true) => {
                    agent.volumes.remove(name);
                    agent.volume_ids.remove(name);
                    agent.volume_writes.remove(name);
                    agent.move_files.released.remove(name);
                    agent.move_files.handovers.remove(name);
                }
                _ => {}
            }
        }
        MoveOutcome::Done
    }

    fn copy_volumes(&mut self, source: usize, target: usize, step: &VolumeMove) -> MoveOutcome {
        let Ok([source, target]) = self.nodes.get_disjoint_mut([source, target]) else { return MoveOutcome::Failed };
        if source.partitioned || target.partitioned || !source.daemon.moves.contains(step) {
            return MoveOutcome::Retrying;
        }

        let is_final = step.phase == MovePhase::Verifying;
        for (name, id) in &step.volumes {
            let is_replaced = id.is_some() && source.volume_ids.get(name) != id.as_ref();
            if is_replaced || target.volumes.contains(name) || is_final && source.has_writer(name) {
                return MoveOutcome::Failed;
            }
            source.move_files.fences.extend(is_final.then(|| (name.clone(), step.id)));
            if !(is_final && self.mutant == Some(Mutant::SkipsFinalCopy)) {
                let writes = source.volume_writes.get(name).copied().unwrap_or_default();
                target.move_files.copies.insert((step.id, name.clone()), writes);
            }
        }
        MoveOutcome::Done
    }
}
