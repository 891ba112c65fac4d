//! The volumes of all nodes, and the progress of their moves.

use std::collections::{BTreeMap, BTreeSet};

use api::client::Connection;
use api::control::ListClusterVolumesRequest;
use docker_types::convert::human::{self, natural_key};
use model::{
    ClusterVolume, MoveOutcome, MovePhase, Node, NodeId, NodeState, Standby, Timestamp, VolumeMove, VolumeUser,
};

/// The named local volumes of a cluster, whether or not a service uses them.
pub struct ClusterVolumes {
    pub nodes: BTreeMap<NodeId, Node>,
    /// Sorted by name and hostname.
    pub copies: Vec<ClusterVolume>,
    /// The moves in progress and the most recently finished ones, in the order of their last steps.
    pub moves: Vec<VolumeMove>,
    pub standbys: Vec<Standby>,
    /// The time on the managers' clock, which dates standby copies.
    pub now: Timestamp,
    /// The global services that use each copy. They are not bound to it, so it does not move with them.
    global_users: BTreeMap<(NodeId, String), Vec<VolumeUser>>,
    /// The volumes that may have a newer copy than the one in use.
    conflicts: Vec<String>,
}

impl ClusterVolumes {
    /// Combines the managers' records with the volumes that the nodes last reported.
    pub async fn fetch(client: &mut Connection) -> Result<Self, tonic::Status> {
        let nodes = client.control.nodes().await?;
        Self::fetch_for(client, nodes).await
    }

    /// Like [`fetch`](Self::fetch), for a caller that reads only the copies and moves of the nodes `ids`.
    pub async fn fetch_on(client: &mut Connection, ids: &[NodeId]) -> Result<Self, tonic::Status> {
        let nodes = client.control.cluster_with_nodes(ids.iter().map(ToString::to_string).collect()).await?.nodes;
        let nodes = nodes.into_iter().map(Node::try_from).collect::<Result<Vec<_>, api::Error>>()?;
        Self::fetch_for(client, nodes).await
    }

    /// Like [`fetch`](Self::fetch), for a caller that already has the nodes.
    pub async fn fetch_for(client: &mut Connection, nodes: Vec<Node>) -> Result<Self, tonic::Status> {
        let records = client.control.list_cluster_volumes(ListClusterVolumesRequest {}).await?.into_inner();
        let moves = records.moves.into_iter().map(VolumeMove::try_from).collect::<Result<_, api::Error>>()?;
        let standbys = records.standbys.into_iter().map(Standby::try_from).collect::<Result<_, api::Error>>()?;
        let mut copies =
            records.volumes.into_iter().map(ClusterVolume::try_from).collect::<Result<Vec<_>, api::Error>>()?;
        let recorded: BTreeSet<_> = copies.iter().map(|copy| (copy.node, copy.name.clone())).collect();
        for node in &nodes {
            let names = node.description.volumes.iter().map(|name| (node.id, name.clone()));
            copies.extend(names.filter(|key| !recorded.contains(key)).map(|(_, name)| ClusterVolume {
                may_have_data: true,
                ..ClusterVolume::new(name, node.id, node.name())
            }));
        }
        copies.sort_by(|a, b| (natural_key(&a.name), &a.hostname).cmp(&(natural_key(&b.name), &b.hostname)));

        let mut global_users: BTreeMap<_, Vec<VolumeUser>> = BTreeMap::new();
        for copy in records.global {
            let copy = ClusterVolume::try_from(copy)?;
            global_users.entry((copy.node, copy.name)).or_default().extend(copy.users);
        }

        let nodes = nodes.into_iter().map(|node| (node.id, node)).collect();
        Ok(Self {
            nodes,
            copies,
            moves,
            standbys,
            now: Timestamp(records.now),
            global_users,
            conflicts: records.conflicts,
        })
    }

