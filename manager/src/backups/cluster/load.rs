//! Reads the backup of a cluster from a target, with only the operator's credentials and password.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use api::backup::{ClusterContents, S3Access};
use api::swarm::RebuildRequest;
use backup::job::{Init, ListSnapshots, Snapshot};
use backup::{Directory, Error, ErrorKind, Password, Prefix, SharedStore};
use bytes::Bytes;
use http_client::Proxies;
use model::{BackupOwner, BackupRepository, ClusterId, NodeId, SurvivingVolumes, Timestamp};
use oci::Digest;
use prost::Message;
use tokio::sync::mpsc;
use tonic::Status;

use super::choice::{self, Found};
use super::format::{Backup, BackupMetadata};
use super::{CONTENTS_FILE, DIRECTORY, Reader, STATE_FILE, former_passwords, report, state_key};
use crate::backups::connection;
use crate::backups::rebuild::first_state::{self, NewCluster};
use crate::error::BackupError;
use crate::error::status::to_status;
use crate::nodes::ca;
use crate::raft::store::{id_source, now};
use crate::state::State;
use crate::state::backups::StoredTarget;
use crate::state::rebuild::Rebuild;

/// A backup of a cluster, from which one node is about to rebuild it.
pub struct SavedCluster {
    /// The state, with the target as the operator gave it, and the records of the backups that exist now.
    pub state: State,
    pub contents: ClusterContents,
    /// What the operator should know. It becomes part of the new state.
    pub notes: Vec<String>,
    /// The volumes that the first node has kept from the cluster.
    pub surviving: SurvivingVolumes,
    metadata: BackupMetadata,
    history: String,
    /// The name that the target has in `state`.
    pub(super) target: String,
    reader: Reader,
}

fn until(request: &RebuildRequest) -> Timestamp {
    Timestamp(request.until.unwrap_or(i64::MAX))
}

fn damaged(error: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Damaged, error)
}

impl SavedCluster {
    /// Reads the backup that `request` selects. A directory is on this node, whose ID is `node`.
    ///
    /// # Errors
    /// Fails if the target cannot be read, or the request does not select one cluster.
    pub async fn load(request: &RebuildRequest, node: NodeId, proxies: &Proxies) -> Result<Self, Status> {
        let password = Password(request.password.clone());
        let access = request.s3.clone().unwrap_or_default();
        let (store, location) = connect(&request.url, &access, proxies).await?;
        let about = |text: String| Status::failed_precondition(format!("cannot rebuild from {location}: {text}"));

        let all = list_clusters(&store, &password, &request.cluster).await.map_err(|error| about(error.message))?;
        let found = choice::newest(all, &request.cluster, until(request)).map_err(about)?;
        let mut saved = Self::read(&store, &found, password).await.map_err(|error| {
            let at = found.at.to_rfc3339_trimmed();
            about(format!("its backup of {at} is unreadable: {error}; try again, or choose an earlier one with --at"))
        })?;

        if let Some(stored) = saved.state.backups.targets.get_mut(&saved.target).map(Arc::make_mut) {
            stored.url.clone_from(&request.url);
            stored.s3 = access;
            stored.target.location.clone_from(&location);
            stored.target.node = request.url.starts_with('/').then_some(node);
        }

        let name = saved.target.clone();
        saved.find_backups(&name, &store).await.map_err(|error| about(error.message))?;
        saved.find_backups_in_other_buckets(proxies).await;
        Ok(saved)
    }

