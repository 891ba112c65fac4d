//! The output of `orca inspect` for a task.

use api::control::ListTasksRequest;
use model::{ContainerStatus, ServiceSpec, Task};
use serde_json::{Value as Json, json};

use super::inspect::task_template;
use crate::client::Client;
use crate::error::{Error, Result};

/// Looks up a task and returns its `inspect` object in Docker's format.
pub async fn find(client: &mut Client, name: &str) -> Result<Json> {
    let tasks = client.control.list_tasks(ListTasksRequest::default()).await?.into_inner().tasks;
    let tasks: Result<Vec<Task>, api::Error> = tasks.into_iter().map(Task::try_from).collect();
    resolve(&tasks?, name).map(task_json)
}

/// Finds a task by ID, by container name or by ID prefix, in that order. Among tasks with the same name, prefers the
/// newest live one.
fn resolve<'a>(tasks: &'a [Task], name: &str) -> Result<&'a Task> {
    let named =
        || tasks.iter().filter(|task| task.name == name).max_by_key(|task| (task.is_live(), task.meta.created_at));
    if let Some(task) = tasks.iter().find(|task| task.id.to_string() == name).or_else(named) {
        return Ok(task);
    }
    let by_prefix = tasks.iter().filter(|task| !name.is_empty() && task.id.to_string().starts_with(name));
    match by_prefix.collect::<Vec<_>>().as_slice() {
        [task] => Ok(task),
        [] => Err(Error::NotFound { kind: "task", name: name.to_owned() }),
        several => Err(Error::NotConverged(format!(
            "task {name} is ambiguous ({} matches found): use the full ID",
            several.len()
        ))),
    }
}

fn task_json(task: &Task) -> Json {
    let (container, network) = (task.spec.container.clone(), task.spec.network.clone());
    let mut status = json!({
        "Timestamp": task.status.at.to_rfc3339(),
        "State": task.status.state.to_string(),
        "Message": task.status.message,
    });
    if let Some(error) = &task.status.error {
        status["Err"] = json!(error);
    }
    if let Some(ContainerStatus { id, pid, exit_code, .. }) = &task.status.container {
        let (pid, code) = (pid.unwrap_or(0), exit_code.unwrap_or(0));
        status["ContainerStatus"] = json!({ "ContainerID": id.to_string(), "PID": pid, "ExitCode": code });
    }
    status["PortStatus"] = json!({});
    let mut object = json!({
        "ID": task.id.to_string(),
        "Version": { "Index": task.meta.version },
        "CreatedAt": task.meta.created_at.to_rfc3339(),
        "UpdatedAt": task.meta.updated_at.to_rfc3339(),
        "Labels": {},
        "Spec": task_template(&ServiceSpec { container, network, ..ServiceSpec::default() }),
        "ServiceID": task.service.to_string(),
    });
    // A task of a global service is pinned to its node and has no slot.
    if task.pinned_node.is_none() {
        object["Slot"] = json!(task.slot);
    }
    if let Some(node) = task.node {
        object["NodeID"] = json!(node.to_string());
    }
    object["Status"] = status;
    object["DesiredState"] = json!(task.desired.to_string());
    let attachments = task.status.container.iter().flat_map(|container| &container.attachments);
    let attachments: Vec<Json> = attachments
        .map(|on| json!({ "Network": { "ID": on.network.to_string() }, "Addresses": on.addresses }))
        .collect();
    if !attachments.is_empty() {
        object["NetworksAttachments"] = json!(attachments);
    }
    object
}
