//! Command-line flags that define a service.

use std::str::FromStr;
use std::time::Duration;

use docker_types::types;
use model::{FailureAction, HostEntry, Ulimit, UpdateOrder};

use super::container_flags::ContainerExtensionFlags;
use super::wait;
use crate::opts::{flags, service_flags};

/// Flags shared by `orca service create` and `orca service update`.
#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
pub struct CommonFlags {
    #[command(flatten)]
    pub wait: wait::WaitFlags,
    /// What the service's name resolves to: vip (a virtual IP) or dnsrr (the tasks' addresses)
    #[arg(long, value_name = "MODE", value_parser = endpoint_mode)]
    pub endpoint_mode: Option<String>,
    /// Run this instead of the image's ENTRYPOINT
    #[arg(long, value_name = "COMMAND", value_parser = service_flags::argv)]
    pub entrypoint: Option<Argv>,
    /// Shell command that tests the container's health
    #[arg(long, value_name = "COMMAND")]
    pub health_cmd: Option<String>,
    /// Interval of the health check
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub health_interval: Option<Duration>,
    /// Time after which a health check counts as failed
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub health_timeout: Option<Duration>,
    /// Number of failed checks in a row that make the container unhealthy
    #[arg(long, value_name = "NUMBER")]
    pub health_retries: Option<u32>,
    /// Time after the start in which failed checks do not count
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub health_start_period: Option<Duration>,
    /// Interval of the health check in the start period
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub health_start_interval: Option<Duration>,
    /// Turn off the image's health check
    #[arg(long)]
    pub no_healthcheck: bool,
    /// Test that must pass once before the other probes run, such as tcp=80,retries=30 ("none" to remove)
    #[arg(long, value_name = "PROBE")]
    pub probe_startup: Option<String>,
    /// Test that a task must pass to get traffic, such as http=80,path=/ready ("none" to remove)
    #[arg(long, value_name = "PROBE")]
    pub probe_readiness: Option<String>,
    /// Test whose failure replaces a task, such as grpc=9000,timeout=5s ("none" to remove)
    #[arg(long, value_name = "PROBE")]
    pub probe_liveness: Option<String>,
    /// Container hostname
    #[arg(long)]
    pub hostname: Option<String>,
    /// Start the command under an init process, which passes on signals and reaps zombies
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub init: Option<bool>,
    /// Limit CPUs per container
    #[arg(long, value_name = "CPUS", value_parser = flags::nano_cpus)]
    pub limit_cpu: Option<u64>,
    /// Limit memory per container
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    pub limit_memory: Option<u64>,
    /// Limit the number of processes and threads per container (0 = unlimited)
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    pub limit_pids: Option<i64>,
    /// Limit swap per container, in addition to its memory (-1 for unlimited swap)
    #[arg(long, value_name = "BYTES", value_parser = flags::memory_swap, allow_hyphen_values = true)]
    pub memory_swap: Option<i64>,
    /// How readily the kernel swaps out a task's memory (0 to 100, or -1 for the default)
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    pub memory_swappiness: Option<i64>,
    /// Reserve CPUs per container
    #[arg(long, value_name = "CPUS", value_parser = flags::nano_cpus)]
    pub reserve_cpu: Option<u64>,
    /// Reserve memory per container
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    pub reserve_memory: Option<u64>,
    /// Where the tasks' logs go: json-file, local, journald, syslog, fluentd, gelf, none
    #[arg(long, value_name = "DRIVER")]
    pub log_driver: Option<String>,
    /// Logging driver options
    #[arg(long, value_name = "KEY=VALUE")]
    pub log_opt: Vec<String>,
    /// Run at most this many of a job's tasks at a time
    #[arg(long, value_name = "NUMBER")]
    pub max_concurrent: Option<u32>,
    /// Do not resolve the image to a digest; each node uses its local image of that name
    #[arg(long)]
    pub no_resolve_image: bool,
    /// Store your registry credentials with the service, so that its nodes can pull the image
    #[arg(long)]
    pub with_registry_auth: bool,
    /// Proceed even if a protected path would also be served without its access rules
    #[arg(long)]
    pub allow_public: bool,
    #[command(flatten)]
    pub container_extensions: ContainerExtensionFlags,
    /// Make the OOM killer less or more likely to choose a task (-1000 to 1000)
    #[arg(long, value_name = "SCORE", allow_hyphen_values = true)]
    pub oom_score_adj: Option<i32>,
    /// Make the root filesystem read-only
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub read_only: Option<bool>,
    /// Number of tasks
    #[arg(long, value_name = "NUMBER")]
    pub replicas: Option<u32>,
    /// Run at most this many tasks on one node (0 = unlimited)
    #[arg(long, value_name = "NUMBER")]
    pub replicas_max_per_node: Option<u32>,
    /// When to restart a task: none, on-failure or any
    #[arg(long, value_name = "CONDITION", value_parser = service_flags::condition)]
    pub restart_condition: Option<String>,
    /// Delay between restart attempts
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub restart_delay: Option<Duration>,
    /// Restart a task at most this many times (0 = unlimited)
    #[arg(long, value_name = "NUMBER")]
    pub restart_max_attempts: Option<u64>,
    /// Reset the restart count once a container has run for this long
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub restart_window: Option<Duration>,
    #[command(flatten)]
    pub update: UpdateFlags,
    #[command(flatten)]
    pub rollback: RollbackFlags,
    #[command(flatten)]
    pub schedule: super::schedule_flags::ScheduleFlags,
    /// Set the number of replicas from the load, such as "min=1,max=10,cpu=70%" ("none" for a fixed number)
    #[arg(long, value_name = "SETTINGS")]
    pub autoscale: Option<String>,
    /// Number of replicas that updates, drains and volume moves leave available ("none" for all but the parallelism)
    #[arg(long, value_name = "NUMBER")]
    pub min_available: Option<String>,
    /// Keep tasks away from a service: "db", "db,required=false,topology=node.labels.zone" or "none"
    #[arg(long, value_name = "RULE")]
    pub anti_affinity: Vec<String>,
    /// Start new replicas in ascending order, and update and remove replicas in descending order
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub ordered: Option<bool>,
    /// Never run two containers of the service at the same time, even during node or network failures
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub singleton: Option<bool>,
    /// Time that a container has to stop before it is killed
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub stop_grace_period: Option<Duration>,
    /// Signal that asks the container to stop
    #[arg(long, value_name = "SIGNAL")]
    pub stop_signal: Option<String>,
    /// Give the command a terminal
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub tty: Option<bool>,
    /// Username or UID, optionally with a group name or GID
    #[arg(short, long, value_name = "USER[:GROUP]")]
    pub user: Option<String>,
    #[command(flatten)]
    pub volumes: super::volume_flags::VolumePolicyFlags,
    /// Directory in which the command starts
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
}

