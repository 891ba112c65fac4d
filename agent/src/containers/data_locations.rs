//! Remembers where each service slot keeps its data, so that a restored definition does not return to older data.
//! The records are files, because they must outlast containers, the node's membership and its database.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use model::{ContainerId, Timestamp};
use oci::Digest;
use serde::{Deserialize, Serialize};
use sys::fs::{Durability, write_atomic};

use super::ContainerManagerInner;
use crate::offload::blocking;
use crate::record::{ContainerRecord, TaskRef};
use crate::{Error, Result, clock};

/// The maximum number of slots that are remembered.
const SLOTS_MAX: usize = 10_000;

/// Where one definition of a service keeps the data of a slot.
#[derive(Debug, Default, Serialize, Deserialize)]
struct SlotData {
    service: String,
    /// See [`model::Service::revised_at`].
    revised_at: Timestamp,
    /// Volume names and host paths, and the paths below them that the container is configured with.
    locations: BTreeSet<String>,
}

impl SlotData {
    /// Reads a record. A damaged one counts as empty, because it must not keep a service down.
    fn read(file: &Path) -> Self {
        std::fs::read(file).ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }

    fn write(&self, file: &Path) -> std::io::Result<()> {
        write_atomic(file, &serde_json::to_vec(self)?, 0o600, Durability::Synced)?;

        let all = Vec::from_iter(std::fs::read_dir(file.with_file_name(""))?.flatten());
        if all.len() > SLOTS_MAX
            && let Some(oldest) = all.iter().min_by_key(|entry| entry.metadata().and_then(|it| it.modified()).ok())
        {
            std::fs::remove_file(oldest.path())?;
        }
        Ok(())
    }

    /// Returns the locations that `next` lacks, if it is an earlier definition. A record from the future was written
    /// with a wrong clock, and no update could get past it.
    fn abandoned_by<'a>(&'a self, next: &'a Self, now: Timestamp) -> Vec<&'a str> {
        let is_later = next.revised_at < self.revised_at && self.revised_at <= now;
        self.locations.difference(&next.locations).filter(|_| is_later).map(String::as_str).collect()
    }
}

impl ContainerManagerInner {
    /// Checks that a task's container has all the data of any later definition that ran in its slot.
    pub(super) async fn check_data_locations(&self, record: &ContainerRecord) -> Result<()> {
        let Some((file, own)) = self.slot_data(record).await? else { return Ok(()) };
        let last = blocking("reading a slot's record", move || Ok(SlotData::read(&file))).await?;

        let locations = last.abandoned_by(&own, clock::wall()).join(" and ");
        if locations.is_empty() {
            return Ok(());
        }

        let force = match record.service().filter(|_| !record.is_balanced()) {
            Some(key) => format!("orca up -d --force-recreate {key}"),
            None => format!("orca service update --force {}", own.service),
        };
        Err(Error::LaterData { service: own.service, locations, force })
    }

    /// Records where a starting container keeps its data. A full disk does not keep it from starting.
    pub(super) async fn record_data_locations(&self, id: ContainerId) {
        let Some(record) = self.record(id) else { return };
        let Ok(Some((file, own))) = self.slot_data(&record).await else { return };

        let save = move || {
            if SlotData::read(&file).locations == own.locations {
                return Ok(());
            }
            own.write(&file).map_err(Error::io("write", &file))
        };
        if let Err(error) = blocking("writing a slot's record", save).await {
            tracing::warn!(container = %record.name, %error, "failed to record where the container keeps its data");
        }
    }

    /// Returns the file of a task's slot, and what its container would record there.
    async fn slot_data(&self, record: &ContainerRecord) -> Result<Option<(PathBuf, SlotData)>> {
        let Some(task) = record.task else { return Ok(None) };
        let assigned = self.executor.contents().borrow().clone();
        let Some(service) = assigned.endpoints.get(&task.service) else { return Ok(None) };

        let mounts = data_mounts(record, task);
        let mut settings = Vec::from_iter(record.spec.env.values().chain(&record.args).cloned());
        if !mounts.is_empty() {
            let image = self.executor.image(&record.image_id).await?;
            let inherited = image.config.config.env.iter().filter_map(|entry| entry.split_once('='));
            settings.extend(inherited.filter(|(name, _)| !record.spec.env.contains_key(*name)).map(|it| it.1.into()));
        }

        let member = record.member_name().map(|name| format!("/{name}")).unwrap_or_default();
        let name = Digest::sha256(format!("{}.{}{member}", service.name, task.slot).as_bytes()).hex();
        let locations = locations(&mounts, &settings);
        let data = SlotData { service: service.name.clone(), revised_at: service.revised_at, locations };
        Ok(Some((self.executor.paths().slots().join(name), data)))
    }
}

/// Returns the target and the source of each writable mount whose data outlasts the task.
fn data_mounts(record: &ContainerRecord, task: TaskRef) -> Vec<(&str, String)> {
    let mut found = Vec::new();
    for mount in &record.spec.mounts {
        let Some(source) = mount.writable_volume().or(mount.writable_path()) else { continue };
        let source = match &mount.source {
            model::MountSource::Volume { subpath: Some(subpath), .. } => format!("{source}/{subpath}"),
            _ => source.to_owned(),
        };
        found.push((mount.target.as_str(), source));
    }

    let anonymous = record.volumes.iter().filter(|volume| volume.anonymous && task.volumes_since.is_some());
    found.extend(anonymous.map(|volume| (volume.target.as_str(), volume.name.clone())));
    found.retain(|(_, source)| !source.contains(&task.task.short()));
    found
}

/// Returns the sources of `mounts`, and each path below them that one of `settings` names. A database moves to another
/// directory of its volume in a major upgrade, as with `PGDATA`.
fn locations(mounts: &[(&str, String)], settings: &[String]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (target, source) in mounts {
        found.insert(source.clone());

        let paths = settings.iter().filter(|it| !it.contains([' ', ':'])).filter_map(|it| it.rsplit('=').next());
        let below = paths.filter_map(|path| Path::new(path).strip_prefix(target).ok()?.to_str());
        found.extend(below.filter(|rest| !rest.is_empty()).map(|rest| format!("{source}/{rest}")));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defined(at: i64, volume: &str, setting: &str) -> SlotData {
        let locations = locations(&[("/data", volume.into())], &[setting.into()]);
        SlotData { service: "db".into(), revised_at: Timestamp(at), locations }
    }

    #[test]
    fn only_an_earlier_definition_with_other_data_is_refused() {
        let last = defined(5, "new", "/data/18");
        for (next, now, expected) in [
            (defined(4, "old", "/data/18"), 9, "new new/18"),
            (defined(4, "new", "/data/17"), 9, "new/18"),
            (defined(4, "new", "--dir=/data/18/"), 9, ""),
            (defined(5, "old", ""), 9, ""),
            (defined(6, "old", ""), 9, ""),
            (defined(4, "old", ""), 4, ""),
        ] {
            assert_eq!(last.abandoned_by(&next, Timestamp(now)).join(" "), expected, "{next:?}");
        }
    }
}
