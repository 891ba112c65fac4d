//! Recovery of a cluster that has lost its managers, either from a backup or from this manager's state.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::session::SessionStatus;
use api::control::BackupRequest;
use api::control::control_client::ControlClient;
use api::identity::NodeKey;
use api::swarm::{InitReply, InitRequest, RestoreHeader, RestoreReply, RestoreRequest, restore_request};
use manager::backup::{self, Backup};
use manager::control::{self, to_status};
use manager::raft::Leadership;
use manager::recovery::{self, Founder};
use manager::state::State;
use model::{KeptKey, NodeRole};
use tonic::{Status, Streaming};

use super::address::Said;
use super::change::internal;
use super::file::Document;
use super::{Cluster, Running, address, bind};

/// The maximum size of a backup in bytes.
const LONGEST: usize = 4 << 30;
/// The connection timeout for checking whether another manager of the cluster is still alive.
const CONNECT: Duration = Duration::from_secs(2);
/// The time that a leader has to prove that it can commit changes.
const PROOF: Duration = Duration::from_secs(5);

/// Receives a complete backup from the client, then decrypts it.
pub async fn receive(mut parts: Streaming<RestoreRequest>) -> Result<(RestoreHeader, Backup), Status> {
    use restore_request::Part;
    let Some(Part::Header(header)) = parts.message().await?.and_then(|message| message.part) else {
        return Err(Status::invalid_argument("the first message of a restore must be its header"));
    };
    let mut bytes = Vec::new();
    while let Some(RestoreRequest { part }) = parts.message().await? {
        let Some(Part::Chunk(chunk)) = part else {
            return Err(Status::invalid_argument(
                "a restore must have exactly one header, followed by the backup chunks",
            ));
        };
        if bytes.len() + chunk.len() > LONGEST {
            return Err(Status::resource_exhausted("the backup exceeds the maximum size of 4 GiB"));
        }
        bytes.extend(chunk);
    }
    let key: [u8; model::KEPT_KEY_LEN] =
        header.key.clone().try_into().map_err(|_| Status::invalid_argument("the backup key must be 32 bytes long"))?;
    let opened = tokio::task::spawn_blocking(move || backup::open(bytes.as_slice(), &KeptKey::new(key))).await;
    let opened = opened.map_err(internal)?;
    let backup = opened.map_err(|error| Status::invalid_argument(format!("invalid backup: {error}")))?;
    Ok((header, backup))
}

/// Returns the addresses of the managers recorded in `state`.
fn managers(state: &State) -> BTreeSet<String> {
    manager::membership::addresses(state).into_iter().collect()
}

/// Returns the addresses of the managers in `state` that respond with a certificate from this cluster's CA.
async fn alive(state: &State) -> Result<Vec<String>, Status> {
    let ca = state.cluster.as_ref().and_then(|cluster| cluster.identity.as_ref()).map(|identity| &identity.ca);
    let Some(ca) = ca else { return Ok(Vec::new()) };
    let digest = api::identity::digest_of_pem(ca).map_err(internal)?;
    let tls = Arc::new(api::tls::stranger(digest).map_err(internal)?);
    let mut tries = tokio::task::JoinSet::new();
    for text in managers(state) {
        let Ok(address) = text.parse::<SocketAddr>() else { continue };
        let tls = tls.clone();
        tries.spawn(async move { api::remote::connect_manager(address, tls, CONNECT).await.ok().map(|_| text) });
    }
    Ok(tries.join_all().await.into_iter().flatten().collect())
}

impl Cluster {
    fn founder(&self, key: &NodeKey, address: SocketAddr) -> Result<Founder, Status> {
        let certificate_request = key.request().map_err(internal)?;
        let (public_key, address) = (key.public.clone(), address.to_string());
        Ok(Founder { node: self.node(), public_key, address, certificate_request })
    }

