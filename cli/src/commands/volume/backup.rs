//! `orca volume export` and `orca volume import`.

use std::path::PathBuf;

use api::node::{ExportVolumeRequest, ReplaceVolumeResponse};
use futures::{TryFutureExt, TryStreamExt};

use super::cluster::NodeArg;
use crate::client::{Client, DaemonTarget};
use crate::commands::image::upload::Source;
use crate::error::Result;
use crate::output::{archive, format, options, progress};

/// Arguments of `orca volume export`.
#[derive(Debug, clap::Args)]
pub struct ExportArgs {
    /// File to write (default: standard output)
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Export this snapshot instead of the current files
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
    /// Do not pause the volume's containers for a temporary copy; the archive may be inconsistent
    #[arg(long, conflicts_with = "snapshot")]
    no_pause: bool,
    #[command(flatten)]
    node: NodeArg,
    /// Name of the volume
    volume: String,
}

/// Arguments of `orca volume import`.
#[derive(Debug, clap::Args)]
pub struct ImportArgs {
    #[command(flatten)]
    node: NodeArg,
    /// Name of the volume
    volume: String,
    /// Tar archive, which may be compressed, or - for standard input
    file: PathBuf,
}

/// Writes a volume, or one of its snapshots, as a tar archive.
pub async fn export(host: &DaemonTarget, args: ExportArgs) -> Result<()> {
    let ExportArgs { output, snapshot, no_pause, node, volume } = args;
    let mut client = node.locate(Client::connect(host).await?, Some(&volume)).await?;
    let response = client::volumes::export(&mut client, ExportVolumeRequest { volume, snapshot, no_pause });
    let chunks = response.try_flatten_stream().inspect_ok(|chunk| {
        if let Some(warning) = &chunk.warning {
            options::warn(warning);
        }
    });
    archive::write(chunks.map_ok(|chunk| chunk.data), output.as_deref()).await
}

/// Uploads a tar archive as the files of a new or existing volume.
pub async fn import(host: &DaemonTarget, args: ImportArgs) -> Result<()> {
    let source = Source::open(&args.file).await?;
    let client = args.node.locate_for_upload(Client::connect_or_start(host).await?, &args.volume).await?;
    let upload = client::upload::import_volume(&client, args.volume.clone(), source.chunks()).await;
    print_replaced(&args.volume, upload.into_result()?)
}

/// Prints the name of a volume whose files were replaced, and where the previous files are.
pub fn print_replaced(volume: &str, response: ReplaceVolumeResponse) -> Result<()> {
    response.warnings.iter().for_each(|warning| options::warn(warning));
    if let Some(snapshot) = response.previous {
        progress::done("Volume", volume, &format!("Previous files kept as snapshot {snapshot}"));
    }
    format::write(&format!("{volume}\n"))
}
