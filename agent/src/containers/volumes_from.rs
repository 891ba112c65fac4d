//! Resolves `--volumes-from`: the mounts that a container inherits from other containers. The result is stored in the
//! container's record.

use model::{ContainerId, Mount, MountSource, Setting, VolumeSpec};

use super::state::State;
use crate::record::{BUILD_LABEL, ContainerRecord, VolumeUse};
use crate::{Error, Result};

/// Returns the mounts of `record`, with each [`MountSource::VolumesOf`] replaced by the mounts of the named container.
/// If targets conflict, the container's own mount wins, and then that of the last container.
///
/// Also returns the inherited anonymous volumes. As in Docker, these are removed with the last container that uses
/// them. A service's anonymous volumes are excluded, because they pass to the next container in the slot.
///
/// # Errors
/// Returns [`Error::NoSuchContainer`], or [`Error::Spec`] if two declared mounts have the same cleaned target.
pub fn mounts(state: &State, record: &ContainerRecord) -> Result<(Vec<Mount>, Vec<VolumeUse>)> {
    let is_inherited = |mount: &&Mount| matches!(mount.source, MountSource::VolumesOf { .. });
    let mut mounts: Vec<Mount> = record.spec.mounts.iter().filter(|mount| !is_inherited(mount)).cloned().collect();
    for mount in &mut mounts {
        mount.target = model::clean_container_path(&mount.target);
    }

    // In a `RUN` instruction, the last mount on a target wins.
    if !record.labels.contains_key(BUILD_LABEL) {
        check_duplicates(&mounts)?;
    }

    let mut anonymous = Vec::new();
    for mount in record.spec.mounts.iter().filter(is_inherited).rev() {
        let MountSource::VolumesOf { container } = &mount.source else { continue };
        let from = &state.get(find(state, record, container)?)?.record;
        let both_standalone = record.task.is_none() && from.task.is_none();
        let shares_scratch = from.group_main() == record.group_main() || record.network.is_shared();
        for mut inherited in inheritable_mounts(from) {
            let is_private = !shares_scratch && matches!(inherited.source, MountSource::Scratch { .. });
            if is_private || mounts.iter().any(|own| own.target == inherited.target) {
                continue;
            }
            let anonymous_volume =
                from.volumes.iter().find(|volume| volume.anonymous && volume.target == inherited.target);
            anonymous.extend(anonymous_volume.filter(|_| both_standalone).cloned());
            inherited.read_only |= mount.read_only;
            mounts.push(inherited);
        }
    }
    Ok((mounts, anonymous))
}

fn check_duplicates(mounts: &[Mount]) -> Result<()> {
    let mut targets = std::collections::BTreeSet::new();
    // Docker lets a tmpfs cover a mount of another type in some cases, so leave those to the runtime.
    let mut mounts = mounts.iter().filter(|mount| !matches!(mount.source, MountSource::Tmpfs { .. }));
    match mounts.find(|mount| !targets.insert(&mount.target)) {
        None => Ok(()),
        Some(mount) => {
            let reason = "duplicate mount point: remove one of the mounts".into();
            Err(Error::Spec { key: Setting::MountTarget, value: mount.target.clone(), reason })
        }
    }
}

/// Returns the `--volumes-from` entries in `mounts`, in Docker's format `CONTAINER[:ro]`.
pub fn sources(mounts: &[Mount]) -> Vec<String> {
    let source = |mount: &Mount| match &mount.source {
        MountSource::VolumesOf { container } => {
            Some(format!("{container}{}", if mount.read_only { ":ro" } else { "" }))
        }
        _ => None,
    };
    mounts.iter().filter_map(source).collect()
}

/// Returns the `--volumes-from` entries of `record`, with each service replaced by the ID of its container. Leaves out
/// a service that has none.
pub fn resolved_sources(state: &State, record: &ContainerRecord) -> Vec<String> {
    let resolve = |source: &String| {
        let (name, mode) = source.strip_suffix(":ro").map_or((source.as_str(), ""), |name| (name, ":ro"));
        if !name.starts_with("service:") {
            return Some(source.clone());
        }
        find(state, record, name).ok().map(|id| format!("{id}{mode}"))
    };
    record.volumes_from.iter().filter_map(resolve).collect()
}

