//! Connections to a daemon.

mod connection;
mod lists;
pub mod retry;
mod transport;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint as Target, Uri};
use tonic::{Code, GrpcMethod, Request, Status};

use crate::Error;
use crate::backup::backups_client::BackupsClient;
use crate::control::control_client::ControlClient;
use crate::daemon::daemon_client::DaemonClient;
use crate::dispatcher::dispatcher_client::DispatcherClient;
use crate::error::shorten;
use crate::files::files_client::FilesClient;
use crate::image::builder_client::BuilderClient;
use crate::image::images_client::ImagesClient;
use crate::network::networks_client::NetworksClient;
use crate::node::node_client::NodeClient;

pub use connection::Connection;
pub use lists::{TaskList, decode_tasks};
pub use transport::Transport;

/// The maximum size in bytes of a message that clients and servers decode. It is larger than tonic's default of 4 MiB,
/// so that a whole stack fits in one message.
pub const MESSAGE_MAX: usize = 64 << 20;

/// The HTTP/2 flow-control window per stream, in bytes. It is large so that container output is sent in large chunks.
pub const STREAM_WINDOW: u32 = 4 << 20;
/// The HTTP/2 flow-control window per connection, in bytes. See [`STREAM_WINDOW`].
pub const CONNECTION_WINDOW: u32 = 16 << 20;
/// The maximum HTTP/2 frame size in bytes. Large frames reduce system calls during bulk transfers.
pub const FRAME_MAX: u32 = 1 << 20;

/// Raises the socket's send buffer to 1 MiB, or to the unprivileged limit if that is lower (socket(7)). The default
/// buffer is smaller than one chunk of container I/O, so a writer would block in every chunk.
pub fn grow_socket_buffers(stream: &UnixStream) {
    let _ = rustix::net::sockopt::set_socket_send_buffer_size(stream, 1 << 20);
}

/// The address of a daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// A local Unix socket.
    Unix(PathBuf),
    /// A remote daemon reached over SSH. Holds the arguments for `ssh`.
    Ssh(Vec<String>),
    /// A remote daemon reached over TCP with mutual TLS.
    Tcp {
        /// A hostname or IP address.
        host: String,
        port: u16,
    },
}

impl Endpoint {
    /// Parses a `unix://`, `tcp://` or `ssh://` address, such as `unix:///run/orca/orca.sock`.
    ///
    /// # Errors
    /// Returns [`Error::Address`] if the address is malformed or has another scheme.
    pub fn parse(address: &str) -> Result<Self, Error> {
        let error = |reason| Err(Error::Address { address: shorten(address), reason });
        match address.split_once("://") {
            Some(("unix", path)) if path.starts_with('/') => Ok(Self::Unix(path.into())),
            Some(("unix", _)) => error("the path must be absolute, as in unix:///run/orca/orca.sock"),
            Some(("tcp", location)) => match parse_tcp(location) {
                Some((host, port)) => Ok(Self::Tcp { host, port }),
                None => error("expected tcp://HOST[:PORT]"),
            },
            Some(("ssh", location)) => match ssh_args(location) {
                Some(args) => Ok(Self::Ssh(args)),
                None => error("expected ssh://[USER@]HOST[:PORT][/PATH/OF/SOCKET]"),
            },
            _ => error(
                "expected unix:///PATH, as in unix:///run/orca/orca.sock, ssh://[USER@]HOST[:PORT] or tcp://HOST[:PORT]",
            ),
        }
    }
}

/// Docker's default port for TLS.
pub const TLS_PORT: u16 = 2376;

fn parse_tcp(location: &str) -> Option<(String, u16)> {
    let location = location.trim_end_matches('/');
    let (host, port) = match location.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (location, TLS_PORT),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let valid = !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-:".contains(&b));
    valid.then(|| (host.to_owned(), port))
}

/// Converts `[USER@]HOST[:PORT][/PATH]` to arguments for `ssh`. Returns `None` if a part is invalid or could be
/// mistaken for an option.
fn ssh_args(location: &str) -> Option<Vec<String>> {
    let (authority, path) = location.find('/').map_or((location, ""), |at| location.split_at(at));
    let mut args = ssh_destination(authority).filter(|_| path.len() <= 1 || is_safe(path))?;
    args.push("orca".to_owned());
    if path.len() > 1 {
        args.push(format!("--host=unix://{path}"));
    }

    args.extend(["system".to_owned(), "dial-stdio".to_owned()]);
    Some(args)
}

