//! `orca compose`, and the shortcuts `orca up` and `orca down`.

mod build;
mod changed_volumes;
mod config;
mod consent;
mod converge;
mod digests;
mod down;
mod dry_run;
mod exec;
mod files;
mod foreground;
mod git;
mod images;
mod lifecycle;
mod logs;
mod ls;
mod making;
mod models;
mod namesake;
mod oneoff;
mod outdated;
mod programs;
mod project;
mod ps;
mod publish;
mod pull;
mod push;
mod remote;
mod remove;
mod sensitive;
mod up;
mod verbs;
mod view;
mod watch;
mod words;

use clap::{Args, Subcommand};

use crate::client::Host;
use crate::error::Result;

pub use config::canonical;
pub use consent::{WithYes, assume_yes};
pub use down::{DownArgs, anonymous_volumes, remove_anonymous, wait as wait_until_gone, wait_for_containers};
pub use dry_run::Step;
pub use making::draft;
pub use project::ProjectArgs;
pub use up::UpArgs;
pub use view::{View, Watch};

/// Arguments of `orca compose`.
#[derive(Debug, Args)]
pub struct ComposeArgs {
    #[command(flatten)]
    project: ProjectArgs,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create and start containers
    Up(Box<UpArgs>),
    /// Create containers for services without starting them
    Create(Box<making::CreateArgs>),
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
    Pause(verbs::Services),
    /// Unpause services
    Unpause(verbs::Services),
    /// Force stop service containers, or send them a signal
    Kill(verbs::KillArgs),
    /// Display the running processes
    Top(verbs::Services),
    /// Display a live stream of container resource usage statistics
    Stats(verbs::StatsArgs),
    /// Print the public port for a port binding
    Port(verbs::PortArgs),
    /// Receive real-time events from containers
    Events(verbs::EventsArgs),
    /// Attach local standard input, output, and error streams to a service's running container
    Attach(verbs::AttachArgs),
    /// Block until service containers stop
    Wait(verbs::WaitArgs),
    /// Run a one-off command on a service
    Run(Box<WithYes<oneoff::RunArgs>>),
    /// Remove stopped service containers
    Rm(remove::RemoveArgs),
    /// Scale services
    Scale(WithYes<up::ScaleArgs>),
    /// List volumes
    Volumes(verbs::VolumesArgs),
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
pub async fn run(host: &Host, args: ComposeArgs) -> Result<()> {
    let ComposeArgs { project, verb } = args;
    project.choose_manner()?;
    let host = &project.host(host);
    match verb {
        Verb::Up(args) => up::up(host, &project, *args).await,
        Verb::Create(args) => making::create(host, &project, *args).await,
        Verb::Down(args) => down::down(host, &project, args.apply()).await,
        Verb::Ps(args) => ps::ps(host, &project, args).await,
        Verb::Images(args) => images::images(host, &project, args).await,
        Verb::Build(args) => build::build(host, &project, args.apply()).await,
        Verb::Pull(args) => pull::pull(host, &project, args.apply()).await,
        Verb::Push(args) => push::push(host, &project, args.apply()).await,
        Verb::Publish(args) => publish::publish(host, &project, args).await,
        Verb::Logs(args) => logs::logs(host, &project, args).await,
        Verb::Exec(args) => exec::exec(host, &project, args).await,
        Verb::Cp(args) => files::copy(host, &project, args).await,
        Verb::Export(args) => files::export(host, &project, args).await,
        Verb::Commit(args) => files::commit(host, &project, args).await,
        Verb::Stop(args) => lifecycle::stop(host, &project, args.apply()).await,
        Verb::Start(args) => lifecycle::start(host, &project, args).await,
        Verb::Restart(args) => lifecycle::restart(host, &project, args).await,
        Verb::Pause(args) => verbs::pause(host, &project, args).await,
        Verb::Unpause(args) => verbs::unpause(host, &project, args).await,
        Verb::Kill(args) => verbs::kill(host, &project, args).await,
        Verb::Top(args) => verbs::top(host, &project, args).await,
        Verb::Stats(args) => verbs::stats(host, &project, args).await,
        Verb::Port(args) => verbs::port(host, &project, args).await,
        Verb::Events(args) => verbs::events(host, &project, args).await,
        Verb::Attach(args) => verbs::attach(host, &project, args).await,
        Verb::Wait(args) => verbs::wait(host, &project, args).await,
        Verb::Run(args) => oneoff::run(host, &project, args.apply()).await,
        Verb::Rm(args) => remove::remove(host, &project, args).await,
        Verb::Scale(args) => up::scale_services(host, &project, args.apply()).await,
        Verb::Volumes(args) => verbs::volumes(host, &project, args).await,
        Verb::Ls(args) => ls::ls(host, args).await,
        Verb::Config(args) | Verb::Convert(args) => config::config(host, &project, args.apply()).await,
        Verb::Watch(args) => watch::watch(host, &project, args.apply()).await,
        Verb::Version(args) => version(&args),
    }
}

/// Runs `orca up`.
pub async fn up(host: &Host, project: &ProjectArgs, args: UpArgs) -> Result<()> {
    project.choose_manner()?;
    up::up(&project.host(host), project, args).await
}

/// Runs `orca down`.
pub async fn down(host: &Host, project: &ProjectArgs, args: DownArgs) -> Result<()> {
    project.choose_manner()?;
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
