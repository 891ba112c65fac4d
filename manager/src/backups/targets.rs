//! Creates, tests, changes and removes targets.

use std::collections::{BTreeMap, BTreeSet};

use api::backup::{
    CheckTargetRequest, CreateTargetRequest, CreateTargetResponse, RemoveTargetRequest, S3Access, UpdateTargetRequest,
};
use backup::{Password, SharedStore};
use bytes::Bytes;
use model::{BackupOwner, BackupTarget, RepositoryId, TargetContent};
use prost::Message;
use tonic::Status;

use super::claims::{Claim, Claimant};
use super::cluster::adopt::Discovery;
use super::connection::{
    PASSWORD_CHECK, TEST_TIMEOUT, about, check_password, commit, connect, deleted_files, is_on_data_disk,
    mark_location, s3,
};
use super::session::Session;
use super::{Runner, cluster, old_versions, password, relocation, requests};
use crate::raft::store::{RequestMeta, now};
use crate::state::State;
use crate::state::backups::{BackupChange, StoredTarget};

/// The size limit of a target's settings, in bytes.
const SETTINGS_MAX: usize = 512 << 10;

/// Fails if a rule of the bucket would delete the files of backups. A bucket that does not answer passes.
async fn check_lifecycle(runner: &Runner, stored: &StoredTarget) -> Result<(), Status> {
    let Some(bucket) = stored.target.node.is_none().then(|| s3(runner, stored).ok()).flatten() else { return Ok(()) };
    match tokio::time::timeout(TEST_TIMEOUT, bucket.expires_current_files()).await {
        Ok(Ok(true)) => Err(about(
            stored,
            &Status::failed_precondition(
                "a lifecycle rule of the bucket expires current objects, which later backups still need; remove the \
                 rule, or let it expire only noncurrent versions",
            ),
        )),
        _ => Ok(()),
    }
}

/// Tests and stores a new target, with the records of the backups that its location already has.
pub async fn create(
    runner: &Runner,
    meta: &RequestMeta,
    request: CreateTargetRequest,
) -> Result<CreateTargetResponse, Status> {
    let name = request.name.clone();
    let is_generated = request.password.is_none();
    let state = runner.store.snapshot();
    let mut notes = Vec::new();
    if !state.requests.contains(meta.request_id) {
        let mut stored = new_target(runner, &state, request)?;
        let store = test(runner, &stored, true).await?;
        check_lifecycle(runner, &stored).await?;
        stored.target.is_on_data_disk = is_on_data_disk(runner, &stored).await;

        let found = Discovery::search(&store, &stored.password).await;
        let found = found.map_err(|error| about(&stored, &Status::from(error)))?;
        let (changes, remarks) = found.adopt(&runner.store.snapshot().backups, stored);
        commit(runner, meta, changes).await?;
        notes = remarks;

        // Only now, so that a failed request cannot lock the location with a password that was never shown.
        let stored = requests::target(&runner.store.snapshot(), &name)?.clone();
        mark_location(&stored, store).await;

        let problem = deleted_files(runner, &stored).await.and_then(old_versions::describe);
        notes.extend(problem.map(|problem| format!("Warning: {problem}.")));
    }

    let stored = requests::target(&runner.store.snapshot(), &name)?.clone();
    let generated_password = is_generated.then_some(stored.password.0);
    Ok(CreateTargetResponse { target: Some(stored.target.into()), generated_password, notes })
}

fn check_size(request: &impl Message) -> Result<(), Status> {
    if request.encoded_len() > SETTINGS_MAX {
        return Err(Status::invalid_argument(format!("a target's settings can have at most {SETTINGS_MAX} bytes")));
    }
    Ok(())
}

fn new_target(runner: &Runner, state: &State, request: CreateTargetRequest) -> Result<StoredTarget, Status> {
    check_size(&request)?;
    let CreateTargetRequest { name, url, node, s3: access, password, omits_cluster } = request;
    model::check_object_name("backup target", &name).map_err(|error| Status::invalid_argument(error.to_string()))?;
    if state.backups.targets.contains_key(&name) {
        return Err(Status::already_exists(format!("backup target {name} already exists")));
    }
    password.as_deref().map(password::check_form).transpose()?;

    let content = content(omits_cluster.unwrap_or(!state.backups.targets.is_empty()));
    let mut stored = StoredTarget {
        target: BackupTarget { name, content, created_at: now(), ..BackupTarget::default() },
        url,
        s3: access.unwrap_or_default(),
        password: password.map_or_else(Password::random, |given| Ok(Password(given)))?,
        seed: Password::random()?,
        adopted: BTreeMap::new(),
        version: 0,
    };
    locate(runner, state, &mut stored, &node)?;
    Ok(stored)
}

