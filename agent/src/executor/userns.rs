//! Sets up user namespaces for containers (`--userns-remap`).

use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::shim::{IdMap, SPEC_FILE, ShimSpec};
use model::{ContainerId, MountSource, Setting};
use net::plan::NodeKey;

use super::Executor;
use crate::bundle::userns::{IdFiles, Ownership, id_map, remap, reservation, staged_root};
use crate::bundle::{KeepId, NamespaceOwners};
use crate::network::OwningUserns;
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// The user namespace remapping configuration (`--userns-remap`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsernsConfig {
    /// The user whose subordinate IDs are used: `default`, `USER[:GROUP]` or `UID[:GID]`.
    pub remap: String,
    /// Whether bind mounts are idmapped, so that files show the same owner IDs in the container as on the host.
    pub idmapped_binds: bool,
    /// The directory that contains `passwd`, `group`, `subuid` and `subgid`, normally `/etc`.
    pub databases: PathBuf,
}

impl UsernsConfig {
    /// Checks that the user has subordinate IDs, and changes nothing. Those of `default` are reserved at the start.
    ///
    /// # Errors
    /// Fails if the user is unknown or has no subordinate IDs.
    pub fn validate(&self) -> Result<()> {
        if self.remap == "default" { Ok(()) } else { self.read_id_map().map(drop) }
    }

    fn read_id_map(&self) -> Result<IdMap> {
        let read = |name: &str| read_database(&self.databases.join(name));
        let passwd = read("passwd")?;
        let group = read("group")?;
        let subuid = read("subuid")?;
        let subgid = read("subgid")?;
        remap(&self.remap, IdFiles { passwd: &passwd, group: &group, subuid: &subuid, subgid: &subgid })
    }
}

/// The first kernel version in which overlayfs supports idmapped layers.
const IDMAPPED_LAYERS: (u32, u32) = (5, 19);

/// Returns the staging directory for containers with a user namespace.
///
/// Each shim bind-mounts the paths that the container's init process needs into this directory, in the shim's own mount
/// namespace. Unlike the node's other directories, this directory and its ancestors are accessible to all users.
pub fn staging_dir(key: &NodeKey) -> PathBuf {
    PathBuf::from(format!("/run/orca-{key}"))
}

/// Returns the ID mappings for `--userns-remap`, after checking that this node supports idmapped mounts.
///
/// # Errors
/// Fails if the subordinate IDs are not configured, or if the kernel or filesystem lacks support.
pub fn load_id_map(users: &UsernsConfig, data: &Path, kernel: (u32, u32)) -> Result<IdMap> {
    let wanted = users.remap.as_str();
    let invalid = |reason: String| Error::Spec { key: Setting::UsernsRemap, value: wanted.into(), reason };
    if wanted == "default" {
        reserve(&users.databases.join("subuid"))?;
        reserve(&users.databases.join("subgid"))?;
    }

    let map = users.read_id_map()?;

    if kernel < IDMAPPED_LAYERS {
        let (major, minor) = kernel;
        return Err(invalid(format!(
            "image layers need idmapped mounts, which overlayfs supports since Linux 5.19, but this kernel is {major}.{minor}"
        )));
    }

    let probe = net::netlink::userns::try_idmapped(data, &map);
    probe.map_err(|error| {
        let data = data.display();
        invalid(format!(
            "cannot create an idmapped mount of {data}: {error}; the kernel must allow user namespaces (user.max_user_namespaces), and the file system must support idmapped mounts (ext4, xfs, btrfs and f2fs do)"
        ))
    })?;
    Ok(map)
}

/// Reads a file such as `/etc/subuid`, treating a missing file as empty.
fn read_database(path: &Path) -> Result<String> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::io("read", path)(error)),
        text => Ok(text.unwrap_or_default()),
    }
}

/// Reserves subordinate IDs for the default remap user, as useradd(8) would. No account is created, because that user
/// never logs in.
fn reserve(path: &Path) -> Result<()> {
    if let Some(line) = reservation(&read_database(path)?) {
        // A single short append is atomic, even if other processes append at the same time.
        let mut file = fs::OpenOptions::new().append(true).create(true).open(path).map_err(Error::io("open", path))?;
        file.write_all(line.as_bytes()).map_err(Error::io("write", path))?;
        tracing::info!(path = %path.display(), line = line.trim(), "reserved subordinate IDs for containers");
    }
    Ok(())
}

/// Returns the inode number that identifies the user namespace at `path`, which is in `/proc` or the run directory.
fn namespace_inode(path: &Path) -> Result<u64> {
    fs::metadata(path).map(|found| found.ino()).map_err(Error::io("inspect", path))
}

