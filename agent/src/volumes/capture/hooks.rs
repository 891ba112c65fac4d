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
use volume::layout::make_private_dir;
use volume::shadow_copies::Purpose;

use super::Captures;
use super::shell::Phase;
use crate::health::truncate_output;
use crate::offload::blocking;
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// The time between two attempts to run a postponed hook.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How often a postponed hook may fail. After a boot, the application may not be ready for it yet.
const MAX_FAILURES: u32 = 6;

/// The hooks of one volume, and the containers that may run them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct VolumeHooks {
    pub volume: String,
    pub commands: BackupHooks,
    /// The stack or project that has declared them. `None` for a service outside any.
    pub owner: Option<String>,
    /// Set if a deployer has written them. They then must not run in an admin's container.
    pub confined_stack: Option<String>,
}

impl VolumeHooks {
    fn may_run_in(&self, container: &ContainerRecord) -> bool {
        match &self.confined_stack {
            Some(stack) => container.spec.labels.get(CONFINED_LABEL) == Some(stack),
            None => container.project_or_stack() == self.owner.as_deref(),
        }
    }

    pub(super) fn failure(&self, reason: impl Into<String>) -> Error {
        Error::Volume { name: self.volume.clone(), reason: reason.into() }
    }
}

/// An `after` hook that has to run.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Pending {
    hooks: VolumeHooks,
    /// The container that has run `before`.
    container: ContainerId,
    failures: u32,
}

impl Pending {
    /// Returns the volume that names the file. A claim on its shadow copy gives the right to run the hook.
    fn key(&self) -> &str {
        &self.hooks.volume
    }
}

impl Captures {
    /// Runs the `before` hooks. Adds to `after` first, so that the caller has it even if this future is dropped.
    pub(super) async fn run_before(&self, all: &[VolumeHooks], after: &mut Vec<Pending>) -> Result<()> {
        let mut started = Vec::new();
        for hooks in all {
            let commands = &hooks.commands;
            let Some(container) = self.container_if_needed(hooks)? else { continue };

            // Volumes often share their settings through a YAML anchor.
            if started.contains(&(container, commands)) {
                continue;
            }
            started.push((container, commands));

            if !commands.after.is_empty() {
                let pending = Pending { hooks: hooks.clone(), container, failures: 0 };
                after.push(pending.clone());
                self.save(&pending).await?;
            }
            let ended = self.exec(container, Phase::Before, &commands.before, commands.timeout).await;
            ended.map_err(|reason| hooks.failure(reason))?;
        }
        Ok(())
    }

    /// Returns the container for `hooks`, or `None` if nothing has to run.
    fn container_if_needed(&self, hooks: &VolumeHooks) -> Result<Option<ContainerId>> {
        if hooks.commands.before.is_empty() && hooks.commands.after.is_empty() {
            return Ok(None);
        }

        let container = self.choose_container(hooks);
        // Without `before`, an old dump would pass for a new one. `after` has nothing to end in a stopped service.
        let is_optional =
            || hooks.commands.before.is_empty() && self.containers.writers_of_volume(&hooks.volume).is_empty();
        if container.is_some() || is_optional() {
            return Ok(container);
        }
        Err(hooks.failure(
            "no running container can run the backup hooks; start their service, which must mount the volume and \
             belong to the stack or project that declares them, or remove the hooks to copy the files as they are",
        ))
    }

    /// Runs and removes the hooks in `after`, the last one first. Returns the first error.
    pub(super) async fn run_all_after(&self, after: &mut Vec<Pending>) -> Result<()> {
        let mut ended = Ok(());
        while let Some(pending) = after.pop() {
            let result = self.run_after(&pending).await;
            ended = ended.and(result);
        }
        ended
    }