    /// Handles `swarm restore`: makes this standalone node the only manager of the cluster in the backup.
    pub(super) async fn restore(&self, header: RestoreHeader, backup: Backup) -> Result<RestoreReply, Status> {
        let mut running = self.running.lock().await;
        self.must_be_alone()?;
        let said = Said::new(header.listen_address, header.advertise_address, header.data_path_address);
        let said = said.within(&self.flags)?;
        let addresses = said.find(&[], None)?;
        let advertised = addresses.advertised;
        Self::may_discard(&running, header.discard, "")?;
        let alive = if header.force { Vec::new() } else { alive(&backup.state).await? };
        if !alive.is_empty() {
            return Err(Status::failed_precondition(format!(
                "managers of this cluster are still running ({}): two clusters with the same identity would compete for the nodes. Join this node with `orca swarm join`, stop those managers permanently, or use --force",
                alive.join(", ")
            )));
        }
        let listener = bind(addresses.listen).await?;
        let key = self.key().map_err(internal)?;
        let founder = self.founder(&key, advertised)?;
        let issued = recovery::certificate(&backup.state, &founder, &self.signers(backup.shown.clone())).await;
        let (cluster, ca, authority, issued) = issued.map_err(|error| to_status(&error))?;
        recovery::prepare(&self.data_dir, &backup, &founder).await.map_err(|error| to_status(&error))?;
        let mut document = Document::new(cluster, said, addresses);
        document.role = NodeRole::Manager;
        (document.ca, document.authority, document.certificate) = (ca, authority, issued.chain);
        (document.issued_at, document.expires_at) = (crate::clock::now(), issued.expires_at);
        document.managers = vec![advertised.to_string()];
        // This is the commit point: from here on, the restored state is used even if the daemon is killed.
        self.files.save(&document).map_err(internal)?;
        self.stop_manager(&mut running).await;
        running.unlock = None;
        recovery::settle(&self.data_dir, Some(cluster)).map_err(|error| to_status(&error))?;
        self.status.send_replace(SessionStatus::default());
        self.speak(&document).map_err(internal)?;
        drop(listener);
        self.be_in_office(&mut running, &document).await?;
        drop(running);
        self.settled(NodeRole::Manager).await?;
        let own = advertised.to_string();
        let removed = managers(&backup.state).into_iter().filter(|address| *address != own).collect();
        Ok(RestoreReply { node: self.node().to_string(), cluster: cluster.to_string(), address: own, removed })
    }

    /// Returns the membership with a new certificate, which this manager issues to itself using the CA in `state`.
    async fn certified(&self, mut document: Document, key: &NodeKey, state: &State) -> Result<Document, Status> {
        let founder = self.founder(key, document.address)?;
        let issued = recovery::certificate(state, &founder, &self.signers(None)).await;
        let (_, ca, authority, issued) = issued.map_err(|error| to_status(&error))?;
        (document.ca, document.authority, document.certificate) = (ca, authority, issued.chain);
        (document.issued_at, document.expires_at) = (crate::clock::now(), issued.expires_at);
        Ok(document)
    }

    /// Issues a certificate to this manager after its own has expired during downtime. The other managers' certificates
    /// may have expired too, so none of them can be asked.
    ///
    /// Returns `None` if the state does not list this node as a manager, or if the new certificate is not valid by the
    /// local clock.
    pub(super) async fn certify_itself(
        &self,
        manager: &manager::Manager,
        document: &Document,
    ) -> Result<Option<Document>, Status> {
        let (state, key) = (manager.store().snapshot(), self.key().map_err(internal)?);
        let own = manager::ca::key_of(&key.public).map_err(|error| to_status(&error))?;
        if state.nodes.get(&self.node()).is_none_or(|node| node.key != own || node.spec.role != NodeRole::Manager) {
            return Ok(None);
        }
        let renewed = self.certified(document.clone(), &key, &state).await?;
        // A clock that starts in 1970 is usually corrected soon, and the previous certificate may then be valid again.
        Ok(Some(renewed).filter(|renewed| renewed.identity(&key).is_accepted()))
    }

