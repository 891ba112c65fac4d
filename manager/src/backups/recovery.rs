//! Recovers a cluster with a single manager, either from a backup or from the state of a manager that has lost quorum.
//!
//! A restore has three steps. [`stage_restore`] writes the restored state to `raft.next`, next to the current Raft
//! directory. The caller then persists the node's cluster membership. [`finish_restore`] activates the staged state
//! only if it matches that membership.

use std::path::Path;
use std::time::Duration;

use api::swarm::RestoreHeader;
use model::{ClusterId, NodeId, NodeRole, RaftMember, Timestamp, UnlockKey};

use super::cluster::format::Backup;
use crate::error::Error;
use crate::nodes::ca;
use crate::nodes::ca::external::OptionalSigner;
use crate::raft::store::files::{PARTIAL, remove, remove_raft_dir, rename};
use crate::raft::store::{self, RAFT_DIR, Store, batch, now};
use crate::raft::{RaftKey, force_new_cluster};
use crate::rules::apply::apply;
use crate::state::{ApplyError, Command, Entry, ForceNewCluster, State, codec};

const NEXT: &str = "raft.next";
/// How long a restore waits for the nodes before it lists the differences.
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);

/// The manager that a recovered cluster starts with.
#[derive(Debug, Clone)]
pub struct SeedManager {
    pub node: NodeId,
    /// The node's P-256 public key.
    pub public_key: Vec<u8>,
    /// The manager's listen address, `HOST:PORT`.
    pub address: String,
    /// The certificate signing request for the key (PKCS #10, PEM). An external CA requires it.
    pub certificate_request: String,
}

impl SeedManager {
    fn command(&self, raft: u64) -> Result<ForceNewCluster, Error> {
        let host = self.address.rsplit_once(':').map_or(self.address.as_str(), |(host, _)| host);
        Ok(ForceNewCluster {
            node: self.node,
            key: ca::public_key_info(&self.public_key)?,
            manager: RaftMember { raft, address: self.address.clone() },
            address: host.trim_matches(['[', ']']).to_owned(),
        })
    }
}

/// Issues the seed manager's first certificate. Returns the cluster ID, the trusted CA certificates (PEM), the digest
/// of the issuing CA, and the certificate.
///
/// # Errors
/// Returns [`Error::Rejected`] if the state is not that of a swarm, and [`Error::Authority`] if the CA cannot issue the
/// certificate.
pub async fn issue_certificate(
    state: &State,
    seed: &SeedManager,
    signers: &OptionalSigner,
) -> Result<(ClusterId, String, Vec<u8>, ca::IssuedCertificate), Error> {
    let not_swarm = || Error::Rejected(crate::state::ApplyError::NotInSwarm);
    let cluster = state.cluster.as_ref().ok_or_else(not_swarm)?;
    let identity = cluster.identity.as_ref().ok_or_else(not_swarm)?;
    let node = seed.node;
    let public_key = &seed.public_key;
    let validity = cluster.spec.certificate_expiry;
    let request = ca::Request { node, role: NodeRole::Manager, cluster: cluster.id, public_key, validity };
    let issued = ca::external::issue(signers, identity, request, &seed.certificate_request, now()).await?;
    Ok((cluster.id, identity.trust_bundle(), ca::issuer_digest(identity)?, issued))
}

/// Withdraws what may have been revoked since `backup` was made: its join tokens, the certificates of its users unless
/// `header` keeps them, and the workers that `header` names.
///
/// # Errors
/// Returns [`Error::Rejected`] if the backup lacks one of those nodes.
pub fn withdraw_access(backup: &mut State, header: &RestoreHeader) -> Result<(), Error> {
    backup.remove_saved_workers(&header.remove_nodes, now())?;
    backup.replace_join_secrets(ca::new_secret()?, ca::new_secret()?);
    if !header.keep_users {
        backup.lock_out_users(now());
    }
    Ok(())
}

/// Stages the state from a backup, with this node as the only manager.
///
/// # Errors
/// Fails if a file cannot be written. Returns [`Error::Rejected`] for a backup of a node that was never part of a
/// swarm.
pub async fn stage_restore(data_dir: &Path, backup: &Backup, seed: &SeedManager) -> Result<(), Error> {
    let state = |raft: u64| Ok(codec::encode_state(&restored_state(&backup.state, seed.command(raft)?)?));
    stage(data_dir, backup.metadata.cluster, seed.node, state).await
}

