//! Invariants that must hold at all times. They are checked against what actually happens in the simulation, not
//! against what the managers and agents have recorded. To add an invariant, create a file, declare its module and list
//! the invariant in [`all`].

mod access;
mod addresses;
mod all_or_nothing;
mod anonymous_volumes;
mod anti_affinity;
mod budget;
mod canary;
mod conditions;
mod dependencies;
mod deployed;
mod drained_before_stop;
mod durability;
mod evacuation;
mod group_order;
mod hosts;
mod jobs;
mod maintenance;
mod monotonic;
mod moves;
mod no_downgrade;
mod no_spurious_restart;
mod one_off;
mod one_writer;
mod ordered;
pub mod own_routes;
mod paused_drain;
pub mod placement;
pub mod ports;
mod processes;
mod pull_credentials;
mod quarantine;
mod readiness;
mod removal;
pub mod replication;
pub mod reservations;
mod restarts;
mod retries_move;
mod run_once;
mod running_counts;
mod scale_down;
mod schedules;
pub mod self_healing;
mod shared_volumes;
mod short_outage;
mod singletons;
mod stale_replicas;
mod standbys;
mod start_first;
mod stop_first;
mod unowned_secrets;
mod unready;
pub mod volumes;

use std::fmt::Debug;

use manager::state::Command;
use model::{Node, Release, ReleaseStatus, Task, TaskState};

pub use super::observation::Observation;
use crate::event::Author;
use crate::world::{ContainerRecord, World};

/// Returns every invariant in its initial state.
pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(durability::Durability::default()),
        Box::new(quarantine::Quarantine),
        Box::new(access::Access::default()),
        Box::new(addresses::Addresses::default()),
        Box::new(budget::Budget::default()),
        Box::new(deployed::Deployed::default()),
        Box::new(one_off::OneOff::default()),
        Box::new(one_writer::OneWriter::default()),
        Box::new(no_downgrade::NoDowngrade::default()),
        Box::new(all_or_nothing::AllOrNothing::default()),
        Box::new(own_routes::OwnRoutes),
        Box::new(canary::Canary),
        Box::new(placement::Placement),
        Box::new(anonymous_volumes::AnonymousVolumes::default()),
        Box::new(anti_affinity::AntiAffinity),
        Box::new(ordered::Ordered),
        Box::new(conditions::Conditions),
        Box::new(dependencies::Dependencies::default()),
        Box::new(evacuation::Evacuation),
        Box::new(group_order::GroupOrder::default()),
        Box::new(monotonic::Monotonic),
        Box::new(moves::Moves::default()),
        Box::new(jobs::Jobs::default()),
        Box::new(no_spurious_restart::NoSpuriousRestart),
        Box::new(drained_before_stop::DrainedBeforeStop),
        Box::new(ports::Ports),
        Box::new(processes::Processes::default()),
        Box::new(pull_credentials::PullCredentials),
        Box::new(readiness::Readiness::default()),
        Box::new(unready::Unready),
        Box::new(removal::Removal::default()),
        Box::new(reservations::Reservations),
        Box::new(restarts::Restarts::default()),
        Box::new(retries_move::RetriesMove),
        Box::new(paused_drain::PausedDrain),
        Box::new(start_first::StartFirst),
        Box::new(short_outage::ShortOutage::default()),
        Box::new(running_counts::RunningCounts::default()),
        Box::new(scale_down::ScaleDown),
        Box::new(hosts::HostOwnership),
        Box::new(maintenance::MaintenanceLasts),
        Box::new(unowned_secrets::UnownedSecrets),
        Box::new(shared_volumes::SharedVolumes),
        Box::new(run_once::RunOnce),
        Box::new(schedules::Schedules::default()),
        Box::new(singletons::Singletons::default()),
        Box::new(stale_replicas::StaleReplicas),
        Box::new(standbys::Standbys::default()),
        Box::new(stop_first::StopFirst),
        Box::new(volumes::Volumes::default()),
    ]
}

/// A property that must always hold. Implementations may keep state between checks.
pub trait Invariant: Debug {
    /// Checks the invariant after the event in `observation`. `world` already reflects that event.
    ///
    /// # Errors
    /// Returns a description of the violation.
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String>;
}

impl Observation<'_> {
    /// Returns the releases that have reached `status` in this entry.
    fn settled_releases<'a>(&self, world: &'a World, status: ReleaseStatus) -> Vec<&'a Release> {
        let Observation::Entry { before, entry, .. } = self else { return Vec::new() };
        let settled = |command: &Command| {
            let Command::SettleRelease { stack, .. } = command else { return None };
            let was_open = before.newest_release(stack)?.status != status;
            world.state().newest_release(stack).filter(|release| was_open && release.status == status)
        };
        entry.commands.iter().filter_map(settled).collect()
    }

    /// Returns the previews that this entry ends, and whose time had run out.
    fn expired_previews(&self) -> Vec<&str> {
        let Observation::Entry { before, entry, .. } = self else { return Vec::new() };
        let expired = entry.commands.iter().filter_map(|command| {
            let Command::EndPreview { stack, expires_at } = command else { return None };
            let is_current = before.previews.get(stack)?.expires_at == *expires_at;
            (is_current && *expires_at <= entry.now).then_some(stack.as_str())
        });
        expired.collect()
    }

    /// Returns the tasks that the leader assigned in this entry, each with its node as the leader saw it.
    fn assigned_tasks<'a>(&'a self, world: &'a World) -> Vec<(&'a Task, &'a Node)> {
        let Observation::Entry { base_state, entry, author: Author::Leader, .. } = self else { return Vec::new() };
        let placed = |command: &Command| {
            let Command::AssignTask { task, node, .. } = command else { return None };
            Some((world.state().tasks.get(task)?.as_ref(), base_state.nodes.get(node)?))
        };
        entry.commands.iter().filter_map(placed).collect()
    }
}

impl World {
    /// Returns whether the expensive checks that scan the entire state should run now. Running them every few entries
    /// is enough, because the violations that they find persist for a while. These checks also always run at
    /// [`Observation::Converged`].
    fn is_full_check_due(&self) -> bool {
        let objects = self.state().tasks.len() + self.state().nodes.len();
        self.state().version.is_multiple_of(1 + objects as u64 / 4)
    }

    /// Returns the running containers that the scheduler placed on `node`. Excludes tasks that a user restarted in
    /// place and orphaned tasks.
    fn scheduled_containers(&self, node: usize) -> impl Iterator<Item = &ContainerRecord> {
        let node = &self.nodes[node];
        let running =
            node.shims.iter().filter(|(_, shim)| shim.is_running()).filter_map(|(id, _)| node.containers.get(id));
        running.filter(|record| {
            let task = self.state().tasks.get(&record.task);
            task.is_some_and(|task| task.predecessor.is_none() && task.status.state != TaskState::Orphaned)
        })
    }

    /// Checks all invariants. The first violation ends the run.
    pub(crate) fn check_invariants(&mut self, observation: &Observation<'_>) {
        let mut invariants = std::mem::take(&mut self.invariants);
        let broken = invariants.iter_mut().find_map(|invariant| invariant.check(self, observation).err());
        self.invariants = invariants;
        if let Some(what) = broken {
            self.record_violation(what);
        }
    }
}
