//! The in-memory state of the node's containers, and lookups in it.

use std::collections::BTreeMap;
use std::sync::Weak;

use model::{AddressClaim, ContainerId, NetworkId, NetworkMode, TaskId, TaskStatus, Timestamp};

use super::entry::Entry;
use super::index::{ContainerIndex, IndexKey};
use crate::network::NetnsOwner;
use crate::paths::Paths;
use crate::record::ContainerRecord;
use crate::task::ContainerState;
use crate::{Error, Result};

/// The state of all containers on the node.
#[derive(Debug, Default)]
pub struct State {
    pub entries: ContainerIndex,
    /// The last statuses of tasks whose container was removed or never created.
    pub reports: BTreeMap<TaskId, TaskStatus>,
    pub claims: Claims,
    /// The network of each container that waits for a free address.
    pub awaited_networks: Vec<Weak<NetworkId>>,
    /// The latest walk over the storage of each task that the managers ask about.
    pub walks: BTreeMap<TaskId, Walk>,
    /// Whether the swarm's tasks have been compared with what a manager assigns since this daemon started.
    pub is_confirmed: bool,
    /// Whether the node is shutting down, so that no container may start.
    pub is_stopping: bool,
}

/// The static addresses that this node claims.
#[derive(Debug, Default)]
pub struct Claims {
    /// The claims as last reported to the managers. A claim that is dropped and added again gets a new `ticket`, which
    /// makes the managers decide on it again.
    pub reported: Vec<AddressClaim>,
    /// The records that containers will have once their pending `network connect` succeeds.
    pub connecting: Vec<Weak<ContainerRecord>>,
}

/// A walk over the storage of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Walk {
    Running,
    /// It has answered [`Task::storage_check_since`] with this value.
    Done(Timestamp),
}

impl State {
    /// Returns the container with this ID.
    pub fn get(&self, id: ContainerId) -> Result<&Entry> {
        self.entries.get(&id).ok_or_else(|| Error::NoSuchContainer(id.short()))
    }

    /// Returns the container with this ID for modification.
    pub fn get_mut(&mut self, id: ContainerId) -> Result<&mut Entry> {
        self.entries.get_mut(&id).ok_or_else(|| Error::NoSuchContainer(id.short()))
    }

    /// Resolves a full ID, a name or an ID prefix to a container, in that order of precedence, as in Docker.
    pub fn resolve(&self, text: &str) -> Result<ContainerId> {
        self.resolve_among(text, |_| true)
    }

    /// Like [`resolve`](Self::resolve), as if only the containers that `accepts` returns true for existed.
    pub fn resolve_among(&self, text: &str, accepts: impl Fn(&ContainerRecord) -> bool) -> Result<ContainerId> {
        let exists = |id: &ContainerId| self.entries.get(id).is_some_and(|entry| accepts(&entry.record));
        let name = text.strip_prefix('/').unwrap_or(text);
        if let Ok(id) = text.parse()
            && exists(&id)
        {
            return Ok(id);
        }

        if let Some(id) = self.by_name(name)
            && exists(&id)
        {
            return Ok(id);
        }

        let hex = !text.is_empty() && text.bytes().all(|b| b.is_ascii_hexdigit());
        let has_prefix = |id: &&ContainerId| hex && id.to_string().starts_with(&text.to_ascii_lowercase());
        let mut matches = self.entries.keys().filter(|id| has_prefix(id) && exists(id));
        match (matches.next(), matches.count()) {
            (Some(id), 0) => Ok(*id),
            (Some(_), more) => Err(Error::AmbiguousContainer { prefix: text.into(), count: more + 1 }),
            (None, _) => Err(Error::NoSuchContainer(text.chars().take(300).collect())),
        }
    }

    /// Returns the ID of the container with this name.
    pub fn by_name(&self, name: &str) -> Option<ContainerId> {
        self.entries.with_key(&IndexKey::Name(name.into())).next().map(|entry| entry.record.id)
    }

    /// Returns the ID of this task's main container.
    pub fn by_task(&self, task: TaskId) -> Option<ContainerId> {
        let belongs_to_task = |entry: &Entry| entry.record.task.is_some_and(|owner| owner.task == task);
        self.entries.iter().find(|(_, entry)| belongs_to_task(entry) && !entry.record.is_member()).map(|(id, _)| *id)
    }

