//! Observes what a node's retirement depends on. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use api::client::{Connection, status_message};
use api::control::plan_request::Change;
use api::control::{ListServicesRequest, ListTasksRequest, MoveVolumeRequest, PlanRequest, PromoteVolumeRequest};
use api::node::{ListContainersRequest, ListVolumesRequest};
use docker_types::convert::summary::is_up;
use model::{Availability, MountSource, Node, NodeId, NodeSpec, NodeState, Service, ServiceId};
use tonic::{Code, Status};

use super::Request;
use crate::cluster_volumes::ClusterVolumes;
use crate::projects::containers::project_of_replica;
use crate::{drain, nodes, swarm, volume_moves};

/// How the data of a volume can get to another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Transfer {
    Possible,
    /// A move would fail for this reason.
    Refused(String),
    /// The node is lost, and another one has a standby copy.
    FromStandby {
        /// The writes that the copy lacks, unless its promotion has begun.
        loss: Option<String>,
        /// Whether a task may still write to the lost copy.
        is_unfenced: bool,
    },
    /// The node is down.
    Unreachable,
    OfGlobalService,
}

/// A named volume whose data is on the node.
#[derive(Debug, Clone)]
pub struct Volume {
    pub name: String,
    /// The names of the services that need it.
    pub users: BTreeSet<String>,
    pub transfer: Transfer,
}

/// The state of a node and of its cluster.
#[derive(Debug, Clone)]
pub struct Facts {
    pub node: Node,
    pub others: Vec<Node>,
    /// The managers that count toward the quorum.
    pub voters: BTreeSet<NodeId>,
    /// The manager that has reported these facts.
    pub connected: NodeId,
    /// The nodes that the client can connect to.
    pub addressed: BTreeSet<NodeId>,
    pub services: Vec<Service>,
    /// The services with a slot that has last run on the node.
    pub last_run_here: BTreeSet<ServiceId>,
    /// The services for whose tasks a drain would find no node, by name, each with the reason.
    pub unplaced: BTreeMap<String, String>,
    pub volumes: Vec<Volume>,
    /// Whether a slot is bound to a copy on the node that no task has written to.
    pub has_reservation: bool,
    /// The volumes of lost nodes whose standby copy is on this one.
    pub last_standbys: BTreeSet<String>,
    /// The images of services that were built, loaded or pulled by hand on the node.
    pub images: BTreeSet<String>,
    /// The node's Compose projects. Unknown while it is down.
    pub projects: BTreeSet<String>,
    /// The node's standalone containers that run or have mounts. Unknown while it is down.
    pub containers: BTreeSet<String>,
}

impl Facts {
    /// Returns the facts of an empty cluster that has only `node`.
    pub fn new(node: Node, connected: NodeId) -> Self {
        Self {
            node,
            others: Vec::new(),
            voters: BTreeSet::new(),
            connected,
            addressed: BTreeSet::new(),
            services: Vec::new(),
            last_run_here: BTreeSet::new(),
            unplaced: BTreeMap::new(),
            volumes: Vec::new(),
            has_reservation: false,
            last_standbys: BTreeSet::new(),
            images: BTreeSet::new(),
            projects: BTreeSet::new(),
            containers: BTreeSet::new(),
        }
    }

    /// Reads the facts from a manager. Returns `None` if the node is not in the cluster.
    pub async fn observe(client: &mut Connection, request: &Request) -> Result<Option<Self>, Status> {
        let cluster = client.control.cluster_with_all_nodes().await?;
        let all = cluster.nodes.into_iter().map(Node::try_from).collect::<Result<Vec<_>, api::Error>>()?;
        let Some(node) = all.iter().find(|node| node.id == request.node) else { return Ok(None) };
        let connected = client.local_node().await?.parse().map_err(|_| Status::internal("invalid node ID"))?;

        let mut services = client.control.services(ListServicesRequest::default()).await?;
        services.retain(|service| service.spec.is_swarm() && !service.removing);
        let images = services.iter().flat_map(Service::specs).flat_map(|spec| spec.images());
        let slots = ListTasksRequest { nodes: vec![node.id.to_string()], whole_slots: true, ..Default::default() };
        let votes = |node: &&Node| node.manager.is_some() && !cluster.unreachable.contains(&node.id.to_string());

        let mut facts = Self {
            others: all.iter().filter(|other| other.id != node.id).cloned().collect(),
            voters: all.iter().filter(votes).map(|node| node.id).collect(),
            addressed: request.addressed.clone(),
            images: images.filter(|image| node.description.has_image(image)).map(str::to_owned).collect(),
            last_run_here: drain::last_run_on(node.id, &client.control.tasks(slots).await?.tasks),
            services,
            ..Self::new(node.clone(), connected)
        };

        let mut on_disk = Vec::new();
        if node.state != NodeState::Down {
            let mut server = nodes::forwarded_to(client, node.id)?;
            let listed = server.node.list_volumes(ListVolumesRequest::default()).await;
            on_disk = listed.map_err(outdated_if_down)?.into_inner().volumes;
            facts.read_containers(&mut server).await?;
            facts.try_drain(client).await?;
        }

        let volumes = ClusterVolumes::fetch_for(client, all).await?;
        facts.read_volumes(client, &volumes, &on_disk, request).await?;
        Ok(Some(facts))
    }

