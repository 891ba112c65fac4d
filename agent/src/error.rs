//! The agent's error type. Each message is written for the user who has to act on it.

pub(crate) mod shim_client;
mod text;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The category of an [`Error`], which determines how callers handle it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCategory {
    /// The named object does not exist.
    NotFound,
    /// The object already exists, or its state does not allow the operation.
    Conflict,
    /// The request is invalid.
    Invalid,
    /// The request was valid, but the node failed to execute it.
    Failed,
}

/// An error from the node agent.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("No such container: {0}")]
    NoSuchContainer(String),
    #[error("container id prefix {prefix:?} is ambiguous: it matches {count} containers; use a longer prefix")]
    AmbiguousContainer { prefix: String, count: usize },
    #[error(
        "conflict: the container name {name:?} is already in use by container {holder}; remove or rename that container to be able to reuse that name"
    )]
    NameInUse { name: String, holder: String },
    #[error(transparent)]
    Name(#[from] model::NameError),
    #[error("cannot start a paused container: {name} is paused, so unpause it instead")]
    Paused { name: String },
    #[error("container {name} is already paused")]
    AlreadyPaused { name: String },
    #[error(
        "container {name} has no cgroup, which pausing needs; stop it instead, or use `orca daemon install --user` on a host with cgroup v2"
    )]
    NoFreezer { name: String },
    #[error("container {name} is not paused")]
    NotPaused { name: String },
    #[error("cannot rename container {name}: the new name is the same as its current name")]
    SameName { name: String },
    #[error("cannot change the {setting} of container {name}, which belongs to a service: change the service instead")]
    SetByService { name: String, setting: &'static str },
    #[error(transparent)]
    EventFilter(#[from] model::event::UnknownFilter),
    #[error("ps {option}: {reason}")]
    PsOption { option: String, reason: &'static str },
    #[error("container {name} is not running")]
    NotRunning { name: String },
    #[error("container {name} is running: stop it before removing it, or force its removal")]
    Running { name: String },
    #[error(
        "container {id} was sent SIGKILL but did not exit within {limit:?}: one of its processes may be blocked on an unresponsive disk or file server"
    )]
    Unkillable { id: String, limit: std::time::Duration },
    #[error("container {name} is being removed")]
    BeingRemoved { name: String },
    #[error("cannot create containers while the node is being reset")]
    BeingReset,
    #[error("cannot create or start containers while the node is shutting down")]
    NodeStopping,
    #[error(
        "quarantined, because this node's daemon crashed twice on this container or its service; change or remove it, \
         upgrade Orca, or try again with `orca service update --force SERVICE` or `orca up --force-recreate`"
    )]
    Quarantined,
    #[error("{}", model::NodeConditions::SAFE_MODE)]
    SafeMode,
    #[error("the task of container {name} has ended: start its service or project again instead")]
    TaskEnded { name: String },
    #[error("the task was stopped before its container had started again")]
    StoppedBeforeStart,
    #[error("no command specified: neither the image nor the request has one")]
    NoCommand,
    #[error("the container would run as root, which x-orca-non-root forbids: set `user` to another user")]
    RootUser,
    #[error("{message}")]
    Start { code: i32, message: String },

    #[error("invalid signal {text:?}: use a name such as SIGTERM or a number from 1 to 64")]
    Signal { text: String },
    #[error(transparent)]
    Setting(#[from] model::SettingError),
    #[error("invalid {key} {value:?}: {reason}")]
    Spec { key: model::Setting, value: String, reason: String },
    #[error(
        "oom_score_adj {wanted} is lower than the daemon's own value {current}: lowering it requires a daemon with CAP_SYS_RESOURCE"
    )]
    OomScore { wanted: i32, current: i32 },
    #[error("unsupported architecture {found}: expected x86_64 or aarch64")]
    Architecture { found: String },
    #[error("cannot parse the built-in seccomp profile: {0}")]
    SeccompProfile(serde_json::Error),
    #[error("cannot join the namespace of a container that is not running: start that container first")]
    NamespaceOwnerNotRunning,
    #[error("cannot build the OCI runtime configuration: {0}")]
    RuntimeSpec(#[from] oci_spec::OciSpecError),

    #[error("could not find the file {path} in container {container}")]
    NoSuchFile { container: String, path: String },
    #[error("container {container}: {reason}")]
    Files { container: String, invalid: bool, reason: String },

    #[error("no such volume: {0}")]
    NoSuchVolume(String),
    #[error("volume {name} is in use by container {}", .containers.join(", "))]
    VolumeInUse { name: String, containers: Vec<String> },
    #[error(
        "volume {name} is in use by running container {container}: stop the container, or scale its service to 0, and try again"
    )]
    VolumeMounted { name: String, container: String },
    #[error("volume {name}: {reason}")]
    Volume { name: String, reason: String },
    #[error("volume {name}: the copy was abandoned because it needs a pause of more than {limit:?}; {advice}")]
    PauseExceeded { name: String, limit: std::time::Duration, advice: String },
    #[error(
        "the image has new files in {target}, which the replica's anonymous volume there would hide. If {target} holds \
         code, remove its VOLUME or mount, or give the service the label {label}=true (deploy.labels), so that each \
         task gets a new volume. If it holds data, mount a named volume there"
    )]
    HiddenFiles { target: String, label: &'static str },
    #[error(
        "the replica has files in {old}, and would start with an empty volume at {new} instead. Add `{old}` to the \
         service's `volumes` to keep them there until you have moved them"
    )]
    MovedVolume { old: String, new: String },
    #[error("{0}")]
    UncopiedVolume(String),
    #[error(
        "{mount} would hide the files that the replica has at {target}, in its anonymous volume {anonymous}: {remedy}"
    )]
    HiddenData { mount: String, target: String, anonymous: String, remedy: &'static str },
    #[error(
        "this definition of {service} was restored, and a later one kept its data in {locations}. Deploy a version \
         that mounts it, or continue without that data with `{force}`"
    )]
    LaterData { service: String, locations: String, force: String },
    #[error("bind source path does not exist: {}", path.display())]
    BindSource { path: PathBuf },
    #[error("{kind} {name} is not available on this node: no manager has sent it")]
    PayloadMissing { kind: &'static str, name: String },

    #[error("cannot render the template of {kind} {name}: {reason}")]
    Template { kind: &'static str, name: String, reason: String },

    #[error("network {0} not found on this node")]
    NoSuchNetwork(String),
    #[error(
        "network {0} not found on this node: it does not exist, or it is a cluster network that was created without --attachable"
    )]
    NetworkNotOnNode(String),
    #[error("network id prefix {prefix:?} is ambiguous: it matches {count} networks; use a longer prefix")]
    AmbiguousNetwork { prefix: String, count: usize },
    #[error("network with name {0} already exists")]
    NetworkExists(String),
    #[error("network {name}: {reason}")]
    Network { name: String, reason: String },
    #[error("network {name} has active endpoints: {}; disconnect or stop them first", .containers.join(", "))]
    NetworkInUse { name: String, containers: Vec<String> },
    #[error(
        "network {network} needs configuration network {config}, which does not exist on this node; create it there \
         with `orca network create --config-only {config}`"
    )]
    NoConfigNetwork { network: String, config: String },
    #[error("configuration network {config:?} is in use by network {network}; remove that network first")]
    ConfigNetworkInUse { config: String, network: String },
    #[error("{0} is a pre-defined network and cannot be removed")]
    PredefinedNetwork(String),
    #[error("container {container} is already connected to network {network}")]
    AlreadyConnected { container: String, network: String },
    #[error("container {container} is not connected to network {network}")]
    NotConnected { container: String, network: String },
    #[error("network {0} is not attachable: only services may join it; declare it attachable")]
    NotAttachable(String),
    #[error("cannot allocate an address in network {network} on this node: {reason}")]
    NoAddress {
        network: String,
        reason: String,
        /// The network's ID, if it would help if the managers leased this node another block.
        full_lease: Option<model::NetworkId>,
    },
    #[error("bind for {address}:{port}/{protocol} failed: port is already allocated to {holder}")]
    PortAllocated { address: String, port: u16, protocol: model::Protocol, holder: String },
    #[error("no free port in {first}-{last} to publish {target}/{protocol}")]
    NoFreePort { first: u16, last: u16, target: u16, protocol: model::Protocol },
    #[error("{0}")]
    Port(String),
    #[error("cannot publish ports in network mode {0}: published ports need a network")]
    PortsWithoutNetwork(&'static str),

    #[error("{} is in use by another Orca daemon; stop that daemon, or use a different --data-dir", path.display())]
    DataDirInUse { path: PathBuf },
    #[error("{} was written by an unsupported version of orca (format {found}, newest supported {known})", path.display())]
    Format { path: PathBuf, found: u32, known: u32 },
    /// A file is intact, but has content that this release does not know.
    #[error("this release cannot read {}: {reason}", path.display())]
    Unreadable { path: PathBuf, reason: String },
    #[error("{} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    #[error("cannot access the agent's database {}: {reason}", path.display())]
    Database { path: PathBuf, reason: Arc<redb::Error> },

    #[error("the shim of container {container} {what}")]
    Shim { container: String, what: String },
    #[error("{0}")]
    ShimRefused(String),
    #[error(transparent)]
    ShimClient(#[from] shim_client::ShimClientError),
    #[error(
        "cannot read the logs of container {name}: its log driver stores no files on the node; create it with the driver json-file to read its logs"
    )]
    NoLog { name: String },
    #[error("the session with the manager failed: {0}")]
    Session(String),

    /// An error that only the store of volumes has. Create it with `From`.
    #[error(transparent)]
    VolumeStore(volume::Error),
    #[error(transparent)]
    Image(#[from] image::Error),
    #[error(transparent)]
    Registry(#[from] registry::Error),
    #[error(transparent)]
    Net(#[from] net::Error),
    #[error(transparent)]
    Api(#[from] api::Error),
    #[error(transparent)]
    Log(#[from] model::LogError),
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error(transparent)]
    Cgroup(#[from] cgroup::Error),
    #[error("a worker thread exited unexpectedly while {0}")]
    Thread(&'static str),
}

impl From<model::user::UserError> for Error {
    fn from(error: model::user::UserError) -> Self {
        Self::Spec { key: model::Setting::User, value: error.spec, reason: error.reason }
    }
}

/// An error that the agent has too becomes the agent's variant, so that one pattern matches it from either source.
impl From<volume::Error> for Error {
    fn from(error: volume::Error) -> Self {
        use volume::Error as E;
        match error {
            E::Name(error) => Self::Name(error),
            E::NoSuchVolume(name) => Self::NoSuchVolume(name),
            E::Volume { name, reason } => Self::Volume { name, reason },
            E::NodeStopping => Self::NodeStopping,
            E::Files(error) => Self::Image(error),
            E::Damaged { path, reason } => Self::Damaged { path, reason },
            E::Io { action, path, source } => Self::Io { action, path, source },
            E::Thread(what) => Self::Thread(what),
            E::NoSuchVolumeDriver(_)
            | E::VolumeMoving(_)
            | E::VolumeBound { .. }
            | E::NoSuchSnapshot { .. }
            | E::FileServer { .. } => Self::VolumeStore(error),
        }
    }
}

impl From<oci::Error> for Error {
    fn from(error: oci::Error) -> Self {
        Self::Image(error.into())
    }
}

impl From<oci::ParseDigestError> for Error {
    fn from(error: oci::ParseDigestError) -> Self {
        Self::Image(error.into())
    }
}

impl Error {
    /// Returns a closure for `map_err` that wraps an I/O error with the attempted action and its path.
    pub fn io<E: Into<io::Error>>(action: &'static str, path: impl AsRef<Path>) -> impl FnOnce(E) -> Self {
        let path = path.as_ref().to_path_buf();
        move |source| Self::Io { action, path, source: source.into() }
    }

    /// Returns a closure for `map_err` that wraps an error of the database at `path`.
    pub(crate) fn database<E: Into<redb::Error>>(path: &Path) -> impl FnOnce(E) -> Self {
        move |error| Self::Database { path: path.into(), reason: Arc::new(error.into()) }
    }

    /// Returns whether a full disk or an exhausted quota made the database fail.
    pub fn is_database_full(&self) -> bool {
        let Self::Database { reason, .. } = self else { return false };
        let redb::Error::Io(error) = &**reason else { return false };
        matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Returns the category of this error.
    pub fn kind(&self) -> ErrorCategory {
        match self {
            Self::NoSuchContainer(_)
            | Self::NoSuchVolume(_)
            | Self::VolumeStore(volume::Error::NoSuchVolumeDriver(_) | volume::Error::NoSuchSnapshot { .. })
            | Self::NoSuchNetwork(_)
            | Self::NetworkNotOnNode(_)
            | Self::NoConfigNetwork { .. }
            | Self::NoSuchFile { .. } => ErrorCategory::NotFound,
            Self::Files { invalid: true, .. } => ErrorCategory::Invalid,
            Self::Image(image::Error::NoSuchImage(_)) => ErrorCategory::NotFound,
            Self::NameInUse { .. }
            | Self::NotRunning { .. }
            | Self::Paused { .. }
            | Self::AlreadyPaused { .. }
            | Self::NoFreezer { .. }
            | Self::NotPaused { .. }
            | Self::SetByService { .. }
            | Self::Running { .. }
            | Self::BeingRemoved { .. }
            | Self::BeingReset
            | Self::NodeStopping
            | Self::Quarantined
            | Self::SafeMode
            | Self::TaskEnded { .. }
            | Self::StoppedBeforeStart
            | Self::NoLog { .. }
            | Self::ShimClient(shim_client::ShimClientError::NotRunning { .. })
            | Self::NetworkExists(_)
            | Self::NetworkInUse { .. }
            | Self::ConfigNetworkInUse { .. }
            | Self::AlreadyConnected { .. }
            | Self::NotConnected { .. }
            | Self::VolumeMounted { .. }
            | Self::VolumeStore(volume::Error::VolumeMoving(_) | volume::Error::VolumeBound { .. })
            | Self::VolumeInUse { .. } => ErrorCategory::Conflict,
            Self::AmbiguousContainer { .. }
            | Self::Name(_)
            | Self::NoCommand
            | Self::RootUser
            | Self::SameName { .. }
            | Self::PsOption { .. }
            | Self::EventFilter(_)
            | Self::Signal { .. }
            | Self::Setting(_)
            | Self::Spec { .. }
            | Self::HiddenFiles { .. }
            | Self::HiddenData { .. }
            | Self::MovedVolume { .. }
            | Self::UncopiedVolume(_)
            | Self::Log(_)
            | Self::OomScore { .. }
            | Self::NotAttachable(_)
            | Self::AmbiguousNetwork { .. }
            | Self::Network { .. }
            | Self::PredefinedNetwork(_)
            | Self::PortsWithoutNetwork(_) => ErrorCategory::Invalid,
            _ => ErrorCategory::Failed,
        }
    }
}
