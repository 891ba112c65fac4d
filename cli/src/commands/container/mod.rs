//! `orca container`. Most of its subcommands are also top-level commands, such as `orca run`.

pub mod attach;
pub mod batch;
mod cidfile;
pub mod commit;
pub mod copy;
pub mod create;
pub mod diff;
pub mod exec;
pub mod export;
pub mod inspect;
pub mod kill;
mod limits;
pub mod logs;
pub mod pause;
pub mod port;
pub mod prune;
pub mod ps;
mod reconnect;
pub mod remove;
pub mod rename;
pub mod request;
pub mod run;
mod security_flags;
pub mod start;
pub mod stats;
pub mod stop;
pub mod top;
pub mod update;
pub mod wait;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::error::Result;

/// Manage containers
#[derive(Debug, Subcommand)]
pub enum ContainerCommand {
    /// Run a command in a new container
    #[command(disable_help_flag = true)]
    #[command(override_usage = "orca container run [OPTIONS] IMAGE [COMMAND] [ARG...]")]
    Run(Box<run::RunArgs>),
    /// Create a new container without starting it
    #[command(disable_help_flag = true)]
    #[command(override_usage = "orca container create [OPTIONS] IMAGE [COMMAND] [ARG...]")]
    Create(Box<request::CreateArgs>),
    /// List containers
    #[command(alias = "ps", alias = "list")]
    Ls(ps::PsArgs),
    /// Show the logs of a container or service
    Logs(logs::LogsArgs),
    /// Run another command inside a container
    Exec(exec::ExecArgs),
    /// Connect the terminal to a container's main process
    Attach(attach::AttachArgs),
    /// Remove all stopped containers
    Prune(prune::PruneArgs),
    /// Start containers
    Start(start::StartArgs),
    /// Stop containers
    Stop(stop::StopArgs),
    /// Stop containers and start them again
    Restart(stop::StopArgs),
    /// Kill containers, or send them another signal
    Kill(kill::KillArgs),
    /// Freeze the processes of containers
    Pause(batch::ContainerNames),
    /// Resume paused containers
    Unpause(batch::ContainerNames),
    /// Change the resource limits or restart policy of containers
    Update(update::UpdateArgs),
    /// Rename a container
    Rename(rename::RenameArgs),
    /// List a container's published ports
    Port(port::PortArgs),
    /// Watch the CPU, memory and I/O use of containers
    Stats(stats::StatsArgs),
    /// List a container's processes
    Top(top::TopArgs),
    /// Remove containers
    #[command(alias = "remove")]
    Rm(remove::RemoveArgs),
    /// Wait for containers to exit, and print each exit code
    Wait(batch::ContainerNames),
    /// Show the details of containers
    Inspect(inspect::InspectArgs),
    /// Copy files to or from a container
    Cp(copy::CopyArgs),
    /// List the files that a container has added, changed or deleted
    Diff(diff::DiffArgs),
    /// Write a container's files to a tar archive
    Export(export::ExportArgs),
    /// Save a container as an image
    Commit(commit::CommitArgs),
}

/// Runs an `orca container` subcommand.
pub async fn run_container(host: &DaemonTarget, command: ContainerCommand) -> Result<()> {
    match command {
        ContainerCommand::Run(args) => run::run(host, *args).await,
        ContainerCommand::Create(args) => create::create(host, *args).await,
        ContainerCommand::Ls(args) => ps::ps(host, args).await,
        ContainerCommand::Logs(args) => logs::logs(host, args).await,
        ContainerCommand::Exec(args) => exec::exec(host, args).await,
        ContainerCommand::Attach(args) => attach::attach(host, args).await,
        ContainerCommand::Prune(args) => prune::prune(host, args).await,
        ContainerCommand::Start(args) => start::start(host, args).await,
        ContainerCommand::Stop(args) => stop::stop(host, args).await,
        ContainerCommand::Restart(args) => stop::restart(host, args).await,
        ContainerCommand::Kill(args) => kill::kill(host, args).await,
        ContainerCommand::Pause(args) => pause::pause(host, args).await,
        ContainerCommand::Unpause(args) => pause::unpause(host, args).await,
        ContainerCommand::Update(args) => update::update(host, args).await,
        ContainerCommand::Rename(args) => rename::rename(host, args).await,
        ContainerCommand::Port(args) => port::port(host, args).await,
        ContainerCommand::Stats(args) => stats::stats(host, args).await,
        ContainerCommand::Top(args) => top::top(host, args).await,
        ContainerCommand::Rm(args) => remove::remove(host, args).await,
        ContainerCommand::Wait(args) => wait::wait(host, args).await,
        ContainerCommand::Inspect(args) => inspect::inspect(host, args).await,
        ContainerCommand::Cp(args) => copy::copy(host, args).await,
        ContainerCommand::Diff(args) => diff::diff(host, args).await,
        ContainerCommand::Export(args) => export::export(host, args).await,
        ContainerCommand::Commit(args) => commit::commit(host, args).await,
    }
}
