//! The `orca daemon` command: converts its settings to a [`daemon::Config`], or installs or upgrades a daemon.

mod config;
mod host_setup;
mod install;
mod migration;
mod networks;
pub mod probe;
mod registries;
mod tcp;
mod upgrade;
mod user_service;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use api::feature_level::LEVEL;
use clap::{Args, Subcommand};
use daemon::sd_notify;
use tracing_subscriber::EnvFilter;

use crate::client::{DaemonTarget, autostart};
use crate::error::{Error, Result};
use crate::logging::{self, journal};
use crate::opts::address_flags::AddressFlags;
use crate::opts::{ValueError, flags, service_flags};
use crate::rootless::UserDaemon;

pub use config::import::{SettingsImport, restart_in_place};
pub use config::{DOCKER_PATH, read_config};

/// The journald socket (`systemd-journald.socket`).
const JOURNALD_SOCKET: &str = "/run/systemd/journal/socket";

const DEFAULT_DATA_DIR: &str = "/var/lib/orca";
const DEFAULT_RUN_DIR: &str = "/run/orca";

/// The default log filter.
const DEFAULT_LOG_FILTER: &str = "info";
/// The default metrics port, as in Docker.
const DEFAULT_METRICS_PORT: u16 = 9323;

/// Arguments of `orca daemon`.
#[derive(Debug, Args)]
pub struct DaemonArgs {
    /// Daemon configuration file [default: /etc/orca/daemon.json, unless --data-dir or --run-dir is changed]
    #[arg(long, global = true, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// Validate the configuration and exit
    #[arg(long)]
    validate: bool,
    /// Root directory of persistent state, images and volumes (rootless: ~/.local/share/orca/data)
    #[arg(long, global = true, default_value = DEFAULT_DATA_DIR, value_name = "DIR")]
    data_dir: PathBuf,
    /// Directory for the daemon's sockets (rootless: ~/.local/share/orca/run)
    #[arg(long, global = true, default_value = DEFAULT_RUN_DIR, value_name = "DIR")]
    run_dir: PathBuf,
    /// Least severe messages to log: error, warn, info, debug, trace, or a list such as info,openraft=debug
    #[arg(long, default_value = DEFAULT_LOG_FILTER, env = "ORCA_LOG", value_name = "LEVEL")]
    log: String,
    /// Enable debug logging, whatever the value of --log
    #[arg(short = 'D', long)]
    debug: bool,
    /// Default driver for container logs: json-file, local, journald, syslog, fluentd, gelf, none
    #[arg(long, global = true, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Default log driver options for containers
    #[arg(long, global = true, value_name = "KEY=VALUE")]
    log_opt: Vec<String>,
    /// How long to keep the logs of removed tasks, such as 12h or 30d; 0 keeps none [default: 7d]
    #[arg(long, global = true, value_name = "DURATION", value_parser = model::duration::parse_with_days)]
    log_retention: Option<std::time::Duration>,
    /// Disk space for the logs of removed tasks, such as 500m [default: 5% of the disk, up to 2g]
    #[arg(long, global = true, value_name = "SIZE", value_parser = model::size::parse)]
    log_retention_size: Option<u64>,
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
    /// Default ulimit for containers: NAME=SOFT[:HARD]
    #[arg(long, value_name = "LIMIT", value_parser = parse_ulimit)]
    default_ulimit: Vec<(String, model::Ulimit)>,
    /// Map container users to the subordinate IDs (/etc/subuid, /etc/subgid) of this user: default, USER[:GROUP],
    /// UID[:GID]
    #[arg(long, global = true, value_name = "USER")]
    userns_remap: Option<String>,
    /// With --userns-remap, use ID-mapped bind mounts so that files have the same owner IDs as on the host
    #[arg(long, global = true)]
    idmap_binds: bool,
    /// CDI specification directories; later ones take precedence [default: /etc/cdi, /var/run/cdi]
    #[arg(long, global = true, value_name = "DIR")]
    cdi_spec_dir: Vec<PathBuf>,
    /// Run the pods of a kubelet, which connects to cri.sock in the run directory
    #[arg(long, global = true)]
    cri: bool,
    /// With --cri, the directory whose first file configures the network of pods
    #[arg(long, global = true, value_name = "DIR", default_value = "/etc/cni/net.d")]
    cni_conf_dir: PathBuf,
    /// With --cri, the directories to search for network plugins
    #[arg(long, global = true, value_name = "DIR", default_values = ["/opt/cni/bin", "/usr/lib/cni"])]
    cni_bin_dir: Vec<PathBuf>,
    /// Set the parent cgroup or systemd slice for all containers [default under systemd: orca.slice]
    #[arg(long, global = true, value_name = "PARENT", value_parser = parse_cgroup_parent)]
    cgroup_parent: Option<String>,
    /// Set a label on the node, for use in engine.labels constraints
    #[arg(long, global = true, value_name = "KEY[=VALUE]", value_parser = flags::label)]
    label: Vec<String>,
    /// Advertise a user-defined resource that services can request with --generic-resource: KIND=COUNT
    #[arg(long, global = true, value_name = "KIND=COUNT", value_parser = service_flags::generic)]
    node_generic_resource: Vec<(String, u64)>,
    /// Do not add the built-in orca/demo image, which contains this binary, to the image store
    #[arg(long, global = true, env = "ORCA_NO_DEMO_IMAGE")]
    no_demo_image: bool,
    /// Do not delete the images of old releases, or build cache and images when the disk is nearly full
    #[arg(long, global = true)]
    no_auto_prune: bool,
    /// Serve the API without starting or reconciling anything, so that what crashes the daemon can be removed
    #[arg(long, global = true)]
    safe_mode: bool,
    /// Directory that contains the passwd, group, subuid and subgid files
    #[arg(long, hide = true, default_value = "/etc", value_name = "DIR")]
    user_databases: PathBuf,
    /// Serve Prometheus metrics at /metrics on this address (plain HTTP, so use a private address)
    #[arg(long, global = true, value_name = "ADDRESS[:PORT]", value_parser = parse_metrics_address)]
    metrics_addr: Option<std::net::SocketAddr>,
    #[command(flatten)]
    addresses: AddressFlags,
    /// Limit the Raft log entries that this daemon supports to those of this feature level
    #[arg(long, hide = true, default_value_t = LEVEL, value_parser = clap::value_parser!(u32).range(..=i64::from(LEVEL)))]
    feature_level: u32,
    #[command(subcommand)]
    verb: Option<DaemonCommand>,
    /// The flags that are on the command line, as opposed to defaults.
    #[arg(skip)]
    given: config::Flags,
    /// The defaults that replace the system's if an ordinary user runs the command.
    #[arg(skip)]
    user: Option<&'static UserDaemon>,
}

