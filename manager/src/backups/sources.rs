//! Finds the copies of volumes that policies cover, and those that are backed up together. Pure.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    BackupKind, BackupOwner, BackupPolicy, BackupRepository, ClusterVolume, MountSource, Node, NodeId, ProjectBackup,
    RepositoryId, Service, SlotVolume, Task, TaskState, VolumeId, VolumeUser,
};

use crate::state::{State, backup_authorship};

/// One copy of a volume, and how it is backed up to one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub volume: String,
    pub node: NodeId,
    pub hostname: String,
    /// The identity that the data must have.
    pub id: Option<VolumeId>,
    /// All slots that are bound to the copy.
    pub bound: BTreeSet<VolumeUser>,
    /// The slots whose policies ask for the backup.
    pub members: BTreeSet<VolumeUser>,
    pub stack: Option<String>,
    /// The stack of the deployer that wrote the policy.
    pub confined_stack: Option<String>,
    /// Like `confined_stack`, unless the policy still has the commands that an admin wrote.
    pub commands_confined_to: Option<String>,
    /// The stack or project that declared the policy, in whose containers its hooks run.
    pub hook_owner: Option<String>,
    pub policy: BackupPolicy,
}

impl Source {
    /// Describes a copy that no slot is bound to.
    fn on_node(volume: String, node: NodeId, hostname: String, policy: BackupPolicy) -> Self {
        Self {
            volume,
            node,
            hostname,
            id: None,
            bound: BTreeSet::new(),
            members: BTreeSet::new(),
            stack: None,
            confined_stack: None,
            commands_confined_to: None,
            hook_owner: None,
            policy,
        }
    }

    fn of_copy(state: &State, copy: &ClusterVolume, policy: BackupPolicy) -> Self {
        Self {
            id: copy.id,
            bound: copy.users.clone(),
            stack: common_stack(state.volume_users(copy).filter_map(|user| state.service_named(&user.service))),
            ..Self::on_node(copy.name.clone(), copy.node, copy.hostname.clone(), policy)
        }
    }

    /// Describes the volume `name` on `node`, whether or not a policy covers it.
    pub fn find(state: &State, name: &str, node: &Node, policy: BackupPolicy) -> Self {
        if let Some(copy) = state.volumes.get(name, node.id) {
            return Self::of_copy(state, copy, policy);
        }

        let users = state.services.values().filter(|service| model::global_volumes(service, node).contains(name));
        Self { stack: common_stack(users), ..Self::on_node(name.to_owned(), node.id, node.name(), policy) }
    }

    fn for_slot(self, service: &Service, slot: u32) -> Self {
        let members = [VolumeUser { service: service.spec.name.clone(), slot }].into();
        let hook_owner = service.spec.container.project_or_stack().map(str::to_owned);
        let confined_stack = service.confined_to().map(str::to_owned);
        let commands_confined_to =
            confined_stack.clone().filter(|_| !backup_authorship::is_admins(&service.spec, &self.policy));
        Self { members, hook_owner, confined_stack, commands_confined_to, ..self }
    }

    /// Returns the owner of a new repository for this copy.
    pub fn owner(&self) -> BackupOwner {
        let slot = self.bound.intersection(&self.members).next().or(self.bound.first());
        slot.cloned().map_or(BackupOwner::Node(self.node), BackupOwner::Slot)
    }

    /// Returns a value that changes when the volume is replaced. Only the copies of slots have an ID, which survives
    /// moves. Other volumes never move, so the creation time that the node reports distinguishes them.
    pub fn identity(&self, created_at: u64) -> VolumeId {
        self.id.unwrap_or_else(|| VolumeId::from_random(created_at.into()))
    }

    /// Returns whether the backups of this copy belong in `repository`.
    pub fn matches(&self, repository: &BackupRepository) -> bool {
        let is_owner = match &repository.owner {
            BackupOwner::Cluster => false,
            BackupOwner::Slot(user) => self.bound.contains(user),
            BackupOwner::Node(node) => self.bound.is_empty() && *node == self.node,
        };
        is_owner
            && !repository.upkeep.is_inherited
            && repository.volume == self.volume
            && repository.target == self.policy.target
            && repository.stack == self.stack
    }

    /// Returns whether this is a project's volume that a rebuild has yet to restore.
    fn awaits_restore(&self, state: &State) -> bool {
        let is_own =
            |copy: &ClusterVolume| copy.name == self.volume && state.replacement_node_of(copy) == Some(self.node);
        state.lost_volumes().any(is_own)
            && state.nodes.get(&self.node).is_some_and(|node| !node.description.volumes.contains(&self.volume))
    }

    /// Returns whether the node is still a member, and still has the copy that the slots use.
    pub fn is_current(&self, state: &State) -> bool {
        state.nodes.get(&self.node).is_some_and(|node| !state.has_left(node))
            && (self.bound.is_empty() || state.volumes.get(&self.volume, self.node).is_some())
    }
}

/// Returns the stack that all `services` belong to. The backups of a volume that stacks share are for admins only.
fn common_stack<'a>(mut services: impl Iterator<Item = &'a Service>) -> Option<String> {
    let stack = services.next()?.spec.owning_stack()?;
    services.all(|other| other.spec.owning_stack() == Some(stack)).then(|| stack.to_owned())
}

