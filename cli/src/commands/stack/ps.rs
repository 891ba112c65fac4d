//! `orca stack ps`.

use crate::client::{Client, DaemonTarget, services};
use crate::commands::node::ps::{TaskFlags, TaskTable};
use crate::error::{Error, Result};

/// Arguments of `orca stack ps`.
#[derive(Debug, clap::Args)]
pub struct PsArgs {
    #[command(flatten)]
    flags: TaskFlags,
    /// Name of the stack
    stack: String,
}

pub async fn list_tasks(host: &DaemonTarget, args: PsArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut services = services::list_all(&mut client, Some(args.stack.clone())).await?;
    services.retain(|service| !service.spec.belongs_to_node());

    if !services.is_empty() {
        let table = TaskTable::of_services(&mut client, &services, &args.flags).await?;
        if !table.is_empty() {
            return table.print();
        }
    }
    Err(Error::Precondition(format!("nothing found in stack: {}", args.stack)))
}
