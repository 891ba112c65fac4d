//! Single-member recovery: creates a new Raft log from a given state, or rewrites a log whose other members are lost.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use model::{ClusterId, NodeId, UnlockKey};
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;

use super::dek::{self, RaftKey};
use super::encryption::ClusterCipher;
use super::log::{self, Log};
use super::node::{create_dir, member_id};
use super::snapshot::SnapshotStore;
use super::types::{Address, Entry, LeaderId, LogId, Membership, Payload, Proposal, StoredMembership, Types, Vote};
use crate::error::Error;

fn cipher_for_key(key: &RaftKey, dir: &Path) -> Result<Arc<ClusterCipher>, Error> {
    let flaw = |flaw: crate::state::DecryptError| Error::Key { path: dir.join(dek::FILE), reason: flaw.to_string() };
    Ok(Arc::new(key.cipher().map_err(flaw)?))
}

fn single_member(id: u64, address: &str) -> Result<Membership, Error> {
    let members = BTreeMap::from([(id, Address(address.to_owned()))]);
    let membership = Membership::new(vec![BTreeSet::from([id])], members);
    membership.map_err(|error| Error::Stopped { reason: error.to_string() })
}

fn write_error(path: &Path) -> impl Fn(std::io::Error) -> Error + '_ {
    move |source| Error::file("write", path, source)
}

/// Creates a Raft directory with a snapshot and an empty log. The `state` callback receives the new member's Raft ID
/// and returns the encoded state for the snapshot.
pub async fn create_from_state(
    dir: &Path,
    cluster: ClusterId,
    node: NodeId,
    state: impl FnOnce(u64) -> Result<Vec<u8>, Error>,
) -> Result<(), Error> {
    create_dir(dir)?;
    let cipher = cipher_for_key(&RaftKey::load_or_create(dir, false, Some(cluster), None)?, dir)?;
    let path = dir.join(log::FILE);
    let mut log = Log::open(dir, cipher.clone())?;
    let written = async {
        let id = member_id(&log, &path, node).await?;
        let leader_id = LeaderId::new(1, id);
        let last = LogId { leader_id, index: 1 };
        let membership = StoredMembership::new(Some(last), single_member(id, "")?);
        SnapshotStore::new(dir, cipher)?.write(Some(last), &membership, &state(id)?)?;
        log.save_vote(&Vote { leader_id, committed: true }).await.map_err(write_error(&path))?;
        log.purge(last).await.map_err(write_error(&path))
    };

    let written = written.await;
    log.close().await;
    written
}

/// Makes this node the only member of its Raft group. Appends the entry that the `entry` callback builds from this
/// member's Raft ID, and then a membership that contains only this member. All existing entries count as committed, as
/// if this member had been elected leader.
pub async fn force_single_member(
    dir: &Path,
    node: NodeId,
    address: &str,
    unlock: Option<&UnlockKey>,
    entry: impl FnOnce(u64) -> Result<Arc<[u8]>, Error>,
) -> Result<(), Error> {
    let cipher = cipher_for_key(&RaftKey::load_or_create(dir, true, None, unlock)?, dir)?;
    let path = dir.join(log::FILE);
    let mut log = Log::open(dir, cipher)?;
    let written = async {
        let id = member_id(&log, &path, node).await?;
        let vote = log.read_vote().await.map_err(write_error(&path))?;
        let last = log.get_log_state().await.map_err(write_error(&path))?.last_log_id;
        let no_state = || Error::Stopped { reason: "this manager has no cluster state".into() };
        let last = last.ok_or_else(no_state)?;
        let term = vote.map_or(0, |vote| vote.leader_id.term).max(last.leader_id.term) + 1;
        let leader_id = LeaderId::new(term, id);
        let at = |index| LogId { leader_id, index };

        // The membership comes last, so that a leader using it has already applied the first entry and does not re-add
        // the lost members.
        let entries = [
            Entry { log_id: at(last.index + 1), payload: Payload::Normal(Proposal(entry(id)?)) },
            Entry { log_id: at(last.index + 2), payload: Payload::Membership(single_member(id, address)?) },
        ];
        log.save_vote(&Vote { leader_id, committed: true }).await.map_err(write_error(&path))?;

        let (done, flushed) = Types::oneshot();
        log.append(entries, IOFlushed::signal(done)).await.map_err(write_error(&path))?;
        let flushed =
            flushed.await.map_err(|_| Error::Stopped { reason: "the raft log's writer has stopped".into() })?;
        flushed.map_err(write_error(&path))
    };

    let written = written.await;
    log.close().await;
    written
}
