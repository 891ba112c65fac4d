//! `orca compose commit`.

use clap::Args;
use compose::DryRunStep;

use super::project::ProjectArgs;
use super::select;
use crate::client::{Client, DaemonTarget};
use crate::commands::container::commit::{CommitOptions, commit_container};
use crate::error::Result;
use crate::output::dry_run;

/// Arguments of `orca compose commit`.
#[derive(Debug, Args)]
pub struct CommitArgs {
    #[command(flatten)]
    options: CommitOptions,
    /// Number of the replica, for a service that has several
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "NUMBER")]
    index: u32,
    /// Service name
    service: String,
    /// Name of the new image
    reference: Option<String>,
}

/// Creates an image from a service's container.
pub async fn commit(host: &DaemonTarget, project: &ProjectArgs, args: CommitArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let container = select::container_of_service(&mut client, project, &args.service, args.index, true).await?;
    if host.dry_run {
        dry_run::print([DryRunStep::new("Container", container.name, "Committed")]);
        return Ok(());
    }
    commit_container(&mut client, container.id, args.reference, args.options).await
}
