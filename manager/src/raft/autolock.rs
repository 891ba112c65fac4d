//! Autolock: locks this manager's on-disk state when the cluster settings require it. The data encryption key is
//! wrapped with the cluster's unlock key. The unlock key is stored only in the encrypted state, so it is never on disk
//! in plain text.

use std::sync::Arc;
use std::time::Duration;

use model::UnlockKey;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::store::Store;
use crate::error::Error;
use crate::state::State;

/// Delay before retrying a failed write of the key file.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Holds the manager's current unlock key, and keeps it in sync with the cluster state until dropped.
pub struct Autolock {
    key: watch::Sender<Option<UnlockKey>>,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Autolock {
    /// Spawns a task that rewraps the data key whenever the cluster's unlock key changes. `unlock` is the key that
    /// unlocked the state, if it was locked. Requires a tokio runtime.
    pub fn start(store: Arc<Store>, unlock: Option<UnlockKey>) -> Self {
        let key = watch::channel(unlock).0;
        let task = tokio::spawn(run(store, key.clone()));
        Self { key, task: Mutex::new(Some(task)) }
    }

    /// Returns a receiver for the current unlock key and its changes.
    pub fn key(&self) -> watch::Receiver<Option<UnlockKey>> {
        self.key.subscribe()
    }

    /// Stops the task that watches the cluster's unlock key.
    pub async fn stop(&self) {
        let task = self.task.lock().take();
        if let Some(task) = task {
            task.abort();
            // Ignore the result: the task was either aborted or had already finished.
            let _ = task.await;
        }
    }
}

impl Drop for Autolock {
    fn drop(&mut self) {
        if let Some(task) = self.task.lock().take() {
            task.abort();
        }
    }
}

/// Returns the cluster's unlock key: `Some(None)` if autolock is off, or `None` if the state has no cluster yet.
fn desired_key(state: &State) -> Option<Option<UnlockKey>> {
    let cluster = state.cluster.as_ref()?;
    Some(cluster.identity.as_ref().and_then(model::RootCa::unlock_key))
}

async fn run(store: Arc<Store>, key: watch::Sender<Option<UnlockKey>>) {
    let mut changes = store.watch();
    loop {
        changes.borrow_and_update();
        let before = key.borrow().clone();
        if let Some(next) = desired_key(&store.snapshot()).filter(|next| *next != before) {
            if let Err(error) = rewrap_key(&store, next.clone()).await {
                tracing::error!(%error, "failed to apply the cluster's autolock setting, will retry");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            tracing::info!(locked = next.is_some(), "rewrote the raft key file");
            key.send_replace(next);
        }

        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn rewrap_key(store: &Arc<Store>, key: Option<UnlockKey>) -> Result<(), Error> {
    let store = store.clone();
    let written = tokio::task::spawn_blocking(move || store.raft().set_unlock_key(key.as_ref())).await;
    written.map_err(|error| Error::Stopped { reason: error.to_string() })?
}