/// A command line that is given as one flag value and split into arguments.
pub type Argv = Vec<String>;

/// Flags that configure rolling updates.
#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
pub struct UpdateFlags {
    /// Try each new version as a canary first, such as steps=5/25,duration=5m,promote=auto ("none" to disable)
    #[arg(long, value_name = "SETTINGS")]
    pub update_canary: Option<String>,
    /// Delay between updates
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub update_delay: Option<Duration>,
    /// What to do if an update fails: pause, continue or rollback
    #[arg(long, value_name = "ACTION", value_parser = or_default::<FailureAction>)]
    pub update_failure_action: Option<FailureAction>,
    /// Share of tasks that may fail in an update, from 0 to 1
    #[arg(long, value_name = "RATIO")]
    pub update_max_failure_ratio: Option<f64>,
    /// How long to watch each updated task for failure
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub update_monitor: Option<Duration>,
    /// Update order: start-first or stop-first
    #[arg(long, value_name = "ORDER", value_parser = or_default::<UpdateOrder>)]
    pub update_order: Option<UpdateOrder>,
    /// Update this many tasks at a time (0 = all tasks)
    #[arg(long, value_name = "NUMBER")]
    pub update_parallelism: Option<u32>,
    /// Time without progress after which an update has failed, and a drain stops waiting (default 10m)
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub update_progress_deadline: Option<Duration>,
    /// Let an update wait for a task that restarts, until the progress deadline
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub update_tolerate_restarts: Option<bool>,
}

/// Flags that configure rollbacks.
#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
pub struct RollbackFlags {
    /// Delay between task rollbacks
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub rollback_delay: Option<Duration>,
    /// What to do if a rollback fails: pause or continue
    #[arg(long, value_name = "ACTION", value_parser = rollback_action)]
    pub rollback_failure_action: Option<FailureAction>,
    /// Share of tasks that may fail in a rollback, from 0 to 1
    #[arg(long, value_name = "RATIO")]
    pub rollback_max_failure_ratio: Option<f64>,
    /// How long to watch each rolled-back task for failure
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub rollback_monitor: Option<Duration>,
    /// Rollback order: start-first or stop-first
    #[arg(long, value_name = "ORDER", value_parser = or_default::<UpdateOrder>)]
    pub rollback_order: Option<UpdateOrder>,
    /// Roll back this many tasks at a time (0 = all tasks)
    #[arg(long, value_name = "NUMBER")]
    pub rollback_parallelism: Option<u32>,
    /// Time without progress after which a rollback has failed (default 10m)
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub rollback_progress_deadline: Option<Duration>,
    /// Let a rollback wait for a task that restarts, until the progress deadline
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    pub rollback_tolerate_restarts: Option<bool>,
}

