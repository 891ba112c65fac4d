//! Follows the switch of this node's logs from format 1, after which the previous release cannot return.

use manager::Manager;
use manager::raft::migration::FORMAT_1;
use tokio::sync::watch;

use super::ClusterNode;

/// Sets `flag` once the log of `manager` has left format 1.
pub(super) fn signal(manager: &Manager, flag: watch::Sender<bool>) {
    let store = manager.store().clone();
    tokio::spawn(async move {
        let mut versions = store.watch();
        let has_switched = versions.wait_for(|version| *version > 0 && store.published().format() != FORMAT_1);
        tokio::select! {
            _ = has_switched => { flag.send_replace(true); }
            () = store.stopped() => {}
        }
    });
}

impl ClusterNode {
    /// Waits until a log has switched, and then marks the data directory, so that the previous release refuses it at
    /// once. That release would otherwise start its agent before it finds that it cannot read the log.
    pub fn refuse_downgrade_after_switch(&self) -> impl Future<Output = ()> + use<> {
        let mut has_switched = self.has_switched_log.subscribe();
        let data_dir = self.data_dir.clone();
        async move {
            if has_switched.wait_for(|has_switched| *has_switched).await.is_err() {
                return;
            }

            let marked = tokio::task::spawn_blocking(move || agent::identity::upgrade_format(&data_dir)).await;
            if let Ok(Err(error)) = marked {
                tracing::warn!(%error, "failed to record that the previous release cannot return");
            }
        }
    }
}
