//! `orca compose pause|unpause`.

use super::project::ProjectArgs;
use super::select::{self, ServiceNames};
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::reporter;

/// Pauses the containers of services.
pub async fn pause(host: &DaemonTarget, project: &ProjectArgs, args: ServiceNames) -> Result<()> {
    let target = Target::new(project, &args.services)?;
    let mut client = Client::connect(host).await?;
    let containers = target.selection().replicas(&reporter::session(&client), false).await?;
    select::for_each_container(host, &mut client, containers, "Paused", async |client, container| {
        Ok(client::containers::pause(client, container).await?)
    })
    .await
}

/// Unpauses the containers of services.
pub async fn unpause(host: &DaemonTarget, project: &ProjectArgs, args: ServiceNames) -> Result<()> {
    let target = Target::new(project, &args.services)?;
    let mut client = Client::connect(host).await?;
    let containers = target.selection().replicas(&reporter::session(&client), false).await?;
    select::for_each_container(host, &mut client, containers, "Unpaused", async |client, container| {
        Ok(client::containers::unpause(client, container).await?)
    })
    .await
}
