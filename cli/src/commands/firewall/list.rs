//! `orca firewall ls`.

use model::{FirewallAction, FirewallMatch, FirewallRule, NodeId};
use serde_json::json;
use template::Value;

use super::nodes;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format::{self, Format, Listing};

/// Arguments of `orca firewall ls`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.firewallContext",
    columns: "{{.Access}}\t{{.Source}}\t{{.Port}}\t{{.Node}}",
    headers: &[],
};

/// Prints the rules in order of precedence.
pub async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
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
