//! `orca stack`: deploys Compose files to the cluster.

mod config;
mod deploy;
mod grant;
mod history;
mod images;
mod list;
mod logs;
mod preview;
mod ps;
mod remove;
mod rollback;
mod services;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::commands::service::WaitFlags;
use crate::error::Result;
use list::{ListArgs, list};
use ps::{PsArgs, list_tasks};
use remove::{RemoveArgs, remove};
use services::{ServicesArgs, list_services};

pub use deploy::{build_request, preflight, submit};
pub use images::{ImageOptions, ReleaseName};

/// Subcommands of `orca stack`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print a stack's Compose files merged, with variables filled in
    Config(config::ConfigArgs),
    /// Create or update a stack from Compose files
    #[command(alias = "up")]
    Deploy(Box<deploy::DeployArgs>),
    /// Show or change what the deployers of a stack may use
    Grant(Box<grant::GrantArgs>),
    /// List the releases of a stack, newest first
    History(history::HistoryArgs),
    /// Show the logs of a stack's services
    Logs(logs::LogsArgs),
    /// List stacks
    #[command(alias = "list")]
    Ls(ListArgs),
    /// List a stack's tasks
    Ps(PsArgs),
    /// Remove stacks
    #[command(alias = "down", alias = "remove")]
    Rm(RemoveArgs),
    /// Roll back a stack to an earlier release
    Rollback(rollback::RollbackArgs),
    /// List a stack's services
    Services(ServicesArgs),
}

impl Command {
    /// Returns the wait flags if the subcommand waits for convergence.
    pub fn wait_flags(&self) -> Option<&WaitFlags> {
        match self {
            Self::Deploy(args) => Some(&args.wait),
            Self::Rollback(args) => Some(&args.wait),
            _ => None,
        }
    }
}

/// Runs an `orca stack` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Config(args) => config::config(args),
        Command::Deploy(args) => deploy::deploy(host, *args).await,
        Command::Grant(args) => grant::grant(host, *args).await,
        Command::History(args) => history::history(host, args).await,
        Command::Logs(args) => logs::logs(host, args).await,
        Command::Ls(args) => list(host, args).await,
        Command::Rollback(args) => rollback::rollback(host, args).await,
        Command::Ps(args) => list_tasks(host, args).await,
        Command::Rm(args) => remove(host, args).await,
        Command::Services(args) => list_services(host, args).await,
    }
}
