//! The `orca save` command.

use std::path::PathBuf;

use api::image::{SaveChunk, SaveRequest};
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{archive, terminal};

/// Arguments of `orca save`.
#[derive(Debug, Args)]
pub struct SaveArgs {
    /// File to write (default: standard output)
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
    let chunks = stream::iter(first.map(Ok)).chain(chunks).map_ok(|message: SaveChunk| message.chunk);
    archive::write(chunks, args.output.as_deref()).await
}
