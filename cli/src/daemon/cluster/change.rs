//! Role transitions between standalone node, worker and manager. Each change is persisted before it takes effect, so a
//! daemon that is killed between two steps resumes from there.

use std::net::SocketAddr;
use std::time::Duration;

use agent::session::SessionStatus;
use api::swarm::{InitReply, InitRequest, JoinReply, JoinRequest, LeaveRequest};
use manager::raft::Leadership;
use manager::state::OpenCluster;
use manager::{Manager, control};
use model::{AddressPool, Availability, ClusterSpec, JoinToken, KeptKey, ManagerMember, NodeRole, Projects};
use tonic::{Code, Status};

use super::address::Said;
use super::file::Document;
use super::{Cluster, Running, address, bind, join};

/// The time allowed for a newly joined node to open its first session, and for a new manager to join the Raft group.
const SETTLE: Duration = Duration::from_secs(30);
/// An upper bound on the time that connected managers need to elect a leader.
const ELECTION: Duration = Duration::from_secs(2);

pub(super) fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

fn availability(number: i32) -> Result<Availability, Status> {
    let availability = api::types::Availability::try_from(number);
    availability.map(Into::into).map_err(|_| Status::invalid_argument(format!("unknown availability {number}")))
}

/// Validates a data path port against Docker's range. 0 selects the default port.
fn data_path_port(number: u32) -> Result<u16, Status> {
    if number == 0 {
        return Ok(model::MESH_PORT);
    }
    let port = u16::try_from(number).ok().filter(|port| (1024..=49_151).contains(port));
    port.ok_or_else(|| {
        Status::invalid_argument(format!("invalid value {number} for --data-path-port: expected 1024 to 49151"))
    })
}

/// Returns the state that exists only in this node's manager while the node is standalone.
fn own_projects(running: &Running) -> Projects {
    running.manager.as_ref().map(|manager| manager.store().snapshot().projects()).unwrap_or_default()
}

/// Returns a summary, in parentheses, of the state that is lost if the last manager leaves. Empty for any other
/// manager.
fn state_of_last(running: &Running) -> String {
    let is_last = running.manager.as_ref().is_some_and(|manager| is_last(manager));
    let state = if is_last { own_projects(running).summary() } else { String::new() };
    if state.is_empty() { state } else { format!(" ({state})") }
}

fn is_last(manager: &Manager) -> bool {
    manager.store().raft().members().len() == 1
}

/// Returns whether the manager learns of a leader within the election timeout.
async fn finds_leader(manager: &Manager) -> bool {
    let mut leadership = manager.store().leadership();
    let leader = leadership.wait_for(|now| !matches!(now, Leadership::Follows { leader: None }));
    tokio::time::timeout(ELECTION, leader).await.is_ok()
}

/// Returns a warning that lists the manual cleanup needed when a node leaves without notifying the managers.
fn unheard(document: &Document, reason: &str) -> String {
    let todo = match document.role {
        NodeRole::Manager => {
            "it still counts toward the quorum until you run `orca node demote` and `orca node rm` on a manager, or `orca swarm init --force-new-cluster` if the quorum is lost"
        }
        NodeRole::Worker => "it remains in the node list until you run `orca node rm` on a manager",
    };
    format!("failed to notify the managers that this node is leaving ({reason}): {todo}")
}

impl Cluster {
    pub(super) fn must_be_alone(&self) -> Result<(), Status> {
        match self.place() {
            None => Ok(()),
            Some(_) => Err(Status::failed_precondition(
                "this node is already part of a cluster: use `orca swarm leave` to leave it first",
            )),
        }
    }