#[derive(Debug, Subcommand)]
enum DaemonCommand {
    /// Install the daemon as a systemd service, then enable and start it
    #[command(
        after_help = "Flags before `install` are saved in /etc/orca/daemon.json. See `orca daemon --help` for them."
    )]
    Install(install::InstallArgs),
    /// Stop the containers of your rootless daemon and remove its systemd service, but keep its data
    Uninstall(user_service::UninstallArgs),
    /// Replace the binary of a running daemon without interrupting containers, networking or DNS
    Upgrade(upgrade::UpgradeArgs),
}

impl DaemonArgs {
    /// Returns whether the command is a request to a running daemon, as opposed to starting or installing a daemon.
    pub fn is_client_command(&self) -> bool {
        matches!(self.verb, Some(DaemonCommand::Upgrade(_)))
    }

    /// Records the result of [`given_flags`].
    pub fn set_given(&mut self, given: config::Flags) {
        self.given = given;
    }

    fn log_filter(&self) -> Result<EnvFilter> {
        let parse = |text: &str| {
            logging::parse_filter(text).map_err(|error| Error::Flag {
                flag: "--log",
                value: text.into(),
                reason: error.to_string(),
            })
        };
        let filter = parse(&self.log)?;
        if self.debug { parse("debug") } else { Ok(filter) }
    }

