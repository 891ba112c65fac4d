//! The protocol between the agent and a shim: the files in a bundle directory and the messages on its socket.
//!
//! The agent writes [`CONFIG_FILE`] (an OCI runtime config) and [`SPEC_FILE`] (a [`ShimSpec`]) into a directory and
//! executes `orca shim --bundle DIR`. The shim prints a [`Report`] as one line of JSON on its standard output and
//! closes it. The two then exchange [`frame`]s over [`SOCKET_FILE`]. When the container exits, the shim writes an
//! [`ExitRecord`] to [`EXIT_FILE`]. If the container never ran, it writes a [`Failure`] to [`ERROR_FILE`].
//!
//! These formats are frozen per release, because a daemon must be able to control shims that the previous version
//! started. Fields may only be added, with a default. A change that an older reader would misinterpret requires a new
//! version.

mod lease;
mod messages;
mod userns;

pub mod frame;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::{AttachConfig, FluentdDelivery, GelfDelivery, LogAddress, SyslogFormat};

pub use lease::{Lease, lease_text, parse_lease};
pub use messages::*;
pub use userns::{IdMap, IdRange, StagedBind, UsernsConfig};

/// The version of [`ShimSpec`], [`ExitRecord`] and [`Failure`] that this build writes, and the newest version that it
/// reads.
pub const SPEC_VERSION: u32 = 1;
/// The version of the socket protocol, sent in [`Request::Hello`].
pub const PROTOCOL_VERSION: u32 = 1;

/// The OCI runtime configuration, written by the agent.
pub const CONFIG_FILE: &str = "config.json";
/// The [`ShimSpec`], written by the agent.
pub const SPEC_FILE: &str = "shim.json";
/// The shim's Unix stream socket (mode 0600). Its full path may exceed the 107 bytes of `sockaddr_un`, so connect
/// through `/proc/self/fd/N/shim.sock`, where `N` is an open descriptor of the bundle directory.
pub const SOCKET_FILE: &str = "shim.sock";
/// The container's [`ApiSocket`], in a directory that only root can enter.
pub const API_SOCKET_FILE: &str = "api/api.sock";
/// The [`ExitRecord`], written durably by the shim, or by `orca shim --cleanup` if the shim died before writing it.
pub const EXIT_FILE: &str = "exit.json";
/// The generations, one per line, of the runs during which the host's init asked the shim to stop.
pub const SHUTDOWN_FILE: &str = "host-shutdown";
/// The [`Failure`] of a container that could not be created or started.
pub const ERROR_FILE: &str = "error.json";
/// The shim's error log. The file exists only if the shim logged something. Log shippers would take a name that ends in
/// `log` for the output of the container.
pub const SHIM_LOG_FILE: &str = "shim.out";
/// The file that a running shim locks with fcntl(2). `--cleanup` does not touch a bundle whose lock is held.
pub const LOCK_FILE: &str = "shim.lock";

