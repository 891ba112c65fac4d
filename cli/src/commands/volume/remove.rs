//! `orca volume rm`.

use clap::Args;
use explain::volumes::ClusterVolumes;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{format, options};

/// Arguments of `orca volume rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Ignore volumes that do not exist
    #[arg(short, long)]
    force: bool,
    /// Make the cluster forget the volume, so that its services start without it; the files stay on the node
    #[arg(long)]
    pub(super) cluster: bool,
    /// Node to remove the volume from, or with --cluster whose copy to forget: ID or hostname
    #[arg(long)]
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
    if let Some(node) = args.node.as_deref().filter(|_| !args.cluster) {
        client = crate::commands::node::connect_to(&mut client, node).await?.0;
    }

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
                if matches!(error, Error::Daemon { missing: true, .. }) && !args.cluster && args.node.is_none() {
                    name_other_nodes(&mut client, &volume).await;
                }
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}

/// Says which other nodes have `volume`, if this one is a manager. Removing one of them would be a guess.
async fn name_other_nodes(client: &mut Client, volume: &str) {
    if !client.is_in_swarm().await.unwrap_or(false) {
        return;
    }
    let Ok(cluster) = ClusterVolumes::fetch(client).await else { return };
    let Ok(own) = client.local_node().await else { return };

    let copies = cluster.copies.iter().filter(|copy| copy.name == volume && copy.node.to_string() != own);
    for copy in copies.filter(|copy| cluster.nodes.contains_key(&copy.node)) {
        let node = &copy.hostname;
        eprintln!("Node {node} has a volume with that name: run `orca volume rm --node {node} {volume}`.");
    }
}
