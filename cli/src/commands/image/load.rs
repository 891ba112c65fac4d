//! `orca image load`.

use std::path::PathBuf;

use api::node::LoadHeader;
use clap::Args;
use client::upload::{load_images, loaded_line};

use super::upload::Source;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca load`.
#[derive(Debug, Args)]
pub struct LoadArgs {
    /// Tar archive to read (default: standard input)
    #[arg(short, long)]
    input: Option<PathBuf>,
    /// Platform to load from a multi-platform image
    #[arg(long)]
    platform: Option<String>,
}

/// Loads images from a `docker save` or OCI layout archive.
pub async fn load(host: &DaemonTarget, args: LoadArgs) -> Result<()> {
    let source = match &args.input {
        Some(path) => Source::open(path).await?,
        None if crate::output::terminal::stdin_is_terminal() => {
            return Err(Error::Unsupported {
                what: "loading an archive from a terminal".into(),
                instead: "use --input FILE, or redirect the archive to standard input".into(),
            });
        }
        None => Source::stdin(),
    };

    let client = Client::connect_or_start(host).await?;
    let loaded = load_images(&client, LoadHeader { platform: args.platform }, source.chunks()).await.into_result()?;
    format::write(&loaded.iter().map(|name| loaded_line(name)).collect::<String>())
}
