//! `orca container create`, and the flags that it shares with `orca container run`.

use std::path::PathBuf;
use std::time::Duration;

use api::node::CreateContainerRequest;
use clap::Args;
use docker_types::types::{DeviceRequest, RestartPolicy};
use model::Ulimit;

use super::cidfile::Cidfile;
use super::limits::LimitArgs;
use super::run;
use super::security_flags::IsolationArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::opts::attachment::NetworkArgs;
use crate::opts::flags;
use crate::output::format;
use crate::registry;

/// The flags that describe a new container.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Assign a name to the container
    #[arg(long)]
    pub name: Option<String>,
    /// Automatically remove the container and its anonymous volumes when it exits
    #[arg(long)]
    pub rm: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    pub tty: bool,
    /// Keep standard input open even if not attached
    #[arg(short, long)]
    pub interactive: bool,
    /// Set an environment variable; KEY alone takes its value from the local environment, or unsets the variable if it
    /// has none
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    pub env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Mount a volume or a host path: [SOURCE:]TARGET[:ro]
    #[arg(short, long, value_name = "[SOURCE:]TARGET[:OPTIONS]")]
    pub volume: Vec<String>,
    /// Mount a tmpfs directory
    #[arg(long, value_name = "TARGET[:OPTIONS]")]
    pub tmpfs: Vec<String>,
    /// Attach a volume, bind, image or tmpfs mount to the container: type=…,source=…,target=…
    #[arg(long, value_name = "FIELDS")]
    pub mount: Vec<String>,
    /// Mount volumes from the specified container
    #[arg(long, value_name = "CONTAINER[:ro]")]
    pub volumes_from: Vec<String>,
    /// Volume driver for the container (only "local" is supported)
    #[arg(long, value_name = "DRIVER")]
    pub volume_driver: Option<String>,
    /// Publish a container's port to the host: [IP:][PUBLISHED:]TARGET[/udp]
    #[arg(short, long, value_name = "PORT")]
    pub publish: Vec<String>,
    /// Expose a port or a range of ports, to be published only with -P: PORT[-PORT][/udp]
    #[arg(long, value_name = "PORT")]
    pub expose: Vec<String>,
    /// Publish all exposed ports to free host ports
    #[arg(short = 'P', long)]
    pub publish_all: bool,
    #[command(flatten)]
    pub networks: NetworkArgs,
    /// Add a link to another container (sets a host name alias, but no environment variables)
    #[arg(long, value_name = "CONTAINER[:ALIAS]")]
    pub link: Vec<String>,
    #[command(flatten)]
    pub limits: LimitArgs,
    /// User name or UID, and optionally group name or GID
    #[arg(short, long, value_name = "USER[:GROUP]")]
    pub user: Option<String>,
    /// Add additional groups to join
    #[arg(long, value_name = "GROUP")]
    pub group_add: Vec<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Override the default ENTRYPOINT of the image; an empty value clears it
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,
    /// Container host name
    #[arg(short = 'h', long)]
    pub hostname: Option<String>,
    /// Container NIS domain name
    #[arg(long)]
    pub domainname: Option<String>,
    /// Set metadata on the container
    #[arg(short, long, value_name = "KEY[=VALUE]", value_parser = flags::label)]
    pub label: Vec<String>,
    /// Read labels from a file, one KEY=VALUE per line
    #[arg(long, value_name = "FILE")]
    pub label_file: Vec<std::path::PathBuf>,
    /// Add an OCI annotation to the container
    #[arg(long, value_name = "KEY=VALUE")]
    pub annotation: Vec<String>,
    /// Mount the container's root filesystem as read-only
    #[arg(long)]
    pub read_only: bool,
    /// Give the container all capabilities and devices, and disable confinement
    #[arg(long)]
    pub privileged: bool,
    /// Add Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    pub cap_add: Vec<String>,
    /// Drop Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    pub cap_drop: Vec<String>,
    /// Restart policy to apply when the container exits: no, always, unless-stopped or on-failure[:max]
    #[arg(long, value_name = "POLICY", value_parser = flags::restart)]
    pub restart: Option<RestartPolicy>,
    /// Signal to stop the container
    #[arg(long, value_name = "SIGNAL")]
    pub stop_signal: Option<String>,
    /// Seconds to wait after the stop signal before sending SIGKILL; -1 waits indefinitely
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    pub stop_timeout: Option<i64>,
    /// Add a custom host-to-IP mapping
    #[arg(long, value_name = "HOST:ADDRESS")]
    pub add_host: Vec<String>,
    /// Set custom DNS servers
    #[arg(long, value_name = "ADDRESS")]
    pub dns: Vec<model::NameServer>,
    /// Set custom DNS search domains
    #[arg(long, value_name = "DOMAIN", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub dns_search: Vec<String>,
    /// Set DNS options
    #[arg(long, alias = "dns-opt", value_name = "OPTION")]
    pub dns_option: Vec<String>,
    /// Set a namespaced kernel parameter (sysctl)
    #[arg(long, value_name = "KEY=VALUE")]
    pub sysctl: Vec<String>,
    /// Set a ulimit: NAME=SOFT[:HARD]
    #[arg(long, value_name = "LIMIT", value_parser = flags::ulimit)]
    pub ulimit: Vec<(String, Ulimit)>,
    /// Size of /dev/shm
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    pub shm_size: Option<u64>,
    /// Add a host device to the container: PATH[:PATH][:rwm], or a CDI device such as vendor.com/class=name
    #[arg(long, value_name = "DEVICE", value_parser = flags::device_flag)]
    pub device: Vec<flags::DeviceFlag>,
    /// GPU devices to add to the container: all, a number, or "device=ID,…"
    #[arg(long, value_name = "GPUS", value_parser = flags::gpus)]
    pub gpus: Vec<DeviceRequest>,
    /// Adjust the container's OOM killer score
    #[arg(long, value_name = "SCORE", allow_hyphen_values = true)]
    pub oom_score_adj: Option<i32>,
    /// Logging driver for the container: json-file, local, journald, syslog, fluentd, gelf or none
    #[arg(long, value_name = "DRIVER")]
    pub log_driver: Option<String>,
    /// Log driver options
    #[arg(long, value_name = "KEY=VALUE")]
    pub log_opt: Vec<String>,
    /// Shell command to run to check health
    #[arg(long, value_name = "COMMAND")]
    pub health_cmd: Option<String>,
    /// Time between health checks
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub health_interval: Option<Duration>,
    /// Maximum time to allow one health check to run
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub health_timeout: Option<Duration>,
    /// Consecutive failures needed to report unhealthy
    #[arg(long, value_name = "NUMBER")]
    pub health_retries: Option<u32>,
    /// Start period during which failed health checks do not count
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub health_start_period: Option<Duration>,
    /// Time between health checks during the start period
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub health_start_interval: Option<Duration>,
    /// Disable any health check, including the image's HEALTHCHECK
    #[arg(long, conflicts_with_all = ["health_cmd", "health_interval", "health_timeout", "health_retries", "health_start_period"])]
    pub no_healthcheck: bool,
    /// Run an init inside the container that forwards signals and reaps processes
    #[arg(long)]
    pub init: bool,
    #[command(flatten)]
    pub streams: run::StreamArgs,
    #[command(flatten)]
    pub pull: crate::registry::PullFlags,
    /// Namespace, security and resource limit options
    #[command(flatten)]
    pub isolation: IsolationArgs,
    /// Print help (-h sets the host name, as in Docker)
    #[arg(long, action = clap::ArgAction::Help)]
    pub help: Option<bool>,
    /// Image, followed by the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "IMAGE")]
    pub image_and_command: Vec<String>,
}

