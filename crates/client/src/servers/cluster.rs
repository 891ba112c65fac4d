//! Creates the cluster, and joins servers to it. Join tokens travel only in API requests.

use std::io;
use std::time::Duration;

use api::client::Connection;
use api::swarm::{InitRequest, JoinRequest};
use model::{Node, NodeRole, NodeState};

use super::server::{Server, rejected};
use crate::swarm;

const READY_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A cluster as one of its managers reported it.
pub struct Cluster {
    pub manager: Connection,
    pub id: String,
    pub nodes: Vec<Node>,
    pub mesh_port: u16,
    /// The IDs of the managers that the leader cannot reach.
    unreachable: Vec<String>,
}

impl Cluster {
    /// Reads the cluster from a manager.
    pub async fn read(mut manager: Connection) -> io::Result<Self> {
        let reply = manager.control.cluster_with_all_nodes().await.map_err(rejected)?;
        let settings = reply.cluster.ok_or(api::Error::Missing("cluster")).and_then(model::Cluster::try_from);
        let settings = settings.map_err(io::Error::other)?;
        let nodes: Result<Vec<Node>, api::Error> = reply.nodes.into_iter().map(Node::try_from).collect();

        Ok(Self {
            manager,
            id: settings.id.to_string(),
            nodes: nodes.map_err(io::Error::other)?,
            mesh_port: settings.data_path_port,
            unreachable: reply.unreachable,
        })
    }

    /// Makes `server` the first manager of a new cluster.
    pub async fn create(server: &Server, address: Address) -> io::Result<Self> {
        let mut daemon = server.daemon().await?;
        let request =
            InitRequest { advertise_address: address.advertise, listen_address: address.listen, ..Default::default() };
        swarm::init(&mut daemon, request).await.map_err(rejected)?;
        Self::read(daemon).await
    }

    /// Finds a node by its ID.
    pub fn node(&self, id: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| id.parse::<model::NodeId>().is_ok_and(|id| node.id == id))
    }

    /// Counts the managers, including those that are down or still joining.
    pub fn managers(&self) -> usize {
        self.nodes.iter().filter(|node| node.spec.role == NodeRole::Manager).count()
    }

    /// Returns a join token. Only an admin may read it.
    pub async fn token(&self, role: NodeRole) -> io::Result<String> {
        swarm::join_token(&mut self.manager.clone(), role.into(), false).await.map_err(rejected)
    }

    /// Joins `server` to the cluster, and waits until it is ready.
    pub async fn join(&self, server: &Server, address: Address, role: NodeRole) -> io::Result<()> {
        let up = self.nodes.iter().filter(|node| !self.unreachable.contains(&node.id.to_string()));
        let request = JoinRequest {
            token: self.token(role).await?,
            managers: up.filter_map(|node| Some(node.manager.as_ref()?.address.clone())).collect(),
            advertise_address: address.advertise,
            listen_address: address.listen,
            ..Default::default()
        };

        swarm::join(&mut server.daemon().await?, request).await.map_err(rejected)?;
        self.wait_until_ready(server).await.map(drop)
    }

    /// Waits until a member can run tasks and, if it is a manager, is in the Raft group. Returns its node.
    pub async fn wait_until_ready(&self, server: &Server) -> io::Result<Node> {
        let id = server.daemon().await?.local_node().await.map_err(rejected)?;
        let ready = async {
            loop {
                if let Ok(now) = Self::read(self.manager.clone()).await
                    && let Some(node) = now.node(&id)
                    && node.state == NodeState::Ready
                    && (node.spec.role == NodeRole::Worker || node.manager.is_some())
                    && !now.unreachable.contains(&id)
                {
                    return node.clone();
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };

        tokio::time::timeout(READY_TIMEOUT, ready).await.map_err(|_| {
            let seconds = READY_TIMEOUT.as_secs();
            io::Error::other(format!("the node is not ready after {seconds} s; run `orca network doctor` on it"))
        })
    }
}

/// The address flags with which a server joins.
pub struct Address {
    pub advertise: String,
    pub listen: String,
}
