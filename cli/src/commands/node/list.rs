//! `orca node ls`.

use docker_types::convert::node_state;
use docker_types::filters::Filters;
use docker_types::select::node_matches;
use explain::{DUPLICATE_ADDRESS_HINT, find_duplicate_address};
use model::Node;
use serde_json::{Value as Json, json};
use template::Value;

use super::{ClusterNodes, capitalize};
use crate::client::{Client, DaemonTarget};
use crate::docker_config::listing_format;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};

/// Arguments of `orca node ls`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter output: id=, label=, membership=accepted, name=, node.label=, role=worker|manager
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.nodeContext",
    columns: "{{.ID}} {{if .Self}}*{{else}} {{end}}\t{{.Hostname}}\t{{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}",
    headers: &[("ID", "ID"), ("ManagerStatus", "MANAGER STATUS"), ("EngineVersion", "ENGINE VERSION"), ("Self", "")],
};

/// Lists nodes, sorted by hostname.
pub async fn list(host: &DaemonTarget, args: Args) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["id", "label", "membership", "name", "node.label", "role"])?;
    filters.check_values("role", &["worker", "manager"])?;
    filters.check_values("membership", &["accepted", "pending"])?;
    let format = listing_format(args.format, args.quiet, |config| &config.nodes_format)?;
    let mut client = Client::connect(host).await?;
    let nodes = ClusterNodes::fetch(&mut client).await?;
    let mut shown: Vec<&Node> = nodes.nodes.iter().filter(|node| node_matches(&filters, node)).collect();
    shown.sort_by_cached_key(|node| (format::natural_key(&node.description.hostname), node.id));

    let rows: Vec<Value> = shown.iter().map(|node| Value::row(&row(&nodes, node), Default::default())).collect();
    let format = format.with_quiet(args.quiet, "{{.ID}}");
    LISTING.print(&format, &rows)?;
    if format == Format::Table {
        let suspects = explain::nodes_sharing_an_address(&nodes.nodes);
        let pair = |node: &&Node| {
            find_duplicate_address(suspects.iter().copied(), node).filter(|(other, _)| node.id < other.id)
        };
        for (node, (other, at)) in shown.iter().filter_map(|node| Some((node, pair(node)?))) {
            let one = &node.description.hostname;
            let other = &other.description.hostname;
            eprintln!("nodes {one} and {other} both advertise the address {at}: {DUPLICATE_ADDRESS_HINT}");
        }

        for node in &shown {
            for (name, message) in node.describe_conditions(&nodes.nodes) {
                eprintln!("node {} has the condition {name}: {message}", node.name());
            }
        }

        if !nodes.reschedule_notice.is_empty() {
            eprintln!("{}", nodes.reschedule_notice);
        }
    }
    Ok(())
}

fn row(nodes: &ClusterNodes, node: &Node) -> Json {
    let id = node.id.to_string();
    json!({
        "Availability": capitalize(node.spec.availability.as_str()),
        "Conditions": node.conditions(&nodes.nodes).names().join(","),
        "EngineVersion": node.description.engine_version,
        "Hostname": node.description.hostname,
        "ID": id,
        "ManagerStatus": nodes.manager_status(node),
        "Self": id == nodes.self_id,
        "Status": capitalize(node_state(node)),
        "TLSStatus": "Ready",
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Meta, NodeDescription, NodeId, NodeState};

    #[test]
    fn engine_labels_and_node_labels_filter_separately() {
        let labels = [("rack".to_owned(), "7".to_owned())].into();
        let description = NodeDescription { labels, ..NodeDescription::default() };
        let node = Node::new(NodeId::from_random(1), Meta::default(), description, NodeState::Ready);
        let matches = |filter: &str| {
            node_matches(&Filters::parse(&[filter.to_owned()], &["label", "node.label"]).unwrap(), &node)
        };
        assert!(matches("label=rack"));
        assert!(matches("label=rack=7"));
        assert!(!matches("label=rack=8"));
        assert!(!matches("label=disk"));
        assert!(!matches("node.label=rack"));
    }
}
