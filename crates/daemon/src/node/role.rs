//! Role transitions between standalone node, worker and manager. Each change is persisted before it takes effect, so a
//! daemon that is killed between two steps resumes from there.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use agent::managers::SessionStatus;
use api::swarm::{InitRequest, InitResponse, JoinRequest, JoinResponse, LeaveRequest};
use manager::Manager;
use manager::raft::Leadership;
use manager::server::control;
use manager::state::InitSwarm;
use model::proxy::ProxyPorts;
use model::{AddressPool, Availability, ClusterSpec, JoinToken, NodeRole, ProjectBackup, RaftMember, UnlockKey};
use tonic::{Code, Status};

use super::address::AddressSpec;
use super::state_file::MembershipState;
use super::{ClusterNode, Components, address, bind, certificate};
use crate::error::internal;

/// The time allowed for a newly joined node to open its first session.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// An upper bound on the time that connected managers need to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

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

/// Lists the objects that are lost with this node's manager, if no other manager has them.
fn local_state(running: &Components) -> String {
    running.manager.as_ref().map(|manager| manager.store().snapshot().summary_without_projects()).unwrap_or_default()
}

/// Returns a summary, in parentheses, of the state that would be lost if this node left as the last manager. Returns an
/// empty string if this node is not the last manager.
fn last_manager_summary(running: &Components) -> String {
    let is_last = running.manager.as_ref().is_some_and(|manager| is_last_manager(manager));
    let state = if is_last { local_state(running) } else { String::new() };
    if state.is_empty() { state } else { format!(" ({state})") }
}

fn project_backups(running: &Components) -> Vec<ProjectBackup> {
    running.projects.as_ref().map(|projects| projects.store().snapshot().project_backups()).unwrap_or_default()
}

/// Refuses to leave while projects have backups, which the swarm's leader makes in the swarm's targets.
fn check_no_project_backups(running: &Components) -> Result<(), Status> {
    let volumes = BTreeSet::from_iter(project_backups(running).into_iter().map(|it| it.volume));
    if volumes.is_empty() {
        return Ok(());
    }

    Err(Status::failed_precondition(format!(
        "leaving would end the backups of these volumes of Compose projects, because their targets belong to the \
         swarm: {}. Use --force, and then create the targets on this node with \
         `orca backup target create --password-file FILE NAME URL`",
        Vec::from_iter(volumes).join(", ")
    )))
}

/// Names the backup and alert targets that this node loses by leaving. A worker knows only those of its projects.
fn lost_target_warnings(running: &Components) -> Vec<String> {
    let mut backup = BTreeSet::from_iter(project_backups(running).into_iter().map(|it| it.policy.target));
    let mut alert = BTreeSet::new();
    if let Some(manager) = &running.manager {
        let state = manager.store().snapshot();
        backup.extend(state.backups.targets.keys().cloned());
        alert.extend(state.alerts.targets.keys().cloned());
    }

    let kinds = [
        ("backup", backup, "makes no backups until you run `orca backup target create --password-file FILE NAME URL`"),
        ("alert", alert, "sends no alerts until you run `orca alert target create NAME URL`"),
    ];
    let lost = kinds.into_iter().filter(|(_, names, _)| !names.is_empty());
    lost.map(|(kind, names, effect)| {
        format!("this node no longer has the {kind} targets ({}), and {effect}", Vec::from_iter(names).join(", "))
    })
    .collect()
}

fn is_last_manager(manager: &Manager) -> bool {
    manager.store().raft().members().len() == 1
}

/// Returns whether the manager learns of a leader within the election timeout.
async fn finds_leader(manager: &Manager) -> bool {
    let mut leadership = manager.store().leadership();
    let leader = leadership.wait_for(|now| !matches!(now, Leadership::Follower { leader: None }));
    tokio::time::timeout(ELECTION_TIMEOUT, leader).await.is_ok()
}

