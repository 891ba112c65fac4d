//! Volume plugins that speak Docker's protocol.
//!
//! - `discovery`, `protocol`: find and call a plugin
//! - `catalog`: which plugins respond, and which volumes they have
//! - `dead_mounts`: finds and detaches the mounts of a plugin that has crashed
//! - `ledger`: gives each `Mount` its `Unmount`, also across crashes

mod catalog;
mod dead_mounts;
mod discovery;
mod ledger;
mod protocol;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use model::{NodeDescription, VolumeSpec};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sys::keyed_lock::KeyedLocks;
use tokio::sync::watch;

use crate::error::{Error, Result};
use protocol::{Endpoint, Failure, field, within};

pub use dead_mounts::is_dead_in_container;
pub use discovery::SOCKET_DIR;

/// Docker's limit for `Create` and `Mount`, which may have to attach a disk.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How often plugins are probed and unmounts are retried.
const INTERVAL: Duration = Duration::from_secs(5);

/// The node's volume plugins. During a call, only the lock of the affected volume is held.
#[derive(Debug)]
pub struct Plugins {
    directories: Vec<PathBuf>,
    /// The plugins that respond, by name.
    active: Mutex<BTreeMap<String, catalog::Plugin>>,
    ledger: ledger::Ledger,
    dead_mounts: dead_mounts::DeadMounts,
    locks: KeyedLocks<PluginVolume, tokio::sync::Mutex<()>>,
    /// Held during a `Mount` or `Unmount`, by driver.
    turns: KeyedLocks<String, tokio::sync::Mutex<()>>,
    is_stopping: watch::Sender<bool>,
}

/// Identifies a volume of a plugin.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PluginVolume {
    pub(crate) driver: String,
    pub(crate) name: String,
}

impl PluginVolume {
    /// Returns `None` for a volume of the local driver.
    pub fn of(name: &str, spec: &VolumeSpec) -> Option<Self> {
        Some(Self { driver: spec.driver.clone()?, name: name.to_owned() })
    }

    fn error(&self, failure: Failure) -> Error {
        match failure {
            Failure::Missing => Error::NoSuchVolumeDriver(self.driver.clone()),
            other => Error::Volume { name: self.name.clone(), reason: format!("driver {} {other}", self.driver) },
        }
    }

    async fn call(&self, endpoint: &Endpoint, method: &str) -> Outcome<Value> {
        endpoint.call(method, json!({ "Name": self.name }), TIMEOUT).await
    }

    /// Creates the volume, unless it exists or is external. Some plugins reject a repeated `Create`.
    async fn ensure(&self, endpoint: &Endpoint, spec: &VolumeSpec) -> Outcome<()> {
        match self.get(endpoint).await {
            Err(Failure::Refused(_)) if !spec.external => {}
            Err(Failure::Refused(reason)) => {
                let command = format!("orca volume create -d {} -o KEY=VALUE {}", self.driver, self.name);
                return Err(Failure::Refused(format!(
                    "{reason}; give this node the volume's options with `{command}`"
                )));
            }
            found => return found.map(drop),
        }

        let arguments = json!({ "Name": self.name, "Opts": spec.driver_opts });
        endpoint.call("VolumeDriver.Create", arguments, TIMEOUT).await.map(drop)
    }

    async fn get(&self, endpoint: &Endpoint) -> Outcome<Value> {
        let reply = self.call(endpoint, "VolumeDriver.Get").await?;
        match field(&reply, "Volume") {
            Value::Null => Err(Failure::Refused("no such volume".into())),
            volume => Ok(volume.clone()),
        }
    }
}

type Outcome<T> = std::result::Result<T, Failure>;

/// Background work, of which each instance runs at most once at a time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Probe(String),
    Unmount(PluginVolume),
}

impl Plugins {
    /// Reads the mounts that the previous daemon recorded below `volumes`. Contacts no plugin.
    pub fn new(volumes: &Path) -> Self {
        Self {
            directories: discovery::directories(),
            active: Mutex::default(),
            ledger: ledger::Ledger::open(volumes.join(".plugin-mounts")),
            dead_mounts: dead_mounts::DeadMounts::default(),
            locks: KeyedLocks::default(),
            turns: KeyedLocks::default(),
            is_stopping: watch::Sender::new(false),
        }
    }

