//! Lists the data that services keep, with its policies and its copies. Pure.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    BackupOwner, BackupRepository, Mount, MountSource, Node, NodeId, Service, Standby, Task, TaskSpec, VolumeUser,
    has_cache_label, is_per_task, is_transient_path,
};

use crate::snapshot::Snapshot;

/// Whose data to list.
#[derive(Debug, Clone, Copy)]
pub enum Selection<'a> {
    All,
    /// A stack or a Compose project.
    Stack(&'a str),
    Service(&'a str),
    /// All copies of the named volume, whether or not a service uses them.
    Volume(&'a str),
}

impl Selection<'_> {
    /// Returns whether `service` may have selected data.
    pub(super) fn may_include(self, service: &Service) -> bool {
        match self {
            Self::All => true,
            Self::Stack(name) => service.spec.owning_stack() == Some(name),
            Self::Service(name) => service.spec.name == name,
            Self::Volume(name) => model::data_volumes(&service.spec).any(|it| it == name || it.contains("{{")),
        }
    }
}

/// Where files are kept.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Storage {
    Volume(String),
    /// A named volume whose files are on another machine, such as an NFS export.
    SharedVolume(String),
    /// An image's `VOLUME`, or a mount without a name. The path is empty if an older node has reported it.
    Anonymous {
        service: String,
        path: String,
    },
    HostPath(String),
}

/// One volume or host path on one node.
pub struct Data<'a> {
    pub storage: Storage,
    pub node: NodeId,
    /// The stack or project.
    pub stack: Option<String>,
    /// The services that use it, each with the path in its container. A project on another node reports no path.
    pub paths: BTreeMap<String, String>,
    slots: BTreeSet<VolumeUser>,
    pub has_schedule: bool,
    /// Whether a user has declared that it needs no backup.
    pub is_exempt: bool,
    pub repositories: Vec<&'a BackupRepository>,
    pub standby: Option<&'a Standby>,
}

impl<'a> Data<'a> {
    /// Returns the name, if this is a named volume on a node.
    pub fn volume(&self) -> Option<&str> {
        if let Storage::Volume(name) = &self.storage { Some(name) } else { None }
    }

    /// Names the data, such as `volume shop_data`.
    pub fn name(&self) -> String {
        match &self.storage {
            Storage::Volume(name) | Storage::SharedVolume(name) => format!("volume {name}"),
            Storage::Anonymous { service, path } if path.is_empty() => format!("anonymous volume of {service}"),
            Storage::Anonymous { service, path } => format!("anonymous volume {path} of {service}"),
            Storage::HostPath(path) => format!("host path {path}"),
        }
    }

    /// Returns whether Orca could back the data up, and no user has requested or declined that.
    pub fn lacks_schedule(&self) -> bool {
        !self.has_schedule && !self.is_exempt && !matches!(self.storage, Storage::SharedVolume(_))
    }

    /// Returns whether the data [lacks a schedule](Self::lacks_schedule), and has no manual backup either.
    pub fn is_without_backup(&self) -> bool {
        self.lacks_schedule() && self.repositories.iter().all(|it| it.last_good().is_none())
    }

    /// Returns the repository of the former schedule, if a service still uses the volume.
    pub fn ended_schedule(&self) -> Option<&'a BackupRepository> {
        let former = self.repositories.iter().copied().filter(|it| !it.services.is_empty());
        let last = former.max_by_key(|it| it.last_good().map(|backup| backup.at));
        last.filter(|_| self.lacks_schedule() && !self.paths.is_empty())
    }

    fn is_saved_in(&self, repository: &BackupRepository) -> bool {
        // A slot's backups follow it to another node, also in a rebuild.
        repository.node == self.node || matches!(&repository.owner, BackupOwner::Slot(it) if self.slots.contains(it))
    }
}

