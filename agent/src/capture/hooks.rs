//! The commands before and after the pause of a backup.
//!
//! `before` may put an application into a state that only `after` ends, such as a maintenance mode. The latter is
//! therefore saved first, in `volumes/.shadows/after/NAME`, and runs at least once.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::confinement::CONFINED_LABEL;
use model::{BackupHooks, ContainerId, Hook};
use serde::{Deserialize, Serialize};
use sys::fs::{Durability, remove_synced, write_atomic};

use super::shadows::make_private_dir;
use super::{Captures, Purpose, failure};
use crate::health::truncate_output;
use crate::offload::blocking;
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// The time between two attempts to run a postponed hook.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How often a postponed hook may fail. After a boot, the application may not be ready for it yet.
const MAX_FAILURES: u32 = 6;

/// An `after` hook that has to run.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Pending {
    volumes: Vec<String>,
    hooks: BackupHooks,
    /// The container that has run `before`.
    container: ContainerId,
    failures: u32,
}

impl Pending {
    /// Returns the volume that names the file. A claim on its shadow gives the right to run the hook.
    fn key(&self) -> &str {
        self.volumes.first().map_or("", String::as_str)
    }
}

impl Captures {
    /// Runs the `before` hook. Sets `after` first, so that the caller has it even if this future is dropped.
    pub(super) async fn run_before(
        &self,
        volumes: &[String],
        hooks: &BackupHooks,
        after: &mut Option<Pending>,
    ) -> Result<()> {
        if hooks.before.is_empty() && hooks.after.is_empty() {
            return Ok(());
        }

        let Some(container) = self.choose_container(volumes, &hooks.service) else {
            // The data of a stopped service needs no preparation.
            if volumes.iter().all(|name| self.containers.writers_of_volume(name).is_empty()) {
                return Ok(());
            }
            let reason =
                "no running container can run the backup hooks; start their service, which must mount the volume";
            return Err(failure(volumes, reason));
        };

        if !hooks.after.is_empty() {
            let pending = Pending { volumes: volumes.to_vec(), hooks: hooks.clone(), container, failures: 0 };
            self.save(after.insert(pending)).await?;
        }
        self.exec(container, "before", &hooks.before, hooks.timeout).await.map_err(|reason| failure(volumes, reason))
    }

    /// Runs the `after` hook. If its container has stopped, the hook is postponed until the service runs again.
    pub(super) async fn run_after(&self, pending: &Pending) -> Result<()> {
        let ended = self.exec_after(pending.container, pending).await;
        if ended.is_err() && self.containers.pid(pending.container).is_none() {
            self.hook_postponed.notify_one();
            return ended;
        }

        let removed = self.remove(pending.key()).await;
        ended.and(removed)
    }

