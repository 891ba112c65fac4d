//! Lists the volumes that the containers of Compose projects use, so that their backups follow them.

use std::collections::BTreeSet;

use model::{ProjectMount, compose_label};

use super::ContainerManager;
use crate::record::ContainerRecord;

impl ContainerManager {
    /// Returns the named volumes that the replicas of Compose projects write to, sorted.
    pub fn project_mounts(&self) -> Vec<ProjectMount> {
        let state = self.shared.state.lock();
        let mounts: BTreeSet<_> = state.entries.values().flat_map(|entry| mounts_of(&entry.record)).collect();
        mounts.into_iter().collect()
    }
}

fn mounts_of(record: &ContainerRecord) -> impl Iterator<Item = ProjectMount> {
    let spec = &record.spec;
    let is_anonymous = |name: &str| record.volumes.iter().any(|it| it.anonymous && it.name == name);

    spec.mounts.iter().filter_map(move |mount| {
        // Only these labels have the number of a task's replica. They include the image's, so they give no names.
        compose_label::replica_number(&record.labels)?;
        Some(ProjectMount {
            volume: mount.writable_volume().filter(|name| !is_anonymous(name))?.to_owned(),
            project: spec.labels.get(compose_label::PROJECT)?.clone(),
            service: spec.labels.get(compose_label::SERVICE)?.clone(),
            is_exempt: spec.is_exempt_from_backups(&mount.target),
        })
    })
}
