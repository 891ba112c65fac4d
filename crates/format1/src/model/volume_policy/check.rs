//! Which volumes of a service can have backups and standby copies.

use crate::model::{MountSource, ServiceSpec, VolumeSpec};

impl ServiceSpec {
    pub(super) fn volume_mounts(&self) -> impl Iterator<Item = (&str, &VolumeSpec)> {
        self.mounts().filter_map(|mount| match &mount.source {
            MountSource::Volume { name: Some(name), spec, .. } => Some((name.as_str(), spec)),
            _ => None,
        })
    }
}
