//! `orca compose kill`.

use api::node::KillContainerRequest;
use clap::Args;
use compose::orphans::{self, OrphanPolicy};

use super::project::ProjectArgs;
use super::select;
use crate::client::DaemonTarget;
use crate::error::Result;
use crate::output::reporter;

/// Arguments of `orca compose kill`.
#[derive(Debug, Args)]
pub struct KillArgs {
    /// Signal to send to the containers
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    /// Remove containers for services not defined in the Compose file
    #[arg(long, env = "COMPOSE_REMOVE_ORPHANS", hide_env = true)]
    remove_orphans: bool,
    /// Services to kill (default: all)
    services: Vec<String>,
}

/// Sends a signal to the containers of services.
pub async fn kill(host: &DaemonTarget, project: &ProjectArgs, args: KillArgs) -> Result<()> {
    let (mut client, mut containers) = select::running_containers(host, project, &args.services).await?;
    if args.services.is_empty() {
        project.retain_declared(&mut containers)?;
    }
    if args.remove_orphans {
        let loaded = project.load_all_profiles()?;
        let session = reporter::session(&client);
        match host.dry_run {
            true => orphans::dry_run(&session, &loaded.project, OrphanPolicy::Remove).await?,
            false => orphans::handle(&session, &loaded.project, OrphanPolicy::Remove).await?,
        }
    }
    if containers.is_empty() {
        eprintln!("No container to kill");
    }
    select::for_each_container(host, &mut client, containers, "Killed", async |client, container| {
        let signal = args.signal.clone();
        client.node.kill_container(KillContainerRequest { container, signal }).await?;
        Ok(())
    })
    .await
}