/// Returns the selected data, sorted. With [`Selection::Volume`], it includes the other data of the volume's services.
pub fn find<'a>(snapshot: &'a Snapshot, selection: Selection<'_>) -> Vec<Data<'a>> {
    let mut found = Inventory::default();
    for service in
        snapshot.services().filter(|it| !it.removing && it.spec.preview().is_none() && selection.may_include(it))
    {
        found.add_service(snapshot, service);
    }
    for node in snapshot.nodes() {
        found.add_other_projects(snapshot, node, selection);
    }
    if let Selection::Volume(name) = selection {
        found.add_unused(snapshot, name);
    }

    let mut repositories = BTreeMap::<&str, Vec<&BackupRepository>>::new();
    for repository in snapshot.repositories() {
        repositories.entry(&repository.volume).or_default().push(repository);
    }

    let mut all = Vec::from_iter(found.0.into_values());
    for data in &mut all {
        let Some(name) = data.volume().map(str::to_owned) else { continue };
        let named = repositories.get(name.as_str()).into_iter().flatten().copied();
        data.repositories = named.filter(|it| data.is_saved_in(it)).collect();
        data.has_schedule |= data.repositories.iter().any(|it| it.due_at.is_set());
        data.standby = snapshot.standbys().find(|it| it.covers(&name, data.node));
    }
    all
}

/// The data by its storage and, unless that is shared, its node.
#[derive(Default)]
struct Inventory<'a>(BTreeMap<(Storage, Option<NodeId>), Data<'a>>);

impl<'a> Inventory<'a> {
    fn entry(&mut self, storage: Storage, node: NodeId) -> &mut Data<'a> {
        let place = (!matches!(storage, Storage::SharedVolume(_))).then_some(node);
        self.0.entry((storage.clone(), place)).or_insert_with(|| Data {
            storage,
            node,
            stack: None,
            paths: BTreeMap::new(),
            slots: BTreeSet::new(),
            has_schedule: false,
            is_exempt: false,
            repositories: Vec::new(),
            standby: None,
        })
    }

    fn add_use(&mut self, storage: Storage, node: NodeId, service: &Service, path: &str) -> &mut Data<'a> {
        let data = self.entry(storage, node);
        data.stack = service.spec.owning_stack().map(str::to_owned);
        data.paths.insert(service.spec.name.clone(), path.to_owned());
        data.is_exempt |= service.spec.containers().any(|it| it.is_exempt_from_backups(path));
        data
    }

    fn add_service(&mut self, snapshot: &Snapshot, service: &Service) {
        let tasks = last_placed_tasks(snapshot, service);
        for task in &tasks {
            let Some(node) = task.node else { continue };
            self.add_mounts(snapshot, service, &task.spec, task.slot, node);
            self.add_anonymous(service, task, node);
        }

        // A service that was scaled to zero may have no task left.
        if tasks.is_empty() {
            for name in model::data_volumes(&service.spec) {
                for node in snapshot.nodes().filter(|node| node.description.volumes.contains(name)) {
                    let data = self.add_use(Storage::Volume(name.to_owned()), node.id, service, "");
                    data.has_schedule |= service.backup_policy(name).is_some();
                    data.is_exempt |= is_exempt_volume(service, name);
                }
            }
        }
    }

    fn add_mounts(&mut self, snapshot: &Snapshot, service: &Service, spec: &TaskSpec, slot: u32, node: NodeId) {
        for mount in spec.mounts() {
            if let Some(path) = mount.exclusive_path().filter(|_| !is_transient_path(&mount.target)) {
                self.add_use(Storage::HostPath(path.to_owned()), node, service, &mount.target);
            }

            let MountSource::Volume { name: Some(template), spec, .. } = &mount.source else { continue };
            let has_policy = service.volume_policies().any(|(name, _)| name == template);
            if !has_policy && (mount.read_only || is_disposable(service, mount)) {
                continue;
            }

            let name = match snapshot.node(node).filter(|_| template.contains("{{")) {
                Some(node) => model::volume_name(service, &service.spec, template, slot, node),
                None => template.clone(),
            };
            let storage = if spec.is_local() { Storage::Volume(name) } else { Storage::SharedVolume(name) };
            let data = self.add_use(storage, node, service, &mount.target);
            data.slots.insert(VolumeUser { service: service.spec.name.clone(), slot });
            data.has_schedule |= service.backup_policy(template).is_some();
        }
    }

    fn add_anonymous(&mut self, service: &Service, task: &Task, node: NodeId) {
        if !task.status.has_anonymous_volume || !task.keeps_volumes() || has_cache_label(&service.spec.labels) {
            return;
        }

        let reported = &task.status.anonymous_paths;
        let paths = reported.iter().map(String::as_str).chain(reported.is_empty().then_some(""));
        for path in paths.filter(|path| !is_transient_path(path)) {
            let storage = Storage::Anonymous { service: service.spec.name.clone(), path: path.to_owned() };
            self.add_use(storage, node, service, path);
        }
    }

    /// Adds the volumes of the projects that only `node` knows: those of a member, and those of Docker's Compose.
    fn add_other_projects(&mut self, snapshot: &Snapshot, node: &Node, selection: Selection<'_>) {
        if node.description.project_mounts.is_empty() {
            return;
        }

        let known = Vec::from_iter(snapshot.services().filter(|it| it.spec.placement.node == Some(node.id)));
        for mount in &node.description.project_mounts {
            let service = format!("{}-{}", mount.project, mount.service);
            let is_selected = match selection {
                Selection::All => true,
                Selection::Stack(name) => name == mount.project,
                Selection::Service(name) => name == service,
                Selection::Volume(name) => name == mount.volume,
            };
            let is_known = || known.iter().any(|it| mount.belongs_to(it) || it.spec.mounts_volume(&mount.volume));
            if !is_selected || is_known() || !node.description.volumes.contains(&mount.volume) {
                continue;
            }

            let data = self.entry(Storage::Volume(mount.volume.clone()), node.id);
            data.stack = Some(mount.project.clone());
            data.paths.insert(service, String::new());
            data.is_exempt |= mount.is_exempt;
            data.has_schedule |= node.description.project_backups.iter().any(|it| it.volume == mount.volume);
        }
    }

    fn add_unused(&mut self, snapshot: &Snapshot, name: &str) {
        for node in snapshot.nodes().filter(|node| node.description.volumes.contains(name)) {
            self.entry(Storage::Volume(name.to_owned()), node.id);
        }
    }
}

