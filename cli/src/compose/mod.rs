//! `orca compose`, and the shortcuts `orca up` and `orca down`.

mod attached;
mod build;
mod commands;
mod config;
mod consent;
mod converge;
mod create;
mod digests;
mod diverged_volumes;
mod down;
mod dry_run;
mod exec;
mod failure_logs;
mod files;
mod git;
mod images;
mod lifecycle;
mod logs;
mod ls;
mod models;
mod name_conflict;
mod project;
mod provider;
mod ps;
mod publish;
mod pull;
mod push;
mod remote;
mod remove;
mod run;
mod secret_scan;
mod stale_images;
mod state;
mod up;
mod watch;

use clap::{Args, Subcommand};

use crate::client::DaemonTarget;
use crate::error::Result;

pub use config::canonical_yaml;
pub use consent::{WithYes, assume_yes};
pub use create::prepare_request;
pub use down::{DownArgs, anonymous_volumes, remove_anonymous, wait as wait_until_gone, wait_for_containers};
pub use dry_run::DryRunStep;
pub use project::ProjectArgs;
pub use state::{ProjectState, StateWatch};
pub use up::UpArgs;

/// Arguments of `orca compose`.
#[derive(Debug, Args)]
pub struct ComposeArgs {
    #[command(flatten)]
    project: ProjectArgs,
    #[command(subcommand)]
    verb: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create and start containers
    Up(Box<UpArgs>),
    /// Create containers for services without starting them
    Create(Box<create::CreateArgs>),
    /// Stop and remove containers and networks
    Down(WithYes<DownArgs>),
    /// List containers
    Ps(ps::PsArgs),
    /// List images used by the created containers
    Images(images::ImagesArgs),
    /// Build or rebuild services
    Build(Box<WithYes<build::BuildArgs>>),
    /// Pull service images
    Pull(WithYes<pull::PullArgs>),
    /// Push built service images
    Push(WithYes<push::PushArgs>),
    /// Publish the application's Compose files to a registry, for use with -f oci://REPOSITORY[:TAG]
    Publish(publish::PublishArgs),
    /// View output from containers
    Logs(logs::LogsArgs),
    /// Execute a command in a running container
    Exec(exec::ExecArgs),
    /// Copy files/folders between a service container and the local filesystem
    Cp(files::CopyArgs),
    /// Export a service container's filesystem as a tar archive
    Export(files::ExportArgs),
    /// Create a new image from a service container's changes
    Commit(files::CommitArgs),
    /// Stop services without removing their containers
    Stop(WithYes<lifecycle::ServicesArgs>),
    /// Start stopped services
    Start(lifecycle::StartArgs),
    /// Restart services
    Restart(lifecycle::RestartArgs),
    /// Pause services
    Pause(commands::ServiceNames),
    /// Unpause services
    Unpause(commands::ServiceNames),
    /// Force stop service containers, or send them a signal
    Kill(commands::KillArgs),
    /// Display the running processes
    Top(commands::ServiceNames),
    /// Display a live stream of container resource usage statistics
    Stats(commands::StatsArgs),
    /// Print the public port for a port binding
    Port(commands::PortArgs),
    /// Receive real-time events from containers
    Events(commands::EventsArgs),
    /// Attach local standard input, output, and error streams to a service's running container
    Attach(commands::AttachArgs),
    /// Block until service containers stop
    Wait(commands::WaitArgs),
    /// Run a one-off command on a service
    Run(Box<WithYes<run::RunArgs>>),
    /// Remove stopped service containers
    Rm(remove::RemoveArgs),
    /// Scale services
    Scale(WithYes<up::ScaleArgs>),
    /// List volumes
    Volumes(commands::VolumesArgs),
    /// List Compose projects
    Ls(ls::LsArgs),
    /// Parse, resolve and render the Compose file in canonical format
    Config(WithYes<config::ConfigArgs>),
    /// Start the application and update its containers when local files change
    Watch(WithYes<watch::WatchArgs>),
    /// Alias for config
    Convert(WithYes<config::ConfigArgs>),
    /// Show version information
    Version(VersionArgs),
}

/// Arguments of `orca compose version`.
#[derive(Debug, Args)]
struct VersionArgs {
    /// Show only the version number
    #[arg(long)]
    short: bool,
    /// Format the output: pretty or json
    #[arg(short, long, default_value = "pretty", value_parser = ["pretty", "json"])]
    format: String,
}

/// Runs an `orca compose` subcommand.
pub async fn run(host: &DaemonTarget, args: ComposeArgs) -> Result<()> {
    let ComposeArgs { project, verb: command } = args;
    project.configure_output()?;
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
        Command::Cp(args) => files::copy(host, &project, args).await,
        Command::Export(args) => files::export(host, &project, args).await,
        Command::Commit(args) => files::commit(host, &project, args).await,
        Command::Stop(args) => lifecycle::stop(host, &project, args.apply()).await,
        Command::Start(args) => lifecycle::start(host, &project, args).await,
        Command::Restart(args) => lifecycle::restart(host, &project, args).await,
        Command::Pause(args) => commands::pause(host, &project, args).await,
        Command::Unpause(args) => commands::unpause(host, &project, args).await,
        Command::Kill(args) => commands::kill(host, &project, args).await,
        Command::Top(args) => commands::top(host, &project, args).await,
        Command::Stats(args) => commands::stats(host, &project, args).await,
        Command::Port(args) => commands::port(host, &project, args).await,
        Command::Events(args) => commands::events(host, &project, args).await,
        Command::Attach(args) => commands::attach(host, &project, args).await,
        Command::Wait(args) => commands::wait(host, &project, args).await,
        Command::Run(args) => run::run(host, &project, args.apply()).await,
        Command::Rm(args) => remove::remove(host, &project, args).await,
        Command::Scale(args) => up::scale_services(host, &project, args.apply()).await,
        Command::Volumes(args) => commands::volumes(host, &project, args).await,
        Command::Ls(args) => ls::ls(host, args).await,
        Command::Config(args) | Command::Convert(args) => config::config(host, &project, args.apply()).await,
        Command::Watch(args) => watch::watch(host, &project, args.apply()).await,
        Command::Version(args) => version(&args),
    }
}

/// Runs `orca up`.
pub async fn up(host: &DaemonTarget, project: &ProjectArgs, args: UpArgs) -> Result<()> {
    project.configure_output()?;
    up::up(&project.host(host), project, args).await
}

/// Runs `orca down`.
pub async fn down(host: &DaemonTarget, project: &ProjectArgs, args: DownArgs) -> Result<()> {
    project.configure_output()?;
    down::down(&project.host(host), project, args).await
}

fn version(args: &VersionArgs) -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    crate::output::format::write(&match (args.short, args.format.as_str()) {
        (true, _) => format!("{version}\n"),
        (false, "json") => format!("{}\n", serde_json::json!({ "version": format!("v{version}") })),
        (false, _) => format!("Orca Compose version v{version}\n"),
    })
}
