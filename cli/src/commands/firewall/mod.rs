//! `orca firewall allow|deny|ls|rm`: controls which clients can reach published ports.

mod list;
mod rule;

use clap::Subcommand;
use model::{Firewall, FirewallAction, Node};

use self::list::ListArgs;
use self::rule::RuleArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;

/// Manage firewall rules for published ports
#[derive(Debug, Subcommand)]
pub enum FirewallCommand {
    /// Allow clients to reach published ports; with --port, all other clients are then denied on that port
    Allow(RuleArgs),
    /// Deny clients access to published ports
    Deny(RuleArgs),
    /// List firewall rules in order of precedence
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove the rule for the given clients
    #[command(alias = "remove")]
    Rm(RuleArgs),
}

/// Runs an `orca firewall` subcommand.
pub async fn run(host: &DaemonTarget, command: FirewallCommand) -> Result<()> {
    match command {
        FirewallCommand::Allow(args) => rule::set(host, args, Some(FirewallAction::Allow)).await,
        FirewallCommand::Deny(args) => rule::set(host, args, Some(FirewallAction::Deny)).await,
        FirewallCommand::Rm(args) => rule::set(host, args, None).await,
        FirewallCommand::Ls(args) => list::list(host, args).await,
    }
}

async fn nodes(client: &mut Client) -> Result<(Vec<Node>, Firewall)> {
    let reply = client.control.cluster_with_all_nodes().await?;
    let nodes: Result<Vec<Node>, api::Error> = reply.nodes.into_iter().map(Node::try_from).collect();
    let cluster = reply.cluster.map(model::Cluster::try_from).transpose()?;
    Ok((nodes?, cluster.map(|cluster| cluster.firewall).unwrap_or_default()))
}
