//! `orca network inspect`.

use client::networks;
use docker_types::convert;
use serde_json::{Value, json};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca network inspect`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Also show the services on the network: VIPs, tasks on all nodes, and the state version on this node
    #[arg(short, long)]
    verbose: bool,
    /// Format output using 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Networks to inspect
    #[arg(required = true)]
    networks: Vec<String>,
}

/// Prints a JSON array with one object per network, in Docker's format.
pub async fn inspect(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect_or_start(host).await?;
    let find = async |name: &str| find_with(&mut client, name, args.verbose).await;
    format::print_all(args.format.as_deref(), &args.networks, find).await
}

/// Looks up a network and returns its `inspect` object in Docker's format.
pub async fn find(client: &mut Client, name: &str) -> Result<Value> {
    find_with(client, name, false).await
}

async fn find_with(client: &mut Client, name: &str, services: bool) -> Result<Value> {
    let mut network = networks::find(client, name, super::warn).await?;
    let mut object =
        convert::network(&network).ok_or_else(|| Error::NotFound { kind: "network", name: name.to_owned() })?;
    if services {
        networks::add_services(client, &mut network).await?;
        object.services = Some(convert::network_services(&network));
    }
    Ok(json!(object))
}
