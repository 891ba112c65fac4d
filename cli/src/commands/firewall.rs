//! `orca firewall allow|deny|ls|rm`: controls which clients can reach published ports.

use api::control::{GetClusterRequest, SetFirewallRuleRequest};
use api::swarm::GetSwarmRequest;
use clap::Subcommand;
use model::{Firewall, FirewallAction, FirewallMatch, FirewallRule, IpSubnet, Node, NodeId, Protocol};
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::commands::node;
use crate::error::{Error, Result};
use crate::output::format::{self, Format, Listing};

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

/// The clients and ports that a rule applies to
#[derive(Debug, clap::Args)]
pub struct RuleArgs {
    /// Apply only to this published port: PORT[/PROTOCOL]
    #[arg(short, long, value_parser = port)]
    port: Option<(Protocol, u16)>,
    /// Apply only on this node (default: all nodes)
    #[arg(long)]
    node: Option<String>,
    /// Source of the traffic: an IP address, a subnet, or `any`
    #[arg(value_parser = source)]
    source: Source,
}

/// Arguments of `orca firewall ls`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

/// The source subnet of a rule. `None` matches all addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Source(Option<IpSubnet>);

fn source(text: &str) -> Result<Source, String> {
    let single_host = |address: std::net::IpAddr| IpSubnet::new(address, if address.is_ipv4() { 32 } else { 128 });
    match text {
        "any" => Ok(Source(None)),
        _ => text
            .parse()
            .ok()
            .or_else(|| text.parse().ok().and_then(single_host))
            .map(|source| Source(Some(source)))
            .ok_or_else(|| "expected an address, a subnet such as 203.0.113.0/24, or any".into()),
    }
}

fn port(text: &str) -> Result<(Protocol, u16), String> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol =
        [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter().find(|known| known.to_string() == protocol);
    let number = number.parse().ok().filter(|number| *number != 0);
    protocol.zip(number).ok_or_else(|| "expected PORT or PORT/PROTOCOL, as in 5432 or 53/udp".into())
}

/// Runs an `orca firewall` subcommand.
pub async fn run(host: &DaemonTarget, command: FirewallCommand) -> Result<()> {
    match command {
        FirewallCommand::Allow(rule) => set(host, rule, Some(FirewallAction::Allow)).await,
        FirewallCommand::Deny(rule) => set(host, rule, Some(FirewallAction::Deny)).await,
        FirewallCommand::Rm(rule) => set(host, rule, None).await,
        FirewallCommand::Ls(args) => list(host, args).await,
    }
}

async fn set(host: &DaemonTarget, rule: RuleArgs, access: Option<FirewallAction>) -> Result<()> {
    let RuleArgs { port, node, source: Source(source) } = rule;
    // Start the daemon if needed, because a rule may be added before the first container is created.
    let mut client = Client::connect_or_start(host).await?;
    let node = match node {
        Some(name) => {
            let own = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner().node;
            Some(node::find(&nodes(&mut client).await?.0, &own, &name)?.id)
        }
        None => None,
    };
    let rule =
        FirewallRule { clients: FirewallMatch { source, port, node }, access: access.unwrap_or(FirewallAction::Deny) };
    let request = SetFirewallRuleRequest { rule: Some(rule.into()), remove: access.is_none() };
    let reply = client.control.set_firewall_rule(request).await?.into_inner();
    if access.is_none() && !reply.changed {
        return Err(Error::NotConverged("no such firewall rule: run `orca firewall ls` to list the rules".into()));
    }
    Ok(())
}

async fn nodes(client: &mut Client) -> Result<(Vec<Node>, Firewall)> {
    let reply = client.control.get_cluster(GetClusterRequest {}).await?.into_inner();
    let nodes: Result<Vec<Node>, api::Error> = reply.nodes.into_iter().map(Node::try_from).collect();
    let cluster = reply.cluster.map(model::Cluster::try_from).transpose()?;
    Ok((nodes?, cluster.map(|cluster| cluster.firewall).unwrap_or_default()))
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.firewallContext",
    columns: "{{.Access}}\t{{.Source}}\t{{.Port}}\t{{.Node}}",
    headers: &[],
};

async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
    let mut client = Client::connect_or_start(host).await?;
    let (nodes, firewall) = nodes(&mut client).await?;
    let row = |rule: &FirewallRule| {
        let FirewallMatch { source, port, node } = rule.clients;
        let name = |id: NodeId| {
            let known = nodes.iter().find(|node| node.id == id).map(|node| node.description.hostname.clone());
            known.filter(|name| !name.is_empty()).unwrap_or_else(|| id.to_string())
        };
        let object = json!({
            "Access": if rule.access == FirewallAction::Allow { "allow" } else { "deny" },
            "Source": source.map_or("any".to_owned(), |source| source.to_string()),
            "Port": port.map_or("any".to_owned(), |(protocol, port)| format!("{port}/{protocol}")),
            "Node": node.map_or("any".to_owned(), name),
        });
        Value::row(&object, Default::default())
    };
    LISTING.print(&args.format, &firewall.rules().iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sources_and_ports() {
        let read = |text: &str| source(text).map(|Source(source)| source.map(|source| source.to_string()));
        assert_eq!(read("any"), Ok(None));
        assert_eq!(read("203.0.113.7"), Ok(Some("203.0.113.7/32".into())));
        assert_eq!(read("10.1.2.3/8"), Ok(Some("10.0.0.0/8".into())));
        assert_eq!(read("2001:db8::1"), Ok(Some("2001:db8::1/128".into())));
        assert!(read("office").is_err());
        assert_eq!((port("5432"), port("53/udp")), (Ok((Protocol::Tcp, 5432)), Ok((Protocol::Udp, 53))));
        assert!(["0", "x", "80/icmp", "80-90"].iter().all(|text| port(text).is_err()));
    }
}
