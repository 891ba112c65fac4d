//! The output of `orca inspect` for a task.

use api::control::ListTasksRequest;
use docker_api::convert;
use model::Task;
use serde_json::{Value as Json, json};

use crate::client::Client;
use crate::error::{Error, Result};

/// Looks up a task and returns its `inspect` object in Docker's format.
pub async fn find(client: &mut Client, name: &str) -> Result<Json> {
    let tasks = client.control.list_tasks(ListTasksRequest::default()).await?.into_inner().tasks;
    let tasks: Result<Vec<Task>, api::Error> = tasks.into_iter().map(Task::try_from).collect();
    resolve(&tasks?, name).map(|task| json!(convert::task(task)))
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