/// Returns whether `text` means nothing special to `ssh` or to a shell.
fn is_safe(text: &str) -> bool {
    !text.is_empty()
        && !text.starts_with('-')
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-:%/".contains(&b))
}

/// Converts `[USER@]HOST[:PORT]` to the arguments of `ssh` that precede the command. Returns `None` if it is invalid.
pub fn ssh_destination(authority: &str) -> Option<Vec<String>> {
    let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
    let is_bare_ipv6 = host.parse::<std::net::Ipv6Addr>().is_ok();
    let (host, port) = match host.rsplit_once(':').filter(|(_, port)| !is_bare_ipv6 && !port.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse::<u16>().ok()?)),
        None => (host, None),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');

    if !is_safe(host) || authority.contains('/') || user.is_some_and(|user| !is_safe(user)) {
        return None;
    }

    let mut args = vec!["-o".to_owned(), "ConnectTimeout=30".to_owned(), "-T".to_owned()];
    args.extend(user.into_iter().flat_map(|user| ["-l".to_owned(), user.to_owned()]));
    args.extend(port.into_iter().flat_map(|port| ["-p".to_owned(), port.to_string()]));
    args.extend(["--".to_owned(), host.to_owned()]);
    Some(args)
}

/// Connects to a local daemon.
///
/// # Errors
/// [`Error::NoSocket`], [`Error::Refused`], [`Error::Permission`], [`Error::Connect`] or [`Error::Transport`].
pub async fn connect(endpoint: &Endpoint) -> Result<Channel, Error> {
    match endpoint {
        Endpoint::Unix(path) => connect_unix(path).await,
        Endpoint::Ssh(args) => Err(Error::Remote { address: args.join(" "), reason: "ssh:// requires the CLI".into() }),
        Endpoint::Tcp { host, .. } => {
            Err(Error::Remote { address: host.clone(), reason: "tcp:// requires TLS certificates".into() })
        }
    }
}

/// Connects to a daemon's Unix socket. If the connection breaks, the next call on the channel reconnects.
///
/// # Errors
/// The same as for [`connect`].
pub async fn connect_unix(path: &Path) -> Result<Channel, Error> {
    // Make the first connection here to get a specific error, then pass it to the channel.
    let first = UnixStream::connect(path).await.map_err(|source| connect_error(path, source))?;
    grow_socket_buffers(&first);
    let mut first = Some(first);
    let socket = path.to_path_buf();
    let connector = tower::service_fn(move |_: Uri| {
        let ready = first.take();
        let socket = socket.clone();
        async move {
            let stream = match ready {
                Some(stream) => stream,
                None => UnixStream::connect(socket).await?,
            };
            Ok::<_, std::io::Error>(TokioIo::new(stream))
        }
    });

    // HTTP/2 requires an authority. This name is never resolved.
    let target = Target::from_static("http://orca.local")
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(FRAME_MAX);
    let connected = target.connect_with_connector(connector).await;
    connected.map_err(|source| Error::Transport { path: path.into(), source })
}

/// Creates a channel over an existing connection, without reconnecting. The tuple holds the flow-control windows in
/// bytes, per stream and per connection.
///
/// # Errors
/// Returns [`Error::Remote`] if the HTTP/2 handshake fails.
pub async fn connect_over(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    (stream_window, connection_window): (u32, u32),
) -> Result<Channel, Error> {
    let mut only = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_: Uri| {
        let only = only.take().ok_or_else(|| std::io::Error::other("the connection is closed"));
        std::future::ready(only)
    });
    let target = Target::from_static("http://orca.node")
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window)
        .max_frame_size(FRAME_MAX);
    let connected = target.connect_with_connector(connector).await;
    connected.map_err(|source| Error::Remote { address: "the node".into(), reason: crate::error::root_cause(&source) })
}

fn connect_error(path: &Path, source: std::io::Error) -> Error {
    let path = path.to_path_buf();
    match source.kind() {
        ErrorKind::PermissionDenied => Error::Permission { path },
        ErrorKind::NotFound => Error::NoSocket { path },
        ErrorKind::ConnectionRefused => Error::Refused { path },
        _ => Error::Connect { path, source },
    }
}