    async fn read_containers(&mut self, server: &mut Connection) -> Result<(), Status> {
        for container in server.node.containers(ListContainersRequest { all: true, ..Default::default() }).await? {
            let is_standalone = container.task.is_none() && !container.labels.contains_key(model::GROUP_MEMBER_LABEL);
            if let Some(project) = project_of_replica(&container) {
                self.projects.insert(project.to_owned());
            } else if is_standalone && (is_up(&container) || !container.mounts.is_empty()) {
                self.containers.insert(container.name);
            }
        }
        Ok(())
    }

    /// Has the managers make a dry run of the drain.
    async fn try_drain(&mut self, client: &mut Connection) -> Result<(), Status> {
        let spec = NodeSpec { availability: Availability::Drain, ..self.node.spec.clone() };
        let change = Change::UpdateNode(swarm::node_request(&self.node, spec));
        let plan = client.control.plan(PlanRequest { change: Some(change), save: false }).await?.into_inner();

        for service in plan.services {
            let reason = service.tasks.into_iter().find_map(|task| task.pending_reason);
            self.unplaced.extend(reason.map(|reason| (service.name, reason)));
        }
        Ok(())
    }

    async fn read_volumes(
        &mut self,
        client: &mut Connection,
        cluster: &ClusterVolumes,
        on_disk: &[api::node::Volume],
        request: &Request,
    ) -> Result<(), Status> {
        let is_lost = |id| cluster.nodes.get(&id).is_none_or(|node| node.state == NodeState::Down);
        let held = cluster.standbys.iter().filter(|it| it.standby_node() == Some(self.node.id) && is_lost(it.source));
        self.last_standbys = held.flat_map(|standby| standby.volumes.keys().cloned()).collect();

        let mounted = self.mounted_names();
        for copy in cluster.copies.iter().filter(|copy| copy.node == request.node && !cluster.is_replaced(copy)) {
            let name = copy.name.clone();
            let users = BTreeSet::from_iter(cluster.users(copy).map(|user| user.service.clone()));
            let local = on_disk.iter().find(|volume| volume.name == name);

            // A copy that is mounted without being bound is a cache, or belongs to a container or a project.
            let is_spare = self.node.description.volumes.contains(&name)
                && !mounted.contains(&name)
                && local.map_or(is_lost(copy.node), |volume| volume.used_by.is_empty());
            if users.is_empty() && !is_spare {
                continue;
            }
            if !copy.users.is_empty() && !copy.may_have_data {
                self.has_reservation = true;
                continue;
            }

            let transfer = if copy.users.is_empty() && !users.is_empty() {
                Transfer::OfGlobalService
            } else if is_lost(copy.node) {
                try_promotion(client, &name, request).await?
            } else if local.is_some_and(|volume| !volume.options.is_empty()) {
                Transfer::Refused("a volume with driver options cannot move".into())
            } else {
                try_move(client, &name, request).await?
            };
            self.volumes.push(Volume { name, users, transfer });
        }
        Ok(())
    }

    /// Returns the names of the volumes that services mount on the node.
    fn mounted_names(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for service in &self.services {
            for mount in service.spec.mounts() {
                let MountSource::Volume { name: Some(template), .. } = &mount.source else { continue };
                let slots = if model::depends_on_slot(template) { service.spec.mode.slots().unwrap_or(0) } else { 0 };
                names.extend(
                    (0..=slots).map(|slot| model::volume_name(service, &service.spec, template, slot, &self.node)),
                );
            }
        }
        names
    }
}

/// Builds the request that replaces the node's copy of `name` with its standby copy.
pub fn promotion(name: &str, request: &Request) -> PromoteVolumeRequest {
    PromoteVolumeRequest {
        name: name.to_owned(),
        source: request.node.to_string(),
        dry_run: false,
        accept_data_loss: request.accepts_data_loss,
        is_source_off: request.is_node_off,
    }
}

async fn try_promotion(client: &mut Connection, name: &str, request: &Request) -> Result<Transfer, Status> {
    match volume_moves::promote(client, PromoteVolumeRequest { dry_run: true, ..promotion(name, request) }).await {
        Ok(reply) => Ok(Transfer::FromStandby {
            is_unfenced: reply.is_unfenced && !request.is_node_off,
            loss: Some(reply.loss).filter(|loss| !loss.is_empty()),
        }),
        Err(status) if status.code() == Code::FailedPrecondition => Ok(Transfer::Unreachable),
        Err(status) => Err(status),
    }
}

async fn try_move(client: &mut Connection, name: &str, request: &Request) -> Result<Transfer, Status> {
    let change = MoveVolumeRequest { name: name.to_owned(), source: request.node.to_string(), target: None };
    match volume_moves::plan(client, change).await {
        Ok(_) => Ok(Transfer::Possible),
        Err(status) if status.code() == Code::FailedPrecondition => Ok(Transfer::Refused(status_message(&status))),
        Err(status) => Err(status),
    }
}

/// Makes the caller read the facts again if the node was marked as down while the request waited for it.
fn outdated_if_down(status: Status) -> Status {
    if status.code() == tonic::Code::FailedPrecondition { Status::aborted(status.message()) } else { status }
}
