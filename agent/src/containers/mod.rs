//! Container management: the operations that callers can perform on the node's containers.
//!
//! [`ContainerManager`] is a handle to a map of container records and their state machines
//! ([`StateMachine`](crate::task::StateMachine)). Each request becomes an event for one machine. The resulting actions
//! run as separate async tasks ([`driver`]) and report back as events.

mod address_templates;
mod address_waits;
mod confinement;
mod copies;
mod create;
mod data_locations;
mod dead_mounts;
mod drain;
mod driver;
mod entry;
pub(crate) mod failed_disk;
mod fallback_networks;
mod files;
mod followers;
mod groups;
mod hooks;
mod index;
mod links;
mod name_generator;
mod networks;
mod ops;
mod plugin_volumes;
mod pod_members;
mod ports;
mod preflight;
mod probes;
mod project_mounts;
mod quarantine;
mod readiness;
mod replica_volumes;
mod scratch;
mod second_writer;
mod shared_namespaces;
mod shared_volumes;
mod shutdown;
mod start_order;
mod state;
mod static_ip;
mod storage;
mod takeover;
mod tasks;
mod update;
mod view;
mod volume_access;
mod volume_writes;
mod volumes_from;
mod wait;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use model::{AttachConfig, ContainerId, ContainerSpec, NetworkMode, PortSpec};
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast, watch};
use tokio::task::JoinSet;

use crate::bundle::parse_signal;
use crate::db::Db;
use crate::events::Events;
use crate::executor::Executor;
use crate::lease::Lease;
use crate::mounts::SecretPayloads;
use crate::proxy::ProxySupervisor;
use crate::record::{ContainerRecord, ContainerView, PodMember, TaskRef};
use crate::task::{ContainerState, DesiredState, Event, StopOptions};
use crate::{Error, Result, clock};

pub(crate) use confinement::mount_obstacle;
pub use create::check_labels;
pub(crate) use drain::PROPAGATION_DELAY;
pub use files::{FileScope, FileTask};
pub(crate) use hooks::{HookInput, RunningHook};
pub use pod_members::MemberView;
pub use update::LimitChange;
pub use volume_access::{ExclusiveVolume, VolumeStarts};
pub(crate) use volume_writes::{VolumeChange, VolumeWatch};
pub use wait::{WaitCondition, WaitResult};

use state::State;

/// The number of events that a slow subscriber can lag behind before it loses some.
const EVENT_BACKLOG: usize = 1024;

/// A cloneable handle that manages all containers on the node.
#[derive(Clone)]
pub struct ContainerManager {
    shared: Arc<ContainerManagerInner>,
}

/// A request to create a container.
#[derive(Debug, Clone, Default)]
pub struct CreateContainer {
    /// The container name, or `None` to generate a name.
    pub name: Option<String>,
    pub spec: ContainerSpec,
    pub network: NetworkMode,
    /// The ports to publish.
    pub ports: Vec<PortSpec>,
    /// Whether to remove the container when it exits.
    pub auto_remove: bool,
    /// Whether to also publish all exposed ports.
    pub publish_all: bool,
    /// The streams that the client attaches to, and the file to which it writes the container ID (`--cidfile`).
    pub attach: AttachConfig,
    /// The task that owns the container, or `None` for a standalone container.
    pub task: Option<TaskRef>,
    /// The pod that the container belongs to, if a kubelet creates it.
    pub pod: Option<PodMember>,
    /// The payloads of the container's secrets and configs. Empty if the payloads come from the managers instead.
    pub contents: SecretPayloads,
}

/// The result of creating a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedContainer {
    pub id: ContainerId,
    pub name: String,
    /// Warnings to show to the user.
    pub warnings: Vec<String>,
}

/// A notification that a container has changed. Inspect the container to get its new state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContainerEvent {
    pub id: ContainerId,
    /// Whether the container was removed.
    pub removed: bool,
}

/// A callback that receives the bundle directory after a container is created and before it starts, so that an
/// attaching client misses no output.
type AttachHook = Box<dyn FnOnce(PathBuf) -> BoxFuture<'static, Result<()>> + Send>;

