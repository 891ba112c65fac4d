//! Restarts containers whose mount has died with a volume plugin, once that plugin responds again.

use std::collections::BTreeSet;
use std::time::Duration;

use model::ContainerId;
use tokio::task::JoinSet;
use tokio::time::sleep;
use volume::plugins::is_dead_in_container;

use super::ContainerManager;
use super::entry::{Entry, RunId};
use super::shared_namespaces::{current_run, runs_once};
use crate::offload::on_dedicated_thread;
use crate::task::Event;

const INTERVAL: Duration = Duration::from_secs(5);
/// The shortest time between two restarts of a container, whose new mount may be dead too.
const RESTART_PAUSE: Duration = Duration::from_secs(30);

/// The plugin volumes of one run of a container.
#[derive(Clone, PartialEq, Eq)]
struct PluginMounts {
    id: ContainerId,
    run: RunId,
    targets: Vec<String>,
}

impl ContainerManager {
    /// Checks the mounts of plugins regularly. A hung mount occupies one thread for each of its containers.
    pub(crate) async fn watch_plugin_mounts(self) {
        let mut busy: BTreeSet<ContainerId> = BTreeSet::new();
        let mut checks: JoinSet<ContainerId> = JoinSet::new();

        loop {
            sleep(INTERVAL).await;
            while let Some(Ok(id)) = checks.try_join_next() {
                busy.remove(&id);
            }

            for mounts in self.all_plugin_mounts() {
                if busy.insert(mounts.id) {
                    checks.spawn(self.clone().restart_if_dead(mounts));
                }
            }
        }
    }

    fn all_plugin_mounts(&self) -> Vec<PluginMounts> {
        if self.shared.executor.volumes().plugins.names().is_empty() {
            return Vec::new();
        }
        self.shared.state.lock().entries.values().filter_map(|entry| self.plugin_mounts(entry)).collect()
    }

    /// Returns the mounts of a container if it may be restarted, and all of its plugins respond.
    fn plugin_mounts(&self, entry: &Entry) -> Option<PluginMounts> {
        let run = current_run(entry).filter(|_| !runs_once(&entry.record) && !entry.machine.is_paused())?;
        let volumes = self.shared.executor.volumes();

        let mut targets = Vec::new();
        for volume in &entry.record.volumes {
            let Some(driver) = volumes.get(&volume.name).and_then(|it| it.spec.driver) else { continue };
            if !volumes.plugins.is_active(&driver) {
                return None;
            }
            targets.push(volume.target.clone());
        }
        (!targets.is_empty()).then_some(PluginMounts { id: entry.record.id, run, targets })
    }

    async fn restart_if_dead(self, mounts: PluginMounts) -> ContainerId {
        let PluginMounts { id, run: (pid, _), targets } = mounts.clone();
        let find = move || Ok(targets.into_iter().find(|target| is_dead_in_container(pid, target)));
        let Ok(Some(path)) = on_dedicated_thread("checking a mount", find).await else { return id };

        // A plugin that has just crashed counts as active until it is probed.
        self.shared.executor.volumes().plugins.probe_active().await;
        if self.all_plugin_mounts().contains(&mounts) && self.shared.check_quarantine(id).is_ok() {
            tracing::warn!(container = %id.short(), path, "restarting the container because a volume's mount has died");
            self.shared.dispatch(id, Event::MountLost);
            sleep(RESTART_PAUSE).await;
        }
        id
    }
}
