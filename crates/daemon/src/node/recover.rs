//! Recovery of a cluster that has lost its managers, either from a backup or from this manager's state.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::managers::SessionStatus;
use api::client::IF_MANAGER_IS_LOST;
use api::control::BackupRequest;
use api::control::control_client::ControlClient;
use api::identity::NodeKey;
use api::swarm::{InitRequest, InitResponse, RestoreHeader, RestoreRequest, RestoreResponse, restore_request};
use manager::backups::cluster::format::{self, Backup};
use manager::backups::recovery::{self, SeedManager};
use manager::raft::Leadership;
use manager::server::control::{self, to_status};
use manager::state::State;
use model::{NodeRole, UnlockKey};
use tonic::{Status, Streaming};

use super::address::AddressSpec;
use super::state_file::MembershipState;
use super::{ClusterNode, Components, address, bind};
use crate::error::internal;

/// The maximum size of a backup in bytes.
const MAX_BACKUP_BYTES: usize = 4 << 30;
/// The connection timeout for checking whether another manager of the cluster is still alive.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the leader to commit a change, when checking whether the cluster still has a quorum.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Receives a complete backup from the client, then decrypts it.
pub async fn receive(mut parts: Streaming<RestoreRequest>) -> Result<(RestoreHeader, Backup), Status> {
    use restore_request::Part;
    let Some(Part::Header(header)) = parts.message().await?.and_then(|message| message.part) else {
        return Err(Status::invalid_argument(
            "invalid restore stream: the first message of a restore must be its header",
        ));
    };

    let mut bytes = Vec::new();
    while let Some(RestoreRequest { part }) = parts.message().await? {
        let Some(Part::Chunk(chunk)) = part else {
            return Err(Status::invalid_argument(
                "a restore must have exactly one header, followed by the backup chunks",
            ));
        };
        if bytes.len() + chunk.len() > MAX_BACKUP_BYTES {
            return Err(Status::resource_exhausted("the backup exceeds the maximum size of 4 GiB"));
        }
        bytes.extend(chunk);
    }

    let key: [u8; model::UNLOCK_KEY_LEN] =
        header.key.clone().try_into().map_err(|_| Status::invalid_argument("the backup key must be 32 bytes long"))?;
    let decrypted = tokio::task::spawn_blocking(move || format::open(bytes.as_slice(), &UnlockKey::new(key))).await;
    let decrypted = decrypted.map_err(internal)?;
    let backup = decrypted.map_err(|error| Status::invalid_argument(format!("invalid backup: {error}")))?;
    Ok((header, backup))
}

/// Returns the addresses of the managers recorded in `state`.
fn managers(state: &State) -> BTreeSet<String> {
    state.manager_addresses().into_iter().collect()
}

/// Returns the addresses of the managers in `state` that respond with a certificate from this cluster's CA.
pub(super) async fn live_managers(state: &State) -> Result<Vec<String>, Status> {
    let ca = state.cluster.as_ref().and_then(|cluster| cluster.identity.as_ref()).map(|identity| &identity.ca);
    let Some(ca) = ca else { return Ok(Vec::new()) };
    let digest = api::identity::digest_of_pem(ca).map_err(internal)?;
    let tls = Arc::new(api::tls::pinned_client(digest).map_err(internal)?);
    let mut tries = tokio::task::JoinSet::new();
    for text in managers(state) {
        let Ok(address) = text.parse::<SocketAddr>() else { continue };
        let tls = tls.clone();
        tries
            .spawn(async move { api::remote::connect_manager(address, tls, CONNECT_TIMEOUT).await.ok().map(|_| text) });
    }
    Ok(tries.join_all().await.into_iter().flatten().collect())
}

impl ClusterNode {
    fn seed_manager(&self, key: &NodeKey, address: SocketAddr) -> Result<SeedManager, Status> {
        let certificate_request = key.csr().map_err(internal)?;
        let public_key = key.public.clone();
        let address = address.to_string();
        Ok(SeedManager { node: self.node_id(), public_key, address, certificate_request })
    }

