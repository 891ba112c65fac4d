//! Combines the node's records with what the plugins know.

use std::collections::{BTreeMap, BTreeSet};

use model::{Timestamp, VolumeSpec};

use super::Volumes;
use crate::plugins::PluginVolume;
use crate::record::VolumeRecord;

impl Volumes {
    /// Returns the volumes that plugins have listed and that this node has no record of, such as those that another
    /// node has created. They are external, because their options are unknown.
    pub fn unrecorded(&self) -> BTreeMap<String, VolumeRecord> {
        let mut found = BTreeMap::new();
        for PluginVolume { driver, name } in self.plugins.listed() {
            found.entry(name.clone()).or_insert_with(|| VolumeRecord {
                name,
                spec: VolumeSpec { driver: Some(driver), external: true, ..VolumeSpec::default() },
                created_at: Timestamp(0),
                anonymous: false,
                owner: None,
            });
        }

        found.retain(|name, _| self.get(name).is_none());
        found
    }

    /// Returns the volume with this name, and asks the plugins if there is no record of it.
    pub async fn look_up(&self, name: &str) -> Option<VolumeRecord> {
        if self.get(name).is_none() {
            self.plugins.refresh().await;
        }
        self.get(name).or_else(|| self.unrecorded().remove(name))
    }

    /// Makes a mount that names no driver use a plugin's volume of that name, instead of a new, empty one.
    pub fn resolve_driver(&self, wanted: &mut VolumeRecord) {
        if wanted.spec.is_plain()
            && let Some(listed) = self.unrecorded().remove(&wanted.name)
        {
            wanted.spec = listed.spec;
        }
    }

    /// Returns the name of a volume's driver.
    pub fn driver_name(&self, name: &str) -> String {
        let plugin = self.records.lock().get(name).and_then(|record| record.spec.driver.clone());
        plugin.unwrap_or_else(|| model::LOCAL_DRIVER.into())
    }

    /// Returns the path that `inspect` shows. For a plugin's volume, it is the last known one, and may be empty.
    pub fn shown_path(&self, name: &str, driver: &str) -> String {
        if driver == model::LOCAL_DRIVER {
            return self.mountpoint(name).display().to_string();
        }

        let volume = PluginVolume { driver: driver.into(), name: name.into() };
        self.plugins.last_path(&volume).unwrap_or_default()
    }

    /// Returns a warning for each plugin that has volumes on this node and does not respond.
    pub fn plugin_warnings(&self) -> Vec<String> {
        let needed = BTreeSet::from_iter(self.list().into_iter().filter_map(|record| record.spec.driver));
        let missing = needed.into_iter().filter(|driver| !self.plugins.is_active(driver));
        missing.map(|it| format!("volume driver {it} does not respond; start it to use its volumes")).collect()
    }
}
