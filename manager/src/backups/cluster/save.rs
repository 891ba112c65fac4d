//! Writes a backup of the cluster. Only the leader and its helper process see the repository's password.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::backup::{ClusterContents, Outcome, SavedImage};
use api::network::ListRequest;
use api::network::networks_client::NetworksClient;
use api::types::LocalNetwork;
use backup::job::{BackupStreams, Label, NamedStream, Saved};
use backup::{Password, SharedStore};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use model::{
    Backup, BackupContent, BackupId, BackupKind, BackupOperation, BackupPolicy, BackupRepository, RepositoryId,
    Retention, Timestamp,
};
use prost::Message;
use tonic::Status;

use super::images::{self, Origin, Search, blobs_of};
use super::{CONTENTS_FILE, Reader, STATE_FILE, choice, state_key};
use crate::backups::guard::Guard;
use crate::backups::records::{self, DAY};
use crate::backups::session::Session;
use crate::backups::{Runner, connection, nodes, old_versions, repository};
use crate::error::status::to_status;
use crate::raft::store::{id_source, now};
use crate::state::State;

/// Reaches back as far as the backups of volumes do by default.
const RETENTION: Retention = Retention { last: 10, ..Retention::DEFAULT };

/// The first download that has failed during an upload, and its error.
type Culprit = Arc<OnceLock<(Origin, String)>>;

/// Backs the cluster up to each of the repositories `ids`. A failure does not stop the others.
pub async fn back_up(session: Session, ids: Vec<RepositoryId>, kind: BackupKind) -> Result<Outcome, Status> {
    let mut outcome = Outcome::default();
    let mut failure = None;
    for id in ids {
        let result = session.attempt(BackupOperation::Backup, &[id], try_back_up(&session, id, kind)).await;
        failure = failure.or(result.err());
        outcome.repositories.push(session.repository(id)?.status().into());
    }
    failure.map_or(Ok(outcome), Err)
}

async fn try_back_up(session: &Session, id: RepositoryId, kind: BackupKind) -> Result<(), Status> {
    let repository = session.repository(id)?;
    let guard = Guard::open(session, &repository.target).await?;
    repository::prepare(session, &guard, id).await?;

    session.begin(BackupRepository::CLUSTER, "Uploading");
    let busy = session.runner.claims.activity().busy;
    let state = Arc::new(choice::with_open_runs(&session.state(), &busy));
    let at = now();
    let upload = Upload {
        files: guard.files_of(&repository),
        password: guard.target.password_of(&repository.path),
        parent: repository.last_good().map(|backup| backup.snapshot.clone()),
        label: Label { unix_seconds: at.unix_seconds(), hostname: "cluster".into(), tags: choice::tags(&state) },
        sealed_state: seal(state.clone(), &guard.target.password, at).await?,
    };
    let (saved, omission) = upload.run(&session.runner, &state).await?;
    repository::check_snapshot(session, &guard, id, &saved.snapshot).await?;

    let backup = Backup {
        id: BackupId::from_random(id_source().map_err(|error| to_status(&error))?.next_id()),
        at,
        snapshot: saved.snapshot,
        kind,
        content: BackupContent::Files,
        files: saved.files,
        bytes: saved.bytes,
        added_bytes: saved.added_bytes,
        is_incomplete: false,
        headroom: model::BackupHeadroom::default(),
        is_damaged: false,
        grace: Duration::ZERO,
    };
    let deleted_files = connection::deleted_files(&session.runner, &guard.target).await;
    let policy = BackupPolicy { keep: RETENTION, ..BackupPolicy::new(repository.target.clone()) };
    let may_expire = session.state().backups.may_prune(&repository.target);

    let record = |it: &mut BackupRepository| {
        // The series of failures continues, so that the retries slow down.
        let lasting = it.failure(BackupOperation::Backup).filter(|_| omission.is_some()).cloned();
        records::add(it, backup.clone(), &policy, None, may_expire);
        it.failures.extend(lasting);
        if let Some(found) = deleted_files {
            old_versions::record(it, found, at);
        }
        it.upkeep.saved_version = state.version;
        it.due_at = at.plus(DAY);
    };
    session.update(&[id], record).await?;
    omission.map_or(Ok(()), |text| Err(Status::failed_precondition(text)))
}

/// Encodes and encrypts the state in memory.
async fn seal(state: Arc<State>, password: &Password, at: Timestamp) -> Result<Bytes, Status> {
    let key = state_key(password);
    let work = move || super::format::create(&state, None, &key, at)?.collect::<Result<Vec<_>, _>>();
    let chunks = tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))?;
    Ok(chunks.map_err(|error| to_status(&error))?.concat().into())
}

