//! `orca stack logs`.

use client::log_mux::RemovedLogs;
use model::Service;

use crate::client::{Client, DaemonTarget, services};
use crate::commands::logs::tasks::{self, History, Source, TaskLogsFlags};
use crate::error::{Error, Result};

/// Arguments of `orca stack logs`.
#[derive(Debug, clap::Args)]
pub struct LogsArgs {
    #[command(flatten)]
    flags: TaskLogsFlags,
    /// Name of the stack
    stack: String,
    /// Only show these services, named as in the Compose file or in full
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Prints the logs of a stack's services and of its removed tasks, merged in time order.
pub async fn logs(host: &DaemonTarget, args: LogsArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut deployed = services::list_all(&mut client, Some(args.stack.clone())).await?;
    deployed.retain(|service| !service.spec.belongs_to_node());
    if deployed.is_empty() {
        let removed = RemovedLogs::of_stack(&args.stack, []);
        let missing = Error::NotFound { kind: "stack", name: args.stack };
        if !args.services.is_empty() {
            return Err(missing);
        }
        return tasks::print_removed(client, removed, args.flags, missing).await;
    }

    let source = if args.services.is_empty() {
        Source::Stack(args.stack.clone(), deployed)
    } else {
        Source::Services(select(deployed, &args.stack, &args.services)?)
    };
    tasks::print(client, &args.stack, source, History::Retained, args.flags).await
}

/// Keeps the services with these keys or names.
fn select(mut deployed: Vec<Service>, stack: &str, names: &[String]) -> Result<Vec<Service>> {
    let is_named = |service: &Service, name: &str| service.spec.key() == name || service.spec.name == name;
    if let Some(unknown) = names.iter().find(|name| !deployed.iter().any(|service| is_named(service, name))) {
        let keys = Vec::from_iter(deployed.iter().map(|service| service.spec.key()));
        return Err(Error::Precondition(format!("stack {stack} has no service {unknown}: choose {}", keys.join(", "))));
    }

    deployed.retain(|service| names.iter().any(|name| is_named(service, name)));
    Ok(deployed)
}