    /// Handles `swarm init`: makes this standalone node the first manager of a new cluster.
    pub(super) async fn init(&self, request: InitRequest) -> Result<InitReply, Status> {
        if request.force_new_cluster {
            return self.force_new(request).await;
        }
        let mut running = self.running.lock().await;
        self.must_be_alone()?;
        let manager = running.manager.clone().ok_or_else(|| internal("this node has no manager"))?;
        let said = Said::new(request.listen_address, request.advertise_address, request.data_path_address);
        let said = said.within(&self.flags)?;
        let addresses = said.find(&[], None)?;
        let advertised = addresses.advertised;
        let spec = request.spec.map(ClusterSpec::try_from).transpose()?.unwrap_or_default();
        control::check(&spec)?;
        let pools: Result<Vec<AddressPool>, api::Error> =
            request.address_pools.into_iter().map(AddressPool::try_from).collect();
        let (address_pools, availability) = (pools?, availability(request.availability)?);
        let data_path_port = data_path_port(request.data_path_port)?;
        let listener = bind(addresses.listen).await?;
        let key = self.key().map_err(internal)?;
        let (identity, issued) = manager.prepare(spec, &key.public).map_err(|error| control::to_status(&error))?;
        let token = control::token(&identity, NodeRole::Worker).map_err(|error| control::to_status(&error))?;
        let mut document = Document::new(manager.store().cluster(), said, addresses);
        (document.role, document.ca, document.certificate) = (NodeRole::Manager, identity.ca.clone(), issued.chain);
        (document.issued_at, document.expires_at) = (crate::clock::now(), issued.expires_at);
        document.managers = vec![advertised.to_string()];
        let open = OpenCluster {
            identity,
            spec,
            address_pools,
            node: self.node(),
            key: issued.key,
            manager: ManagerMember { raft: manager.store().raft().id(), address: advertised.to_string() },
            address: advertised.ip().to_string(),
            availability,
            data_path_port,
        };
        // All validation is done. From here on, only the state machine can reject the request.
        self.files.save(&document).map_err(internal)?;
        let opened = match self.speak(&document) {
            Ok(()) => manager.open(open).await.map_err(|error| control::to_status(&error)),
            Err(error) => Err(internal(error)),
        };
        if let Err(error) = opened {
            self.forget().map_err(internal)?;
            self.forget_place();
            return Err(error);
        }
        self.listen(&mut running, listener, &document, &key).map_err(internal)?;
        let (node, address) = (self.node().to_string(), advertised.to_string());
        Ok(InitReply { node, worker_token: token.to_string(), address })
    }

    /// Fails if the node has local state that would be lost, unless `discard` is set.
    pub(super) fn may_discard(running: &Running, discard: bool, instead: &str) -> Result<(), Status> {
        match own_projects(running).summary() {
            own if own.is_empty() || discard => Ok(()),
            own => Err(Status::failed_precondition(format!(
                "this node has local state that is not part of the cluster: {own}. Remove it first, or use {instead}--discard to remove it along with its containers (volumes are kept)"
            ))),
        }
    }

    /// Reconnects to this node's cluster at new manager addresses. Needed when all managers moved while the node was
    /// disconnected.
    async fn look_elsewhere(&self, place: &Document, managers: &[SocketAddr]) -> Result<JoinReply, Status> {
        let mut there = place.clone();
        there.managers = managers.iter().map(ToString::to_string).collect();
        // The managers are reachable, but report that this node is no longer a member.
        if let Err(error) = self.renew(&there).await
            && error.code() == Code::PermissionDenied
        {
            return Err(error);
        }
        self.know_managers(there.managers).await;
        let mut status = self.status.subscribe();
        let heard = tokio::time::timeout(SETTLE, status.wait_for(|status| status.error.is_none())).await;
        if heard.is_err() {
            let reason = self.status.borrow().error.clone().unwrap_or_default();
            return Err(Status::unavailable(format!(
                "no manager of this node's cluster responded at the given addresses: {reason}"
            )));
        }
        Ok(JoinReply { node: self.node().to_string(), role: api::types::NodeRole::from(place.role).into() })
    }

