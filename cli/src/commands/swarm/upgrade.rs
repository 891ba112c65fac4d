//! `orca swarm upgrade`.

use std::path::PathBuf;

use client::binaries::Source;
use client::upgrade::{Phase, Step, plan, run};
use compose::StepStatus;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::progress::Progress;
use crate::output::table::Table;
use crate::output::{format, options};

/// Arguments of `orca swarm upgrade`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Check the nodes and show the order, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// The new binary, tarball or release directory, on this machine
    #[arg(value_name = "BINARY_OR_DIRECTORY")]
    binary: PathBuf,
}

/// Upgrades every node that runs another binary.
pub async fn upgrade(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    if !client.is_in_swarm().await? {
        let remedy = if cfg!(feature = "daemon") {
            "use `orca daemon upgrade FILE`"
        } else {
            "copy the new Linux binary to the server, and run `orca daemon upgrade FILE` there"
        };
        return Err(Error::Precondition(format!("this node is not part of a cluster: {remedy}")));
    }

    eprintln!("Checking the nodes");
    let source = Source { given: Some(args.binary), has_daemon: false };
    let steps = plan(&mut client, &source).await.map_err(|error| Error::CheckFailed(error.to_string()))?;
    let managers = Vec::from_iter(steps.iter().filter(|step| step.node.manager.is_some()));
    if managers.len() < 3 && managers.iter().any(|step| step.is_needed()) {
        options::warn("with fewer than three managers, the cluster accepts no changes while a manager restarts");
    }
    if args.dry_run {
        return print_plan(&steps);
    }

    let mut progress = Progress::new();
    let result = run(&client, &steps, |node, phase| show(&mut progress, &node.description.hostname, phase)).await;
    drop(progress);
    result.map_err(|error| Error::Incomplete(error.to_string()))?;
    format::write("All nodes run the new binary.\n")
}

fn print_plan(steps: &[Step]) -> Result<()> {
    let mut table = Table::new(&["NODE", "ROLE", "ARCHITECTURE", "VERSION", "ACTION"]);
    for step in steps {
        let action = if step.is_needed() { "upgrade" } else { "skip" };
        table.row([
            step.node.description.hostname.clone(),
            step.node.spec.role.to_string(),
            step.status.architecture.clone(),
            step.status.release.clone(),
            action.to_owned(),
        ]);
    }
    format::write(&table.render())
}

fn show(progress: &mut Progress, hostname: &str, phase: Phase) {
    let id = format!("Node {hostname}");
    match phase {
        Phase::Uploading(0) => progress.set(&id, "Uploading", StepStatus::Working),
        Phase::Uploading(percentage) => progress.set_transient(&id, &format!("Uploading {percentage}%")),
        Phase::Restarting => progress.set(&id, "Restarting", StepStatus::Working),
        Phase::Upgraded(release) => progress.set(&id, &format!("Upgraded to {release}"), StepStatus::Done),
        Phase::Skipped => progress.set(&id, "Up to date", StepStatus::Done),
        Phase::Failed => progress.set(&id, "Failed", StepStatus::Failed),
    }
}
