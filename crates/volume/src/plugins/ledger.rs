//! Gives each `Mount` its `Unmount`. A file that is named after the mount's ID exists from before the first call until
//! after the second, so a crash can repeat an `Unmount` but cannot lose one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::VolumeSpec;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sys::fs::{Durability, write_atomic};

use super::protocol::{Endpoint, Failure, text, within};
use super::{Outcome, PluginVolume, Plugins, TIMEOUT};
use crate::error::{Error, Result};
use crate::layout::make_dir;
use crate::system::random_bytes;

/// How long the exit of a container waits for its unmounts. The next task may need the storage on another node.
const RELEASE_WAIT: Duration = Duration::from_secs(5);
/// How long a `Mount` or `Unmount` waits for those of the plugin's other volumes, one of which may hang.
const TURN_WAIT: Duration = Duration::from_secs(30);
/// How often a plugin may refuse an `Unmount`. The volume may be busy, or the plugin may have forgotten the ID.
const REFUSALS_MAX: u32 = 12;

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    volume: PluginVolume,
    #[serde(rename = "holder")]
    consumer: String,
    #[serde(skip)]
    is_used: bool,
    path: Option<String>,
    #[serde(skip)]
    refusals: u32,
}

/// The mounts that plugins may have made for this node.
#[derive(Debug)]
pub struct Ledger {
    dir: PathBuf,
    /// The entries by mount ID.
    entries: Mutex<BTreeMap<String, Entry>>,
}

impl Ledger {
    /// Reads the entries in `dir`, which all count as unused.
    pub fn open(dir: PathBuf) -> Self {
        let mut entries = BTreeMap::new();
        for file in fs::read_dir(&dir).into_iter().flatten().flatten() {
            let id = file.file_name().to_string_lossy().into_owned();
            // Any other name is left from an interrupted write, which no call has followed.
            if hex::decode(&id).is_err() {
                let _ = fs::remove_file(file.path());
            } else if let Ok(entry) = serde_json::from_slice::<Entry>(&fs::read(file.path()).unwrap_or_default()) {
                entries.insert(id, entry);
            } else {
                tracing::warn!(path = %file.path().display(), "cannot read the record of a plugin's mount");
            }
        }
        Self { dir, entries: Mutex::new(entries) }
    }

    /// Returns whether a volume has a consumer.
    pub fn is_used(&self, volume: &PluginVolume) -> bool {
        self.entries.lock().values().any(|entry| entry.is_used && entry.volume == *volume)
    }

    /// Returns where a volume was mounted.
    pub fn path(&self, volume: &PluginVolume) -> Option<String> {
        self.entries.lock().values().filter(|entry| entry.volume == *volume).find_map(|entry| entry.path.clone())
    }

    /// Returns the drivers of the volumes that have a consumer.
    pub fn used_drivers(&self) -> BTreeSet<String> {
        self.entries.lock().values().filter(|entry| entry.is_used).map(|entry| entry.volume.driver.clone()).collect()
    }

    /// Returns the volumes that need an `Unmount`.
    pub fn with_unused_mounts(&self) -> BTreeSet<PluginVolume> {
        self.entries.lock().values().filter(|entry| !entry.is_used).map(|entry| entry.volume.clone()).collect()
    }

    fn unused_ids(&self, volume: &PluginVolume) -> Vec<String> {
        let entries = self.entries.lock();
        entries.iter().filter(|(_, it)| !it.is_used && it.volume == *volume).map(|(id, _)| id.clone()).collect()
    }

    /// Marks the mounts of `consumer`, and returns the volumes of those that have changed.
    fn set_used(&self, consumer: &str, is_used: bool) -> BTreeSet<PluginVolume> {
        let mut changed = BTreeSet::new();
        for entry in self.entries.lock().values_mut().filter(|it| it.consumer == consumer && it.is_used != is_used) {
            entry.is_used = is_used;
            changed.insert(entry.volume.clone());
        }
        changed
    }

    /// Stores an unused entry, and returns its ID.
    async fn add(&self, volume: &PluginVolume, consumer: String) -> Result<String> {
        let id = hex::encode(random_bytes::<32>()?);
        let entry = Entry { volume: volume.clone(), consumer, is_used: false, path: None, refusals: 0 };
        let content = json!(entry).to_string();
        self.write(&id, content).await?;

        self.entries.lock().insert(id.clone(), entry);
        Ok(id)
    }

    async fn write(&self, id: &str, content: String) -> Result<()> {
        let dir = self.dir.clone();
        let file = dir.join(id);
        let write = move || {
            make_dir(&dir)?;
            write_atomic(&file, content.as_bytes(), 0o600, Durability::Synced).map_err(Error::io("write", &file))
        };
        tokio::task::spawn_blocking(sys::crash::inherit(write)).await.map_err(|_| Error::Thread("recording a mount"))?
    }

    /// Marks an entry as used, and stores its path, where a later daemon may have to detach a dead mount.
    async fn confirm(&self, id: &str, path: &str) {
        let content = {
            let mut entries = self.entries.lock();
            let Some(entry) = entries.get_mut(id) else { return };
            entry.is_used = true;
            entry.path = Some(path.to_owned());
            json!(entry).to_string()
        };

        if let Err(error) = self.write(id, content).await {
            tracing::warn!(%error, "failed to record the path of a plugin's mount");
        }
    }

    fn count_refusal(&self, id: &str) -> u32 {
        self.entries.lock().get_mut(id).map_or(REFUSALS_MAX, |entry| {
            entry.refusals += 1;
            entry.refusals
        })
    }

    async fn remove(&self, id: &str) {
        self.entries.lock().remove(id);
        if let Err(error) = tokio::fs::remove_file(self.dir.join(id)).await {
            tracing::warn!(%error, "failed to delete the record of a plugin's mount");
        }
    }
}

