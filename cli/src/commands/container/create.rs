//! `orca container create`, and the flags that it shares with `orca container run`.

use std::path::PathBuf;
use std::time::Duration;

use api::node::CreateContainerRequest;
use clap::Args;
use model::{
    ContainerSpec, DeviceRequest, HealthTest, Healthcheck, HostEntry, Mount, NetworkMode, PortSpec, Reservations,
    Resources, RestartPolicy, Ulimit,
};

use super::cidfile::Cidfile;
use super::limits::LimitArgs;
use super::run;
use super::security_flags::IsolationArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::opts::attachment::{FirstNetworkFlags, attachments};
use crate::opts::{ValueError, flags, mounts};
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
    #[arg(long, value_name = "TARGET[:OPTIONS]", value_parser = mounts::tmpfs)]
    pub tmpfs: Vec<Mount>,
    /// Attach a volume, bind, image or tmpfs mount to the container: type=…,source=…,target=…
    #[arg(long, value_name = "FIELDS")]
    pub mount: Vec<String>,
    /// Mount volumes from the specified container
    #[arg(long, value_name = "CONTAINER[:ro]", value_parser = mounts::volumes_from)]
    pub volumes_from: Vec<Mount>,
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
    /// Connect the container to a network: NAME, none, host, or name=NAME,ip=ADDRESS,alias=NAME,…
    #[arg(long, alias = "net", value_name = "NETWORK")]
    pub network: Vec<String>,
    /// Add a network-scoped alias for the container
    #[arg(long, alias = "net-alias", value_name = "NAME")]
    pub network_alias: Vec<String>,
    /// Add a link to another container (sets a host name alias, but no environment variables)
    #[arg(long, value_name = "CONTAINER[:ALIAS]")]
    pub link: Vec<String>,
    /// IPv4 address of the container on the network
    #[arg(long)]
    pub ip: Option<std::net::Ipv4Addr>,
    /// IPv6 address of the container on the network
    #[arg(long)]
    pub ip6: Option<std::net::Ipv6Addr>,
    /// Container IPv4/IPv6 link-local addresses
    #[arg(long, value_name = "ADDRESS")]
    pub link_local_ip: Vec<std::net::IpAddr>,
    /// Container MAC address
    #[arg(long, value_name = "ADDRESS")]
    pub mac_address: Option<model::MacAddress>,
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
    /// Read labels from a file, one KEY[=VALUE] per line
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
    #[arg(long, value_name = "HOST:ADDRESS", value_parser = flags::extra_host)]
    pub add_host: Vec<HostEntry>,
    /// Set custom DNS servers
    #[arg(long, value_name = "ADDRESS")]
    pub dns: Vec<model::NameServer>,
    /// Set custom DNS search domains
    #[arg(long, value_name = "DOMAIN")]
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

impl CreateArgs {
    /// Builds the create request from the flags. Set `detached` if the client will not attach to the container.
    pub fn request(self, detached: bool) -> Result<api::node::CreateContainerRequest> {
        let ports = self.ports()?;
        let network = self.network_mode()?;
        let name = self.name.clone();
        let (auto_remove, publish_all) = (self.rm, self.publish_all);
        let attach_config = self.streams.attach_config(self.interactive, detached);
        if auto_remove && self.restart.as_ref().is_some_and(|r| r.condition != model::RestartCondition::No) {
            return Err(Error::Flag {
                flag: "--restart",
                value: "with --rm".into(),
                reason: "a container that is removed automatically on exit cannot have a restart policy".into(),
            });
        }
        Ok(api::node::CreateContainerRequest {
            secrets: Vec::new(),
            configs: Vec::new(),
            name,
            spec: Some(self.spec()?.into()),
            network: Some(network.into()),
            ports: ports.into_iter().map(Into::into).collect(),
            auto_remove,
            publish_all,
            attach_config: Some(attach_config.into()),
        })
    }

    fn ports(&self) -> Result<Vec<PortSpec>> {
        flags::all_ports(&self.publish)
    }

    fn network_mode(&self) -> Result<NetworkMode> {
        let invalid =
            |flag, value: &str, reason: &str| Err(Error::Flag { flag, value: value.into(), reason: reason.into() });
        let (aliases, links) = (self.network_alias.clone(), self.link.clone());
        let link_local = self.link_local_ip.clone();
        let first = FirstNetworkFlags { aliases, links, ip: self.ip, ip6: self.ip6, mac: self.mac_address, link_local };
        attachments(&self.network, first)
            .or_else(|error| invalid("--network", &self.network.join(" "), &error.to_string()))
    }

