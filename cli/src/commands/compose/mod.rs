//! `orca compose`, and the shortcuts `orca up` and `orca down`.

mod attach;
mod attached;
mod build;
mod commit;
mod config;
mod consent;
mod cp;
mod create;
mod down;
mod events;
mod exec;
mod export;
mod image_report;
mod images;
mod interrupt;
mod kill;
mod logs;
mod ls;
mod menu;
mod pause;
mod port;
mod project;
mod ps;
mod publish;
mod pull;
mod push;
mod restart;
mod rm;
mod run;
mod scale;
mod select;
mod start;
mod stats;
mod stop;
mod target;
mod top;
mod up;
mod version;
mod volumes;
mod wait;
mod watch;

use clap::{Args, Subcommand};

use crate::client::DaemonTarget;
use crate::error::Result;

pub use build::build_stack;
pub use config::canonical_yaml;
pub use consent::{WithYes, assume_yes};
pub use down::DownArgs;
pub use project::ProjectArgs;
pub use up::UpArgs;

/// Arguments of `orca compose`.
#[derive(Debug, Args)]
pub struct ComposeArgs {
    #[command(flatten)]
    pub project: ProjectArgs,
    #[command(subcommand)]
    verb: Command,
}

impl ComposeArgs {
    /// Returns whether the subcommand creates, starts, stops or removes containers.
    pub fn changes_containers(&self) -> bool {
        match &self.verb {
            Command::Up(_)
            | Command::Create(_)
            | Command::Down(_)
            | Command::Stop(_)
            | Command::Start(_)
            | Command::Restart(_)
            | Command::Pause(_)
            | Command::Unpause(_)
            | Command::Kill(_)
            | Command::Run(_)
            | Command::Rm(_)
            | Command::Scale(_)
            | Command::Watch(_) => true,
            Command::Wait(args) => args.down_project,
            _ => false,
        }
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create and start containers
    Up(Box<UpArgs>),
    /// Create containers for services without starting them
    Create(Box<create::CreateArgs>),
    /// Stop the project, and remove its containers and networks
    Down(WithYes<DownArgs>),
    /// List containers
    Ps(ps::PsArgs),
    /// List the images of the project's containers
    Images(images::ImagesArgs),
    /// Build the services' images
    Build(Box<WithYes<build::BuildArgs>>),
    /// Pull service images
    Pull(WithYes<pull::PullArgs>),
    /// Push built service images
    Push(WithYes<push::PushArgs>),
    /// Publish the application's Compose files to a registry, for use with -f oci://REPOSITORY[:TAG]
    Publish(publish::PublishArgs),
    /// Show the logs of services
    Logs(logs::LogsArgs),
    /// Run another command inside a container
    Exec(exec::ExecArgs),
    /// Copy files to or from a service's container
    Cp(cp::CopyArgs),
    /// Write the files of a service's container to a tar archive
    Export(export::ExportArgs),
    /// Save a service's container as an image
    Commit(commit::CommitArgs),
    /// Stop services without removing their containers
    Stop(WithYes<stop::StopArgs>),
    /// Start stopped services
    Start(start::StartArgs),
    /// Restart services
    Restart(restart::RestartArgs),
    /// Pause services
    Pause(select::ServiceNames),
    /// Resume paused services
    Unpause(select::ServiceNames),
    /// Kill the services' containers, or send them another signal
    Kill(kill::KillArgs),
    /// List the processes of the services' containers
    Top(select::ServiceNames),
    /// Watch the CPU, memory and I/O use of containers
    Stats(stats::StatsArgs),
    /// Print the public port for a port binding
    Port(port::PortArgs),
    /// Follow the events of the project's containers
    Events(events::EventsArgs),
    /// Connect the terminal to the main process of a service's container
    Attach(attach::AttachArgs),
    /// Wait for the services' containers to exit
    Wait(wait::WaitArgs),
    /// Run a command in a new container of a service
    Run(Box<WithYes<run::RunArgs>>),
    /// Remove stopped service containers
    Rm(rm::RemoveArgs),
    /// Scale services
    Scale(WithYes<scale::ScaleArgs>),
    /// List volumes
    Volumes(volumes::VolumesArgs),
    /// List Compose projects
    Ls(ls::LsArgs),
    /// Print the Compose files merged, with variables and defaults filled in
    Config(WithYes<config::ConfigArgs>),
    /// Start the application and update its containers when local files change
    Watch(WithYes<watch::WatchArgs>),
    /// Alias for config
    Convert(WithYes<config::ConfigArgs>),
    /// Show version information
    Version(version::VersionArgs),
}

impl Command {
    /// Returns whether the subcommand only reads state: it does not change containers or access their processes or
    /// files.
    fn is_read_only(&self) -> bool {
        match self {
            Self::Ps(_)
            | Self::Images(_)
            | Self::Logs(_)
            | Self::Top(_)
            | Self::Stats(_)
            | Self::Port(_)
            | Self::Events(_)
            | Self::Volumes(_)
            | Self::Config(_)
            | Self::Convert(_) => true,
            Self::Wait(args) => !args.down_project,
            _ => false,
        }
    }
}

/// Runs an `orca compose` subcommand.
pub async fn run(host: &DaemonTarget, args: ComposeArgs) -> Result<()> {
    let mut project = args.project.for_daemon(host);
    let command = args.verb;
    project.read_only = command.is_read_only();
    let host = &project.host(host);

    match command {
        Command::Up(args) => up::up(host, &project, *args).await,
        Command::Create(args) => create::create(host, &project, *args).await,
        Command::Down(args) => down::down(host, &project, args.apply()).await,
        Command::Ps(args) => ps::ps(host, &project, args).await,
        Command::Images(args) => images::images(host, &project, args).await,
        Command::Build(args) => build::build(host, &project, args.apply()).await,
        Command::Pull(args) => pull::pull(host, &project, args.apply()).await,
        Command::Push(args) => push::push(host, &project, args.apply()).await,
        Command::Publish(args) => publish::publish(host, &project, args).await,
        Command::Logs(args) => logs::logs(host, &project, args).await,
        Command::Exec(args) => exec::exec(host, &project, args).await,
        Command::Cp(args) => cp::copy(host, &project, args).await,
        Command::Export(args) => export::export(host, &project, args).await,
        Command::Commit(args) => commit::commit(host, &project, args).await,
        Command::Stop(args) => stop::stop(host, &project, args.apply()).await,
        Command::Start(args) => start::start(host, &project, args).await,
        Command::Restart(args) => restart::restart(host, &project, args).await,
        Command::Pause(args) => pause::pause(host, &project, args).await,
        Command::Unpause(args) => pause::unpause(host, &project, args).await,
        Command::Kill(args) => kill::kill(host, &project, args).await,
        Command::Top(args) => top::top(host, &project, args).await,
        Command::Stats(args) => stats::stats(host, &project, args).await,
        Command::Port(args) => port::port(host, &project, args).await,
        Command::Events(args) => events::events(host, &project, args).await,
        Command::Attach(args) => attach::attach(host, &project, args).await,
        Command::Wait(args) => wait::wait(host, &project, args).await,
        Command::Run(args) => run::run(host, &project, args.apply()).await,
        Command::Rm(args) => rm::remove(host, &project, args).await,
        Command::Scale(args) => scale::scale(host, &project, args.apply()).await,
        Command::Volumes(args) => volumes::volumes(host, &project, args).await,
        Command::Ls(args) => ls::ls(host, args).await,
        Command::Config(args) | Command::Convert(args) => config::config(host, &project, args.apply()).await,
        Command::Watch(args) => watch::watch(host, &project, args.apply()).await,
        Command::Version(args) => version::version(&args),
    }
}

/// Runs `orca up`.
pub async fn up(host: &DaemonTarget, project: &ProjectArgs, args: UpArgs) -> Result<()> {
    up::up(&project.host(host), &project.for_daemon(host), args).await
}

/// Runs `orca down`.
pub async fn down(host: &DaemonTarget, project: &ProjectArgs, args: DownArgs) -> Result<()> {
    down::down(&project.host(host), project, args).await
}
