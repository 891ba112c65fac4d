//! The loops that run only on the leader. They start when this manager is elected and are cancelled at any point when
//! its term ends. The next leader derives any unproposed work from the state again.
//!
//! - `plan`: runs all reconcilers on one draft of the state. Pure
//! - `decide`: proposes a plan after every change and at the next deadline
//! - `managers`: reconciles the Raft membership
//! - `rotation`: finishes a CA rotation
//! - `level`: raises the cluster's feature level
//! - [`NodeWatch`]: marks nodes as ready or down

mod backoff;
mod decide;
mod level;
mod managers;
mod nodes;
pub mod plan;
mod rotation;
mod standstill;

use std::sync::Arc;

use model::NetworkId;

pub use managers::check_demotion;
pub use nodes::NodeWatch;

use crate::error::Error;
use crate::raft::Leadership;
use crate::state::{Command, Refusal};
use crate::store::{Store, id_source};
use backoff::Backoff;

/// Runs the leader loops whenever this manager is the leader. Returns when Raft stops.
pub async fn run(store: Arc<Store>, nodes: Arc<NodeWatch>) {
    let mut leadership = store.leadership();
    loop {
        let now = leadership.borrow_and_update().clone();
        let changed = match now {
            Leadership::Leads { term } => {
                tracing::info!(term, "this manager is now the leader");
                tokio::select! {
                    () = lead(&store, &nodes) => Ok(()),
                    changed = leadership.changed() => changed,
                }
            }
            Leadership::Follows { .. } => leadership.changed().await,
            Leadership::Stopped { reason } => {
                tracing::info!(reason, "raft has stopped");
                return;
            }
        };
        if changed.is_err() {
            return;
        }
    }
}

async fn lead(store: &Store, nodes: &NodeWatch) {
    bootstrap(store).await;
    tokio::join!(decide::run(store), nodes.run(store), managers::run(store), rotation::run(store), level::run(store));
}

/// Creates the cluster object if it does not exist yet, which happens in the very first term.
async fn bootstrap(store: &Store) {
    let mut backoff = Backoff::default();
    while store.snapshot().cluster.is_none() {
        match propose_bootstrap(store).await {
            Ok(()) | Err(Error::Refused(Refusal::Exists { .. })) => return,
            Err(error) => backoff.wait("failed to create the cluster", &error).await,
        }
    }
}

async fn propose_bootstrap(store: &Store) -> Result<(), Error> {
    let bridge = NetworkId::from_random(id_source()?.draw());
    let bootstrap = Command::Bootstrap { cluster: store.cluster(), bridge };
    // This is the only manager, so its feature level is the cluster's.
    let level = Some(store.level()).filter(|level| *level > 0).map(|level| Command::SetLevel { level });
    store.propose([bootstrap].into_iter().chain(level).collect()).await.map(|_| ())
}