fn content(omits_cluster: bool) -> TargetContent {
    if omits_cluster { TargetContent::Volumes } else { TargetContent::VolumesAndCluster }
}

/// Derives the location of a target from its URL. `node` is the ID of a directory's node, and otherwise empty.
fn locate(runner: &Runner, state: &State, stored: &mut StoredTarget, node: &str) -> Result<(), Status> {
    match (stored.url.starts_with('/'), node) {
        (true, "") => return Err(Status::invalid_argument("name the node that has the directory with --node")),
        (true, node) => {
            stored.target.node = Some(requests::node(state, node)?.id);
            stored.target.location.clone_from(&stored.url);
        }
        (false, "") => {
            stored.target.node = None;
            stored.target.location = s3(runner, stored)?.location();
        }
        (false, _) => {
            return Err(Status::invalid_argument("a target on a node needs the absolute path of a directory"));
        }
    }
    Ok(())
}

/// Checks that the password in `request` is that of the target, and that it opens the location.
pub async fn check(runner: &Runner, request: CheckTargetRequest) -> Result<(), Status> {
    let stored = requests::target(&runner.store.snapshot(), &request.name)?.clone();
    if stored.password != Password(request.password) {
        let name = &stored.target.name;
        return Err(Status::invalid_argument(format!(
            "wrong password for backup target {name}: if you have lost the right one, set a new one now with \
             `orca backup target update --password-file FILE {name}`"
        )));
    }
    test(runner, &stored, false).await.map(drop)
}

/// Checks the access and the password, and returns the target's files.
async fn test(runner: &Runner, stored: &StoredTarget, initialize: bool) -> Result<SharedStore, Status> {
    let tests = async {
        let store = connect(runner, stored, initialize).await?;
        probe(&store).await.map_err(|status| about(stored, &status))?;
        check_password(stored, store.clone()).await.map_err(|status| about(stored, &status))?;
        Ok::<_, Status>(store)
    };
    let tested = tokio::time::timeout(TEST_TIMEOUT, tests).await;
    tested.map_err(|_| about(stored, &Status::deadline_exceeded("it does not respond")))?
}

/// Tries every operation that backups need.
async fn probe(store: &SharedStore) -> Result<(), Status> {
    let name = format!("{PASSWORD_CHECK}/probe-{:.16}", Password::random()?.0);
    store.write(&name, Bytes::from_static(b"orca")).await?;
    let read = store.read(&name, Some(1..3)).await;
    let listed = store.list(PASSWORD_CHECK).await;
    store.delete(&name).await?;

    if read? != "rc" || listed?.iter().all(|entry| entry.name != name) {
        return Err(Status::failed_precondition("it does not return a file that was just written"));
    }
    Ok(())
}

/// Changes the settings of a target that `request` has. Returns notes for the operator.
pub async fn update(
    session: &Session,
    meta: &RequestMeta,
    request: UpdateTargetRequest,
) -> Result<Vec<String>, Status> {
    check_size(&request)?;
    request.password.as_deref().map(password::check_form).transpose()?;
    let runner = &*session.runner;

    // A running operation would continue with the former location or password.
    let is_exclusive = request.url.is_some() || request.password.is_some();
    let claimed = if is_exclusive { Some(claim_all(session, &request.name).await?) } else { None };

    let state = session.state();
    let current = requests::target(&state, &request.name)?;
    let mut next = changed(runner, &state, current, &request)?;
    let mut changes = Vec::new();
    let mut notes =
        Vec::from_iter(content_note(&state, &next).filter(|_| next.target.content != current.target.content));

    if request.url.is_some() || next.s3 != current.s3 || next.target.node != current.target.node {
        let store = test(runner, &next, false).await?;
        if request.url.is_some() {
            check_lifecycle(runner, &next).await?;
            changes = relocation::check(&state, &next, &store).await.map_err(|status| about(&next, &status))?;
        }
        next.target.is_on_data_disk = is_on_data_disk(runner, &next).await;
    }

    if let Some(new) = request.password.clone().map(Password) {
        password::add(session, &next, &new).await.map_err(|status| about(&next, &status))?;
        next.password = new;
    }

    if claimed.as_ref().is_some_and(|(_, ids)| !repositories_of(&session.state(), &request.name).is_subset(ids)) {
        return Err(Status::aborted("another volume has begun to use the target meanwhile: run the command again"));
    }
    changes.push(BackupChange::PutTarget(Box::new(next.clone())));
    commit(runner, meta, changes).await?;

    if request.password.is_some() {
        let removed = password::remove_former(session, &next, &current.password).await;
        notes.extend(removed.map_err(|status| about(&next, &status))?);
    }
    Ok(notes)
}

