//! `orca compose volumes`.

use api::node::ListVolumesRequest;
use clap::Args;

use super::project::ProjectArgs;
use super::select;
use crate::client::{Client, DaemonTarget};
use crate::commands::volume;
use crate::error::Result;
use crate::output::format::{self, Format};

/// Arguments of `orca compose volumes`.
#[derive(Debug, Args)]
pub struct VolumesArgs {
    /// Print only volume names
    #[arg(short, long)]
    quiet: bool,
    /// Output format: table or json
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Services whose volumes to list (default: all)
    services: Vec<String>,
}

/// Lists a project's volumes.
pub async fn volumes(host: &DaemonTarget, project: &ProjectArgs, args: VolumesArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let labels = [("com.docker.compose.project".to_owned(), project.name()?)].into();
    let mut volumes = client.node.list_volumes(ListVolumesRequest { labels, size: false }).await?.into_inner().volumes;
    if !args.services.is_empty() {
        let used = select::containers_of_services(&mut client, project, &args.services, true).await?;
        let names: Vec<&str> = used.iter().flat_map(|c| &c.mounts).map(|mount| mount.name.as_str()).collect();
        volumes.retain(|volume| names.contains(&volume.name.as_str()));
    }
    // `--quiet` takes precedence over `--format`.
    let format = if args.quiet { Format::Table } else { args.format };
    volume::print(volumes, &format, args.quiet)
}
