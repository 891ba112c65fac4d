//! `orca network ls|create|inspect|rm|prune|connect|disconnect|doctor`.

mod connect;
mod create;
mod disconnect;
mod doctor;
mod inspect;
mod list;
mod overlay;
mod prune;
mod remove;

use api::network::{InspectRequest, ListRequest, Network};
use clap::Subcommand;
use tonic::{Code, Response};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format::natural_key;

pub use inspect::find;
pub use prune::{prune_now, prune_request};

/// Subcommands of `orca network`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List networks
    #[command(alias = "list")]
    Ls(list::Args),
    /// Create a network
    Create(Box<create::Args>),
    /// Display detailed information on one or more networks
    Inspect(inspect::Args),
    /// Remove one or more networks
    #[command(alias = "remove")]
    Rm(remove::RemoveArgs),
    /// Remove all networks not used by a container or service
    Prune(prune::PruneArgs),
    /// Connect a container to a network
    Connect(connect::ConnectArgs),
    /// Disconnect a container from a network
    Disconnect(disconnect::DisconnectArgs),
    /// Diagnose connectivity between containers and suggest fixes
    Doctor(doctor::Args),
}

/// Runs an `orca network` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Ls(args) => list::list(host, args).await,
        Command::Create(args) => create::create(host, *args).await,
        Command::Inspect(args) => inspect::inspect(host, args).await,
        Command::Rm(args) => remove::remove(host, args).await,
        Command::Prune(args) => prune::prune(host, args).await,
        Command::Connect(args) => connect::connect(host, args).await,
        Command::Disconnect(args) => disconnect::disconnect(host, args).await,
        Command::Doctor(args) => doctor::doctor(host, args).await,
    }
}

/// Returns all networks, sorted by name. On a manager, this includes cluster networks that are not present on this
/// node.
async fn list_all(client: &mut Client) -> Result<Vec<Network>> {
    let mut networks = client.networks.list_networks(ListRequest {}).await?.into_inner().networks;
    let cluster_networks = overlay::list_or_warn(client).await;
    networks.iter_mut().for_each(|network| add_manager_fields(network, &cluster_networks));
    let is_remote = |other: &Network| !networks.iter().any(|network| id(network) == id(other));
    let remote: Vec<Network> = cluster_networks.into_iter().filter(is_remote).collect();
    networks.extend(remote);
    networks.sort_by(|a, b| natural_key(name(a)).cmp(&natural_key(name(b))));
    Ok(networks)
}

/// Finds a network by name, ID or ID prefix. Looks on this node first, then among the cluster's networks.
async fn find_one(client: &mut Client, text: &str) -> Result<Network> {
    let found = client.networks.inspect_network(InspectRequest { network: text.to_owned() }).await;
    let missing = match found.map(Response::into_inner) {
        Ok(mut network) => {
            if network.stack.is_some() {
                add_manager_fields(&mut network, &overlay::list_or_warn(client).await);
            }
            return Ok(network);
        }
        Err(status) if status.code() == Code::NotFound => status,
        Err(status) => return Err(status.into()),
    };
    let cluster_networks = overlay::list_or_warn(client).await;
    let is_exact_match =
        |network: &&Network| id(network) == text || network.network.as_ref().is_some_and(|local| local.name == text);
    let mut by_prefix = cluster_networks.iter().filter(|network| !text.is_empty() && id(network).starts_with(text));
    let by_prefix = by_prefix.next().filter(|_| by_prefix.next().is_none());
    cluster_networks.iter().find(is_exact_match).or(by_prefix).cloned().ok_or_else(|| missing.into())
}

fn name(network: &Network) -> &str {
    network.network.as_ref().map_or("", |network| &network.name)
}

fn id(network: &Network) -> &str {
    network.network.as_ref().map_or("", |network| &network.id)
}

/// Fills in the fields of a cluster network that only managers store: creation time, labels and stack.
fn add_manager_fields(network: &mut Network, cluster_networks: &[Network]) {
    let Some(from_manager) = cluster_networks.iter().find(|other| id(other) == id(network)) else { return };
    if let (Some(local), Some(from_manager)) = (&mut network.network, &from_manager.network) {
        (local.created_at, local.labels) = (from_manager.created_at, from_manager.labels.clone());
    }
    network.stack.clone_from(&from_manager.stack);
}

/// Builds the error for an invalid flag value.
fn flag_error(flag: &'static str, value: &str, reason: &str) -> Error {
    Error::Flag { flag, value: value.into(), reason: reason.into() }
}
