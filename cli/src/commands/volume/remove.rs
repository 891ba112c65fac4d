//! `orca volume rm`.

use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{format, options};

/// Arguments of `orca volume rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Do not error if a volume does not exist
    #[arg(short, long)]
    force: bool,
    /// Make the cluster forget the volume, so that its services start without it; the files stay on the node
    #[arg(long)]
    pub(super) cluster: bool,
    /// With --cluster, the node whose copy to forget, if several nodes have one
    #[arg(long, requires = "cluster")]
    node: Option<String>,
    /// With --cluster, confirm that services may start on an empty volume or on another copy
    #[arg(long, requires = "cluster")]
    accept_data_loss: bool,
    /// Volumes to remove
    #[arg(required = true)]
    volumes: Vec<String>,
}

/// Removes the given volumes. A volume that a container uses cannot be removed.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut failures = 0;
    for volume in args.volumes {
        let removed = if args.cluster {
            super::cluster::abandon(&mut client, &volume, args.node.as_deref(), args.accept_data_loss).await
        } else {
            let reply = client::volumes::remove(&client, volume.clone(), args.force).await.map_err(Error::from);
            reply.map(|warnings| warnings.iter().for_each(|warning| options::warn(warning)))
        };

        match removed {
            Ok(()) => format::write(&format!("{volume}\n"))?,
            Err(Error::NotFound { .. }) if args.force => {}
            Err(error) => {
                failures += 1;
                eprintln!("orca: {error}");
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}
