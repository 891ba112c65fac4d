//! The `orca rmi` command.

use clap::Args;
use tonic::Code;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca rmi`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Force removal of all the image's tags; an image used by a stopped container is kept untagged
    #[arg(short, long)]
    force: bool,
    /// Remove the image only if it matches one of these platforms
    #[arg(long, value_delimiter = ',')]
    platform: Vec<String>,
    /// Image names or IDs
    #[arg(required = true)]
    images: Vec<String>,
}

/// Removes tags, and deletes images that have no tags left.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let client = Client::connect(host).await?;
    let mut failures = 0;
    for image in args.images {
        match client::images::remove(&client, &image, args.force, &args.platform).await {
            Ok(reply) => {
                let untagged = reply.untagged.iter().map(|name| format!("Untagged: {name}\n"));
                let deleted = reply.deleted.iter().map(|id| format!("Deleted: {id}\n"));
                format::write(&untagged.chain(deleted).collect::<String>())?;
            }
            Err(status) => {
                // As in Docker, a missing image is reported but is not a failure with `--force`.
                failures += usize::from(!args.force || status.code() != Code::NotFound);
                eprintln!("orca: {}", Error::from(status));
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}
