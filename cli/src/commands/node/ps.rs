//! `orca node ps`, and the table of tasks that `service ps` and `stack ps` also print.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::control::ListTasksRequest;
use client::tasks::TaskFilter;
use docker_types::convert::{desired_state, task_error};
use docker_types::filters::Filters;
use model::{ContainerPhase, Health, Node, NodeId, PublishMode, Service, Task, TaskState, Timestamp};
use serde_json::{Value as Json, json};
use template::Value;

use super::{ClusterNodes, capitalize};
use crate::client::{Client, DaemonTarget, services};
use crate::clock;
use crate::docker_config::listing_format;
use crate::error::{Result, combine_errors, find_each};
use crate::output::format::{self, Format, Listing};
use crate::output::human;

/// Flags shared by `orca node ps`, `orca service ps` and `orca stack ps`.
#[derive(Debug, Clone, clap::Args)]
pub struct TaskFlags {
    /// Filter output: desired-state=, id=, label=, name=, node=, service=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub filter: Vec<String>,
    /// Show IDs instead of names
    #[arg(long)]
    pub no_resolve: bool,
    /// Show values in full
    #[arg(long)]
    pub no_trunc: bool,
    /// Print only task IDs
    #[arg(short, long)]
    pub quiet: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, value_parser = format::parse)]
    pub format: Option<Format>,
}

/// Arguments of `orca node ps`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    flags: TaskFlags,
    /// Node IDs or hostnames (default: the current node)
    nodes: Vec<String>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.taskContext",
    columns: "{{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t{{.Error}}\t{{.Ports}}",
    headers: &[("DesiredState", "DESIRED STATE"), ("CurrentState", "CURRENT STATE")],
};

/// Lists the tasks on the given nodes.
pub async fn list(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let names = if args.nodes.is_empty() { vec!["self".to_owned()] } else { args.nodes };
    let nodes = ClusterNodes::fetch_named(&mut client, &names).await?;
    let (nodes, failed) = find_each(&names, |name| Ok(nodes.find(name)?.id.to_string()));

    if !nodes.is_empty() {
        let services = services::list_all(&mut client, None).await?;
        let request = ListTasksRequest { nodes, ..Default::default() };
        TaskTable::fetch(&mut client, &services, request, &args.flags).await?.print()?;
    }
    combine_errors(failed)
}

/// A list of tasks, in which each current task is followed by the earlier tasks of the same slot.
pub struct TaskTable {
    format: Format,
    rows: Vec<Value>,
}

impl TaskTable {
    /// Fetches the tasks of `services` that match the filters.
    pub async fn of_services(client: &mut Client, services: &[Service], flags: &TaskFlags) -> Result<Self> {
        let ids = services.iter().map(|service| service.id.to_string()).collect();
        Self::fetch(client, services, ListTasksRequest { services: ids, ..Default::default() }, flags).await
    }

    async fn fetch(
        client: &mut Client,
        services: &[Service],
        request: ListTasksRequest,
        flags: &TaskFlags,
    ) -> Result<Self> {
        let filter = resolve_filter(client, flags.filter.clone(), services).await?;
        let format = listing_format(flags.format.clone(), flags.quiet, |config| &config.tasks_format)?;
        let reply = client.control.tasks(request).await?;
        let hostnames = if flags.no_resolve { BTreeMap::new() } else { hostnames(client, &reply.tasks).await? };

        let services = BTreeMap::from_iter(services.iter().map(|service| (service.id, service)));
        let tasks = reply.tasks.iter().filter_map(|task| Some((task, *services.get(&task.service)?)));
        let mut shown: Vec<(&Task, &Service)> = tasks.filter(|(task, service)| filter.matches(task, service)).collect();
        let newest_first = |task: &Task| (!task.is_live(), std::cmp::Reverse(task.meta.created_at), task.id);
        // Sort by slot number rather than by task name, so that 2 comes before 10.
        shown.sort_by_cached_key(|&(task, service)| {
            (format::natural_key(&service.spec.name), task.slot_key(), newest_first(task))
        });

        let now = clock::now();
        let is_table = matches!(format, Format::Table | Format::Columns(_));
        let mut seen = BTreeSet::new();
        let mut rows = Vec::new();
        for (task, service) in shown {
            let node = task.node.map(|id| hostnames.get(&id).cloned().unwrap_or_else(|| id.to_string()));
            let mut row = row(task, service, &node.unwrap_or_default(), flags.no_trunc, now);
            if let Some(reason) = reply.waiting.get(&task.id.to_string()).filter(|_| task.status.error.is_none()) {
                row["Error"] = error_cell(reason, flags.no_trunc).into();
            }

            let indent = if is_table && !seen.insert((task.service, task.slot_key())) { " \\_ " } else { "" };
            row["Name"] = format!("{indent}{}", name(task, service, flags.no_resolve)).into();
            rows.push(Value::row(&row, Default::default()));
        }
        Ok(Self { format: format.with_quiet(flags.quiet, "{{.ID}}"), rows })
    }

