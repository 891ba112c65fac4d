//! `orca container pause|unpause`.

use super::batch::{ContainerNames, MAX_CONCURRENT, for_each_container};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Pauses all processes in the given containers.
pub async fn pause(host: &DaemonTarget, args: ContainerNames) -> Result<()> {
    for_each_container(host, args.names(), "pause", MAX_CONCURRENT, async |client, container| {
        Ok(client::containers::pause(client, container.id).await?)
    })
    .await
}

/// Unpauses all processes in the given containers.
pub async fn unpause(host: &DaemonTarget, args: ContainerNames) -> Result<()> {
    for_each_container(host, args.names(), "unpause", MAX_CONCURRENT, async |client, container| {
        Ok(client::containers::unpause(client, container.id).await?)
    })
    .await
}
