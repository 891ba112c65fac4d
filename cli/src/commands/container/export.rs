//! `orca export`: exports a container's filesystem as a tar archive.

use std::path::{Path, PathBuf};

use api::files::ExportRequest;
use clap::Args;
use futures::{TryFutureExt, TryStreamExt};
use tonic::Response;

use crate::client::{Client, DaemonTarget, locate};
use crate::error::Result;
use crate::output::archive;

/// Arguments of `orca export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// File to write (default: standard output)
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Container name or ID
    container: String,
}

/// Exports a container's filesystem, excluding volumes, as a tar archive.
pub async fn export(host: &DaemonTarget, args: ExportArgs) -> Result<()> {
    let (mut client, container) = locate::find(&Client::connect(host).await?, &args.container).await?;
    export_to(&mut client, container, args.output.as_deref()).await
}

/// Exports a container's filesystem to the file `output`, or to standard output if it is `None`.
pub async fn export_to(client: &mut Client, container: String, output: Option<&Path>) -> Result<()> {
    let chunks = client.files.export(ExportRequest { container }).map_ok(Response::into_inner).try_flatten_stream();
    archive::write(chunks.map_ok(|chunk| chunk.data), output).await
}
