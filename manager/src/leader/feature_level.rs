//! The cluster's feature level: the highest log format that all managers support. It is raised when the last manager
//! has been upgraded, which enables the new features.

use super::backoff::Backoff;
use crate::state::Command;
use crate::store::Store;

/// Raises the feature level whenever all managers support a higher one. Runs for one leader term.
pub async fn run(store: &Store) {
    let mut changes = store.watch();
    let mut levels = store.raft().watch_feature_levels();
    let mut backoff = Backoff::default();
    loop {
        changes.mark_unchanged();
        levels.mark_unchanged();
        let now = store.snapshot().cluster.as_ref().map(|cluster| cluster.level);
        let next = store.raft().common_feature_level().filter(|level| now.is_some_and(|now| *level > now));
        if let Some(level) = next {
            match store.propose(vec![Command::SetLevel { level }]).await {
                Ok(_) => {
                    tracing::info!(level, "raised the cluster's feature level, which all managers now support");
                    backoff.reset();
                }
                Err(error) => backoff.wait("failed to raise the cluster's feature level", &error).await,
            }
            continue;
        }

        let changed = tokio::select! {
            changed = changes.changed() => changed,
            changed = levels.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}
