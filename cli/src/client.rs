//! The CLI's connection to a daemon.

use std::net::SocketAddr;
use std::path::Path;

use api::client::{CallPolicy, Endpoint, PolicyChannel};
use api::control::control_client::ControlClient;
use api::daemon::daemon_client::DaemonClient;
use api::exec_fastpath::ClientPipes;
use api::files::files_client::FilesClient;
use api::image::builder_client::BuilderClient;
use api::image::images_client::ImagesClient;
use api::network::networks_client::NetworksClient;
use api::node::node_client::NodeClient;
use api::swarm::swarm_client::SwarmClient;
use api::tls::Identity;
use tonic::transport::Channel;

use crate::daemon::autostart;
use crate::docker_config::DockerConfig;
use crate::error::{Error, Result};

/// The default daemon address.
pub const DEFAULT_HOST: &str = "unix:///run/orca/orca.sock";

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
async fn channel(host: &DaemonTarget) -> Result<Channel> {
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
    let found = registry::lookup(name).await.map_err(|error| remote(error.to_string()))?;
    let addresses = found.into_iter().map(|address| SocketAddr::new(address, *port)).collect();
    Ok(api::remote::connect(name, addresses, identity).await?)
}

/// A connection to a daemon's node APIs and, on a manager, the cluster control API.
#[derive(Debug, Clone)]
pub struct Client {
    /// The API for containers, images and volumes.
    pub node: NodeClient<PolicyChannel>,
    /// The API for files in containers.
    pub files: FilesClient<PolicyChannel>,
    /// The API for the node's networks.
    pub networks: NetworksClient<PolicyChannel>,
    /// The API for the cluster's desired state.
    pub control: ControlClient<PolicyChannel>,
    /// The API for registries, image tags and image archives.
    pub images: ImagesClient<PolicyChannel>,
    /// The API for builds and the build cache.
    pub builder: BuilderClient<PolicyChannel>,
    /// The API for the node's cluster membership.
    pub swarm: SwarmClient<Channel>,
    /// The API for the daemon process.
    pub daemon: DaemonClient<PolicyChannel>,
    channel: Channel,
    address: String,
    read_only: bool,
    target_node: Option<String>,
}

impl Client {
    /// Connects to a running daemon.
    pub async fn connect(host: &DaemonTarget) -> Result<Self> {
        let channel = channel(host).await?;
        let policy = CallPolicy { read_only: host.dry_run, node: None };
        Ok(Self {
            node: api::client::node_client(channel.clone(), policy.clone()),
            files: api::client::files_client(channel.clone(), policy.clone()),
            networks: api::client::networks_client(channel.clone(), policy.clone()),
            control: api::client::control_client(channel.clone(), policy.clone()),
            images: api::client::images_client(channel.clone(), policy.clone()),
            builder: api::client::builder_client(channel.clone(), policy.clone()),
            // Dry runs never use this API, so it needs no read-only check.
            swarm: SwarmClient::new(channel.clone()),
            daemon: api::client::daemon_client(channel.clone(), policy),
            channel,
            address: host.address.clone(),
            read_only: host.dry_run,
            target_node: None,
        })
    }

    /// Returns a client on the same connection whose node-level requests are forwarded to another cluster node.
    pub fn for_node(&self, node: &str) -> Result<Self> {
        let id = node.parse().map_err(|_| Error::NotFound { kind: "node", name: node.to_owned() })?;
        let policy = CallPolicy { read_only: self.read_only, node: Some(id) };
        Ok(Self {
            node: api::client::node_client(self.channel.clone(), policy.clone()),
            files: api::client::files_client(self.channel.clone(), policy.clone()),
            daemon: api::client::daemon_client(self.channel.clone(), policy.clone()),
            images: api::client::images_client(self.channel.clone(), policy.clone()),
            builder: api::client::builder_client(self.channel.clone(), policy.clone()),
            networks: api::client::networks_client(self.channel.clone(), policy),
            target_node: Some(node.to_owned()),
            ..self.clone()
        })
    }

    /// Returns the proxy environment variables that Docker's `config.json` sets for this daemon's containers.
    pub fn proxies(&self) -> Vec<(String, String)> {
        DockerConfig::read().proxies(&self.address)
    }

    /// Fetches pipes for direct exec I/O, if the target node is on this machine.
    pub async fn exec_pipes(&self) -> Option<ClientPipes> {
        match Endpoint::parse(&self.address).ok()? {
            Endpoint::Unix(socket) if self.target_node.is_none() => ClientPipes::fetch(&socket).await,
            _ => None,
        }
    }

    /// Returns the node that requests are forwarded to, if any.
    pub fn target_node(&self) -> Option<&str> {
        self.target_node.as_deref()
    }

    /// Connects to the daemon. If none is running at the default address, starts one in the background first, except in
    /// a dry run.
    pub async fn connect_or_start(host: &DaemonTarget) -> Result<Self> {
        match Self::connect(host).await {
            Err(Error::Connect(api::Error::NoSocket { .. } | api::Error::Refused { .. }))
                if !host.explicit && !host.dry_run =>
            {
                autostart::start().await?;
                Self::connect(host).await
            }
            result => result,
        }
    }
}

/// Proxies standard input and output to the daemon's socket until both sides have closed.
pub async fn dial_stdio(host: &DaemonTarget) -> Result<()> {
    let Endpoint::Unix(path) = Endpoint::parse(&host.address)? else {
        let instead = "this command is meant to be run through ssh on the daemon's host, with a unix:// address".into();
        return Err(Error::Unsupported { what: format!("dial-stdio to {}", host.address), instead });
    };
    let socket = tokio::net::UnixStream::connect(&path).await;
    let mut socket = socket.map_err(|source| api::Error::Connect { path, source })?;
    let mut stdio = tokio::io::join(tokio::io::stdin(), tokio::io::stdout());
    let copied = tokio::io::copy_bidirectional(&mut stdio, &mut socket).await;
    copied
        .map(drop)
        .map_err(|source| Error::Terminal { action: "proxy standard input and output to the daemon", source })
}