pub(crate) struct ContainerManagerInner {
    state: Mutex<State>,
    /// Held while an event and its consequences are applied to a group. It is taken before `state`.
    group_order: Mutex<()>,
    db: Arc<Db>,
    executor: Arc<Executor>,
    events: broadcast::Sender<ContainerEvent>,
    /// The user-visible event log (`orca events`).
    event_log: Arc<Events>,
    /// A counter that increases whenever a container or volume changes.
    changes: watch::Sender<u64>,
    /// Wakes the timer when deadlines have changed.
    wake: Notify,
    /// Locked for writing until it is known which of the previous daemon's containers run. Before that, their
    /// addresses, ports and volumes look free, so no container may be prepared or started.
    recovery: tokio::sync::RwLock<()>,
    hooks: Mutex<BTreeMap<ContainerId, AttachHook>>,
    /// Set while the node is being reset, to prevent new containers from being created.
    closed: AtomicBool,
    /// The actions in progress.
    work: Mutex<JoinSet<()>>,
    /// The lease that allows singleton tasks to run on this node.
    lease: Arc<Lease>,
    proxy: Arc<ProxySupervisor>,
    probe_sockets: net::dns::SocketOpener,
    volume_gates: sys::keyed_lock::KeyedLocks<String, volume_access::Gate>,
    /// Whether no container is created or started.
    safe_mode: bool,
}

impl ContainerManagerInner {
    /// Runs `action` concurrently until it completes or the agent shuts down.
    fn spawn(&self, action: impl Future<Output = ()> + Send + 'static) {
        let mut work = self.work.lock();
        while work.try_join_next().is_some() {}
        work.spawn(sys::crash::scope(sys::crash::current(), action));
    }
}

impl ContainerManager {
    /// Creates an empty container manager. Call [`recover`](Self::recover) to load the persisted containers.
    pub(crate) fn new(
        db: Arc<Db>,
        executor: Arc<Executor>,
        event_log: Arc<Events>,
        lease: Arc<Lease>,
        proxy: Arc<ProxySupervisor>,
        safe_mode: bool,
    ) -> Self {
        let shared = Arc::new(ContainerManagerInner {
            lease,
            proxy,
            probe_sockets: net::dns::SocketOpener::default(),
            state: Mutex::default(),
            group_order: Mutex::default(),
            db,
            executor,
            events: broadcast::Sender::new(EVENT_BACKLOG),
            event_log,
            changes: watch::Sender::new(0),
            wake: Notify::new(),
            recovery: tokio::sync::RwLock::default(),
            hooks: Mutex::default(),
            closed: AtomicBool::new(false),
            work: Mutex::default(),
            volume_gates: Default::default(),
            safe_mode,
        });
        Self { shared }
    }

    /// Returns what the node's kernel and configuration support.
    pub fn host(&self) -> &crate::bundle::HostInfo {
        self.shared.executor.host()
    }

    /// Returns the node's directories.
    pub fn paths(&self) -> &crate::paths::Paths {
        self.shared.executor.paths()
    }

    /// Stops accepting new containers, from both managers and users. Called when the node is reset.
    pub fn close(&self) {
        self.shared.closed.store(true, Ordering::Release);
    }

    /// Creates a container without starting it. The container's record is on disk when this returns.
    ///
    /// # Errors
    /// Returns [`Error::NameInUse`] or [`Error::Name`] for an unusable name. Also fails if the image or a network is
    /// missing, or if the spec is invalid.
    pub async fn create(&self, request: CreateContainer) -> Result<CreatedContainer> {
        self.check_may_create()?;
        self.shared.clone().create(request).await
    }

    /// Checks that the node accepts new containers.
    pub(crate) fn check_may_create(&self) -> Result<()> {
        if self.shared.closed.load(Ordering::Acquire) {
            return Err(Error::BeingReset);
        }
        self.check_may_start()
    }

    /// Starts a container and waits until its process is running. Does nothing if it is already running.
    ///
    /// # Errors
    /// Returns [`Error::Start`], which carries Docker's exit code for the failure.
    pub async fn start(&self, id: ContainerId) -> Result<()> {
        self.check_may_start()?;
        let progress = {
            let state = self.shared.state.lock();
            let entry = state.get(id)?;
            let name = || entry.record.name.clone();
            match entry.machine.state() {
                _ if entry.machine.is_paused() => return Err(Error::Paused { name: name() }),
                ContainerState::Running { .. } if !entry.machine.is_stopped() => return Ok(()),
                ContainerState::Removing | ContainerState::Removed => return Err(Error::BeingRemoved { name: name() }),
                _ => {}
            }

            entry.check_startable()?;
            entry.progress.subscribe()
        };

        let before = progress.borrow().clone();
        self.shared.dispatch(id, Event::Run);
        wait::started(progress, &before).await
    }

