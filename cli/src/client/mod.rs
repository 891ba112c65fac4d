//! The CLI's connection to a daemon.

#[cfg(feature = "daemon")]
pub mod autostart;
pub mod failover;
pub mod locate;
pub mod services;
mod ssh;

use std::io;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::time::Duration;

use api::client::{Connection, Endpoint};
use api::node::GetNodeRequest;
use api::tls::Identity;
use oci::manifest::Platform;
use rustix::event::{PollFd, PollFlags, poll};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tonic::transport::Channel;

use crate::docker_config::DockerConfig;
use crate::error::{Error, Result};
use crate::platform::ClientPipes;
#[cfg(feature = "daemon")]
use crate::rootless::UserDaemon;

/// The address of the system's daemon.
const SYSTEM_HOST: &str = "unix:///run/orca/orca.sock";

/// Returns the address of the default context. It does not depend on which daemons are running at the moment.
pub fn default_host() -> String {
    #[cfg(feature = "daemon")]
    if let Some(own) = UserDaemon::current().filter(|own| own.is_default()) {
        return own.address();
    }
    SYSTEM_HOST.into()
}

/// Returns the address for a client that arrives over SSH. Trying a rootless daemon on a server must not redirect the
/// context of its cluster.
pub fn incoming_host() -> String {
    #[cfg(feature = "daemon")]
    if let Some(own) = UserDaemon::current().filter(|own| own.exists() && !own.has_system_access()) {
        return own.address();
    }
    SYSTEM_HOST.into()
}

/// How long a daemon may take for its first answer, after any SSH login.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The daemon to connect to, and the connection options.
#[derive(Debug, Clone)]
pub struct DaemonTarget {
    /// The address: `unix://PATH`, `ssh://[USER@]HOST[:PORT]` or `tcp://HOST[:PORT]`.
    pub address: String,
    /// Whether the user specified the daemon. If so, Orca does not start one automatically.
    pub explicit: bool,
    /// The name of the context that the address came from.
    pub context: String,
    /// The TLS certificates for `tcp://` addresses.
    pub identity: Option<Identity>,
    /// Whether to report what would be done instead of making changes.
    pub dry_run: bool,
    /// Whether requests concern the node's Compose projects instead of the swarm.
    pub for_projects: bool,
    /// The managers to try if the daemon is unavailable.
    pub cluster: Option<failover::KnownCluster>,
}

impl DaemonTarget {
    /// Returns whether the daemon counts as being on another machine, where it cannot see the client's files.
    pub fn is_remote(&self) -> bool {
        !self.address.starts_with("unix://")
    }
}

/// Reads a PEM file that contains certificates or a key.
pub fn read_pem(path: &Path) -> Result<String> {
    let failed = |source| Error::File { action: "read", path: path.into(), source };
    let text = std::fs::File::open(path).and_then(model::text::read).map_err(failed)?;
    sys::tls::check_pem(text.as_bytes()).map_err(|error| failed(io::Error::other(error)))?;
    Ok(text)
}

/// Opens a gRPC channel to the daemon's address.
async fn channel(host: &DaemonTarget, prompts: ssh::Prompts) -> Result<Channel> {
    if !host.explicit && !cfg!(feature = "daemon") {
        return Err(Error::NoContext);
    }

    #[cfg(feature = "daemon")]
    if let Some(own) = UserDaemon::at(&host.address).filter(|_| !host.explicit) {
        own.note_if_ambiguous();
    }
    #[cfg(feature = "daemon")]
    if let Some(own) = UserDaemon::current().filter(|_| !host.explicit && host.address == SYSTEM_HOST) {
        own.require_system_access()?;
    }

    let (name, port) = match Endpoint::parse(&host.address)? {
        Endpoint::Unix(path) => return Ok(api::client::connect_unix(&path).await?),
        Endpoint::Ssh(args) => return Ok(ssh::connect(&host.address, args, prompts).await?),
        Endpoint::Tcp { host, port } => (host, port),
    };
    let remote = |reason: String| api::Error::Remote { address: host.address.clone(), reason };
    let identity = host.identity.as_ref().ok_or_else(|| {
        remote(
            "TLS certificates are required to authenticate and encrypt the connection: set ORCA_TLS_VERIFY=1 and ORCA_CERT_PATH (ca.pem, cert.pem, key.pem), pass --tlsverify, or create a context with ca=, cert= and key="
                .into(),
        )
    })?;

    let found = http_client::dns::lookup(&name).await.map_err(|error| remote(error.to_string()))?;
    let addresses = found.into_iter().map(|address| SocketAddr::new(address, port)).collect();
    Ok(api::remote::connect(&name, addresses, identity).await?)
}

/// A [`Connection`] together with the address that it was opened for.
#[derive(Debug, Clone)]
pub struct Client {
    connection: Connection,
    address: String,
    target_node: Option<String>,
}

impl Deref for Client {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl DerefMut for Client {
    fn deref_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }
}

impl Client {
    /// Connects to the daemon. First restarts the user's own daemon if that has crashed.
    pub async fn connect(host: &DaemonTarget) -> Result<Self> {
        #[cfg(feature = "daemon")]
        match Self::connect_if_running(host).await {
            Err(error) if autostart::is_daemon_down(&error) && autostart::needs_restart(host) => {
                Box::pin(autostart::ensure_running(host)).await?;
            }
            result => return result,
        }
        Self::connect_if_running(host).await
    }