/// The shim's configuration, in addition to the OCI runtime configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShimSpec {
    /// The [`SPEC_VERSION`] of the writer.
    pub version: u32,
    /// The container id, as 64 hexadecimal digits.
    pub container_id: String,
    /// A counter of the container's runs on this node. The exit record repeats it, so that a stale record can be
    /// detected.
    pub run_generation: u64,
    /// The layers to mount at `root.path` of the OCI configuration. `None` if the rootfs is already mounted.
    pub snapshot: Option<Snapshot>,
    pub log: LogConfig,
    /// The cgroup path relative to the root of each hierarchy, such as `/orca-NODE/CONTAINER`.
    /// `linux.cgroupsPath` must be this cgroup or its [delegated child](crate::cgroup::DELEGATED_CHILD).
    /// If this is empty, the container has no cgroup, and `linux.cgroupsPath` is absent.
    pub cgroup: PathBuf,
    /// Whether the container's init process gets a pseudo-terminal. Must equal `process.terminal`.
    #[serde(default)]
    pub terminal: bool,
    /// The initial size of the terminal.
    #[serde(default)]
    pub terminal_size: Option<TerminalSize>,
    #[serde(default)]
    pub stdin: StdinMode,
    /// The runtime's state directory, preferably on a tmpfs. The shim creates and removes it. A relative path is
    /// resolved against the bundle directory.
    pub state_dir: PathBuf,
    /// Start the process right after creating it, instead of waiting for [`Request::Start`].
    #[serde(default)]
    pub start_immediately: bool,
    /// Supplementary groups from `--group-add` and from devices. As in Docker, they also apply to an exec as another
    /// user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub group_add: Vec<u32>,
    /// Whether `process.env` has `TERM` only because the init process has a terminal. An exec does not inherit it then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub implicit_term: bool,
    /// Create `process.cwd` if it does not exist once everything is mounted. External runtimes always do so.
    #[serde(default)]
    pub create_cwd: bool,
    /// The path of an external OCI runtime binary. `None` uses the built-in runtime.
    #[serde(default)]
    pub runtime: Option<PathBuf>,
    /// The `/dev/shm` of another container, which the shim mounts at a path that the OCI configuration references.
    #[serde(default)]
    pub shared_shm: Option<SharedShm>,
    /// The container's user namespace. `None` uses the host's user namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<UsernsConfig>,
    /// The directories in which the namespaces of all containers are bind-mounted. The shim unmounts these directories
    /// in its own mount namespace and keeps only the namespaces that this container joins. Otherwise every shim would
    /// have to copy and parse one mount for each container on the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespace_dirs: Vec<PathBuf>,
    /// The processes whose namespaces this container joins through `/proc/PID/ns/…` paths in the OCI configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespace_sources: Vec<NamespaceSource>,
    /// The lease that the container needs in order to run. With `None`, it runs unconditionally.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Lease>,
    /// The socket to create at [`API_SOCKET_FILE`], which the OCI configuration mounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_socket: Option<ApiSocket>,
    /// The directory in which shims share compiled seccomp filters. Only root may be able to write to it. With `None`,
    /// the shim compiles the filter itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seccomp_cache: Option<PathBuf>,
    /// The systemd scope that the shim starts and enters. With `None`, the shim stays in the daemon's cgroup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<ContainerScope>,
}

/// The systemd scope of one run of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerScope {
    /// The unit's name, including `.scope`.
    pub name: String,
    /// The name of the slice that contains the scope.
    pub slice: String,
    pub description: String,
    /// The daemon's service, which stops first when the host shuts down.
    pub daemon_unit: String,
    /// The signal that the container gets when systemd stops the scope.
    pub stop_signal: i32,
    /// The time between the stop signal and `SIGKILL`.
    pub grace: std::time::Duration,
}

/// A listening socket that the shim keeps open for the daemon. See [`Request::ApiSocket`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiSocket {
    /// The group of the socket file, as a host ID.
    pub gid: u32,
    /// The permission bits of the socket file.
    pub mode: u32,
}

/// The init process of a container whose namespaces another container joins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceSource {
    /// The PID in the host's PID namespace.
    pub pid: i32,
    /// The container that the process must belong to. It guards against PID reuse.
    pub container_id: String,
    /// That container's [`ShimSpec::state_dir`], which identifies the process if it has no cgroup.
    pub state_dir: PathBuf,
}

/// The `/dev/shm` of another container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedShm {
    /// The host PID of the other container's init process.
    pub pid: i32,
    /// The mount point in the shim's mount namespace.
    pub target: PathBuf,
}

/// An overlayfs mount: read-only layers below one writable directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The read-only layers, topmost first. There must be at least 1 and at most 500 (the kernel's limit).
    pub lower: Vec<PathBuf>,
    /// The container's writable layer.
    pub upper: PathBuf,
    /// The overlayfs work directory, on the same filesystem as `upper`.
    pub work: PathBuf,
    /// Whether the writable layer is removed with the container, and so never needs to be synced to disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub volatile: bool,
}

