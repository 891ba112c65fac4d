//! Connects to the location of a target, and checks that it is the one on record.

use std::sync::Arc;
use std::time::Duration;

use api::backup::{OpenDirectory, S3Access};
use backup::job::{Init, ListSnapshots};
use backup::{DeletedFiles, ErrorKind, Prefix, S3, S3Config, SharedStore};
use tonic::Status;

use super::session::Session;
use super::{Runner, nodes};
use crate::error::status::to_status;
use crate::raft::store::RequestMeta;
use crate::state::Command;
use crate::state::backups::{BackupChange, StoredTarget};

/// A repository without backups that the operator's password opens. All clusters that use a location share it.
pub const PASSWORD_CHECK: &str = "password-check";

pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn s3(runner: &Runner, stored: &StoredTarget) -> Result<S3, backup::Error> {
    bucket(&stored.url, &stored.s3, &runner.http_proxies)
}

/// Returns the files at an S3 URL.
pub fn bucket(url: &str, access: &S3Access, proxies: &http_client::Proxies) -> Result<S3, backup::Error> {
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

/// Asks a target what becomes of deleted files. Returns `None` if it does not answer.
pub async fn deleted_files(runner: &Runner, stored: &StoredTarget) -> Option<DeletedFiles> {
    if stored.target.node.is_some() {
        return Some(DeletedFiles::Freed);
    }

    let bucket = s3(runner, stored).ok()?;
    tokio::time::timeout(TEST_TIMEOUT, bucket.deleted_files()).await.ok()?.ok()
}

pub(super) fn about(stored: &StoredTarget, status: &Status) -> Status {
    Status::new(status.code(), format!("backup target {}: {}", stored.target.name, status.message()))
}

pub(super) async fn commit(runner: &Runner, meta: &RequestMeta, changes: Vec<BackupChange>) -> Result<(), Status> {
    let commands = changes.into_iter().map(Command::ChangeBackups).collect();
    let applied = runner.store.propose_for(meta, commands).await;
    applied.map(drop).map_err(|error| to_status(&error))
}

/// Asks the node of a directory whether it shares the disk of the volumes. Without an answer, the last one stands.
pub(super) async fn is_on_data_disk(runner: &Runner, stored: &StoredTarget) -> bool {
    let Some(node) = stored.target.node else { return false };
    match tokio::time::timeout(TEST_TIMEOUT, nodes::is_on_data_disk(runner, node, stored.url.clone())).await {
        Ok(Ok(answer)) => answer,
        _ => stored.target.is_on_data_disk,
    }
}

/// Updates what the state knows about the disk of a directory, which a mount or a rebuild may have changed.
pub async fn refresh(session: &Session, stored: &StoredTarget) {
    let mut next = stored.clone();
    next.target.is_on_data_disk = is_on_data_disk(&session.runner, stored).await;
    if next != *stored {
        // The next backup tries again.
        let _ = commit(&session.runner, &RequestMeta::default(), vec![BackupChange::PutTarget(Box::new(next))]).await;
    }
}

/// Returns whether the repository [`PASSWORD_CHECK`] exists.
pub async fn is_marked(check: &SharedStore) -> Result<bool, backup::Error> {
    Ok(check.list("").await?.iter().any(|entry| entry.name == "config"))
}

pub(super) async fn check_password(stored: &StoredTarget, store: SharedStore) -> Result<(), Status> {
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
