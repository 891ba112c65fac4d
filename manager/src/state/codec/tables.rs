//! The tables of the state, as log entries address them. Every field of [`State`] belongs to one, apart from the
//! version, the audit log and the request IDs, which an entry carries itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::feature_level::STATE;
use api::{backup, log as wire, types};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use prost::Message;

use super::patch::{self, Key};
use super::{CodecError, decode_known, from_wire, to_wire};
use crate::state::State;

/// How the log refers to a table.
#[derive(Clone, Copy)]
pub struct TableName {
    /// The table's field number in `log.v1.State`. The parts of one field share its number, followed by a digit.
    pub number: u32,
    /// The type of its objects.
    pub message: &'static str,
}

pub const TASKS: TableName = TableName { number: 6, message: "types.v1.Task" };

/// A table with any type of keys and objects.
pub trait AnyTable: Sync {
    fn name(&self) -> TableName;

    /// Appends a change for each object that differs between the two states.
    fn diff(&self, before: &State, after: &State, changes: &mut Vec<wire::Change>);

    fn apply(&self, state: &mut State, change: wire::Change) -> Result<(), CodecError>;
}

/// A table whose objects have keys of type `K`, and are stored as messages of type `M`.
struct Table<K, M> {
    name: TableName,
    /// Returns the keys of the objects that may differ between two states.
    changed: fn(&State, &State) -> Vec<K>,
    get: fn(&State, &K) -> Option<M>,
    /// Writes an object, or deletes it if there is no message.
    set: fn(&mut State, K, Option<M>) -> Result<(), CodecError>,
}

impl<K: Key, M: Message + Default> AnyTable for Table<K, M> {
    fn name(&self) -> TableName {
        self.name
    }

    fn diff(&self, before: &State, after: &State, changes: &mut Vec<wire::Change>) {
        for key in (self.changed)(before, after) {
            let encoded = |state| (self.get)(state, &key).map(|object| object.encode_to_vec());
            match (encoded(before), encoded(after)) {
                (old, new) if old == new => {}
                (_, None) => changes.push(patch::deletion(self.name.number, key.to_key())),
                (old, Some(new)) => {
                    changes.push(patch::between(self.name.number, key.to_key(), &old.unwrap_or_default(), &new));
                }
            }
        }
    }

    fn apply(&self, state: &mut State, change: wire::Change) -> Result<(), CodecError> {
        let key = K::from_key(&change.key)?;
        if change.is_deleted {
            return (self.set)(state, key, None);
        }

        let old = (self.get)(state, &key).map(|object| object.encode_to_vec()).unwrap_or_default();
        let new = decode_known(self.name.message, &patch::apply(&old, change)?)?;
        (self.set)(state, key, Some(new))
    }
}

fn changed_keys<K: Ord + Clone, V: PartialEq>(before: &OrdMap<K, V>, after: &OrdMap<K, V>) -> Vec<K> {
    let key =
        |(DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. })| K::clone(key);
    before.diff(after).map(key).collect()
}

/// Returns the key of a table with one object, if the object differs.
fn changed_value<V: PartialEq>(before: &V, after: &V) -> Vec<()> {
    if before == after { Vec::new() } else { vec![()] }
}

fn set_in<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>, key: K, value: Option<V>) -> Result<(), CodecError> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    Ok(())
}

fn encode_shared<T: Clone + Into<M>, M>(value: &Arc<T>) -> M {
    T::clone(value).into()
}

fn decode_shared<M: TryInto<T, Error = api::Error>, T>(message: Option<M>) -> Result<Option<Arc<T>>, CodecError> {
    Ok(message.map(TryInto::try_into).transpose()?.map(Arc::new))
}

/// Declares the table for a map of shared objects that has no index.
macro_rules! map {
    ($number:literal, $message:literal, $wire:ty, $($field:ident).+) => {
        &Table::<_, $wire> {
            name: TableName { number: $number, message: $message },
            changed: |before, after| changed_keys(&before.$($field).+, &after.$($field).+),
            get: |state, key| state.$($field).+.get(key).map(encode_shared),
            set: |state, key, message| set_in(&mut state.$($field).+, key, decode_shared(message)?),
        }
    };
}

