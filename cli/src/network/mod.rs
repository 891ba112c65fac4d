//! `orca network ls|create|inspect|rm|prune|connect|disconnect|doctor`.

mod attachment;
mod cluster;
mod create;
mod describe;
mod doctor;
mod list;
mod member;
mod remove;

pub use describe::find;
pub use remove::{prune_now, prune_request};

use api::network::{InspectRequest, ListRequest, Network};
use api::types::LocalNetwork;
use clap::Subcommand;
use tonic::{Code, Response};

use crate::client::{Client, Host};
use crate::error::{Error, Result};
use crate::output::format::natural;

use attachment::driver_options;
pub use attachment::{First, attachments, links};

/// Subcommands of `orca network`.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List networks
    #[command(alias = "list")]
    Ls(list::Args),
    /// Create a network
    Create(Box<create::Args>),
    /// Display detailed information on one or more networks
    Inspect(describe::Args),
    /// Remove one or more networks
    #[command(alias = "remove")]
    Rm(remove::RemoveArgs),
    /// Remove all networks not used by a container or service
    Prune(remove::PruneArgs),
    /// Connect a container to a network
    Connect(member::ConnectArgs),
    /// Disconnect a container from a network
    Disconnect(member::DisconnectArgs),
    /// Diagnose connectivity between containers and suggest fixes
    Doctor(doctor::Args),
}

/// Runs an `orca network` subcommand.
pub async fn run(host: &Host, verb: Verb) -> Result<()> {
    match verb {
        Verb::Ls(args) => list::list(host, args).await,
        Verb::Create(args) => create::create(host, *args).await,
        Verb::Inspect(args) => describe::inspect(host, args).await,
        Verb::Rm(args) => remove::remove(host, args).await,
        Verb::Prune(args) => remove::prune(host, args).await,
        Verb::Connect(args) => member::connect(host, args).await,
        Verb::Disconnect(args) => member::disconnect(host, args).await,
        Verb::Doctor(args) => doctor::doctor(host, args).await,
    }
}

/// Returns whether the network has an IPv6 subnet (if `v6`) or an IPv4 subnet. As in Docker, `host` and `none` count as
/// IPv4 although they have no subnets.
fn has_family(network: &LocalNetwork, v6: bool) -> bool {
    let has = |v6: bool| network.pools.iter().any(|pool| pool.subnet.contains(':') == v6);
    if v6 { has(true) } else { has(false) || !has(true) }
}

/// Returns the scope of the network: `swarm` for overlay networks, otherwise `local`.
fn scope(network: &Network) -> &'static str {
    if network.driver == cluster::OVERLAY { "swarm" } else { "local" }
}

/// Returns all networks, sorted by name. On a manager, this includes cluster networks that are not present on this
/// node.
async fn all(client: &mut Client) -> Result<Vec<Network>> {
    let mut networks = client.networks.list_networks(ListRequest {}).await?.into_inner().networks;
    let known = cluster::known(client).await;
    networks.iter_mut().for_each(|network| complete(network, &known));
    let is_elsewhere = |other: &Network| !networks.iter().any(|network| id(network) == id(other));
    let elsewhere: Vec<Network> = known.into_iter().filter(is_elsewhere).collect();
    networks.extend(elsewhere);
    networks.sort_by(|a, b| natural(name(a)).cmp(&natural(name(b))));
    Ok(networks)
}

/// Finds a network by name, ID or ID prefix. Looks on this node first, then among the cluster's networks.
async fn find_one(client: &mut Client, text: &str) -> Result<Network> {
    let found = client.networks.inspect_network(InspectRequest { network: text.to_owned() }).await;
    let missing = match found.map(Response::into_inner) {
        Ok(mut network) => {
            if network.stack.is_some() {
                complete(&mut network, &cluster::known(client).await);
            }
            return Ok(network);
        }
        Err(status) if status.code() == Code::NotFound => status,
        Err(status) => return Err(status.into()),
    };
    let known = cluster::known(client).await;
    let is_called =
        |network: &&Network| id(network) == text || network.network.as_ref().is_some_and(|plain| plain.name == text);
    let mut begun = known.iter().filter(|network| !text.is_empty() && id(network).starts_with(text));
    let begun = begun.next().filter(|_| begun.next().is_none());
    known.iter().find(is_called).or(begun).cloned().ok_or_else(|| missing.into())
}

fn name(network: &Network) -> &str {
    network.network.as_ref().map_or("", |network| &network.name)
}

fn id(network: &Network) -> &str {
    network.network.as_ref().map_or("", |network| &network.id)
}

/// Fills in the fields of a cluster network that only managers store: creation time, labels and stack.
fn complete(network: &mut Network, known: &[Network]) {
    let Some(more) = known.iter().find(|other| id(other) == id(network)) else { return };
    if let (Some(plain), Some(more)) = (&mut network.network, &more.network) {
        (plain.created_at, plain.labels) = (more.created_at, more.labels.clone());
    }
    network.stack.clone_from(&more.stack);
}

/// Builds the error for an invalid flag value.
fn refuse(flag: &'static str, value: &str, reason: &str) -> Error {
    Error::Flag { flag, value: value.into(), reason: reason.into() }
}