/// Creates a container and prints its ID.
pub async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let cidfile = args.streams.id_file();
    let pull = args.pull.clone();
    let request = args.request(false)?;
    let mut cidfile = cidfile.map(Cidfile::create).transpose()?;
    let mut client = Client::connect_or_start(host).await?;
    let id = create_container(&mut client, request, &pull, cidfile.as_mut()).await?;
    format::write(&format!("{id}\n"))
}

/// Creates a container and returns its ID. Also prints the daemon's warnings and writes the ID to `cidfile`.
///
/// The user's proxy settings are added as environment variables, except for variables that the request already sets or
/// unsets.
pub async fn create_container(
    client: &mut Client,
    mut request: CreateContainerRequest,
    pull: &registry::PullFlags,
    cidfile: Option<&mut Cidfile>,
) -> Result<String> {
    let spec = request.spec.get_or_insert_default();
    for (name, value) in client.proxies() {
        if !spec.unset_env.contains(&name) {
            spec.env.entry(name).or_insert(value);
        }
    }

    let reply = registry::create_container(client, request, pull).await?;
    for warning in &reply.warnings {
        eprintln!("WARNING: {warning}");
    }

    if let Some(file) = cidfile {
        file.write(&reply.id)?;
    }
    Ok(reply.id)
}