    /// Starts a container like [`start`](Self::start), but calls `attach` before the process runs. `attach` receives
    /// the bundle directory, where the shim is already listening.
    ///
    /// # Errors
    /// Fails like [`start`](Self::start). If `attach` fails, its error is returned and the process does not run.
    pub async fn start_attached<F, Fut>(&self, id: ContainerId, attach: F) -> Result<()>
    where
        F: FnOnce(PathBuf) -> Fut + Send + 'static,
        Fut: Future<Output = Result<()>> + Send + 'static,
    {
        self.shared.hooks.lock().insert(id, Box::new(move |bundle| Box::pin(attach(bundle))));
        let done = self.start(id).await;
        self.shared.hooks.lock().remove(&id);
        done
    }

    /// Stops a container and waits until it has exited.
    ///
    /// Sends `signal` (default: the container's stop signal), then `SIGKILL` after `timeout` (default: its grace
    /// period). A container that is not running is only marked as stopped.
    ///
    /// # Errors
    /// Returns [`Error::Signal`] or [`Error::NoSuchContainer`].
    pub async fn stop(&self, id: ContainerId, timeout: Option<Duration>, signal: Option<&str>) -> Result<()> {
        let options = StopOptions { signal: signal.map(parse_signal).transpose()?, grace: timeout };
        let progress = self.shared.state.lock().get(id)?.progress.subscribe();
        let is_member = self.shared.state.lock().get(id)?.record.is_member();
        self.shared.dispatch(id, Event::Stop(options));
        if is_member {
            wait::stopped_or_restarted(progress).await;
            return Ok(());
        }

        // Otherwise a restarted daemon could apply the restart policy.
        tokio::join!(wait::stopped(progress), self.shared.db.checkpoint());
        Ok(())
    }

    /// Stops a container like [`stop`](Self::stop), but only for as long as [`renew_hold`](Self::renew_hold) is called.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchContainer`]. Also fails if the node could not start the container again.
    pub async fn hold(&self, id: ContainerId, timeout: Option<Duration>) -> Result<()> {
        self.check_may_start()?;
        let progress = self.shared.state.lock().get(id)?.progress.subscribe();
        let exits = progress.borrow().exits;

        self.shared.dispatch(id, Event::Hold(StopOptions { signal: None, grace: timeout }));
        tokio::join!(wait::exited(progress, exits), self.shared.db.checkpoint());
        Ok(())
    }

    /// Extends the hold of a container, if it has one.
    pub fn renew_hold(&self, id: ContainerId) {
        self.shared.dispatch(id, Event::RenewHold);
    }

    /// Stops a container like [`stop`](Self::stop), then starts it again.
    ///
    /// # Errors
    /// Returns [`Error::Signal`], or any error of [`start`](Self::start).
    pub async fn restart(&self, id: ContainerId, timeout: Option<Duration>, signal: Option<&str>) -> Result<()> {
        self.check_may_start()?;
        self.shared.check_quarantine(id)?;
        let options = StopOptions { signal: signal.map(parse_signal).transpose()?, grace: timeout };
        let progress = {
            let state = self.shared.state.lock();
            let entry = state.get(id)?;
            entry.check_startable()?;
            entry.progress.subscribe()
        };

        let before = progress.borrow().clone();
        self.shared.dispatch(id, Event::Restart { count: None, options });
        // The restart continues if the client disconnects, so its event must not depend on this future.
        let shared = self.shared.clone();
        let (sender, result) = tokio::sync::oneshot::channel();

        self.shared.spawn(async move {
            let started = wait::started(progress, &before).await;
            let _ = sender.send(started.inspect(|()| shared.emit_event(id, "restart", &[])));
        });
        let interrupted = || Error::Start { code: 125, message: "the daemon stopped during the restart".into() };
        result.await.map_err(|_| interrupted())?
    }