/// Returns a warning that lists the manual cleanup needed when a node leaves without notifying the managers.
fn unnotified_leave_warning(membership: &MembershipState, reason: &str) -> String {
    let node = membership.node.map_or_else(|| "NODE".to_owned(), |id| id.to_string());
    let todo = match membership.role {
        NodeRole::Manager => {
            format!(
                "it still counts toward the quorum until you run `orca node demote {node}` and `orca node rm {node}` \
                 on a manager, or `orca swarm init --force-new-cluster` if the quorum is lost"
            )
        }
        NodeRole::Worker => format!("it remains in the node list until you run `orca node rm {node}` on a manager"),
    };
    format!("failed to notify the managers that this node is leaving ({reason}): {todo}")
}

impl ClusterNode {
    pub(super) fn require_standalone(&self) -> Result<(), Status> {
        match self.membership() {
            None => Ok(()),
            Some(_) => Err(Status::failed_precondition(
                self.with_way_out("this node is already part of a swarm: use `orca swarm leave` to leave it first"),
            )),
        }
    }

    /// Handles `swarm init`: makes this standalone node the first manager of a new cluster.
    pub(super) async fn init(&self, mut request: InitRequest) -> Result<InitResponse, Status> {
        if request.force_new_cluster {
            return self.force_new(request).await;
        }

        let mut running = self.running.lock().await;
        self.require_standalone()?;
        let manager = running.manager.clone().ok_or_else(|| internal("this node has no manager"))?;

        // Scripts pass 127.0.0.1 for a single-node swarm only to skip address detection, as the daemon's flag does.
        if request.advertise_address == "127.0.0.1" && !self.flags.advertise.is_empty() {
            request.advertise_address.clear();
        }

        let address_flags =
            AddressSpec::new(request.listen_address, request.advertise_address, request.data_path_address);
        let addresses = address_flags.clone().merge_daemon_flags(&self.flags)?.resolve(&[], None)?;
        let warning = addresses.check_advertised()?;
        let advertised = addresses.advertised;
        let spec =
            initial_spec(request.spec, manager.store().snapshot().proxy_ports(), manager.store().snapshot().edge())?;
        control::validate_cluster_spec(&spec)?;

        let pools: Result<Vec<AddressPool>, api::Error> =
            request.address_pools.into_iter().map(AddressPool::try_from).collect();
        let address_pools = pools?;
        let availability = availability(request.availability)?;
        let data_path_port = data_path_port(request.data_path_port)?;
        let listener = bind(addresses.listen).await?;
        let key = self.key().map_err(internal)?;
        let (identity, issued) =
            manager.prepare_swarm(&spec, &key.public).map_err(|error| control::to_status(&error))?;
        let token = control::token(&identity, NodeRole::Worker).map_err(|error| control::to_status(&error))?;
        let mut membership = MembershipState::new(manager.store().cluster(), address_flags, addresses);
        (membership.role, membership.ca, membership.certificate) =
            (NodeRole::Manager, identity.ca.clone(), issued.chain);
        (membership.issued_at, membership.expires_at) = (agent::clock::wall(), issued.expires_at);
        membership.managers = vec![advertised.to_string()];

        let open = InitSwarm {
            identity,
            spec,
            address_pools,
            node: self.node_id(),
            key: issued.key,
            manager: RaftMember { raft: manager.store().raft().id(), address: advertised.to_string() },
            address: advertised.ip().to_string(),
            availability,
            data_path_port,
        };

        // All validation is done. From here on, only the state machine can reject the request.
        let _paused = self.enter_swarm(&mut running, &membership).await.map_err(internal)?;
        let opened = match self.activate(&membership) {
            Ok(()) => manager.init_swarm(open).await.map_err(|error| control::to_status(&error)),
            Err(error) => Err(internal(error)),
        };

        if let Err(error) = opened {
            self.delete_identity().map_err(internal)?;
            self.clear_membership();
            self.stop_project_manager(&mut running).await;
            return Err(error);
        }

        self.listen(&mut running, listener, &membership, &key).map_err(internal)?;
        let node = self.node_id().to_string();
        let address = advertised.to_string();
        Ok(InitResponse { node, worker_token: token.to_string(), address, warning })
    }

