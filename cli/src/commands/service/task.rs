//! The output of `orca inspect` for a task.

use api::control::ListTasksRequest;
use client::services::list_named;
use docker_types::{convert, select};
use serde_json::{Value as Json, json};

use crate::client::{Client, services};
use crate::error::Result;

/// Looks up a task and returns its `inspect` object in Docker's format.
pub async fn find(client: &mut Client, name: &str) -> Result<Json> {
    let tasks = client.control.tasks(ListTasksRequest { prefix: Some(name.into()), ..Default::default() }).await?.tasks;
    let task = select::task(&tasks, name)?.clone();
    let owners = list_named(client, &[task.service]).await?;

    let mut shown = convert::task(&task, &services::networks(client).await?);
    shown.status.err = convert::task_error(&task);
    if let Some(service) = owners.iter().find(|service| service.id == task.service) {
        shown.desired_state = convert::desired_state(&task, service).to_string();
    }
    Ok(super::members::add_to(json!(shown), &task.spec.group, Some(&task)))
}
