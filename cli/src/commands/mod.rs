//! Defines the top-level commands and dispatches them.

mod alert;
mod backup;
mod build;
mod buildx;
mod cluster_volumes;
pub mod completion;
mod compose;
mod container;
mod context;
#[cfg(feature = "daemon")]
pub mod daemon;
mod dashboard;
mod firewall;
mod help;
mod image;
mod inspect;
mod kube;
mod logs;
mod manifest;
#[cfg(feature = "daemon")]
mod migrate;
mod network;
mod node;
mod plan;
mod port_forward;
mod registry;
mod remote_notice;
mod route;
mod secret;
mod service;
mod stack;
mod swarm;
mod system;
mod user;
mod volume;
mod why;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::client::DaemonTarget;
use crate::context::ConnectionOptions;
use crate::error::{Error, Result};
use crate::logging::LogArgs;
use crate::{compat, docker_config};
use container::ContainerCommand;
use image::ImageCommand;
use remote_notice::RemoteNotice;
use system::SystemCommand;
use volume::VolumeCommand;

const RUN_USAGE: &str = "orca run [OPTIONS] IMAGE [COMMAND] [ARG...]";

/// A Docker-compatible container orchestrator in one binary, from a laptop to a cluster.
#[derive(Debug, Parser)]
#[command(
    name = "orca",
    version,
    disable_help_subcommand = true,
    disable_version_flag = true,
    subcommand_required = true,
    arg_required_else_help = true
)]
struct GlobalArgs {
    /// Daemon to connect to: unix://PATH, ssh://[USER@]HOST[:PORT] or tcp://HOST[:PORT] (default: ORCA_HOST or
    /// DOCKER_HOST)
    #[arg(short = 'H', long, value_name = "ADDRESS")]
    host: Option<String>,
    /// Context that selects the daemon (default: ORCA_CONTEXT, DOCKER_CONTEXT or the context set with `orca context
    /// use`)
    #[arg(short, long, value_name = "NAME")]
    context: Option<String>,
    /// Location of contexts, credentials and Docker's config.json (default: ORCA_CONFIG or ~/.orca for contexts,
    /// DOCKER_CONFIG or ~/.docker for the rest)
    #[arg(long, value_name = "DIR")]
    config: Option<std::path::PathBuf>,
    #[command(flatten)]
    log: LogArgs,
    #[command(flatten)]
    tls: crate::context::TlsOptions,
    /// Print the version
    #[arg(short, long, action = clap::ArgAction::Version)]
    version: Option<bool>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create and start a Compose application
    Up(Box<Up>),
    /// Stop and remove a Compose application
    Down(Down),
    /// Manage Compose applications
    Compose(Box<compose::ComposeArgs>),
    /// Run a command in a new container
    #[command(disable_help_flag = true)]
    #[command(override_usage = RUN_USAGE)]
    Run(Box<container::run::RunArgs>),
    /// Create a container without starting it
    #[command(disable_help_flag = true)]
    #[command(override_usage = "orca create [OPTIONS] IMAGE [COMMAND] [ARG...]")]
    Create(Box<container::request::CreateArgs>),
    /// List containers
    Ps(container::ps::PsArgs),
    /// Show the logs of a container or service
    Logs(container::logs::LogsArgs),
    /// Run another command inside a container
    Exec(container::exec::ExecArgs),
    /// Connect the terminal to a container's main process
    Attach(container::attach::AttachArgs),
    /// Start containers
    Start(container::start::StartArgs),
    /// Stop containers
    Stop(container::stop::StopArgs),
    /// Stop containers and start them again
    Restart(container::stop::StopArgs),
    /// Kill containers, or send them another signal
    Kill(container::kill::KillArgs),
    /// Freeze the processes of containers
    Pause(container::batch::ContainerNames),
    /// Resume paused containers
    Unpause(container::batch::ContainerNames),
    /// Change the resource limits or restart policy of containers
    Update(container::update::UpdateArgs),
    /// Rename a container
    Rename(container::rename::RenameArgs),
    /// List a container's published ports
    Port(container::port::PortArgs),
    /// Forward local ports to a service, task or container on any node
    PortForward(port_forward::Args),
    /// Watch the CPU, memory and I/O use of containers
    Stats(container::stats::StatsArgs),
    /// List a container's processes
    Top(container::top::TopArgs),
    /// Remove containers
    Rm(container::remove::RemoveArgs),
    /// Wait for containers to exit, and print each exit code
    Wait(container::batch::ContainerNames),
    /// Show the details of any object
    Inspect(inspect::InspectArgs),
    /// Copy files to or from a container
    Cp(container::copy::CopyArgs),
    /// List the files that a container has added, changed or deleted
    Diff(container::diff::DiffArgs),
    /// Write a container's files to a tar archive
    Export(container::export::ExportArgs),
    /// Save a container as an image
    Commit(container::commit::CommitArgs),
    /// Manage containers
    #[command(subcommand)]
    Container(ContainerCommand),
    /// Build a Dockerfile into an image
    Build(Box<build::BuildArgs>),
    /// Manage builds
    #[command(subcommand)]
    Builder(build::BuilderCommand),
    /// Build images and manage the build cache
    #[command(subcommand)]
    Buildx(buildx::BuildxCommand),
    /// List images
    Images(image::ListArgs),
    /// Create an image from a tar archive of files
    Import(image::ImportArgs),
    /// Load images from a tar archive or standard input
    Load(image::LoadArgs),
    /// Pull an image from a registry
    Pull(image::PullArgs),
    /// Push an image to a registry
    Push(image::PushArgs),
    /// Search a registry for images
    Search(registry::SearchArgs),
    /// Save credentials for a registry
    Login(registry::LoginArgs),
    /// Remove the saved credentials for a registry
    Logout(registry::LogoutArgs),
    /// Write images to a tar archive
    Save(image::SaveArgs),
    /// Create a tag that refers to an existing image
    Tag(image::TagArgs),
    /// List the steps that built an image
    History(image::HistoryArgs),
    /// Remove images
    Rmi(image::RemoveArgs),
    /// Manage images
    #[command(subcommand)]
    Image(ImageCommand),
    /// Inspect manifests and assemble multi-platform images
    #[command(subcommand)]
    Manifest(manifest::ManifestCommand),
    /// Run a self-hosted image registry
    #[command(subcommand)]
    #[cfg(feature = "daemon")]
    Registry(registry::RegistryCommand),
    /// Manage volumes
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Manage backups of volumes
    #[command(subcommand)]
    Backup(backup::Command),
    /// Follow the node's events
    Events(system::events::EventsArgs),
    /// Manage networks
    #[command(subcommand, alias = "net")]
    Network(network::Command),
    /// Manage access to published ports
    #[command(subcommand)]
    Firewall(firewall::FirewallCommand),
    /// Manage HTTP routes and their certificates
    #[command(subcommand)]
    Route(route::RouteCommand),
    /// Manage users and their certificates
    #[command(subcommand)]
    User(user::UserCommand),
    /// Manage alerts, their targets and silences
    #[command(subcommand)]
    Alert(alert::AlertCommand),
    /// Manage cluster nodes
    #[command(subcommand)]
    Node(node::Command),
    /// Manage cluster secrets
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Manage cluster configs
    #[command(subcommand)]
    Config(secret::ConfigCommand),
    /// Show the changes that a Compose file would make; exit with code 2 if there are any
    Plan(Box<plan::PlanArgs>),
    /// Apply a saved plan, unless the changes it would make are now different
    Apply(plan::ApplyArgs),
    /// Explain the current state of a stack, service, task, node, container or volume
    Why(why::Args),
    /// View and operate this node or its cluster in the browser
    Dashboard(dashboard::DashboardArgs),
    /// Manage cluster services
    #[command(subcommand)]
    Service(service::Command),
    /// Manage stacks (Compose files deployed to the cluster)
    #[command(subcommand)]
    Stack(stack::Command),
    /// Run Kubernetes manifests and Helm charts as stacks
    #[command(subcommand)]
    Kube(kube::Command),
    /// Manage the cluster
    #[command(subcommand)]
    Swarm(swarm::Command),
    /// Manage this node
    #[command(subcommand)]
    System(SystemCommand),
    /// Move this host from Docker to Orca
    #[cfg(feature = "daemon")]
    #[command(subcommand)]
    Migrate(migrate::Command),
    /// Run OCI bundles with runc's command line
    #[cfg(feature = "daemon")]
    Runtime {
        /// A command with its options, as listed by `orca runtime --help`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
    /// Run the daemon, or install it as a service
    #[cfg(feature = "daemon")]
    Daemon(Box<daemon::DaemonArgs>),
    /// Manage contexts (named daemon connections)
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Show a summary of the daemon and its host
    Info(system::InfoArgs),
    /// Show the client and daemon versions
    Version(system::VersionArgs),
    /// Generate a shell completion script
    Completion(completion::CompletionArgs),
    /// Generate man pages in a directory
    #[command(hide = true)]
    Man {
        /// Output directory
        directory: std::path::PathBuf,
    },
}

/// Arguments of `orca up`.
#[derive(Debug, Args)]
struct Up {
    #[command(flatten)]
    project: compose::ProjectArgs,
    #[command(flatten)]
    up: compose::UpArgs,
}

/// Arguments of `orca down`.
#[derive(Debug, Args)]
struct Down {
    #[command(flatten)]
    project: compose::ProjectArgs,
    #[command(flatten)]
    down: compose::WithYes<compose::DownArgs>,
}

/// Returns the whole command tree for parsing, including the Docker compatibility flags.
pub fn command() -> clap::Command {
    with_compatibility(help_command())
}

/// Returns the command tree without the Docker compatibility additions, for help and documentation.
pub fn help_command() -> clap::Command {
    help::with_groups(Command::augment_subcommands(GlobalArgs::command()))
}

fn with_compatibility(root: clap::Command) -> clap::Command {
    compat::with_noop_flags(compat::with_docker_flag_syntax(root))
}

/// Adds the arguments or subcommands of one variant of [`Command`].
type Augment = fn(clap::Command) -> clap::Command;

/// The commands that are parsed without building the whole tree, which takes longer than the rest of `orca ps`.
/// clap's `defer` does not work here, because deferred flags cannot be given Docker's syntax.
const FREQUENT_COMMANDS: &[(&str, Augment)] = &[
    ("up", Up::augment_args),
    ("down", Down::augment_args),
    ("compose", compose::ComposeArgs::augment_args),
    ("run", |run| container::run::RunArgs::augment_args(run).disable_help_flag(true).override_usage(RUN_USAGE)),
    ("ps", container::ps::PsArgs::augment_args),
    ("logs", container::logs::LogsArgs::augment_args),
    ("exec", container::exec::ExecArgs::augment_args),
    ("start", container::start::StartArgs::augment_args),
    ("stop", container::stop::StopArgs::augment_args),
    ("rm", container::remove::RemoveArgs::augment_args),
    ("inspect", inspect::InspectArgs::augment_args),
    ("build", build::BuildArgs::augment_args),
    ("images", image::ListArgs::augment_args),
    ("restart", container::stop::StopArgs::augment_args),
    ("stats", container::stats::StatsArgs::augment_args),
    ("cp", container::copy::CopyArgs::augment_args),
    ("export", container::export::ExportArgs::augment_args),
    ("commit", container::commit::CommitArgs::augment_args),
    ("load", image::LoadArgs::augment_args),
    ("save", image::SaveArgs::augment_args),
    ("pull", image::PullArgs::augment_args),
    ("push", image::PushArgs::augment_args),
    ("tag", image::TagArgs::augment_args),
    ("rmi", image::RemoveArgs::augment_args),
    ("events", system::events::EventsArgs::augment_args),
    ("container", group::<ContainerCommand>),
    ("image", group::<ImageCommand>),
    ("volume", group::<VolumeCommand>),
    ("network", |network| group::<network::Command>(network).alias("net")),
    ("backup", group::<backup::Command>),
    ("node", group::<node::Command>),
    ("service", group::<service::Command>),
    ("stack", group::<stack::Command>),
    ("system", group::<SystemCommand>),
];

fn group<T: Subcommand>(command: clap::Command) -> clap::Command {
    T::augment_subcommands(command).subcommand_required(true).arg_required_else_help(true)
}

/// Returns as much of [`command`] as is needed to parse `args`.
fn command_for(args: &[OsString]) -> clap::Command {
    let root = GlobalArgs::command();
    let word = compat::word_after_flags(&root, args);
    match FREQUENT_COMMANDS.iter().copied().find(|(name, _)| word.as_deref() == Some(*name)) {
        Some((name, augment)) => with_compatibility(root.subcommand(augment(clap::Command::new(name)))),
        None => command(),
    }
}

/// Parses the command line. On failure, prints the error and returns the exit code.
fn parse_args() -> Result<(GlobalArgs, Command, RemoteNotice), u8> {
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    let mut matches = compat::parse_args(command_for(&args), &args).map_err(|usage_error| {
        usage_error.print(help_command());
        usage_error.code
    })?;
    #[cfg(feature = "daemon")]
    if let Some(what) = daemon::unused_startup_flag(&matches) {
        let instead = "an upgraded daemon keeps its current flags; to select the daemon, put -H before `daemon`".into();
        crate::output::options::print_error(
            &Error::Unsupported { what: format!("{what} with `daemon upgrade`"), instead },
            compat::BAD_FLAG,
        );
        return Err(compat::BAD_FLAG);
    }

    for warning in compat::ignored_flag_warnings(&matches) {
        crate::output::options::warn(&warning);
    }

    #[cfg(feature = "daemon")]
    let daemon_flags = daemon::given_flags(&matches);
    let notice = RemoteNotice::of(&matches);
    let global = GlobalArgs::from_arg_matches_mut(&mut matches);
    match global.and_then(|global| Ok((global, Command::from_arg_matches_mut(&mut matches)?))) {
        #[cfg(feature = "daemon")]
        Ok((global, Command::Daemon(mut args))) => {
            args.set_given(daemon_flags);
            Ok((global, Command::Daemon(args), notice))
        }
        Ok((global, command)) => Ok((global, command, notice)),
        Err(error) => {
            let _ = error.print();
            Err(compat::BAD_FLAG)
        }
    }
}

/// Parses the command line, runs the command and reports any error.
pub fn main() -> ExitCode {
    let (global, command, notice) = match parse_args() {
        Ok(parsed) => parsed,
        Err(code) => return ExitCode::from(code),
    };
    let GlobalArgs { host, context, config, log, tls, version: _ } = global;
    if let Some(directory) = &config {
        docker_config::set_directory(directory.clone());
    }

    let choice = ConnectionOptions { host, context, config, tls, ..ConnectionOptions::default() }.with_environment();
    crate::context::advice::remember(&choice);
    // These commands do not connect to a daemon.
    let command = match command {
        #[cfg(feature = "daemon")]
        Command::Daemon(args) if !args.is_client_command() => {
            return report_and_exit_code(run_daemon(*args, &choice, &log), 1);
        }
        Command::Completion(args) => return report_and_exit_code(completion::completion(&args), 1),
        Command::Man { directory } => return report_and_exit_code(completion::write_man_pages(&directory), 1),
        #[cfg(feature = "daemon")]
        Command::Runtime { args } if choice.host.is_none() && choice.context.is_none() => {
            return runtime_cli::main(args.into_iter());
        }
        command => command,
    };

    log.init();
    let wait_flags = match &command {
        Command::Service(subcommand) => subcommand.wait_flags(),
        Command::Stack(subcommand) => subcommand.wait_flags(),
        Command::Kube(kube::Command::Deploy(args)) => Some(&args.wait),
        Command::Apply(args) => Some(&args.wait),
        _ => None,
    };
    if let Some(flags) = wait_flags {
        flags.init_output();
    }

    let default_code = match command {
        Command::Run(_) | Command::Container(ContainerCommand::Run(_)) => compat::BAD_FLAG,
        _ => 1,
    };

    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(source) => {
            eprintln!("orca: cannot start the async runtime: {source}");
            return ExitCode::FAILURE;
        }
    };

