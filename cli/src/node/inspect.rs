//! `orca node inspect`.

use std::fmt::Write;

use model::Node;
use serde_json::{Value as Json, json};

use super::{Nodes, capital, several, state};
use crate::client::{Client, Host};
use crate::clock;
use crate::error::Result;
use crate::output::{format, human};
use crate::service::inspect::{generic, present};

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
pub async fn inspect(host: &Host, args: Args) -> Result<()> {
    format::check(args.format.as_deref())?;
    let mut client = Client::connect(host).await?;
    let nodes = Nodes::ask(&mut client).await?;
    let (mut found, mut failed) = (Vec::new(), Vec::new());
    for name in &args.nodes {
        match nodes.find(name) {
            Ok(node) => found.push(node),
            Err(error) => failed.push(error.to_string()),
        }
    }
    if args.pretty {
        let texts: Vec<String> = found.iter().map(|node| pretty(&nodes, node)).collect();
        format::write(&texts.join("\n"))?;
    } else {
        let format = args.format.as_deref();
        let objects: Vec<Json> = found.iter().map(|node| shown(&nodes, node, format)).collect();
        format::print_inspected(format, &objects)?;
    }
    several(failed)
}

/// Looks up a node and returns its `inspect` object, prepared for the given `--format`.
pub async fn find(client: &mut Client, name: &str, format: Option<&str>) -> Result<Json> {
    let nodes = Nodes::ask(client).await?;
    let node = nodes.find(name)?;
    Ok(shown(&nodes, node, format))
}

/// Returns the `inspect` object of a node for the given `--format`. As in Docker, templates see a null `ManagerStatus`
/// for a worker, while the JSON output omits the field.
fn shown(nodes: &Nodes, node: &Node, format: Option<&str>) -> Json {
    let mut object = describe(nodes, node);
    if node.manager.is_none() && format.is_some_and(|format| format.contains("{{")) {
        object["ManagerStatus"] = Json::Null;
    }
    object
}

/// Returns the `inspect` object of a node in Docker's format.
fn describe(nodes: &Nodes, node: &Node) -> Json {
    let description = &node.description;
    let mut object = json!({
        "ID": node.id.to_string(),
        "Version": { "Index": node.meta.version },
        "CreatedAt": node.meta.created_at.to_rfc3339(),
        "UpdatedAt": node.meta.updated_at.to_rfc3339(),
        "Spec": {
            "Labels": node.spec.labels,
            "Role": node.spec.role.word(),
            "Availability": node.spec.availability.word(),
        },
        "Description": {
            "Hostname": description.hostname,
            "Platform": { "Architecture": description.architecture, "OS": description.os },
            "Resources": present([
                ("NanoCPUs", Some(json!(description.nano_cpus))),
                ("MemoryBytes", Some(json!(description.memory))),
                ("GenericResources", Some(generic(&description.generic))),
            ]),
            "Engine": present([
                ("EngineVersion", Some(json!(description.engine_version))),
                ("Labels", Some(json!(description.labels))),
            ]),
            "Volumes": description.volumes,
        },
        "Status": { "State": state(node), "Addr": node.address },
    });
    if let Some(manager) = &node.manager {
        let status = nodes.manager_status(node);
        let mut member = json!({
            "Reachability": if status == "Unreachable" { "unreachable" } else { "reachable" },
            "Addr": manager.address,
        });
        if status == "Leader" {
            member["Leader"] = true.into();
        }
        object["ManagerStatus"] = member;
    }
    object
}

fn pretty(nodes: &Nodes, node: &Node) -> String {
    let description = &node.description;
    let mut text = String::new();
    let mut line = |words: &str, value: &str| {
        let _ = writeln!(text, "{words}{value}");
    };
    line("ID:\t\t\t", &node.id.to_string());
    if !node.spec.labels.is_empty() {
        line("Labels:", "");
        node.spec.labels.iter().for_each(|(key, value)| line(" - ", &format!("{key}={value}")));
    }
    line("Hostname:              \t", &description.hostname);
    line("Joined at:             \t", &clock::docker_time(node.meta.created_at));
    line("Status:", "");
    line(" State:\t\t\t", &capital(state(node)));
    line(" Availability:         \t", &capital(node.spec.availability.word()));
    line(" Address:\t\t", &node.address);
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