    /// Returns whether no task matched.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Prints the list to standard output.
    pub fn print(&self) -> Result<()> {
        LISTING.print(&self.format, &self.rows)
    }
}

async fn resolve_filter(client: &mut Client, mut pairs: Vec<String>, services: &[Service]) -> Result<TaskFilter> {
    for pair in pairs.iter_mut().filter(|pair| pair.as_str() == "node=self") {
        *pair = format!("node={}", client.local_node().await?);
    }
    Ok(TaskFilter::resolve(client, Filters::parse(&pairs, TaskFilter::KEYS)?, services).await?)
}

async fn hostnames(client: &mut Client, tasks: &[Task]) -> Result<BTreeMap<NodeId, String>> {
    let ids = BTreeSet::from_iter(tasks.iter().filter_map(|task| task.node));
    let nodes = client.control.cluster_with_nodes(ids.iter().map(ToString::to_string).collect()).await?.nodes;
    let names = nodes.into_iter().map(|node| Node::try_from(node).map(|node| (node.id, node.description.hostname)));
    Ok(names.collect::<Result<BTreeMap<_, _>, api::Error>>()?)
}

fn name(task: &Task, service: &Service, no_resolve: bool) -> String {
    let name = explain::short_name(service, task);
    if no_resolve { name.replacen(&service.spec.name, &service.id.to_string(), 1) } else { name }
}

/// Formats the PORTS column, which shows the ports that a running task has published in host mode.
fn ports(task: &Task, service: &Service) -> String {
    let is_running = task.status.state == TaskState::Running;
    let ports = service.endpoint.ports.iter().filter(|port| is_running && port.mode == PublishMode::Host);
    let texts = ports.map(|port| {
        let address = human::host_address(port.host_ip);
        format!("{address}:{}->{}/{}", port.published.unwrap_or(0), port.target, port.protocol)
    });
    texts.collect::<Vec<_>>().join(",")
}

/// Returns the table row of a task, with Docker's field names.
fn row(task: &Task, service: &Service, node: &str, no_trunc: bool, now: Timestamp) -> Json {
    let image = &task.spec.container.image;
    let length = if no_trunc { usize::MAX } else { 12 };
    let error = task_error(task).unwrap_or_default();
    let state = capitalize(&current_state(task, now));
    let since: Duration = now.since(task.status.at);

    json!({
        "CurrentState": format!("{state} {} ago", human::duration(since).to_lowercase()),
        "DesiredState": capitalize(&desired_state(task, service).to_string()),
        "Error": if error.is_empty() { error } else { error_cell(&error, no_trunc) },
        "ID": task.id.to_string().chars().take(length).collect::<String>(),
        "Image": if no_trunc { image.as_str() } else { human::display_name(image) },
        "Name": task.name,
        "Node": node,
        "Ports": ports(task, service),
    })
}

/// Formats the ERROR column: quoted, and truncated to 30 characters unless `no_trunc` is set.
fn error_cell(error: &str, no_trunc: bool) -> String {
    if no_trunc || error.chars().count() <= 30 { format!("\"{error}\"") } else { format!("\"{error:.29}…\"") }
}

/// Returns the state to show. A task stays in the running state while its node restarts the container or waits for its
/// health check, so the container's state is shown instead.
fn current_state(task: &Task, now: Timestamp) -> String {
    if let Some(member) = explain::group::awaited_member(task) {
        return format!("waiting ({} {})", member.name, explain::group::state(task, member));
    }

    let container = task.status.container.as_ref().filter(|_| task.status.state == TaskState::Running);
    match container.map(|container| (container.phase, container.health)) {
        None => task.status.state.to_string(),
        Some((ContainerPhase::Running, Health::Unhealthy)) => "unhealthy".into(),
        Some((ContainerPhase::Running, Health::Unready)) => "unready".into(),
        Some((ContainerPhase::Running, health)) if health == Health::Starting || task.status.is_crash_looping(now) => {
            "starting".into()
        }
        Some((phase, _)) => phase.to_string(),
    }
}
