//! The command line, which follows runc 1.4.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Parser, Subcommand, ValueEnum};
use oci_spec::runtime::Capability;

use crate::log::Log;

/// The file name under which the `orca` binary acts as `orca runtime`.
pub const PROGRAM: &str = "orca-runtime";

/// Run OCI bundles with runc's command line
#[derive(Debug, Parser)]
#[command(name = PROGRAM, args_override_self = true, disable_version_flag = true)]
// dockerd looks for the word "version".
#[command(version = concat!("version ", env!("CARGO_PKG_VERSION"), "\nspec: 1.2.1"))]
pub struct Cli {
    /// Directory for the state of containers (default: /run/orca-runtime, or in XDG_RUNTIME_DIR without root)
    #[arg(long, value_name = "DIRECTORY")]
    pub root: Option<PathBuf>,
    #[command(flatten)]
    pub log: Log,
    /// Create a systemd scope, from a cgroupsPath of the form SLICE:PREFIX:NAME
    #[arg(long)]
    pub systemd_cgroup: bool,
    /// Run a container that has no limits without a cgroup, if creating one is not permitted
    #[arg(long, default_value = "auto")]
    pub rootless: Rootless,
    /// This process already runs from a write-protected executable
    #[arg(long, hide = true)]
    pub sealed: bool,
    /// Print the version
    #[arg(short = 'v', long = "version", action = ArgAction::Version)]
    _version: Option<bool>,
    #[command(subcommand)]
    pub command: Command,
}

/// The values of `--rootless`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Rootless {
    Auto,
    True,
    False,
}

