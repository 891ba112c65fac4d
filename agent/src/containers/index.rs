//! The node's containers, keyed by ID. A secondary index answers frequent queries without scanning all containers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Deref;
use std::time::Duration;

use model::{ContainerId, NetworkId};

use super::entry::Entry;
use crate::bundle;
use crate::network::HeldAddresses;
use crate::task::DesiredState;

/// An indexed map of containers. It derefs to a read-only map, and all changes go through its methods, so the index
/// cannot become stale.
#[derive(Debug, Default)]
pub struct ContainerIndex {
    all: BTreeMap<ContainerId, Entry>,
    /// The index keys of all containers except `checked_out`.
    index: BTreeSet<(IndexKey, Option<ContainerId>)>,
    /// The container that was last borrowed mutably. It is missing from the index, so queries examine it directly.
    checked_out: Option<ContainerId>,
}

/// A key under which a container is indexed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum IndexKey {
    /// The container has this address. `used` is false if a stopped container only remembers the address. This variant
    /// must sort first.
    Address { network: NetworkId, address: IpAddr, used: bool },
    /// The container's state machine needs a tick at this time.
    Deadline(Duration),
    /// The container has this name.
    Name(String),
    /// The container belongs to a task.
    Task,
    /// The container is an init step or a sidecar of this main container.
    MemberOf(ContainerId),
    /// The container joins another container's network or IPC namespace.
    SharesNamespace,
    /// The container has a static IP address.
    StaticIp,
    /// The container is being removed together with its volumes.
    RemovingVolumes,
}

fn index_keys(entry: &Entry) -> Vec<IndexKey> {
    let Entry { record, machine, .. } = entry;
    let used = entry.has_addresses();
    let shares = record.network.is_shared() || bundle::ipc_namespace_owner(&record.spec.ipc).is_some();
    let mut keys = vec![IndexKey::Name(record.name.clone())];
    keys.extend(machine.deadline().map(IndexKey::Deadline));
    keys.extend(record.task.map(|_| IndexKey::Task));
    keys.extend(record.member_name().map(|_| IndexKey::MemberOf(record.group_main())));
    keys.extend(shares.then_some(IndexKey::SharesNamespace));

    let has_static_ip = record.network.attachments().iter().any(|on| on.ipv4_address.or(on.ipv6_address).is_some());
    keys.extend(has_static_ip.then_some(IndexKey::StaticIp));
    keys.extend(
        matches!(machine.desired_state(), DesiredState::Remove { volumes: true, .. })
            .then_some(IndexKey::RemovingVolumes),
    );
    for on in &record.attachments {
        keys.extend(on.addresses.iter().map(|&address| IndexKey::Address { network: on.network, address, used }));
    }
    keys
}

impl Deref for ContainerIndex {
    type Target = BTreeMap<ContainerId, Entry>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl ContainerIndex {
    pub fn insert(&mut self, id: ContainerId, entry: Entry) {
        self.check_out(id);
        self.all.insert(id, entry);
    }

    pub fn remove(&mut self, id: &ContainerId) -> Option<Entry> {
        self.check_out(*id);
        self.all.remove(id)
    }

    pub fn get_mut(&mut self, id: &ContainerId) -> Option<&mut Entry> {
        self.check_out(*id);
        self.all.get_mut(id)
    }

    /// Removes container `id` from the index so that it can be modified, and re-indexes the previously modified
    /// container.
    fn check_out(&mut self, id: ContainerId) {
        if self.checked_out == Some(id) {
            return;
        }
        for key in self.checked_out_keys() {
            self.index.insert((key, self.checked_out));
        }
        self.checked_out = Some(id);
        for key in self.checked_out_keys() {
            self.index.remove(&(key, self.checked_out));
        }
    }

    fn checked_out_entry(&self) -> Option<&Entry> {
        self.all.get(&self.checked_out?)
    }

    fn checked_out_keys(&self) -> Vec<IndexKey> {
        self.checked_out_entry().map(index_keys).unwrap_or_default()
    }

    /// Iterates over the index, starting at `first`. `None` sorts before every ID.
    fn iter_from(&self, first: &IndexKey) -> impl Iterator<Item = (&IndexKey, ContainerId)> {
        self.index.range((first.clone(), None)..).filter_map(|(key, id)| Some((key, (*id)?)))
    }

    /// Returns the containers that have a key from `first` to `last` inclusive, sorted by ID.
    fn between(&self, first: &IndexKey, last: &IndexKey) -> Vec<ContainerId> {
        let known = self.iter_from(first).take_while(|(key, _)| *key <= last).map(|(_, id)| id);
        let checked_out =
            self.checked_out.filter(|_| self.checked_out_keys().iter().any(|key| (first..=last).contains(&key)));
        let mut ids: Vec<_> = known.chain(checked_out).collect();
        ids.sort();
        ids
    }

    /// Returns the containers that have the given index key, sorted by ID.
    pub fn with_key(&self, key: &IndexKey) -> impl Iterator<Item = &Entry> + use<'_> {
        self.between(key, key).into_iter().filter_map(|id| self.all.get(&id))
    }

    /// Returns the earliest deadline of any container's state machine, as a monotonic clock reading.
    pub fn deadline(&self) -> Option<Duration> {
        let first = self.iter_from(&IndexKey::Deadline(Duration::ZERO)).next().and_then(|(_, id)| self.all.get(&id));
        first.into_iter().chain(self.checked_out_entry()).filter_map(|entry| entry.machine.deadline()).min()
    }

    /// Returns the containers whose state machine deadline is at or before `now`.
    pub fn due(&self, now: Duration) -> Vec<ContainerId> {
        self.between(&IndexKey::Deadline(Duration::ZERO), &IndexKey::Deadline(now))
    }