struct Upload {
    files: SharedStore,
    password: Password,
    parent: Option<String>,
    label: Label,
    sealed_state: Bytes,
}

impl Upload {
    /// Writes the snapshot. An image that cannot be read is left out and reported, so that no node blocks the backup.
    async fn run(&self, runner: &Runner, state: &State) -> Result<(Saved, Option<String>), Status> {
        let networks = local_networks(runner, state).await?;
        let mut references =
            BTreeMap::from_iter(images::registry_tags(runner).await?.into_iter().map(|tag| (tag, None)));
        references.extend(images::references(state));

        let previous = self.previous_images().await.unwrap_or_default();
        let mut search = Search { runner, state, previous, failed: BTreeMap::new(), silent: BTreeSet::new() };

        loop {
            let culprit = Culprit::default();
            let (images, mut streams) = image_streams(&mut search, references.clone(), &culprit).await;
            let omission = omission(&search, &images);

            let contents = ClusterContents { images, networks: networks.clone() };
            streams.push(in_memory(CONTENTS_FILE, contents.encode_to_vec().into()));
            streams.push(in_memory(STATE_FILE, self.sealed_state.clone()));
            let job = BackupStreams {
                password: self.password.clone(),
                streams,
                parent: self.parent.clone(),
                label: self.label.clone(),
            };

            match backup::run(job, self.files.clone()).await {
                Ok(saved) => return Ok((saved, omission)),
                Err(error) => {
                    let (origin, reason) = culprit.get().cloned().ok_or(error)?;
                    search.failed.insert(origin, reason);
                }
            }
        }
    }

    async fn previous_images(&self) -> Option<BTreeMap<String, SavedImage>> {
        let reader =
            Reader { files: self.files.clone(), password: self.password.clone(), snapshot: self.parent.clone()? };
        let bytes = reader.read(CONTENTS_FILE).await.ok()?;
        Some(ClusterContents::decode(bytes.as_slice()).ok()?.images)
    }
}

fn omission(search: &Search<'_>, images: &BTreeMap<String, SavedImage>) -> Option<String> {
    let is_missing = |reference: &String| images.get(reference) == Some(&SavedImage::default());
    let ((reference, _), reason) = search.failed.iter().find(|((reference, _), _)| is_missing(reference))?;
    Some(format!("the cluster state was saved, but not image {reference}: {reason}; build or load it on a manager"))
}

fn in_memory(name: &str, data: Bytes) -> NamedStream {
    NamedStream {
        name: name.to_owned(),
        size: data.len() as u64,
        immutable: false,
        data: stream::iter([Ok(data)]).boxed(),
    }
}

/// Returns the images, and a stream for each blob. The blobs of the previous backup are not downloaded again.
async fn image_streams(
    search: &mut Search<'_>,
    references: BTreeMap<String, Option<String>>,
    culprit: &Culprit,
) -> (BTreeMap<String, SavedImage>, Vec<NamedStream>) {
    let mut found = BTreeMap::new();
    let mut streams = BTreeMap::new();
    for (reference, confined_stack) in references {
        let (image, node) = search.find(&reference, confined_stack).await;
        for (digest, size) in blobs_of(&image) {
            let origin = (reference.clone(), node);
            let culprit = culprit.clone();
            let blame = move |status: Status| {
                let _ = culprit.set((origin.clone(), status.message().to_owned()));
                io::Error::other(status)
            };

            let source = node.map(|node| nodes::transport(search.runner, node));
            let data = images::download(source, digest, size).map_err(blame).boxed();
            streams.insert(digest, NamedStream { name: digest.hex(), size, immutable: true, data });
        }
        found.insert(reference, image);
    }
    (found, streams.into_values().collect())
}

/// Returns the networks of a standalone node's projects, which only its agent stores.
async fn local_networks(runner: &Runner, state: &State) -> Result<Vec<LocalNetwork>, Status> {
    let names = project_networks(state);
    if names.is_empty() {
        return Ok(Vec::new());
    }

    let mut client = NetworksClient::new(nodes::transport(runner, runner.store.node()));
    let listed = nodes::reply(client.list_networks(ListRequest {})).await?.into_inner().networks;
    let local = listed.into_iter().filter(|it| it.stack.is_none()).filter_map(|it| it.network);
    Ok(local.filter(|network| names.contains(&network.name)).collect())
}

fn project_networks(state: &State) -> BTreeSet<String> {
    let specs = state.service_specs().filter(|spec| spec.belongs_to_node());
    specs.flat_map(|spec| spec.network.attachments()).filter(|on| on.local).map(|on| on.network.clone()).collect()
}
