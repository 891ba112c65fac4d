//! Coordinates containers with operations on a whole volume: snapshots, restores and moves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use model::{ContainerId, MoveId};
use registry::Requester;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, watch};

use super::entry::Entry;
use super::{ContainerManager, ContainerManagerInner};
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// How often the node looks for the missing data of a service.
const MISSING_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The grace period of a container whose volume is preserved.
const PRESERVE_GRACE: Duration = Duration::from_secs(10);

/// The lock of one volume. Container starts and health probes share it.
#[derive(Debug, Default)]
pub(super) struct Gate {
    lock: Arc<RwLock<()>>,
    /// How often the lock has been shared.
    uses: AtomicU64,
    pub(super) writes: watch::Sender<Writes>,
}

/// Counts the changes to one volume.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Writes {
    /// The starts of containers that mount it writable, and the copies into such containers.
    pub writers: u64,
    /// The imports, restores, moves and removals.
    pub replacements: u64,
    /// The copies that have not ended.
    pub active_copies: usize,
}

/// Keeps the containers of a volume from starting, until it is dropped.
pub struct ExclusiveVolume {
    /// The containers that run with the volume.
    pub running: Vec<ContainerId>,
    _guard: OwnedRwLockWriteGuard<()>,
    pub(super) gate: Arc<Gate>,
}

/// Detects whether a container starts with a volume.
pub struct VolumeStarts(Arc<Gate>, u64);

impl ExclusiveVolume {
    /// Lets containers start again, and returns a way to find out whether one has.
    pub fn release(self) -> VolumeStarts {
        VolumeStarts(self.gate.clone(), self.gate.uses.load(Ordering::Acquire))
    }
}

impl VolumeStarts {
    /// Returns whether a container has started since the volume was released.
    pub fn has_any(&self) -> bool {
        self.0.uses.load(Ordering::Acquire) != self.1
    }
}

impl ContainerManagerInner {
    /// Waits until none of a container's volumes is locked, and keeps it so until the result is dropped.
    pub(super) async fn share_volumes(&self, id: ContainerId) -> Vec<(OwnedRwLockReadGuard<()>, Arc<Gate>)> {
        // The names are sorted, so that containers with the same volumes cannot deadlock.
        let names = |entry: &Entry| entry.record.volumes.iter().map(|volume| volume.name.clone()).collect();
        let names: BTreeSet<String> = self.state.lock().entries.get(&id).map(names).unwrap_or_default();
        let mut held = Vec::new();
        for name in names {
            let gate = self.volume_gates.get(name);
            let guard = gate.lock.clone().read_owned().await;
            gate.uses.fetch_add(1, Ordering::AcqRel);
            held.push((guard, gate));
        }
        held
    }
}

impl ContainerManager {
    /// Waits for the starts, health probes and other operations in progress on a volume, and holds back new ones.
    pub async fn lock_volume(&self, name: &str) -> ExclusiveVolume {
        let gate = self.shared.volume_gates.get(name.to_owned());
        let guard = gate.lock.clone().write_owned().await;
        let mut running = self.users_of_volume(name);
        running.retain(|id| self.pid(*id).is_some());
        ExclusiveVolume { running, _guard: guard, gate }
    }

    /// Returns the running containers that can write to a volume.
    pub(crate) fn writers_of_volume(&self, name: &str) -> BTreeSet<ContainerId> {
        let writes = |record: &ContainerRecord| writable_volumes(record).any(|own| own == name);
        let running = self.users_of_volume(name).into_iter().filter(|id| self.pid(*id).is_some());
        running.filter_map(|id| self.shared.record(id)).filter(writes).map(|record| record.id).collect()
    }

    /// Locks a volume that no running container uses, to replace or move its files.
    ///
    /// # Errors
    /// Returns [`Error::VolumeMounted`].
    pub async fn lock_unmounted_volume(&self, name: &str) -> Result<ExclusiveVolume> {
        let locked = self.lock_volume(name).await;
        if let Some(record) = locked.running.iter().find_map(|id| self.shared.record(*id)) {
            return Err(Error::VolumeMounted { name: name.into(), container: record.name });
        }

        self.shared.announce_replacement(name);
        Ok(locked)
    }

    /// Checks that every container that uses a volume belongs to a task that follows it to another node.
    ///
    /// # Errors
    /// Returns [`Error::Volume`], which names a container that would lose the volume.
    pub(crate) fn check_movable(&self, name: &str) -> Result<()> {
        let assigned = self.shared.executor.contents().borrow().clone();
        let stays = |record: &crate::record::ContainerRecord| match record.task {
            None => true,
            Some(owner) => {
                assigned.tasks.get(&owner.task).is_some_and(|it| it.is_live() && !it.volumes.contains_key(name))
            }
        };

        let mut users = self.users_of_volume(name).into_iter().filter_map(|id| self.shared.record(id));
        let Some(record) = users.find(stays) else { return Ok(()) };
        let reason = format!(
            "container {} uses it and cannot follow it to another node; remove the container or its service first",
            record.name
        );
        Err(Error::Volume { name: name.into(), reason })
    }