/// Returns the copies that policies cover, in sets that are backed up at one moment. A set has one node and one target.
pub fn sets(state: &State) -> Vec<Vec<Source>> {
    let mut groups: BTreeMap<(NodeId, String), BTreeMap<String, Source>> = BTreeMap::new();
    let projects = of_projects(state);
    let mut services = of_services(state);

    // A deployer's service can name the volume of a project, but can neither mount it nor have it backed up.
    let is_of_project =
        |source: &Source| projects.iter().any(|it| it.node == source.node && it.volume == source.volume);
    services.retain(|source| source.confined_stack.is_none() || source.id.is_some() || !is_of_project(source));

    // The first policy of a copy wins, so a worker cannot override that of a service.
    for source in services.into_iter().chain(projects).filter(|it| !it.awaits_restore(state)) {
        let group = groups.entry((source.node, source.policy.target.clone())).or_default();
        let members = source.members.clone();
        let known = group.entry(source.volume.clone()).or_insert(source);
        known.members.extend(members);
    }
    groups.into_values().flat_map(|group| join_by_member(group.into_values())).collect()
}

fn join_by_member(sources: impl Iterator<Item = Source>) -> Vec<Vec<Source>> {
    let mut sets: Vec<Vec<Source>> = Vec::new();
    for source in sources {
        let related = sets.extract_if(.., |set| set.iter().any(|other| !other.members.is_disjoint(&source.members)));
        let mut set = Vec::from_iter(related.flatten());
        set.push(source);
        sets.push(set);
    }
    sets
}

fn of_services(state: &State) -> Vec<Source> {
    let mut sources = Vec::new();
    for service in state.services.values().filter(|it| !it.removing && !it.spec.belongs_to_node()) {
        if service.backup_policies().next().is_some() {
            sources.extend(bound_copies(state, service));
            sources.extend(state.tasks_of(service.id).flat_map(|task| unbound_copies(state, service, task)));
        }
    }
    sources
}

/// Returns the copies on which a task of `service` has started. It need not be running now.
fn bound_copies(state: &State, service: &Service) -> Vec<Source> {
    let name = &service.spec.name;
    let copies = BTreeMap::from_iter(state.volumes.of_service(name).map(|copy| ((&copy.name, copy.node), copy)));

    let mut sources = Vec::new();
    for copy in copies.into_values().filter(|copy| copy.id.is_some()) {
        let users = BTreeSet::from_iter(copy.users.iter().filter(|user| user.service == *name).cloned());
        let mounts = users.iter().flat_map(|user| SlotVolume::of_slot(service, user.slot));
        let policy = mounts.filter(|it| it.matches(copy)).find_map(|it| it.backup_policy()).cloned();
        let source = policy.map(|policy| Source::of_copy(state, copy, policy).for_slot(service, 0));
        sources.extend(source.map(|source| Source { members: users, ..source }));
    }
    sources
}

/// Returns the volumes of `task` that tie no slot to its node, such as those of a global service.
fn unbound_copies(state: &State, service: &Service, task: &Task) -> Vec<Source> {
    let node = task.node.filter(|_| task.is_live() || service.spec.mode.is_global());
    let Some(node) = node.and_then(|node| state.nodes.get(&node)) else { return Vec::new() };

    let mut sources = Vec::new();
    let mut seen = std::collections::BTreeSet::new();
    for mount in task.spec.mounts() {
        let MountSource::Volume { name: Some(template), .. } = &mount.source else { continue };
        let Some(policy) = service.backup_policy(template).filter(|_| seen.insert(template)) else { continue };
        let name = model::volume_name(service, service.spec_for(task.spec_version), template, task.slot, node);

        // The node does not list a volume that it cannot back up. The attempt then records the reason.
        let has_data = node.description.volumes.contains(&name) || task.status.state == TaskState::Running;
        if has_data && state.volumes.abandoned(&name, node.id).is_none() && !task.volumes.contains_key(&name) {
            let source = match state.volumes.get(&name, node.id) {
                Some(copy) => Source::of_copy(state, copy, policy.clone()),
                None => Source {
                    stack: service.spec.owning_stack().map(str::to_owned),
                    ..Source::on_node(name, node.id, node.name(), policy.clone())
                },
            };
            sources.push(source.for_slot(service, task.slot));
        }
    }
    sources
}

/// Returns the volumes of Compose projects, which a standalone node stores and a member reports.
fn of_projects(state: &State) -> Vec<Source> {
    let mut sources = Vec::new();
    // A node does not list its projects' volumes with driver options. If a volume is missing, the attempt records that.
    let mut add = |node: &Node, ProjectBackup { volume, service, project, policy }: ProjectBackup| {
        let members = [VolumeUser { service, slot: 0 }].into();
        sources.push(Source { members, hook_owner: project, ..Source::on_node(volume, node.id, node.name(), policy) });
    };

    for service in state.services.values() {
        if let Some(node) = service.spec.placement.node.and_then(|node| state.nodes.get(&node)) {
            service.project_backups().for_each(|wanted| add(node, wanted));
        }
    }
    for former in state.former_services.values() {
        if let Some(node) = former.spec.placement.node.and_then(|node| state.nodes.get(&node)) {
            state.continued_backups(former).for_each(|wanted| add(node, wanted));
        }
    }
    for node in state.nodes.values().filter(|node| !state.has_left(node)) {
        node.description.project_backups.iter().for_each(|wanted| add(node, wanted.clone()));
    }
    sources
}

/// One volume of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub repository: RepositoryId,
    pub source: Source,
    pub kind: BackupKind,
}