    /// Removes a container and waits until the removal is complete. If `volumes` is true, also removes its anonymous
    /// volumes.
    ///
    /// # Errors
    /// Returns [`Error::Running`] if the container is running and `force` is false. Also fails if its resources cannot
    /// be removed.
    pub async fn remove(&self, id: ContainerId, force: bool, volumes: bool) -> Result<()> {
        let progress = {
            let state = self.shared.state.lock();
            let entry = state.get(id)?;
            if (entry.machine.is_active() || entry.machine.is_held()) && !force {
                return Err(Error::Running { name: entry.record.name.clone() });
            }
            entry.progress.subscribe()
        };

        let before = progress.borrow().remove_failures;
        self.shared.dispatch(id, Event::SetDesiredState(DesiredState::Remove { volumes, force }));
        wait::removed(progress, before).await?;
        self.shared.db.flush_removal().await
    }

    /// Waits until the container meets `condition`.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchContainer`].
    pub async fn wait(&self, id: ContainerId, condition: WaitCondition) -> Result<WaitResult> {
        let progress = self.shared.state.lock().get(id)?.progress.subscribe();
        Ok(wait::until(progress, condition).await)
    }

    /// Returns a snapshot of all containers.
    pub fn list(&self) -> Vec<ContainerView> {
        let state = self.shared.state.lock();
        state.entries.values().map(|entry| self.view(&state, entry)).collect()
    }

    /// Returns the creation time and ID of every container, newest first.
    pub fn newest_first(&self) -> Vec<(model::Timestamp, ContainerId)> {
        let state = self.shared.state.lock();
        let mut all = Vec::from_iter(state.entries.values().map(|entry| (entry.record.created_at, entry.record.id)));
        all.sort_by_key(|key| std::cmp::Reverse(*key));
        all
    }

    /// Returns a snapshot of one container.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchContainer`].
    pub fn get(&self, id: ContainerId) -> Result<ContainerView> {
        let state = self.shared.state.lock();
        state.get(id).map(|entry| self.view(&state, entry))
    }

    /// Resolves a container name, link name, ID or ID prefix to a container ID.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchContainer`] or [`Error::AmbiguousContainer`].
    pub fn resolve(&self, text: &str) -> Result<ContainerId> {
        let state = self.shared.state.lock();
        state.find_link(text).map_or_else(|| state.resolve(text), |link| Ok(link.target))
    }

    /// Resolves a name, ID or ID prefix as if only the containers that `accepts` returns true for existed.
    pub(crate) fn resolve_among(&self, text: &str, accepts: impl Fn(&ContainerRecord) -> bool) -> Result<ContainerId> {
        self.shared.state.lock().resolve_among(text, accepts)
    }

    /// Keeps the `ids` of the containers that `accepts` returns true for.
    pub(crate) fn filter(
        &self,
        mut ids: Vec<ContainerId>,
        accepts: impl Fn(&ContainerRecord) -> bool,
    ) -> Vec<ContainerId> {
        let state = self.shared.state.lock();
        ids.retain(|id| state.entries.get(id).is_some_and(|entry| accepts(&entry.record)));
        ids
    }

    /// Counts the containers that `accepts` returns true for, by image ID.
    pub(crate) fn count_by_image(&self, accepts: impl Fn(&ContainerRecord) -> bool) -> BTreeMap<String, u32> {
        let mut counts = BTreeMap::new();
        for entry in self.shared.state.lock().entries.values().filter(|entry| accepts(&entry.record)) {
            *counts.entry(entry.record.image_id.clone()).or_default() += 1;
        }
        counts
    }

    /// Subscribes to future container changes.
    pub fn subscribe(&self) -> broadcast::Receiver<ContainerEvent> {
        self.shared.events.subscribe()
    }

    /// Returns the container's bundle directory, which contains the shim's socket. See [`crate::shim_client`].
    pub fn bundle(&self, id: ContainerId) -> PathBuf {
        self.shared.executor.paths().bundle(id)
    }

    /// Returns the path of a copy of the Orca binary that can be mounted into containers. The copy is created on first
    /// use.
    ///
    /// # Errors
    /// Fails if the copy cannot be written, for example because the disk is full.
    pub fn init_binary(&self) -> Result<PathBuf> {
        Ok(crate::mounts::init(self.shared.executor.paths())?.source)
    }

