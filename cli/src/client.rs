//! The CLI's connection to a daemon.

use std::net::SocketAddr;
use std::path::Path;

use agent::bypass::Offer;
use api::client::{Endpoint, Guard, Guarded};
use api::control::control_client::ControlClient;
use api::daemon::daemon_client::DaemonClient;
use api::files::files_client::FilesClient;
use api::image::images_client::ImagesClient;
use api::network::networks_client::NetworksClient;
use api::node::node_client::NodeClient;
use api::swarm::swarm_client::SwarmClient;
use api::tls::Identity;
use tonic::transport::Channel;

use crate::daemon::background;
use crate::docker_config::DockerConfig;
use crate::error::{Error, Result};

/// The default daemon address.
pub const DEFAULT_HOST: &str = "unix:///run/orca/orca.sock";

/// The daemon to connect to, and the connection options.
#[derive(Debug, Clone)]
pub struct Host {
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
}

/// The maximum size of a certificate or key file, in bytes.
const PEM_MAX: u64 = 1 << 20;

/// Reads a PEM file that contains certificates or a key.
pub fn read_pem(path: &Path) -> Result<String> {
    use std::io::Read;
    let mut text = String::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(PEM_MAX).read_to_string(&mut text));
    read.map_err(|source| Error::File { action: "read", path: path.into(), source })?;
    Ok(text)
}

/// Opens a gRPC channel to the daemon's address.
async fn channel(host: &Host) -> Result<Channel> {
    let endpoint = Endpoint::parse(&host.address)?;
    let Endpoint::Tcp { host: name, port } = &endpoint else {
        return Ok(api::client::connect(&endpoint).await?);
    };
    let remote = |reason: String| api::Error::Remote { address: host.address.clone(), reason };
    let identity = host.identity.as_ref().ok_or_else(|| {
        remote(
            "TLS certificates are required to authenticate and encrypt the connection: set ORCA_TLS_VERIFY=1 and ORCA_CERT_PATH (ca.pem, cert.pem, key.pem), pass --tlsverify, or create a context with ca=, cert= and key="
                .into(),
        )
    })?;
    let found = ::image::registry::lookup(name).await.map_err(|error| remote(error.to_string()))?;
    let addresses = found.into_iter().map(|address| SocketAddr::new(address, *port)).collect();
    Ok(api::remote::connect(name, addresses, identity).await?)
}

/// A connection to a daemon's node APIs and, on a manager, the cluster control API.
#[derive(Debug, Clone)]
pub struct Client {
    /// The API for containers, images and volumes.
    pub node: NodeClient<Guarded>,
    /// The API for files in containers.
    pub files: FilesClient<Guarded>,
    /// The API for the node's networks.
    pub networks: NetworksClient<Guarded>,
    /// The API for the cluster's desired state.
    pub control: ControlClient<Guarded>,
    /// The API for registries, image tags and image archives.
    pub images: ImagesClient<Guarded>,
    /// The API for the node's cluster membership.
    pub swarm: SwarmClient<Channel>,
    /// The API for the daemon process.
    pub daemon: DaemonClient<Guarded>,
    channel: Channel,
    address: String,
    read_only: bool,
    node_meant: Option<String>,
}

impl Client {
    /// Connects to a running daemon.
    pub async fn connect(host: &Host) -> Result<Self> {
        let channel = channel(host).await?;
        let guard = Guard { read_only: host.dry_run, node: None };
        Ok(Self {
            node: api::client::node_client(channel.clone(), guard.clone()),
            files: api::client::files_client(channel.clone(), guard.clone()),
            networks: api::client::networks_client(channel.clone(), guard.clone()),
            control: api::client::control_client(channel.clone(), guard.clone()),
            images: api::client::images_client(channel.clone(), guard.clone()),
            // Dry runs never use this API, so it needs no read-only check.
            swarm: SwarmClient::new(channel.clone()),
            daemon: api::client::daemon_client(channel.clone(), guard),
            channel,
            address: host.address.clone(),
            read_only: host.dry_run,
            node_meant: None,
        })
    }

    /// Returns a client on the same connection whose node-level requests are forwarded to another cluster node.
    pub fn at(&self, node: &str) -> Result<Self> {
        let id = node.parse().map_err(|_| Error::NotFound { kind: "node", name: node.to_owned() })?;
        let guard = Guard { read_only: self.read_only, node: Some(id) };
        Ok(Self {
            node: api::client::node_client(self.channel.clone(), guard.clone()),
            files: api::client::files_client(self.channel.clone(), guard.clone()),
            daemon: api::client::daemon_client(self.channel.clone(), guard.clone()),
            images: api::client::images_client(self.channel.clone(), guard.clone()),
            networks: api::client::networks_client(self.channel.clone(), guard),
            node_meant: Some(node.to_owned()),
            ..self.clone()
        })
    }

    /// Returns the proxy environment variables that Docker's `config.json` sets for this daemon's containers.
    pub fn proxies(&self) -> Vec<(String, String)> {
        DockerConfig::read().proxies(&self.address)
    }

    /// Fetches pipes for direct exec I/O, if the target node is on this machine.
    pub async fn pipes(&self) -> Option<Offer> {
        match Endpoint::parse(&self.address).ok()? {
            Endpoint::Unix(socket) if self.node_meant.is_none() => Offer::fetch(&socket).await,
            _ => None,
        }
    }

    /// Returns the node that requests are forwarded to, if any.
    pub fn node_meant(&self) -> Option<&str> {
        self.node_meant.as_deref()
    }

    /// Connects to the daemon. If none is running at the default address, starts one in the background first, except in
    /// a dry run.
    pub async fn connect_or_start(host: &Host) -> Result<Self> {
        match Self::connect(host).await {
            Err(Error::Connect(api::Error::NoSocket { .. } | api::Error::Refused { .. }))
                if !host.explicit && !host.dry_run =>
            {
                background::start().await?;
                Self::connect(host).await
            }
            result => result,
        }
    }
}

/// Proxies standard input and output to the daemon's socket until both sides have closed.
pub async fn dial_stdio(host: &Host) -> Result<()> {
    let Endpoint::Unix(path) = Endpoint::parse(&host.address)? else {
        let instead = "this command is meant to be run through ssh on the daemon's host, with a unix:// address".into();
        return Err(Error::Unsupported { what: format!("dial-stdio to {}", host.address), instead });
    };
    let socket = tokio::net::UnixStream::connect(&path).await;
    let mut socket = socket.map_err(|source| api::Error::Connect { path, source })?;
    let mut own = tokio::io::join(tokio::io::stdin(), tokio::io::stdout());
    let copied = tokio::io::copy_bidirectional(&mut own, &mut socket).await;
    copied
        .map(drop)
        .map_err(|source| Error::Terminal { action: "proxy standard input and output to the daemon", source })
}
