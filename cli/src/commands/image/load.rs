//! `orca image load`.

use std::path::PathBuf;

use api::node::{LoadHeader, LoadImageRequest, load_image_request};
use clap::Args;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::upload::{Source, upload};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca load`.
#[derive(Debug, Args)]
pub struct LoadArgs {
    /// Read from a tar archive file, instead of STDIN
    #[arg(short, long)]
    input: Option<PathBuf>,
    /// Suppress the load output
    #[arg(short, long)]
    quiet: bool,
    /// Load only this platform of a multi-platform image
    #[arg(long)]
    platform: Option<String>,
}

/// Loads images from a `docker save` or OCI layout archive.
pub async fn load(host: &DaemonTarget, args: LoadArgs) -> Result<()> {
    let mut source = match &args.input {
        Some(path) => Source::open(path).await?,
        None if crate::output::terminal::stdin_is_terminal() => {
            return Err(Error::Unsupported {
                what: "loading an archive from a terminal".into(),
                instead: "use --input FILE, or redirect the archive to standard input".into(),
            });
        }
        None => Source::stdin(),
    };

    let mut client = Client::connect_or_start(host).await?;
    let first = load_image_request::Part::Header(LoadHeader { platform: args.platform });
    let wrap = |part| LoadImageRequest { part: Some(part) };
    let (parts, requests) = mpsc::channel(4);
    let upload = upload(&mut source, parts, wrap(first), |chunk| wrap(load_image_request::Part::Chunk(chunk)));
    let (reply, sent) = tokio::join!(client.node.load_image(ReceiverStream::new(requests)), upload);
    sent?;

    let loaded = reply?.into_inner().loaded;
    if args.quiet {
        return Ok(());
    }
    format::write(&loaded.iter().map(|name| format!("Loaded image: {name}\n")).collect::<String>())
}
