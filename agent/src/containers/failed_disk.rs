//! Stops tasks while the disk has failed. Their shims may then be unable to send a signal or record an exit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use model::ContainerId;

use super::index::IndexKey;
use super::{AttachHook, ContainerManager, ContainerManagerInner};
use crate::Error;
use crate::task::{DesiredState, Event};

/// The progress of stopping one container without its shim.
pub(crate) struct ForcedStop {
    since: Instant,
    /// The processes that have been sent `SIGKILL`. One that is blocked on the disk stays, but runs no more code.
    killed: BTreeSet<i32>,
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

            // Under the lock, a start either has its process in the cgroup, or has yet to pass `unless_shut_down`.
            let mut state = self.shared.state.lock();
            let processes = self.shared.executor.members(record.id).processes();
            let is_gone = processes.is_subset(&stop.killed);
            if is_gone && let Some(entry) = state.entries.get_mut(&record.id) {
                entry.machine.confirm_shutdown();
            }
            drop(state);

            if is_gone {
                self.shared.dispatch(record.id, Event::Tick);
            } else if stop.since.elapsed() >= record.spec.stop_grace() {
                stop.killed = self.shared.executor.members(record.id).send_kill();
            }
        }
    }
}

impl ContainerManagerInner {
    /// Extends the hook that runs between the creation of a container's process and the start of its command. A start
    /// that was blocked on the disk fails there if its task has been reported as shut down.
    pub(super) fn unless_shut_down(self: &Arc<Self>, id: ContainerId, hook: AttachHook) -> AttachHook {
        let shared = self.clone();
        Box::new(move |bundle| {
            if shared.state.lock().entries.get(&id).is_some_and(|entry| entry.machine.is_shut_down()) {
                let what = "was not ready until after the task had been shut down".into();
                return Box::pin(std::future::ready(Err(Error::Shim { container: id.short(), what })));
            }
            hook(bundle)
        })
    }
}