    /// Fails if the node has local state that would be lost, unless `discard` is set.
    pub(super) fn check_discard(running: &Components, discard: bool) -> Result<(), Status> {
        match local_state(running) {
            own if own.is_empty() || discard => Ok(()),
            own => Err(Status::failed_precondition(format!(
                "this node has local state that is not part of the cluster: {own}. Remove it first, or use --discard to remove it along with its containers (Compose projects and volumes are kept)"
            ))),
        }
    }

    /// Handles `swarm join`: joins a cluster as a worker or manager.
    pub(super) async fn join(&self, request: JoinRequest) -> Result<JoinResponse, Status> {
        let token: JoinToken = request
            .token
            .parse()
            .map_err(|error: model::TokenError| Status::invalid_argument(format!("invalid join token: {error}")))?;
        let managers: Result<Vec<SocketAddr>, Status> =
            request.managers.iter().map(|manager| address::parse_manager(manager)).collect();
        let managers = managers?;
        let address_flags =
            AddressSpec::new(request.listen_address, request.advertise_address, request.data_path_address);
        if self.is_disconnected_from(&token) {
            return self.reconnect(&managers, address_flags).await;
        }

        let mut running = self.running.lock().await;
        self.require_standalone()?;
        let addresses = address_flags.clone().merge_daemon_flags(&self.flags)?.resolve(&managers, None)?;
        Self::check_discard(&running, request.discard)?;

        let listener = bind(addresses.listen).await?;
        let key = self.key().map_err(internal)?;
        let cluster = running.manager.as_ref().map(|manager| manager.store().cluster());
        let membership = MembershipState::new(
            cluster.ok_or_else(|| internal("this node has no manager"))?,
            address_flags,
            addresses,
        );

        let candidate = (membership, availability(request.availability)?);
        let membership = certificate::join_with_token(&token, &managers, &key, candidate).await?;
        let _paused = self.enter_swarm(&mut running, &membership).await.map_err(internal)?;
        self.remove_manager(&mut running).await.map_err(internal)?;
        self.status.send_replace(SessionStatus::default());
        self.activate(&membership).map_err(internal)?;

        if membership.role == NodeRole::Manager {
            // The port was bound only to check that it was free before making any changes.
            drop(listener);
            self.ensure_manager(&mut running, &membership).await?;
        } else {
            self.listen(&mut running, listener, &membership, &key).map_err(internal)?;
        }

        drop(running);
        self.wait_for_session(membership.role).await?;
        if membership.role == NodeRole::Manager {
            self.wait_for_vote().await?;
        }

        let role = api::types::NodeRole::from(membership.role).into();
        Ok(JoinResponse { node: self.node_id().to_string(), role })
    }

    /// Starts the manager and the cluster listener if they are not running. Does nothing while the manager is locked.
    pub(super) async fn ensure_manager(
        &self,
        running: &mut Components,
        membership: &MembershipState,
    ) -> Result<(), Status> {
        if *self.locked.borrow() {
            return Ok(());
        }
        if running.manager.is_none() {
            self.run_manager(running, Some(membership)).await.map_err(internal)?;
        }
        self.ensure_listener(running, membership).await
    }

    /// Opens the cluster port if it is not open yet.
    async fn ensure_listener(&self, running: &mut Components, membership: &MembershipState) -> Result<(), Status> {
        if running.listener.is_none() {
            let key = self.key().map_err(internal)?;
            let listener = bind(membership.listen).await?;
            self.listen(running, listener, membership, &key).map_err(internal)?;
        }
        Ok(())
    }

    /// Opens the cluster port on a worker so that other nodes can fetch images from it. A failure is only logged,
    /// because nothing else depends on the port.
    pub(super) async fn ensure_worker_listener(&self, membership: &MembershipState) {
        let mut running = self.running.lock().await;
        // The membership may have changed in the meantime.
        if self.membership().is_none_or(|current| *current != *membership) {
            return;
        }
        if let Err(error) = self.ensure_listener(&mut running, membership).await {
            tracing::warn!(
                reason = error.message(),
                "failed to open the cluster port, so other nodes cannot fetch images from this node; retrying"
            );
        }
    }

