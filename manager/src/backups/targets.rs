//! Creates, tests, changes and removes targets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::backup::{
    CreateTargetRequest, CreateTargetResponse, OpenDirectory, RemoveTargetRequest, S3Access, UpdateTargetRequest,
};
use backup::job::{Init, ListSnapshots};
use backup::{DeletedFiles, ErrorKind, Password, Prefix, S3, S3Config, SharedStore};
use bytes::Bytes;
use model::BackupTarget;
use prost::Message;
use tonic::Status;

use super::cluster::adopt::Discovery;
use super::{Runner, nodes, old_versions, requests};
use crate::grpc_status::to_status;
use crate::state::backups::{BackupChange, StoredTarget};
use crate::state::{Command, State};
use crate::store::{RequestMeta, now};

/// An empty repository that the operator's password opens. All clusters that use a location share it.
const PASSWORD_CHECK: &str = "password-check";
const TEST_TIMEOUT: Duration = Duration::from_secs(120);
/// The size limit of a target's settings, in bytes.
const SETTINGS_MAX: usize = 512 << 10;

fn s3(runner: &Runner, stored: &StoredTarget) -> Result<S3, backup::Error> {
    bucket(&stored.url, &stored.s3, &runner.http_proxies)
}

/// Returns the files at an S3 URL.
pub fn bucket(url: &str, access: &S3Access, proxies: &registry::Proxies) -> Result<S3, backup::Error> {
    let S3Access { access_key, secret_key, endpoint, region, path_style, ca_pem } = access.clone();
    let config = S3Config { url: url.to_owned(), endpoint, region, path_style, ca_pem, access_key, secret_key };
    S3::with_proxies(&config, proxies.clone())
}

/// Returns the files of a target. `initialize` creates its directory.
pub async fn connect(runner: &Runner, stored: &StoredTarget, initialize: bool) -> Result<SharedStore, Status> {
    let Some(node) = stored.target.node else { return Ok(Arc::new(s3(runner, stored)?)) };
    let opened = nodes::directory(runner, node, OpenDirectory { path: stored.url.clone(), initialize }).await;
    opened.map_err(|status| about(stored, &status))
}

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

/// Asks a target what becomes of deleted files. Returns `None` if it does not answer.
pub async fn deleted_files(runner: &Runner, stored: &StoredTarget) -> Option<DeletedFiles> {
    if stored.target.node.is_some() {
        return Some(DeletedFiles::Freed);
    }

    let bucket = s3(runner, stored).ok()?;
    tokio::time::timeout(TEST_TIMEOUT, bucket.deleted_files()).await.ok()?.ok()
}

fn about(stored: &StoredTarget, status: &Status) -> Status {
    Status::new(status.code(), format!("backup target {}: {}", stored.target.name, status.message()))
}

