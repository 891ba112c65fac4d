//! Docker's management commands, which group subcommands by object type. Most of the subcommands are also top-level
//! commands.

use clap::Subcommand;

use crate::client::{self, DaemonTarget};
use crate::error::Result;
use crate::{build, container, image, info, registry, system, volume};

/// Manage containers
#[derive(Debug, Subcommand)]
pub enum ContainerCommand {
    /// Create and run a new container from an image
    #[command(disable_help_flag = true)]
    #[command(override_usage = "orca container run [OPTIONS] IMAGE [COMMAND] [ARG...]")]
    Run(Box<container::run::RunArgs>),
    /// Create a new container without starting it
    #[command(disable_help_flag = true)]
    #[command(override_usage = "orca container create [OPTIONS] IMAGE [COMMAND] [ARG...]")]
    Create(Box<container::create::CreateArgs>),
    /// List containers
    #[command(alias = "ps", alias = "list")]
    Ls(container::ps::PsArgs),
    /// Fetch the logs of a container
    Logs(container::logs::LogsArgs),
    /// Execute a command in a running container
    Exec(container::exec::ExecArgs),
    /// Attach local standard input, output, and error streams to a running container
    Attach(container::attach::AttachArgs),
    /// Remove all stopped containers
    Prune(container::prune::PruneArgs),
    /// Start one or more stopped containers
    Start(container::lifecycle::StartArgs),
    /// Stop one or more running containers
    Stop(container::lifecycle::StopArgs),
    /// Restart one or more containers
    Restart(container::lifecycle::StopArgs),
    /// Kill one or more running containers, or send them a signal
    Kill(container::lifecycle::KillArgs),
    /// Pause all processes within one or more containers
    Pause(container::lifecycle::ContainerNames),
    /// Unpause all processes within one or more containers
    Unpause(container::lifecycle::ContainerNames),
    /// Update the resource limits or restart policy of one or more containers
    Update(container::update::UpdateArgs),
    /// Rename a container
    Rename(container::misc::RenameArgs),
    /// List port mappings or a specific mapping for the container
    Port(container::misc::PortArgs),
    /// Display a live stream of container resource usage statistics
    Stats(container::stats::StatsArgs),
    /// Display the running processes of a container
    Top(container::misc::TopArgs),
    /// Remove one or more containers
    #[command(alias = "remove")]
    Rm(container::remove::RemoveArgs),
    /// Block until one or more containers stop, then print their exit codes
    Wait(container::lifecycle::ContainerNames),
    /// Display detailed information on one or more containers
    Inspect(container::inspect::InspectArgs),
    /// Copy files/folders between a container and the local filesystem
    Cp(container::copy::CopyArgs),
    /// Inspect changes to files or directories on a container's filesystem
    Diff(container::diff::DiffArgs),
    /// Export a container's filesystem as a tar archive
    Export(container::export::ExportArgs),
    /// Create a new image from a container's changes
    Commit(container::commit::CommitArgs),
}

/// Manage images
#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// Build an image from a Dockerfile
    Build(Box<build::BuildArgs>),
    /// Import the contents from a tarball to create a filesystem image
    Import(image::ImportArgs),
    /// Load images from a tar archive or STDIN
    Load(image::LoadArgs),
    /// List images
    #[command(alias = "list")]
    Ls(image::ListArgs),
    /// Display detailed information on one or more images
    Inspect(image::InspectArgs),
    /// Download an image from a registry
    Pull(registry::PullArgs),
    /// Upload an image to a registry
    Push(registry::PushArgs),
    /// Copy an image with all its platforms between registries, nodes, directories and archives
    #[command(after_help = image::COPY_EXAMPLES)]
    Copy(image::CopyArgs),
    /// Save one or more images to a tar archive (streamed to STDOUT by default)
    Save(image::SaveArgs),
    /// Create a tag that refers to an existing image
    Tag(image::TagArgs),
    /// Show the history of an image
    History(image::HistoryArgs),
    /// Remove one or more images
    #[command(alias = "remove")]
    Rm(image::RemoveArgs),
    /// Remove unused images
    Prune(image::PruneArgs),
}

/// Manage volumes
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List volumes
    #[command(alias = "list")]
    Ls(volume::ListArgs),
    /// Create a volume
    Create(volume::CreateArgs),
    /// Display detailed information on one or more volumes
    Inspect(volume::InspectArgs),
    /// Remove one or more volumes
    #[command(alias = "remove")]
    Rm(volume::RemoveArgs),
    /// Remove unused local volumes
    Prune(volume::PruneArgs),
}

