//! `orca volume move`.

use client::cluster_volumes::ClusterVolumes;
use client::persistently;
use client::volume_moves::{failing_slots, follow, start_copy, wait_for_tasks};

use crate::client::{Client, DaemonTarget};
use crate::commands::cluster_volumes::find_copy;
use crate::commands::node;
use crate::error::{Error, Result};
use crate::output::reporter::Lines;
use crate::output::{format, progress};

/// Arguments of `orca volume move`.
#[derive(Debug, clap::Args)]
pub struct MoveArgs {
    /// Node to move the volume to: ID, hostname, or self
    #[arg(long, value_name = "NODE", required_unless_present = "cancel")]
    to: Option<String>,
    /// Node whose copy to move, if several nodes have one
    #[arg(long, visible_alias = "from")]
    node: Option<String>,
    /// Return without waiting for the move to finish
    #[arg(short, long)]
    detach: bool,
    /// Cancel the move in progress; the volume stays where it is
    #[arg(long, conflicts_with_all = ["to", "detach"])]
    cancel: bool,
    /// Name of the volume
    volume: String,
}

/// Starts, follows or cancels a move.
pub async fn run(host: &DaemonTarget, args: MoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let target = match args.to.as_ref().filter(|_| !args.cancel) {
        Some(name) => Some(node::connect_to(&mut client, name).await?.1.id),
        None => None,
    };
    let cluster = ClusterVolumes::fetch(&mut client).await?;
    let copy = find_copy(&cluster, &args.volume, args.node.as_deref()).map_err(|error| match error {
        Error::NotFound { .. } => {
            Error::Precondition(format!("{error}. Only local volumes move, not those of plugins or file servers"))
        }
        other => other,
    })?;

    match (target, cluster.move_of(copy)) {
        (None, None) => return Err(Error::Precondition(format!("volume {} is not being moved", args.volume))),
        (None, Some(moving)) => {
            persistently(async || client::volume_moves::cancel(&mut client, moving.id.to_string()).await).await?;
        }
        (Some(target), None) if target == copy.node => {
            progress::done("Volume", &copy.name, &format!("Already on {}", copy.hostname))
        }
        (Some(_), _) => {
            let failing = failing_slots(&mut client, copy.node).await?;
            let moving = start_copy(&mut client, copy, target).await?;
            if !args.detach {
                let moved = follow(&mut client, &moving, &Lines).await?;
                wait_for_tasks(&mut client, &moved, &moving, &failing, &Lines).await?;
            }
        }
    }
    format::write(&format!("{}\n", args.volume))
}