    fn mounts(&self) -> Result<Vec<Mount>> {
        let cwd = std::env::current_dir().map_err(|source| Error::File { action: "find", path: ".".into(), source })?;
        parse_flag("--volume-driver", self.volume_driver.as_deref().unwrap_or_default(), mounts::check_driver)?;
        let volumes = self.volume.iter().map(|value| parse_flag("--volume", value, |text| mounts::volume(text, &cwd)));
        let long = self.mount.iter().map(|value| parse_flag("--mount", value, |text| mounts::parse_mount(text, &cwd)));
        let others = self.tmpfs.iter().chain(&self.volumes_from).cloned().map(Ok);
        let all: Vec<Mount> = volumes.chain(long).chain(others).collect::<Result<_>>()?;
        for (index, mount) in all.iter().enumerate().filter(|(_, mount)| !mount.target.is_empty()) {
            if all[..index].iter().any(|other| other.target.trim_end_matches('/') == mount.target.trim_end_matches('/'))
            {
                let reason = "duplicate mount point: two mounts have this target".into();
                return Err(Error::Flag { flag: "--mount", value: mount.target.clone(), reason });
            }
        }
        Ok(all)
    }

    fn environment(&self) -> Result<std::collections::BTreeMap<String, String>> {
        let mut items = flags::env_files(&self.env_file)?;
        items.extend(self.env.iter().cloned());
        flags::environment(&items, |key| std::env::var(key).ok()).map_err(|error| Error::Flag {
            flag: "--env",
            value: self.env.join(" "),
            reason: error.to_string(),
        })
    }

    fn spec(self) -> Result<ContainerSpec> {
        let mounts = self.mounts()?;
        let env = self.environment()?;
        let unset_env = flags::unset_variables(&self.env, |key| std::env::var(key).ok());
        let healthcheck = self.healthcheck();
        let exposed = self.expose.iter().map(|value| parse_flag("--expose", value, flags::exposed));
        let exposed = exposed.collect::<Result<Vec<_>>>()?.concat();
        let limits = self.isolation.limits(self.limits.limits());
        let reservations =
            Reservations { memory: self.limits.memory_reservation.unwrap_or(0), ..Reservations::default() };
        let mut image_and_command = self.image_and_command.into_iter();
        let image = image_and_command.next().unwrap_or_default();
        let command: Vec<String> = image_and_command.collect();
        let entrypoint = self.entrypoint.map(|program| if program.is_empty() { Vec::new() } else { vec![program] });
        let (mut devices, mut device_requests) = (Vec::new(), self.gpus);
        for device in self.device {
            match device {
                flags::DeviceFlag::Path(device) => devices.push(device),
                flags::DeviceFlag::Request(request) => device_requests.push(request),
            }
        }
        let mut spec = ContainerSpec {
            image,
            entrypoint,
            command: (!command.is_empty()).then_some(command),
            env,
            unset_env,
            working_dir: self.workdir,
            user: self.user,
            group_add: self.group_add,
            hostname: self.hostname,
            domainname: self.domainname,
            labels: flags::all_labels(&self.label_file, &self.label)?,
            annotations: flags::labels(&self.annotation),
            tty: self.tty,
            open_stdin: self.interactive,
            stop_signal: self.stop_signal,
            stop_grace_period: self.stop_timeout.map(flags::grace_period),
            read_only: self.read_only,
            privileged: self.privileged,
            cap_add: self.cap_add,
            cap_drop: self.cap_drop,
            mounts,
            secrets: Vec::new(),
            configs: Vec::new(),
            healthcheck,
            extra_hosts: self.add_host,
            dns: self.dns,
            dns_search: self.dns_search,
            dns_options: self.dns_option,
            sysctls: flags::labels(&self.sysctl),
            ulimits: self.ulimit.into_iter().collect(),
            // As in Docker, 0 selects the default size. It must not mean unlimited, because a container could then fill
            // the node's memory.
            shm_size: self.shm_size.filter(|size| *size > 0),
            devices,
            device_requests,
            resources: Resources { limits, reservations },
            oom_score_adj: self.oom_score_adj,
            restart: self.restart.unwrap_or_default(),
            log: crate::opts::log_driver::config(self.log_driver.as_deref(), &self.log_opt)?,
            exposed,
            init: self.init,
            ..ContainerSpec::default()
        };
        self.isolation.apply(&mut spec)?;
        Ok(spec)
    }

    fn healthcheck(&self) -> Option<Healthcheck> {
        let test = match &self.health_cmd {
            _ if self.no_healthcheck => Some(HealthTest::Disabled),
            Some(command) => Some(HealthTest::Shell(command.clone())),
            None => None,
        };
        let check = Healthcheck {
            test,
            interval: self.health_interval,
            timeout: self.health_timeout,
            retries: self.health_retries,
            start_period: self.health_start_period,
            start_interval: self.health_start_interval,
        };
        (check != Healthcheck::default()).then_some(check)
    }
}

fn parse_flag<T>(flag: &'static str, value: &str, parser: impl Fn(&str) -> Result<T, ValueError>) -> Result<T> {
    parser(value).map_err(|error| Error::Flag {
        flag,
        value: value.chars().take(200).collect(),
        reason: error.to_string(),
    })
}

/// Creates a container and prints its ID.
pub async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let (cidfile, pull) = (args.streams.cidfile.clone(), args.pull.clone());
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