impl Plugins {
    /// Mounts a volume until `consumer` is released, and returns its path. Blocks the thread.
    ///
    /// # Errors
    /// Fails if the plugin does, if the mount cannot be recorded, or if the node is stopping.
    pub fn mount(self: &Arc<Self>, name: &str, spec: &VolumeSpec, consumer: &str) -> Result<PathBuf> {
        const WHAT: &str = "mounting a volume";

        let volume = PluginVolume { driver: spec.driver_name().into(), name: name.into() };
        let mount = self.clone().try_mount(volume, spec.clone(), consumer.to_owned());
        let mut is_stopping = self.is_stopping.subscribe();
        let stopped = async move { is_stopping.wait_for(|it| *it).await.is_ok() };

        // A task ends with the runtime, whereas a timer that this thread polled would panic then.
        let runtime = tokio::runtime::Handle::try_current().map_err(|_| Error::Thread(WHAT))?;
        let task = runtime.spawn(async move {
            tokio::select! {
                mounted = mount => mounted,
                _ = stopped => Err(Error::NodeStopping),
            }
        });
        let path = futures::executor::block_on(task).map_err(|_| Error::Thread(WHAT))??;

        self.dead_mounts.check_replaced(name, &path)?;
        Ok(path)
    }

    async fn try_mount(self: Arc<Self>, volume: PluginVolume, spec: VolumeSpec, consumer: String) -> Result<PathBuf> {
        let prepare = async {
            let alone = self.locks.get(volume.clone()).lock_owned().await;
            let endpoint = self.connect(&volume.driver).await?;
            // This also keeps the entries of failed attempts from adding up.
            self.unmount_unused(&endpoint, &volume).await?;
            volume.ensure(&endpoint, &spec).await?;
            Outcome::Ok((alone, endpoint))
        };
        let (_alone, endpoint) = within(TIMEOUT, prepare).await.map_err(|failure| volume.error(failure))?;

        let id = self.ledger.add(&volume, consumer).await?;
        let mounted = self.call_in_turn(&endpoint, "VolumeDriver.Mount", &volume, &id).await;
        if matches!(mounted, Err(Failure::Refused(_) | Failure::Unavailable(_))) {
            self.ledger.remove(&id).await;
        }

        let reply = mounted.map_err(|failure| volume.error(failure))?;
        let path = text(&reply, "Mountpoint");
        if !path.starts_with('/') {
            return Err(volume.error(Failure::Refused("it returned no absolute mount point".into())));
        }

        self.ledger.confirm(&id, path).await;
        Ok(path.into())
    }

    /// Sends a `Mount` or `Unmount` once the plugin has answered the previous one. rclone deadlocks if they overlap.
    async fn call_in_turn(&self, endpoint: &Endpoint, method: &str, volume: &PluginVolume, id: &str) -> Outcome<Value> {
        let _turn = tokio::time::timeout(TURN_WAIT, self.turns.get(volume.driver.clone()).lock_owned()).await;
        endpoint.call(method, json!({ "Name": volume.name, "ID": id }), TIMEOUT).await
    }

    /// Makes current and future mounts fail, so that a hung plugin does not delay the node's shutdown.
    pub fn cancel_mounts(&self) {
        self.is_stopping.send_replace(true);
    }

    /// Keeps the mounts that the previous daemon made for `consumer`.
    pub fn adopt(&self, consumer: &str) {
        self.ledger.set_used(consumer, true);
    }

    /// Releases the mounts of `consumer`. They are unmounted in the background.
    pub fn release(&self, consumer: &str) {
        self.ledger.set_used(consumer, false);
    }

    /// Releases the mounts of `consumer`, and waits briefly until they are unmounted.
    pub async fn unmount(self: &Arc<Self>, consumer: &str) {
        let mut tasks = Vec::new();
        for volume in self.ledger.set_used(consumer, false) {
            tasks.push(tokio::spawn(self.clone().try_unmount(volume)));
        }
        let _ = tokio::time::timeout(RELEASE_WAIT, futures::future::join_all(tasks)).await;
    }

    pub(super) async fn try_unmount(self: Arc<Self>, volume: PluginVolume) {
        let _alone = self.locks.get(volume.clone()).lock_owned().await;
        let unmount = async { self.unmount_unused(&self.connect(&volume.driver).await?, &volume).await };
        let unmounted = unmount.await;

        // A plugin that stays away is reported once, by its probe.
        if let Err(failure) = unmounted
            && self.is_active(&volume.driver)
        {
            tracing::warn!(error = %volume.error(failure), "failed to unmount a volume; retrying");
        }
    }

    /// Sends the unmounts that are due. The caller must hold the volume's lock.
    pub(super) async fn unmount_unused(&self, endpoint: &Endpoint, volume: &PluginVolume) -> Outcome<()> {
        for id in self.ledger.unused_ids(volume) {
            let unmounted = self.call_in_turn(endpoint, "VolumeDriver.Unmount", volume, &id).await;
            let path = self.ledger.entries.lock().get(&id).and_then(|entry| entry.path.clone());
            if let Some(path) = path {
                self.dead_mounts.detach(path).await;
            }

            match unmounted {
                Ok(_) => {}
                Err(Failure::Refused(reason)) => {
                    // With a plugin that only counts calls, retries could take the volume from another container.
                    if !self.ledger.is_used(volume) && self.ledger.count_refusal(&id) < REFUSALS_MAX {
                        continue;
                    }
                    tracing::warn!(volume = volume.name, reason, "the driver refused to unmount a volume; giving up");
                }
                Err(failure) => return Err(failure),
            }
            self.ledger.remove(&id).await;
        }
        Ok(())
    }
}