    /// Validates the flags together. clap cannot, because some of them may come from the configuration file.
    fn into_config(self) -> Result<daemon::Config> {
        if self.idmap_binds && self.userns_remap.is_none() {
            let reason = "it requires --userns-remap".into();
            return Err(Error::Flag { flag: "--idmap-binds", value: "true".into(), reason });
        }

        for (flag, dir) in [("--data-dir", &self.data_dir), ("--run-dir", &self.run_dir)] {
            if let Some(file) = dir.ancestors().find(|it| it.exists() && !it.is_dir()) {
                let reason = format!("{} is not a directory", file.display());
                return Err(Error::Flag { flag, value: dir.display().to_string(), reason });
            }
        }

        // A copy of Docker's configuration file names Docker's directory, where Orca would take over the volumes.
        if ["engine-id", "image/overlay2/imagedb"].iter().any(|name| self.data_dir.join(name).exists()) {
            let reason = "this is Docker's data directory, which Orca cannot share; choose another one".into();
            return Err(Error::Flag { flag: "--data-dir", value: self.data_dir.display().to_string(), reason });
        }

        let default = crate::opts::log_driver::config(self.log_driver.as_deref(), &self.log_opt)?;
        let retention = daemon::LogRetention {
            age: self.log_retention.unwrap_or(daemon::LogRetention::default().age),
            size: self.log_retention_size,
        };
        let AddressFlags { advertise, listen, data_path } = self.addresses;
        Ok(daemon::Config {
            data_dir: self.data_dir,
            run_dir: self.run_dir,
            networks: self.networks.config()?,
            logging: daemon::Logging { default, journal: self.journal_socket, retention },
            registries: self.registries.settings()?,
            runtimes: self.add_runtime.into_iter().collect(),
            users: self.userns_remap.map(|remap| daemon::UsernsConfig {
                remap,
                idmapped_binds: self.idmap_binds,
                databases: self.user_databases,
            }),
            rootless: None,
            cdi: Some(self.cdi_spec_dir).filter(|directories| !directories.is_empty()),
            cri: self.cri.then_some(daemon::CniDirs { config: self.cni_conf_dir, plugins: self.cni_bin_dir }),
            default_ulimits: self.default_ulimit.into_iter().collect(),
            cgroup_parent: self.cgroup_parent,
            labels: flags::labels(&self.label),
            generic: self.node_generic_resource.into_iter().collect(),
            remote: self.remote.config()?,
            metrics: self.metrics_addr,
            addresses: daemon::AddressSpec { advertise, listen, data_path },
            feature_level: self.feature_level,
            has_demo: !self.no_demo_image,
            auto_prune: !self.no_auto_prune,
            safe_mode: self.safe_mode,
        })
    }
}

fn are_default_dirs(data_dir: &Path, run_dir: &Path) -> bool {
    data_dir == Path::new(DEFAULT_DATA_DIR) && run_dir == Path::new(DEFAULT_RUN_DIR)
}

/// Returns the flags of `orca daemon` that are on the command line. Empty for other commands.
pub fn given_flags(matches: &clap::ArgMatches) -> config::Flags {
    match matches.subcommand() {
        Some(("daemon", daemon)) => config::given_flags(daemon),
        _ => config::Flags::new(),
    }
}

/// Returns the first daemon startup flag given to `orca daemon upgrade`, where such flags have no effect.
pub fn unused_startup_flag(matches: &clap::ArgMatches) -> Option<String> {
    let (_, daemon) =
        matches.subcommand().filter(|(name, args)| *name == "daemon" && args.subcommand_name() == Some("upgrade"))?;
    config::given_flags(daemon).into_keys().next().map(|name| format!("--{name}"))
}

