//! Lets a command wait until the managers know what it has changed on this node.

use std::time::Duration;

use api::dispatcher::Barrier;
use tokio::sync::watch;

use crate::managers::ManagerEndpoints;

/// How long a command waits for the managers. It covers a leader election.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Numbered requests to have the node's current description committed. The session sends them, also after a reconnect.
pub struct DescriptionBarrier {
    managers: watch::Receiver<ManagerEndpoints>,
    /// The number of the latest request.
    pub(crate) requested: watch::Sender<u64>,
    /// The managers' latest reply.
    pub(crate) confirmed: watch::Sender<Barrier>,
}

impl DescriptionBarrier {
    pub(crate) fn new(managers: watch::Receiver<ManagerEndpoints>) -> Self {
        Self { managers, requested: watch::Sender::new(0), confirmed: watch::Sender::default() }
    }

    /// Waits until the managers know this node's volumes. Returns a message for the user on a timeout.
    pub async fn announce_volumes(&self) -> Option<String> {
        if !self.is_in_cluster() {
            return None;
        }

        self.pass(TIMEOUT).await.is_none().then(|| {
            "the managers have not confirmed the change to this node's volumes; do not deploy a service that uses \
             them, or remove a node, until `orca volume ls --cluster` shows it"
                .to_owned()
        })
    }

    /// Waits until the managers have committed the node's current description. Returns `None` on a timeout.
    pub(crate) async fn pass(&self, timeout: Duration) -> Option<Barrier> {
        self.requested.send_modify(|number| *number += 1);
        let number = *self.requested.borrow();

        let mut confirmed = self.confirmed.subscribe();
        let reply = tokio::time::timeout(timeout, confirmed.wait_for(|latest| latest.number >= number)).await;
        Some(*reply.ok()?.ok()?)
    }

    pub(crate) fn is_in_cluster(&self) -> bool {
        let managers = self.managers.borrow();
        managers.identity.is_some() && !managers.is_removed
    }
}