    let result = runtime.block_on(async {
        match command {
            Command::Context(subcommand) => context::run(&choice, subcommand).await,
            Command::Kube(kube::Command::Convert(args)) => kube::convert(&args),
            Command::System(SystemCommand::DialStdio) => {
                system::run_system(&crate::context::resolve(&choice.for_incoming())?, SystemCommand::DialStdio).await
            }
            command => {
                let mut host = crate::context::resolve(&choice)?;
                if let Some(project) = project_args(&command) {
                    project.configure()?;
                }
                if changes_project(&command) {
                    crate::context::resolve::check_project_target(&choice, &host)?;
                }
                if !works_on_any_manager(&command) {
                    host.cluster = None;
                }
                tracing::debug!(address = host.address, context = host.context, "selected daemon");
                notice.print(&host);
                let result = run(&choice, &host, command).await;
                #[cfg(feature = "daemon")]
                if let Some(own) = crate::rootless::UserDaemon::at(&host.address) {
                    return result.map_err(|error| crate::client::autostart::adapt_advice(own, error));
                }
                result
            }
        }
    });

    // A thread may still be blocked reading standard input. Do not wait for it.
    runtime.shutdown_background();
    report_and_exit_code(result, default_code)
}

/// Runs or installs the daemon, unless flags for the client precede `daemon`.
#[cfg(feature = "daemon")]
fn run_daemon(args: daemon::DaemonArgs, choice: &ConnectionOptions, log: &LogArgs) -> Result<()> {
    if choice.host.is_some() || choice.tls.has_flags() {
        let instead = "put these flags after `daemon`; before it, they select the daemon to connect to".into();
        return Err(Error::Unsupported { what: "passing an address or certificates before `daemon`".into(), instead });
    }
    if log.level().is_some() {
        let instead = "use --log LEVEL after `daemon`; before it, these flags apply only to client commands".into();
        return Err(Error::Unsupported { what: "passing --debug or --log-level before `daemon`".into(), instead });
    }
    daemon::run(args)
}

