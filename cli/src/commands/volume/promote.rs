//! `orca volume promote`.

use api::client::IF_MANAGER_IS_LOST;
use api::control::{PromoteVolumeRequest, PromoteVolumeResponse};
use api::missing::Missing;
use client::cluster_volumes::ClusterVolumes;
use client::persistently;
use client::volume_moves::{Slots, failing_slots, follow, wait_for_tasks};
use model::VolumeMove;

use crate::client::{Client, DaemonTarget};
use crate::commands::cluster_volumes::find_copy;
use crate::error::{Error, Result};
use crate::output::reporter::Lines;
use crate::output::{format, options, prompt, terminal};

/// Arguments of `orca volume promote`.
#[derive(Debug, clap::Args)]
pub struct PromoteArgs {
    /// Do not ask before giving up the writes that the standby copy lacks
    #[arg(long)]
    accept_data_loss: bool,
    /// Confirm that the old node is switched off, so that no task writes there
    #[arg(long)]
    node_is_off: bool,
    /// Node whose copy to replace, if several nodes have one
    #[arg(long, visible_alias = "from")]
    node: Option<String>,
    /// Return without waiting for the tasks to start
    #[arg(short, long)]
    detach: bool,
    /// Name of the volume
    volume: String,
}

/// States what a promotion would lose, asks for the confirmations that it needs, and follows it.
pub async fn run(host: &DaemonTarget, args: PromoteArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let cluster = ClusterVolumes::fetch(&mut client).await.map_err(explain_worker)?;
    let copy = find_copy(&cluster, &args.volume, args.node.as_deref())?;
    let mut request = PromoteVolumeRequest {
        name: copy.name.clone(),
        source: copy.node.to_string(),
        dry_run: true,
        accept_data_loss: args.accept_data_loss,
        is_source_off: args.node_is_off,
    };

    let plan = send(&mut client, &request).await?;
    if !plan.loss.is_empty() {
        options::warn(&plan.loss);
        request.accept_data_loss = args.accept_data_loss || ask("Give up these writes?")?;
    }
    if plan.is_unfenced && !args.node_is_off {
        request.is_source_off = ask(&format!("A task may still be writing on {}. Is it switched off?", copy.hostname))?;
    }

    // Tasks that have failed with their node or data are expected to work again.
    let failing = if plan.loss.is_empty() { failing_slots(&mut client, copy.node).await? } else { Slots::new() };
    request.dry_run = false;
    let moving = VolumeMove::try_from(send(&mut client, &request).await?.volume_move.unwrap_or_default())?;
    if !args.detach {
        let moved = follow(&mut client, &moving, &Lines).await?;
        wait_for_tasks(&mut client, &moved, &moving, &failing, &Lines).await?;
    }
    format::write(&format!("{}\n", args.volume))
}

fn explain_worker(status: tonic::Status) -> Error {
    if !Missing::Manager.is_cause_of(&status) {
        return status.into();
    }
    Error::Precondition(format!("this node is not a manager: promote the copy on one. {IF_MANAGER_IS_LOST}"))
}

async fn send(client: &mut Client, request: &PromoteVolumeRequest) -> Result<PromoteVolumeResponse> {
    Ok(persistently(async || client::volume_moves::promote(client, request.clone()).await).await?)
}

/// Returns `false` without a terminal. The managers then refuse, and name the flag to add.
fn ask(question: &str) -> Result<bool> {
    let can_ask = terminal::stdin_is_terminal();
    if can_ask && !prompt::confirm_on_stderr(question)? {
        return Err(Error::Declined("the promotion has been cancelled".into()));
    }
    Ok(can_ask)
}
