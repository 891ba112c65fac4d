//! The flags of `run` and `create`, which fill Docker's create request as in Docker's CLI. The converter of the
//! Engine API then gives the request its meaning.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::node::CreateContainerRequest;
use clap::Args;
use docker_types::container::{ContainerCreate, HostConfig, Resources, container_create};
use docker_types::convert::nanos;
use docker_types::parse;
use docker_types::types::{DeviceRequest, Empty, HealthConfig, LogConfig, PortBinding, PortMap, RestartPolicy, Ulimit};
use model::AttachConfig;

use super::limits::LimitArgs;
use super::security_flags::IsolationArgs;
use crate::error::Result;
use crate::opts::attachment::NetworkArgs;
use crate::opts::flags::{self, DeviceFlag, capabilities, list};
use crate::opts::{invalid, mounts};

/// The flags that describe a new container.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Name of the container
    #[arg(long)]
    pub name: Option<String>,
    /// Remove the container and its anonymous volumes after it exits
    #[arg(long)]
    pub rm: bool,
    /// Give the command a terminal
    #[arg(short, long)]
    pub tty: bool,
    /// Give the container a standard input that stays open
    #[arg(short, long)]
    pub interactive: bool,
    /// Set an environment variable; KEY alone takes its value from the local environment, or unsets the variable if it
    /// has none
    #[arg(short, long, value_name = "KEY[=VALUE]", value_parser = flags::any_text())]
    pub env: Vec<String>,
    /// File of environment variables to set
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
    /// Mount the same volumes as this container
    #[arg(long, value_name = "CONTAINER[:ro]")]
    pub volumes_from: Vec<String>,
    /// Volume driver for the volumes of --volume
    #[arg(long, value_name = "DRIVER")]
    pub volume_driver: Option<String>,
    /// Mount the API socket at /var/run/docker.sock, which gives the container root access to the host
    #[arg(long)]
    pub use_api_socket: bool,
    /// Forward a port of the host to the container: [IP:][PUBLISHED:]TARGET[/udp]
    #[arg(short, long, value_name = "PORT")]
    pub publish: Vec<String>,
    /// Declare ports, which only -P publishes: PORT[-PORT][/udp]
    #[arg(long, value_name = "PORT")]
    pub expose: Vec<String>,
    /// Give every exposed port a free port on the host
    #[arg(short = 'P', long)]
    pub publish_all: bool,
    #[command(flatten)]
    pub networks: NetworkArgs,
    /// Reach another container under a host name alias (sets no environment variables)
    #[arg(long, value_name = "CONTAINER[:ALIAS]")]
    pub link: Vec<String>,
    #[command(flatten)]
    pub limits: LimitArgs,
    /// User name or UID, and optionally group name or GID
    #[arg(short, long, value_name = "USER[:GROUP]")]
    pub user: Option<String>,
    /// Add the process to a supplementary group
    #[arg(long, value_name = "GROUP")]
    pub group_add: Vec<String>,
    /// Directory in which the command starts
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Run this instead of the image's ENTRYPOINT; an empty value clears it
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,
    /// Container host name
    #[arg(short = 'h', long)]
    pub hostname: Option<String>,
    /// Container NIS domain name
    #[arg(long)]
    pub domainname: Option<String>,
    /// Set metadata on the container
    #[arg(short, long, value_name = "KEY[=VALUE]", value_parser = flags::any_label())]
    pub label: Vec<String>,
    /// Read labels from a file, one KEY=VALUE per line
    #[arg(long, value_name = "FILE")]
    pub label_file: Vec<PathBuf>,
    /// Add an OCI annotation to the container
    #[arg(long, value_name = "KEY=VALUE")]
    pub annotation: Vec<String>,
    /// Make the root filesystem read-only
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
    /// When to restart the container after it exits: no, always, unless-stopped or on-failure[:max]
    #[arg(long, value_name = "POLICY", value_parser = flags::restart)]
    pub restart: Option<RestartPolicy>,
    /// Signal that asks the container to stop
    #[arg(long, value_name = "SIGNAL")]
    pub stop_signal: Option<String>,
    /// Seconds to wait after the stop signal before sending SIGKILL; -1 waits indefinitely
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    pub stop_timeout: Option<i64>,
    /// Add an entry to /etc/hosts
    #[arg(long, value_name = "HOST:ADDRESS")]
    pub add_host: Vec<String>,
    /// DNS server to use
    #[arg(long, value_name = "ADDRESS")]
    pub dns: Vec<model::NameServer>,
    /// Search domain for DNS lookups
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
    pub ulimit: Vec<(String, model::Ulimit)>,
    /// Size of /dev/shm
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    pub shm_size: Option<u64>,
    /// Give the container a device of the host: PATH[:PATH][:rwm], or a CDI device such as vendor.com/class=name
    #[arg(long, value_name = "DEVICE", value_parser = flags::device_flag)]
    pub device: Vec<flags::DeviceFlag>,
    /// GPUs that the container may use: all, a number, or "device=ID,…"
    #[arg(long, value_name = "GPUS", value_parser = flags::gpus)]
    pub gpus: Vec<DeviceRequest>,
    /// Adjust the container's OOM killer score
    #[arg(long, value_name = "SCORE", allow_hyphen_values = true)]
    pub oom_score_adj: Option<i32>,
    /// Where the container's logs go: json-file, local, journald, syslog, fluentd, gelf or none
    #[arg(long, value_name = "DRIVER")]
    pub log_driver: Option<String>,
    /// Log driver options
    #[arg(long, value_name = "KEY=VALUE")]
    pub log_opt: Vec<String>,
    /// Shell command that tests the container's health
    #[arg(long, value_name = "COMMAND")]
    pub health_cmd: Option<String>,
    /// Time between health checks
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub health_interval: Option<Duration>,
    /// Time after which a health check counts as failed
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub health_timeout: Option<Duration>,
    /// Number of failed checks in a row that make the container unhealthy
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
    /// Start the command under an init process, which passes on signals and reaps zombies
    #[arg(long)]
    pub init: bool,
    #[command(flatten)]
    pub streams: StreamArgs,
    #[command(flatten)]
    pub pull: crate::registry::PullFlags,
    /// Namespace, security and resource limit options
    #[command(flatten)]
    pub isolation: IsolationArgs,
    /// Print help (-h sets the host name, as in Docker)
    #[arg(long, action = clap::ArgAction::Help)]
    pub help: Option<bool>,
    /// Image, followed by the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "IMAGE", value_parser = flags::any_text())]
    pub image_and_command: Vec<String>,
}

