//! Passes on the anonymous volumes of the standalone replicas that `up` replaces. Docker Compose has created
//! these replicas, or a tool has left them behind.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use model::confinement::CONFINED_LABEL;
use model::{ContainerId, Mount, MountSource, compose_label};
use volume::is_anonymous_name;

use super::ContainerManagerInner;
use super::create::volumes_pending_removal;
use super::state::State;
use crate::record::{ContainerRecord, VolumeUse};

impl ContainerManagerInner {
    /// Gives a task's new container the volumes of the replica that it replaces, unless its slot has its own.
    /// `has_slot` returns whether the service has a slot.
    pub(super) fn take_over_volumes(&self, id: ContainerId, has_slot: impl Fn(u32) -> bool) {
        let mut state = self.state.lock();
        let Some(record) = state.entries.get(&id).map(|entry| &entry.record) else { return };
        let Some((task, since)) = record.task.and_then(|task| Some((task, task.volumes_since?))) else { return };
        let Some(inherited) = replaced_volumes(&state, record, has_slot) else { return };

        let volumes = self.executor.volumes();
        let pending_removal = volumes_pending_removal(&state);
        let own = |it: &VolumeUse| volumes.find_reusable(&task.volume_owner(&it.target), since, &pending_removal);
        if inherited.iter().any(|volume| own(volume).is_some()) {
            return;
        }

        let Some(entry) = state.entries.get_mut(&id) else { return };
        for VolumeUse { target, name, .. } in &inherited {
            volumes.transfer(&task.volume_owner(target), name).iter().for_each(|it| self.db.save_volume(it));
        }
        entry.record.volumes = inherited;
        self.db.save_container(&entry.record);
    }
}

/// Returns the volumes of the replica with the same number as `record`, or else of one whose number has no slot. Among
/// duplicates, the newest that has run has the data.
fn replaced_volumes(state: &State, record: &ContainerRecord, has_slot: impl Fn(u32) -> bool) -> Option<Vec<VolumeUse>> {
    let slot = record.task?.slot;
    let (replicas, standalone): (Vec<&ContainerRecord>, Vec<&ContainerRecord>) =
        state.service_containers(record, record.service()?).map(|it| &it.record).partition(|it| it.task.is_some());
    let taken: BTreeSet<&String> = replicas.into_iter().flat_map(|it| &it.volumes).map(|it| &it.name).collect();

    let candidates = standalone.into_iter().filter(|old| is_renamed_for(old, record)).filter_map(|old| {
        // `up` has already decided that this is a replica, whichever of Compose's labels it lacks.
        let number = old.spec.labels.get(compose_label::CONTAINER_NUMBER).and_then(|it| it.parse::<u32>().ok());
        let number = number.or(Some(1)).filter(|it| *it == slot || !has_slot(*it))?;
        let volumes = anonymous_volumes(old);
        let is_free = !volumes.is_empty() && volumes.iter().all(|volume| !taken.contains(&volume.name));
        let rank = (number != slot, old.lifecycle.generation == 0, number, Reverse(old.created_at));
        is_free.then_some((rank, volumes))
    });
    candidates.min_by_key(|(rank, _)| *rank).map(|(_, volumes)| volumes)
}

/// Returns whether `up` has put the short ID of `old` before its name, and both containers are equally confined.
fn is_renamed_for(old: &ContainerRecord, new: &ContainerRecord) -> bool {
    let is_short_id = |prefix: &str| prefix.len() == 12 && old.id.to_string().starts_with(prefix);
    old.name.split_once('_').is_some_and(|(prefix, _)| is_short_id(prefix))
        && old.spec.labels.get(CONFINED_LABEL) == new.spec.labels.get(CONFINED_LABEL)
}

/// Returns a container's own anonymous volumes, including those that a tool has mounted by name.
fn anonymous_volumes(record: &ContainerRecord) -> Vec<VolumeUse> {
    // `volumes_from` mounts the volumes of another container with `nocopy`.
    let is_borrowed = |mount: &Mount| {
        !record.volumes_from.is_empty()
            && matches!(mount.source, MountSource::Volume { name: Some(_), no_copy: true, .. })
    };
    let is_own = |target: &str| !record.spec.mounts.iter().any(|mount| mount.target == target && is_borrowed(mount));
    let own = record.volumes.iter().filter(|volume| is_anonymous_name(&volume.name) && is_own(&volume.target));
    own.map(|volume| VolumeUse { anonymous: true, ..volume.clone() }).collect()
}

#[cfg(test)]
mod tests {
    use super::super::copies::tests::insert;
    use super::*;
    use crate::db::tests::record;
    use crate::record::TaskRef;

    #[test]
    fn volumes_go_to_one_replacement_and_stay_in_their_slot() {
        let mut state = State::default();
        let data = vec![VolumeUse { target: "/data".into(), name: "a".repeat(64), anonymous: true }];
        let in_slot = |slot| record().task.map(|task| TaskRef { slot, ..task });
        let old = insert(&mut state, 1, None).id;
        let same = insert(&mut state, 2, in_slot(3));
        let other = insert(&mut state, 3, in_slot(4));

        state.entries.get_mut(&old).unwrap().record.volumes.clone_from(&data);
        assert_eq!(replaced_volumes(&state, &same, |_| true), None, "the replica is not renamed");

        let id = old.to_string();
        state.entries.get_mut(&old).unwrap().record.name = format!("{id:.12}_old");
        assert_eq!(replaced_volumes(&state, &same, |_| true).as_ref(), Some(&data));
        assert_eq!(replaced_volumes(&state, &other, |_| true), None);
        assert_eq!(replaced_volumes(&state, &other, |slot| slot != 3).as_ref(), Some(&data));

        state.entries.get_mut(&same.id).unwrap().record.volumes = data;
        assert_eq!(replaced_volumes(&state, &other, |slot| slot != 3), None, "the volume is taken");
    }
}
