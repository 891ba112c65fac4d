//! `orca volume rm`.

use api::node::RemoveVolumeRequest;
use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca volume rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Do not error if a volume does not exist
    #[arg(short, long)]
    force: bool,
    /// Volumes to remove
    #[arg(required = true)]
    volumes: Vec<String>,
}

/// Removes the given volumes. A volume that a container uses cannot be removed.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut failures = 0;
    for volume in args.volumes {
        let request = RemoveVolumeRequest { volume: volume.clone(), force: args.force };
        match client.node.remove_volume(request).await {
            Ok(_) => format::write(&format!("{volume}\n"))?,
            Err(status) => {
                failures += 1;
                eprintln!("orca: {}", Error::from(status));
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}
