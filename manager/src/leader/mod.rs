//! The loops that run only on the leader. They start when this manager is elected, and may be cancelled at any point
//! when its term ends. The next leader recomputes any unfinished work from the state.
//!
//! - `reconcile_loop`: proposes a plan after every change and at the next deadline
//! - `autoscaling`: proposes the decisions of the autoscaler
//! - `quarantine`: records the services on which this manager has crashed
//! - `raft_membership`: reconciles the Raft membership
//! - `ca_rotation`: finishes a CA rotation
//! - `feature_level`: raises the cluster's feature level
//! - [`NodeMonitor`]: marks nodes as ready or down
//! - `loads`: keeps each node's latest load report
//! - [`certificates`]: obtains and renews the certificates of routes
//! - `node_proxy`, `acks`: calls to nodes, and the state versions that they have acknowledged

pub(crate) mod acks;
mod autoscaling;
mod backoff;
mod ca_rotation;
pub mod certificates;
mod feature_level;
mod hang_probe;
mod loads;
mod node_liveness;
pub(crate) mod node_proxy;
pub(crate) mod quarantine;
mod raft_membership;
mod reconcile_loop;

use std::sync::Arc;

use model::NetworkId;

use crate::error::Error;
use crate::raft::Leadership;
use crate::raft::store::{Store, id_source};
use crate::state::{ApplyError, Command};
use backoff::Backoff;

pub use node_liveness::NodeMonitor;
pub use raft_membership::{can_apply_log, check_demotion};

/// Runs the leader loops whenever this manager is the leader. Returns when Raft stops.
pub async fn run(store: Arc<Store>, nodes: Arc<NodeMonitor>) {
    let mut leadership = store.leadership();
    loop {
        let now = leadership.borrow_and_update().clone();
        let changed = match now {
            Leadership::Leader { term } => {
                tracing::info!(term, "this manager is now the leader");
                tokio::select! {
                    () = lead(&store, &nodes) => Ok(()),
                    changed = leadership.changed() => changed,
                }
            }
            Leadership::Follower { .. } => leadership.changed().await,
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

async fn lead(store: &Store, nodes: &NodeMonitor) {
    bootstrap(store).await;
    tokio::join!(
        reconcile_loop::run(store),
        autoscaling::run(store, nodes),
        nodes.run(store),
        raft_membership::run(store),
        ca_rotation::run(store),
        feature_level::run(store),
        feature_level::yield_to_earlier_release(store)
    );
}

/// Creates the cluster object if it does not exist yet, which happens in the very first term.
async fn bootstrap(store: &Store) {
    let mut backoff = Backoff::default();
    while store.snapshot().cluster.is_none() {
        match propose_bootstrap(store).await {
            Ok(()) | Err(Error::Rejected(ApplyError::AlreadyExists { .. })) => return,
            Err(error) => backoff.wait("failed to create the cluster", &error).await,
        }
    }
}

async fn propose_bootstrap(store: &Store) -> Result<(), Error> {
    let bridge = NetworkId::from_random(id_source()?.next_id());
    let bootstrap = Command::Bootstrap { cluster: store.cluster(), bridge };
    // This is the only manager, so its feature level is the cluster's.
    store.propose(vec![bootstrap, Command::SetLevel { level: store.level() }]).await.map(|_| ())
}