    /// Returns the addresses of all containers other than `except`.
    pub fn held_addresses(&self, except: ContainerId) -> HeldAddresses {
        let mut held = HeldAddresses {
            is_using_own: self.all.get(&except).is_some_and(Entry::has_addresses),
            ..HeldAddresses::default()
        };
        let mut add = |key: &IndexKey, id| match *key {
            _ if id == Some(except) => {}
            IndexKey::Address { network, address, used: true } => held.used.push((network, address)),
            IndexKey::Address { network, address, used: false } => held.stopped.push((network, address)),
            _ => {}
        };

        let addresses = self.index.iter().take_while(|(key, _)| matches!(key, IndexKey::Address { .. }));
        addresses.for_each(|(key, id)| add(key, *id));
        self.checked_out_keys().iter().for_each(|key| add(key, self.checked_out));
        for on in self.with_key(&IndexKey::StaticIp).flat_map(|entry| entry.record.network.attachments()) {
            let addresses = on.ipv4_address.into_iter().chain(on.ipv6_address);
            held.requested.extend(addresses.map(|address| (on.network.clone(), address)));
        }
        held
    }
}

#[cfg(test)]
mod tests {
    use model::{Attachment, NetworkMode, Timestamp};
    use proptest::prelude::*;

    use super::super::{ContainerRecord, create};
    use super::*;
    use crate::clock::Now;
    use crate::db::tests::record;
    use crate::task::{Event, StateMachine, StopOptions};

    fn id(number: u8) -> ContainerId {
        ContainerId::from_random([number; 32])
    }

    fn change(entry: &mut Entry, kind: u8, value: u8) {
        let now = Now { monotonic: Duration::from_secs(value.into()), wall: Timestamp::default() };
        match kind {
            0 => entry.record.name = value.to_string(),
            1 => entry.record.task = record().task.filter(|_| value < 2),
            2 => entry.record.network = if value < 2 { NetworkMode::Container("0".into()) } else { NetworkMode::None },
            3 => {
                let network = record().attachments[0].network;
                let addresses = vec![[10, 0, 0, value].into()];
                entry.record.attachments = vec![Attachment { network, addresses }];
            }
            4 => {
                drop(entry.step(Event::SetDesiredState(DesiredState::Remove { volumes: value < 2, force: true }), now))
            }
            5 => drop(entry.step(Event::Stop(StopOptions { signal: None, grace: Some(Duration::from_secs(1)) }), now)),
            _ => {
                entry.step(Event::Run, now);
                entry.step(Event::Prepared, now);
                entry
                    .step(Event::Started { generation: entry.machine.generation(), pid: 7, started_at: now.wall }, now);
            }
        }
    }

    fn new(number: u8) -> Entry {
        let record = ContainerRecord { id: id(number), task: None, spec: model::ContainerSpec::default(), ..record() };
        let machine = StateMachine::new(create::policy(&record, None).unwrap(), DesiredState::Created);
        Entry::new(record, machine)
    }

    fn assert_index_matches_full_scan(entries: &ContainerIndex) {
        let all = |is: &dyn Fn(&Entry) -> bool| -> Vec<_> {
            entries.values().filter(|entry| is(entry)).map(|entry| entry.record.id).collect()
        };
        let with = |key| entries.with_key(&key).map(|entry| entry.record.id).collect::<Vec<_>>();
        assert_eq!(with(IndexKey::Name("1".into())), all(&|entry| entry.record.name == "1"));
        assert_eq!(with(IndexKey::Task), all(&|entry| entry.record.task.is_some()));
        assert_eq!(with(IndexKey::SharesNamespace), all(&|entry| entry.record.network.is_shared()));
        assert_eq!(
            with(IndexKey::RemovingVolumes),
            all(&|entry| matches!(entry.machine.desired_state(), DesiredState::Remove { volumes: true, .. }))
        );

        let now = Duration::from_secs(2);
        assert_eq!(entries.due(now), all(&|entry| entry.machine.deadline().is_some_and(|at| at <= now)));
        assert_eq!(entries.deadline(), entries.values().filter_map(|entry| entry.machine.deadline()).min());
        let HeldAddresses { used, stopped, .. } = entries.held_addresses(id(0));
        for (found, has) in [(used, true), (stopped, false)] {
            let others = entries.values().filter(|entry| entry.record.id != id(0) && entry.has_addresses() == has);
            let attachments = others.flat_map(|entry| &entry.record.attachments);
            let wanted = attachments.flat_map(|on| on.addresses.iter().map(|address| (on.network, *address)));
            assert_eq!(BTreeSet::from_iter(found), wanted.collect());
        }
    }

    #[test]
    fn earliest_deadline_is_independent_of_update_order() {
        let mut entries = ContainerIndex::default();
        for number in [2, 1, 3] {
            entries.insert(id(number), new(number));
            for kind in [6, 5] {
                change(entries.get_mut(&id(number)).unwrap(), kind, number);
            }
        }
        assert_eq!(entries.deadline(), Some(Duration::from_secs(2)));
        assert_eq!(entries.due(Duration::from_secs(3)), [id(1), id(2)]);
    }

    proptest! {
        #[test]
        fn index_matches_full_scan(steps in proptest::collection::vec((0u8..4, 0u8..10, 0u8..4), 1..60)) {
            let mut entries = ContainerIndex::default();
            for (number, kind, value) in steps {
                match kind {
                    9 => drop(entries.remove(&id(number))),
                    0..=7 if entries.contains_key(&id(number)) => change(entries.get_mut(&id(number)).unwrap(), kind, value),
                    _ => entries.insert(id(number), new(number)),
                }
                assert_index_matches_full_scan(&entries);
            }
        }
    }
}
