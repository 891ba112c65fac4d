//! The managers' endpoints, the status of the session with them, and the ID under which they know this node.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::remote::ClientConfig;
use api::tls::Identity;
use model::{NodeId, NodeRole};
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::{Error, Result};

/// The socket of the project manager in the run directory.
pub const PROJECTS_SOCKET: &str = "projects.sock";

/// How to reach the managers, and this node's identity and addresses in the cluster.
#[derive(Debug, Clone)]
pub struct ManagerEndpoints {
    /// The ID that the managers assigned to this node when it joined, or `None` if it uses its local ID.
    pub node: Option<NodeId>,
    /// The Unix socket of the local manager, if there is one. It is tried first.
    pub socket: Option<PathBuf>,
    /// The addresses of the remote managers.
    pub addresses: Vec<SocketAddr>,
    /// The TLS configuration for connecting to remote managers.
    pub tls: Option<Arc<ClientConfig>>,
    /// The address at which other nodes send container traffic to this node. `None` on a standalone node.
    pub advertise_addr: Option<IpAddr>,
    /// This node's TLS identity in the cluster. `None` on a standalone node.
    pub identity: Option<Arc<Identity>>,
    /// The address at which this node serves images to other nodes.
    pub image_addr: Option<SocketAddr>,
    /// SHA-256 digest of the CA certificate that issued this node's certificate. Empty on a standalone node.
    pub issuer_digest: Vec<u8>,
    /// Whether this node was removed from its cluster. It then opens no session and runs none of the cluster's tasks.
    pub is_removed: bool,
}

impl ManagerEndpoints {
    /// Creates a configuration that uses only the local manager.
    pub fn local(socket: PathBuf) -> Self {
        Self {
            node: None,
            socket: Some(socket),
            addresses: Vec::new(),
            tls: None,
            advertise_addr: None,
            identity: None,
            image_addr: None,
            issuer_digest: Vec::new(),
            is_removed: false,
        }
    }

    /// Returns the number of managers that [`connect`](Self::connect) rotates through.
    pub fn count(&self) -> usize {
        usize::from(self.socket.is_some()) + if self.tls.is_some() { self.addresses.len() } else { 0 }
    }

    /// Connects to a manager. `failures` is the number of failed attempts so far and selects the next manager in
    /// rotation.
    pub async fn connect(&self, failures: usize, timeout: Duration) -> Result<Channel> {
        let number = failures % self.count().max(1);
        if let Some(socket) = self.socket.as_ref().filter(|_| number == 0) {
            return Ok(api::client::connect_unix(socket).await?);
        }
        let address = self.addresses.get(number - usize::from(self.socket.is_some()));
        match (address, &self.tls) {
            (Some(address), Some(tls)) => Ok(api::remote::connect_manager(*address, tls.clone(), timeout).await?),
            _ => Err(Error::Session("no manager address is known".into())),
        }
    }
}

/// The state of the agent's connection to the managers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionStatus {
    /// The cluster information that the managers sent. `None` until the cluster accepts other nodes.
    pub view: Option<ClusterInfo>,
    /// The error that ended or prevented the last session. `None` while a session is open.
    pub error: Option<String>,
    /// The reason no session is possible: this node's certificate has expired and no manager will renew it.
    pub certificate_error: Option<String>,
    /// The node that a manager has reported as removed from the cluster since the last session opened.
    pub removed: Option<NodeId>,
    /// The node whose identity this machine may not use, because the managers keep another machine that has it.
    pub clone_of: Option<NodeId>,
}

/// Information about the cluster, as reported by the managers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterInfo {
    /// The managers' addresses.
    pub managers: Vec<String>,
    /// The role that this node should have.
    pub role: NodeRole,
    /// The trusted CA certificates in PEM format, or empty if the managers sent none.
    pub ca: String,
    /// Whether secrets and configs may be stored, encrypted, on this node's disk.
    pub persists_secrets: bool,
}

/// The ID by which clients and managers know this node. It changes when the node joins or leaves a cluster.
#[derive(Debug, Clone)]
pub struct CurrentId {
    pub(crate) local: NodeId,
    pub(crate) managers: watch::Receiver<ManagerEndpoints>,
}

impl CurrentId {
    /// Returns the ID that the managers assigned, or else the local ID.
    pub fn get(&self) -> NodeId {
        self.managers.borrow().node.unwrap_or(self.local)
    }
}
