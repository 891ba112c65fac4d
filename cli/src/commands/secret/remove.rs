//! The `orca secret rm` and `orca config rm` commands.

use client::secrets::{self, Kind, list_all};

use super::combine_errors;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca secret rm` and `orca config rm`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Names or IDs
    #[arg(required = true)]
    names: Vec<String>,
}

/// Removes secrets or configs that no service uses, and prints their names as they were given.
pub async fn remove(host: &DaemonTarget, kind: Kind, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let all = list_all(&mut client, kind).await?;
    let mut failed = Vec::new();
    for name in &args.names {
        match secrets::remove(&mut client, kind, &all, name).await.map_err(Error::from) {
            Ok(()) => format::write(&format!("{name}\n"))?,
            Err(error) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}