/// Returns the state that a swarm starts with when `backup` is restored.
pub(crate) fn restored_state(backup: &State, seed: ForceNewCluster) -> Result<State, Error> {
    let mut backup = backup.clone();
    let projects = backup.remove_projects();

    let mut state = restore(&backup, seed, now())?;
    state.restore.differences.extend(projects);
    Ok(state)
}

/// Stages the state of a standalone node. It has no membership, so a restart before [`finish_restore`] discards it.
///
/// # Errors
/// Fails if a file cannot be written.
pub async fn stage_standalone(data_dir: &Path, backup: &Backup, node: NodeId) -> Result<(), Error> {
    stage(data_dir, backup.metadata.cluster, node, |_| Ok(codec::encode_state(&backup.state))).await
}

async fn stage(
    data_dir: &Path,
    cluster: ClusterId,
    node: NodeId,
    state: impl FnOnce(u64) -> Result<Vec<u8>, Error>,
) -> Result<(), Error> {
    let partial = data_dir.join(PARTIAL);
    let next = data_dir.join(NEXT);
    remove(&partial)?;
    remove(&next)?;
    force_new_cluster::create_from_state(&partial, cluster, node, state).await?;
    rename(&partial, &next)
}

/// Activates a staged state if it belongs to `cluster`, and deletes it otherwise. The manager must not be running.
///
/// # Errors
/// Fails if a directory cannot be renamed or removed.
pub fn finish_restore(data_dir: &Path, cluster: Option<ClusterId>) -> Result<(), Error> {
    remove(&data_dir.join(PARTIAL))?;
    let next = data_dir.join(NEXT);
    let ready = RaftKey::cluster_in(&next)?;
    if ready.is_none() || ready != cluster {
        return remove(&next);
    }
    remove_raft_dir(data_dir)?;
    rename(&next, &data_dir.join(RAFT_DIR))
}

/// Waits for the nodes to report their tasks after a restore, and returns how the cluster differs from the backup.
pub async fn await_differences(store: &Store) -> Vec<String> {
    let deadline = tokio::time::Instant::now() + REPORT_TIMEOUT;
    // A worker may be marked as down while it is still trying the lost managers.
    let is_unsettled = |state: &State| state.unreported_nodes().next().is_some() || state.is_preparing_tasks();
    while is_unsettled(&store.snapshot()) && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    store.snapshot().restore_differences()
}

/// Makes this node the only manager of its cluster, keeping every entry in its log. The manager must not be running.
///
/// # Errors
/// Fails if the Raft files cannot be read or written.
pub async fn force_new_cluster(data_dir: &Path, seed: &SeedManager, unlock: Option<&UnlockKey>) -> Result<(), Error> {
    let base = store::read(data_dir, unlock)?;
    let entry = |raft: u64| {
        let request = Entry::new(now(), vec![Command::ForceNewCluster(Box::new(seed.command(raft)?))]);
        let mut after = State::clone(&base.state);
        apply(&mut after, &request)?;
        Ok(batch::record(&base, &after, &[request])?.entry)
    };
    force_new_cluster::force_single_member(&data_dir.join(RAFT_DIR), seed.node, &seed.address, unlock, entry).await
}

/// Returns the state that a cluster starts with when `backup` is restored at `now`, with `seed` as its only manager.
/// Each node must then send [`Command::RebuildTasks`] before it receives assignments.
///
/// # Errors
/// Fails if the backup is not that of a swarm.
pub fn restore(backup: &State, seed: ForceNewCluster, now: Timestamp) -> Result<State, ApplyError> {
    let mut state = backup.clone();
    // Fencing tokens are versions, and must also exceed those issued after an earlier restore of the same backup.
    state.version = state.version.max(u64::try_from(now.0 / 1000).unwrap_or(0));
    apply(&mut state, &Entry::new(now, vec![Command::ForceNewCluster(Box::new(seed))]))?;
    Ok(state)
}