/// Returns the arguments of a Compose command that select its files and its output.
fn project_args(command: &Command) -> Option<&compose::ProjectArgs> {
    match command {
        Command::Up(args) => Some(&args.project),
        Command::Down(args) => Some(&args.project),
        Command::Compose(args) => Some(&args.project),
        Command::Plan(args) => Some(&args.project),
        _ => None,
    }
}

/// Returns whether a command creates, starts, stops or removes the containers of a Compose project.
fn changes_project(command: &Command) -> bool {
    match command {
        Command::Up(_) | Command::Down(_) => true,
        Command::Compose(args) => args.changes_containers(),
        _ => false,
    }
}

/// Returns whether a command concerns the cluster. Others, such as `volume rm`, must never move to another node.
fn works_on_any_manager(command: &Command) -> bool {
    match command {
        Command::Swarm(subcommand) => subcommand.works_on_any_manager(),
        Command::Volume(subcommand) => subcommand.works_on_any_manager(),
        Command::Backup(subcommand) => subcommand.works_on_any_manager(),
        Command::Network(subcommand) => subcommand.works_on_any_manager(),
        Command::Stack(_)
        | Command::Kube(_)
        | Command::Service(_)
        | Command::Node(_)
        | Command::Secret(_)
        | Command::Config(_)
        | Command::Route(_)
        | Command::Firewall(_)
        | Command::User(_)
        | Command::Alert(_)
        | Command::Plan(_)
        | Command::Apply(_)
        | Command::Why(_)
        | Command::PortForward(_)
        | Command::Dashboard(_) => true,
        _ => false,
    }
}