    /// Reads the newest intact backup in the repository `path`, with the records of the backups that exist now.
    pub(super) async fn newest_in(store: &SharedStore, password: &Password, path: &str) -> Result<Option<Self>, Error> {
        let mut all = list_history(store, password, path).await?;
        all.sort_by_key(|it| (it.version, it.at));

        while let Some(found) = all.pop() {
            match Self::read(store, &found, password.clone()).await {
                Ok(mut saved) => {
                    let name = saved.target.clone();
                    saved.find_backups(&name, store).await?;
                    return Ok(Some(saved));
                }
                Err(error) if matches!(error.kind, ErrorKind::Damaged | ErrorKind::NotFound) && !all.is_empty() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn read(store: &SharedStore, found: &Found, password: Password) -> Result<Self, Error> {
        let files: SharedStore = Arc::new(Prefix::new(store.clone(), &found.path));
        let mut reader = Reader { files, password, snapshot: found.snapshot.clone() };

        let sealed = reader.read(STATE_FILE).await?;
        let Backup { metadata, mut state, .. } = open_state(store, sealed.into(), &reader.password).await?;

        let repository = state.backups.all().find(|it| it.path == found.path);
        let stored = repository.and_then(|it| state.backups.targets.get(&it.target));
        let stored = stored.ok_or_else(|| damaged(format!("the directory {} was renamed", found.path)))?;
        let target = stored.target.name.clone();

        // This password needs no slow key derivation.
        let password = std::mem::replace(&mut reader.password, stored.password_of(&found.path));
        // The state may be older than the target's password.
        if let Some(stored) = state.backups.targets.get_mut(&target) {
            Arc::make_mut(stored).password = password;
        }

        let contents = ClusterContents::decode(reader.read(CONTENTS_FILE).await?.as_slice()).map_err(damaged)?;
        Ok(Self {
            state,
            contents,
            notes: Vec::new(),
            surviving: SurvivingVolumes::new(),
            metadata,
            history: found.history(),
            target,
            reader,
        })
    }

    /// Updates the records of the target `name`. Since the state was saved, backups may have been made or pruned.
    async fn find_backups(&mut self, name: &str, store: &SharedStore) -> Result<(), Error> {
        let Some(target) = self.state.backups.targets.get(name).cloned() else { return Ok(()) };
        let mut repositories = Vec::from_iter(self.state.backups.all().cloned());
        repositories.retain(|it| it.target == name && it.owner != BackupOwner::Cluster);

        let mut stored = BTreeMap::new();
        for mut repository in repositories {
            match list_snapshots(&target, store, &mut repository).await {
                Ok(snapshots) => drop(stored.insert(repository.id, snapshots)),
                Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Denied) => return Err(error),
                Err(error) => self.notes.push(format!("Cannot list the backups in {}: {error}.", repository.path)),
            }
            self.state.backups.repositories.insert(repository.id, Arc::new(repository));
        }

        choice::update_records(&mut self.state, &stored);
        Ok(())
    }

    async fn find_backups_in_other_buckets(&mut self, proxies: &Proxies) {
        let others = Vec::from_iter(self.state.backups.targets.without(&self.target));
        for (name, stored) in others {
            if stored.target.node.is_some() {
                continue;
            }

            let found = match connect(&stored.url, &stored.s3, proxies).await {
                Ok((store, _)) => self.find_backups(&name, &store).await,
                Err(error) => Err(error),
            };
            if let Err(error) = found {
                self.notes.push(format!("Target {name} may have newer backups, but cannot be read: {error}."));
            }
        }
    }

    /// Sends a blob of an image to `output`.
    ///
    /// # Errors
    /// Fails with `DataLoss` or `NotFound` if the backup is damaged.
    pub async fn read_blob(&self, digest: Digest, output: mpsc::Sender<Bytes>) -> Result<(), Status> {
        Ok(self.reader.stream(&digest.hex(), output).await?)
    }

    /// Returns what to restore on `node`. It has a new ID and CA, so that no node of the original accepts it.
    ///
    /// # Errors
    /// Fails if the request asks for several nodes, and the backup is that of a standalone one.
    pub fn rebuilt(&self, request: &RebuildRequest, node: NodeId) -> Result<Backup, Status> {
        let is_swarm = self.state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
        if !is_swarm && request.nodes > 1 {
            return Err(Status::invalid_argument("this is the backup of a standalone node: rebuild it on one server"));
        }

        let mut plan = Rebuild {
            source: self.metadata.cluster,
            history: self.history.clone(),
            saved_at: self.metadata.created_at,
            target: self.target.clone(),
            old_nodes: Vec::new(),
            volumes: BTreeMap::new(),
            hostnames: request.hostnames.clone(),
            awaited_nodes: request.nodes,
            notes: self.notes.clone(),
        };
        report::add_notes(&mut plan, &self.state, &self.contents);

        let mut saved = self.state.clone();
        let users = saved.current_users(now());
        if request.keep_users {
            plan.note("These users have access, even if they were revoked later", users);
        } else {
            saved.lock_out_users(now());
            plan.note(
                "These users may have been revoked later, so each needs a new key from `orca user renew NAME`",
                users,
            );
        }

        let id = ClusterId::from_random(id_source().map_err(|error| to_status(&error))?.next_id());
        let identity = is_swarm.then(|| ca::new_identity(id, now())).transpose().map_err(|error| to_status(&error))?;
        let new = NewCluster { id, identity, node, surviving: self.surviving.clone(), until: until(request), plan };
        let state = first_state::rebuild(&saved, new, now());
        Ok(Backup {
            metadata: BackupMetadata { cluster: id, ..self.metadata.clone() },
            state: state.map_err(|error| to_status(&error.into()))?,
            external_ca_identity: None,
        })
    }
}

/// Decrypts a saved state with `password`, or with the one that the target `store` had at that time.
async fn open_state(store: &SharedStore, sealed: Bytes, password: &Password) -> Result<Backup, Error> {
    let open = |password: &Password| {
        let key = state_key(password);
        let sealed = sealed.clone();
        tokio::task::spawn_blocking(move || super::format::open(&sealed[..], &key))
    };

    let mut opened = open(password).await.map_err(damaged)?;
    if matches!(opened, Err(BackupError::WrongKey)) {
        for former in former_passwords::list(store, password).await? {
            opened = open(&former).await.map_err(damaged)?;
            if !matches!(opened, Err(BackupError::WrongKey)) {
                break;
            }
        }
    }
    opened.map_err(damaged)
}

/// Returns the files at `url`, and their location for restic.
async fn connect(url: &str, access: &S3Access, proxies: &Proxies) -> Result<(SharedStore, String), Error> {
    if !url.starts_with('/') {
        let bucket = connection::bucket(url, access, proxies)?;
        let location = bucket.location();
        return Ok((Arc::new(bucket), location));
    }

    let clusters = Path::new(url).join(DIRECTORY);
    if !tokio::task::spawn_blocking(move || clusters.is_dir()).await.unwrap_or(false) {
        let text = format!("{url} on this server has no backup of a cluster: mount or copy the target's directory");
        return Err(Error::new(ErrorKind::NotFound, text));
    }
    // A copy may lack the marker, which is an empty directory.
    let directory = Directory::initialize(url).await?;
    Ok((Arc::new(directory), url.to_owned()))
}

/// Returns the backups of the histories whose name starts with `prefix`, or of all clusters if there is none.
async fn list_clusters(store: &SharedStore, password: &Password, prefix: &str) -> Result<Vec<Found>, Error> {
    let mut paths = history_paths(store).await?;
    let start = format!("{DIRECTORY}/{prefix}");
    if paths.iter().any(|path| path.starts_with(&start)) {
        paths.retain(|path| path.starts_with(&start));
    }

    let mut found = Vec::new();
    for path in paths {
        let listed = list_history(store, password, &path).await;
        found.extend(listed.map_err(|error| Error::new(error.kind, format!("{path}: {error}")))?);
    }
    Ok(found)
}

/// Returns the directories of the repositories of clusters.
pub(super) async fn history_paths(store: &SharedStore) -> Result<Vec<String>, Error> {
    let entries = store.list(DIRECTORY).await?;
    Ok(entries.iter().filter_map(|entry| entry.name.strip_suffix("/config")).map(str::to_owned).collect())
}

async fn list_history(store: &SharedStore, password: &Password, path: &str) -> Result<Vec<Found>, Error> {
    let files = Arc::new(Prefix::new(store.clone(), path));
    let listed = backup::run(ListSnapshots { password: password.clone() }, files).await?;
    Ok(listed.iter().filter_map(|snapshot| Found::new(path, snapshot)).collect())
}

/// Lists the snapshots of a volume. Also finds the key of a repository that was created after the state was saved.
pub(in crate::backups) async fn list_snapshots(
    target: &StoredTarget,
    store: &SharedStore,
    repository: &mut BackupRepository,
) -> Result<Vec<Snapshot>, Error> {
    let files: SharedStore = Arc::new(Prefix::new(store.clone(), &repository.path));
    if files.list("snapshots").await?.is_empty() {
        return Ok(Vec::new());
    }

    let password = target.password_of(&repository.path);
    let snapshots = backup::run(ListSnapshots { password: password.clone() }, files.clone()).await?;
    if repository.upkeep.key_id.is_empty() {
        // This writes nothing, because the password opens the repository already.
        let job = Init { operator_password: target.password.clone(), password };
        repository.upkeep.key_id = backup::run(job, files).await?.key_id;
    }
    Ok(snapshots)
}
