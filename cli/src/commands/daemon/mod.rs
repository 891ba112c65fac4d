//! The `orca daemon` command: converts its flags to a [`daemon::Config`], or installs or upgrades a daemon.

mod host_setup;
mod install;
mod metrics;
mod networks;
mod registries;
mod tcp;
mod upgrade;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use api::feature_level::LEVEL;
use clap::{Args, Subcommand};

use crate::client::{DaemonTarget, autostart};
use crate::error::{Error, Result};
use crate::logging;
use crate::opts::address_flags::AddressFlags;
use crate::opts::{flags, service_flags};

/// The journald socket (`systemd-journald.socket`).
const JOURNALD_SOCKET: &str = "/run/systemd/journal/socket";

/// The default log filter.
const DEFAULT_LOG_FILTER: &str = "info";

/// Arguments of `orca daemon`.
#[derive(Debug, Args)]
pub struct DaemonArgs {
    /// Root directory of persistent state, images and volumes
    #[arg(long, global = true, default_value = "/var/lib/orca", value_name = "DIR")]
    data_dir: PathBuf,
    /// Directory for the daemon's sockets
    #[arg(long, global = true, default_value = "/run/orca", value_name = "DIR")]
    run_dir: PathBuf,
    /// Set the logging level: error, warn, info, debug, trace, or a list such as info,openraft=debug
    #[arg(long, default_value = DEFAULT_LOG_FILTER, env = "ORCA_LOG", value_name = "LEVEL")]
    log: String,
    /// Default driver for container logs: json-file, local, journald, syslog, fluentd, gelf, none
    #[arg(long, global = true, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Default log driver options for containers
    #[arg(long, global = true, value_name = "KEY=VALUE")]
    log_opt: Vec<String>,
    /// Path to the journald socket
    #[arg(long, hide = true, default_value = JOURNALD_SOCKET, value_name = "PATH")]
    journal_socket: PathBuf,
    #[command(flatten)]
    networks: networks::NetworkArgs,
    #[command(flatten)]
    registries: registries::RegistryArgs,
    #[command(flatten)]
    remote: tcp::TcpArgs,
    /// Register an additional OCI runtime for use with `--runtime`, such as crun=/usr/bin/crun
    #[arg(long, value_name = "NAME=PATH", value_parser = parse_runtime)]
    add_runtime: Vec<(String, PathBuf)>,
    /// Map container users to the subordinate IDs (/etc/subuid, /etc/subgid) of this user: default, USER[:GROUP],
    /// UID[:GID]
    #[arg(long, global = true, value_name = "USER")]
    userns_remap: Option<String>,
    /// With --userns-remap, use ID-mapped bind mounts so that files have the same owner IDs as on the host
    #[arg(long, global = true, requires = "userns_remap")]
    idmap_binds: bool,
    /// CDI specification directories; later ones take precedence [default: /etc/cdi, /var/run/cdi]
    #[arg(long, global = true, value_name = "DIR")]
    cdi_spec_dir: Vec<PathBuf>,
    /// Set a label on the node, for use in engine.labels constraints
    #[arg(long, global = true, value_name = "KEY[=VALUE]", value_parser = flags::label)]
    label: Vec<String>,
    /// Advertise a user-defined resource that services can request with --generic-resource: KIND=COUNT
    #[arg(long, global = true, value_name = "KIND=COUNT", value_parser = service_flags::generic)]
    node_generic_resource: Vec<(String, u64)>,
    /// Do not add the built-in orca/demo image, which contains this binary, to the image store
    #[arg(long, global = true, env = "ORCA_NO_DEMO_IMAGE")]
    no_demo_image: bool,
    /// Do not delete build cache and unused images when the disk is nearly full
    #[arg(long, global = true)]
    no_auto_prune: bool,
    /// Directory that contains the passwd, group, subuid and subgid files
    #[arg(long, hide = true, default_value = "/etc", value_name = "DIR")]
    user_databases: PathBuf,
    /// Serve Prometheus metrics at /metrics on this address (plain HTTP, so use a private address)
    #[arg(long, global = true, value_name = "ADDRESS[:PORT]", value_parser = metrics::parse_address)]
    metrics_addr: Option<std::net::SocketAddr>,
    #[command(flatten)]
    addresses: AddressFlags,
    /// Limit the Raft log entries that this daemon supports to those of this feature level
    #[arg(long, hide = true, default_value_t = LEVEL, value_parser = clap::value_parser!(u32).range(..=i64::from(LEVEL)))]
    feature_level: u32,
    #[command(subcommand)]
    verb: Option<DaemonCommand>,
}

#[derive(Debug, Subcommand)]
enum DaemonCommand {
    /// Install the daemon as a systemd service, then enable and start it
    #[command(
        after_help = "The unit keeps the flags that you give before `install`. See `orca daemon --help` for them."
    )]
    Install(install::InstallArgs),
    /// Replace the binary of a running daemon without interrupting containers, networking or DNS
    Upgrade(upgrade::UpgradeArgs),
}

impl DaemonArgs {
    /// Returns whether the command is a request to a running daemon, as opposed to starting or installing a daemon.
    pub fn is_client_command(&self) -> bool {
        matches!(self.verb, Some(DaemonCommand::Upgrade(_)))
    }
}