impl CreateArgs {
    /// Builds the create request, and prints its warnings. Set `detached` if the client will not attach.
    pub fn request(mut self, detached: bool) -> Result<CreateContainerRequest> {
        let name = self.name.take();
        let mut warnings = Vec::new();
        if self.use_api_socket {
            self.volume.push(format!("{0}:{0}", model::api_socket::DOCKER_SOCKET));
            warnings.push("--use-api-socket copies no registry logins; log in inside the container".to_owned());
        }

        let request = container_create(self.body(detached)?, &mut warnings)?;

        warnings.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
        Ok(CreateContainerRequest { name, ..request })
    }

    fn body(self, detached: bool) -> Result<ContainerCreate> {
        let attach = self.streams.attach_config(self.interactive, detached);
        let (network_mode, networking_config) =
            self.networks.config().map_err(invalid("--network", &self.networks.network.join(" ")))?;

        let port_bindings = port_bindings(&self.publish)?;
        let mut exposed = flags::all_exposed(&self.expose)?;
        exposed.extend(port_bindings.0.keys().cloned());

        Ok(ContainerCreate {
            image: self.image_and_command.first().cloned().unwrap_or_default(),
            cmd: list(self.image_and_command.iter().skip(1).cloned().collect()),
            entrypoint: self.entrypoint.clone().map(|program| vec![program]),
            env: flags::env_entries(&flags::env_files(&self.env_file)?, &self.env, flags::variable),
            hostname: self.hostname.clone().unwrap_or_default(),
            domainname: self.domainname.clone().unwrap_or_default(),
            user: self.user.clone().unwrap_or_default(),
            working_dir: self.workdir.clone().unwrap_or_default(),
            labels: flags::all_labels(&self.label_file, &self.label)?,
            attach_stdin: attach.stdin,
            attach_stdout: attach.stdout,
            attach_stderr: attach.stderr,
            tty: self.tty,
            open_stdin: self.interactive,
            stdin_once: self.interactive && attach.stdin,
            exposed_ports: set(exposed),
            volumes: set(self.volume.iter().filter(|value| is_anonymous(value)).cloned()),
            healthcheck: self.healthcheck(),
            stop_signal: self.stop_signal.clone().unwrap_or_default(),
            stop_timeout: self.stop_timeout,
            networking_config,
            host_config: HostConfig {
                network_mode,
                port_bindings,
                container_id_file: attach.id_file,
                ..self.host_config()?
            },
            ..ContainerCreate::default()
        })
    }

