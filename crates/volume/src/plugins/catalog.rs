//! Which plugins respond, and which volumes they have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, join_all};
use serde_json::{Value, json};

use super::protocol::{Endpoint, Failure, field, text, unavailable, within};
use super::{Outcome, PluginVolume, Plugins, TIMEOUT, discovery};

/// The time limit of the calls that need no access to storage.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a command waits for information that it can do without.
const QUERY_WAIT: Duration = Duration::from_secs(2);

/// A plugin that responds.
#[derive(Debug, Default)]
pub struct Plugin {
    is_global: bool,
    /// The mount points in the last list, by volume name. A mount point may be empty.
    volumes: BTreeMap<String, String>,
    /// Exists during a `List` call, and completes with it or after [`QUERY_WAIT`].
    listing: Option<Shared<BoxFuture<'static, ()>>>,
}

/// Returns the mount point of each volume of a plugin that has a valid name.
pub async fn list(endpoint: &Endpoint) -> Outcome<BTreeMap<String, String>> {
    let reply = endpoint.call("VolumeDriver.List", json!({}), TIMEOUT).await?;
    let volumes = field(&reply, "Volumes").as_array().into_iter().flatten();
    let valid = volumes.filter(|it| model::check_object_name("volume", text(it, "Name")).is_ok());
    Ok(valid.map(|it| (text(it, "Name").to_owned(), text(it, "Mountpoint").to_owned())).collect())
}

async fn has_global_scope(endpoint: &Endpoint) -> Outcome<bool> {
    match endpoint.call("VolumeDriver.Capabilities", json!({}), PROBE_TIMEOUT).await {
        Ok(reply) => Ok(text(field(&reply, "Capabilities"), "Scope").eq_ignore_ascii_case("global")),
        // The method is optional.
        Err(Failure::Refused(_)) => Ok(false),
        Err(failure) => Err(failure),
    }
}

impl Plugins {
    /// Returns the names of the plugins that respond.
    pub fn names(&self) -> BTreeSet<String> {
        self.active.lock().keys().cloned().collect()
    }

    /// Returns whether a plugin responded when it was last probed.
    pub fn is_active(&self, driver: &str) -> bool {
        self.active.lock().contains_key(driver)
    }

    /// Returns whether a plugin says that all nodes see the same volumes.
    pub fn is_global(&self, driver: &str) -> bool {
        self.active.lock().get(driver).is_some_and(|plugin| plugin.is_global)
    }

    /// Finds a plugin, and activates it if necessary. Its files are read each time, because they may change.
    pub(super) async fn connect(&self, driver: &str) -> Outcome<Endpoint> {
        let directories = self.directories.clone();
        let name = driver.to_owned();
        let find = move || -> Outcome<Endpoint> {
            let file = discovery::scan(&directories).remove(&name).ok_or(Failure::Missing)?;
            discovery::endpoint(&file).map_err(|reason| unavailable(format!("{}: {reason}", file.display())))
        };
        let endpoint = tokio::task::spawn_blocking(find).await.map_err(unavailable)??;
        if self.is_active(driver) {
            return Ok(endpoint);
        }

        let manifest = endpoint.call("Plugin.Activate", json!({}), PROBE_TIMEOUT).await?;
        if !field(&manifest, "Implements").as_array().is_some_and(|all| all.contains(&json!("VolumeDriver"))) {
            return Err(Failure::Refused("the plugin does not implement VolumeDriver".into()));
        }

        let is_global = has_global_scope(&endpoint).await?;
        self.active.lock().entry(driver.to_owned()).or_default().is_global = is_global;
        tracing::info!(driver, "activated a volume plugin");
        Ok(endpoint)
    }

    /// Activates a plugin that has appeared, or deactivates one that no longer responds.
    pub(super) async fn probe(self: &Arc<Self>, driver: &str) {
        let was_active = self.is_active(driver);
        let probe = async { has_global_scope(&self.connect(driver).await?).await };
        match probe.await {
            Ok(_) if was_active => {}
            Ok(_) => self.refresh().await,
            Err(failure) if was_active => {
                self.active.lock().remove(driver);
                tracing::warn!("volume driver {driver} {failure}");
            }
            Err(failure) => tracing::debug!("volume driver {driver} {failure}"),
        }
    }

    /// Deactivates the plugins that no longer respond.
    pub async fn probe_active(self: &Arc<Self>) {
        for driver in self.names() {
            self.probe(&driver).await;
        }
    }

    /// Asks the plugins for their volumes, and waits briefly. A slow plugin keeps its last list until it responds.
    pub async fn refresh(self: &Arc<Self>) {
        let mut waits = Vec::new();
        for (driver, plugin) in self.active.lock().iter_mut() {
            let start = || {
                let task = tokio::spawn(self.clone().update_list(driver.clone()));
                tokio::time::timeout(QUERY_WAIT, task).map(drop).boxed().shared()
            };
            waits.push(plugin.listing.get_or_insert_with(start).clone());
        }
        join_all(waits).await;
    }

    async fn update_list(self: Arc<Self>, driver: String) {
        let listed = async { list(&self.connect(&driver).await?).await }.await;

        let mut active = self.active.lock();
        let Some(plugin) = active.get_mut(&driver) else { return };
        plugin.listing = None;
        match listed {
            Ok(volumes) => plugin.volumes = volumes,
            Err(failure) => tracing::warn!("cannot list volumes: driver {driver} {failure}"),
        }
    }

    pub(super) fn unlist(&self, volume: &PluginVolume) {
        if let Some(plugin) = self.active.lock().get_mut(&volume.driver) {
            plugin.volumes.remove(&volume.name);
        }
    }

    /// Returns a volume's mount point and the plugin's `Status` object, if the plugin responds promptly.
    pub async fn inspect(&self, volume: &PluginVolume) -> Option<(String, Value)> {
        let ask = async {
            let endpoint = self.connect(&volume.driver).await?;
            let mut found = volume.get(&endpoint).await?;
            let status = field(&found, "Status").clone();
            if text(&found, "Mountpoint").is_empty() {
                found = volume.call(&endpoint, "VolumeDriver.Path").await.unwrap_or_default();
            }
            Outcome::Ok((text(&found, "Mountpoint").to_owned(), status))
        };
        within(QUERY_WAIT, ask).await.ok()
    }

    /// Returns the volumes in the plugins' last lists, sorted by driver.
    pub(crate) fn listed(&self) -> Vec<PluginVolume> {
        let mut listed = Vec::new();
        for (driver, plugin) in self.active.lock().iter() {
            listed
                .extend(plugin.volumes.keys().map(|name| PluginVolume { driver: driver.clone(), name: name.clone() }));
        }
        listed
    }

    /// Returns where a volume was mounted, or else the mount point in its plugin's last list.
    pub(crate) fn last_path(&self, volume: &PluginVolume) -> Option<String> {
        let listed =
            self.active.lock().get(&volume.driver).and_then(|plugin| plugin.volumes.get(&volume.name).cloned());
        self.ledger.path(volume).or(listed)
    }
}