/// Returns the first daemon startup flag given to `orca daemon upgrade`, where such flags have no effect.
pub fn unused_startup_flag(matches: &clap::ArgMatches) -> Option<String> {
    let (_, daemon) =
        matches.subcommand().filter(|(name, args)| *name == "daemon" && args.subcommand_name() == Some("upgrade"))?;
    let flags = DaemonArgs::augment_args(clap::Command::new("daemon"));
    let is_given = |id: &str| daemon.value_source(id) == Some(clap::parser::ValueSource::CommandLine);
    let given = flags.get_arguments().find(|flag| is_given(flag.get_id().as_str()))?;
    given.get_long().map(|name| format!("--{name}"))
}

/// Runs a subcommand that connects to a running daemon.
pub async fn run_client_command(host: &DaemonTarget, args: DaemonArgs) -> Result<()> {
    match args.verb {
        Some(DaemonCommand::Upgrade(args)) => upgrade::upgrade(host, args).await,
        _ => run(args),
    }
}

/// Parses an `--add-runtime` value in the form `NAME=PATH`.
fn parse_runtime(text: &str) -> Result<(String, PathBuf), String> {
    let (name, path) = text.split_once('=').ok_or("expected NAME=PATH")?;
    let path = PathBuf::from(path);
    if name.is_empty() || name == daemon::BUILT_IN_RUNTIME {
        return Err(format!("{name:?} is reserved for the built-in runtime: choose another name"));
    }
    if !path.is_absolute() || !path.is_file() {
        return Err(format!("{} is not an absolute path to an executable", path.display()));
    }
    Ok((name.to_owned(), path))
}

/// Makes a path absolute for use in a systemd unit, whose working directory is `/`.
fn absolute(path: &Path) -> String {
    std::path::absolute(path).unwrap_or_else(|_| path.into()).display().to_string()
}

/// Runs the daemon until it is stopped, or installs it as a systemd service.
pub fn run(args: DaemonArgs) -> Result<()> {
    let default = crate::opts::log_driver::config(args.log_driver.as_deref(), &args.log_opt)?;
    let filter = logging::parse_filter(&args.log);
    let filter =
        filter.map_err(|error| Error::Flag { flag: "--log", value: args.log.clone(), reason: error.to_string() })?;
    if let Some(DaemonCommand::Install(install)) = args.verb {
        // Validate these flags now, instead of installing a unit that fails to start.
        args.registries.settings()?;
        args.remote.config()?;
        args.networks.config()?;
        let mut unit_args = args.registries.to_args();
        unit_args.extend(args.remote.to_args());
        unit_args.extend(args.networks.to_args());
        unit_args.extend(args.cdi_spec_dir.iter().map(|dir| format!("--cdi-spec-dir={}", absolute(dir))));
        unit_args
            .extend(args.add_runtime.iter().map(|(name, path)| format!("--add-runtime={name}={}", path.display())));
        unit_args.extend(args.label.iter().map(|label| format!("--label={label}")));
        unit_args
            .extend(args.node_generic_resource.iter().map(|(kind, n)| format!("--node-generic-resource={kind}={n}")));
        unit_args.extend((args.log != DEFAULT_LOG_FILTER).then(|| format!("--log={}", args.log)));
        unit_args.extend(args.metrics_addr.map(|address| format!("--metrics-addr={address}")));
        unit_args.extend(args.addresses.to_args());
        unit_args.extend(args.no_auto_prune.then(|| "--no-auto-prune".into()));
        unit_args.extend(args.no_demo_image.then(|| "--no-demo-image".into()));

        if let Some(user) = &args.userns_remap {
            unit_args.extend(["--userns-remap".into(), user.clone()]);
            unit_args.extend(args.idmap_binds.then(|| "--idmap-binds".into()));
        }
        return install::install(&args.data_dir, &args.run_dir, &default, &unit_args, install);
    }

    if !rustix::process::geteuid().is_root() {
        return Err(Error::Start { action: "run", reason: "root privileges are required; try sudo".into() });
    }

    logging::init_daemon(filter, Path::new(autostart::LOG_PATH));
    let logging = daemon::Logging { default, journal: args.journal_socket };
    let runtimes = args.add_runtime.into_iter().collect();
    let registries = args.registries.settings()?;
    let idmapped_binds = args.idmap_binds;
    let users =
        args.userns_remap.map(|remap| daemon::UsernsConfig { remap, idmapped_binds, databases: args.user_databases });
    let remote = args.remote.config()?;
    let cdi = Some(args.cdi_spec_dir).filter(|directories| !directories.is_empty());
    let labels = flags::labels(&args.label);
    let generic = args.node_generic_resource.into_iter().collect();
    let AddressFlags { advertise, listen, data_path } = args.addresses;
    let config = daemon::Config {
        data_dir: args.data_dir,
        run_dir: args.run_dir,
        networks: args.networks.config()?,
        logging,
        registries,
        runtimes,
        users,
        cdi,
        labels,
        generic,
        remote,
        metrics: args.metrics_addr,
        addresses: daemon::AddressSpec { advertise, listen, data_path },
        feature_level: args.feature_level,
        has_demo: !args.no_demo_image,
        auto_prune: !args.no_auto_prune,
    };
    match daemon::run(config).map_err(|error| Error::Server(error.into()))? {
        0 => Ok(()),
        code => Err(Error::Exit(code)),
    }
}

/// Runs the hidden `orca formats` command, which a daemon runs to check a new binary before an upgrade.
pub fn print_formats() -> ExitCode {
    match crate::output::format::write(&daemon::upgrade::compat::report()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}
