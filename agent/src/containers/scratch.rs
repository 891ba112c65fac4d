//! Frees the scratch volumes of swarm tasks that have ended. Their containers stay for as long as the task history.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::ContainerId;

use super::index::IndexKey;
use super::{ContainerManagerInner, State};

/// By then the removal holds the lock of the volumes, which a start needs too.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(600);

impl ContainerManagerInner {
    /// Starts to remove the scratch volumes that no container can use again.
    pub(super) fn free_scratch_volumes(self: &Arc<Self>) {
        let owners = self.state.lock().take_ended_scratch_owners();
        for id in owners {
            let shared = self.clone();
            self.spawn(async move {
                shared.executor.discard_scratch(id).await;
                if let Some(main) = shared.state.lock().entries.get_mut(&id) {
                    main.is_freeing_scratch = false;
                }
                shared.changes.send_modify(|count| *count += 1);
            });
        }
    }

    /// Waits for a removal that began before another task adopted the container. It would delete the new run's volumes.
    pub(super) async fn await_scratch_removal(&self, id: ContainerId) {
        self.wait_while(REMOVAL_TIMEOUT, |state| state.entries.get(&id).is_some_and(|it| it.is_freeing_scratch)).await;
    }
}

impl State {
    /// Returns the main containers of the ended tasks with scratch volumes, except those that it has returned before.
    fn take_ended_scratch_owners(&mut self) -> BTreeSet<ContainerId> {
        let records = self.entries.with_key(&IndexKey::Task).map(|entry| &entry.record);
        let mut owners = BTreeSet::from_iter(records.filter(|it| it.spec.has_scratch()).map(|it| it.group_main()));
        owners.retain(|id| {
            self.entries.get(id).is_some_and(|main| {
                let is_freed = main.scratch_freed_after == Some(main.machine.generation());
                !is_freed && main.record.is_balanced() && main.record.status.state.is_terminal()
            })
        });
        if owners.is_empty() {
            return owners;
        }

        for entry in self.entries.with_key(&IndexKey::Task).filter(|entry| entry.machine.is_active()) {
            owners.remove(&entry.record.group_main());
        }
        for id in &owners {
            if let Some(main) = self.entries.get_mut(id) {
                main.scratch_freed_after = Some(main.machine.generation());
                main.is_freeing_scratch = true;
            }
        }
        owners
    }
}