/// The shim's configuration for storing and forwarding a container's output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogConfig {
    pub driver: LogDriver,
    /// The current log file. Rotated files get the suffixes `.1` (the newest), `.2` and so on. Ignored by
    /// [`LogDriver::None`].
    pub path: PathBuf,
    /// The size in bytes at which a file is rotated. 0 disables rotation.
    #[serde(default)]
    pub max_size: u64,
    /// The number of files to keep, including the current one. 0 is treated as 1.
    #[serde(default)]
    pub max_files: u32,
    /// Compress rotated files with gzip (`.1.gz`).
    #[serde(default)]
    pub compress: bool,
    /// Attributes that are written with each line.
    #[serde(default)]
    pub attrs: BTreeMap<String, String>,
    /// An additional destination for each line.
    #[serde(default)]
    pub remote: Option<RemoteLog>,
    /// The size of the send buffer in bytes. Lines are dropped when the buffer is full. With `None`, the container's
    /// writes block for a limited time instead.
    #[serde(default)]
    pub buffer: Option<u64>,
}

impl LogConfig {
    /// Returns a configuration that writes one `json-file` log without rotation.
    #[must_use]
    pub fn plain(path: PathBuf) -> Self {
        Self {
            driver: LogDriver::JsonFile,
            path,
            max_size: 0,
            max_files: 1,
            compress: false,
            attrs: BTreeMap::new(),
            remote: None,
            buffer: None,
        }
    }
}

/// An external destination for log lines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RemoteLog {
    /// The systemd journal.
    Journald {
        /// The path of the journald socket.
        socket: PathBuf,
        /// Fields that are added to each journal entry.
        fields: BTreeMap<String, String>,
    },
    /// A syslog server.
    Syslog(SyslogConfig),
    /// A Fluentd server.
    Fluentd(FluentdConfig),
    /// A GELF server.
    Gelf(GelfConfig),
}

/// A Fluentd server and the content of the messages sent to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FluentdConfig {
    pub address: LogAddress,
    /// The TLS settings, used with [`LogAddress::Tls`].
    pub tls: Option<LogTls>,
    /// The tag by which Fluentd routes the messages.
    pub tag: String,
    /// Fields that are added to each record.
    pub fields: BTreeMap<String, String>,
    pub delivery: FluentdDelivery,
}

/// A GELF server and the content of the messages sent to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GelfConfig {
    pub address: LogAddress,
    /// The hostname to put in the messages.
    pub hostname: String,
    /// Fields that are added to each message. Their names start with `_`.
    pub fields: BTreeMap<String, String>,
    pub delivery: GelfDelivery,
}

/// A syslog server and the format of the messages sent to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyslogConfig {
    pub address: LogAddress,
    /// The syslog facility number.
    pub facility: u8,
    pub format: SyslogFormat,
    /// The tag that identifies the source of the messages.
    pub tag: String,
    /// The hostname to put in the messages.
    pub hostname: String,
    /// The TLS settings, used with [`LogAddress::Tls`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<LogTls>,
}

/// The TLS settings for a log server. The shim reads the referenced files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTls {
    /// The name that the server's certificate must contain.
    pub server_name: String,
    /// The CA file used to verify the server. `None` uses the system's CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// The client's certificate and key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<(PathBuf, PathBuf)>,
    /// Skip verification of the server's certificate.
    #[serde(default)]
    pub skip_verify: bool,
}

/// The formats of the local files that the shim writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogDriver {
    /// One JSON object per line, with the keys `log`, `stream` and `time`.
    JsonFile,
    /// The same format as [`LogDriver::JsonFile`]. The agent applies Docker's defaults for `local` (20 MB, 5 files,
    /// compressed).
    Local,
    /// The format that a kubelet reads: the time, the stream, `F` for a full line or `P` for a part, and the text.
    Cri,
    /// Logs are discarded. Attached clients still receive the output.
    None,
}