    /// Runs the hooks that a crash or a stopped container has left. Never returns.
    pub(super) async fn run_postponed_hooks(&self) {
        loop {
            let dir = self.pending_dir();
            let keys = blocking("reading backup hooks", move || Ok(file_names(&dir))).await.unwrap_or_default();
            if keys.is_empty() {
                self.hook_postponed.notified().await;
                continue;
            }

            for key in keys {
                if let Err(error) = self.resume(&key).await {
                    tracing::debug!(volume = key, %error, "failed to update the file of a backup hook");
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn resume(&self, key: &str) -> Result<()> {
        let claim = self.shadows.claim(key, Purpose::Backup, Duration::ZERO);
        // A long upload must not hold up the hooks of other volumes.
        let Ok(claim) = tokio::time::timeout(RETRY_INTERVAL, claim).await else { return Ok(()) };

        let path = self.pending_dir().join(key);
        let bytes = tokio::fs::read(&path).await.map_err(Error::io("read", &path))?;
        let saved = serde_json::from_slice::<Pending>(&bytes).ok().filter(|_| claim.is_ok());
        let Some(mut pending) = saved else { return self.remove(key).await };

        let same = self.containers.pid(pending.container).map(|_| pending.container);
        let container = same.or_else(|| self.choose_container(&pending.volumes, &pending.hooks.service));
        let Some(container) = container else { return Ok(()) };

        let has_failed = self.exec_after(container, &pending).await.is_err();
        pending.failures += 1;
        if has_failed && pending.failures < MAX_FAILURES { self.save(&pending).await } else { self.remove(key).await }
    }

    fn pending_dir(&self) -> PathBuf {
        self.volumes.shadows().join("after")
    }

    async fn save(&self, pending: &Pending) -> Result<()> {
        let dir = self.pending_dir();
        let path = dir.join(pending.key());
        let bytes = serde_json::to_vec(pending).map_err(Error::io("write", &path))?;
        blocking("saving a backup hook", move || {
            make_private_dir(&dir)?;
            write_atomic(&path, &bytes, 0o600, Durability::Synced).map_err(Error::io("write", &path))
        })
        .await
    }

    async fn remove(&self, key: &str) -> Result<()> {
        let path = self.pending_dir().join(key);
        blocking("removing a backup hook", move || remove_synced(&path).map_err(Error::io("remove", &path))).await
    }

    /// Returns the oldest running container of `service` that mounts one of `volumes`. If `service` is empty, any
    /// service that writes to them will do.
    fn choose_container(&self, volumes: &[String], service: &str) -> Option<ContainerId> {
        let containers = &self.containers;
        let users = volumes.iter().flat_map(|name| containers.users_of_volume(name));
        let users = Vec::from_iter(users.filter_map(|id| containers.record(id).ok()));
        let writers = Vec::from_iter(volumes.iter().flat_map(|name| containers.writers_of_volume(name)));

        // A deployer may have written the hooks, which must not run in an admin's container.
        let deployer = users.iter().find_map(|user| user.spec.labels.get(CONFINED_LABEL));
        let creator = volumes.iter().find_map(|name| self.volumes.get(name)?.spec.labels.remove(CONFINED_LABEL));
        let is_allowed = |user: &ContainerRecord| match deployer {
            Some(stack) => user.spec.labels.get(CONFINED_LABEL) == Some(stack),
            None => creator.is_none() || user.project_or_stack() == creator.as_deref(),
        };

        let is_wanted = |user: &ContainerRecord| {
            let names = containers.service_names(user);
            if service.is_empty() {
                !names.is_empty() && writers.contains(&user.id)
            } else {
                names.iter().any(|name| name == service) && containers.pid(user.id).is_some()
            }
        };

        let candidates = users.iter().filter(|user| !user.is_one_off() && is_allowed(user) && is_wanted(user));
        candidates.min_by_key(|user| user.created_at).map(|user| user.id)
    }

    async fn exec_after(&self, container: ContainerId, pending: &Pending) -> Result<()> {
        self.exec(container, "after", &pending.hooks.after, pending.hooks.timeout).await.map_err(|reason| {
            // The caller may be gone, or have an earlier error to report.
            tracing::warn!(volume = pending.key(), container = %container.short(), "the backup hook `after` failed");
            failure(&pending.volumes, reason)
        })
    }

    /// Runs a shell command, unless it is empty. The error is the reason for the user.
    async fn exec(
        &self,
        container: ContainerId,
        name: &str,
        command: &str,
        limit: Duration,
    ) -> std::result::Result<(), String> {
        if command.is_empty() {
            return Ok(());
        }

        let hook = Hook { command: vec!["/bin/sh".into(), "-c".into(), command.into()], ..Hook::default() };
        let problem = match tokio::time::timeout(limit, self.containers.exec_hook(container, &hook)).await {
            Ok(Ok((0, _))) => return Ok(()),
            Ok(Ok((code, output))) if output.is_empty() => format!("exited with status {code}"),
            Ok(Ok((code, output))) => format!("exited with status {code}: {}", truncate_output(&output).trim_end()),
            Ok(Err(error)) => format!("failed to run: {error}"),
            Err(_) => format!("timed out after {limit:?}; raise its timeout"),
        };
        Err(format!("the backup hook `{name}` in container {} {problem}", container.short()))
    }
}

fn file_names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}
