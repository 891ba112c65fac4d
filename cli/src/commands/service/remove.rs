//! `orca service rm`.

use client::services::{find_in_swarm, list_named};

use super::combine_errors;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca service rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Service names or IDs
    #[arg(required = true)]
    services: Vec<String>,
}

/// Removes services.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let services = list_named(&mut client, &args.services).await?;

    let mut failed = Vec::new();
    for name in &args.services {
        let removed = match find_in_swarm(&client, services.clone(), name).await {
            Ok(service) => client::services::remove(&mut client, &service).await,
            Err(error) => Err(error),
        };
        match removed {
            Ok(()) => format::write(&format!("{name}\n"))?,
            Err(error) => failed.push(Error::from(error).to_string()),
        }
    }
    combine_errors(failed)
}