    /// Returns the slots that are bound to a copy, followed by the global services that use it.
    pub fn users<'a>(&'a self, copy: &'a ClusterVolume) -> impl Iterator<Item = &'a VolumeUser> {
        copy.users.iter().chain(self.global_users.get(&(copy.node, copy.name.clone())).into_iter().flatten())
    }

    /// Returns the name of a node, or its ID if it has been removed.
    pub fn node_name(&self, id: NodeId) -> String {
        self.nodes.get(&id).map_or_else(|| id.to_string(), Node::name)
    }

    /// Returns the standby of a copy.
    pub fn standby_of(&self, copy: &ClusterVolume) -> Option<&Standby> {
        self.standbys.iter().find(|it| it.covers(&copy.name, copy.node))
    }

    /// Describes the node and age of a standby copy for a table, such as `node3 (12s old)`.
    pub fn describe_standby(&self, standby: &Standby) -> String {
        let Some(holder) = standby.standby_node().map(|id| self.node_name(id)) else { return "none".into() };
        let Some(age) = standby.age(self.now) else { return format!("{holder} (incomplete)") };

        let age = model::duration::format(age.as_secs().cast_signed().saturating_mul(1_000_000_000));
        format!("{holder} ({age} old{})", if standby.is_stale(self.now) { ", stale" } else { "" })
    }

    /// Returns the unfinished move of a copy.
    pub fn move_of(&self, copy: &ClusterVolume) -> Option<&VolumeMove> {
        self.moves.iter().find(|it| it.involves(copy.node) && it.volumes.contains_key(&copy.name))
    }

    /// Returns whether another node's copy has taken the place of this one.
    pub fn is_replaced(&self, copy: &ClusterVolume) -> bool {
        self.move_of(copy).is_some_and(|it| it.phase == MovePhase::Cleaning)
    }

    /// Says where the files of a failed move are.
    pub fn locate_files(&self, failed: &VolumeMove) -> String {
        let source = self.node_name(failed.source);
        let is_promoted = self.moves.iter().skip_while(|it| it.id != failed.id).any(|it| {
            let has_same_files =
                it.source == failed.source && it.volumes.keys().any(|name| failed.volumes.contains_key(name));
            has_same_files && it.promotion.is_some() && it.phase != MovePhase::Failed
        });

        if is_promoted {
            format!(
                "Node {source} was lost, and the standby copy may lack its last writes: see `orca volume ls --cluster`"
            )
        } else {
            format!("The files are still on {source}")
        }
    }

    /// Explains why the last move of a copy failed, if it did. The command that started it may not have seen its end.
    pub fn describe_failed_move(&self, copy: &ClusterVolume) -> Option<String> {
        let last = self.moves.iter().rfind(|it| it.source == copy.node && it.volumes.contains_key(&copy.name))?;
        let [source, target] = [last.source, last.target].map(|id| self.node_name(id));

        (last.phase == MovePhase::Failed).then(|| {
            format!(
                "volume {0} was not moved from {source} to {target}: {1}. To try again, run `orca volume move {0} --to {target}`",
                copy.name, last.error
            )
        })
    }

