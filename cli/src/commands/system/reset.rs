//! `orca system reset`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::control::ListServicesRequest;
use api::node::{ListContainersRequest, ResetRequest};
use clap::Args;
use tonic::Code;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::terminal;

/// How long services may take to stop before their containers are killed. A `pre_stop` hook may never finish.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `orca system reset`.
#[derive(Debug, Args)]
pub struct ResetArgs {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
}

/// Removes all of Orca's data from this node, after prompting for confirmation.
pub async fn reset(host: &DaemonTarget, args: ResetArgs) -> Result<()> {
    const PROMPT: &str =
        "This will remove all containers, networks, volumes and images on this node, and its desired state. Continue?";
    if !args.force && !terminal::confirm(PROMPT)? {
        return Err(Error::Declined("nothing was removed".into()));
    }

    let mut client = Client::connect(host).await?;
    // Leaving first limits the reset to this node, so the swarm's services keep running on the other nodes.
    if client.is_in_swarm().await?
        && let Some(warning) = client::swarm::leave(&mut client, true).await?
    {
        eprintln!("WARNING: {warning}");
    }

    remove_services(&mut client).await?;
    let left = client.node.reset(ResetRequest {}).await?.into_inner().left_behind;
    if left.is_empty() {
        eprintln!("All containers, services, networks, volumes and images were removed. The daemon has stopped.");
        return Ok(());
    }
    Err(Error::Multiple(format!("failed to remove:\n{}", left.join("\n"))))
}

/// Removes all services and waits until they are gone. This must happen first, or the manager would recreate the
/// containers that the reset removes.
async fn remove_services(client: &mut Client) -> Result<()> {
    let started = Instant::now();
    loop {
        let services = client.control.services(ListServicesRequest::default()).await?;
        if services.is_empty() {
            return Ok(());
        }

        let mut stacks = BTreeSet::new();
        for service in services.into_iter().filter(|service| !service.removing) {
            match service.spec.stack {
                Some(member) => _ = stacks.insert(member.stack),
                None => match client::services::remove(client, &service).await {
                    // The service is already gone, or the next round removes it.
                    Err(client::Error::Lookup(_)) => {}
                    Err(client::Error::Request(status)) if matches!(status.code(), Code::Aborted | Code::NotFound) => {}
                    removed => removed?,
                },
            }
        }

        for stack in stacks {
            client::services::remove_stack(client, &stack, Vec::new()).await?;
        }

        if started.elapsed() >= STOP_TIMEOUT {
            let running = client.node.list_containers(ListContainersRequest::default()).await?.into_inner().containers;
            client::containers::kill_all(client, running.into_iter().map(|container| container.id).collect()).await?;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
