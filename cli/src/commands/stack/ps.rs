//! `orca stack ps`.

use super::services;
use crate::client::{Client, DaemonTarget};
use crate::commands::service::{self, TaskFlags};
use crate::error::Result;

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
    let services = services(&mut client, &args.stack).await?;
    service::print_tasks(&mut client, &services, &args.flags).await
}