/// Describes a failed request for the user. Names the node if the error came from a node other than the one that the
/// client is connected to.
pub fn status_message(status: &Status) -> String {
    let message = match status.code() {
        Code::Unimplemented => format!("the daemon's version does not support this request: {}", status.message()),
        // A status with a source was created by this client, and its message is only "transport error".
        _ if let Some(source) = std::error::Error::source(status) => {
            format!("lost the connection to the daemon: {}", crate::error::root_cause(source))
        }
        _ => status.message().to_owned(),
    };

    match status.metadata().get(crate::tunnel::NODE_HEADER).and_then(|node| node.to_str().ok()) {
        Some(node) => format!("node {node}: {message}"),
        None => message,
    }
}

/// The RPCs that change nothing, as `SERVICE/METHOD`. `Attach` is excluded because it can start a container and write
/// to its stdin.
const READ_ONLY_METHODS: &[&str] = &[
    "orca.control.v1.Control/GetCluster",
    "orca.control.v1.Control/LocateContainer",
    "orca.control.v1.Control/Plan",
    "orca.control.v1.Control/WatchAuditLog",
    "orca.control.v1.Control/ListReleases",
    "orca.control.v1.Control/ListStacks",
    "orca.daemon.v1.Daemon/GetMetrics",
    "orca.control.v1.Control/GetRelease",
    "orca.control.v1.Control/WaitRelease",
    "orca.control.v1.Control/ListServices",
    "orca.control.v1.Control/ListTasks",
    "orca.control.v1.Control/ListRoutes",
    "orca.control.v1.Control/ListGrants",
    "orca.control.v1.Control/ListAlerts",
    "orca.control.v1.Control/ListDnsZones",
    "orca.control.v1.Control/ListNetworks",
    "orca.control.v1.Control/ListSecrets",
    "orca.control.v1.Control/ListConfigs",
    "orca.control.v1.Control/ListClusterVolumes",
    "orca.backup.v1.Backups/ListTargets",
    "orca.backup.v1.Backups/ListBackups",
    "orca.control.v1.Control/ListUsers",
    "orca.control.v1.Control/WatchStack",
    "orca.control.v1.Control/WatchCluster",
    "orca.daemon.v1.Daemon/GetDaemon",
    "orca.daemon.v1.Daemon/GetState",
    "orca.daemon.v1.Daemon/GetUpgradeStatus",
    "orca.daemon.v1.Daemon/ListAuditEvents",
    "orca.files.v1.Files/StatPath",
    "orca.files.v1.Files/CopyFrom",
    "orca.files.v1.Files/ListChanges",
    "orca.files.v1.Files/Export",
    "orca.image.v1.Builder/ListBuildCache",
    "orca.image.v1.Images/History",
    "orca.image.v1.Images/Save",
    "orca.image.v1.Images/Resolve",
    "orca.image.v1.Images/Pin",
    "orca.image.v1.Images/GetDeclaredVolumes",
    "orca.image.v1.Images/InspectDistribution",
    "orca.image.v1.Images/Search",
    "orca.image.v1.Images/GetRegistries",
    "orca.image.v1.Images/ListPulls",
    "orca.network.v1.Networks/ListNetworks",
    "orca.network.v1.Networks/InspectNetwork",
    "orca.network.v1.Networks/Diagnose",
    "orca.network.v1.Networks/CheckNetworks",
    "orca.node.v1.Node/GetNode",
    "orca.node.v1.Node/GetDiskUsage",
    "orca.node.v1.Node/Preflight",
    "orca.node.v1.Node/TopContainer",
    "orca.node.v1.Node/Stats",
    "orca.node.v1.Node/ReadMetrics",
    "orca.node.v1.Node/Events",
    "orca.node.v1.Node/ListContainers",
    "orca.node.v1.Node/InspectContainer",
    "orca.node.v1.Node/WaitContainer",
    "orca.node.v1.Node/SubscribeWait",
    "orca.node.v1.Node/LogsBatched",
    "orca.node.v1.Node/AccessLogs",
    "orca.node.v1.Node/FollowOutput",
    "orca.node.v1.Node/ListImages",
    "orca.node.v1.Node/InspectImage",
    "orca.node.v1.Node/MissingImages",
    "orca.node.v1.Node/ListVolumes",
    "orca.node.v1.Node/ListVolumeSnapshots",
    "orca.node.v1.Node/InspectVolume",
    "orca.node.v1.Node/CheckVolumeMove",
];

/// Metadata key for the exit code that the CLI should use after a failed start: 125, 126 or 127 (docker run, "Exit
/// status").
pub const EXIT_CODE_KEY: &str = "orca-exit-code";

