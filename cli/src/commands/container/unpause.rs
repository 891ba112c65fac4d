//! `orca container unpause`.

use api::node::UnpauseContainerRequest;

use super::batch::{ContainerNames, MAX_CONCURRENT, for_each_container};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Unpauses all processes in the given containers.
pub async fn unpause(host: &DaemonTarget, args: ContainerNames) -> Result<()> {
    for_each_container(host, args.names(), "unpause", MAX_CONCURRENT, async |client, container| {
        client.node.unpause_container(UnpauseContainerRequest { container: container.id }).await?;
        Ok(())
    })
    .await
}
