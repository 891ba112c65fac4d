//! `orca compose ps`.

use api::node::Container;
use clap::Args;
use client::projects::containers::{self, is_one_off, service};
use docker_types::convert::summary;
use docker_types::filters::Filters;
use model::Timestamp;
use serde_json::{Value as Json, json};
use template::Value;

use super::project::ProjectArgs;
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::commands::container::ps::row;
use crate::docker_config::listing_format;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};

/// Arguments of `orca compose ps`.
#[derive(Debug, Args)]
pub struct PsArgs {
    /// Show all containers, including stopped ones
    #[arg(short, long)]
    all: bool,
    /// Filter containers by a property: status=STATE
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Filter containers by status
    #[arg(long, value_name = "STATE")]
    status: Vec<String>,
    /// Also list the containers of services that the Compose file no longer has (enabled by default)
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    orphans: bool,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
    /// Only display service names
    #[arg(long)]
    services: bool,
    /// Show values in full
    #[arg(long)]
    no_trunc: bool,
    /// Output format: table, json, a Go template, or "table TEMPLATE" to include headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
    /// Services to list (default: all)
    only: Vec<String>,
}

const STATES: &[&str] = &["paused", "restarting", "removing", "running", "dead", "created", "exited"];

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.ContainerContext",
    columns: "{{.Name}}\t{{.Image}}\t{{.Command}}\t{{.Service}}\t{{.RunningFor}}\t{{.Status}}\t{{.Ports}}",
    headers: &[("ID", "CONTAINER ID"), ("RunningFor", "CREATED")],
};

/// Lists a project's containers, sorted by name.
pub async fn ps(host: &DaemonTarget, project: &ProjectArgs, args: PsArgs) -> Result<()> {
    let mut filters = Filters::parse(&args.filter, &["status"])?;
    for status in &args.status {
        filters.add("status", status);
    }

    filters.check_values("status", STATES)?;
    let target = Target::new(project, &args.only)?;
    let client = Client::connect(host).await?;
    let all = args.all || filters.has("status");
    let mut containers = containers::list(&client, &target.name, &target.named, all).await?;
    containers.retain(|container| {
        let state = container.status.as_ref().map_or("created", summary::state);
        (all || !is_one_off(container)) && filters.any("status", |wanted| wanted == state)
    });
    containers.retain(|container| args.orphans || target.selection().enables(service(container)));

    let now = clock::now();
    if args.quiet {
        return format::write(&containers.iter().map(|container| format!("{}\n", container.id)).collect::<String>());
    }

    if args.services {
        let mut seen = std::collections::BTreeSet::new();
        let names: Vec<&str> = containers.iter().map(service).filter(|name| seen.insert(*name)).collect();
        return format::write(&(names.join("\n") + "\n"));
    }

    let row = |container: &Container| {
        let labels = container.labels.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
        Value::row(&to_json(container, now, args.no_trunc), labels)
    };
    let format = listing_format(args.format, false, |config| &config.ps_format)?;
    LISTING.print(&format, &containers.iter().map(row).collect::<Vec<_>>())
}

fn to_json(container: &Container, now: Timestamp, no_trunc: bool) -> Json {
    let mut value = row(container, now, no_trunc);
    let state = container.status.clone().unwrap_or_default();
    let phase = summary::state(&state);
    value["Name"] = json!(container.name);
    value["Project"] = json!(container.labels.get("com.docker.compose.project"));
    value["Service"] = json!(service(container));
    value["ExitCode"] = json!(state.exit_code.filter(|_| matches!(phase, "exited" | "dead")).unwrap_or(0));
    value["Health"] = if phase == "running" { json!(summary::health(&state)) } else { json!("") };
    value["Publishers"] = json!(if summary::is_up(container) { publishers(container) } else { Vec::new() });
    value
}

/// Returns the published ports and the ports that are only exposed, sorted by container port.
fn publishers(container: &Container) -> Vec<Json> {
    let mut ports: Vec<(u32, String, String, u32)> = Vec::new();
    for port in &container.ports {
        let entry = |ip| (port.target, summary::protocol(port).to_owned(), ip, port.published.unwrap_or(0));
        ports.extend(summary::host_addresses(container, port).into_iter().map(entry));
    }

    for exposed in summary::exposed(container) {
        let Some((Ok(target), protocol)) = exposed.split_once('/').map(|(port, protocol)| (port.parse(), protocol))
        else {
            continue;
        };
        if !ports.iter().any(|port| port.0 == target && port.1 == protocol) {
            ports.push((target, protocol.to_owned(), String::new(), 0));
        }
    }

    ports.sort_by_key(|port| port.0);
    let to_json = |(target, protocol, ip, published): (u32, String, String, u32)| json!({ "URL": ip, "TargetPort": target, "PublishedPort": published, "Protocol": protocol });
    ports.into_iter().map(to_json).collect()
}