    /// Handles `swarm restore`: makes this standalone node the only manager of the cluster in the backup.
    pub(super) async fn restore(&self, header: RestoreHeader, mut backup: Backup) -> Result<RestoreResponse, Status> {
        let mut running = self.running.lock().await;
        self.require_standalone()?;
        let users = backup.state.current_users(agent::clock::wall());
        recovery::withdraw_access(&mut backup.state, &header).map_err(|error| to_status(&error))?;

        let address_flags = AddressSpec::new(header.listen_address, header.advertise_address, header.data_path_address);
        let addresses = address_flags.clone().merge_daemon_flags(&self.flags)?.resolve(&[], None)?;
        let advertised = addresses.advertised;
        Self::check_discard(&running, header.discard)?;
        let alive = if header.force { Vec::new() } else { live_managers(&backup.state).await? };
        if !alive.is_empty() {
            return Err(Status::failed_precondition(format!(
                "managers of this cluster are still running ({}): two clusters with the same identity would compete \
                 for the nodes. Join this node with `orca swarm join --token TOKEN HOST`, stop those managers \
                 permanently, or use --force",
                alive.join(", ")
            )));
        }

        let chosen = backup.state.choose_availability(self.node_id(), &header.activate, header.keep_availability);
        chosen.map_err(Status::failed_precondition)?;

        let listener = bind(addresses.listen).await?;
        let key = self.key().map_err(internal)?;
        let seed = self.seed_manager(&key, advertised)?;
        let issued =
            recovery::issue_certificate(&backup.state, &seed, &self.signers(backup.external_ca_identity.clone())).await;
        let (cluster, ca, authority, issued) = issued.map_err(|error| to_status(&error))?;
        recovery::stage_restore(&self.data_dir, &backup, &seed).await.map_err(|error| to_status(&error))?;
        let mut membership = MembershipState::new(cluster, address_flags, addresses);
        membership.role = NodeRole::Manager;
        (membership.ca, membership.authority, membership.certificate) = (ca, authority, issued.chain);
        (membership.issued_at, membership.expires_at) = (agent::clock::wall(), issued.expires_at);
        membership.managers = vec![advertised.to_string()];
        // This is the commit point: from here on, the restored state is used even if the daemon is killed.
        let _paused = self.enter_swarm(&mut running, &membership).await.map_err(internal)?;
        self.stop_manager(&mut running).await;
        running.unlock_key = None;
        recovery::finish_restore(&self.data_dir, Some(cluster)).map_err(|error| to_status(&error))?;
        self.status.send_replace(SessionStatus::default());
        self.activate(&membership).map_err(internal)?;
        drop(listener);
        self.ensure_manager(&mut running, &membership).await?;
        let manager = running.manager.clone().ok_or_else(|| internal("this node has no manager"))?;
        drop(running);
        self.wait_for_session(NodeRole::Manager).await?;
        let differences = recovery::await_differences(manager.store()).await;
        let stopped_services = manager.store().snapshot().stopped_by_restore().map(|(name, _)| name.clone()).collect();
        let own = advertised.to_string();
        let removed = managers(&backup.state).into_iter().filter(|address| *address != own).collect();
        let workers = backup.state.current_workers().map(model::Node::name).collect();
        Ok(RestoreResponse {
            node: self.node_id().to_string(),
            cluster: cluster.to_string(),
            address: own,
            removed,
            users,
            differences,
            stopped_services,
            workers,
        })
    }

