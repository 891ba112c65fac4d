//! `orca stack services`.

use crate::client::{Client, DaemonTarget};
use crate::commands::service::{self, ListFlags};
use crate::error::Result;

/// Arguments of `orca stack services`.
#[derive(Debug, clap::Args)]
pub struct ServicesArgs {
    #[command(flatten)]
    flags: ListFlags,
    /// Name of the stack
    stack: String,
}

pub async fn list_services(host: &DaemonTarget, args: ServicesArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    service::print_services(&mut client, Some(args.stack), &args.flags).await
}
