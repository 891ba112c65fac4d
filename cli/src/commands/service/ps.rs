//! `orca service ps`.

use crate::client::DaemonTarget;
use crate::client::services::{find, list_with_owners};
use crate::commands::node::ps::{TaskFlags, TaskTable};
use crate::error::{Result, combine_errors, find_each};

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
pub async fn list(host: &DaemonTarget, mut args: Args) -> Result<()> {
    let mut client =
        crate::client::services::connect_to_owner(host, args.services.first().map_or("", String::as_str)).await?;
    let services = list_with_owners(&mut client, &mut args.services).await?;
    let (wanted, failed) = find_each(&args.services, |name| find(&services, name).cloned());

    if !wanted.is_empty() {
        let flags = TaskFlags { no_trunc: args.flags.no_trunc || args.flags.quiet, ..args.flags };
        TaskTable::of_services(&mut client, &wanted, &flags).await?.print()?;
    }
    combine_errors(failed)
}
