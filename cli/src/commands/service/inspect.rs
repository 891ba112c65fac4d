//! `orca service inspect`, and the output of `orca inspect` for a service or a task.

use api::control::ListTasksRequest;
use client::services::{fetch, list_named};
use docker_types::{convert, select};
use serde_json::{Value as Json, json};

use super::{members, pretty};
use crate::client::services;
use crate::client::{Client, DaemonTarget};
use crate::error::{Result, combine_errors, find_each};
use crate::output::format;

/// Arguments of `orca service inspect`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Format output using 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Print readable text instead of JSON
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
    /// Service names or IDs
    #[arg(required = true)]
    services: Vec<String>,
}

/// Prints detailed information on services.
pub async fn inspect(host: &DaemonTarget, mut args: Args) -> Result<()> {
    format::validate_template(args.format.as_deref())?;
    let mut client =
        crate::client::services::connect_to_owner(host, args.services.first().map_or("", String::as_str)).await?;
    let services = services::list_with_owners(&mut client, &mut args.services).await?;
    let (found, failed) = find_each(&args.services, |name| services::find(&services, name));

    if args.pretty || args.format.as_deref() == Some("pretty") {
        let texts: Vec<String> = found.iter().map(|service| pretty::pretty(service)).collect();
        format::write(&texts.concat())?;
    } else {
        let networks = services::networks(&mut client).await?;
        let objects: Vec<Json> = found.iter().map(|service| describe(service, &networks)).collect();
        format::print_inspected(args.format.as_deref(), &objects)?;
    }
    combine_errors(failed)
}

/// Looks up a service and returns its `inspect` object in Docker's format.
pub async fn find(client: &mut Client, name: &str) -> Result<Json> {
    let service = fetch(client, name).await?;
    Ok(describe(&service, &services::networks(client).await?))
}

fn describe(service: &model::Service, networks: &[model::Network]) -> Json {
    members::add_to(json!(convert::service(service, networks)), &service.spec.group, None)
}

/// Looks up a task and returns its `inspect` object in Docker's format.
pub async fn find_task(client: &mut Client, name: &str) -> Result<Json> {
    let tasks = client.control.tasks(ListTasksRequest { prefix: Some(name.into()), ..Default::default() }).await?.tasks;
    let task = select::task(&tasks, name)?.clone();
    let owners = list_named(client, &[task.service]).await?;

    let mut shown = convert::task(&task, &services::networks(client).await?);
    shown.status.err = convert::task_error(&task);
    if let Some(service) = owners.iter().find(|service| service.id == task.service) {
        shown.desired_state = convert::desired_state(&task, service).to_string();
    }
    Ok(members::add_to(json!(shown), &task.spec.group, Some(&task)))
}