fn repositories_of(state: &State, name: &str) -> BTreeSet<RepositoryId> {
    state.backups.all().filter(|it| it.target == name).map(|it| it.id).collect()
}

/// Waits until no operation uses the repositories of the target `name`, and keeps it so until the claim is dropped.
async fn claim_all(session: &Session, name: &str) -> Result<(Claim, BTreeSet<RepositoryId>), Status> {
    // A new target gets the repository of the cluster a moment after its creation.
    cluster::create_repositories(session).await?;

    let ids = repositories_of(&session.state(), name);
    let claim = session.runner.claims.claim(Claimant::Admin, ids.clone())?;
    claim.turn().await;
    Ok((claim, ids))
}

/// Returns `current` with the settings in `request`, except for the password.
fn changed(
    runner: &Runner,
    state: &State,
    current: &StoredTarget,
    request: &UpdateTargetRequest,
) -> Result<StoredTarget, Status> {
    let request = request.clone();
    let mut next = current.clone();
    next.target.content = request.omits_cluster.map_or(next.target.content, content);
    next.target.node_limit_bytes = request.node_limit_bytes.unwrap_or(next.target.node_limit_bytes);
    next.target.is_held = request.is_held.unwrap_or(next.target.is_held);
    if next.target.is_held && !current.target.is_held {
        next.target.held_at = now();
    }

    if let Some(url) = request.url {
        next.url = url;
        next.s3 = request.s3.unwrap_or_default();
    }
    next.s3.access_key = request.access_key.unwrap_or(next.s3.access_key);
    next.s3.secret_key = request.secret_key.unwrap_or(next.s3.secret_key);
    next.s3.ca_pem = request.ca_pem.or(next.s3.ca_pem).filter(|pem| !pem.is_empty());

    let is_directory = next.url.starts_with('/');
    if is_directory && next.s3 != S3Access::default() && next.s3 != current.s3 {
        return Err(Status::invalid_argument("only an S3 target has credentials"));
    }

    // The node of a directory may have been removed, which must not prevent other changes.
    if request.node.is_some() || next.url != current.url || next.s3 != current.s3 {
        let kept = current.target.node.filter(|_| is_directory).map(|id| id.to_string());
        locate(runner, state, &mut next, &request.node.or(kept).unwrap_or_default())?;
    }
    Ok(next)
}

/// Says how to remove the secrets from a target that no longer gets the cluster's state.
fn content_note(state: &State, next: &StoredTarget) -> Option<String> {
    let name = &next.target.name;
    let own = state.backups.all().find(|it| it.target == *name && it.owner == BackupOwner::Cluster)?;
    (next.target.content == TargetContent::Volumes && !own.backups.is_empty()).then(|| {
        format!(
            "The target still has earlier backups of the cluster, with its secrets. Remove them with \
             `orca backup rm --all --force --target {name} --volume '(cluster)'`."
        )
    })
}

/// Forgets a target and its backups.
pub async fn remove(runner: &Runner, meta: &RequestMeta, request: RemoveTargetRequest) -> Result<(), Status> {
    if !request.force {
        check_unused(&runner.store.snapshot(), &request.name)?;
    }
    commit(runner, meta, vec![BackupChange::RemoveTarget(request.name)]).await
}

fn check_unused(state: &State, name: &str) -> Result<(), Status> {
    let deployed = state.services.values().filter(|it| !it.removing).flat_map(|it| it.backup_policies());
    let reported = state.nodes.values().flat_map(|node| &node.description.project_backups);
    let mut policies = deployed.chain(reported.map(|it| (&it.volume, &it.policy)));
    if let Some((volume, _)) = policies.find(|(_, policy)| policy.target == name) {
        return Err(Status::failed_precondition(format!(
            "volume {volume} is backed up to target {name}: change its x-orca-backup first, or use --force"
        )));
    }

    if state.backups.all().any(|it| it.target == name && it.owner != BackupOwner::Cluster && !it.backups.is_empty()) {
        return Err(Status::failed_precondition(format!(
            "backup target {name} has backups: use --force to forget them and the password, which deletes no files"
        )));
    }
    Ok(())
}