    /// Runs the `after` hook. If its container has stopped, the hook is postponed until the service runs again.
    async fn run_after(&self, pending: &Pending) -> Result<()> {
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
        let claim = self.shadow_copies.claim(key, Purpose::Backup, Duration::ZERO);
        // A long upload must not hold up the hooks of other volumes.
        let Ok(claim) = tokio::time::timeout(RETRY_INTERVAL, claim).await else { return Ok(()) };

        let path = self.pending_dir().join(key);
        let bytes = tokio::fs::read(&path).await.map_err(Error::io("read", &path))?;
        let saved = serde_json::from_slice::<Pending>(&bytes).ok().filter(|_| claim.is_ok());
        let Some(mut pending) = saved else { return self.remove(key).await };

        let same = self.containers.pid(pending.container).map(|_| pending.container);
        let container = same.or_else(|| self.choose_container(&pending.hooks));
        let Some(container) = container else { return Ok(()) };

        let has_failed = self.exec_after(container, &pending).await.is_err();
        pending.failures += 1;
        if has_failed && pending.failures < MAX_FAILURES { self.save(&pending).await } else { self.remove(key).await }
    }

    fn pending_dir(&self) -> PathBuf {
        self.volumes.shadow_copies_dir().join("after")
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

    /// Returns the oldest running container of the hooks' service that mounts their volume. If they name no service,
    /// any that writes to it will do, except an init step or a sidecar whose main container also does.
    pub(super) fn choose_container(&self, hooks: &VolumeHooks) -> Option<ContainerId> {
        let containers = &self.containers;
        let users = containers.users_of_volume(&hooks.volume).into_iter();
        let users = Vec::from_iter(users.filter_map(|id| containers.record(id).ok()));
        let writers = containers.writers_of_volume(&hooks.volume);

        // Members run before their main container, and would use up the attempts of its postponed hook.
        let defers_to_main = |user: &ContainerRecord| {
            let mains = users.iter().filter(|main| user.is_member() && main.id == user.group_main());
            mains.flat_map(|main| &main.spec.mounts).any(|it| it.writable_volume() == Some(hooks.volume.as_str()))
        };

        let service = hooks.commands.service.as_str();
        let is_wanted = |user: &ContainerRecord| {
            let names = containers.service_names(user);
            if service.is_empty() {
                !names.is_empty() && writers.contains(&user.id) && !defers_to_main(user)
            } else {
                names.iter().any(|name| name == service) && containers.pid(user.id).is_some()
            }
        };

        let candidates = users.iter().filter(|user| !user.is_one_off() && hooks.may_run_in(user) && is_wanted(user));
        candidates.min_by_key(|user| user.created_at).map(|user| user.id)
    }

    async fn exec_after(&self, container: ContainerId, pending: &Pending) -> Result<()> {
        let commands = &pending.hooks.commands;
        self.exec(container, Phase::After, &commands.after, commands.timeout).await.map_err(|reason| {
            // The caller may be gone, or have an earlier error to report.
            tracing::warn!(volume = pending.key(), container = %container.short(), "the backup hook `after` failed");
            pending.hooks.failure(reason)
        })
    }

    /// Runs a shell command, unless it is empty. The error is the reason for the user.
    async fn exec(
        &self,
        container: ContainerId,
        phase: Phase,
        command: &str,
        limit: Duration,
    ) -> std::result::Result<(), String> {
        if command.is_empty() {
            return Ok(());
        }

        let hook = Hook { command: phase.arguments(command), ..Hook::default() };
        let problem = match tokio::time::timeout(limit, self.containers.exec_hook(container, &hook)).await {
            Ok(Ok((0, _))) => return Ok(()),
            Ok(Ok((code, output))) if output.is_empty() => format!("exited with status {code}"),
            Ok(Ok((code, output))) => format!("exited with status {code}: {}", truncate_output(&output).trim_end()),
            Ok(Err(error)) => format!("failed to run: {error}"),
            Err(_) => format!("timed out after {limit:?}; raise its timeout"),
        };
        Err(format!("the backup hook `{phase}` in container {} {problem}", container.short()))
    }
}

fn file_names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}