/// The values of `--format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Table,
    Json,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a container, which waits for `start`
    Create(CreateArgs),
    /// Start a created container
    Start { id: String },
    /// Create and start a container
    Run(RunArgs),
    /// Run a command in a container
    #[command(override_usage = "orca-runtime exec [OPTIONS] <ID> [COMMAND]...")]
    Exec(Box<ExecArgs>),
    /// Send a signal to a container's main process
    Kill {
        /// Signal every process of the container
        #[arg(short, long)]
        all: bool,
        id: String,
        #[arg(default_value = "TERM", value_parser = parse_signal)]
        signal: i32,
    },
    /// Delete a container
    Delete {
        /// Kill a running container, and ignore a missing one
        #[arg(short, long)]
        force: bool,
        id: String,
    },
    /// Suspend all processes of a container
    Pause { id: String },
    /// Resume a paused container
    Resume { id: String },
    /// Change the limits of a container
    #[command(allow_negative_numbers = true)]
    Update(Box<UpdateArgs>),
    /// Print the state of a container
    State { id: String },
    /// List containers
    List {
        /// Output format
        #[arg(short, long, default_value = "table")]
        format: Format,
        /// Print only IDs
        #[arg(short, long)]
        quiet: bool,
    },
    /// List the processes of a container
    #[command(override_usage = "orca-runtime ps [OPTIONS] <ID> [PS_OPTIONS]...")]
    Ps {
        /// Output format
        #[arg(short, long, default_value = "table")]
        format: Format,
        #[command(flatten)]
        operands: Operands,
    },
    /// Print resource usage and OOM kills until a container stops
    Events {
        /// Time between samples
        #[arg(long, default_value = "5s", value_parser = model::duration::parse)]
        interval: Duration,
        /// Print one sample and exit
        #[arg(long)]
        stats: bool,
        id: String,
    },
    /// Print the supported features
    Features,
    /// Write an example config.json
    Spec {
        /// Directory of the bundle
        #[arg(short, long, default_value = ".")]
        bundle: PathBuf,
        /// Map the current user to root in a user namespace
        #[arg(long)]
        rootless: bool,
    },
    // Podman assumes support for checkpoints if `checkpoint --help` succeeds.
    #[command(hide = true, alias = "restore", disable_help_flag = true)]
    Checkpoint {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        _args: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub struct Operands {
    /// The container's ID. Everything after it is passed on
    #[arg(required = true, trailing_var_arg = true, value_name = "ID")]
    words: Vec<String>,
}

impl Operands {
    /// Returns the container's ID.
    pub fn id(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    /// Returns the words after the ID and an optional `--`.
    pub fn rest(&self) -> &[String] {
        match self.words.as_slice() {
            [_, separator, rest @ ..] if separator == "--" => rest,
            [_, rest @ ..] => rest,
            [] => &[],
        }
    }
}

#[derive(Debug, Args)]
pub struct LaunchArgs {
    /// Unix socket that receives the master of the process's terminal
    #[arg(long, value_name = "PATH")]
    pub console_socket: Option<PathBuf>,
    /// Unix socket that receives a pidfd of the process
    #[arg(long, value_name = "PATH")]
    pub pidfd_socket: Option<PathBuf>,
    /// File that receives the process's PID
    #[arg(long, value_name = "PATH")]
    pub pid_file: Option<PathBuf>,
    /// Pass on this many descriptors after standard error
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    pub preserve_fds: u16,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Directory that contains config.json
    #[arg(short, long, default_value = ".")]
    pub bundle: PathBuf,
    #[command(flatten)]
    pub launch: LaunchArgs,
    /// Avoid pivot_root, for a host that runs from an initramfs. This isolates less
    #[arg(long)]
    pub no_pivot: bool,
    /// Share the caller's session keyring
    #[arg(long)]
    pub no_new_keyring: bool,
    pub id: String,
}

#[derive(Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    pub create: CreateArgs,
    /// Do not wait for the container
    #[arg(short, long)]
    pub detach: bool,
    /// Keep the container's state after it exits
    #[arg(long)]
    pub keep: bool,
    /// Has no effect, because this runtime is never a subreaper
    #[arg(long = "no-subreaper", hide = true)]
    _no_subreaper: bool,
}

#[derive(Debug, Args)]
pub struct ExecArgs {
    #[command(flatten)]
    pub launch: LaunchArgs,
    /// Do not wait for the command
    #[arg(short, long)]
    pub detach: bool,
    /// Wait for a paused container to be resumed
    #[arg(long)]
    pub ignore_paused: bool,
    /// JSON file that describes the process, in place of the command and the options below
    #[arg(short, long, value_name = "FILE")]
    pub process: Option<PathBuf>,
    /// Working directory
    #[arg(long)]
    pub cwd: Option<PathBuf>,
    /// Set an environment variable
    #[arg(short, long, value_name = "NAME=VALUE")]
    pub env: Vec<String>,
    /// Allocate a terminal
    #[arg(short, long)]
    pub tty: bool,
    /// Numeric user and group
    #[arg(short, long, value_name = "UID[:GID]", value_parser = parse_user)]
    pub user: Option<(u32, Option<u32>)>,
    /// Add a supplementary group
    #[arg(short = 'g', long, value_name = "GID", value_parser = parse_id)]
    pub additional_gids: Vec<u32>,
    /// Add a capability
    #[arg(short, long, value_parser = parse_capability)]
    pub cap: Vec<Capability>,
    /// SELinux label
    #[arg(long, value_name = "LABEL")]
    pub process_label: Option<String>,
    /// AppArmor profile
    #[arg(long, value_name = "PROFILE")]
    pub apparmor: Option<String>,
    /// Prevent the process from gaining privileges
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub no_new_privs: Option<bool>,
    #[command(flatten)]
    pub operands: Operands,
}

#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// JSON file in the format of linux.resources, or - for standard input, in place of the other options
    #[arg(short, long, value_name = "FILE")]
    pub resources: Option<PathBuf>,
    /// Relative block I/O weight, from 10 to 1000
    #[arg(long)]
    pub blkio_weight: Option<u16>,
    /// Length of a CPU period, in microseconds
    #[arg(long)]
    pub cpu_period: Option<u64>,
    /// CPU time per period in microseconds, or -1
    #[arg(long)]
    pub cpu_quota: Option<i64>,
    /// Unused CPU time that may accumulate, in microseconds
    #[arg(long)]
    pub cpu_burst: Option<u64>,
    /// Relative CPU weight
    #[arg(long)]
    pub cpu_share: Option<u64>,
    /// 1 for the lowest CPU priority, or 0
    #[arg(long)]
    pub cpu_idle: Option<i64>,
    /// Length of a real-time period, in microseconds
    #[arg(long)]
    pub cpu_rt_period: Option<u64>,
    /// Real-time CPU time per period, in microseconds
    #[arg(long)]
    pub cpu_rt_runtime: Option<i64>,
    /// Allowed CPUs
    #[arg(long)]
    pub cpuset_cpus: Option<String>,
    /// Allowed memory nodes
    #[arg(long)]
    pub cpuset_mems: Option<String>,
    /// Memory limit, such as 64m, or -1
    #[arg(long, value_parser = model::size::parse_signed)]
    pub memory: Option<i64>,
    /// Soft memory limit
    #[arg(long, value_parser = model::size::parse_signed)]
    pub memory_reservation: Option<i64>,
    /// Limit on memory plus swap, or -1
    #[arg(long, value_parser = model::size::parse_signed)]
    pub memory_swap: Option<i64>,
    /// Limit on processes and threads, or -1
    #[arg(long)]
    pub pids_limit: Option<i64>,
    pub id: String,
}