    /// Returns the membership with a new certificate, which this manager issues to itself using the CA in `state`.
    async fn with_self_issued_certificate(
        &self,
        mut membership: MembershipState,
        key: &NodeKey,
        state: &State,
    ) -> Result<MembershipState, Status> {
        let seed = self.seed_manager(key, membership.address)?;
        let issued = recovery::issue_certificate(state, &seed, &self.signers(None)).await;
        let (_, ca, authority, issued) = issued.map_err(|error| to_status(&error))?;
        (membership.ca, membership.authority, membership.certificate) = (ca, authority, issued.chain);
        (membership.issued_at, membership.expires_at) = (agent::clock::wall(), issued.expires_at);
        Ok(membership)
    }

    /// Issues a new certificate to this manager from its own copy of the CA. Used when the certificate expired during
    /// downtime: the other managers cannot be asked, because their certificates may have expired too.
    ///
    /// Returns `None` if the state does not list this node as a manager, or if the new certificate is not valid by the
    /// local clock.
    pub(super) async fn renew_locally(
        &self,
        manager: &manager::Manager,
        membership: &MembershipState,
    ) -> Result<Option<MembershipState>, Status> {
        let state = manager.store().snapshot();
        let key = self.key().map_err(internal)?;
        let own = manager::nodes::ca::public_key_info(&key.public).map_err(|error| to_status(&error))?;
        if state.nodes.get(&self.node_id()).is_none_or(|node| node.key != own || node.spec.role != NodeRole::Manager) {
            return Ok(None);
        }
        let renewed = self.with_self_issued_certificate(membership.clone(), &key, &state).await?;
        // Keep the previous certificate if the new one is not valid by the local clock. A wrong clock, such as one that
        // starts in 1970, is usually corrected soon, and the previous certificate may then be valid again.
        Ok(Some(renewed).filter(|renewed| renewed.identity(&key).is_valid()))
    }

    async fn check_force_new_cluster(&self, running: &Components) -> Result<Arc<MembershipState>, Status> {
        let current = self.membership().filter(|current| current.role == NodeRole::Manager);
        let current = current.ok_or_else(|| {
            Status::failed_precondition(format!(
                "this node is not a cluster manager, so it has no state to recover from: run --force-new-cluster on a \
                 former manager, or `orca swarm restore FILE` on a node that is in no cluster. {IF_MANAGER_IS_LOST}"
            ))
        })?;
        if *self.locked.borrow() {
            return Err(to_status(&manager::Error::Locked));
        }

        let Some(manager) = &running.manager else { return Ok(current) };
        if manager.store().snapshot().cluster.is_none() {
            return Err(Status::failed_precondition(
                "this manager has not received the cluster state yet: use another manager",
            ));
        }

        let is_alone = manager.store().raft().members().len() == 1;
        match if is_alone { None } else { self.working_leader(manager).await } {
            None => Ok(current),
            Some(leader) => Err(Status::failed_precondition(format!(
                "the cluster has a leader ({leader}) and a quorum of managers: remove the lost managers with \
                 `orca node demote NODE` and `orca node rm NODE`"
            ))),
        }
    }

    /// Returns the leader's address, or `this node`, if the leader can commit changes. The check is needed because the
    /// last known leader may be down or may have lost its quorum.
    async fn working_leader(&self, manager: &manager::Manager) -> Option<String> {
        let store = manager.store();
        let leader = store.leadership().borrow().clone();
        let (leader, works) = match leader {
            Leadership::Leader { .. } => {
                let proposed = tokio::time::timeout(COMMIT_TIMEOUT, store.propose(Vec::new())).await;
                ("this node".to_owned(), matches!(proposed, Ok(Ok(_))))
            }
            Leadership::Follower { leader: Some(leader) } => {
                let proved = tokio::time::timeout(COMMIT_TIMEOUT, self.can_commit(&leader)).await;
                (leader, proved.unwrap_or(false))
            }
            Leadership::Follower { leader: None } | Leadership::Stopped { .. } => return None,
        };
        works.then_some(leader)
    }