/// Manage the node
#[derive(Debug, Subcommand)]
pub enum SystemCommand {
    /// Show the audit log of changes to the cluster
    Audit(system::AuditArgs),
    /// Show disk usage of images, containers and volumes
    Df(info::UsageArgs),
    /// Proxy the stdio stream to the daemon connection (used for ssh:// addresses)
    DialStdio,
    /// Display system-wide information
    Info(info::InfoArgs),
    /// Get real time events from the node
    Events(container::events::EventsArgs),
    /// Remove unused containers, networks and images, and with --volumes also unused volumes
    Prune(system::PruneArgs),
    /// Remove all containers, networks, volumes and images on this node, then stop the daemon
    Reset(system::ResetArgs),
}

/// Runs an `orca container` subcommand.
pub async fn run_container(host: &DaemonTarget, command: ContainerCommand) -> Result<()> {
    match command {
        ContainerCommand::Run(args) => container::run::run(host, *args).await,
        ContainerCommand::Create(args) => container::run::create(host, *args).await,
        ContainerCommand::Ls(args) => container::ps::ps(host, args).await,
        ContainerCommand::Logs(args) => container::logs::logs(host, args).await,
        ContainerCommand::Exec(args) => container::exec::exec(host, args).await,
        ContainerCommand::Attach(args) => container::attach::attach(host, args).await,
        ContainerCommand::Prune(args) => container::prune::prune(host, args).await,
        ContainerCommand::Start(args) => container::lifecycle::start(host, args).await,
        ContainerCommand::Stop(args) => container::lifecycle::stop(host, args).await,
        ContainerCommand::Restart(args) => container::lifecycle::restart(host, args).await,
        ContainerCommand::Kill(args) => container::lifecycle::kill(host, args).await,
        ContainerCommand::Pause(args) => container::misc::pause(host, args).await,
        ContainerCommand::Unpause(args) => container::misc::unpause(host, args).await,
        ContainerCommand::Update(args) => container::update::update(host, args).await,
        ContainerCommand::Rename(args) => container::misc::rename(host, args).await,
        ContainerCommand::Port(args) => container::misc::port(host, args).await,
        ContainerCommand::Stats(args) => container::stats::stats(host, args).await,
        ContainerCommand::Top(args) => container::misc::top(host, args).await,
        ContainerCommand::Rm(args) => container::remove::remove(host, args).await,
        ContainerCommand::Wait(args) => container::lifecycle::wait(host, args).await,
        ContainerCommand::Inspect(args) => container::inspect::inspect(host, args).await,
        ContainerCommand::Cp(args) => container::copy::copy(host, args).await,
        ContainerCommand::Diff(args) => container::diff::diff(host, args).await,
        ContainerCommand::Export(args) => container::export::export(host, args).await,
        ContainerCommand::Commit(args) => container::commit::commit(host, args).await,
    }
}

/// Runs an `orca image` subcommand.
pub async fn run_image(host: &DaemonTarget, command: ImageCommand) -> Result<()> {
    match command {
        ImageCommand::Build(args) => build::build(host, *args).await,
        ImageCommand::Import(args) => image::import(host, args).await,
        ImageCommand::Load(args) => image::load(host, args).await,
        ImageCommand::Ls(args) => image::list(host, args).await,
        ImageCommand::Inspect(args) => image::inspect(host, args).await,
        ImageCommand::Pull(args) => registry::pull(host, args).await,
        ImageCommand::Push(args) => registry::push(host, args).await,
        ImageCommand::Copy(args) => image::copy(host, args).await,
        ImageCommand::Save(args) => image::save(host, args).await,
        ImageCommand::Tag(args) => image::tag(host, args).await,
        ImageCommand::History(args) => image::history(host, args).await,
        ImageCommand::Rm(args) => image::remove(host, args).await,
        ImageCommand::Prune(args) => image::prune(host, args).await,
    }
}

/// Runs an `orca volume` subcommand.
pub async fn run_volume(host: &DaemonTarget, command: VolumeCommand) -> Result<()> {
    match command {
        VolumeCommand::Ls(args) => volume::list(host, args).await,
        VolumeCommand::Create(args) => volume::create(host, args).await,
        VolumeCommand::Inspect(args) => volume::inspect(host, args).await,
        VolumeCommand::Rm(args) => volume::remove(host, args).await,
        VolumeCommand::Prune(args) => volume::prune(host, args).await,
    }
}

/// Runs an `orca system` subcommand.
pub async fn run_system(host: &DaemonTarget, command: SystemCommand) -> Result<()> {
    match command {
        SystemCommand::Audit(args) => system::audit(host, args).await,
        SystemCommand::Df(args) => info::usage(host, args).await,
        SystemCommand::DialStdio => client::dial_stdio(host).await,
        SystemCommand::Info(args) => info::info(host, args).await,
        SystemCommand::Events(args) => container::events::events(host, args).await,
        SystemCommand::Prune(args) => system::prune(host, args).await,
        SystemCommand::Reset(args) => system::reset(host, args).await,
    }
}
