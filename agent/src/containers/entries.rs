//! The node's containers, keyed by ID. A secondary index answers frequent queries without scanning all containers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Deref;
use std::time::Duration;

use model::{ContainerId, NetworkId};

use super::state::Entry;
use crate::bundle;
use crate::network::Held;
use crate::task::Goal;

/// An indexed map of containers. It derefs to a read-only map, and all changes go through its methods, so the index
/// cannot become stale.
#[derive(Debug, Default)]
pub struct Entries {
    all: BTreeMap<ContainerId, Entry>,
    /// The index keys of all containers except the one that is checked out.
    index: BTreeSet<(Mark, Option<ContainerId>)>,
    /// The container that was last borrowed mutably. It is missing from the index, so queries examine it directly.
    lent: Option<ContainerId>,
}

/// A key under which a container is indexed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// The container has this address, either in use or only remembered. This variant must sort first.
    Address { network: NetworkId, address: IpAddr, used: bool },
    /// The container's state machine needs a tick at this time.
    Deadline(Duration),
    /// The container has this name.
    Name(String),
    /// The container belongs to a task.
    Task,
    /// The container joins another container's network or IPC namespace.
    Sharer,
    /// The container has a static IP address.
    Chooser,
    /// The container is being removed together with its volumes.
    Doomed,
}

fn marks(entry: &Entry) -> Vec<Mark> {
    let (Entry { record, machine, .. }, used) = (entry, entry.has_addresses());
    let shares = record.network.is_shared() || bundle::ipc_donor(&record.spec.ipc).is_some();
    let mut marks = vec![Mark::Name(record.name.clone())];
    marks.extend(machine.deadline().map(Mark::Deadline));
    marks.extend(record.task.map(|_| Mark::Task));
    marks.extend(shares.then_some(Mark::Sharer));
    let chooses = record.network.attachments().iter().any(|on| on.ipv4_address.or(on.ipv6_address).is_some());
    marks.extend(chooses.then_some(Mark::Chooser));
    marks.extend(matches!(machine.goal(), Goal::Remove { volumes: true, .. }).then_some(Mark::Doomed));
    for on in &record.attachments {
        marks.extend(on.addresses.iter().map(|&address| Mark::Address { network: on.network, address, used }));
    }
    marks
}

impl Deref for Entries {
    type Target = BTreeMap<ContainerId, Entry>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl Entries {
    pub fn insert(&mut self, id: ContainerId, entry: Entry) {
        self.lend(id);
        self.all.insert(id, entry);
    }

    pub fn remove(&mut self, id: &ContainerId) -> Option<Entry> {
        self.lend(*id);
        self.all.remove(id)
    }

    pub fn get_mut(&mut self, id: &ContainerId) -> Option<&mut Entry> {
        self.lend(*id);
        self.all.get_mut(id)
    }

    /// Takes container `id` out of the index, and re-indexes the container that was checked out before.
    fn lend(&mut self, id: ContainerId) {
        if self.lent == Some(id) {
            return;
        }
        for mark in self.lent_marks() {
            self.index.insert((mark, self.lent));
        }
        self.lent = Some(id);
        for mark in self.lent_marks() {
            self.index.remove(&(mark, self.lent));
        }
    }

    fn lent_entry(&self) -> Option<&Entry> {
        self.all.get(&self.lent?)
    }

    fn lent_marks(&self) -> Vec<Mark> {
        self.lent_entry().map(marks).unwrap_or_default()
    }

    /// Iterates over the index, starting at `first`. `None` sorts before every ID.
    fn onwards(&self, first: &Mark) -> impl Iterator<Item = (&Mark, ContainerId)> {
        self.index.range((first.clone(), None)..).filter_map(|(mark, id)| Some((mark, (*id)?)))
    }

    /// Returns the containers that have a key from `first` to `last` inclusive, sorted by ID.
    fn between(&self, first: &Mark, last: &Mark) -> Vec<ContainerId> {
        let known = self.onwards(first).take_while(|(mark, _)| *mark <= last).map(|(_, id)| id);
        let lent = self.lent.filter(|_| self.lent_marks().iter().any(|mark| (first..=last).contains(&mark)));
        let mut ids: Vec<_> = known.chain(lent).collect();
        ids.sort();
        ids
    }

    /// Returns the containers that have the given index key, sorted by ID.
    pub fn with(&self, mark: &Mark) -> impl Iterator<Item = &Entry> + use<'_> {
        self.between(mark, mark).into_iter().filter_map(|id| self.all.get(&id))
    }

