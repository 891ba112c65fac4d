//! The groups and the mounts that a container gets from its pod sandbox.

use image::MergedRoot;
use model::{ContainerSpec, IpcMode};

use crate::bundle::MountPoint;
use crate::paths::Paths;
use crate::record::{GroupPolicy, PodMember};
use crate::{Result, mounts};

const SHM: &str = "/dev/shm";

/// Returns the supplementary groups that a process has without asking for them. `user` is `USER[:GROUP]`, and `gid`
/// its primary group.
pub(super) fn implicit_groups(pod: &PodMember, root: &MergedRoot, user: &str, gid: u32) -> Result<Vec<u32>> {
    let mut groups = vec![gid];
    if pod.group_policy == GroupPolicy::Strict {
        return Ok(groups);
    }

    let name = user.split(':').next().unwrap_or_default();
    if let Ok(listed) = mounts::user_database(root)?.resolve(name) {
        groups.extend(listed.additional_gids.into_iter().filter(|group| *group != listed.gid));
    }
    Ok(groups)
}

/// Returns the mount of the pod's `/dev/shm`, unless the container has the host's or mounts another.
pub(super) fn shm_mount(paths: &Paths, pod: &PodMember, spec: &ContainerSpec) -> Option<MountPoint> {
    let is_replaced = spec.ipc == IpcMode::Host || spec.mounts.iter().any(|mount| mount.target == SHM);
    let options = ["rbind", "nosuid", "noexec", "nodev"].map(String::from).to_vec();
    (!is_replaced).then(|| MountPoint { target: SHM.into(), kind: "bind", source: paths.pod_shm(pod.sandbox), options })
}
