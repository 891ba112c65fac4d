//! What breaks: daemons, leaders, streams, links, processes. And that it is healed.

use model::{Availability, ContainerId, NodeId};

use super::World;
use super::clock;
use super::executor::Shim;
use crate::event::Event;

/// When a leader is killed: around the plan of this number, from 1, that comes to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strike {
    /// The plan is lost with it.
    Before(u64),
    /// The plan is in the log, and nobody knows.
    After(u64),
}

impl World {
    /// Nothing breaks, and nobody wants anything, but what is asked for from now on.
    pub(crate) fn be_calm(&mut self) {
        self.chaos = false;
    }

    /// From now on leaders' plans count, and one of them costs its leader's life.
    pub(crate) fn strike(&mut self, strike: Option<Strike>) {
        (self.steps, self.strike) = (0, strike);
    }

    /// Kills the leader if it is to be, and the whole daemon that it is in; containers go on, and a service manager starts it again.
    pub(super) fn struck(&mut self, at: Strike) -> bool {
        let is_hit = self.strike == Some(at);
        if is_hit {
            self.trace.note(self.queue.now(), format!("the leader is killed {at:?}"));
            self.depose();
            let away = self.random.millis(100, 2000);
            self.kill_for(0, away);
        }
        is_hit
    }

    pub(super) fn fault(&mut self) {
        if !self.chaos {
            return;
        }
        let delay = self.random.millis(300, 5000) / self.crowd();
        self.queue.after(delay, Event::Fault);
        let node = usize::try_from(self.random.below(self.nodes.len() as u64)).unwrap_or_default();
        // Among many nodes a fault seldom hits the one that leads: else none would ever do so.
        let crowd = self.crowd();
        let may_lead = crowd == 1 || self.random.below(crowd.into()) == 0;
        match self.random.below(11) {
            0..3 => {
                self.trace.note(self.queue.now(), format!("kill daemon of node {node}"));
                self.kill(node);
            }
            3 if may_lead => {
                self.trace.note(self.queue.now(), "the leader is gone");
                self.depose();
            }
            4 => self.partition(node),
            5 | 6 => {
                self.trace.note(self.queue.now(), format!("the stream of node {node} breaks"));
                self.end_session(node);
            }
            7 => {
                self.trace.note(self.queue.now(), format!("the clock of node {node} is set"));
                self.nodes[node].clock.set(&mut self.random);
                // A node that is a manager may lead.
                if may_lead && self.random.chance(30) {
                    self.manager.ahead = clock::ahead(&mut self.random);
                }
            }
            _ => self.crash(node),
        }
    }

    fn partition(&mut self, node: usize) {
        let cut = !self.nodes[node].partitioned;
        self.trace.note(self.queue.now(), format!("node {node} cut off: {cut}"));
        self.nodes[node].partitioned = cut;
        self.reach(node);
        if cut {
            self.end_session(node);
        }
    }

    /// A process ends by itself.
    fn crash(&mut self, node: usize) {
        let shims = self.nodes[node].shims.iter();
        let running: Vec<ContainerId> = shims.filter(|(_, shim)| Shim::runs(shim)).map(|(id, _)| *id).collect();
        if let Some(id) = self.random.pick(&running) {
            let code = self.random.pick(&[0, 1, 139]).unwrap_or(1);
            self.end(node, id, 0, 1, code);
        }
    }

    /// From now on nothing breaks, and nobody wants anything new. Also switches to a leader that has only the state.
    pub fn heal(&mut self) {
        self.trace.note(self.queue.now(), "healed");
        self.chaos = false;
        for node in 0..self.nodes.len() {
            self.nodes[node].partitioned = false;
            self.reach(node);
        }
        let known: Vec<NodeId> = self.manager.state.nodes.keys().copied().collect();
        known.into_iter().for_each(|node| self.set_availability(node, Availability::Active));
        self.depose();
    }
}
