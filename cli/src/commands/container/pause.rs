//! `orca container pause`.

use api::node::PauseContainerRequest;

use super::batch::{ContainerNames, MAX_CONCURRENT, for_each_container};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Pauses all processes in the given containers.
pub async fn pause(host: &DaemonTarget, args: ContainerNames) -> Result<()> {
    for_each_container(host, args.names(), "pause", MAX_CONCURRENT, async |client, container| {
        client.node.pause_container(PauseContainerRequest { container: container.id }).await?;
        Ok(())
    })
    .await
}