/// Runs a subcommand that connects to a running daemon.
pub async fn run_client_command(host: &DaemonTarget, args: DaemonArgs) -> Result<()> {
    match args.verb {
        Some(DaemonCommand::Upgrade(args)) => upgrade::upgrade(host, args).await,
        _ => run(args),
    }
}

/// Parses an IP address with an optional port.
fn parse_metrics_address(text: &str) -> Result<SocketAddr, ValueError> {
    let bare = || text.trim_matches(['[', ']']).parse::<IpAddr>().map(|ip| SocketAddr::new(ip, DEFAULT_METRICS_PORT));
    text.parse()
        .or_else(|_| bare())
        .map_err(|_| format!("expected an address of this machine, such as 127.0.0.1:{DEFAULT_METRICS_PORT}").into())
}

/// Parses an `--add-runtime` value in the form `NAME=PATH`. The binary need not exist yet.
fn parse_runtime(text: &str) -> Result<(String, PathBuf), String> {
    let (name, path) = text.split_once('=').ok_or("expected NAME=PATH")?;
    if name.is_empty() || name == daemon::BUILT_IN_RUNTIME {
        return Err(format!("{name:?} is reserved for the built-in runtime: choose another name"));
    }
    if path.is_empty() || (path.contains('/') && !path.starts_with('/')) {
        return Err(format!("{path:?} is neither an absolute path nor a file name to look up in $PATH"));
    }
    Ok((name.to_owned(), path.into()))
}

/// Parses a `--default-ulimit` value, and refuses one with which no container could start.
fn parse_ulimit(text: &str) -> Result<(String, model::Ulimit), String> {
    let limit = flags::ulimit(text).map_err(|error| error.to_string())?;
    let spec = model::ContainerSpec { ulimits: [limit.clone()].into(), ..model::ContainerSpec::default() };
    spec.validate(&model::NetworkMode::Host).map_err(|error| error.to_string())?;
    Ok(limit)
}