fn report_and_exit_code(result: Result<()>, default_code: u8) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let code = error.exit_code(default_code);
            if !matches!(error, Error::Exit(_)) {
                crate::output::options::print_error(&error, code);
            }
            ExitCode::from(code)
        }
    }
}

async fn run(choice: &ConnectionOptions, host: &DaemonTarget, command: Command) -> Result<()> {
    match command {
        Command::Up(args) => compose::up(host, &args.project, args.up).await,
        Command::Down(args) => compose::down(host, &args.project, args.down.apply()).await,
        Command::Compose(args) => compose::run(host, *args).await,
        Command::Run(args) => container::run::run(host, *args).await,
        Command::Create(args) => container::create::create(host, *args).await,
        Command::Ps(args) => container::ps::ps(host, args).await,
        Command::Logs(args) => container::logs::logs(host, args).await,
        Command::Exec(args) => container::exec::exec(host, args).await,
        Command::Attach(args) => container::attach::attach(host, args).await,
        Command::Start(args) => container::start::start(host, args).await,
        Command::Stop(args) => container::stop::stop(host, args).await,
        Command::Restart(args) => container::stop::restart(host, args).await,
        Command::Kill(args) => container::kill::kill(host, args).await,
        Command::Pause(args) => container::pause::pause(host, args).await,
        Command::Unpause(args) => container::pause::unpause(host, args).await,
        Command::Update(args) => container::update::update(host, args).await,
        Command::Rename(args) => container::rename::rename(host, args).await,
        Command::Port(args) => container::port::port(host, args).await,
        Command::PortForward(args) => port_forward::run(host, args).await,
        Command::Stats(args) => container::stats::stats(host, args).await,
        Command::Top(args) => container::top::top(host, args).await,
        Command::Rm(args) => container::remove::remove(host, args).await,
        Command::Wait(args) => container::wait::wait(host, args).await,
        Command::Inspect(args) => inspect::inspect(host, args).await,
        Command::Cp(args) => container::copy::copy(host, args).await,
        Command::Diff(args) => container::diff::diff(host, args).await,
        Command::Export(args) => container::export::export(host, args).await,
        Command::Commit(args) => container::commit::commit(host, args).await,
        Command::Container(subcommand) => container::run_container(host, subcommand).await,
        Command::Build(args) => build::build(host, *args).await,
        Command::Builder(subcommand) => build::builder(host, subcommand).await,
        Command::Buildx(subcommand) => buildx::buildx(host, subcommand).await,
        Command::Images(args) => image::list(host, args).await,
        Command::Import(args) => image::import(host, args).await,
        Command::Load(args) => image::load(host, args).await,
        Command::Pull(args) => image::pull(host, args).await,
        Command::Push(args) => image::push(host, args).await,
        Command::Login(args) => registry::login(host, args).await,
        Command::Logout(args) => registry::logout(args).await,
        Command::Save(args) => image::save(host, args).await,
        Command::Tag(args) => image::tag(host, args).await,
        Command::Search(args) => registry::search(args).await,
        Command::History(args) => image::history(host, args).await,
        Command::Rmi(args) => image::remove(host, args).await,
        Command::Image(subcommand) => image::run_image(host, subcommand).await,
        Command::Network(subcommand) => network::run(host, subcommand).await,
        Command::Firewall(subcommand) => firewall::run(host, subcommand).await,
        Command::Route(subcommand) => route::run(host, subcommand).await,
        Command::Alert(subcommand) => alert::run(host, subcommand).await,
        Command::User(subcommand) => user::run(choice, host, subcommand).await,
        Command::Node(subcommand) => node::run(choice, host, subcommand).await,
        Command::Secret(subcommand) => secret::run_secret(host, subcommand).await,
        Command::Config(subcommand) => secret::run_config(host, subcommand).await,
        Command::Plan(args) => plan::plan(host, *args).await,
        Command::Apply(args) => plan::apply(host, args).await,
        Command::Dashboard(args) => dashboard::run(host, args).await,
        Command::Why(args) => why::why(host, args).await,
        Command::Service(subcommand) => service::run(host, subcommand).await,
        Command::Stack(subcommand) => stack::run(host, subcommand).await,
        Command::Kube(subcommand) => kube::run(host, subcommand).await,
        Command::Swarm(subcommand) => swarm::run(host, subcommand).await,
        Command::Manifest(subcommand) => manifest::run(host, subcommand).await,
        #[cfg(feature = "daemon")]
        Command::Migrate(subcommand) => migrate::run(host, subcommand).await,
        #[cfg(feature = "daemon")]
        Command::Runtime { .. } => Err(Error::Unsupported {
            what: "selecting a daemon for `runtime`".into(),
            instead: "run it on the host that has the bundle".into(),
        }),
        #[cfg(feature = "daemon")]
        Command::Registry(subcommand) => registry::run_registry(subcommand).await,
        Command::Volume(subcommand) => volume::run_volume(host, subcommand).await,
        Command::Backup(subcommand) => backup::run(choice, host, subcommand).await,
        Command::Events(args) => system::events::events(host, args).await,
        Command::System(subcommand) => system::run_system(host, subcommand).await,
        #[cfg(feature = "daemon")]
        Command::Daemon(args) => daemon::run_client_command(host, *args).await,
        Command::Context(_) | Command::Completion(_) | Command::Man { .. } => Ok(()),
        Command::Info(args) => system::info(host, args).await,
        Command::Version(args) => system::version(host, args).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        command().debug_assert();
    }

    #[test]
    fn only_cluster_commands_move_to_another_manager() {
        let moves = |line: &str| {
            let matches = command().try_get_matches_from(format!("orca {line}").split(' ')).unwrap();
            works_on_any_manager(&Command::from_arg_matches(&matches).unwrap())
        };
        for line in ["swarm verify", "swarm join-token worker", "volume ls --cluster", "network doctor"] {
            assert!(moves(line), "{line}");
        }
        for line in ["swarm leave", "swarm unlock", "volume rm data", "network doctor self"] {
            assert!(!moves(line), "{line}");
        }
    }

    #[test]
    fn run_passes_flags_after_image_to_the_container_command() {
        let args = ["orca", "run", "--rm", "-it", "-p", "80:80", "busybox", "ls", "-l", "--color"];
        let matches = command().try_get_matches_from(args).unwrap();
        assert!(matches!(Command::from_arg_matches(&matches), Ok(Command::Run(_))));
    }

    #[test]
    fn frequent_commands_have_the_same_definition_as_in_the_whole_tree() {
        let whole = command();
        for &(name, _) in FREQUENT_COMMANDS {
            // Descriptions and their order appear only in help, which is rendered from the whole tree.
            let definition = |root: &clap::Command| {
                format!("{:?}", root.find_subcommand(name).unwrap().clone().about("").long_about("").display_order(0))
            };
            assert!(definition(&command_for(&[name.into()])) == definition(&whole), "{name}");
        }
    }

    #[test]
    fn only_the_word_after_the_global_flags_selects_a_partial_tree() {
        let names = |line: &str| {
            let root = command_for(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
            root.get_subcommands().map(|command| command.get_name().to_owned()).collect::<Vec<_>>()
        };
        for line in ["ps -a", "-c run ps", "--context=run --debug ps"] {
            assert_eq!(names(line), ["ps"], "{line}");
        }
        for line in ["route ps", "-c ps info", "--help ps", "pss"] {
            assert!(names(line).len() > FREQUENT_COMMANDS.len(), "{line}");
        }
    }
}