/// Returns the user namespace of the latest run in `bundle`.
fn users_of(bundle: &Path) -> Option<model::shim::UsernsConfig> {
    serde_json::from_slice::<ShimSpec>(&fs::read(bundle.join(SPEC_FILE)).ok()?).ok()?.users
}

impl Executor {
    /// Returns the user namespace that must own a container's network namespace, or `None` for the host's user
    /// namespace. A container that joins another container's namespaces must also join that container's user namespace.
    pub(super) fn network_owner(
        &self,
        record: &ContainerRecord,
        peers: NamespaceOwners,
    ) -> Result<Option<OwningUserns>> {
        let Some(map) = id_map(&record.spec, &self.host) else { return Ok(None) };
        if KeepId::of(&record.spec, &self.host).is_some() {
            self.check_same_ids(record, peers, &map)?;
        }

        let of_process = |pid: u32| PathBuf::from(format!("/proc/{pid}/ns/user"));
        let mut owners: Vec<PathBuf> =
            [peers.pid, peers.ipc].into_iter().flatten().map(|peer| of_process(peer.process)).collect();
        if let Some(netns_owner) = self.networks.netns_owner(record.id).filter(|_| record.joins_network()) {
            let users = self.paths.userns(&netns_owner.netns);
            owners.push(if users.exists() { users } else { of_process(std::process::id()) });
        }

        let Some(first) = owners.first() else { return Ok(Some(OwningUserns::New(map))) };
        let number = namespace_inode(first)?;
        let invalid =
            |reason: &str| Error::Spec { key: Setting::Userns, value: "private".into(), reason: reason.into() };
        if number == namespace_inode(&of_process(std::process::id()))? {
            return Err(invalid(
                "the container whose namespace is shared uses the host's user namespace: run this container with --userns host too",
            ));
        }

        for owner in &owners {
            if namespace_inode(owner)? != number {
                return Err(invalid("the containers whose namespaces are shared are in different user namespaces"));
            }
        }
        Ok(Some(OwningUserns::Existing(first.clone())))
    }

    /// Checks that the containers whose namespaces `record` joins also have the mapping `map`.
    fn check_same_ids(&self, record: &ContainerRecord, peers: NamespaceOwners, map: &IdMap) -> Result<()> {
        // The mappings within a group were compared when it was created.
        let has_owner = record.network.is_shared() && !record.uses_group_network();
        let network = self.networks.netns_owner(record.id).filter(|_| has_owner);
        let others = [peers.pid, peers.ipc].into_iter().flatten().map(|peer| self.paths.bundle(peer.container));
        let mut bundles = others.chain(network.map(|owner| owner.files));
        if bundles.all(|bundle| users_of(&bundle).is_some_and(|users| users.map == *map)) {
            return Ok(());
        }

        let reason = "the container whose namespace is shared has other IDs: give both the same mode".into();
        Err(Error::Spec { key: Setting::Userns, value: record.spec.userns.to_string(), reason })
    }

    /// Returns whether the files at the mount source `source` are owned by host IDs or container IDs.
    ///
    /// Files in volumes have container IDs, like files in layers, unless the volume points to a host path. Files in
    /// bind mounts have container IDs only if idmapped binds are enabled.
    pub(super) fn source_ownership(&self, record: &ContainerRecord, source: &Path) -> Ownership {
        if KeepId::of(&record.spec, &self.host).is_some() {
            return Ownership::Host;
        }

        let is_bind = |mount: &model::Mount| match &mount.source {
            MountSource::Bind { path, .. } => Path::new(path) == source,
            _ => false,
        };
        if self.host.idmapped_binds && record.spec.mounts.iter().any(is_bind) {
            return Ownership::Bind;
        }

        let held = self.volumes.mounts();
        let part = |index: usize| held.subpath_point(record.id, index) == source;
        let part =
            record.spec.mounts.iter().enumerate().find(|(index, _)| part(*index)).map(|(_, mount)| &mount.target);
        let of_volume = record.volumes.iter().any(|volume| {
            let is_in_volume =
                source.starts_with(self.volumes.mountpoint(&volume.name)) || part == Some(&volume.target);
            is_in_volume && !self.volumes.is_host_path(&volume.name)
        });
        if of_volume { Ownership::Volume } else { Ownership::Host }
    }

    /// Returns the path at which the shim of a running container has mounted its root filesystem.
    pub fn mounted_root(&self, id: ContainerId) -> PathBuf {
        let staged = users_of(&self.paths.bundle(id)).map(|users| staged_root(&users.stage));
        staged.unwrap_or_else(|| self.paths.rootfs(id))
    }
}