/// The source of a process's standard input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StdinMode {
    /// `/dev/null`.
    #[default]
    Null,
    /// A pipe (or the terminal) that clients write to. It stays open until a client sends [`Request::CloseStdin`].
    Open,
    /// Like `Open`, but closed when the first client that attached with `stdin` disconnects (Docker's `StdinOnce`).
    Once,
}

/// Size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    pub rows: u16,
    pub cols: u16,
}

/// The startup result, which a shim prints as one line on its standard output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "report", rename_all = "snake_case")]
pub enum Report {
    /// The container was created. [`Request::Start`] starts it.
    Created {
        /// The host PID of the container's init process.
        pid: i32,
    },
    /// The container is running (`start_immediately`).
    Started {
        /// The host PID of the container's init process.
        pid: i32,
        /// The start time in nanoseconds since the Unix epoch.
        started_at: u64,
    },
    /// The container could not be created. The shim exits with [`ErrorClass::exit_code`].
    Failed(Failure),
}

/// An error from a shim request or from creating the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The [`SPEC_VERSION`] of the writer.
    pub version: u32,
    /// The [`ShimSpec::run_generation`] of the run that failed.
    #[serde(default)]
    pub run_generation: u64,
    pub class: ErrorClass,
    /// The error message for the user.
    pub message: String,
}

/// The categories of shim errors that callers handle differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorClass {
    /// The command does not exist in the container.
    CommandNotFound,
    /// The command exists but cannot be executed.
    CommandNotExecutable,
    /// The working directory cannot be entered.
    BadWorkingDirectory,
    /// The user or group is not in the container's `/etc/passwd` or `/etc/group`.
    UnknownUser,
    /// The bundle's files are inconsistent or request an unsupported feature.
    InvalidBundle,
    /// The message was malformed, was too long or had an unknown version.
    Protocol,
    /// The request is not valid in the container's current state, such as an exec in an exited container.
    WrongState,
    /// The kernel or the runtime returned an error.
    Runtime,
}

impl ErrorClass {
    /// Returns the exit code of a shim or an exec that fails with this error: 127 if the command was not found, 126 if
    /// it cannot be invoked, otherwise 125.
    #[must_use]
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::CommandNotFound => 127,
            Self::CommandNotExecutable | Self::BadWorkingDirectory | Self::UnknownUser => 126,
            Self::InvalidBundle | Self::Protocol | Self::WrongState | Self::Runtime => 125,
        }
    }
}

/// The exit status of a container, as recorded by its shim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitRecord {
    /// The [`SPEC_VERSION`] of the writer.
    pub version: u32,
    /// The [`ShimSpec::run_generation`] of the run that exited.
    pub run_generation: u64,
    /// The process's exit code, or 128 + `signal`.
    pub exit_code: u8,
    /// The signal that terminated the process, if any.
    #[serde(default)]
    pub signal: Option<i32>,
    /// Whether the OOM killer killed any process in the container's cgroup.
    #[serde(default)]
    pub oom_killed: bool,
    /// The start time in nanoseconds since the Unix epoch, or 0 if unknown.
    pub started_at: u64,
    /// The exit time in nanoseconds since the Unix epoch.
    pub finished_at: u64,
    /// The number of lines that could not be written to the log, for example because the disk was full.
    #[serde(default)]
    pub log_lines_lost: u64,
    /// Set if the shim did not observe the exit itself, for example to "shim died".
    #[serde(default)]
    pub reason: Option<String>,
}

impl AttachConfig {
    /// Returns the initial size of the terminal, if the client gave a valid one.
    pub fn terminal_size(&self) -> Option<TerminalSize> {
        let cells = |count: u32| u16::try_from(count).ok().filter(|count| *count > 0);
        Some(TerminalSize { rows: cells(self.rows)?, cols: cells(self.columns)? })
    }
}
