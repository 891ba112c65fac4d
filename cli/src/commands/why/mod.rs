//! `orca why`: explains the state of a stack, service, task, node, container or volume in plain text.

mod data;

use std::collections::BTreeSet;

use api::control::ListTasksRequest;
use client::routes::RouteTable;
use explain::failure::FailureReport;
use explain::protection::{self, Report, Selection};
use explain::why::{Explainer, container, routes};
use explain::{ClusterState, Snapshot, pulls};
use model::{NodeState, Service, ServiceId, Task};

use crate::client::{Client, DaemonTarget, services};
use crate::clock;
use crate::context;
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca why`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name or ID of a service, task, node or container, name of a stack, project or volume, or host of a route
    #[arg(value_name = "NAME")]
    name: String,
}

/// Prints an explanation of the state of the named object.
pub async fn why(host: &DaemonTarget, args: Args) -> Result<()> {
    let cluster = Client::connect(host).await?;
    let mut client = services::owner_of(cluster.clone(), &args.name).await?;
    let services = match services::list_all(&mut client, None).await {
        Ok(services) => services,
        // A node knows its own containers without a manager.
        Err(error) => return print_container_or(&mut client, &args.name, error).await,
    };

    let mut state = fetch_state(&mut client, &services).await?;
    if let Ok(found) = services::find(&services, &args.name) {
        return print_services(&cluster, &mut client, &mut state, &[found]).await;
    }

    let has_member = |service: &&Service| {
        let key = service.spec.owning_stack().and_then(|stack| args.name.strip_prefix(stack)?.strip_prefix(['_', '-']));
        key.is_some_and(|key| service.spec.group.member(key).is_some())
    };
    if let Some(found) = services.iter().find(has_member) {
        return print_services(&cluster, &mut client, &mut state, &[found]).await;
    }

    if state.find_node(&args.name).is_some() {
        // Several nodes can have one hostname.
        let node = docker_types::select::node(&Vec::from_iter(state.nodes().cloned()), &args.name)?.clone();
        let request = ListTasksRequest { nodes: vec![node.id.to_string()], whole_slots: true, ..Default::default() };
        add_tasks(&mut client, &mut state, request).await?;

        let mut snapshot = Snapshot { state, ..Snapshot::default() };
        if node.state == NodeState::Down {
            protection::fetch_copies(&mut client, &mut snapshot).await?;
        }
        return format::write(&Explainer::new(&snapshot, clock::now()).node(&node).to_string());
    }

    let routed: Vec<&Service> = services.iter().filter(|it| routes::has_route(it, &args.name)).collect();
    if !routed.is_empty() {
        return print_services(&cluster, &mut client, &mut state, &routed).await;
    }

    // The name of a stack takes precedence over the prefix of an ID.
    if state.services_of_stack(&args.name).next().is_some() {
        return data::print_named(&cluster, &args.name).await.map(drop);
    }

    // The explanation of a task also needs the earlier tasks of its slot.
    let request = ListTasksRequest { prefix: Some(args.name.clone()), ..Default::default() };
    let mut owners = BTreeSet::from_iter(client.control.tasks(request).await?.tasks.iter().map(|task| task.service));
    owners.extend(services.iter().filter(|it| args.name.starts_with(&format!("{}.", it.spec.name))).map(|it| it.id));
    if !owners.is_empty() {
        add_tasks(&mut client, &mut state, of_services(owners)).await?;
        state = with_copies(&cluster, state).await?;
    }

    let tasks: Vec<&Task> = state.tasks().filter(|task| task_matches(&state, task, &args.name)).collect();
    match tasks.as_slice() {
        [task] if !args.name.is_empty() => format::write(&(explainer(&client, &state, &tasks).await.task(task) + "\n")),
        [] | [_] => {
            let error =
                Error::NotFound { kind: "stack, service, task, node, container or volume", name: args.name.clone() };
            match print_container_or(&mut client, &args.name, error).await {
                Err(_) if data::print_named(&cluster, &args.name).await? => Ok(()),
                result => result,
            }
        }
        several => Err(Error::Usage(format!("{} is ambiguous: {} tasks match", args.name, several.len()))),
    }
}

/// Explains the node's container `name`, or returns `error` if it cannot be inspected.
async fn print_container_or(client: &mut Client, name: &str, error: Error) -> Result<()> {
    let Ok(found) = client::containers::inspect(client, name).await else { return Err(error) };
    let state = client::containers::describe(client, &found).await?.state;
    format::write(&(container::explain(&found.name, &state, found.stopped_by_user) + "\n"))
}

async fn fetch_state(client: &mut Client, services: &[Service]) -> Result<ClusterState> {
    let mut state = ClusterState::default();
    services.iter().for_each(|service| state.put_service(service.clone()));
    client.control.nodes().await?.into_iter().for_each(|node| state.put_node(node));
    client.control.audit_events(0, 0).await?.into_iter().for_each(|event| state.push_event(event));
    Ok(state)
}

fn of_services(ids: impl IntoIterator<Item = ServiceId>) -> ListTasksRequest {
    ListTasksRequest { services: ids.into_iter().map(|id| id.to_string()).collect(), ..Default::default() }
}

async fn add_tasks(client: &mut Client, state: &mut ClusterState, request: ListTasksRequest) -> Result<()> {
    let mut list = client.control.tasks(request).await?;
    for task in list.tasks {
        let waiting = list.waiting.remove(&task.id.to_string());
        state.put_task(task, waiting);
    }
    Ok(())
}

/// Returns an explainer that knows the image pulls of `tasks`.
async fn explainer<'a>(client: &Client, state: &'a ClusterState, tasks: &[&Task]) -> Explainer<'a> {
    let mut explainer = Explainer::new(state, clock::now());
    explainer.pulls = pulls::fetch_progress(client, state, tasks).await;
    explainer
}

/// Adds the standbys and backups if a task has volumes on a node that is down, because they decide the advice.
async fn with_copies(cluster: &Client, state: ClusterState) -> Result<ClusterState> {
    let is_lost = |task: &Task| state.node_of(task).is_some_and(|node| node.state == NodeState::Down);
    let needs_copies = state.tasks().any(|task| !task.volumes.is_empty() && is_lost(task));

    let mut snapshot = Snapshot { state, ..Snapshot::default() };
    if needs_copies {
        protection::fetch_copies(&mut cluster.clone(), &mut snapshot).await?;
    }
    Ok(snapshot.state)
}

/// Prints what would survive of the data of `service`.
async fn print_data(cluster: &Client, service: &Service) -> Result<()> {
    let selection = Selection::Service(&service.spec.name);
    match data::fetch(cluster, selection).await {
        Ok(snapshot) => {
            let text = data::render(&snapshot, &Report::new(&snapshot, selection));
            if text.is_empty() { Ok(()) } else { format::write(&format!("\n{text}")) }
        }
        Err(_) if service.backup_policies().next().is_none() => Ok(()),
        Err(error) => format::write(&format!("Its backups cannot be listed here: {error}\n")),
    }
}

/// Explains `services`, which `client` manages. The backups of a project are known only to the `cluster`.
async fn print_services(
    cluster: &Client,
    client: &mut Client,
    state: &mut ClusterState,
    services: &[&Service],
) -> Result<()> {
    add_tasks(client, state, of_services(services.iter().map(|service| service.id))).await?;
    let state = &with_copies(cluster, state.clone()).await?;

    for service in services {
        let tasks: Vec<&Task> = state.tasks_of(service.id).filter(|task| task.is_live()).collect();
        let mut explanation = explainer(client, state, &tasks).await.service(service, &tasks);
        if !service.spec.routes.is_empty() {
            let table = RouteTable::fetch(client, vec![service.spec.name.clone()]).await?;
            explanation.notes = routes::explain(&table, clock::now());
        }
        format::write(&explanation.to_string())?;

        if service.spec.mounts().next().is_some() || tasks.iter().any(|task| task.status.has_anonymous_volume) {
            print_data(cluster, service).await?;
        }

        if let Some(report) = failure(client, state, service).await? {
            format::write(&format!("\n{report}\n"))?;
        }
    }
    Ok(())
}

/// Returns the report on the failed release or update, if `service` has caused it.
async fn failure(client: &mut Client, state: &ClusterState, service: &Service) -> Result<Option<FailureReport>> {
    let mut snapshot = Snapshot { state: state.clone(), now: clock::now(), ..Snapshot::default() };
    if FailureReport::of_service(&snapshot, service).is_none() {
        return Ok(None);
    }

    if let Some(stack) = service.spec.owning_stack() {
        let request = ListTasksRequest { stack: Some(stack.to_owned()), ..Default::default() };
        add_tasks(client, &mut snapshot.state, request).await?;
    }
    let Some(mut report) = FailureReport::of_service(&snapshot, service) else { return Ok(None) };

    report.fetch_details(client, &snapshot).await;
    report.select_daemon(context::advice::flags());
    Ok(Some(report))
}

/// Returns whether `name` identifies the task: by its full name, by a prefix of its ID, or, for a live task, as
/// `SERVICE.SLOT`.
fn task_matches(state: &ClusterState, task: &Task, name: &str) -> bool {
    let place = || state.service(task.service).map(|service| explain::short_name(service, task));
    let is_named = task.name == name || task.id.to_string().starts_with(name);
    is_named || (task.is_live() && place().as_deref() == Some(name))
}