    /// Handles `swarm unlock`: decrypts the node key and starts the manager.
    pub async fn unlock(&self, key: &str) -> Result<(), Status> {
        let key: UnlockKey = key
            .parse()
            .map_err(|error: model::UnlockKeyError| Status::invalid_argument(format!("invalid unlock key: {error}")))?;
        let mut running = self.running.lock().await;
        let membership = self.membership().filter(|membership| *self.locked.borrow() && !membership.removed);
        let membership = membership.ok_or_else(|| Status::failed_precondition("swarm is not locked"))?;
        self.decrypt_key(Some(&key)).map_err(|error| super::damage::unlock_status(&self.data_dir, &error))?;

        let membership = self.renew_after_unlock((*membership).clone()).await;
        // Switch to the manager's identity now, because a connection keeps the identity that it was opened with.
        self.locked.send_replace(false);
        self.activate(&membership).map_err(internal)?;
        match self.start_manager(Some(key), Some(&membership)).await {
            Ok(manager) => self.install_manager(&mut running, manager),
            Err(error) => {
                self.locked.send_replace(true);
                self.activate(&membership).map_err(internal)?;
                return Err(super::damage::unlock_status(&self.data_dir, &error));
            }
        }
        self.ensure_manager(&mut running, &membership).await
    }

