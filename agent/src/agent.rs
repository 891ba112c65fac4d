//! Agent startup and shutdown, and the background loops that run in between.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use image::Unpacker;
use model::ipam::LocalNetworkConfig;
use model::{Assignments, NodeDescription, NodeId};
use net::NodeNetns;
use net::netlink::netns;
use net::plan::NodeKey;
use sys::keyed_lock::KeyedLocks;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::service::Routes;
use volume::Volumes;

use crate::assignment_loop::AssignmentLoop;
use crate::containers::ContainerManager;
use crate::db::{Db, LoadedState, startable_assignments};
use crate::events::Events;
use crate::executor::{self, ContainerSocket, Executor, ExecutorDeps, Logging, UsernsConfig};
use crate::history::{Recorder, Sources};
use crate::identity::{Identity, Origin};
use crate::images::{ImagePeers, ImageSources, PeerImageServer, TagReplicator};
use crate::lease::Lease;
use crate::lost_projects::{self, ProjectLog};
use crate::managers::{CurrentId, ManagerEndpoints, PROJECTS_SOCKET, SessionStatus};
use crate::mounts::mount_secrets;
use crate::network::{DriftReporter, NetworkController, default_network};
use crate::node::Node;
use crate::offload::blocking;
use crate::paths::Paths;
use crate::pods::Pods;
use crate::proxy::config::{LocalFacts, stored_proxy_config};
use crate::proxy::{ProxySupervisor, Reconciler};
use crate::record::{BUILD_LABEL, ContainerRecord};
use crate::session::{ManagerUpdates, ReverseTunnel, Session, Source};
use crate::task::DesiredState;
use crate::volumes::capture::Captures;
use crate::volumes::mover::{NodeParts, VolumeMover};
use crate::{Reexec, Result, executable};

/// The configuration for starting an [`Agent`].
pub struct AgentConfig {
    /// The directory for state that must survive a reboot.
    pub data_dir: PathBuf,
    /// The directory for sockets, namespaces and secrets. It does not need to survive a reboot.
    pub run_dir: PathBuf,
    /// The current addresses of the managers.
    pub managers: watch::Receiver<ManagerEndpoints>,
    /// The channel on which the agent publishes the status of its manager session.
    pub session: watch::Sender<SessionStatus>,
    /// The unpacker for image layers.
    pub unpacker: Unpacker,
    /// Returns the builder of the commands that start helper processes, given this executable on a read-only overlay.
    pub programs: fn(OwnedFd) -> Arc<dyn Reexec>,
    /// The address pools of local networks, and the settings of the default network.
    pub networks: LocalNetworkConfig,
    /// The node's logging configuration.
    pub logging: Logging,
    /// The paths of additional OCI runtimes, keyed by runtime name.
    pub runtimes: BTreeMap<String, PathBuf>,
    /// The `--userns-remap` configuration, or `None` if containers use the host's user IDs.
    pub users: Option<UsernsConfig>,
    /// The user who runs the daemon, unless that is root.
    pub rootless: Option<model::Rootless>,
    /// The directories that contain CDI specifications. `None` selects `/etc/cdi` and `/var/run/cdi`.
    pub cdi: Option<Vec<PathBuf>>,
    /// The ulimits of containers that do not set them, by name.
    pub default_ulimits: BTreeMap<String, model::Ulimit>,
    /// The parent cgroup or systemd slice of containers that do not specify one.
    pub cgroup_parent: Option<String>,
    /// The registry client settings.
    pub registries: registry::Settings,
    /// The node's engine labels (`engine.labels`).
    pub labels: BTreeMap<String, String>,
    /// The generic resources that services can reserve on this node, as a count per kind.
    pub generic: BTreeMap<String, u64>,
    /// Receives the API socket of each running container that has one.
    pub api_sockets: tokio::sync::mpsc::Sender<ContainerSocket>,
    /// Whether to start no container, and to stop one only on request.
    pub safe_mode: bool,
    /// Whether a manager will know the node's Compose projects.
    pub project_log: ProjectLog,
}

