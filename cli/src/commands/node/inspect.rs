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
    /// Print readable text instead of JSON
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

    if args.pretty || args.format.as_deref() == Some("pretty") {
        let texts: Vec<String> = found.iter().map(|node| pretty(&nodes, node)).collect();
        format::write(&texts.concat())?;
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
    let mut shown = convert::node(node, &nodes.nodes, &nodes.leader, &nodes.unreachable);
    shown.description.tls_info = convert::node_tls_info(&nodes.root, node);
    json!(shown)
}

fn pretty(nodes: &ClusterNodes, node: &Node) -> String {
    let description = &node.description;
    let mut text = format!("ID:\t\t\t{}\n{}", node.id, human::label_section("Labels", " - ", &node.spec.labels));
    let mut line = |label: &str, value: &str| {
        let _ = writeln!(text, "{label}{value}");
    };

    line("Hostname:              \t", &description.hostname);
    line("Joined at:             \t", &clock::docker_time(node.meta.created_at).to_lowercase());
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

    let engine_labels = human::label_section("Engine Labels", " - ", &description.labels);
    let tls = convert::node_tls_info(&nodes.root, node);
    format!(
        "{text}{engine_labels}TLS Info:\n TrustRoot:\n{}\n Issuer Subject:\t{}\n Issuer Public Key:\t{}\n",
        tls.trust_root, tls.cert_issuer_subject, tls.cert_issuer_public_key
    )
}