    /// Returns the directory of the container's writable layer.
    pub fn upper(&self, id: ContainerId) -> PathBuf {
        self.shared.executor.paths().upper(id)
    }

    /// Returns the path of the container's current log file. Rotated files have the suffixes `.1`, `.2` and so on.
    pub fn log_path(&self, id: ContainerId) -> PathBuf {
        self.shared.executor.paths().log(id)
    }

    /// Returns the host PID of the container's init process, or `None` if it is not running.
    pub fn pid(&self, id: ContainerId) -> Option<u32> {
        match self.shared.state.lock().entries.get(&id)?.machine.state() {
            ContainerState::Running { pid, .. } => Some(pid),
            _ => None,
        }
    }

    /// Maps each image that a container runs or mounts to one such container, preferring a running one. Containers
    /// whose image is not resolved yet are skipped.
    pub fn image_users(&self) -> image::catalog::ImageUsers {
        let mut users = image::catalog::ImageUsers::new();
        for entry in self.shared.state.lock().entries.values() {
            let running = matches!(entry.machine.state(), ContainerState::Running { .. });
            let mounted = entry.record.spec.mounts.iter().filter_map(|mount| match &mount.source {
                model::MountSource::Image { id, .. } => id.as_ref(),
                _ => None,
            });
            for id in std::iter::once(&entry.record.image_id).chain(mounted) {
                let Ok(id) = id.parse::<oci::Digest>() else { continue };
                if running || !users.contains_key(&id) {
                    users.insert(id, image::catalog::ImageUser { container: entry.record.id.short(), running });
                }
            }
        }
        users
    }

    /// Returns the containers that use a volume, including those about to inherit it from the previous container in
    /// their service slot. A main container also uses what its members inherit, because they may have been pruned.
    pub fn users_of_volume(&self, name: &str) -> Vec<ContainerId> {
        let owner = self.shared.executor.volumes().get(name).and_then(|volume| volume.owner);
        let state = self.shared.state.lock();
        let takes = |record: &ContainerRecord| {
            let Some((task, owner)) = record.task.zip(owner.as_ref()) else { return false };
            let member = record.group_spec().zip(owner.member.as_ref()).and_then(|(group, name)| group.member(name));
            let is_current = task.is_replica
                || task.spec_version == owner.spec_version
                || task.volumes_since.is_some_and(|since| since <= owner.spec_version);

            (task.service, task.slot) == (owner.service, owner.slot)
                && (record.image_id.is_empty() || member.is_some() && is_current)
        };
        let uses = |record: &ContainerRecord| record.volumes.iter().any(|volume| volume.name == name) || takes(record);
        state.entries.values().filter(|entry| uses(&entry.record)).map(|entry| entry.record.id).collect()
    }

    /// Returns whether a live task of a project mounts the volume. Its container may not exist yet.
    pub fn is_volume_assigned(&self, name: &str) -> bool {
        let assigned = self.shared.executor.contents().borrow().clone();
        let tasks = assigned.tasks.values().filter(|task| task.is_compose_container() && task.is_live());
        tasks
            .flat_map(|task| task.spec.mounts())
            .any(|mount| matches!(&mount.source, model::MountSource::Volume { name: Some(own), .. } if own == name))
    }

    /// Removes an unused volume from this node. A plugin keeps its data.
    ///
    /// # Errors
    /// Returns [`Error::VolumeInUse`], [`volume::Error::VolumeBound`] or [`Error::Io`]. Returns [`Error::NoSuchVolume`]
    /// if the volume does not exist and `force` is false.
    pub async fn remove_volume(&self, name: &str, force: bool) -> Result<()> {
        match self.remove_volumes(vec![name.to_owned()]).await?.pop() {
            Some((_, Err(Error::NoSuchVolume(_)))) if force => Ok(()),
            outcome => outcome.map_or(Ok(()), |(_, result)| result),
        }
    }

