//! `orca image import`.

use std::path::PathBuf;

use api::node::{ImportHeader, ImportImageRequest, import_image_request};
use clap::Args;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::upload::{Source, upload};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Apply a Dockerfile instruction to the created image
    #[arg(short, long, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Set the commit message for the imported image
    #[arg(short, long)]
    message: Option<String>,
    /// Platform of the image, such as linux/arm64
    #[arg(long)]
    platform: Option<String>,
    /// Tarball of a root filesystem: a file, a URL, or - for STDIN
    file: PathBuf,
    /// Name of the image
    reference: Option<String>,
}

/// Creates an image from a root filesystem tarball.
pub async fn import(host: &DaemonTarget, args: ImportArgs) -> Result<()> {
    let url = args.file.to_str().filter(|text| text.starts_with("http://") || text.starts_with("https://"));
    let mut source = match url {
        Some(url) => Source::fetch(url).await?,
        None => Source::open(&args.file).await?,
    };
    let mut client = Client::connect_or_start(host).await?;
    let header = ImportHeader {
        reference: args.reference,
        changes: args.change,
        message: args.message,
        platform: args.platform,
        url: None,
    };

    let first = import_image_request::Part::Header(header);
    let wrap = |part| ImportImageRequest { part: Some(part) };
    let (parts, requests) = mpsc::channel(4);
    let upload = upload(&mut source, parts, wrap(first), |chunk| wrap(import_image_request::Part::Chunk(chunk)));
    let (reply, sent) = tokio::join!(client.node.import_image(ReceiverStream::new(requests)), upload);
    sent?;
    format::write(&format!("{}\n", reply?.into_inner().id))
}
