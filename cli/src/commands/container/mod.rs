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
pub mod restart;
pub mod run;
mod security_flags;
pub mod start;
pub mod stats;
pub mod stop;
pub mod top;
pub mod unpause;
pub mod update;
pub mod wait;

use clap::Subcommand;

use crate::client::DaemonTarget;
use crate::error::Result;

/// Manage containers
#[derive(Debug, Subcommand)]
pub enum ContainerCommand {
    /// Create and run a new container from an image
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
    /// Fetch the logs of a container or service
    Logs(logs::LogsArgs),
    /// Execute a command in a running container
    Exec(exec::ExecArgs),
    /// Attach local standard input, output, and error streams to a running container
    Attach(attach::AttachArgs),
    /// Remove all stopped containers
    Prune(prune::PruneArgs),
    /// Start one or more stopped containers
    Start(start::StartArgs),
    /// Stop one or more running containers
    Stop(stop::StopArgs),
    /// Restart one or more containers
    Restart(stop::StopArgs),
    /// Kill one or more running containers, or send them a signal
    Kill(kill::KillArgs),
    /// Pause all processes within one or more containers
    Pause(batch::ContainerNames),
    /// Unpause all processes within one or more containers
    Unpause(batch::ContainerNames),
    /// Update the resource limits or restart policy of one or more containers
    Update(update::UpdateArgs),
    /// Rename a container
    Rename(rename::RenameArgs),
    /// List port mappings or a specific mapping for the container
    Port(port::PortArgs),
    /// Display a live stream of container resource usage statistics
    Stats(stats::StatsArgs),
    /// Display the running processes of a container
    Top(top::TopArgs),
    /// Remove one or more containers
    #[command(alias = "remove")]
    Rm(remove::RemoveArgs),
    /// Block until one or more containers stop, then print their exit codes
    Wait(batch::ContainerNames),
    /// Display detailed information on one or more containers
    Inspect(inspect::InspectArgs),
    /// Copy files/folders between a container and the local filesystem
    Cp(copy::CopyArgs),
    /// Inspect changes to files or directories on a container's filesystem
    Diff(diff::DiffArgs),
    /// Export a container's filesystem as a tar archive
    Export(export::ExportArgs),
    /// Create a new image from a container's changes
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
        ContainerCommand::Restart(args) => restart::restart(host, args).await,
        ContainerCommand::Kill(args) => kill::kill(host, args).await,
        ContainerCommand::Pause(args) => pause::pause(host, args).await,
        ContainerCommand::Unpause(args) => unpause::unpause(host, args).await,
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
