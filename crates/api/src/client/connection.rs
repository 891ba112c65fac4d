//! The typed clients that share one channel to a daemon.

use tonic::metadata::AsciiMetadataValue;

use super::{
    CallPolicy, PolicyChannel, Transport, backups_client, builder_client, control_client, daemon_client, files_client,
    images_client, networks_client, node_client,
};
use crate::backup::backups_client::BackupsClient;
use crate::control::control_client::ControlClient;
use crate::daemon::daemon_client::DaemonClient;
use crate::files::files_client::FilesClient;
use crate::image::builder_client::BuilderClient;
use crate::image::images_client::ImagesClient;
use crate::network::networks_client::NetworksClient;
use crate::node::node_client::NodeClient;
use crate::swarm::swarm_client::SwarmClient;

/// A connection to a daemon's node APIs and, on a manager, the cluster control API.
#[derive(Debug, Clone)]
pub struct Connection {
    /// The API for containers, images and volumes.
    pub node: NodeClient<PolicyChannel>,
    /// The API for files in containers.
    pub files: FilesClient<PolicyChannel>,
    /// The API for backups and their targets.
    pub backups: BackupsClient<PolicyChannel>,
    /// The API for the node's networks.
    pub networks: NetworksClient<PolicyChannel>,
    /// The API for the cluster's desired state.
    pub control: ControlClient<PolicyChannel>,
    /// The API for registries, image tags and image archives.
    pub images: ImagesClient<PolicyChannel>,
    /// The API for builds and the build cache.
    pub builder: BuilderClient<PolicyChannel>,
    /// The API for the node's cluster membership.
    pub swarm: SwarmClient<Transport>,
    /// The API for the daemon process.
    pub daemon: DaemonClient<PolicyChannel>,
    channel: Transport,
    policy: CallPolicy,
}

impl Connection {
    /// Creates the clients. With `read_only`, they reject mutating requests before sending them.
    pub fn new(channel: impl Into<Transport>, read_only: bool) -> Self {
        let channel = channel.into();
        let policy = CallPolicy { read_only, ..CallPolicy::default() };
        Self {
            node: node_client(channel.clone(), policy.clone()),
            backups: backups_client(channel.clone(), policy.clone()),
            files: files_client(channel.clone(), policy.clone()),
            networks: networks_client(channel.clone(), policy.clone()),
            control: control_client(channel.clone(), policy.clone()),
            images: images_client(channel.clone(), policy.clone()),
            builder: builder_client(channel.clone(), policy.clone()),
            // Dry runs never use this API, so it needs no read-only check.
            swarm: SwarmClient::new(channel.clone()),
            daemon: daemon_client(channel.clone(), policy.clone()),
            channel,
            policy,
        }
    }

    /// Returns clients on the same channel whose `control` manages the Compose projects of the connected node.
    pub fn for_projects(&self) -> Self {
        self.with_policy(CallPolicy { for_projects: true, ..self.policy.clone() })
    }

    /// Undoes [`for_projects`](Self::for_projects). Outside a swarm, one manager has both projects and stacks.
    pub fn for_swarm(&self) -> Self {
        self.with_policy(CallPolicy { for_projects: false, ..self.policy.clone() })
    }

    /// Returns whether these clients come from [`for_projects`](Self::for_projects).
    pub fn is_for_projects(&self) -> bool {
        self.policy.for_projects
    }

    fn with_policy(&self, policy: CallPolicy) -> Self {
        Self { control: control_client(self.channel.clone(), policy.clone()), policy, ..self.clone() }
    }

    /// Returns the ID of the connected node.
    pub async fn local_node(&mut self) -> Result<String, tonic::Status> {
        Ok(self.swarm.get_swarm(crate::swarm::GetSwarmRequest {}).await?.into_inner().node)
    }

    /// Returns whether the connected node is a member of a swarm.
    pub async fn is_in_swarm(&self) -> Result<bool, tonic::Status> {
        let swarm = self.swarm.clone().get_swarm(crate::swarm::GetSwarmRequest {}).await?;
        Ok(!swarm.into_inner().cluster.is_empty())
    }

    /// Returns clients on the same channel whose node-level requests are forwarded to the node with this ID.
    pub fn for_node(&self, node: AsciiMetadataValue) -> Self {
        let policy = CallPolicy { node: Some(node), ..self.policy.clone() };
        Self {
            node: node_client(self.channel.clone(), policy.clone()),
            files: files_client(self.channel.clone(), policy.clone()),
            daemon: daemon_client(self.channel.clone(), policy.clone()),
            images: images_client(self.channel.clone(), policy.clone()),
            builder: builder_client(self.channel.clone(), policy.clone()),
            networks: networks_client(self.channel.clone(), policy),
            ..self.clone()
        }
    }
}