    fn host_config(self) -> Result<HostConfig> {
        let cwd = sys::path::working_dir().unwrap_or_default();
        let mounts = self.mount.iter().map(|value| parse::mount_flag(value, &cwd).map_err(invalid("--mount", value)));
        let tmpfs = self.tmpfs.iter().map(|value| value.split_once(':').unwrap_or((value, "")));
        let log_config = self.log_config()?;

        let ulimit = |(name, limit): (String, model::Ulimit)| Ulimit { name, soft: limit.soft, hard: limit.hard };
        let mut resources = Resources {
            ulimits: Some(BTreeMap::from_iter(self.ulimit).into_iter().map(ulimit).collect()),
            device_requests: Some(self.gpus),
            ..self.limits.resources()
        };
        for device in self.device {
            match device {
                DeviceFlag::Path(device) => resources.devices.get_or_insert_default().push(device),
                DeviceFlag::Request(request) => resources.device_requests.get_or_insert_default().push(request),
            }
        }

        self.isolation.apply(HostConfig {
            binds: list(binds(&self.volume, &cwd)?),
            mounts: mounts.collect::<Result<_>>()?,
            tmpfs: tmpfs.map(|(target, options)| (target.to_owned(), options.to_owned())).collect(),
            volumes_from: list(self.volumes_from),
            volume_driver: self.volume_driver.unwrap_or_default(),
            log_config,
            restart_policy: self.restart.unwrap_or_default(),
            auto_remove: self.rm,
            annotations: flags::labels(&self.annotation),
            cap_add: list(capabilities(&self.cap_add)),
            cap_drop: list(capabilities(&self.cap_drop)),
            dns: list(self.dns),
            dns_options: Some(self.dns_option),
            dns_search: Some(self.dns_search),
            extra_hosts: list(self.add_host.iter().map(|entry| host_entry(entry)).collect()),
            group_add: list(self.group_add),
            links: list(self.link),
            oom_score_adj: self.oom_score_adj.unwrap_or_default(),
            privileged: self.privileged,
            publish_all_ports: self.publish_all,
            readonly_rootfs: self.read_only,
            shm_size: self.shm_size.unwrap_or_default(),
            sysctls: flags::labels(&self.sysctl),
            init: self.init.then_some(true),
            resources,
            ..HostConfig::default()
        })
    }

    fn healthcheck(&self) -> HealthConfig {
        HealthConfig {
            test: match self.health_cmd.as_deref() {
                _ if self.no_healthcheck => vec!["NONE".into()],
                None | Some("") => Vec::new(),
                Some(command) => vec!["CMD-SHELL".into(), command.into()],
            },
            interval: self.health_interval.map(nanos),
            timeout: self.health_timeout.map(nanos),
            start_period: self.health_start_period.map(nanos),
            start_interval: self.health_start_interval.map(nanos),
            retries: self.health_retries,
        }
    }

