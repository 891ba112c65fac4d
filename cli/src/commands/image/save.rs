//! The `orca save` command.

use std::path::{Path, PathBuf};

use api::image::{SaveChunk, SaveRequest};
use clap::Args;
use tokio::fs::File;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tonic::Streaming;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::terminal;

/// Arguments of `orca save`.
#[derive(Debug, Args)]
pub struct SaveArgs {
    /// Write to a file, instead of STDOUT
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Require the images to match this platform
    #[arg(long)]
    platform: Option<String>,
    /// Images to save; a name without a tag selects all of its tags
    #[arg(required = true)]
    images: Vec<String>,
}

/// Writes images to an archive that is both an OCI layout and a `docker save` archive.
pub async fn save(host: &DaemonTarget, args: SaveArgs) -> Result<()> {
    if args.output.is_none() && terminal::stdout_is_terminal() {
        return Err(Error::Unsupported {
            what: "saving to a terminal".into(),
            instead: "use the -o flag or redirect standard output".into(),
        });
    }
    let mut client = Client::connect(host).await?;
    let request = SaveRequest { images: args.images, platform: args.platform };
    let mut chunks = client.images.save(request).await?.into_inner();
    // Write nothing until the daemon has found every image.
    let first = chunks.message().await?;
    match args.output {
        None => write(first, &mut chunks, &mut tokio::io::stdout(), Path::new("standard output")).await,
        Some(path) => write_file(first, &mut chunks, &path).await,
    }
}

/// Writes the archive to a temporary file and renames it, so that `path` never holds a partial archive.
async fn write_file(first: Option<SaveChunk>, chunks: &mut Streaming<SaveChunk>, path: &Path) -> Result<()> {
    let failed = |action| move |source| Error::File { action, path: path.into(), source };
    if path.exists() && !path.is_file() {
        let mut device = tokio::fs::OpenOptions::new().write(true).open(path).await.map_err(failed("open"))?;
        return write(first, chunks, &mut device, path).await;
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    let staged = PathBuf::from(name);
    // As in Docker, create the archive with mode 0600, because images can contain credentials.
    let file = File::options().write(true).create_new(true).mode(0o600).open(&staged).await;
    let mut file = file.map_err(failed("create"))?;
    let written = match write(first, chunks, &mut file, path).await {
        Ok(()) => file.sync_all().await.and(std::fs::rename(&staged, path)).map_err(failed("write")),
        Err(error) => Err(error),
    };
    if written.is_err() {
        let _ = std::fs::remove_file(&staged);
    }
    written
}

/// Writes all chunks of an archive to `out`. `path` is used only in error messages.
async fn write(
    first: Option<SaveChunk>,
    chunks: &mut Streaming<SaveChunk>,
    out: &mut (impl AsyncWrite + Unpin),
    path: &Path,
) -> Result<()> {
    let failed = |source| Error::File { action: "write", path: path.into(), source };
    let mut next = first;
    while let Some(SaveChunk { chunk }) = next {
        out.write_all(&chunk).await.map_err(failed)?;
        next = chunks.message().await?;
    }
    out.flush().await.map_err(failed)
}