    /// Keeps the drivers in `description` up to date, and unmounts what no container uses. Start it after the running
    /// containers have been [adopted](Self::adopt).
    pub async fn run(self: Arc<Self>, description: watch::Sender<NodeDescription>) {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut busy: BTreeSet<Job> = BTreeSet::new();
        let mut jobs = FuturesUnordered::new();

        loop {
            let finished: Option<Job> = tokio::select! {
                _ = ticks.tick() => None,
                job = jobs.next(), if !busy.is_empty() => job,
            };
            if let Some(job) = finished {
                busy.remove(&job);
            } else {
                for job in self.due_jobs().await {
                    if busy.insert(job.clone()) {
                        jobs.push(self.clone().perform(job));
                    }
                }
            }

            let names = self.names();
            let missing = &self.ledger.used_drivers() - &names;
            description.send_if_modified(|it| {
                let has_changed = it.volume_plugins != names || it.missing_volume_plugins != missing;
                it.volume_plugins = names;
                it.missing_volume_plugins = missing;
                has_changed
            });
        }
    }

    async fn due_jobs(&self) -> Vec<Job> {
        let directories = self.directories.clone();
        let found = tokio::task::spawn_blocking(move || discovery::scan(&directories)).await.unwrap_or_default();

        let probes = found.into_keys().chain(self.names()).map(Job::Probe);
        probes.chain(self.ledger.with_unused_mounts().into_iter().map(Job::Unmount)).collect()
    }

    async fn perform(self: Arc<Self>, job: Job) -> Job {
        match &job {
            Job::Probe(driver) => self.probe(driver).await,
            Job::Unmount(volume) => self.try_unmount(volume.clone()).await,
        }
        job
    }

    /// Checks that the plugin of a volume exists.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchVolumeDriver`] or [`Error::Volume`].
    pub async fn check(&self, volume: &PluginVolume) -> Result<()> {
        self.connect(&volume.driver).await.map(drop).map_err(|failure| volume.error(failure))
    }

    /// Creates a volume in its plugin, unless the plugin has it already.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchVolumeDriver`] or [`Error::Volume`].
    pub async fn create(&self, volume: &PluginVolume, spec: &VolumeSpec) -> Result<()> {
        let create = async {
            let _alone = self.locks.get(volume.clone()).lock_owned().await;
            volume.ensure(&self.connect(&volume.driver).await?, spec).await
        };
        within(TIMEOUT, create).await.map_err(|failure| volume.error(failure))
    }

    /// Removes a volume from its plugin. Succeeds if the plugin no longer has it.
    ///
    /// # Errors
    /// Returns [`Error::Volume`], also for a missing plugin, because clients take "not found" for success.
    pub async fn remove(&self, volume: &PluginVolume) -> Result<()> {
        within(TIMEOUT, self.try_remove(volume)).await.map_err(|failure| Error::Volume {
            name: volume.name.clone(),
            reason: format!("driver {} {failure}", volume.driver),
        })?;

        self.unlist(volume);
        Ok(())
    }

    async fn try_remove(&self, volume: &PluginVolume) -> Outcome<()> {
        let _alone = self.locks.get(volume.clone()).lock_owned().await;
        if self.ledger.is_used(volume) {
            return Err(Failure::Refused("a container has mounted the volume".into()));
        }

        let endpoint = self.connect(&volume.driver).await?;
        self.unmount_unused(&endpoint, volume).await?;
        let removed = volume.call(&endpoint, "VolumeDriver.Remove").await;

        // Errors have no codes, so only the list shows whether another node or an earlier attempt has removed it.
        if matches!(removed, Err(Failure::Refused(_)))
            && catalog::list(&endpoint).await.is_ok_and(|volumes| !volumes.contains_key(&volume.name))
        {
            return Ok(());
        }
        removed.map(drop)
    }
}
