//! `orca service logs`.

use api::control::ListTasksRequest;
use client::groups;
use client::log_mux::RemovedLogs;
use client::services::list_named;

use crate::client::services::{connect_to_owner, find};
use crate::client::{Client, DaemonTarget};
use crate::commands::logs::tasks::{self, History, Source, TaskLogsFlags};
use crate::error::{Error, Result};

/// Arguments of `orca service logs`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    flags: TaskLogsFlags,
    /// Name or ID of a service or task
    service: String,
}

/// Prints the logs of a service, of one of its members, or of a task.
pub async fn logs(host: &DaemonTarget, args: Args) -> Result<()> {
    let Args { mut flags, service: name } = args;
    let mut client = connect_to_owner(host, &name).await?;

    let history = flags.history();
    let (source, member) = match resolve_target(&mut client, &name).await {
        Err(missing @ Error::NotFound { .. }) if history == History::Retained => {
            return tasks::print_removed(client, RemovedLogs::of_name(&name), flags, missing).await;
        }
        found => found?,
    };
    flags.member = flags.member.or(member);
    tasks::print(client, &name, source, history, flags).await
}

/// Resolves a name to a service, to one of its members, or else to a single task by name or ID prefix.
async fn resolve_target(client: &mut Client, name: &str) -> Result<(Source, Option<String>)> {
    if let Ok(service) = find(&list_named(client, &[name]).await?, name) {
        return Ok((Source::Services(vec![service.clone()]), None));
    }
    if let Some((service, member)) = groups::find_member(client, name).await {
        return Ok((Source::Services(vec![service]), Some(member)));
    }

    let mut tasks =
        client.control.tasks(ListTasksRequest { prefix: Some(name.into()), ..Default::default() }).await?.tasks;
    tasks.retain(|task| task.name == name || name.len() > 3 && task.id.to_string().starts_with(name));
    match tasks.as_slice() {
        [task] => Ok((Source::Task(task.service, task.id), None)),
        _ => Err(Error::NotFound { kind: "service or task", name: name.to_owned() }),
    }
}