/// Arguments of `orca service create`.
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    #[command(flatten)]
    pub common: CommonFlags,
    /// Add Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    pub cap_add: Vec<String>,
    /// Drop Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    pub cap_drop: Vec<String>,
    /// Mount a config: NAME, or source=NAME,target=PATH,uid=,gid=,mode=
    #[arg(long, value_name = "CONFIG", value_parser = service_flags::config)]
    pub config: Vec<types::ConfigFileReference>,
    /// Placement constraints, such as node.role==worker
    #[arg(long, value_name = "CONSTRAINT")]
    pub constraint: Vec<model::Constraint>,
    /// Container labels
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = flags::any_label())]
    pub container_label: Vec<String>,
    /// DNS server to use
    #[arg(long, value_name = "ADDRESS")]
    pub dns: Vec<model::NameServer>,
    /// Set DNS options
    #[arg(long, value_name = "OPTION")]
    pub dns_option: Vec<String>,
    /// Search domain for DNS lookups
    #[arg(long, value_name = "DOMAIN", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub dns_search: Vec<String>,
    /// Set environment variables; a KEY without a value is taken from the current environment
    #[arg(short, long, value_name = "KEY[=VALUE]", value_parser = flags::any_text())]
    pub env: Vec<String>,
    /// File of environment variables to set
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<std::path::PathBuf>,
    /// Reserve user defined resources on the node: KIND=COUNT
    #[arg(long, value_name = "KIND=COUNT", value_parser = service_flags::generic)]
    pub generic_resource: Vec<(String, u64)>,
    /// Add the process to a supplementary group
    #[arg(long, value_name = "GROUP")]
    pub group: Vec<String>,
    /// Add an entry to /etc/hosts (host:ip)
    #[arg(long, value_name = "HOST:ADDRESS", value_parser = flags::extra_host)]
    pub host: Vec<HostEntry>,
    /// Service labels
    #[arg(short, long, value_name = "KEY[=VALUE]", value_parser = flags::any_label())]
    pub label: Vec<String>,
    /// How tasks are scheduled: replicated, global, replicated-job or global-job
    #[arg(long, default_value = "replicated")]
    #[arg(default_value_if("schedule", clap::builder::ArgPredicate::IsPresent, "replicated-job"))]
    pub mode: String,
    /// Mount a volume or another filesystem, such as type=volume,source=NAME,target=PATH
    #[arg(long, value_name = "MOUNT")]
    pub mount: Vec<String>,
    /// Service name
    #[arg(long)]
    pub name: Option<String>,
    /// Network attachments: NAME, or name=NAME,alias=ALIAS
    #[arg(long, value_name = "NETWORK", value_parser = service_flags::network)]
    pub network: Vec<types::NetworkAttachmentConfig>,
    /// Add a placement preference: spread=node.labels.KEY
    #[arg(long, value_name = "PREFERENCE", value_parser = service_flags::preference)]
    pub placement_pref: Vec<types::PlacementPreference>,
    /// Publish a port on the nodes: PUBLISHED:TARGET[/PROTOCOL], or published=,target=,protocol=,mode=
    #[arg(short, long, value_name = "PORT")]
    pub publish: Vec<String>,
    /// Route HTTP requests to the service: HOST[/PATH]:PORT, or host=,target=,path=,tls=,…
    #[arg(long, value_name = "ROUTE")]
    pub route: Vec<model::RouteSpec>,
    /// Give the service another name on its networks: name=NAME,port=PORT:TARGET,headless=,…
    #[arg(long, value_name = "ENDPOINT")]
    pub endpoint: Vec<model::NamedEndpoint>,
    /// Mount a secret: NAME, or source=NAME,target=PATH,uid=,gid=,mode=
    #[arg(long, value_name = "SECRET", value_parser = service_flags::secret)]
    pub secret: Vec<types::SecretReference>,
    /// Set namespaced kernel parameters (sysctls)
    #[arg(long, value_name = "KEY=VALUE")]
    pub sysctl: Vec<String>,
    /// Ulimit options: NAME=SOFT[:HARD]
    #[arg(long, value_name = "LIMIT", value_parser = flags::ulimit)]
    pub ulimit: Vec<(String, Ulimit)>,
    /// Image, followed by an optional command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "IMAGE", value_parser = flags::any_text())]
    pub image_and_command: Vec<String>,
}

fn endpoint_mode(value: &str) -> Result<String, String> {
    match value.to_ascii_lowercase().as_str() {
        "" | "vip" => Ok("vip".into()),
        "dnsrr" => Ok("dnsrr".into()),
        _ => Err("expected vip or dnsrr".into()),
    }
}

/// Parses a keyword. As in Docker, an empty value means the default.
fn or_default<T: FromStr + Default>(value: &str) -> Result<T, T::Err> {
    if value.is_empty() { Ok(T::default()) } else { value.parse() }
}

fn rollback_action(value: &str) -> Result<FailureAction, String> {
    match or_default::<FailureAction>(value) {
        Ok(action @ (FailureAction::Pause | FailureAction::Continue)) => Ok(action),
        _ => Err("expected pause or continue".into()),
    }
}