fn find(state: &State, record: &ContainerRecord, container: &str) -> Result<ContainerId> {
    if let Some(peer) = state.group_peer(record, container) {
        return Ok(peer.record.id);
    }

    let Some(service) = container.strip_prefix("service:") else { return state.resolve(container) };
    // A deployer may name only the containers of the same task.
    if record.group.is_some() && record.is_balanced() {
        return Err(Error::NoSuchContainer(format!("{service} in the task of {}", record.name)));
    }

    let found =
        state.service_containers(record, service).map(|entry| &entry.record).filter(|other| other.id != record.id);
    let newest =
        found.max_by_key(|other| (std::cmp::Reverse(other.task.map_or(u32::MAX, |task| task.slot)), other.created_at));
    newest.map(|other| other.id).ok_or_else(|| Error::NoSuchContainer(format!("container of service {service}")))
}

/// Returns the mounts that other containers can inherit: volumes, bind mounts and image mounts. As in Docker,
/// an inherited volume is never populated.
fn inheritable_mounts(record: &ContainerRecord) -> Vec<Mount> {
    let named = |name: &str, subpath: Option<String>| MountSource::Volume {
        name: Some(name.to_owned()),
        no_copy: true,
        subpath,
        spec: VolumeSpec::default(),
    };

    let mut found = Vec::new();
    for mount in &record.spec.mounts {
        let source = match &mount.source {
            MountSource::Volume { subpath, .. } => {
                let Some(volume) = record.volumes.iter().find(|volume| volume.target == mount.target) else { continue };
                named(&volume.name, subpath.clone())
            }
            MountSource::Bind { .. } | MountSource::Image { .. } | MountSource::Scratch { .. } => mount.source.clone(),
            MountSource::Tmpfs { .. } | MountSource::VolumesOf { .. } => continue,
        };
        found.push(Mount { source, ..mount.clone() });
    }

    let of_image = record.volumes.iter().filter(|volume| !found.iter().any(|mount| mount.target == volume.target));
    let of_image: Vec<Mount> = of_image
        .map(|volume| Mount { target: volume.target.clone(), read_only: false, source: named(&volume.name, None) })
        .collect();
    found.extend(of_image);
    found
}

/// Returns warnings about mount options that have no effect on this node.
pub fn warnings(mounts: &[Mount], has_selinux: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    for mount in mounts {
        if let MountSource::Bind { path, relabel: Some(relabel), .. } = &mount.source
            && !has_selinux
        {
            let option = relabel.as_str();
            warnings.push(format!("SELinux is not active on this node: the option {option} of {path} has no effect"));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::super::{create, entry::Entry};
    use super::*;
    use crate::db::tests::record;
    use crate::task::{DesiredState, StateMachine};

    #[test]
    fn anonymous_volume_is_inherited_unless_service_owns_it() {
        let tmpfs = |target: &str| Mount {
            target: target.into(),
            read_only: false,
            source: MountSource::Tmpfs { size: None, mode: None, options: Vec::new(), long_syntax: false },
        };

        let of_service = record();
        for (from, anonymous) in [(ContainerRecord { task: None, ..of_service.clone() }, 1), (of_service, 0)] {
            let mut heir = ContainerRecord { id: ContainerId::from_random([1; 32]), task: None, ..from.clone() };
            let source = MountSource::VolumesOf { container: from.id.to_string() };
            heir.spec.mounts = vec![tmpfs("/own/"), Mount { target: String::new(), read_only: false, source }];
            let machine = StateMachine::new(create::policy(&from, None).unwrap(), DesiredState::Created);
            let mut state = State::default();
            state.entries.insert(from.id, Entry::new(from, machine));

            let (mounts, inherited) = super::mounts(&state, &heir).unwrap();
            assert_eq!(mounts.iter().map(|mount| &*mount.target).collect::<Vec<_>>(), ["/own", "/data"]);
            assert_eq!(inherited.len(), anonymous);

            heir.spec.mounts[0] = tmpfs("/data/");
            assert_eq!(super::mounts(&state, &heir).unwrap(), (vec![tmpfs("/data")], Vec::new()));
        }
    }
}