    async fn must_be_forsaken(&self, running: &Running) -> Result<Arc<Document>, Status> {
        let place = self.place().filter(|place| place.role == NodeRole::Manager);
        let place = place.ok_or_else(|| {
            Status::failed_precondition(
                "this node is not a cluster manager, so it has no state to recover from: run --force-new-cluster on a former manager, or run `orca swarm restore` on this node",
            )
        })?;
        if *self.locked.borrow() {
            return Err(to_status(&manager::Error::Locked));
        }
        let Some(manager) = &running.manager else { return Ok(place) };
        if manager.store().snapshot().cluster.is_none() {
            return Err(Status::failed_precondition(
                "this manager has not received the cluster state yet: use another manager",
            ));
        }
        let is_alone = manager.store().raft().members().len() == 1;
        match if is_alone { None } else { self.working_leader(manager).await } {
            None => Ok(place),
            Some(leader) => Err(Status::failed_precondition(format!(
                "the cluster has a leader ({leader}) and a quorum of managers: remove the lost managers with `orca node demote` and `orca node rm`"
            ))),
        }
    }

    /// Returns the leader if it can commit changes. The last leader known to this manager may be down or may have lost
    /// its quorum.
    async fn working_leader(&self, manager: &manager::Manager) -> Option<String> {
        let store = manager.store();
        let leader = store.leadership().borrow().clone();
        let (leader, works) = match leader {
            Leadership::Leads { .. } => {
                let proposed = tokio::time::timeout(PROOF, store.propose(Vec::new())).await;
                ("this node".to_owned(), matches!(proposed, Ok(Ok(_))))
            }
            Leadership::Follows { leader: Some(leader) } => {
                let proved = tokio::time::timeout(PROOF, self.proves_to_lead(&leader)).await;
                (leader, proved.unwrap_or(false))
            }
            Leadership::Follows { leader: None } | Leadership::Stopped { .. } => return None,
        };
        works.then_some(leader)
    }

    /// Returns whether the manager at `leader` can commit changes. Probes it with a backup request, which starts by
    /// committing an empty change.
    async fn proves_to_lead(&self, leader: &str) -> bool {
        let (Ok(address), Some(tls)) = (leader.parse(), self.tls.borrow().clone()) else { return false };
        let Ok(channel) = api::remote::connect_manager(address, tls, CONNECT).await else { return false };
        let Ok(key) = backup::new_key() else { return false };
        ControlClient::new(channel).backup(BackupRequest { key: key.reveal().to_vec() }).await.is_ok()
    }

    /// Handles `swarm init --force-new-cluster`: makes this manager the only member of the Raft group.
    pub(super) async fn force_new(&self, request: InitRequest) -> Result<InitReply, Status> {
        let mut running = self.running.lock().await;
        let before = self.must_be_forsaken(&running).await?;
        let later = Said::new(request.listen_address, request.advertise_address, String::new()).within(&self.flags)?;
        let mut said = before.said().or_later(&later);
        let mut addresses = said.find(&[], Some(before.address.ip()))?;
        // No advertise address was given, and the previous one no longer belongs to this machine.
        if later.advertise.is_empty() && !address::is_own(addresses.advertised.ip()) {
            said.advertise.clear();
            addresses = said.find(&[], None)?;
        }
        let mut document = before.at(said, addresses);
        document.managers = vec![document.address.to_string()];
        let key = self.key().map_err(internal)?;
        let founder = self.founder(&key, document.address)?;
        self.stop_manager(&mut running).await;
        let refounded = recovery::refound(&self.data_dir, &founder, running.unlock.as_ref()).await;
        // Restart the manager even after a failure, so that the node keeps its previous role.
        self.run_manager(&mut running, Some(&before)).await.map_err(internal)?;
        refounded.map_err(|error| to_status(&error))?;
        let manager = running.manager.clone().ok_or_else(|| internal("this node has no manager"))?;
        let state = manager.store().snapshot();
        // The previous certificate may have expired while no leader was available to renew it.
        let document = self.certified(document, &key, &state).await?;
        self.files.save(&document).map_err(internal)?;
        self.speak(&document).map_err(internal)?;
        self.be_in_office(&mut running, &document).await?;
        let identity = state.cluster.as_ref().and_then(|cluster| cluster.identity.clone());
        let identity = identity.ok_or_else(|| internal("the cluster has no identity"))?;
        let token = control::token(&identity, NodeRole::Worker).map_err(|error| to_status(&error))?;
        let (node, address) = (self.node().to_string(), document.address.to_string());
        Ok(InitReply { node, worker_token: token.to_string(), address })
    }
}