    /// Like [`remove_volume`](Self::remove_volume) for each of the `names`, but syncs the disk only for all together.
    /// Returns each name with its result.
    ///
    /// # Errors
    /// Fails if the database cannot be written.
    pub async fn remove_volumes(&self, names: Vec<String>) -> Result<Vec<(String, Result<()>)>> {
        let mut outcomes = Vec::new();
        let mut detached = Vec::new();
        let mut pending = Vec::new();
        for name in names {
            let driver = self.shared.executor.volumes().driver_name(&name);
            match self.detach_unbound_volume(&name).await {
                Ok(volume) => {
                    detached.push(volume);
                    pending.push((name, driver));
                }
                Err(error) => outcomes.push((name, Err(error))),
            }
        }
        if detached.is_empty() {
            return Ok(outcomes);
        }

        // The next daemon resumes a removal from the directory, which must therefore go last.
        self.shared.db.checkpoint().await;
        for ((name, driver), result) in pending.into_iter().zip(self.shared.discard_volumes(detached).await) {
            if result.is_ok() {
                self.shared.emit_volume_event("destroy", &name, driver);
            }
            outcomes.push((name, result));
        }

        self.shared.changes.send_modify(|count| *count += 1);
        self.shared.db.flush_removal().await?;
        Ok(outcomes)
    }

    async fn detach_unbound_volume(&self, name: &str) -> Result<volume::DetachedVolume> {
        let _not_copied = self.lock_volume(name).await;
        if !self.shared.closed.load(Ordering::Acquire) {
            self.shared.executor.volumes().check_not_fenced(name)?;
            self.shared.executor.volumes().check_not_bound(name)?;
        }
        self.shared.detach_volume(name, None)
    }

    /// Replaces a volume with an empty one. Its stopped containers find a volume of that name at every moment.
    ///
    /// # Errors
    /// Returns [`Error::VolumeMounted`] if a container runs with it, or an error of removing or creating a volume.
    pub async fn recreate_volume(&self, name: &str, spec: model::VolumeSpec) -> Result<()> {
        let _unmounted = self.lock_unmounted_volume(name).await?;
        let volumes = self.shared.executor.volumes();
        let spec = model::VolumeSpec { external: false, ..spec };
        volume::Volumes::check(name, &spec)?;
        volumes.check_not_fenced(name)?;
        volumes.check_not_bound(name)?;
        self.shared.recreate_in_plugins(name, &spec).await?;

        let driver = volumes.driver_name(name);
        let old = {
            let _nobody_creates_it = self.shared.state.lock();
            let old = volumes.detach(name)?;
            self.shared.db.save_volume(&volumes.create(Some(name.to_owned()), spec, clock::wall())?);
            old
        };
        self.shared.emit_volume_event("destroy", name, driver);
        self.shared.emit_volume_events("create", &[name.to_owned()]);
        self.shared.changes.send_modify(|count| *count += 1);

        volumes.discard(vec![old]).await.into_iter().collect::<volume::Result<()>>()?;
        self.shared.db.flush().await
    }

    /// Creates a volume. If a volume with that name exists, returns it, and adds only a plugin's missing options.
    ///
    /// # Errors
    /// Returns [`Error::Name`] for an invalid name, or [`Error::Volume`] for unsupported driver options.
    pub async fn create_volume(
        &self,
        mut name: Option<String>,
        spec: model::VolumeSpec,
    ) -> Result<volume::VolumeRecord> {
        if spec.driver.is_some() {
            let name = name.get_or_insert(volume::anonymous_name()?);
            self.shared.create_in_plugin(name, &spec).await?;
        }

        let record = {
            let _nobody_removes_it = self.shared.state.lock();
            let record = self.shared.executor.volumes().create_with_directory(name, spec, clock::wall())?;
            self.shared.db.save_volume(&record);
            record
        };
        self.shared.db.flush().await?;
        self.shared.emit_volume_events("create", std::slice::from_ref(&record.name));
        self.shared.changes.send_modify(|count| *count += 1);
        Ok(record)
    }

    /// Returns a receiver for a counter that increases whenever a container or volume changes. Loops that scan all
    /// containers or volumes wait on it.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.shared.changes.subscribe()
    }

    /// Aborts all container actions in progress, as a daemon exit would. The actions resume when the daemon restarts.
    pub(crate) async fn abort_actions(&self) {
        let mut work = std::mem::take(&mut *self.shared.work.lock());
        work.shutdown().await;
    }

    pub(crate) async fn flush(&self) -> Result<()> {
        self.shared.db.flush().await
    }

    fn view(&self, state: &State, entry: &entry::Entry) -> ContainerView {
        let executor = &self.shared.executor;
        view::view(state, entry, executor.paths(), executor.networks(), executor.volumes())
    }
}