/// A running agent.
pub struct Agent {
    identity: Identity,
    current_id: CurrentId,
    paths: Paths,
    node: Arc<Node>,
    loops: JoinSet<()>,
    mover: Arc<VolumeMover>,
    services: watch::Sender<Option<Routes>>,
}

impl Agent {
    /// Locks the data directory, recovers the containers of the previous daemon, and starts the background loops.
    /// Returns once the state of every container is known.
    ///
    /// # Errors
    /// Returns [`Error::DataDirInUse`](crate::Error::DataDirInUse) if another daemon holds the data directory. Also
    /// fails if the directory's contents cannot be read.
    pub async fn start(config: AgentConfig) -> Result<Self> {
        let AgentConfig {
            data_dir,
            run_dir,
            managers,
            session,
            unpacker,
            programs,
            networks,
            logging,
            runtimes,
            users,
            rootless,
            cdi,
            default_ulimits,
            cgroup_parent,
            registries,
            labels,
            generic,
            api_sockets,
            safe_mode,
            project_log,
        } = config;

        let paths = Paths::new(&data_dir, &run_dir);
        let opening = paths.clone();
        let own_paths = paths.clone();
        let (identity, images, (db, mut contents)) = blocking("opening the data directory", move || {
            let identity = Identity::open(opening.data())?;
            crate::directories::create(&opening)?;
            if let Err(error) = sys::crash::open(&opening.crashes()) {
                tracing::warn!(%error, "failed to open the crash records; this daemon quarantines nothing");
            }
            for dir in opening.namespace_dirs() {
                netns::mount_private_dir(&dir)?;
            }
            mount_secrets(&opening.secrets())?;
            crate::identity::begin_boot_if_ended(&opening)?;
            let images = image::Store::open(opening.data())?;
            let database = Db::open(&opening.database())?;
            crate::directories::restrict_state(&opening)?;
            crate::docker_files::link_trees(&opening);
            Ok((identity, images, database))
        })
        .await?;
        if project_log == ProjectLog::Missing {
            keep_volumes_of_services(&db, &mut contents).await?;
            release_projects(&db, &mut contents).await?;
        }

        if let Err(error) = cgroup::vacate_namespace_root() {
            tracing::warn!(%error, "cannot create cgroups; run the daemon's container with --privileged");
        }
        let mut host = executor::host(&runtimes);
        host.rootless = rootless;
        if let Some(warning) = executor::host::memory_warning(&host) {
            tracing::warn!("{warning}");
        }

        host.default_ulimits = default_ulimits;
        host.apparmor &= host.rootless.is_none();
        host.default_profile = host.apparmor && blocking("loading an AppArmor profile", executor::load_profile).await?;
        if let Some(directories) = cdi {
            host.cdi = directories;
        }

        if !sys::userns::is_initial() {
            let dir = paths.data().to_path_buf();
            let kernel = host.kernel;
            blocking("trying overlayfs", move || crate::mounts::check_overlay(&dir, kernel)).await?;
        }

        let sealing = paths.clone();
        let seal = move || executable::seal(Path::new(executable::OWN), &sealing);
        let programs = programs(blocking("protecting the executable", seal).await?);

        if let Some(users) = users {
            let dir = paths.data().to_path_buf();
            let kernel = host.kernel;
            host.idmapped_binds = users.idmapped_binds;
            let find = move || executor::load_id_map(&users, &dir, kernel);
            host.users = Some(blocking("reading subordinate ids", find).await?);
        }

        let boot_id = crate::identity::boot_id(&paths.secrets())?;
        let devices = executor::cdi::registry(&host.cdi).all_devices();
        let description = NodeDescription { boot_id, labels, generic, devices, ..executor::describe(&host) };
        let events = Arc::new(Events::default());
        let repairs = DriftReporter::new(identity.id, events.clone());
        let current_id = CurrentId { local: identity.id, managers: managers.clone() };
        let node_id = current_id.get();
        let default_network = default_network(identity.id, &networks, &paths, &mut contents)?;
        db.save_network(&default_network);

        let node_netns = if rootless.is_some() { NodeNetns::private(paths.run())? } else { NodeNetns::HOST };
        let networks = NetworkController::new(
            (identity.id, node_id),
            (paths.clone(), node_netns),
            programs.clone(),
            (networks, default_network),
            contents.networks,
            contents.local_networks,
            repairs,
        );

        let local = LocalFacts {
            node: node_id,
            ingress_device: networks.ingress_device(),
            enforces_firewall: networks.netns().is_private(),
            statuses: BTreeMap::new(),
        };
        let stored = contents.assigned.as_ref().map(|it| stored_proxy_config(it, local));
        let proxy = Arc::new(ProxySupervisor::new(&paths, stored.unwrap_or_default()));
        if let Some(assigned) = &contents.assigned {
            proxy.reserve_ports(assigned);
            proxy.set_project_hosts(assigned);
        }

        let proxy_reconciler = Reconciler::new(proxy.clone(), programs.clone(), networks.netns().clone());
        let with_contents = contents.assigned.as_ref().map(startable_assignments).unwrap_or_default();
        let (contents_sender, contents_receiver) = watch::channel(Arc::new(with_contents));
        let (handled_tx, submitted) = watch::channel(Default::default());
        let db = Arc::new(db);
        let host = Arc::new(host);
        let images = Arc::new(images);
        let volumes = Arc::new(Volumes::new(paths.volumes(), paths.mounts(), contents.volumes));

        let is_mounted = |name: &str| contents.containers.iter().any(|it| it.volume_names().any(|own| own == name));
        for name in volumes.unregister_detached(is_mounted) {
            db.delete_volume(&name);
            db.checkpoint().await;
        }

        let scanned = volumes.clone();
        for record in blocking("scanning volumes", move || Ok(scanned.rediscover())).await? {
            tracing::info!(volume = record.name, "found a volume that is missing from the database");
            db.save_volume(&record);
        }

        volumes.set_bindings(&networks.assignments().volumes);
        images.set_needed(&networks.assignments().images);
        images.apply_needed();
        let image_sources = Arc::new(ImageSources::new(
            registries,
            images.clone(),
            ImagePeers::new(managers.clone(), session.subscribe(), networks.clone()),
        ));
        let lease = Arc::new(Lease::load(paths.lease()));
        let default_log = logging.default.clone();
        let executor = Executor::new(ExecutorDeps {
            volumes: volumes.clone(),
            paths,
            host: host.clone(),
            images: images.clone(),
            unpacker: unpacker.clone(),
            networks: networks.clone(),
            programs,
            key: identity.key.clone(),
            cgroup_parent,
            logging,
            contents: contents_receiver,
            sources: image_sources.clone(),
            api_sockets,
        });

        let retained_logs = executor.retained_logs().clone();
        let containers =
            ContainerManager::new(db.clone(), executor, events.clone(), lease.clone(), proxy.clone(), safe_mode);
        let node = Arc::new(Node {
            containers: containers.clone(),
            pods: Pods::load(containers.clone()).await?,
            images,
            image_sources,
            unpacker,
            networks: networks.clone(),
            proxy: proxy.clone(),
            captures: Arc::new(Captures::new(containers.clone(), volumes.clone(), crate::conditions::space_after)),
            volumes,
            barrier: Arc::new(crate::barrier::DescriptionBarrier::new(managers.clone())),
            events,
            history: Recorder::new(Sources {
                containers: containers.clone(),
                networks: networks.clone(),
                proxy: proxy.clone(),
                paths: own_paths.clone(),
            }),
            host,
            conditions: watch::Sender::new(model::NodeConditions { safe_mode, ..Default::default() }),
            unreachable_peers: watch::Sender::default(),
            assignment_error: watch::Sender::default(),
            last_clone: watch::Sender::default(),
            default_log,
            retained_logs,
            description: watch::Sender::new(description),
            listener_warnings: parking_lot::Mutex::default(),
            config_warnings: parking_lot::Mutex::default(),
            build_caches: KeyedLocks::default(),
        });

        let mut loops = JoinSet::new();
        let controller = networks.clone();
        loops.spawn(watch_advertise_addr(managers.clone(), move |address| controller.set_advertise_addr(address)));
        loops.spawn(networks.clone().run());
        loops.spawn(networks.clone().track_path_mtu());
        loops.spawn(proxy_reconciler.run(networks.clone()));

        let used = !contents.containers.is_empty();
        let copied = Origin::if_copied(own_paths.data());
        if copied.is_some() {
            tracing::warn!("the data directory is a copy; tasks that write to volumes wait for a manager");
            contents.containers.iter_mut().for_each(hold_writer);
        }

        containers.recover(contents.containers).await;
        networks.finish_restore(used).await;
        let restored = contents.assigned.map(|saved| without_dropped_endpoints(saved, &networks, &db));
        let (assigned, assignments) = watch::channel(restored.map(|saved| ManagerUpdates::restored(node_id, saved)));

        loops.spawn(containers.clone().run_timer());
        loops.spawn(node.history.clone().run());
        loops.spawn(node.retained_logs.clone().run());
        loops.spawn(containers.clone().watch_missing_volumes());
        loops.spawn(node.volumes.plugins.clone().run(node.description.clone()));
        loops.spawn(containers.clone().retry_addresses());
        loops.spawn(remove_build_containers(containers.clone()));

        let mover = Arc::new(VolumeMover::new(mover_parts(&node), managers.clone()));
        if safe_mode {
            tracing::warn!("{}", model::NodeConditions::SAFE_MODE);
        } else {
            loops.spawn(containers.clone().watch_plugin_mounts());
            loops.spawn(node.pods.clone().finish_interrupted());
            loops.spawn(node.captures.clone().run());
            loops.spawn(tag_replicator(&node).run_tag_sync());
            loops.spawn(crate::image_copies::run(node.clone(), contents_sender.subscribe()));
            loops.spawn(mover.clone().run());
            loops.spawn(mover.clone().hold_standbys());
        }

        let reconciler = AssignmentLoop {
            node: node.clone(),
            mover: mover.clone(),
            db,
            lease: lease.clone(),
            session: session.subscribe(),
            contents: contents_sender,
            submitted: handled_tx,
        };

        loops.spawn(reconciler.run(assignments, copied));
        let (services, services_rx) = watch::channel(None);
        let session_loop = Session {
            source: Source::Primary,
            tunnel: Arc::new(ReverseTunnel::new(services_rx)),
            local_id: identity.id,
            description: node.description.subscribe(),
            conditions: node.conditions.subscribe(),
            unreachable_peers: node.unreachable_peers.subscribe(),
            assignment_error: node.assignment_error.clone(),
            last_clone: node.last_clone.clone(),
            managers,
            status: session,
            containers,
            images: node.images.clone(),
            volumes: node.volumes.clone(),
            barrier: node.barrier.clone(),
            move_reports: mover.reports(),
            lease,
            assigned,
            submitted,
            networks: networks.clone(),
            proxy,
            mesh: networks.watch_mesh_endpoint(),
        };

        loops.spawn(session_loop.clone().run_for_projects(run_dir.join(PROJECTS_SOCKET)));
        loops.spawn(session_loop.run());
        Ok(Self { identity, current_id, paths: own_paths, node, loops, mover, services })
    }

