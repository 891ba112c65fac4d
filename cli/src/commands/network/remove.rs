//! `orca network rm`.

use client::networks;
use tonic::Code;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca network rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Ignore networks that do not exist
    #[arg(short, long)]
    force: bool,
    /// Networks to remove
    #[arg(required = true)]
    networks: Vec<String>,
}

/// Removes networks and prints their names. A network that a running container uses cannot be removed.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut failures = 0;
    for network in args.networks {
        match remove_one(&mut client, &network, args.force).await {
            Ok(true) => format::write(&format!("{network}\n"))?,
            Ok(false) => {}
            Err(error) => {
                failures += 1;
                eprintln!("orca: {error}");
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}

/// Removes a local or cluster network. Returns whether it existed.
async fn remove_one(client: &mut Client, network: &str, force: bool) -> Result<bool> {
    match networks::find(client, network, super::warn).await {
        Err(status) if force && status.code() == Code::NotFound => return Ok(false),
        Err(status) if status.code() == Code::NotFound && networks::DOCKER_SWARM_NETWORKS.contains(&network) => {
            eprintln!("WARNING: there is no network {network} to remove: {}", networks::NO_SWARM_NETWORKS);
            return Ok(false);
        }
        found => networks::remove(client, &found?).await?,
    }
    Ok(true)
}