fn parse_cgroup_parent(text: &str) -> Result<String, String> {
    daemon::check_cgroup_parent(text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

/// Makes a path absolute for use by a systemd service, whose working directory is `/`.
fn absolute(path: &Path) -> String {
    sys::path::absolute(path).unwrap_or_else(|_| path.into()).display().to_string()
}

/// Runs the daemon until it is stopped, validates its configuration, or installs it as a systemd service.
pub fn run(args: DaemonArgs) -> Result<()> {
    match dispatch(DaemonArgs { user: UserDaemon::current(), ..args }) {
        Err(error) if journal::is_stderr() && !matches!(error, Error::Exit(_)) => {
            eprintln!("{}", journal::as_error(&format!("orca: {error}")));
            Err(Error::Exit(error.exit_code(1)))
        }
        result => result,
    }
}

fn dispatch(args: DaemonArgs) -> Result<()> {
    if args.validate {
        let loaded = config::load(&args)?;
        config::check_disk(&args, &loaded.config)?;
        if let Some(users) = &loaded.config.users {
            users.validate().map_err(|error| Error::Start { action: "start", reason: error.to_string() })?;
        }

        for warning in loaded.warnings.into_iter().chain(daemon::runtime_warnings(&loaded.config.runtimes)) {
            eprintln!("WARNING: {warning}");
        }
        eprintln!("configuration OK");
        return Ok(());
    }

    match &args.verb {
        Some(DaemonCommand::Install(install)) if install.user => return user_service::install(&args, install),
        Some(DaemonCommand::Install(install)) => return install::install(&args, install),
        Some(DaemonCommand::Uninstall(uninstall)) => return user_service::uninstall(&args, uninstall),
        Some(DaemonCommand::Upgrade(_)) | None => {}
    }

    let loaded = load_with_disk(&args)?;
    if let Some(user) = args.user.filter(|_| !rustix::process::geteuid().is_root()) {
        return enter_namespaces(user, &loaded.config);
    }

    // A daemon that is neither configured nor a service leaves nothing in /etc.
    let default_file = config::default_path(&args);
    let has_file = default_file.exists();
    let disk_record = config::disk_record(&args).filter(|_| has_file || sd_notify::is_supervised());
    let skips_file = config::path(&args).is_none() && has_file;
    let log = autostart::log_path(args.user);
    let source = Arc::new(config::Source::new(args, &loaded));
    logging::init_daemon(loaded.filter, &log);
    if skips_file {
        tracing::info!(
            "with --data-dir or --run-dir, {} is read only if --config-file names it",
            default_file.display()
        );
    }
    if let Some(record) = disk_record {
        daemon::late_disk::remember(&loaded.config.data_dir, record);
    }

    migration::watch(&loaded.config);
    match daemon::run(loaded.config, source).map_err(|error| Error::Server(error.into()))? {
        0 => Ok(()),
        code => Err(Error::Exit(code)),
    }
}

/// Runs this command again as root of the user's namespaces. Returns only if that fails.
fn enter_namespaces(user: &UserDaemon, config: &daemon::Config) -> Result<()> {
    if config.users.is_some() {
        let instead = "its containers already use your subordinate IDs; remove the setting, or use sudo".into();
        return Err(Error::Unsupported { what: "--userns-remap for a rootless daemon".into(), instead });
    }

    if config.cri.is_some() {
        let instead = "a kubelet needs a daemon that runs as root; remove the setting, or use sudo".into();
        return Err(Error::Unsupported { what: "--cri for a rootless daemon".into(), instead });
    }

    if let Err(error) = daemon::enter_user_manager() {
        eprintln!("WARNING: resource limits will have no effect: {error}");
    }

    if config.run_dir == user.run_dir() {
        user.create_dir()?;
        if !user.exists() && std::io::IsTerminal::is_terminal(&std::io::stderr()) {
            eprintln!("{}", user.introduction());
        }
    }

    let Err(problem) = daemon::rootless::enter(user.ids, &config.data_dir, &config.run_dir);
    Err(Error::Server(problem.into()))
}

/// Fails with [`Error::LateDisk`] unless the disk of `path` is mounted.
fn require_disk(path: &Path, record: Option<&Path>) -> Result<()> {
    daemon::late_disk::check(Path::new(&absolute(path)), record).map_err(|error| Error::LateDisk(error.to_string()))
}

/// Loads the configuration. Under systemd, waits for the disks of the data directory and the TLS files, because a
/// failed start would cancel dependent units. No signal handler is installed yet, so SIGTERM ends the wait.
fn load_with_disk(args: &DaemonArgs) -> Result<config::Loaded> {
    let mut reported = String::new();
    loop {
        // The operator may choose another data directory meanwhile.
        let checked = config::load(args).and_then(|loaded| config::check_disk(args, &loaded.config).map(|()| loaded));
        let error = match checked {
            Err(error @ Error::LateDisk(_)) if sd_notify::is_supervised() => error,
            result => {
                if !reported.is_empty() {
                    sd_notify::status("");
                }
                return result;
            }
        };

        let status = format!("waiting for a disk: {error}");
        if status != reported {
            eprintln!("orca: {status}");
            sd_notify::status(&status);
            reported = status;
        }
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
}

/// Runs the hidden `orca formats` command, which a daemon runs to check a new binary before an upgrade.
pub fn print_formats() -> ExitCode {
    match crate::output::format::write(&daemon::upgrade::compat::report()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_port_is_optional() {
        assert_eq!(parse_metrics_address("127.0.0.1").unwrap().to_string(), "127.0.0.1:9323");
        assert_eq!(parse_metrics_address("[::1]").unwrap().to_string(), "[::1]:9323");
        assert_eq!(parse_metrics_address("0.0.0.0:80").unwrap().to_string(), "0.0.0.0:80");
        assert!(parse_metrics_address("localhost").unwrap_err().to_string().contains("127.0.0.1:9323"));
    }
}
