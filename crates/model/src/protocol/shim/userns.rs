//! A container's user namespace, and the idmapped mounts that adapt file ownership to it.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A range of mapped ids, as in one line of `/proc/PID/uid_map` (user_namespaces(7)).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdRange {
    /// The first id in the container.
    pub container: u32,
    /// The first id on the host.
    pub host: u32,
    /// The number of ids in the range.
    pub count: u32,
}

impl IdRange {
    fn host(self, id: u32) -> Option<u32> {
        let offset = id.checked_sub(self.container).filter(|offset| *offset < self.count)?;
        self.host.checked_add(offset)
    }
}

/// The mapping from container uids and gids to host uids and gids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdMap {
    pub uids: Vec<IdRange>,
    pub gids: Vec<IdRange>,
}

impl IdMap {
    /// Maps a container uid to the host uid. Returns `None` if it is unmapped.
    #[must_use]
    pub fn uid(&self, id: u32) -> Option<u32> {
        self.uids.iter().find_map(|range| range.host(id))
    }

    /// Maps a container gid to the host gid. Returns `None` if it is unmapped.
    #[must_use]
    pub fn gid(&self, id: u32) -> Option<u32> {
        self.gids.iter().find_map(|range| range.host(id))
    }

    /// Returns the host uid and gid of the container's root user.
    #[must_use]
    pub fn root(&self) -> Option<(u32, u32)> {
        Some((self.uid(0)?, self.gid(0)?))
    }
}

/// The user namespace of a remapped container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsernsConfig {
    /// The path at which the user namespace is bind-mounted. It must equal the path in the OCI configuration.
    pub namespace: PathBuf,
    pub map: IdMap,
    /// Whether the layers have host ids. Otherwise they have the container's ids, and need idmapped mounts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub layers_have_host_ids: bool,
    /// A world-accessible staging directory. The shim mounts the paths that the container needs here, in the shim's own
    /// mount namespace, because the container's init process is unprivileged on the host.
    pub stage: PathBuf,
    /// The paths to stage in addition to the root filesystem.
    pub binds: Vec<StagedBind>,
}

/// A host path that the shim bind-mounts into the staging directory. The OCI configuration refers to the staged path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedBind {
    /// The path on the host.
    pub source: PathBuf,
    /// The staged path, under [`UsernsConfig::stage`].
    pub target: PathBuf,
    /// Whether the files are stored with the container's ids, like layers, and so need an idmapped mount.
    pub idmapped: bool,
    /// Whether the source is a volume. Its directory may be chowned to the container's root if the filesystem does not
    /// support idmapped mounts.
    #[serde(default)]
    pub volume: bool,
    /// Whether the source is a namespace file.
    pub namespace: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_map_through_multiple_ranges() {
        let range = |container, host, count| IdRange { container, host, count };
        let map = IdMap { uids: vec![range(0, 100_000, 10), range(10, 300_000, 5)], gids: vec![range(0, 200_000, 1)] };
        assert_eq!(
            (map.uid(0), map.uid(9), map.uid(10), map.uid(14)),
            (Some(100_000), Some(100_009), Some(300_000), Some(300_004))
        );
        assert_eq!((map.uid(15), map.gid(1), map.root()), (None, None, Some((100_000, 200_000))));
        let absurd = IdMap { uids: vec![range(u32::MAX, u32::MAX, 2)], gids: Vec::new() };
        assert_eq!((absurd.uid(u32::MAX), absurd.root()), (Some(u32::MAX), None));
    }
}