/// Returns, for each slot, the task that shows where its data is. Slots that were scaled away count only if all were.
fn last_placed_tasks<'a>(snapshot: &'a Snapshot, service: &Service) -> Vec<&'a Task> {
    let live = BTreeSet::from_iter(snapshot.tasks_of(service.id).filter(|it| it.is_live()).map(Task::slot_key));
    let placed = snapshot.tasks_of(service.id).filter(|task| task.node.is_some() && !task.is_canary());

    let mut last = BTreeMap::new();
    for task in placed.filter(|task| live.is_empty() || live.contains(&task.slot_key())) {
        let chosen = last.entry(task.slot_key()).or_insert(task);
        if task.status.has_run() || !chosen.status.has_run() {
            *chosen = task;
        }
    }
    last.into_values().collect()
}

/// Returns whether the files of a named volume are not meant to last.
fn is_disposable(service: &Service, mount: &Mount) -> bool {
    let MountSource::Volume { name: Some(template), spec, .. } = &mount.source else { return true };
    let is_in_memory = !spec.is_local() && !spec.is_network() && spec.driver.is_none();
    let is_cache = has_cache_label(&spec.labels) || has_cache_label(&service.spec.labels);
    is_in_memory || is_cache || is_per_task(template) || is_transient_path(&mount.target)
}

fn is_exempt_volume(service: &Service, name: &str) -> bool {
    service.spec.containers().any(|container| {
        let mut mounts = container.mounts.iter().filter(|mount| mount.writable_volume() == Some(name));
        mounts.any(|mount| container.is_exempt_from_backups(&mount.target))
    })
}
