//! `orca volume snapshot create|ls|restore|rm`.

use api::node::{ListVolumeSnapshotsRequest, VolumeSnapshot};
use model::Timestamp;
use serde_json::json;
use template::Value;

use super::backup::print_replaced;
use super::cluster::NodeArg;
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::{Error, Result, combine_errors};
use crate::output::format::{self, Format, Listing};
use crate::output::{human, options};

/// Subcommands of `orca volume snapshot`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Copy the files of a volume while its containers are paused
    Create {
        #[command(flatten)]
        volume: VolumeArgs,
        /// Name of the snapshot (default: the date and time in UTC)
        name: Option<String>,
    },
    /// List snapshots
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        node: NodeArg,
        /// Only display snapshot names
        #[arg(short, long)]
        quiet: bool,
        /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
        #[arg(long, value_parser = format::parse)]
        format: Option<Format>,
        /// Name of the volume (default: all volumes of the node)
        volume: Option<String>,
    },
    /// Replace the files of a volume with a snapshot, and keep the current files as a new snapshot
    Restore {
        #[command(flatten)]
        volume: VolumeArgs,
        /// Name of the snapshot
        name: String,
    },
    /// Remove snapshots
    #[command(alias = "remove")]
    Rm {
        #[command(flatten)]
        volume: VolumeArgs,
        /// Names of the snapshots
        #[arg(required = true)]
        names: Vec<String>,
    },
}

/// The arguments that select a volume.
#[derive(Debug, clap::Args)]
pub struct VolumeArgs {
    #[command(flatten)]
    node: NodeArg,
    /// Name of the volume
    volume: String,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.snapshotContext",
    columns: "{{.Volume}}\t{{.Name}}\t{{.CreatedSince}}\t{{.Size}}",
    headers: &[("Name", "SNAPSHOT"), ("CreatedSince", "CREATED"), ("CreatedAt", "CREATED AT")],
};

/// Runs an `orca volume snapshot` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    let client = Client::connect(host).await?;
    match command {
        Command::Create { volume: VolumeArgs { node, volume }, name } => {
            let mut client = node.locate(client, Some(&volume)).await?;
            let snapshot = client::volumes::create_snapshot(&mut client, volume, name.unwrap_or_default()).await?;
            if let Some(warning) = &snapshot.warning {
                options::warn(warning);
            }
            format::write(&format!("{}\n", snapshot.name))
        }
        Command::Ls { node, quiet, format, volume } => {
            let mut client = node.locate(client, volume.as_deref()).await?;
            let response = client.node.list_volume_snapshots(ListVolumeSnapshotsRequest { volume }).await?;
            let default = if quiet { Format::Template("{{.Name}}".into()) } else { Format::Table };
            LISTING.print(&format.unwrap_or(default), &Vec::from_iter(response.into_inner().snapshots.iter().map(row)))
        }
        Command::Restore { volume: VolumeArgs { node, volume }, name } => {
            let mut client = node.locate(client, Some(&volume)).await?;
            print_replaced(&volume, client::volumes::restore_snapshot(&mut client, volume.clone(), name).await?)
        }
        Command::Rm { volume: VolumeArgs { node, volume }, names } => {
            let mut client = node.locate(client, Some(&volume)).await?;
            let mut failures = Vec::new();
            for name in names {
                match client::volumes::remove_snapshot(&mut client, volume.clone(), name.clone()).await {
                    Ok(()) => format::write(&format!("{name}\n"))?,
                    Err(status) => failures.push(Error::from(status).to_string()),
                }
            }
            combine_errors(failures)
        }
    }
}

fn row(snapshot: &VolumeSnapshot) -> Value {
    let created_at = Timestamp(snapshot.created_at);
    let row = json!({
        "CreatedAt": created_at.to_rfc3339_trimmed(),
        "CreatedSince": human::ago(created_at, clock::now()),
        "Name": snapshot.name,
        "Size": human::total_size(snapshot.size),
        "Volume": snapshot.volume,
    });
    Value::row(&row, Default::default())
}