/// The error that a worker returns for cluster management requests.
pub const NOT_A_MANAGER: &str = "this node is not a manager: worker nodes can't be used to view or modify cluster state. Run this command on a manager (`orca info` lists them), select one with --context or --host, or promote this node from a manager";

/// The way out for a worker, as a sentence of an error.
pub const IF_MANAGER_IS_LOST: &str = "If the only manager is lost, switch it off and run `orca swarm leave --force` \
    here, which turns this node's standby copies into volumes. Then run `backup rebuild` on this node, or deploy your \
    files on it again (docs/runbooks/two-servers.md)";

/// Metadata key that sends a request to the manager of the node's Compose projects instead of the swarm's.
pub const PROJECTS_HEADER: &str = "orca-projects";

/// An interceptor that can restrict a connection to read-only RPCs and route its calls to another node.
#[derive(Debug, Clone, Default)]
pub struct CallPolicy {
    /// Reject mutating RPCs before they are sent.
    pub read_only: bool,
    /// The node that should serve the calls, if it is not the connected node.
    pub node: Option<AsciiMetadataValue>,
    /// Whether the calls carry [`PROJECTS_HEADER`].
    pub for_projects: bool,
}

/// A channel with a [`CallPolicy`] applied.
pub type PolicyChannel = InterceptedService<Transport, CallPolicy>;

impl Interceptor for CallPolicy {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(node) = &self.node {
            request.metadata_mut().insert(crate::tunnel::NODE_HEADER, node.clone());
        }
        if self.for_projects {
            request.metadata_mut().insert(PROJECTS_HEADER, AsciiMetadataValue::from_static("true"));
        }
        if !self.read_only {
            return Ok(request);
        }

        let method = request.extensions().get::<GrpcMethod<'_>>();
        let method = method.map(|method| format!("{}/{}", method.service(), method.method())).unwrap_or_default();
        if READ_ONLY_METHODS.contains(&method.as_str()) {
            return Ok(request);
        }

        Err(Status::failed_precondition(format!(
            "this command does not support --dry-run ({method} is not allowed in a dry run)"
        )))
    }
}

/// Creates a client for the managers' desired-state API.
pub fn control_client(channel: impl Into<Transport>, policy: CallPolicy) -> ControlClient<PolicyChannel> {
    ControlClient::new(InterceptedService::new(channel.into(), policy)).max_decoding_message_size(MESSAGE_MAX)
}

/// Creates a client for an agent's session with the managers, which receives assignments and reports statuses.
pub fn dispatcher_client(channel: Channel) -> DispatcherClient<Channel> {
    DispatcherClient::new(channel).max_decoding_message_size(MESSAGE_MAX)
}

/// Creates a client for a node's containers, images and volumes.
pub fn node_client(channel: impl Into<Transport>, policy: CallPolicy) -> NodeClient<PolicyChannel> {
    NodeClient::new(InterceptedService::new(channel.into(), policy)).max_decoding_message_size(MESSAGE_MAX)
}

/// Creates a client for inspecting and upgrading a node's daemon.
pub fn daemon_client(channel: impl Into<Transport>, policy: CallPolicy) -> DaemonClient<PolicyChannel> {
    DaemonClient::new(InterceptedService::new(channel.into(), policy))
}

/// Creates a client for the filesystems of a node's containers.
pub fn files_client(channel: impl Into<Transport>, policy: CallPolicy) -> FilesClient<PolicyChannel> {
    FilesClient::new(InterceptedService::new(channel.into(), policy)).max_decoding_message_size(MESSAGE_MAX)
}

/// Creates a client for backups and their targets. The leader serves it, whichever node or project `policy` selects.
pub fn backups_client(channel: impl Into<Transport>, policy: CallPolicy) -> BackupsClient<PolicyChannel> {
    let policy = CallPolicy { read_only: policy.read_only, ..CallPolicy::default() };
    BackupsClient::new(InterceptedService::new(channel.into(), policy)).max_decoding_message_size(MESSAGE_MAX)
}

/// Creates a client for a node's networks.
pub fn networks_client(channel: impl Into<Transport>, policy: CallPolicy) -> NetworksClient<PolicyChannel> {
    NetworksClient::new(InterceptedService::new(channel.into(), policy)).max_decoding_message_size(MESSAGE_MAX)
}

/// Creates a client for a node's builds and build cache.
pub fn builder_client(channel: impl Into<Transport>, policy: CallPolicy) -> BuilderClient<PolicyChannel> {
    BuilderClient::new(InterceptedService::new(channel.into(), policy)).max_decoding_message_size(MESSAGE_MAX)
}