    fn log_config(&self) -> Result<LogConfig> {
        let kind = self.log_driver.clone().unwrap_or_default();
        if kind == "none" && !self.log_opt.is_empty() {
            return Err(invalid("--log-opt", &self.log_opt.join(" "))("the logging driver none has no options".into()));
        }
        Ok(LogConfig { kind, config: flags::labels(&self.log_opt) })
    }
}

fn set(keys: impl IntoIterator<Item = String>) -> BTreeMap<String, Empty> {
    keys.into_iter().map(|key| (key, Empty {})).collect()
}

fn is_anonymous(volume: &str) -> bool {
    volume.starts_with('/') && !volume.contains(':')
}

/// Returns the values of `--volume` that have a source, once each, with relative paths resolved against `cwd`.
fn binds(volumes: &[String], cwd: &Path) -> Result<Vec<String>> {
    let resolve = |value: &String| match value.split_once(':').filter(|_| value.starts_with('.')) {
        Some((path, rest)) => {
            Ok(format!("{}:{rest}", mounts::absolute(cwd, path).map_err(invalid("--volume", value))?))
        }
        None => Ok(value.clone()),
    };

    let mut seen = BTreeSet::new();
    volumes.iter().filter(|value| !is_anonymous(value) && seen.insert(*value)).map(resolve).collect()
}

fn port_bindings(values: &[String]) -> Result<PortMap> {
    let mut bindings = PortMap::default();
    for port in flags::all_ports(values)? {
        let range = port.choose_from.map(|range| format!("{}-{}", range.first, range.last));
        let binding = PortBinding {
            host_ip: port.host_ip.map(|address| address.to_string()).unwrap_or_default(),
            host_port: port.published.map(|number| number.to_string()).or(range).unwrap_or_default(),
        };
        let key = format!("{}/{}", port.target, port.protocol);
        bindings.0.entry(key).or_default().get_or_insert_default().push(binding);
    }
    Ok(bindings)
}

/// Writes an `--add-host` value as `HOST:ADDRESS`, without brackets.
fn host_entry(value: &str) -> String {
    value.replacen('=', ":", 1).replace(['[', ']'], "")
}

/// Options for attaching to a new container and recording its ID
#[derive(Debug, Args)]
pub struct StreamArgs {
    /// Attach only to these streams: stdin, stdout, stderr
    #[arg(short, long, value_name = "STREAM", value_parser = ["stdin", "stdout", "stderr"], ignore_case = true)]
    pub attach: Vec<String>,
    /// Save the container's ID in this file, which must not exist
    #[arg(long, value_name = "FILE")]
    pub cidfile: Option<String>,
}

impl StreamArgs {
    /// Returns the path of `--cidfile`, unless it is empty.
    pub fn id_file(&self) -> Option<std::path::PathBuf> {
        self.cidfile.as_ref().filter(|path| !path.is_empty()).map(Into::into)
    }