    /// Waits until the node has its first session with a manager.
    pub(super) async fn wait_for_session(&self, role: NodeRole) -> Result<(), Status> {
        let mut status = self.status.subscribe();
        let has_view = status.wait_for(|status| status.view.is_some());
        let waited = tokio::time::timeout(JOIN_TIMEOUT, has_view).await.is_ok();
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

    /// Returns whether the cluster has demoted this node. Its own role changes later, with a new certificate.
    fn is_demoted(&self, running: &Components) -> bool {
        let is_stored = running.manager.as_ref().is_some_and(|manager| {
            manager.store().snapshot().nodes.get(&self.node_id()).is_some_and(|own| own.spec.role == NodeRole::Worker)
        });
        is_stored || self.status.borrow().view.as_ref().is_some_and(|view| view.role == NodeRole::Worker)
    }

    /// Handles `swarm leave`. Returns the warnings for the user, or an empty string.
    pub(super) async fn leave(&self, request: LeaveRequest) -> Result<String, Status> {
        let mut running = self.running.lock().await;
        let membership =
            self.membership().ok_or_else(|| Status::failed_precondition("this node is not part of a cluster"))?;
        if membership.role == NodeRole::Manager && !request.force && !self.is_demoted(&running) {
            return Err(Status::failed_precondition(format!(
                "this node is a manager: leaving removes its vote from the quorum, and if it is the last manager, the \
                 cluster state is lost{}. Demote it first with `orca node demote self`, or use --force",
                last_manager_summary(&running)
            )));
        }

        if request.protect_backups {
            check_no_project_backups(&running)?;
        }

        let lost_networks = self.networks_lost_to_projects(&running);
        if let Some(lost) = lost_networks.as_ref().filter(|_| !request.force) {
            return Err(Status::failed_precondition(format!("{lost}. Remove them with `orca down`, or use --force")));
        }
        self.copy_settings_to_projects(&running).await;

        let notified = match running.manager.as_ref().filter(|_| request.force) {
            // The membership belongs to the original, which must stay in the cluster.
            _ if self.is_clone() => Ok(Vec::new()),
            Some(manager) if is_last_manager(manager) => Ok(Vec::new()),
            Some(manager) if !finds_leader(manager).await => Err(Status::unavailable("the cluster has no leader")),
            _ => self.notify_leave(&membership).await,
        };
        let is_last = !self.is_clone() && running.manager.as_deref().is_some_and(is_last_manager);
        let is_unanswered = |error: &Status| !matches!(error.code(), Code::PermissionDenied | Code::FailedPrecondition);
        let leaves_no_manager = is_last || notified.as_ref().is_err_and(is_unanswered);

        let mut warnings = notified.clone().unwrap_or_default();
        let lost = match notified {
            Ok(_) => String::new(),
            // A node that was already removed does not need to notify the managers.
            Err(error) if error.code() == Code::PermissionDenied => String::new(),
            Err(error) if !request.force => {
                let text = format!("failed to notify a manager ({}); use --force to leave anyway", error.message());
                return Err(Status::unavailable(self.with_way_out(&text)));
            }
            Err(error) if error.code() == Code::FailedPrecondition => error.message().to_owned(),
            Err(error) => unnotified_leave_warning(&membership, error.message()),
        };
        if !lost.is_empty() {
            tracing::warn!(reason = lost, "leaving although the managers have not removed this node");
        }

        warnings.insert(0, lost);
        warnings.extend(lost_networks);
        warnings.extend(lost_target_warnings(&running));
        if leaves_no_manager {
            warnings.extend(self.keep_data(&membership).await?);
        }
        self.become_standalone(&mut running).await?;
        Ok(warnings.join("\n").trim().to_owned())
    }

    async fn become_standalone(&self, running: &mut Components) -> Result<(), Status> {
        // Delete the membership last. Otherwise, a daemon killed in between would mistake the cluster's state for
        // standalone state.
        self.wipe_manager(running).await.map_err(internal)?;
        self.delete_identity().map_err(internal)?;
        self.status.send_replace(SessionStatus::default());
        // Clear the membership before the manager starts, so that the manager and the agent both use the local node ID.
        self.clear_membership();
        self.run_standalone_manager(running).await.map_err(internal)
    }

    /// Saves and activates a membership with the same role, for example after an address change.
    pub(super) async fn update_membership(&self, membership: &MembershipState) -> Result<(), Status> {
        let mut running = self.running.lock().await;
        let Some(before) = self.membership() else { return Ok(()) };
        self.files.save(membership).map_err(internal)?;
        if before.listen != membership.listen {
            // The reconcile loop reopens the listener on the new address.
            running.listener = None;
        }
        self.activate(membership).map_err(internal)
    }

    /// Switches to a new certificate, and promotes or demotes the node to match the role in it.
    pub(super) async fn apply_certificate(&self, membership: MembershipState) -> Result<(), Status> {
        let mut running = self.running.lock().await;
        let Some(before) = self.membership() else { return Ok(()) };
        let key = self.key().map_err(internal)?;
        let is_demoted = before.role == NodeRole::Manager && membership.role == NodeRole::Worker;
        if is_demoted {
            self.store_key_unencrypted().map_err(internal)?;
        }

        self.files.save(&membership).map_err(internal)?;
        if is_demoted {
            self.remove_manager(&mut running).await.map_err(internal)?;
        }

        self.activate(&membership).map_err(internal)?;
        if before.role == NodeRole::Worker && membership.role == NodeRole::Manager {
            self.ensure_manager(&mut running, &membership).await?;
        }

        if let Some(listener) = &running.listener {
            let identity = membership.identity(&key);
            let config = identity.server(api::tls::ClientAuth::Optional).map_err(internal)?;
            listener.config.send_replace(std::sync::Arc::new(config));
        }
        Ok(())
    }
}

/// Returns the settings of a new swarm. A proxy setting that is absent or 0 keeps the value of the standalone node.
fn initial_spec(
    given: Option<api::types::ClusterSpec>,
    current: ProxyPorts,
    edge: model::EdgeSettings,
) -> Result<ClusterSpec, api::Error> {
    let ProxyPorts { http, https } = given.as_ref().and_then(|spec| spec.proxy_ports).unwrap_or_default().try_into()?;
    let or = |port, current| if port == 0 { current } else { port };
    let proxy_ports = ProxyPorts { http: or(http, current.http), https: or(https, current.https) };

    let given = given.map(ClusterSpec::try_from).transpose()?.unwrap_or_default();
    Ok(ClusterSpec { proxy_ports, edge: given.edge.or(edge), ..given })
}