    /// Handles `swarm join`: joins a cluster as a worker or manager.
    pub(super) async fn join(&self, request: JoinRequest) -> Result<JoinReply, Status> {
        let token: JoinToken = request
            .token
            .parse()
            .map_err(|error: model::TokenError| Status::invalid_argument(format!("invalid join token: {error}")))?;
        let managers: Result<Vec<SocketAddr>, Status> =
            request.managers.iter().map(|manager| address::of_manager(manager)).collect();
        let managers = managers?;
        let is_lost = |place: &Document| {
            !self.has_session() && api::identity::digest_of_pem(&place.ca).is_ok_and(|digest| digest == token.digest)
        };
        if let Some(place) = self.place().filter(|place| is_lost(place)) {
            return self.look_elsewhere(&place, &managers).await;
        }
        let mut running = self.running.lock().await;
        self.must_be_alone()?;
        let said = Said::new(request.listen_address, request.advertise_address, request.data_path_address);
        let said = said.within(&self.flags)?;
        let addresses = said.find(&managers, None)?;
        let brought = if request.import { own_projects(&running) } else { Projects::default() };
        Self::may_discard(&running, request.discard || request.import, "--import to move it into the cluster, or ")?;
        let listener = bind(addresses.listen).await?;
        let key = self.key().map_err(internal)?;
        let cluster = running.manager.as_ref().map(|manager| manager.store().cluster());
        let document = Document::new(cluster.ok_or_else(|| internal("no manager"))?, said, addresses);
        let wanted = (document, availability(request.availability)?);
        let document = join::by_token(&token, &managers, &key, wanted).await?;
        if !brought.summary().is_empty() {
            join::bring(&document, &key, brought).await?;
        }
        self.files.save(&document).map_err(internal)?;
        self.dismiss(&mut running).await.map_err(internal)?;
        self.status.send_replace(SessionStatus::default());
        self.speak(&document).map_err(internal)?;
        if document.role == NodeRole::Manager {
            // The port was bound only to check that it was free before making any changes.
            drop(listener);
            self.be_in_office(&mut running, &document).await?;
        } else {
            self.listen(&mut running, listener, &document, &key).map_err(internal)?;
        }
        drop(running);
        self.settled(document.role).await?;
        let role = api::types::NodeRole::from(document.role).into();
        Ok(JoinReply { node: self.node().to_string(), role })
    }

    /// Starts the manager and the cluster listener if they are not running. Does nothing while the manager is locked.
    pub(super) async fn be_in_office(&self, running: &mut Running, document: &Document) -> Result<(), Status> {
        if *self.locked.borrow() {
            return Ok(());
        }
        if running.manager.is_none() {
            self.run_manager(running, Some(document)).await.map_err(internal)?;
        }
        self.answer_nodes(running, document).await
    }

    /// Opens the cluster port if it is not open yet.
    async fn answer_nodes(&self, running: &mut Running, document: &Document) -> Result<(), Status> {
        if running.listener.is_none() {
            let key = self.key().map_err(internal)?;
            let listener = bind(document.listen).await?;
            self.listen(running, listener, document, &key).map_err(internal)?;
        }
        Ok(())
    }

    /// Opens the cluster port on a worker so that other nodes can fetch images from it. A failure is only logged,
    /// because nothing else depends on the port.
    pub(super) async fn be_reachable(&self, document: &Document) {
        let mut running = self.running.lock().await;
        // The membership may have changed in the meantime.
        if self.place().is_none_or(|place| *place != *document) {
            return;
        }
        if let Err(error) = self.answer_nodes(&mut running, document).await {
            tracing::warn!(
                reason = error.message(),
                "failed to open the cluster port, so other nodes cannot fetch images from this node; retrying"
            );
        }
    }

    /// Handles `swarm unlock`: decrypts the node key and starts the manager.
    pub(super) async fn unlock(&self, key: &str) -> Result<(), Status> {
        let key: KeptKey = key
            .parse()
            .map_err(|error: model::KeptKeyError| Status::invalid_argument(format!("invalid unlock key: {error}")))?;
        let mut running = self.running.lock().await;
        let document = self.place().filter(|_| *self.locked.borrow());
        let document = document.ok_or_else(|| Status::failed_precondition("swarm is not locked"))?;
        self.open_key(Some(&key)).map_err(|error| control::to_status(&error))?;
        let document = self.own_again((*document).clone()).await;
        // Switch to the manager's identity now, because a connection keeps the identity that it was opened with.
        self.locked.send_replace(false);
        self.speak(&document).map_err(internal)?;
        match self.start_manager(Some(key), Some(&document)).await {
            Ok(manager) => self.office(&mut running, manager),
            Err(error) => {
                self.locked.send_replace(true);
                self.speak(&document).map_err(internal)?;
                return Err(control::to_status(&error));
            }
        }
        self.be_in_office(&mut running, &document).await
    }