    /// Makes the node report its volumes again.
    pub(crate) fn on_volumes_changed(&self) {
        self.shared.changes.send_modify(|count| *count += 1);
    }

    /// Reports missing data that has come back, such as a disk that was mounted late. Runs until the agent shuts down.
    pub(crate) async fn watch_missing_volumes(self) {
        loop {
            tokio::time::sleep(MISSING_POLL_INTERVAL).await;
            let executor = self.shared.executor.clone();
            let found = crate::offload::blocking("reading volumes", move || {
                let volumes = executor.volumes();
                Ok(volumes.awaited().iter().filter_map(|name| volumes.reload_id(name)).count())
            });
            if matches!(found.await, Ok(1..)) {
                self.on_volumes_changed();
            }
        }
    }

    /// Fetches the image of a task that will run on this node.
    pub(crate) async fn prefetch_image(&self, reference: &str, requester: Requester) -> Result<()> {
        let on_pulled = |name: &oci::Reference| self.shared.event_log.record_image_transfer("pull", name);
        self.shared.executor.get_or_pull_image(reference, requester, None, on_pulled).await.map(drop)
    }

    /// Saves the record of a volume that was created from existing files.
    ///
    /// # Errors
    /// Returns [`Error::Database`].
    pub async fn save_new_volume(&self, name: &str) -> Result<()> {
        {
            let _not_removed = self.shared.state.lock();
            self.shared.executor.volumes().get(name).iter().for_each(|record| self.shared.db.save_volume(record));
        }
        self.shared.emit_volume_events("create", &[name.to_owned()]);
        self.on_volumes_changed();
        self.shared.db.flush().await
    }

    /// Frees the name of a volume for the promotion `id`: stops its containers, and keeps its files under another name.
    pub(crate) async fn preserve_volume(&self, name: &str, id: MoveId) -> Result<()> {
        let volumes = self.shared.executor.volumes();
        if volumes.get(name).is_some() && volumes.home(name).exists() {
            let executor = self.shared.executor.clone();
            let fenced = name.to_owned();
            crate::offload::blocking("fencing a volume", move || Ok(executor.volumes().fence(&fenced, id, || true)?))
                .await?;

            let running = self.lock_volume(name).await.running;
            let stops =
                Vec::from_iter(running.into_iter().map(|container| self.stop(container, Some(PRESERVE_GRACE), None)));
            // The lock below names any container that has not stopped.
            let _ = tokio::time::timeout(2 * PRESERVE_GRACE, futures::future::join_all(stops)).await;

            let _unmounted = self.lock_unmounted_volume(name).await?;
            let executor = self.shared.executor.clone();
            let renamed = name.to_owned();
            let rename = move || Ok(executor.volumes().preserve(&renamed, id.bits())?);
            let preserved = crate::offload::blocking("preserving a volume", rename).await?;
            self.remove_moved_volume(name, id, None).await?;
            return self.save_preserved_volume(name, &preserved).await;
        }
        self.remove_moved_volume(name, id, None).await
    }

    /// Saves the record of `preserved`, which is a copy of the volume `name`. Only a user removes it.
    pub(crate) async fn save_preserved_volume(&self, name: &str, preserved: &str) -> Result<()> {
        tracing::warn!(
            volume = name,
            preserved,
            "preserved a copy of a volume; remove it with `orca volume rm {preserved}`"
        );
        self.save_new_volume(preserved).await
    }

    /// Deletes the copy that a move has left behind. The containers of ended tasks still refer to it, and stay for
    /// their logs. With `kept_name`, the files become a volume of that name instead.
    pub(crate) async fn remove_moved_volume(&self, name: &str, id: MoveId, kept_name: Option<String>) -> Result<()> {
        let volumes = self.shared.executor.volumes();
        // A crash may have come between the deletion of the files and that of the record.
        if volumes.get(name).is_none() || volumes.home(name).exists() && volumes.fenced_by(name) != Some(id) {
            return Ok(());
        }

        if let Some(kept_name) = kept_name.filter(|_| volumes.home(name).exists()) {
            volumes.keep_as(name, &kept_name)?;
            self.save_new_volume(&kept_name).await?;
        }

        let detached = {
            let _not_created = self.shared.state.lock();
            let detached = volumes.detach(name)?;
            self.shared.db.delete_volume(name);
            detached
        };

        // Whatever cannot be deleted must not become a volume again.
        if let Err(error) = crate::offload::blocking("removing a volume", move || Ok(detached.delete()?)).await {
            tracing::warn!(volume = name, %error, "failed to delete the old copy of a moved volume");
        }

        self.shared.emit_volume_events("destroy", &[name.to_owned()]);
        self.on_volumes_changed();
        self.shared.db.flush().await
    }
}

/// Returns the names of the volumes that a container can write to.
pub(super) fn writable_volumes(record: &ContainerRecord) -> impl Iterator<Item = &str> {
    let is_read_only = |target: &str| record.spec.mounts.iter().any(|it| it.target == target && it.read_only);
    record.volumes.iter().filter(move |used| !is_read_only(&used.target)).map(|used| used.name.as_str())
}