/// Declares the table for a map with an index, which the methods `put` and `drop` of the state maintain.
macro_rules! indexed {
    ($number:literal, $message:literal, $wire:ty, $model:ty, $field:ident, $put:ident, $drop:ident) => {
        &Table::<_, $wire> {
            name: TableName { number: $number, message: $message },
            changed: |before, after| changed_keys(&before.$field, &after.$field),
            get: |state, key| state.$field.get(key).map(|object| <$model>::clone(object).into()),
            set: |state, key, message| {
                match message {
                    Some(message) => state.$put(<$model>::try_from(message)?),
                    None => state.$drop(key),
                }
                Ok(())
            },
        }
    };
}

/// Declares the table for one optional, shared object.
macro_rules! optional {
    ($number:literal, $message:literal, $wire:ty, $($field:ident).+) => {
        &Table::<(), $wire> {
            name: TableName { number: $number, message: $message },
            changed: |before, after| changed_value(&before.$($field).+, &after.$($field).+),
            get: |state, ()| state.$($field).+.as_ref().map(encode_shared),
            set: |state, (), message| decode_shared(message).map(|value| state.$($field).+ = value),
        }
    };
}

/// Declares the table for one shared object that always exists.
macro_rules! required {
    ($number:literal, $message:literal, $wire:ty, $($field:ident).+) => {
        &Table::<(), $wire> {
            name: TableName { number: $number, message: $message },
            changed: |before, after| changed_value(&before.$($field).+, &after.$($field).+),
            get: |state, ()| Some(encode_shared(&state.$($field).+)),
            set: |state, (), message| decode_shared(message).map(|value| state.$($field).+ = value.unwrap_or_default()),
        }
    };
}