    /// Waits until the node has its first session with a manager.
    pub(super) async fn settled(&self, role: NodeRole) -> Result<(), Status> {
        let mut status = self.status.subscribe();
        let has_view = status.wait_for(|status| status.view.is_some());
        let waited = tokio::time::timeout(SETTLE, has_view).await.is_ok();
        if waited {
            return Ok(());
        }
        let reason = self.status.borrow().error.clone().unwrap_or_else(|| "no manager has responded".into());
        Err(Status::new(
            Code::DeadlineExceeded,
            format!(
                "this node has joined as a {role}, but has no session with a manager yet ({reason}); it will keep retrying"
            ),
        ))
    }

    /// Handles `swarm leave`. Returns a warning if the managers could not remove this node, or an empty string.
    pub(super) async fn leave(&self, request: LeaveRequest) -> Result<String, Status> {
        let mut running = self.running.lock().await;
        let document = self.place().ok_or_else(|| Status::failed_precondition("this node is not part of a cluster"))?;
        if document.role == NodeRole::Manager && !request.force {
            return Err(Status::failed_precondition(format!(
                "this node is a manager: leaving removes its vote from the quorum, and if it is the last manager, the cluster state is lost{}. Demote it first with `orca node demote`, or use --force",
                state_of_last(&running)
            )));
        }
        let told = match running.manager.as_ref().filter(|_| request.force) {
            Some(manager) if is_last(manager) => Ok(String::new()),
            Some(manager) if !finds_leader(manager).await => Err(Status::unavailable("the cluster has no leader")),
            _ => self.depart(&document, request.force).await,
        };
        let lost = match told {
            Ok(projects) if projects.is_empty() => String::new(),
            Ok(projects) => {
                return Err(Status::failed_precondition(format!(
                    "the containers of {projects} run on this node only, and would be removed (volumes are kept). Take them down first, or use --force"
                )));
            }
            // A node that was already removed does not need to notify the managers.
            Err(error) if error.code() == Code::PermissionDenied => String::new(),
            Err(error) if !request.force => {
                return Err(Status::unavailable(format!(
                    "failed to notify a manager ({}); use --force to leave anyway",
                    error.message()
                )));
            }
            Err(error) if error.code() == Code::FailedPrecondition => error.message().to_owned(),
            Err(error) => unheard(&document, error.message()),
        };
        if !lost.is_empty() {
            tracing::warn!(reason = lost, "leaving although the managers have not removed this node");
        }
        self.become_alone(&mut running).await?;
        Ok(lost)
    }

    async fn become_alone(&self, running: &mut Running) -> Result<(), Status> {
        // Delete the membership last. Otherwise, a daemon killed in between would mistake the cluster's state for
        // standalone state.
        self.forget_state(running).await.map_err(internal)?;
        self.forget().map_err(internal)?;
        self.status.send_replace(SessionStatus::default());
        // Clear this before the manager starts, so that the manager and the agent both use the local ID.
        self.forget_place();
        self.run_manager(running, None).await.map_err(internal)
    }

    /// Saves and activates a membership with the same role, for example after an address change.
    pub(super) async fn relocate(&self, document: &Document) -> Result<(), Status> {
        let mut running = self.running.lock().await;
        let Some(before) = self.place() else { return Ok(()) };
        self.files.save(document).map_err(internal)?;
        if before.listen != document.listen {
            // The reconcile loop reopens the listener on the new address.
            running.listener = None;
        }
        self.speak(document).map_err(internal)
    }

    /// Switches to a new certificate, and promotes or demotes the node to match the role in it.
    pub(super) async fn replace(&self, document: Document) -> Result<(), Status> {
        let mut running = self.running.lock().await;
        let Some(before) = self.place() else { return Ok(()) };
        let key = self.key().map_err(internal)?;
        let is_demoted = before.role == NodeRole::Manager && document.role == NodeRole::Worker;
        if is_demoted {
            self.unseal_key().map_err(internal)?;
        }
        self.files.save(&document).map_err(internal)?;
        if is_demoted {
            self.dismiss(&mut running).await.map_err(internal)?;
        }
        self.speak(&document).map_err(internal)?;
        if before.role == NodeRole::Worker && document.role == NodeRole::Manager {
            self.be_in_office(&mut running, &document).await?;
        }
        if let Some(listener) = &running.listener {
            let identity = document.identity(&key);
            let config = identity.server(api::tls::Clients::All).map_err(internal)?;
            listener.config.send_replace(std::sync::Arc::new(config));
        }
        Ok(())
    }
}
