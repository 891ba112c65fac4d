//! `orca compose kill`.

use clap::Args;
use client::projects::containers;

use super::project::ProjectArgs;
use super::select;
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::progress;

/// Arguments of `orca compose kill`.
#[derive(Debug, Args)]
pub struct KillArgs {
    /// Name or number of the signal
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    /// Also kill the containers of services that the Compose file no longer has
    #[arg(long, env = "COMPOSE_REMOVE_ORPHANS", hide_env = true)]
    remove_orphans: bool,
    /// Services to kill (default: all)
    services: Vec<String>,
}

/// Sends a signal to the containers of services.
pub async fn kill(host: &DaemonTarget, project: &ProjectArgs, args: KillArgs) -> Result<()> {
    let target = Target::new(project, &args.services)?;
    let mut client = Client::connect(host).await?;
    let mut containers = containers::list(&client, &target.name, &target.named, false).await?;
    containers.retain(|container| args.remove_orphans || target.selection().enables(containers::service(container)));
    if containers.is_empty() {
        eprintln!("No container to kill");
    }

    for container in containers.iter().filter(|_| !host.dry_run) {
        progress::working("Container", &container.name, "Killing");
    }

    select::for_each_container(host, &mut client, containers, "Killed", async |client, container| {
        Ok(client::containers::kill(client, container, args.signal.clone()).await?)
    })
    .await
}