    /// Returns this node's local ID, which does not change when the node joins a cluster.
    pub fn local_id(&self) -> NodeId {
        self.identity.id
    }

    /// Returns a handle to this node's ID within its cluster. The handle reflects the new ID if the node later joins a
    /// cluster.
    pub fn current_id(&self) -> CurrentId {
        self.current_id.clone()
    }

    /// Returns the key that prefixes the names of this node's network interfaces, cgroups and nftables tables.
    pub fn key(&self) -> &NodeKey {
        &self.identity.key
    }

    /// Returns the components that request handlers work with.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Creates the server from which other nodes pull this node's images.
    pub fn peer_image_server(&self) -> PeerImageServer {
        PeerImageServer::new(tag_replicator(&self.node))
    }

    /// Returns the server from which other nodes copy the volumes that move to them.
    pub fn volume_mover(&self) -> Arc<VolumeMover> {
        self.mover.clone()
    }

    /// Sets the gRPC services that managers can call on this node through the reverse tunnel.
    pub fn set_tunnel_services(&self, services: Routes) {
        self.services.send_replace(Some(services));
    }

    /// Makes the next start of the daemon count as a boot. Called before `system stop` interrupts anything.
    pub fn end_boot(&self) {
        if let Err(error) = crate::identity::end_boot(&self.paths) {
            tracing::warn!(%error, "failed to record the stop; run `orca up` to repeat an interrupted migration");
        }
    }