/// Creates a client for a node's registry, tag and archive operations.
pub fn images_client(channel: impl Into<Transport>, policy: CallPolicy) -> ImagesClient<PolicyChannel> {
    ImagesClient::new(InterceptedService::new(channel.into(), policy)).max_decoding_message_size(MESSAGE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_policy_rejects_mutating_calls() {
        let request = |service, method| {
            let mut request = Request::new(());
            request.extensions_mut().insert(GrpcMethod::new(service, method));
            request
        };

        let mut policy = CallPolicy { read_only: true, ..Default::default() };
        for (service, method) in [
            ("orca.control.v1.Control", "Plan"),
            ("orca.control.v1.Control", "ListSecrets"),
            ("orca.control.v1.Control", "ListConfigs"),
            ("orca.daemon.v1.Daemon", "GetDaemon"),
            ("orca.daemon.v1.Daemon", "GetState"),
            ("orca.image.v1.Builder", "ListBuildCache"),
        ] {
            assert!(policy.call(request(service, method)).is_ok(), "{method}");
        }

        for (service, method) in [("orca.control.v1.Control", "ApplyStack"), ("orca.node.v1.Node", "Exec"), ("", "")] {
            assert!(policy.call(request(service, method)).is_err(), "{method}");
        }

        assert!(policy.call(Request::new(())).is_err(), "an unknown method is rejected");
        assert!(CallPolicy::default().call(request("orca.control.v1.Control", "ApplyStack")).is_ok());
    }

    #[test]
    fn invalid_daemon_addresses_are_rejected() {
        assert_eq!(Endpoint::parse("unix:///a/b").unwrap(), Endpoint::Unix("/a/b".into()));
        let cases = [
            ("", "expected unix:///PATH"),
            ("/a", "expected unix:///PATH"),
            ("unix://a", "must be absolute"),
            ("tcp://", "expected tcp://"),
            ("tcp://a:b", "expected tcp://"),
            ("ssh://", "expected ssh://"),
            ("ssh://-oProxyCommand=x", "expected ssh://"),
            ("ssh://host:port", "expected ssh://"),
            ("ssh://a b", "expected ssh://"),
            ("ssh://host/$(x)", "expected ssh://"),
            ("x://y", "expected unix:///PATH"),
        ];

        for (address, words) in cases {
            let error = Endpoint::parse(address).unwrap_err().to_string();
            assert!(error.contains(words), "{address}: {error}");
        }
        assert!(Endpoint::parse(&"x".repeat(1 << 20)).unwrap_err().to_string().len() < 300);
    }

    #[test]
    fn tcp_address_defaults_to_docker_port() {
        for (address, host, port) in [
            ("tcp://far", "far", 2376),
            ("tcp://10.0.0.1:99/", "10.0.0.1", 99),
            ("tcp://[::1]:99", "::1", 99),
            ("tcp://::1", "::1", 2376),
        ] {
            assert_eq!(Endpoint::parse(address).unwrap(), Endpoint::Tcp { host: host.into(), port });
        }
    }

    #[test]
    fn ssh_address_converts_to_ssh_arguments() {
        let words = |address: &str| match Endpoint::parse(address).unwrap() {
            Endpoint::Ssh(args) => args[3..].join(" "),
            other => panic!("{address}: {other:?}"),
        };
        assert_eq!(words("ssh://host"), "-- host orca system dial-stdio");
        assert_eq!(words("ssh://ann@host:2222"), "-l ann -p 2222 -- host orca system dial-stdio");
        assert_eq!(words("ssh://[fe80::1]:22"), "-p 22 -- fe80::1 orca system dial-stdio");
        assert_eq!(words("ssh://ann@fd00::1"), "-l ann -- fd00::1 orca system dial-stdio");
        assert_eq!(words("ssh://host/run/x.sock"), "-- host orca --host=unix:///run/x.sock system dial-stdio");
    }

    #[test]
    fn permission_error_does_not_suggest_starting_daemon() {
        // Root can open any socket, so simulate the error that other users get.
        let error = connect_error(Path::new("/run/orca/orca.sock"), ErrorKind::PermissionDenied.into());
        assert!(matches!(error, Error::Permission { .. }), "{error:?}");
        assert!(!error.to_string().contains("orca daemon"), "{error}");
    }
}