    /// Returns the containers that may own the network namespace that `record` joins: the named container, or all
    /// containers of the named service. If those share a network too, returns its owners. Empty if `record` does not
    /// share a network.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchContainer`] or [`Error::AmbiguousContainer`].
    pub fn network_owners<'a>(&'a self, record: &'a ContainerRecord) -> Result<Vec<&'a Entry>> {
        /// Ends a cycle.
        const CHAIN_MAX: usize = 16;

        let mut owners = self.named_network_owners(record)?;
        for _ in 0..CHAIN_MAX {
            let is_sharer = |it: &&Entry| it.record.network.is_shared() && !it.record.uses_group_network();
            let Some(sharer) = owners.first().copied().filter(is_sharer) else { break };
            owners = self.named_network_owners(&sharer.record)?;
        }
        Ok(owners)
    }

    fn named_network_owners<'a>(&'a self, record: &'a ContainerRecord) -> Result<Vec<&'a Entry>> {
        match &record.network {
            NetworkMode::Container(name) => Ok(vec![self.get(self.resolve(name)?)?]),
            NetworkMode::Service(key) => Ok(self.service_containers(record, key).collect()),
            NetworkMode::None | NetworkMode::Host | NetworkMode::Networks(_) => Ok(Vec::new()),
        }
    }

    /// Returns the running container whose network namespace `record` joins. For a service, this is the container in
    /// the lowest slot.
    pub fn netns_owner(&self, record: &ContainerRecord, paths: &Paths) -> Result<NetnsOwner> {
        let of = |owner: &ContainerRecord| NetnsOwner {
            netns: paths.netns(owner.id, owner.sandbox_number(owner.lifecycle.generation)),
            files: paths.files(owner.id),
        };
        if record.uses_group_network() {
            return Ok(of(&self.get(record.group_main())?.record));
        }

        let network_error = |name: &str, reason: &str| Error::Network { name: name.into(), reason: reason.into() };
        let runs = |entry: &&Entry| {
            matches!(entry.machine.state(), ContainerState::Running { .. }) && !entry.machine.is_stopping()
        };
        let slot = |entry: &&Entry| entry.record.task.map(|task| task.slot);
        let owners = self.network_owners(record)?;
        let is_own = owners.iter().any(|owner| owner.record.id == record.id);
        let other = owners.iter().copied().filter(runs).min_by_key(slot);
        let name = match (&record.network, other.or_else(|| owners.first().copied())) {
            (NetworkMode::Service(key), None) => format!("service:{key}"),
            (_, Some(owner)) => format!("container:{}", owner.record.name),
            (_, None) => {
                return Err(network_error(&record.name, "the container does not share another container's network"));
            }
        };
        if is_own {
            return Err(network_error(&name, "a container cannot share its own network"));
        }

        let Some(other) = other else {
            return Err(network_error(&name, "cannot share the network of a container that is not running"));
        };
        match other.record.network {
            NetworkMode::Host => {
                Err(network_error(&name, "that container uses the host's network: use network mode host instead"))
            }
            NetworkMode::Container(_) | NetworkMode::Service(_) => Err(network_error(
                &name,
                "that container shares another container's network: specify the network's owner instead",
            )),
            NetworkMode::None | NetworkMode::Networks(_) => Ok(of(&other.record)),
        }
    }

    /// Returns the containers of service `key` in the same project or stack as `record`.
    pub fn service_containers<'a, 'b>(
        &'a self,
        record: &'b ContainerRecord,
        key: &'b str,
    ) -> impl Iterator<Item = &'a Entry> {
        let is_of = move |other: &ContainerRecord| {
            other.project_or_stack() == record.project_or_stack()
                && other.service() == Some(key)
                && other.member_name().is_none_or(|name| name == key)
        };
        self.entries.values().filter(move |entry| is_of(&entry.record))
    }

    /// Returns the containers that use a volume.
    pub fn users_of_volume<'a>(&'a self, name: &'a str) -> impl Iterator<Item = ContainerId> + 'a {
        let uses = move |record: &ContainerRecord| record.volumes.iter().any(|volume| volume.name == name);
        self.entries.values().filter(move |entry| uses(&entry.record)).map(|entry| entry.record.id)
    }
}
