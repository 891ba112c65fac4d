//! The cluster's feature level: the highest log format that all managers support. It is raised when the last manager
//! has been upgraded, which enables the new features.

use std::time::Duration;

use api::feature_level::FIRST_LEVEL;

use super::backoff::Backoff;
use crate::raft::UNREACHABLE_AFTER;
use crate::raft::migration::FORMAT_1;
use crate::raft::store::Store;
use crate::state::Command;

/// The pause before each attempt to pass on the leadership. A manager that has just stopped is unreachable by then.
const YIELD_INTERVAL: Duration = UNREACHABLE_AFTER.saturating_add(Duration::from_secs(1));

/// While the log has format 1, passes the leadership to a manager that can still write it. Runs for one leader term.
pub async fn yield_to_earlier_release(store: &Store) {
    while store.published().format() == FORMAT_1 {
        tokio::time::sleep(YIELD_INTERVAL).await;

        let raft = store.raft();
        let writes_format1 =
            |id: &u64| raft.feature_level_of(*id).is_some_and(|level| (1..FIRST_LEVEL).contains(&level));
        let candidates = Vec::from_iter(raft.members().iter().map(|member| member.raft_id).filter(writes_format1));
        if store.published().format() == FORMAT_1 {
            raft.transfer_leadership(&candidates).await;
        }
    }
}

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
