//! `orca compose wait`.

use api::node::{WaitCondition, WaitContainerRequest};
use clap::Args;
use compose::containers;

use super::project::ProjectArgs;
use super::{down, select};
use crate::client::DaemonTarget;
use crate::commands::container::attach;
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca compose wait`.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// Stop and remove the project when the first container exits
    #[arg(long)]
    pub(super) down_project: bool,
    /// Services to wait for
    #[arg(required = true)]
    services: Vec<String>,
}

/// Waits for the services' containers to exit. The command exits with the exit code of the first container that exited.
pub async fn wait(host: &DaemonTarget, project: &ProjectArgs, args: WaitArgs) -> Result<()> {
    let (client, mut containers) = select::running_containers(host, project, &args.services).await?;
    containers.retain(|container| !containers::is_step(container));
    if containers.is_empty() {
        return Err(Error::NotConverged(format!("no running containers for {}", args.services.join(", "))));
    }
    if host.dry_run {
        return match args.down_project {
            true => down::down(host, project, down::DownArgs::with_orphans()).await,
            false => Ok(()),
        };
    }
    let mut waits = tokio::task::JoinSet::new();
    for container in containers {
        let mut node = client.node.clone();
        let wait = WaitContainerRequest { container: container.id, condition: WaitCondition::NotRunning.into() };
        waits.spawn(async move { (container.name, node.wait_container(wait).await) });
    }
    let mut first = None;
    while let Some(Ok((name, reply))) = waits.join_next().await {
        let code = reply?.into_inner().exit_code;
        let _ = format::write(&format!("container {name:?} exited with status code {code}\n"));
        first.get_or_insert(code);
        if args.down_project {
            down::down(host, project, down::DownArgs::with_orphans()).await?;
            break;
        }
    }
    attach::exit_result(first)
}