/// All tables but that of the tasks.
pub static TABLES: &[&dyn AnyTable] = &[
    optional!(3, "types.v1.Cluster", types::Cluster, cluster),
    indexed!(4, "types.v1.Node", types::Node, model::Node, nodes, put_node, drop_node),
    indexed!(5, "types.v1.Service", types::Service, model::Service, services, put_service, drop_service),
    indexed!(7, "types.v1.Network", types::Network, model::Network, networks, put_network, drop_network),
    indexed!(8, "types.v1.Secret", types::Secret, model::Secret, secrets, put_secret, drop_secret),
    indexed!(9, "types.v1.Config", types::Config, model::Config, configs, put_config, drop_config),
    map!(133, "types.v1.Preview", types::Preview, previews),
    map!(190, "types.v1.ApiUser", types::ApiUser, users.by_name),
    optional!(191, "log.v1.UserCa", wire::UserCa, users.ca),
    map!(210, "backup.v1.StoredTarget", backup::StoredTarget, backups.targets),
    map!(211, "backup.v1.BackupRepository", backup::BackupRepository, backups.repositories),
    optional!(230, "backup.v1.Rebuild", backup::Rebuild, backups.rebuild),
    map!(240, "types.v1.Standby", types::Standby, standbys),
    required!(260, "types.v1.Alerts", types::Alerts, alerts),
    map!(1040, "types.v1.Service", types::Service, former_services),
    required!(2501, "log.v1.AcmeSettings", wire::AcmeSettings, certificates.acme),
    optional!(2502, "log.v1.AcmeAccount", wire::AcmeAccount, certificates.account),
    map!(2504, "log.v1.HostCertificate", wire::HostCertificate, certificates.hosts),
    optional!(2503, "log.v1.KeyPair", wire::KeyPair, certificates.local_ca),
    &Table {
        name: TableName { number: 89, message: "types.v1.Grants" },
        changed: |before, after| changed_keys(&before.grants, &after.grants),
        get: |state, stack| state.grants.get(stack).map(|grants| types::Grants::from(&**grants)),
        set: |state, stack, grants| set_in(&mut state.grants, stack, decode_shared(grants)?),
    },
    &Table {
        name: TableName { number: 101, message: "log.v1.PullCredentialsList" },
        changed: |before, after| changed_keys(&before.pull_credentials, &after.pull_credentials),
        get: |state, service| state.pull_credentials.get(service).cloned().map(to_wire::credentials_list),
        set: |state, service, list| {
            set_in(&mut state.pull_credentials, service, list.map(from_wire::credentials).transpose()?)
        },
    },
    &Table {
        name: TableName { number: 131, message: "types.v1.Release" },
        changed: changed_releases,
        get: |state, (stack, number)| {
            state.releases.get(stack)?.iter().find(|release| release.number == *number).map(encode_shared)
        },
        set: set_release,
    },
    &Table::<_, types::ClusterVolume> {
        name: TableName { number: 160, message: "types.v1.ClusterVolume" },
        changed: |before, after| changed_volumes(before, after),
        get: |state, (name, node)| state.volumes.get(name, *node).cloned().map(Into::into),
        set: |state, (name, node), volume| {
            match volume {
                Some(volume) => state.volumes.insert(volume.try_into()?),
                None => state.volumes.remove(&name, node),
            }
            Ok(())
        },
    },
    &Table::<_, types::ClusterVolume> {
        name: TableName { number: 161, message: "types.v1.ClusterVolume" },
        changed: |before, after| changed_volumes(before, after),
        get: |state, (name, node)| state.volumes.abandoned(name, *node).cloned().map(Into::into),
        set: |state, (name, node), volume| {
            if let Some(volume) = volume {
                state.volumes.insert_abandoned(volume.try_into()?);
            } else if let Some(volume) = state.volumes.abandoned(&name, node).cloned() {
                state.volumes.remove_abandoned(&volume);
            }
            Ok(())
        },
    },
    &Table {
        name: TableName { number: 279, message: "log.v1.Restore" },
        changed: |before, after| changed_value(&before.restore, &after.restore),
        get: |state, ()| Some(wire::Restore::from(state.restore.clone())),
        set: |state, (), restore| {
            state.restore = restore.unwrap_or_default().try_into()?;
            Ok(())
        },
    },
    // The remaining values have no separate message, so each is stored as a state with just that field.
    &Table {
        name: TableName { number: 170, message: STATE },
        changed: |before, after| changed_value(&before.moves, &after.moves),
        get: |state, ()| Some(wire::State { moves: state.moves.iter().map(encode_shared).collect(), ..empty() }),
        set: |state, (), part| from_wire::moves(part.unwrap_or_default().moves).map(|moves| state.moves = moves),
    },
    &Table {
        name: TableName { number: 231, message: STATE },
        changed: |before, after| changed_value(&before.backups.changed_version, &after.backups.changed_version),
        get: |state, ()| Some(wire::State { changed_version: state.backups.changed_version, ..empty() }),
        set: |state, (), part| {
            state.backups.changed_version = part.unwrap_or_default().changed_version;
            Ok(())
        },
    },
    &Table {
        name: TableName { number: 280, message: STATE },
        changed: |before, after| changed_value(&before.backup_images, &after.backup_images),
        get: |state, ()| {
            Some(wire::State { backup_images: state.backup_images.clone().into_iter().collect(), ..empty() })
        },
        set: |state, (), part| {
            state.backup_images = part.unwrap_or_default().backup_images.into_iter().collect();
            Ok(())
        },
    },
];

fn empty() -> wire::State {
    wire::State::default()
}

fn changed_volumes(before: &State, after: &State) -> Vec<(String, model::NodeId)> {
    // A copy that was just abandoned is listed twice.
    BTreeSet::from_iter(before.volumes.changes(&after.volumes)).into_iter().collect()
}

fn changed_releases(before: &State, after: &State) -> Vec<(String, u64)> {
    let mut keys = BTreeSet::new();
    for stack in changed_keys(&before.releases, &after.releases) {
        let old = before.releases.get(&stack).cloned().unwrap_or_default();
        let new = after.releases.get(&stack).cloned().unwrap_or_default();

        for (releases, others) in [(&old, &new), (&new, &old)] {
            let changed = releases.iter().filter(|release| !others.iter().any(|other| Arc::ptr_eq(release, other)));
            keys.extend(changed.map(|release| (stack.clone(), release.number)));
        }
    }
    keys.into_iter().collect()
}

fn set_release(
    state: &mut State,
    (stack, number): (String, u64),
    release: Option<types::Release>,
) -> Result<(), CodecError> {
    let mut releases = state.releases.get(&stack).cloned().unwrap_or_default();
    releases.retain(|other| other.number != number);

    if let Some(release) = decode_shared(release)? {
        let older = releases.iter().take_while(|other| other.number < number).count();
        releases.insert(older, release);
    }
    set_in(&mut state.releases, stack, Some(releases).filter(|releases| !releases.is_empty()))
}
