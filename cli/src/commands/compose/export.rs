//! `orca compose export`.

use std::path::PathBuf;

use clap::Args;
use compose::DryRunStep;

use super::project::ProjectArgs;
use super::select;
use crate::client::{Client, DaemonTarget};
use crate::commands::container::export::export_to;
use crate::error::Result;
use crate::output::dry_run;

/// Arguments of `orca compose export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Number of the replica, for a service that has several
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "NUMBER")]
    index: u32,
    /// File to write (default: standard output)
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Service name
    service: String,
}

/// Exports the filesystem of a service's container as a tar archive.
pub async fn export(host: &DaemonTarget, project: &ProjectArgs, args: ExportArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let container = select::container_of_service(&mut client, project, &args.service, args.index, true).await?;
    if host.dry_run {
        dry_run::print([DryRunStep::new("Container", container.name, "Exported")]);
        return Ok(());
    }
    export_to(&mut client, container.id, args.output.as_deref()).await
}
