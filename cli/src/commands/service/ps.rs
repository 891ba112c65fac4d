//! `orca service ps`.

use std::collections::{BTreeMap, BTreeSet};

use api::control::ListTasksRequest;
use client::services::list_named;
use client::tasks::TaskFilter;
use docker_types::filters::Filters;
use explain::short_name;
use model::{Node, Service, SlotKey, Task};
use template::Value;

use crate::client::services::find;
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::commands::node::ps::{LISTING, error_cell, row as task_row};
use crate::docker_config::listing_format;
use crate::error::{Result, combine_errors, find_each};
use crate::output::format::{self, Format};

/// Flags shared by `orca service ps` and `orca stack ps`.
#[derive(Debug, Clone, clap::Args)]
pub struct TaskFlags {
    /// Filter output: desired-state=, id=, label=, name=, node=, service=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub filter: Vec<String>,
    /// Do not map IDs to names
    #[arg(long)]
    pub no_resolve: bool,
    /// Do not truncate output
    #[arg(long)]
    pub no_trunc: bool,
    /// Only display task IDs
    #[arg(short, long)]
    pub quiet: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, value_parser = format::parse)]
    pub format: Option<Format>,
}

/// Arguments of `orca service ps`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    flags: TaskFlags,
    /// Service names or IDs
    #[arg(required = true)]
    services: Vec<String>,
}

/// Lists the tasks of the given services.
pub async fn list(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client =
        crate::client::services::connect_to_owner(host, args.services.first().map_or("", String::as_str)).await?;
    let services = list_named(&mut client, &args.services).await?;
    let (wanted, failed) = find_each(&args.services, |name| find(&services, name).cloned());

    if !wanted.is_empty() {
        print_tasks(&mut client, &wanted, &args.flags).await?;
    }
    combine_errors(failed)
}

/// Prints the tasks of `services`. Each current task is followed by the earlier tasks of the same replica slot.
pub async fn print_tasks(client: &mut Client, services: &[Service], flags: &TaskFlags) -> Result<()> {
    let filters = Filters::parse(&flags.filter, TaskFilter::KEYS)?;
    let filter = TaskFilter::resolve(client, filters, services).await?;
    let format = listing_format(flags.format.clone(), flags.quiet, |config| &config.tasks_format)?;
    let services = BTreeMap::from_iter(services.iter().map(|service| (service.id, service)));
    let ids = services.keys().map(ToString::to_string).collect();
    let reply = client.control.tasks(ListTasksRequest { services: ids, ..Default::default() }).await?;
    let nodes = BTreeSet::from_iter(reply.tasks.iter().filter_map(|task| task.node));
    let nodes = client.control.cluster_with_nodes(nodes.iter().map(ToString::to_string).collect()).await?.nodes;
    let nodes = nodes.into_iter().map(|node| Node::try_from(node).map(|node| (node.id, node)));
    let nodes = nodes.collect::<Result<BTreeMap<_, _>, api::Error>>()?;
    let node_name = |task: &Task| {
        let node = task.node.and_then(|id| nodes.get(&id));
        match (node, task.node) {
            (Some(node), _) if !flags.no_resolve => node.description.hostname.clone(),
            (_, Some(id)) => id.to_string(),
            _ => String::new(),
        }
    };

    let tasks = reply.tasks.iter().filter_map(|task| Some((task, *services.get(&task.service)?)));
    let mut shown: Vec<(&Task, &Service)> = tasks.filter(|(task, service)| filter.matches(task, service)).collect();
    let newest_first = |task: &Task| (!task.is_live(), std::cmp::Reverse(task.meta.created_at), task.id);
    // Sort by slot number rather than by task name, so that 2 comes before 10.
    shown.sort_by_cached_key(|&(task, service)| {
        (format::natural_key(&service.spec.name), task.slot_key(), newest_first(task))
    });

    let now = clock::now();
    let mut seen: BTreeMap<(model::ServiceId, SlotKey), ()> = BTreeMap::new();
    let rows = shown.into_iter().map(|(task, service)| {
        let mut row = task_row(task, service, &node_name(task), flags.no_trunc || flags.quiet, now);
        if let Some(reason) = reply.waiting.get(&task.id.to_string()).filter(|_| task.status.error.is_none()) {
            row["Error"] = error_cell(reason, flags.no_trunc).into();
        }
        let earlier = seen.insert((task.service, task.slot_key()), ()).is_some();
        let quoted = !matches!(format, Format::Json | Format::Template(_));
        let name = short_name(service, task);
        row["Name"] = if earlier && quoted { format!(" \\_ {name}").into() } else { name.into() };
        Value::row(&row, Default::default())
    });

    let rows: Vec<Value> = rows.collect();
    LISTING.print(&format.with_quiet(flags.quiet, "{{.ID}}"), &rows)
}
