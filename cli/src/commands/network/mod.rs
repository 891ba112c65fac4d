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
use tonic::{Code, Response, Status};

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

/// Finds a network by name, ID or ID prefix, on this node or among the cluster's networks.
async fn find_one(client: &mut Client, text: &str) -> Result<Network> {
    let found = client.networks.inspect_network(InspectRequest { network: text.to_owned() }).await;
    let is_exact_match = |network: &Network| id(network) == text || name(network) == text;
    let mut on_node = match found.map(Response::into_inner) {
        Ok(network) if network.stack.is_none() && is_exact_match(&network) => return Ok(network),
        Err(status) if status.code() != Code::NotFound => return Err(status.into()),
        found => found,
    };
    let mut others = overlay::list_or_warn(client).await;
    if let Ok(network) = &mut on_node {
        add_manager_fields(network, &others);
        others.retain(|other| id(other) != id(network));
    }
    let all = || on_node.iter().chain(&others);
    if let Some(network) = all().find(|network| is_exact_match(network)) {
        return Ok(network.clone());
    }
    match all().filter(|network| !text.is_empty() && id(network).starts_with(text)).collect::<Vec<_>>()[..] {
        [] => Ok(on_node?),
        [network] => Ok(network.clone()),
        ref several => {
            let count = several.len();
            let reason =
                format!("network id prefix {text:?} is ambiguous: it matches {count} networks; use a longer prefix");
            Err(Status::invalid_argument(reason).into())
        }
    }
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
