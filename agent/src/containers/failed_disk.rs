//! Stops tasks while the disk has failed. Their shims may then be unable to send a signal or record an exit (ADR 82).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use model::ContainerId;
use rustix::process::{Pid, Signal, kill_process};

use super::ContainerManager;
use super::index::IndexKey;
use crate::task::{DesiredState, Event};

/// The progress of stopping one container without its shim.
pub(crate) struct ForcedStop {
    since: Instant,
    /// The processes that have been sent `SIGKILL`. One that is blocked on the disk stays, but runs no more code.
    killed: BTreeSet<u32>,
}

impl ContainerManager {
    /// Kills the task containers that have outlasted their stop grace period, and reports the tasks whose processes are
    /// gone as shut down. `stops` carries the progress from one call to the next.
    pub(crate) fn stop_without_disk(&self, stops: &mut BTreeMap<ContainerId, ForcedStop>) {
        let stopping: Vec<_> = {
            let state = self.shared.state.lock();
            let entries = state.entries.with_key(&IndexKey::Task).filter(|entry| {
                let desired = entry.machine.desired_state();
                matches!(desired, DesiredState::AwaitLease | DesiredState::Shutdown | DesiredState::Remove { .. })
                    && !entry.machine.task_state().is_terminal()
            });
            entries.map(|entry| entry.record.clone()).collect()
        };
        stops.retain(|id, _| stopping.iter().any(|record| record.id == *id));

        for record in stopping {
            let stop =
                stops.entry(record.id).or_insert_with(|| ForcedStop { since: Instant::now(), killed: BTreeSet::new() });
            let processes = self.shared.executor.cgroup(&record).processes();

            if processes.is_subset(&stop.killed) {
                if let Some(entry) = self.shared.state.lock().entries.get_mut(&record.id) {
                    entry.machine.confirm_shutdown();
                }
                self.shared.dispatch(record.id, Event::Tick);
            } else if stop.since.elapsed() >= record.spec.stop_grace() {
                for pid in processes.iter().filter_map(|pid| Pid::from_raw(pid.cast_signed())) {
                    // The process may have exited.
                    let _ = kill_process(pid, Signal::KILL);
                }
                stop.killed = processes;
            }
        }
    }
}
