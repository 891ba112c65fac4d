//! `orca service`: manages individual services across the cluster.

mod args;
mod container_flags;
mod create;
pub mod inspect;
mod list;
mod logs;
mod members;
mod one_off;
mod pretty;
mod progress;
mod ps;
mod rebalance;
mod remove;
mod rollback;
mod run_job;
mod scale;
mod schedule_flags;
mod spec;
mod update;
mod update_spec;
mod volume_flags;
mod wait;
mod wait_command;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::error::{Result, combine_errors};

pub use list::{ListFlags, print_services};
pub use progress::{Operation, StackChange, has_stack_display, print_plan, wait_for_stack};
pub use wait::{WaitFlags, change_failed, has_failed};

/// Subcommands of `orca service`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a service
    Create(Box<args::CreateArgs>),
    /// Show the details of services
    Inspect(inspect::Args),
    /// Print the logs of a service or of one task
    Logs(logs::Args),
    /// List services
    #[command(alias = "list")]
    Ls(list::Args),
    /// Promote the canary of a service, and update all replicas to its version
    Promote(rollback::PromoteArgs),
    /// List the tasks of services
    Ps(ps::Args),
    /// Move tasks to less loaded nodes
    Rebalance(rebalance::Args),
    /// Remove services
    #[command(alias = "remove")]
    Rm(remove::RemoveArgs),
    /// Return a service to its previous configuration
    Rollback(rollback::RollbackArgs),
    /// Run a one-off command with the settings of a service, or run a job now
    Run(Box<run_job::Args>),
    /// Set the number of replicas of services
    Scale(scale::ScaleArgs),
    /// Update a service
    Update(Box<update_spec::UpdateArgs>),
    /// Wait for the latest update of services, and exit with its result
    Wait(wait_command::Args),
}

impl Command {
    /// Returns the wait flags if the subcommand waits for services to converge, and `None` otherwise. These subcommands
    /// report the outcome of the wait through their exit code.
    pub fn wait_flags(&self) -> Option<&WaitFlags> {
        match self {
            Self::Create(args) => Some(&args.common.wait),
            Self::Update(args) => Some(&args.common.wait),
            Self::Scale(args) => Some(&args.wait),
            Self::Rollback(args) => Some(&args.wait),
            Self::Promote(args) => Some(&args.wait),
            Self::Wait(args) => Some(&args.wait),
            Self::Rebalance(args) => Some(&args.wait),
            _ => None,
        }
    }
}

/// Runs an `orca service` subcommand.
pub async fn run(host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Create(args) => create::create(host, *args).await,
        Command::Inspect(args) => inspect::inspect(host, args).await,
        Command::Logs(args) => logs::logs(host, args).await,
        Command::Ls(args) => list::list(host, args).await,
        Command::Promote(args) => rollback::promote(host, args).await,
        Command::Ps(args) => ps::list(host, args).await,
        Command::Rebalance(args) => rebalance::rebalance(host, args).await,
        Command::Rm(args) => remove::remove(host, args).await,
        Command::Rollback(args) => rollback::rollback(host, args).await,
        Command::Run(args) => run_job::run(host, *args).await,
        Command::Scale(args) => scale::scale(host, args).await,
        Command::Update(args) => update::update(host, *args).await,
        Command::Wait(args) => wait_command::wait(host, args).await,
    }
}