fn parse_signal(text: &str) -> Result<i32, &'static str> {
    // Signal 0 tests whether the container runs.
    if text == "0" { Ok(0) } else { model::signal::parse(text).ok_or("unknown signal") }
}

fn parse_id(text: &str) -> Result<u32, &'static str> {
    // To setresuid(2), the largest value means "unchanged", which would leave the process root.
    text.parse().ok().filter(|id| *id != u32::MAX).ok_or("expected a number below 4294967295")
}

fn parse_user(text: &str) -> Result<(u32, Option<u32>), &'static str> {
    match text.split_once(':') {
        Some((uid, gid)) => Ok((parse_id(uid)?, Some(parse_id(gid)?))),
        None => Ok((parse_id(text)?, None)),
    }
}

fn parse_capability(text: &str) -> serde_json::Result<Capability> {
    serde_json::from_value(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Command {
        let words = std::iter::once(PROGRAM).chain(line.split(' '));
        Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}")).command
    }

    #[test]
    fn accepts_the_command_lines_of_containerd_buildkit_and_conmon() {
        for line in [
            "--root /r --debug --log /l --log-format json --systemd-cgroup --rootless=true state c",
            "--systemd-cgroup --systemd-cgroup --log-format=json --log /a --log /b start c",
            "create --bundle /b --pid-file /p --console-socket /s --no-pivot --no-new-keyring --preserve-fds 1 c",
            "run --bundle /b --keep c",
            "exec --pid-file /p --process /f --detach --console-socket /s c",
            "kill --all c 37",
            "update --resources=- c",
            "update --resources - c",
            "update --memory-swap -1 c",
            "events --interval=5s c",
            "list --format=json",
            "ps --format table c -ef",
            "checkpoint --help",
            "restore --image-path /i -no-subreaper c",
        ] {
            parse(line);
        }
    }

    #[test]
    fn options_after_the_id_belong_to_the_command() {
        for line in ["exec c id -u 0", "exec c -- id -u 0"] {
            let Command::Exec(args) = parse(line) else { panic!("{line}") };
            assert_eq!(args.user, None);
            assert_eq!(args.operands.rest(), ["id", "-u", "0"]);
        }
    }

    /// CVE-2026-30892 in crun.
    #[test]
    fn user_never_defaults_to_root() {
        assert_eq!(parse_user("1"), Ok((1, None)));
        assert_eq!(parse_user("1:2"), Ok((1, Some(2))));
        for text in ["", ":1", "1:", "web", "-1", "1:2:3", "4294967295", "4294967296"] {
            assert!(parse_user(text).is_err(), "{text}");
        }
    }
}
