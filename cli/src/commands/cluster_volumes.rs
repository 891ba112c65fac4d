//! Looks up the volumes of all nodes, for the `volume` and `node` commands.

use std::collections::{BTreeMap, BTreeSet};

use api::control::{GetClusterRequest, ListClusterVolumesRequest};
use model::{ClusterVolume, Node, NodeId, VolumeMove};

use crate::client::Client;
use crate::error::{Error, Result};
use crate::output::format::natural_key;

/// The named local volumes of a cluster, whether or not a service uses them.
pub struct ClusterVolumes {
    pub nodes: BTreeMap<NodeId, Node>,
    /// Sorted by name and hostname.
    pub copies: Vec<ClusterVolume>,
    /// The moves in progress and the most recently finished ones.
    pub moves: Vec<VolumeMove>,
}

impl ClusterVolumes {
    /// Combines the managers' records with the volumes that the nodes last reported.
    pub async fn fetch(client: &mut Client) -> Result<Self, tonic::Status> {
        let nodes = client.control.get_cluster(GetClusterRequest {}).await?.into_inner().nodes;
        let nodes = nodes.into_iter().map(Node::try_from).collect::<Result<Vec<_>, api::Error>>()?;
        let records = client.control.list_cluster_volumes(ListClusterVolumesRequest {}).await?.into_inner();
        let moves = records.moves.into_iter().map(VolumeMove::try_from).collect::<Result<_, api::Error>>()?;
        let mut copies =
            records.volumes.into_iter().map(ClusterVolume::try_from).collect::<Result<Vec<_>, api::Error>>()?;
        let recorded: BTreeSet<_> = copies.iter().map(|copy| (copy.node, copy.name.clone())).collect();
        for node in &nodes {
            let names = node.description.volumes.iter().map(|name| (node.id, name.clone()));
            copies.extend(names.filter(|key| !recorded.contains(key)).map(|(_, name)| ClusterVolume {
                name,
                node: node.id,
                hostname: node.name(),
                id: None,
                may_have_data: true,
                users: BTreeSet::new(),
            }));
        }
        copies.sort_by(|a, b| (natural_key(&a.name), &a.hostname).cmp(&(natural_key(&b.name), &b.hostname)));
        Ok(Self { nodes: nodes.into_iter().map(|node| (node.id, node)).collect(), copies, moves })
    }

    /// Finds the copy of a volume on `node`, which is a hostname or an ID prefix. Without `node`, finds the only copy,
    /// or the only one that services use.
    pub fn find(&self, name: &str, node: Option<&str>) -> Result<&ClusterVolume> {
        let mut found: Vec<_> = self.copies.iter().filter(|copy| copy.name == name).collect();
        match node {
            Some(node) if found.iter().any(|copy| copy.hostname == node) => found.retain(|copy| copy.hostname == node),
            Some(node) => found.retain(|copy| copy.node.to_string().starts_with(node)),
            None if found.iter().any(|copy| !copy.users.is_empty()) => found.retain(|copy| !copy.users.is_empty()),
            None => {}
        }
        match found.as_slice() {
            [] => Err(Error::NotFound { kind: "volume", name: name.to_owned() }),
            [only] => Ok(only),
            several => {
                let nodes: Vec<_> = several.iter().map(|copy| format!("{} ({})", copy.hostname, copy.node)).collect();
                Err(Error::AmbiguousVolume { volume: name.to_owned(), nodes })
            }
        }
    }

    /// Returns the name of a node, or its ID if it has been removed.
    pub fn node_name(&self, id: NodeId) -> String {
        self.nodes.get(&id).map_or_else(|| id.to_string(), Node::name)
    }

    /// Returns the unfinished move of a copy.
    pub fn move_of(&self, copy: &ClusterVolume) -> Option<&VolumeMove> {
        self.moves.iter().find(|it| it.involves(copy.node) && it.volumes.contains_key(&copy.name))
    }
}
