//! `orca image import`.

use std::path::PathBuf;

use api::node::ImportHeader;
use clap::Args;

use super::upload::Source;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Change the image's configuration with a Dockerfile instruction
    #[arg(short, long, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Comment for the image's history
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
    let source = match url {
        Some(url) => Source::fetch(url).await?,
        None => Source::open(&args.file).await?,
    };
    let client = Client::connect_or_start(host).await?;
    let header = ImportHeader {
        reference: args.reference,
        changes: args.change,
        message: args.message,
        platform: args.platform,
        url: None,
    };

    let id = client::upload::import_image(&client, header, source.chunks()).await.into_result()?;
    format::write(&format!("{id}\n"))
}
