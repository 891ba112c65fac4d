//! `orca node inspect`.

use std::fmt::Write;

use docker_types::convert;
use model::Node;
use serde_json::{Value as Json, json};

use super::{ClusterNodes, capitalize};
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::{Result, combine_errors, find_each};
use crate::output::{format, human};

/// Arguments of `orca node inspect`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Format output using 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Print the information in a human friendly format
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
    /// Node IDs, hostnames, or self
    #[arg(required = true)]
    nodes: Vec<String>,
}

/// Prints detailed information on nodes.
pub async fn inspect(host: &DaemonTarget, args: Args) -> Result<()> {
    format::validate_template(args.format.as_deref())?;
    let mut client = Client::connect(host).await?;
    let nodes = ClusterNodes::fetch(&mut client).await?;
    let (found, failed) = find_each(&args.nodes, |name| nodes.find(name));

    if args.pretty {
        let texts: Vec<String> = found.iter().map(|node| pretty(&nodes, node)).collect();
        format::write(&texts.join("\n"))?;
    } else {
        let objects: Vec<Json> = found.iter().map(|node| object(&nodes, node)).collect();
        format::print_inspected(args.format.as_deref(), &objects)?;
    }
    combine_errors(failed)
}

/// Looks up a node and returns its `inspect` object.
pub async fn find(client: &mut Client, name: &str) -> Result<Json> {
    let nodes = ClusterNodes::fetch(client).await?;
    let node = nodes.find(name)?;
    Ok(object(&nodes, node))
}

fn object(nodes: &ClusterNodes, node: &Node) -> Json {
    json!(convert::node(node, &nodes.nodes, &nodes.leader, &nodes.unreachable))
}

fn pretty(nodes: &ClusterNodes, node: &Node) -> String {
    let description = &node.description;
    let mut text = String::new();
    let mut line = |label: &str, value: &str| {
        let _ = writeln!(text, "{label}{value}");
    };
    line("ID:\t\t\t", &node.id.to_string());

    if !node.spec.labels.is_empty() {
        line("Labels:", "");
        node.spec.labels.iter().for_each(|(key, value)| line(" - ", &format!("{key}={value}")));
    }

    line("Hostname:              \t", &description.hostname);
    line("Joined at:             \t", &clock::docker_time(node.meta.created_at));
    line("Status:", "");
    line(" State:\t\t\t", &capitalize(convert::node_state(node)));
    line(" Availability:         \t", &capitalize(node.spec.availability.as_str()));
    line(" Address:\t\t", &node.address);
    line(" Terminates TLS:\t", if node.terminates_tls() { "Yes" } else { "No" });
    for (name, message) in node.describe_conditions(&nodes.nodes) {
        line(" Condition:\t\t", &format!("{name}: {message}"));
    }

    if let Some(manager) = &node.manager {
        let status = nodes.manager_status(node);
        line("Manager Status:", "");
        line(" Address:\t\t", &manager.address);
        line(" Raft Status:\t\t", if status == "Unreachable" { "Unreachable" } else { "Reachable" });
        line(" Leader:\t\t", if status == "Leader" { "Yes" } else { "No" });
    }

    line("Platform:", "");
    line(" Operating System:\t", &description.os);
    line(" Architecture:\t\t", &description.architecture);
    line("Resources:", "");
    line(" CPUs:\t\t\t", &(description.nano_cpus / 1_000_000_000).to_string());
    line(" Memory:\t\t", &human::binary_size(description.memory));
    line("Engine Version:\t\t", &description.engine_version);

    if !description.labels.is_empty() {
        line("Engine Labels:", "");
        description.labels.iter().for_each(|(key, value)| line(" - ", &format!("{key}={value}")));
    }
    text
}
