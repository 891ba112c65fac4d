//! Stops containers for the duration of a command.
//!
//! The node starts a held container again once the client no longer renews the hold. A command that fails or is killed
//! between stopping a container and submitting its change therefore leaves the project running.

use std::time::Duration;

use api::client::Connection;
use api::node::{HoldContainerRequest, RenewHoldsRequest};
use docker_types::convert::nanos;
use futures::future::join_all;
use tokio::task::JoinSet;
use tonic::Status;

use super::change::{ignore_exited, stop_all};

/// A fraction of the time for which the node keeps a hold.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps containers stopped until it is dropped, or until the managers start or remove them.
#[derive(Default)]
pub struct Holds {
    containers: Vec<String>,
    renewals: JoinSet<()>,
}

impl Holds {
    /// Stops the containers with these IDs concurrently, and waits until they have exited. `timeout` overrides their
    /// grace periods.
    pub async fn add(
        &mut self,
        client: &Connection,
        containers: Vec<String>,
        timeout: Option<Duration>,
    ) -> Result<(), Status> {
        if containers.is_empty() {
            return Ok(());
        }

        self.containers.extend_from_slice(&containers);
        let mut node = client.node.clone();
        let renewal = RenewHoldsRequest { containers: containers.clone() };
        self.renewals.spawn(async move {
            loop {
                tokio::time::sleep(RENEWAL_INTERVAL).await;
                // The command's own requests report a lost connection.
                let _ = node.renew_holds(renewal.clone()).await;
            }
        });

        let timeout = timeout.map(nanos);
        let requests = containers.into_iter().map(|container| {
            let mut node = client.node.clone();
            async move { node.hold_container(HoldContainerRequest { container, timeout }).await }
        });
        ignore_exited(join_all(requests).await)
    }

    /// Returns whether the container with this ID has been added.
    pub fn contains(&self, container: &str) -> bool {
        self.containers.iter().any(|held| held == container)
    }

    /// Turns the holds into ordinary stops.
    pub async fn keep_stopped(&self, client: &Connection) -> Result<(), Status> {
        stop_all(client, self.containers.clone(), None).await
    }
}
