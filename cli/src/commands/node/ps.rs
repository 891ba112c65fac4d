//! `orca node ps`.

use std::collections::BTreeMap;
use std::time::Duration;

use api::control::ListTasksRequest;
use client::services::list_named;
use client::tasks::TaskFilter;
use docker_types::convert::{desired_state, task_error};
use docker_types::filters::Filters;
use model::{ContainerPhase, Health, Service, Task, TaskState, Timestamp};
use serde_json::{Value as Json, json};
use template::Value;

use super::{ClusterNodes, capitalize};
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::docker_config::listing_format;
use crate::error::{Result, combine_errors, find_each};
use crate::output::format::{self, Format, Listing};
use crate::output::human;

/// Arguments of `orca node ps`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter output: desired-state=, id=, label=, name=, node=, service=
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Do not map IDs to names
    #[arg(long)]
    no_resolve: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Only display task IDs
    #[arg(short, long)]
    quiet: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
    /// Node IDs or hostnames (default: the current node)
    nodes: Vec<String>,
}

/// The table of tasks, which `service ps` and `stack ps` also print.
pub const LISTING: Listing<'_> = Listing {
    kind: "*formatter.taskContext",
    columns: "{{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t{{.Error}}\t{{.Ports}}",
    headers: &[("DesiredState", "DESIRED STATE"), ("CurrentState", "CURRENT STATE")],
};

/// Lists the tasks on the given nodes.
pub async fn list(host: &DaemonTarget, args: Args) -> Result<()> {
    let filters = Filters::parse(&args.filter, TaskFilter::KEYS)?;
    let format = listing_format(args.format, args.quiet, |config| &config.tasks_format)?;
    let mut client = Client::connect(host).await?;
    let names = if args.nodes.is_empty() { vec!["self".to_owned()] } else { args.nodes };
    let nodes = ClusterNodes::fetch_named(&mut client, &names).await?;
    let (wanted, failed) = find_each(&names, |name| nodes.find(name));

    let service_names: Vec<String> = filters.values("service").map(str::to_owned).collect();
    let services = list_named(&mut client, &service_names).await?;
    let filter = TaskFilter::resolve(&mut client, filters, &services).await?;
    let services = BTreeMap::from_iter(services.iter().map(|service| (service.id, service)));

    let request = ListTasksRequest { nodes: wanted.iter().map(|it| it.id.to_string()).collect(), ..Default::default() };
    let tasks = if wanted.is_empty() { Vec::new() } else { client.control.tasks(request).await?.tasks };
    let mut rows = Vec::new();
    for task in tasks {
        let Some(node) = wanted.iter().find(|node| task.node == Some(node.id)) else { continue };
        let Some(service) = services.get(&task.service) else { continue };
        if filter.matches(&task, service) {
            let node = if args.no_resolve { node.id.to_string() } else { node.description.hostname.clone() };
            rows.push(row(&task, service, &node, args.no_trunc, clock::now()));
        }
    }

    rows.sort_by(|a, b| a["Name"].as_str().map(format::natural_key).cmp(&b["Name"].as_str().map(format::natural_key)));
    let rows: Vec<Value> = rows.iter().map(|row| Value::row(row, Default::default())).collect();
    LISTING.print(&format.with_quiet(args.quiet, "{{.ID}}"), &rows)?;
    combine_errors(failed)
}

/// Returns the table row of a task, with Docker's field names.
pub fn row(task: &Task, service: &Service, node: &str, no_trunc: bool, now: Timestamp) -> Json {
    let image = &task.spec.container.image;
    let length = if no_trunc { usize::MAX } else { 12 };
    let error = task_error(task).unwrap_or_default();
    let state = capitalize(&current_state(task, now));
    let since: Duration = now.since(task.status.at);

    json!({
        "CurrentState": format!("{state} {} ago", human::duration(since)),
        "DesiredState": capitalize(&desired_state(task, service).to_string()),
        "Error": if error.is_empty() { error } else { error_cell(&error, no_trunc) },
        "ID": task.id.to_string().chars().take(length).collect::<String>(),
        "Image": if no_trunc { image.as_str() } else { human::display_name(image) },
        "Name": task.name,
        "Node": node,
        "Ports": "",
    })
}

/// Formats the ERROR column: quoted, and truncated to 30 characters unless `no_trunc` is set.
pub fn error_cell(error: &str, no_trunc: bool) -> String {
    if no_trunc || error.chars().count() <= 30 { format!("\"{error}\"") } else { format!("\"{error:.29}…\"") }
}

/// Returns the state to show. A task stays in the running state while its node restarts the container or waits for its
/// health check, so the container's state is shown instead.
fn current_state(task: &Task, now: Timestamp) -> String {
    let container = task.status.container.as_ref().filter(|_| task.status.state == TaskState::Running);
    match container.map(|container| (container.phase, container.health)) {
        None => task.status.state.to_string(),
        Some((ContainerPhase::Running, Health::Unhealthy)) => "unhealthy".into(),
        Some((ContainerPhase::Running, health)) if health == Health::Starting || task.status.is_crash_looping(now) => {
            "starting".into()
        }
        Some((phase, _)) => phase.to_string(),
    }
}