    /// Returns `available`, `conflict`, `missing`, `disk failed`, `node down` or `node removed`.
    pub fn status(&self, copy: &ClusterVolume) -> &'static str {
        match self.nodes.get(&copy.node) {
            None => "node removed",
            Some(node) if node.state != NodeState::Ready => "node down",
            Some(node) if node.has_failed_disk() => "disk failed",
            Some(node) if copy.id.is_some() && node.description.volume_ids.get(&copy.name) != copy.id.as_ref() => {
                "missing"
            }
            Some(_) if self.conflicts.contains(&copy.name) => "conflict",
            Some(_) => "available",
        }
    }

    /// Returns why the standby of a copy needs attention, if it does.
    pub fn standby_problem(&self, copy: &ClusterVolume) -> Option<&str> {
        let standby = self.standby_of(copy)?;
        standby.error().or(standby.is_stale(self.now).then_some("no copy is newer than `max_loss`"))
    }

    /// Describes what an unfinished move is doing or waiting for.
    pub fn describe_move(&self, current: &VolumeMove) -> String {
        let [source, target] = [current.source, current.target].map(|id| self.node_name(id));
        let nodes = || [current.source, current.target].into_iter().filter_map(|id| self.nodes.get(&id));
        let is_promotion = current.promotion.is_some();
        let needs_both = !is_promotion && current.phase != MovePhase::Returning;
        let is_needed = |node: &Node| needs_both || current.actor() == Some(node.id);
        if let Some(node) = nodes().find(|node| node.state == NodeState::Down && is_needed(node)) {
            return format!("Waiting for {}, which is down", node.name());
        }

        let phase = match current.phase {
            MovePhase::Stopping if is_promotion => format!("Waiting until no task can write on {source}"),
            MovePhase::Cleaning if is_promotion => format!("Preserving the copy on {source}"),
            MovePhase::Copying => format!("Copying from {source} to {target}"),
            MovePhase::Stopping => "Stopping tasks".to_owned(),
            MovePhase::Verifying => "Copying the last changes and verifying".to_owned(),
            MovePhase::Releasing | MovePhase::Activating => format!("Switching to {target}"),
            MovePhase::Returning => format!("Switching back to {source}, because {target} was lost"),
            MovePhase::Cleaning | MovePhase::Complete | MovePhase::Failed => format!("Deleting the copy on {source}"),
        };

        match nodes().find_map(|node| current.report_of(node)) {
            Some(report) if report.outcome == MoveOutcome::Working => format!("{phase}: {}", human::size(report.bytes)),
            Some(report) if report.outcome == MoveOutcome::Retrying => format!("{phase}: retrying: {}", report.error),
            Some(report) if report.outcome == MoveOutcome::Done && current.phase == MovePhase::Copying => {
                "Copied; stopping tasks once no job uses it".to_owned()
            }
            _ => phase,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_move_is_reported_until_the_copy_moves_again() {
        let [source, target] = [1, 2].map(NodeId::from_random);
        let copy = |name: &str, node: NodeId| ClusterVolume::new(name.into(), node, String::new());
        let started = VolumeMove {
            id: model::MoveId::from_random(1),
            source,
            target,
            volumes: [("data".to_owned(), None)].into(),
            images: BTreeSet::new(),
            confined_stacks: BTreeSet::new(),
            bind_sources: BTreeSet::new(),
            host_ports: Vec::new(),
            standby: None,
            promotion: None,
            phase: MovePhase::Copying,
            step: 0,
            error: String::new(),
        };
        let mut cluster = ClusterVolumes {
            nodes: BTreeMap::new(),
            copies: Vec::new(),
            moves: vec![started.failed("Input/output error".into())],
            standbys: Vec::new(),
            now: Timestamp::NEVER,
            global_users: BTreeMap::new(),
            conflicts: Vec::new(),
        };

        let text = cluster.describe_failed_move(&copy("data", source)).unwrap();
        assert!(text.contains(&format!("from {source} to {target}: Input/output error")), "{text}");
        assert_eq!(cluster.describe_failed_move(&copy("data", target)), None);
        assert_eq!(cluster.describe_failed_move(&copy("other", source)), None);

        cluster.moves.push(VolumeMove { id: model::MoveId::from_random(2), ..started });
        assert_eq!(cluster.describe_failed_move(&copy("data", source)), None);
        assert!(cluster.locate_files(&cluster.moves[0]).contains("still on"));
        assert!(!cluster.is_replaced(&copy("data", source)));

        cluster.moves[1].promotion = Some(model::StandbyPromotion { is_automatic: true, is_source_off: false });
        cluster.moves[1].phase = MovePhase::Cleaning;
        assert!(cluster.locate_files(&cluster.moves[0]).contains("standby copy"));
        assert!(cluster.is_replaced(&copy("data", source)));
        assert!(!cluster.is_replaced(&copy("data", target)));
    }
}