    /// Releases node-wide resources, such as the secrets tmpfs and the node's cgroups. Called during a reset, after all
    /// containers are removed.
    pub fn clean_up(&self) {
        let _ = std::fs::remove_file(self.paths.init());
        let _ = std::fs::remove_dir_all(self.paths.shim_executable());
        let _ = std::fs::remove_file(self.paths.crashes());
        let _ = std::fs::remove_file(self.paths.metrics());
        let _ = std::fs::remove_file(self.paths.closed_ports());
        let _ = self.node.networks.netns().remove();
        let _ = image_io::tree::remove::remove_directory(&self.node.volumes.shadow_copies_dir());
        let _ = nix::mount::umount2(&self.paths.secrets(), nix::mount::MntFlags::MNT_DETACH);
        for dir in self.paths.namespace_dirs() {
            netns::unmount_private_dir(&dir);
        }

        // The staging directory only has mounts inside the shims' mount namespaces.
        let _ = std::fs::remove_dir(executor::staging_dir(&self.identity.key));
        let name = format!("orca-{}", self.identity.key);
        if let Err(error) = cgroup::Cgroup::new(&cgroup::access::current().resolve(name.as_ref())).remove() {
            tracing::debug!(%error, "the node's cgroup is still in use");
        }
        if cgroup::scope::daemon_unit().is_some() {
            cgroup::slice::remove_unmanaged(cgroup::slice::DEFAULT.as_ref());
        }
    }

