//! `orca compose wait`.

use api::node::{WaitCondition, WaitContainerRequest};
use clap::Args;
use client::projects::containers;

use super::down;
use super::project::ProjectArgs;
use crate::client::{Client, DaemonTarget};
use crate::commands::container::attach;
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca compose wait`.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// Stop and remove the project once the containers have exited
    #[arg(long)]
    pub(super) down_project: bool,
    /// Services to wait for
    #[arg(required = true)]
    services: Vec<String>,
}

/// Waits for the services' containers to exit. The command exits with the exit code of the last container that exited.
pub async fn wait(host: &DaemonTarget, project: &ProjectArgs, args: WaitArgs) -> Result<()> {
    let name = project.name()?;
    let client = Client::connect(host).await?;
    let mut containers = containers::list(&client, &name, &args.services, false).await?;
    containers.retain(|container| !containers::is_step(container));
    if containers.is_empty() {
        let services = args.services.join(", ");
        return Err(Error::Precondition(format!(
            "no containers for project {name:?}: nothing is running for {services}"
        )));
    }

    let mut waits = tokio::task::JoinSet::new();
    for container in containers.into_iter().filter(|_| !host.dry_run) {
        let mut node = client.node.clone();
        let wait =
            WaitContainerRequest { container: container.id.clone(), condition: WaitCondition::NotRunning.into() };
        waits.spawn(async move { (container.id, node.wait_container(wait).await) });
    }

    let mut last = None;
    while let Some(Ok((id, reply))) = waits.join_next().await {
        let code = reply?.into_inner().exit_code;
        let _ = format::write(&format!("container {id:?} exited with status code {code}\n"));
        last = Some(code);
    }

    if args.down_project {
        down::down(host, &project.only_name(&name), down::DownArgs::with_orphans()).await?;
    }
    attach::exit_result(last)
}
