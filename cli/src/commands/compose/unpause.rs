//! `orca compose unpause`.

use api::node::UnpauseContainerRequest;
use api::types::ContainerPhase;
use compose::containers;

use super::project::ProjectArgs;
use super::select::{self, ServiceNames};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Unpauses the containers of services.
pub async fn unpause(host: &DaemonTarget, project: &ProjectArgs, args: ServiceNames) -> Result<()> {
    let (mut client, mut containers) = select::running_containers(host, project, &args.services).await?;
    containers
        .retain(|container| select::phase(container) == ContainerPhase::Paused && !containers::is_one_off(container));
    select::for_each_container(host, &mut client, containers, "Unpaused", async |client, container| {
        client.node.unpause_container(UnpauseContainerRequest { container }).await?;
        Ok(())
    })
    .await
}
