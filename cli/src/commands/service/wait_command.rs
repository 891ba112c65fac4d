//! `orca service wait`.

use client::services::fetch;

use super::progress::{self, Operation};
use super::wait::WaitFlags;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;

/// Arguments of `orca service wait`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("detach", |arg| arg.hide(true)))]
pub struct Args {
    #[command(flatten)]
    pub wait: WaitFlags,
    /// Service names or IDs
    #[arg(required = true, value_name = "SERVICE")]
    services: Vec<String>,
}

/// Waits for services to converge. An update that was already rolled back counts as a failure.
pub async fn wait(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut ids = Vec::new();
    for name in &args.services {
        ids.push(fetch(&mut client, name).await?.id);
    }
    progress::wait_for_services(&mut client, &ids, 0, Operation::Wait, &args.wait).await
}