    /// Returns the earliest time at which a container needs a tick.
    pub fn deadline(&self) -> Option<Duration> {
        let first = self.onwards(&Mark::Deadline(Duration::ZERO)).next().and_then(|(_, id)| self.all.get(&id));
        first.into_iter().chain(self.lent_entry()).filter_map(|entry| entry.machine.deadline()).min()
    }

    /// Returns the containers that need a tick at `now`.
    pub fn due(&self, now: Duration) -> Vec<ContainerId> {
        self.between(&Mark::Deadline(Duration::ZERO), &Mark::Deadline(now))
    }

    /// Returns the addresses of all containers other than `except`.
    pub fn held_addresses(&self, but: ContainerId) -> Held {
        let mut held = Held { has_own: self.all.get(&but).is_some_and(Entry::has_addresses), ..Held::default() };
        let mut note = |mark: &Mark, id| match *mark {
            _ if id == Some(but) => {}
            Mark::Address { network, address, used: true } => held.used.push((network, address)),
            Mark::Address { network, address, used: false } => held.kept.push((network, address)),
            _ => {}
        };
        let addresses = self.index.iter().take_while(|(mark, _)| matches!(mark, Mark::Address { .. }));
        addresses.for_each(|(mark, id)| note(mark, *id));
        self.lent_marks().iter().for_each(|mark| note(mark, self.lent));
        held
    }
}

#[cfg(test)]
mod tests {
    use model::{Attachment, NetworkMode, Timestamp};
    use proptest::prelude::*;

    use super::super::{Record, create};
    use super::*;
    use crate::db::tests::record;
    use crate::task::{Event, Machine, Now, StopOptions};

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
                let (network, addresses) = (record().attachments[0].network, vec![[10, 0, 0, value].into()]);
                entry.record.attachments = vec![Attachment { network, addresses }];
            }
            4 => drop(entry.step(Event::Goal(Goal::Remove { volumes: value < 2, force: true }), now)),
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
        let record = Record { id: id(number), task: None, spec: model::ContainerSpec::default(), ..record() };
        let machine = Machine::new(create::policy(&record, None).unwrap(), Goal::Exist);
        Entry::new(record, machine)
    }

    fn compare_with_a_look_at_all(entries: &Entries) {
        let all = |is: &dyn Fn(&Entry) -> bool| -> Vec<_> {
            entries.values().filter(|entry| is(entry)).map(|entry| entry.record.id).collect()
        };
        let with = |mark| entries.with(&mark).map(|entry| entry.record.id).collect::<Vec<_>>();
        assert_eq!(with(Mark::Name("1".into())), all(&|entry| entry.record.name == "1"));
        assert_eq!(with(Mark::Task), all(&|entry| entry.record.task.is_some()));
        assert_eq!(with(Mark::Sharer), all(&|entry| entry.record.network.is_shared()));
        assert_eq!(
            with(Mark::Doomed),
            all(&|entry| matches!(entry.machine.goal(), Goal::Remove { volumes: true, .. }))
        );
        let now = Duration::from_secs(2);
        assert_eq!(entries.due(now), all(&|entry| entry.machine.deadline().is_some_and(|at| at <= now)));
        assert_eq!(entries.deadline(), entries.values().filter_map(|entry| entry.machine.deadline()).min());
        let Held { used, kept, .. } = entries.held_addresses(id(0));
        for (found, has) in [(used, true), (kept, false)] {
            let others = entries.values().filter(|entry| entry.record.id != id(0) && entry.has_addresses() == has);
            let attachments = others.flat_map(|entry| &entry.record.attachments);
            let wanted = attachments.flat_map(|on| on.addresses.iter().map(|address| (on.network, *address)));
            assert_eq!(BTreeSet::from_iter(found), wanted.collect());
        }
    }

    #[test]
    fn the_earliest_deadline_is_found_whoever_was_changed_last() {
        let mut entries = Entries::default();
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
        fn the_index_tells_what_a_look_at_all_does(steps in proptest::collection::vec((0u8..4, 0u8..10, 0u8..4), 1..60)) {
            let mut entries = Entries::default();
            for (number, kind, value) in steps {
                match kind {
                    9 => drop(entries.remove(&id(number))),
                    0..=7 if entries.contains_key(&id(number)) => change(entries.get_mut(&id(number)).unwrap(), kind, value),
                    _ => entries.insert(id(number), new(number)),
                }
                compare_with_a_look_at_all(&entries);
            }
        }
    }
}
