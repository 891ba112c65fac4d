//! `orca compose pause`.

use api::node::PauseContainerRequest;
use api::types::ContainerPhase;
use compose::containers;

use super::project::ProjectArgs;
use super::select::{self, ServiceNames};
use crate::client::DaemonTarget;
use crate::error::Result;

/// Pauses the containers of services.
pub async fn pause(host: &DaemonTarget, project: &ProjectArgs, args: ServiceNames) -> Result<()> {
    let (mut client, mut containers) = select::running_containers(host, project, &args.services).await?;
    containers
        .retain(|container| select::phase(container) == ContainerPhase::Running && !containers::is_one_off(container));
    select::for_each_container(host, &mut client, containers, "Paused", async |client, container| {
        client.node.pause_container(PauseContainerRequest { container }).await?;
        Ok(())
    })
    .await
}