    /// Stops the background loops and flushes all state to disk. Containers, shims, netd and the proxy keep running.
    ///
    /// # Errors
    /// Returns [`Error::Database`](crate::Error::Database) if the flush fails.
    pub async fn shutdown(mut self) -> Result<()> {
        self.mover.announce_exit().await;
        self.loops.shutdown().await;
        self.mover.stop();
        self.node.containers.abort_actions().await;
        self.node.containers.flush().await
    }
}

/// Keeps the anonymous volumes of swarm tasks when their containers are removed because a new log lacks them.
async fn keep_volumes_of_services(db: &Db, contents: &mut LoadedState) -> Result<()> {
    let is_swarm_task = |record: &&mut ContainerRecord| record.task.is_some_and(|task| task.volumes_since.is_none());
    let has_anonymous = |record: &&mut ContainerRecord| record.volumes.iter().any(|volume| volume.anonymous);

    for record in contents.containers.iter_mut().filter(is_swarm_task).filter(has_anonymous) {
        record.volumes.iter_mut().for_each(|volume| volume.anonymous = false);
        db.save_container(record);
        db.flush().await?;
    }
    Ok(())
}

/// Makes the containers of projects standalone. This must be on disk before a manager creates its new log.
async fn release_projects(db: &Db, contents: &mut LoadedState) -> Result<()> {
    if !contents.containers.iter().any(lost_projects::is_replica) {
        return Ok(());
    }

    // First, or a daemon that is killed between the two writes would let the stored tasks adopt the containers again.
    if let Some(assigned) = &mut contents.assigned {
        lost_projects::unassign(assigned);
        db.save_assigned(assigned, assigned.has_contents());
        db.save_networks(assigned);
    }

    for record in contents.containers.iter_mut().filter(|record| lost_projects::is_replica(record)) {
        tracing::warn!(container = %record.name, "the log of its project is gone; run `orca up` to take it over");
        lost_projects::release(record);
        db.save_container(record);
    }
    db.flush().await
}

