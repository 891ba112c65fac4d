//! `orca node ls`.

use model::Node;
use serde_json::{Value as Json, json};

use super::{Nodes, TWINS, capital, state, twin};
use crate::client::{Client, Host};
use crate::docker_config::listing_format;
use crate::error::Result;
use crate::filter::Filters;
use crate::output::format::{self, Format, Listing};
use template::Value;

/// Arguments of `orca node ls`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter output: id=, label=, membership=accepted, name=, node.label=, role=worker|manager
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Only display IDs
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
pub async fn list(host: &Host, args: Args) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["id", "label", "membership", "name", "node.label", "role"])?;
    filters.only("role", &["worker", "manager"])?;
    filters.only("membership", &["accepted", "pending"])?;
    let format = listing_format(args.format, args.quiet, |config| &config.nodes_format)?;
    let mut client = Client::connect(host).await?;
    let nodes = Nodes::ask(&mut client).await?;
    let mut shown: Vec<&Node> = nodes.nodes.iter().filter(|node| fits(&filters, node)).collect();
    shown.sort_by_cached_key(|node| (format::natural(&node.description.hostname), node.id));
    let rows: Vec<Value> = shown.iter().map(|node| Value::row(&row(&nodes, node), Default::default())).collect();
    if args.quiet && format == Format::Table {
        return LISTING.print(&Format::Template("{{.ID}}".into()), &rows);
    }
    LISTING.print(&format, &rows)?;
    if format == Format::Table {
        let pair = |node: &&Node| twin(&nodes.nodes, node).filter(|(other, _)| node.id < other.id);
        for (node, (other, at)) in shown.iter().filter_map(|node| Some((node, pair(node)?))) {
            let (one, other) = (&node.description.hostname, &other.description.hostname);
            eprintln!("nodes {one} and {other} both advertise the address {at}: {TWINS}");
        }
        if !nodes.waiting.is_empty() {
            eprintln!("{}", nodes.waiting);
        }
    }
    Ok(())
}

fn fits(filters: &Filters, node: &Node) -> bool {
    let has_label = |wanted: &str| match wanted.split_once('=') {
        Some((key, value)) => node.spec.labels.get(key).is_some_and(|found| found == value),
        None => node.spec.labels.contains_key(wanted),
    };
    filters.any("id", |wanted| node.id.to_string().starts_with(wanted))
        && filters.matches("name", &node.description.hostname)
        && filters.any("role", |wanted| node.spec.role.word() == wanted)
        && filters.any("membership", |wanted| wanted == "accepted")
        && filters.any("node.label", has_label)
        && filters.fits_labels(&node.description.labels)
}

fn row(nodes: &Nodes, node: &Node) -> Json {
    let id = node.id.to_string();
    json!({
        "Availability": capital(node.spec.availability.word()),
        "EngineVersion": node.description.engine_version,
        "Hostname": node.description.hostname,
        "ID": id,
        "ManagerStatus": nodes.manager_status(node),
        "Self": id == nodes.own,
        "Status": capital(state(node)),
        "TLSStatus": "Ready",
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Meta, NodeDescription, NodeId, NodeState};

    #[test]
    fn labels_of_the_daemon_and_of_the_node_are_two_things() {
        let labels = [("rack".to_owned(), "7".to_owned())].into();
        let description = NodeDescription { labels, ..NodeDescription::default() };
        let node = Node::new(NodeId::from_random(1), Meta::default(), description, NodeState::Ready);
        let fits = |filter: &str| fits(&Filters::parse(&[filter.to_owned()], &["label", "node.label"]).unwrap(), &node);
        assert!(fits("label=rack") && fits("label=rack=7"));
        assert!(!fits("label=rack=8") && !fits("label=disk") && !fits("node.label=rack"));
    }
}