    /// Returns the streams to attach and the container ID file. With `detached`, no stream is attached.
    pub fn attach_config(&self, interactive: bool, detached: bool) -> AttachConfig {
        let attaches = |stream: &str| !detached && self.attach.iter().any(|name| name.eq_ignore_ascii_case(stream));
        let all = !detached && self.attach.is_empty();
        let id_file = self.cidfile.clone().unwrap_or_default();
        AttachConfig {
            stdin: !detached && interactive || attaches("stdin"),
            stdout: all || attaches("stdout"),
            stderr: all || attaches("stderr"),
            id_file,
            ..AttachConfig::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use model::{AttachmentSpec, ContainerSpec, NetworkMode};

    use super::*;

    #[derive(Parser)]
    #[command(disable_help_flag = true)]
    struct TestCli {
        #[command(flatten)]
        args: CreateArgs,
    }

    fn request(flags: &str) -> Result<CreateContainerRequest> {
        let words = ["create"].into_iter().chain(flags.split_whitespace()).chain(["busybox"]);
        TestCli::try_parse_from(words).unwrap().args.request(false)
    }

    fn spec(flags: &str) -> ContainerSpec {
        request(flags).unwrap().spec.unwrap().try_into().unwrap()
    }

    fn network(flags: &str) -> NetworkMode {
        request(flags).unwrap().network.unwrap().try_into().unwrap()
    }

    #[test]
    fn empty_value_is_the_same_as_no_flag() {
        for flag in "user hostname workdir stop-signal log-driver mac-address cidfile ip health-cmd".split(' ') {
            assert_eq!(request(&format!("--{flag}=")).unwrap(), request("").unwrap(), "{flag}");
        }
    }

    #[test]
    fn repeated_flags_are_merged() {
        for (given, same) in [
            ("-v data:/a -v data:/a", "-v data:/a"),
            ("-v /a -v data:/a", "-v data:/a"),
            ("-v /a --tmpfs /a --tmpfs /a", "--tmpfs /a"),
            ("-e NOBODYS=x -e NOBODYS", "-e NOBODYS"),
            ("--cpus 1/2", "--cpus 0.5"),
        ] {
            assert_eq!(spec(given), spec(same), "{given}");
        }
    }

    #[test]
    fn networks_keep_their_order_and_options() {
        let options = "ip=10.7.0.9,alias=a,alias=b,mac-address=02:42:00:00:00:09,gw-priority=1,\
            driver-opt=com.docker.network.endpoint.ifname=lan,link-local-ip=169.254.7.8";
        let flags =
            format!("--net c --net b --net a --net name=front,{options} --net-alias db --link /cache:/web/store");

        let named = |network: &str| AttachmentSpec { network: network.into(), ..AttachmentSpec::default() };
        let front = AttachmentSpec {
            aliases: vec!["a".into(), "b".into()],
            ipv4_address: Some("10.7.0.9".parse().unwrap()),
            mac_address: Some("02:42:00:00:00:09".parse().unwrap()),
            interface_name: Some("lan".into()),
            link_local: vec!["169.254.7.8".parse().unwrap()],
            gateway_priority: 1,
            ..named("front")
        };
        let first = AttachmentSpec {
            aliases: vec!["db".into()],
            links: [("store".into(), "cache".into())].into(),
            ..named("c")
        };
        assert_eq!(network(&flags).attachments(), [front, first, named("b"), named("a")]);
        assert_eq!(network("").attachments(), [named("bridge")]);
        assert_eq!(network("--net none"), NetworkMode::None);
    }

    #[test]
    fn invalid_flags_are_rejected() {
        for (flags, expected) in [
            ("--net a --net host", "cannot be combined"),
            ("--net a --net container:web", "cannot be combined"),
            ("--net a --net a", "twice"),
            ("--net host --net-alias a", "user-defined networks"),
            ("--net container:", "expected container:"),
            ("--net name=a,ip=10.7.0.9 --ip 10.7.0.9", "ip is specified twice"),
            ("--net ip=10.7.0.9", "missing network name"),
            ("--net name=a,colour=red", "colour"),
            ("--net name=a,ip=::1", "IPv4 address"),
            ("--net name=a,link-local-ip=10.0.0.1", "not link-local"),
            ("--net name=a,mac-address=ff:ff:ff:ff:ff:ff", "invalid MAC address"),
            ("--link :x", "expected CONTAINER"),
            ("--memory-swappiness 101", "0-100"),
            ("-v one:/a -v two:/a", "Duplicate mount point"),
        ] {
            let error = request(flags).unwrap_err().to_string();
            assert!(error.contains(expected), "{flags}: {error}");
        }
    }
}