async fn commit(runner: &Runner, meta: &RequestMeta, changes: Vec<BackupChange>) -> Result<(), Status> {
    let commands = changes.into_iter().map(Command::ChangeBackups).collect();
    let applied = runner.store.propose_for(meta, commands).await;
    applied.map(drop).map_err(|error| to_status(&error))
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
        let stored = new_target(runner, &state, request)?;
        let store = test(runner, &stored, true).await?;
        check_lifecycle(runner, &stored).await?;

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
    let CreateTargetRequest { name, url, node, s3: access, password } = request;
    model::check_object_name("backup target", &name).map_err(|error| Status::invalid_argument(error.to_string()))?;
    if state.backups.targets.contains_key(&name) {
        return Err(Status::already_exists(format!("backup target {name} already exists")));
    }
    // restic trims what it reads from a password file.
    if password.as_ref().is_some_and(|it| it.is_empty() || it.trim().len() != it.len()) {
        return Err(Status::invalid_argument("the password must not be empty, or start or end with white space"));
    }

    let mut stored = StoredTarget {
        target: BackupTarget { name, location: url.clone(), created_at: now(), ..BackupTarget::default() },
        url,
        s3: access.unwrap_or_default(),
        password: password.map_or_else(Password::random, |given| Ok(Password(given)))?,
        seed: Password::random()?,
        adopted: BTreeMap::new(),
        version: 0,
    };
    if stored.url.starts_with('/') {
        stored.target.node = Some(requests::node(state, &node)?.id);
    } else if node.is_empty() {
        stored.target.location = s3(runner, &stored)?.location();
    } else {
        return Err(Status::invalid_argument("a target on a node needs the absolute path of a directory"));
    }
    Ok(stored)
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

async fn is_marked(check: &SharedStore) -> Result<bool, backup::Error> {
    Ok(check.list("").await?.iter().any(|entry| entry.name == "config"))
}

async fn check_password(stored: &StoredTarget, store: SharedStore) -> Result<(), Status> {
    let check: SharedStore = Arc::new(Prefix::new(store, PASSWORD_CHECK));
    if !is_marked(&check).await? {
        return Ok(());
    }

    match backup::run(ListSnapshots { password: stored.password.clone() }, check).await {
        Err(error) if error.kind == ErrorKind::WrongPassword => Err(Status::invalid_argument(format!(
            "wrong password: Orca already uses {} with another one; give that password with --password-file, or \
             choose another location",
            stored.target.location
        ))),
        result => result.map(drop).map_err(Status::from),
    }
}

/// Ties the location to the operator's password. A failure is only logged, because each new repository repeats this.
pub async fn mark_location(stored: &StoredTarget, store: SharedStore) {
    let check: SharedStore = Arc::new(Prefix::new(store, PASSWORD_CHECK));
    let mark = async {
        if !is_marked(&check).await? {
            let job = Init { operator_password: stored.password.clone(), password: stored.password_of(PASSWORD_CHECK) };
            backup::run(job, check.clone()).await?;
        }
        Ok::<_, backup::Error>(())
    };

    if let Ok(Err(error)) = tokio::time::timeout(TEST_TIMEOUT, mark).await {
        tracing::warn!(name = %stored.target.name, %error, "failed to write the password check of a backup target");
    }
}

/// Changes the credentials, the node, the limit or the hold of a target.
pub async fn update(runner: &Runner, meta: &RequestMeta, request: UpdateTargetRequest) -> Result<(), Status> {
    check_size(&request)?;
    let UpdateTargetRequest { name, access_key, secret_key, ca_pem, node, is_held, node_limit_bytes } = request;
    let state = runner.store.snapshot();
    let current = requests::target(&state, &name)?;

    let mut next = current.clone();
    next.s3.access_key = access_key.unwrap_or(next.s3.access_key);
    next.s3.secret_key = secret_key.unwrap_or(next.s3.secret_key);
    next.s3.ca_pem = ca_pem.or(next.s3.ca_pem).filter(|pem| !pem.is_empty());
    next.target.node_limit_bytes = node_limit_bytes.unwrap_or(next.target.node_limit_bytes);
    next.target.is_held = is_held.unwrap_or(next.target.is_held);
    if next.target.is_held && !current.target.is_held {
        next.target.held_at = now();
    }
    if let Some(node) = node {
        next.target.node = Some(requests::node(&state, &node)?.id);
    }

    let has_new_access = next.s3 != current.s3;
    let has_new_node = next.target.node != current.target.node;
    let is_mismatch = if current.target.node.is_some() { has_new_access } else { has_new_node };
    if is_mismatch {
        return Err(Status::invalid_argument("only an S3 target has credentials, and only a directory has a node"));
    }
    if has_new_access || has_new_node {
        test(runner, &next, false).await?;
    }
    commit(runner, meta, vec![BackupChange::PutTarget(Box::new(next))]).await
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

    if state
        .backups
        .all()
        .any(|it| it.target == name && it.owner != model::BackupOwner::Cluster && !it.backups.is_empty())
    {
        return Err(Status::failed_precondition(format!(
            "backup target {name} has backups: use --force to forget them and the password, which deletes no files"
        )));
    }
    Ok(())
}
