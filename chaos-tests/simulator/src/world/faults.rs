//! Injects faults into daemons, leaders, streams, network links and processes, and heals them.

use std::time::Duration;

use agent::task::{DesiredState, Event as TaskEvent};
use model::{Availability, ContainerId, NodeId};

use super::World;
use super::clock;
use super::executor::Shim;
use crate::event::Event;

/// The point at which the leader is killed, relative to the Nth plan that reaches the log. N starts at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KillPoint {
    /// The leader is killed before the plan is committed, so the plan is lost.
    Before(u64),
    /// The plan is committed, but the leader is killed before it receives the confirmation.
    After(u64),
}

impl World {
    /// Disables random faults and random user actions.
    pub(crate) fn disable_chaos(&mut self) {
        self.chaos = false;
    }

    /// Enables random faults again. Random user actions stay disabled.
    pub(crate) fn enable_faults(&mut self) {
        self.chaos = true;
        self.inject_fault();
    }

    /// Resets the plan counter and sets the point at which the leader is killed.
    pub(crate) fn set_kill_point(&mut self, kill_point: Option<KillPoint>) {
        (self.steps, self.kill_point) = (0, kill_point);
    }

    /// Kills the leader and its daemon if `at` is the configured kill point, and returns whether it did. Containers
    /// keep running, and the daemon restarts shortly afterwards.
    pub(super) fn kill_leader_at(&mut self, at: KillPoint) -> bool {
        let is_hit = self.kill_point == Some(at);
        if is_hit {
            self.trace.record(self.queue.now(), format!("the leader is killed {at:?}"));
            self.depose_leader();
            let downtime = self.random.millis(100, 2000);
            self.kill_daemon_for(0, downtime);
        }
        is_hit
    }

    pub(super) fn inject_fault(&mut self) {
        if !self.chaos {
            return;
        }

        let delay = self.random.millis(300, 5000) / self.scale_factor();
        self.queue.after(delay, Event::Fault);
        let node = usize::try_from(self.random.below(self.nodes.len() as u64)).unwrap_or_default();
        if self.random.chance(20) {
            self.toggle_condition(node);
        }

        // In a large cluster, faults must rarely hit the leader, or no leader would last long enough to make progress.
        let scale = self.scale_factor();
        let may_hit_leader = scale == 1 || self.random.below(scale.into()) == 0;
        match self.random.below(12) {
            0..3 => {
                self.trace.record(self.queue.now(), format!("kill daemon of node {node}"));
                self.kill_daemon(node);
            }
            3 if may_hit_leader => {
                self.trace.record(self.queue.now(), "the leader is deposed");
                self.depose_leader();
            }
            4 => self.toggle_partition(node),
            5 | 6 => {
                self.trace.record(self.queue.now(), format!("the stream of node {node} breaks"));
                self.end_session(node);
            }
            7 => {
                self.trace.record(self.queue.now(), format!("the clock of node {node} is stepped"));
                self.nodes[node].clock.step(&mut self.random);
                // The node might be the leader, so sometimes step the leader's clock too.
                if may_hit_leader && self.random.chance(30) {
                    self.manager.skew_secs = clock::random_skew(&mut self.random);
                }
            }
            8 if self.random.chance(30) => self.wipe_volume(node),
            9 => self.end_from_outside(node),
            _ => self.crash(node),
        }
    }

    pub(crate) fn toggle_partition(&mut self, node: usize) {
        let cut = !self.nodes[node].partitioned;
        self.trace.record(self.queue.now(), format!("node {node} partitioned: {cut}"));
        self.nodes[node].partitioned = cut;
        self.update_reachability(node);
        if cut {
            self.end_session(node);
        }
    }

    /// Makes a random process on `node` exit unexpectedly.
    fn crash(&mut self, node: usize) {
        let shims = self.nodes[node].shims.iter();
        let running: Vec<ContainerId> = shims.filter(|(_, shim)| Shim::is_running(shim)).map(|(id, _)| *id).collect();
        if let Some(id) = self.random.pick(&running) {
            let code = self.random.pick(&[0, 1, 139]).unwrap_or(1);
            self.schedule_exit(node, id, 0, 1, code);
        }
    }

    /// Runs `orca stop` or `orca rm --force` on the container of a random task of a Swarm-style service on `node`.
    pub(crate) fn end_from_outside(&mut self, node: usize) {
        let agent = &self.nodes[node];
        let running = agent.running().filter(|(_, record)| agent.alive && record.is_swarm);
        let running = Vec::from_iter(running.map(|(id, _)| id));
        let Some(container) = self.random.pick(&running) else { return };

        let event = if self.random.chance(50) {
            TaskEvent::SetDesiredState(DesiredState::Remove { volumes: false, force: true })
        } else {
            TaskEvent::Stop(Default::default())
        };
        self.trace.record(self.queue.now(), format!("from outside: node {node} {} {event:?}", container.short()));
        self.on_container_event(node, container, event);
    }

    /// Lets `duration` pass, during which every health check fails.
    pub(crate) fn fail_health_checks(&mut self, duration: Duration) {
        self.trace.record(self.queue.now(), "all health checks fail");
        self.fails_health_checks = true;
        self.run_until(self.now() + duration);
        self.fails_health_checks = false;
    }

    /// Disables faults and user actions, and heals all partitions. Takes no action that would need an operator.
    pub(crate) fn end_faults(&mut self) {
        self.trace.record(self.queue.now(), "healed");
        self.chaos = false;
        for node in 0..self.nodes.len() {
            self.nodes[node].partitioned = false;
            self.update_reachability(node);
        }
    }

    /// Ends all faults and makes all nodes active. Also forces a leader change, so that the new leader starts from the
    /// replicated state alone.
    ///
    /// Node conditions remain, because they must not keep any task from running.
    pub fn heal(&mut self) {
        self.end_faults();
        let known: Vec<NodeId> = self.manager.state.nodes.keys().copied().collect();
        known.into_iter().for_each(|node| self.set_availability(node, Availability::Active));
        self.depose_leader();
    }
}
