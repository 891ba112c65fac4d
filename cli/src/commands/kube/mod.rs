//! `orca kube`: runs Kubernetes manifests as stacks.

mod convert;
mod deploy;
mod manifests;

use crate::client::DaemonTarget;
use crate::error::Result;

pub use convert::convert;

/// Subcommands of `orca kube`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Print Kubernetes manifests as a Compose file for a stack
    Convert(convert::ConvertArgs),
    /// Deploy Kubernetes manifests as a stack
    Deploy(Box<deploy::DeployArgs>),
    /// Show the changes that Kubernetes manifests would make; exit with code 2 if there are any
    Plan(Box<deploy::PlanArgs>),
}

/// Runs an `orca kube` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Convert(args) => convert(&args),
        Command::Deploy(args) => deploy::deploy(host, *args).await,
        Command::Plan(args) => deploy::plan(host, *args).await,
    }
}