/// Keeps a swarm task from a backup off its data, which may have moved since, until a manager assigns it again.
fn hold_writer(record: &mut ContainerRecord) {
    let writes = record.group_mounts().any(|mount| mount.writable_volume().or(mount.writable_path()).is_some());
    // Members follow their main container.
    if writes && !record.is_member() && record.is_balanced() && record.lifecycle.desired_state == DesiredState::Run {
        record.lifecycle.desired_state = DesiredState::AwaitLease;
    }
}

fn tag_replicator(node: &Node) -> TagReplicator {
    let store = node.images.clone();
    let sources = node.image_sources.clone();
    let containers = node.containers.clone();
    TagReplicator { store, sources, image_users: Arc::new(move || containers.image_users()) }
}

/// Removes containers left by builds that the previous daemon did not finish.
async fn remove_build_containers(containers: ContainerManager) {
    for container in containers.list().into_iter().filter(|container| container.labels.contains_key(BUILD_LABEL)) {
        if let Err(error) = containers.remove(container.id, true, true).await {
            tracing::warn!(container = %container.id.short(), %error, "failed to remove the container of an interrupted build");
        }
    }
}

/// Calls `set` with the node's advertise address immediately, and returns a future that calls `set` again on every
/// change.
///
/// The first address is read before the future is created, so that no change is missed: the daemon may publish the
/// node's address before the spawned future first runs.
fn watch_advertise_addr(
    mut managers: watch::Receiver<ManagerEndpoints>,
    mut set: impl FnMut(Option<IpAddr>),
) -> impl Future<Output = ()> {
    let mut known = managers.borrow_and_update().advertise_addr;
    set(known);
    async move {
        while managers.changed().await.is_ok() {
            let advertise_addr = managers.borrow_and_update().advertise_addr;
            if advertise_addr != known {
                set(advertise_addr);
                known = advertise_addr;
            }
        }
    }
}

/// Removes the endpoints of other nodes that the controller has dropped after a boot. The result is saved, so that a
/// restart of the daemon does not bring them back.
fn without_dropped_endpoints(mut saved: Assignments, networks: &NetworkController, db: &Db) -> Assignments {
    let kept = networks.assignments();
    if saved.endpoints != kept.endpoints || saved.peer_endpoints != kept.peer_endpoints {
        saved.endpoints.clone_from(&kept.endpoints);
        saved.peer_endpoints.clone_from(&kept.peer_endpoints);
        db.save_networks(&saved);
    }
    saved
}

fn mover_parts(node: &Node) -> NodeParts {
    NodeParts {
        containers: node.containers.clone(),
        volumes: node.volumes.clone(),
        captures: node.captures.clone(),
        networks: node.networks.clone(),
        barrier: node.barrier.clone(),
        description: node.description.clone(),
        has_room: crate::conditions::has_room,
        free_bytes: crate::conditions::free_bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_task_is_held_if_only_its_sidecar_writes() {
        let spec = model::VolumeSpec::default();
        let source = model::MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec };
        let mut sidecar = model::GroupMember::default();
        sidecar.container.mounts.push(model::Mount { target: "/data".into(), read_only: false, source });

        let mut main = crate::db::tests::record();
        main.spec.mounts.clear();
        main.task.as_mut().unwrap().has_own_endpoint = false;
        main.group =
            crate::record::GroupRole::main_of(&model::TaskGroup { after: vec![sidecar], ..Default::default() });
        main.lifecycle.desired_state = DesiredState::Run;

        hold_writer(&mut main);
        assert_eq!(main.lifecycle.desired_state, DesiredState::AwaitLease);
    }

    #[tokio::test]
    async fn advertise_addr_published_before_watcher_runs_is_not_lost() {
        let address = Some(IpAddr::from([192, 0, 2, 1]));
        let (managers, receiver) = watch::channel(ManagerEndpoints::local(PathBuf::new()));
        let mut received = Vec::new();
        let watcher = watch_advertise_addr(receiver, |address| received.push(address));
        managers.send_modify(|managers| managers.advertise_addr = address);
        drop(managers);
        watcher.await;
        assert_eq!(received, [None, address]);
    }
}