    /// Returns whether the manager at `leader` can commit changes. Probes it with a backup request, which starts by
    /// committing an empty change.
    async fn can_commit(&self, leader: &str) -> bool {
        let (Ok(address), Some(tls)) = (leader.parse(), self.tls.borrow().clone()) else { return false };
        let Ok(channel) = api::remote::connect_manager(address, tls, CONNECT_TIMEOUT).await else { return false };
        let Ok(key) = format::new_key() else { return false };
        ControlClient::new(channel).backup(BackupRequest { key: key.reveal().to_vec() }).await.is_ok()
    }

    /// Handles `swarm init --force-new-cluster`: makes this manager the only member of the Raft group.
    pub(super) async fn force_new(&self, request: InitRequest) -> Result<InitResponse, Status> {
        let mut running = self.running.lock().await;
        let before = self.check_force_new_cluster(&running).await?;
        let later = AddressSpec::new(request.listen_address, request.advertise_address, String::new());
        let merged = later.clone().merge_daemon_flags(&self.flags)?;
        let mut address_flags = before.address_flags.clone().overridden_by(&later);
        let mut addresses = address_flags.clone().overridden_by(&self.flags).resolve(&[], Some(before.address.ip()))?;
        // No advertise address was given, and the previous one no longer belongs to this machine.
        if merged.advertise.is_empty() && !address::is_local_address(addresses.advertised.ip()) {
            address_flags.advertise.clear();
            addresses = address_flags.clone().overridden_by(&self.flags).resolve(&[], None)?;
        }
        let warning = addresses.check_advertised()?;
        let mut membership = before.with_addresses(address_flags, addresses);
        // The log of a removed manager may be the only one left.
        membership.removed = false;
        self.status.send_modify(|status| status.removed = None);
        membership.managers = vec![membership.address.to_string()];
        let key = self.key().map_err(internal)?;
        let seed = self.seed_manager(&key, membership.address)?;
        self.stop_manager(&mut running).await;
        let recovered = recovery::force_new_cluster(&self.data_dir, &seed, running.unlock_key.as_ref()).await;
        // Restart the manager even after a failure, so that the node keeps its previous role.
        self.run_manager(&mut running, Some(&before)).await.map_err(internal)?;
        recovered.map_err(|error| to_status(&error))?;
        let manager = running.manager.clone().ok_or_else(|| internal("this node has no manager"))?;
        let state = manager.store().snapshot();
        // The previous certificate may have expired while no leader was available to renew it.
        let membership = self.with_self_issued_certificate(membership, &key, &state).await?;
        self.files.save(&membership).map_err(internal)?;
        self.activate(&membership).map_err(internal)?;
        self.ensure_manager(&mut running, &membership).await?;
        let identity = state.cluster.as_ref().and_then(|cluster| cluster.identity.clone());
        let identity = identity.ok_or_else(|| internal("the cluster has no identity"))?;
        let token = control::token(&identity, NodeRole::Worker).map_err(|error| to_status(&error))?;
        drop(running);

        let differences = report_forced_cluster(&manager).await?;
        let warning = format!("{warning}\n{differences}").trim().to_owned();
        let node = self.node_id().to_string();
        let address = membership.address.to_string();
        Ok(InitResponse { node, worker_token: token.to_string(), address, warning })
    }
}

/// Describes what the nodes run that the manager's log has missed. Returns an empty string if there is nothing.
///
/// # Errors
/// Fails if a service cannot start. Docker's clients would not show a warning.
async fn report_forced_cluster(manager: &manager::Manager) -> Result<String, Status> {
    let differences = recovery::await_differences(manager.store()).await;
    if differences.is_empty() {
        return Ok(String::new());
    }

    let report =
        format!("this manager's state served as a backup, and the cluster differs:\n  {}", differences.join("\n  "));
    if manager.store().snapshot().stopped_by_restore().next().is_none() {
        return Ok(report);
    }
    Err(Status::failed_precondition(format!(
        "this node is now the only manager, but some services cannot start, so deploy their current versions now; \
         {report}"
    )))
}