    /// Connects to a running daemon, and never starts one.
    pub async fn connect_if_running(host: &DaemonTarget) -> Result<Self> {
        let (address, channel) = failover::connect(host).await?;
        let client = Self { connection: Connection::new(channel, host.dry_run), address, target_node: None };
        Ok(if host.for_projects { client.for_projects() } else { client })
    }

    /// Returns a client on the same connection that manages the node's Compose projects.
    pub fn for_projects(&self) -> Self {
        Self { connection: self.connection.for_projects(), ..self.clone() }
    }

    /// Returns a client for the node's Compose projects if they have their own manager, as they do in a swarm.
    pub async fn project_manager(&self) -> Result<Option<Self>> {
        Ok(self.is_in_swarm().await?.then(|| self.for_projects()))
    }

    /// Returns a client on the same connection whose node-level requests are forwarded to another cluster node.
    pub fn for_node(&self, node: &str) -> Result<Self> {
        let id = node.parse().map_err(|_| Error::NotFound { kind: "node", name: node.to_owned() })?;
        let connection = self.connection.for_node(id);
        Ok(Self { connection, address: self.address.clone(), target_node: Some(node.to_owned()) })
    }

    /// Returns the proxy environment variables that Docker's `config.json` sets for this daemon's containers.
    pub fn proxies(&self) -> Vec<(String, String)> {
        DockerConfig::read().proxies(&self.address)
    }

    /// Requests pipes from the daemon so that `exec` I/O can bypass gRPC. Returns `None` if the daemon is remote or
    /// requests are forwarded to another node.
    pub async fn exec_pipes(&self) -> Option<ClientPipes> {
        match Endpoint::parse(&self.address).ok()? {
            Endpoint::Unix(socket) if self.target_node.is_none() => ClientPipes::fetch(&socket).await,
            _ => None,
        }
    }

    /// Returns the platform of the daemon's node, which may differ from that of this machine.
    pub async fn platform(&self) -> Result<Platform> {
        let node = self.node.clone().get_node(GetNodeRequest {}).await?.into_inner();
        Ok(Platform::new("linux", &node.description.unwrap_or_default().architecture).normalize())
    }

    /// Returns the address of the daemon that the client is connected to.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the node that requests are forwarded to, if any.
    pub fn target_node(&self) -> Option<&str> {
        self.target_node.as_deref()
    }

    /// Connects to the daemon. If none is running at the default address, first waits for the systemd service or starts
    /// a daemon in the background, except in a dry run.
    pub async fn connect_or_start(host: &DaemonTarget) -> Result<Self> {
        let result = Self::connect(host).await;
        #[cfg(feature = "daemon")]
        if result.as_ref().is_err_and(autostart::is_daemon_down) && autostart::applies_to(host) {
            autostart::ensure_running(host).await?;
            return Self::connect(host).await;
        }
        result
    }
}

/// Returns the default platform for a command that also works without a daemon: that of the daemon if it answers, and
/// otherwise Linux on this machine's architecture.
pub async fn default_platform(host: &DaemonTarget) -> Platform {
    let Ok(client) = Client::connect(host).await else { return Platform::host() };
    client.platform().await.unwrap_or_else(|_| Platform::host())
}

/// Proxies standard input and output to the daemon's socket until the daemon or the client has gone.
pub async fn dial_stdio(host: &DaemonTarget) -> Result<()> {
    let Endpoint::Unix(path) = Endpoint::parse(&host.address)? else {
        let instead = "this command is meant to be run through ssh on the daemon's host, with a unix:// address".into();
        return Err(Error::Unsupported { what: format!("dial-stdio to {}", host.address), instead });
    };
    let socket = UnixStream::connect(&path).await.map_err(|source| api::Error::Connect { path, source })?;

    let relayed = tokio::select! {
        relayed = relay(socket) => relayed,
        Ok(true) = tokio::task::spawn_blocking(wait_until_output_closes) => Ok(()),
    };
    relayed.map_err(|source| Error::Terminal { action: "relay requests to the daemon", source })
}

/// Blocks until standard output has no reader. Returns `false` if it cannot be watched.
fn wait_until_output_closes() -> bool {
    let stdout = io::stdout();
    let mut watched = [PollFd::new(&stdout, PollFlags::empty())];
    let polled = rustix::io::retry_on_intr(|| poll(&mut watched, None));
    polled.is_ok() && watched[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

async fn relay(mut socket: UnixStream) -> io::Result<()> {
    let (responses, mut requests) = socket.split();
    let mut responses = BufReader::new(responses);
    let mut stdin = BufReader::new(tokio::io::stdin());
    let is_http2 = stdin.fill_buf().await?.starts_with(ssh::PREFACE);

    let send = async {
        let copied = tokio::io::copy(&mut stdin, &mut requests).await;
        let _ = requests.shutdown().await;
        // Output continues after the daemon has stopped reading, and after a Docker client has ended its input. An
        // HTTP/2 client ends its input only when it leaves.
        if copied.is_err() || !is_http2 {
            std::future::pending::<()>().await;
        }
    };
    let receive = async {
        // The client cannot set this limit, because its wait includes any password prompt.
        if is_http2 && tokio::time::timeout(ANSWER_TIMEOUT, responses.fill_buf()).await.is_err() {
            return Err(io::Error::other(format!("it has not answered for {} s", ANSWER_TIMEOUT.as_secs())));
        }
        tokio::io::copy(&mut responses, &mut tokio::io::stdout()).await.map(drop)
    };

    // An attached client keeps its input open until it sees the end of the output, which is the exit of this process.
    tokio::select! {
        received = receive => received,
        () = send => Ok(()),
    }
}
