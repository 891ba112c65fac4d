//! Executes container actions. The executor makes no decisions, and remembers only each container's cgroup.
//!
//! - [`host`](Host), `apparmor`: host detection
//! - `bundle`, `devices`, `cdi`, `userns`, `keep_id`, `variables`, `pod`: the files and resources passed to a shim
//! - `cgroups`: the cgroup and systemd scope of each run
//! - `shim`: starting, watching and cleaning up shims
//! - `group_network`: the network that the containers of a task share
//! - `api_socket`: the API sockets that shims hold for their containers
//! - `recover`, `strays`: recovery of the previous daemon's containers
//! - `files`: access to the files of stopped containers
//! - `initialize`: creates a new container's working directory and populates its volumes
//! - `init_layer`: hides the image's files at the paths that the runtime uses

mod api_socket;
pub(crate) mod apparmor;
mod bundle;
pub(crate) mod cdi;
mod cgroups;
mod devices;
mod files;
mod group_network;
pub mod host;
mod init_layer;
mod initialize;
mod keep_id;
mod log_server;
mod pod;
mod recover;
mod shim;
mod strays;
mod userns;
mod variables;

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cgroup::Cgroup;
use cgroup::members::Members;
use image::Unpacker;
use image::store::Image;
use model::{ContainerId, ContainerSpec, NetworkMode, TaskId};
use registry::{Credentials, Requester};
use sys::keyed_lock::KeyedLocks;
use volume::Volumes;

use crate::bundle::HostInfo;
use crate::health::truncate_output;
use crate::images::{ImageSources, check_lookup, decode_credentials};
use crate::logs::retained::{LogRecord, LogRetention, RetainedLogs};
use crate::network::NetworkController;
use crate::offload::{blocking, on_dedicated_thread};
use crate::paths::Paths;
use crate::record::ContainerRecord;
use crate::shim_client::{self, ShimClientError};
use crate::{Error, Reexec, Result};

pub use api_socket::ContainerSocket;
pub use apparmor::load as load_profile;
pub use cdi::resolve_build_devices;
pub use cgroups::check_cgroup_parent;
pub use host::{describe, host};
pub use recover::Recovered;
pub use shim::{StartFailure, StartedRun};
pub use userns::{UsernsConfig, load_id_map, staging_dir};

/// Performs the I/O for container actions: prepares, starts, signals and removes containers.
pub struct Executor {
    paths: Paths,
    host: Arc<HostInfo>,
    images: Arc<image::Store>,
    unpacker: Unpacker,
    volumes: Arc<Volumes>,
    networks: Arc<NetworkController>,
    programs: Arc<dyn Reexec>,
    cgroups: cgroups::Cgroups,
    /// The staging directory, where shims mount the paths that a container with a user namespace must reach.
    staging_dir: PathBuf,
    logging: Logging,
    retained_logs: Arc<RetainedLogs>,
    /// The secrets and configs from the latest assignments.
    contents: tokio::sync::watch::Receiver<Arc<model::Assignments>>,
    /// The registries and peer nodes from which missing images are pulled.
    sources: Arc<ImageSources>,
    api_sockets: tokio::sync::mpsc::Sender<ContainerSocket>,
    /// Per-container locks, held while a container starts or its writable layer is modified.
    start_locks: KeyedLocks<ContainerId, tokio::sync::Mutex<()>>,
}

/// The node's container logging configuration.
#[derive(Debug, Clone)]
pub struct Logging {
    /// The log configuration for containers that do not specify their own.
    pub default: model::LogConfig,
    /// The path of the journald socket.
    pub journal: PathBuf,
    /// The limits of the logs of removed tasks, when the daemon starts.
    pub retention: LogRetention,
}

/// The dependencies of an [`Executor`].
pub struct ExecutorDeps {
    /// The node's directories.
    pub paths: Paths,
    pub host: Arc<HostInfo>,
    pub images: Arc<image::Store>,
    /// The unpacker for image layers.
    pub unpacker: Unpacker,
    pub volumes: Arc<Volumes>,
    pub networks: Arc<NetworkController>,
    /// The commands for helper processes.
    pub programs: Arc<dyn Reexec>,
    /// The node key, from which the cgroup and staging paths are derived.
    pub key: net::plan::NodeKey,
    /// The parent cgroup or systemd slice of containers that do not specify one.
    pub cgroup_parent: Option<String>,
    pub logging: Logging,
    /// The secrets and configs from the latest assignments.
    pub contents: tokio::sync::watch::Receiver<Arc<model::Assignments>>,
    /// The registries and peer nodes from which missing images are pulled.
    pub sources: Arc<ImageSources>,
    /// Receives the API socket of each running container that has one.
    pub api_sockets: tokio::sync::mpsc::Sender<ContainerSocket>,
}

impl Executor {
    /// Creates an executor.
    pub fn new(deps: ExecutorDeps) -> Arc<Self> {
        let ExecutorDeps { paths, host, images, unpacker, volumes, networks, programs, key, logging, .. } = deps;
        let cgroups = cgroups::Cgroups::new(
            format!("orca-{key}"),
            deps.cgroup_parent,
            cgroup::scope::daemon_unit(),
            host.cgroup_access.clone(),
        );
        // A container's root may enter the directories of a user who is mapped in its namespace.
        let stage = if host.rootless.is_some() { paths.run().join("stage") } else { staging_dir(&key) };
        let start_locks = KeyedLocks::default();
        let retained_logs = Arc::new(RetainedLogs::new(paths.clone(), logging.retention));

        Arc::new(Self {
            paths,
            host,
            images,
            unpacker,
            volumes,
            networks,
            programs,
            cgroups,
            staging_dir: stage,
            logging,
            retained_logs,
            contents: deps.contents,
            sources: deps.sources,
            api_sockets: deps.api_sockets,
            start_locks,
        })
    }

    /// Returns the node's directories.
    pub fn paths(&self) -> &Paths {
        &self.paths
    }

    /// Returns the node's volumes.
    pub fn volumes(&self) -> &Volumes {
        &self.volumes
    }

    /// Returns the node's network controller.
    pub fn networks(&self) -> &Arc<NetworkController> {
        &self.networks
    }

    /// Returns a receiver for the latest assignments, including their secrets and configs. Tasks that lack a secret or
    /// config are omitted.
    pub fn contents(&self) -> tokio::sync::watch::Receiver<Arc<model::Assignments>> {
        self.contents.clone()
    }

    /// Returns the log configuration for containers that do not specify a log driver.
    pub fn default_log(&self) -> &model::LogConfig {
        &self.logging.default
    }

    /// Returns the logs of removed tasks.
    pub fn retained_logs(&self) -> &Arc<RetainedLogs> {
        &self.retained_logs
    }

    /// Returns information about the host.
    pub fn host(&self) -> &HostInfo {
        &self.host
    }

    /// Returns the container's cgroup.
    pub fn cgroup(&self, record: &ContainerRecord) -> Cgroup {
        self.cgroups.latest(record.id)
    }

    /// Returns the container's processes.
    pub fn members(&self, id: ContainerId) -> Members {
        Members::new(self.cgroups.latest(id), &self.paths.shim_state(id))
    }

    /// Validates a spec against this node, including its devices and AppArmor profiles, before anything is created.
    ///
    /// # Errors
    /// Returns an error that names the invalid option and its value.
    pub async fn check(&self, spec: &ContainerSpec, network: &NetworkMode) -> Result<()> {
        crate::bundle::check(spec, network, &self.host)?;
        self.cgroups.check(spec)?;
        if !(spec.security.apparmor.is_some() || devices::uses_host_devices(spec)) {
            return Ok(());
        }

        let spec = spec.clone();
        let directories = self.host.cdi.clone();
        let profile = crate::bundle::apparmor_profile(&spec, &self.host).map(str::to_owned);
        blocking("checking the node's devices", move || {
            profile.as_deref().map_or(Ok(()), apparmor::ensure_loaded)?;
            cdi::edits(&spec.device_requests, &directories)?;
            devices::check(&spec)
        })
        .await
    }

    /// Looks up an image by name or ID.
    ///
    /// # Errors
    /// Returns [`image::Error::NoSuchImage`], or fails if the image's manifest or config is invalid.
    pub async fn image(&self, reference: &str) -> Result<Image> {
        let images = self.images.clone();
        let reference = reference.to_owned();
        blocking("looking up an image", move || Ok(images.get(&reference)?)).await
    }

    /// Checks that a task's container may name the images in its spec.
    ///
    /// # Errors
    /// Returns [`image::Error::NoSuchImage`].
    pub async fn check_image_names(&self, spec: &ContainerSpec) -> Result<()> {
        let requester = Requester::of_container(&spec.labels);
        let store = self.images.clone();
        let names = Vec::from_iter(spec.images().map(str::to_owned));
        let check = move || Ok(names.iter().try_for_each(|name| check_lookup(&store, &requester, name))?);
        blocking("looking up an image", check).await
    }

    /// Returns the credentials of `task`, if `reference` is an image for which the managers sent them.
    pub(crate) fn pull_credentials(&self, task: TaskId, reference: &str) -> Option<Credentials> {
        let assigned = self.contents.borrow();
        decode_credentials(&api::task_credentials::find(assigned.pull_credentials.get(&task)?, reference)?)
    }

    /// Looks up a task's image. If the image is missing and `reference` includes a digest, pulls the image from other
    /// nodes or its registry and then calls `on_pulled`. A missing tag is pulled only with `credentials`.
    ///
    /// # Errors
    /// Returns [`image::Error::NoSuchImage`]. Also fails if the pull fails, or if the image's manifest or config is
    /// invalid.
    pub async fn get_or_pull_image(
        &self,
        reference: &str,
        requester: Requester,
        credentials: Option<Credentials>,
        on_pulled: impl FnOnce(&oci::Reference),
    ) -> Result<Image> {
        let Ok(name) = reference.parse::<oci::Reference>() else { return self.image(reference).await };
        let is_missing = |found: &Result<Image>| matches!(found, Err(Error::Image(image::Error::NoSuchImage(_))));

        let Some(digest) = name.digest().copied() else {
            // A deployer's pull must not set a tag that other stacks use.
            if credentials.is_some() && requester == Requester::Operator && is_missing(&self.image(reference).await) {
                let name = name.with_default_tag();
                self.sources.fetch(&self.images, &self.unpacker, name.clone(), requester, credentials).await?;
                on_pulled(&name);
            }
            return self.image(reference).await;
        };

        let mut found = self.image_by_digest(digest).await;
        if is_missing(&found) && requester == Requester::Operator {
            // An admin may have pulled this name for another platform, as Compose does for `platform:`.
            found = self.image(reference).await;
        }
        if !is_missing(&found) {
            return found;
        }

        self.sources.fetch(&self.images, &self.unpacker, name.clone(), requester, credentials).await?;
        on_pulled(&name);
        self.image_by_digest(digest).await
    }

    async fn image_by_digest(&self, digest: oci::Digest) -> Result<Image> {
        let images = self.images.clone();
        blocking("looking up an image", move || Ok(images.by_digest(&digest)?)).await
    }

    /// Unpacks a container's layers and creates its directories. Also [initializes](Self::initialize) the container
    /// of a task, which has no earlier create step.
    ///
    /// # Errors
    /// Fails if a layer is corrupt, the disk is full, or the spec is invalid.
    pub async fn prepare(self: &Arc<Self>, record: &ContainerRecord, image: Image) -> Result<()> {
        // Standalone containers were already validated when they were created.
        if record.task.is_some() {
            self.check(&record.spec, &record.network).await?;
        }

        let executor = self.clone();
        let record = record.clone();
        on_dedicated_thread("preparing a container", move || {
            check_bind_sources(&executor.paths, &record.spec)?;
            executor.images.prepare(&image, &executor.unpacker)?;
            executor.check_replica_volumes(&record, &image)?;
            create_dirs(&executor.paths, record.id)?;
            if record.task.is_some()
                && let Err(error) = executor.initialize_once(&record, &image)
            {
                tracing::warn!(container = %record.name, %error, "failed to initialize the container; retrying at start");
            }
            Ok(())
        })
        .await
    }

    /// Sends a signal to the container's init process.
    ///
    /// # Errors
    /// Fails if the shim is not running or rejects the request.
    pub async fn signal(&self, id: ContainerId, signal: i32) -> Result<()> {
        Ok(shim_client::kill(&self.paths.bundle(id), signal, false).await?)
    }

    /// Pauses or unpauses all processes in the container.
    ///
    /// # Errors
    /// Fails if the shim is not running or rejects the request.
    pub async fn set_paused(&self, id: ContainerId, paused: bool) -> Result<()> {
        let bundle = self.paths.bundle(id);
        let done = if paused { shim_client::pause(&bundle).await } else { shim_client::resume(&bundle).await };
        Ok(done?)
    }

    /// Sends `SIGKILL` to every process in the container.
    pub async fn kill(&self, id: ContainerId) {
        match shim_client::kill(&self.paths.bundle(id), model::signal::KILL, true).await {
            // The container is already exiting.
            Ok(()) | Err(ShimClientError::NotRunning { .. } | ShimClientError::Refused(_)) => {}
            Err(error) => {
                tracing::warn!(container = %id.short(), %error, "failed to kill the container; retrying")
            }
        }
    }

    /// Runs a health probe in the container, and returns its exit code and output.
    pub async fn probe(&self, id: ContainerId, args: Vec<String>, timeout: std::time::Duration) -> (i32, String) {
        let bundle = self.paths.bundle(id);
        let mut output = Vec::new();
        let exited = tokio::time::timeout(timeout, exec_probe(&bundle, args, &mut output)).await;
        let output = truncate_output(&output);
        match exited {
            Ok(Ok(code)) => (i32::from(code), output),
            Ok(Err(error)) => (-1, error.to_string()),
            Err(_) => {
                let timeout = model::duration::format_duration(timeout);
                let colon = if output.is_empty() { "" } else { ": " };
                (-1, format!("Health check exceeded timeout ({timeout}){colon}{output}"))
            }
        }
    }

    /// Removes all of a container's resources on the node except its record and the log of a task. Resources that no
    /// longer exist are ignored.
    ///
    /// # Errors
    /// Fails if a resource cannot be removed.
    pub async fn remove(&self, record: &ContainerRecord) -> Result<()> {
        let id = record.id;
        let paths = self.paths.clone();
        let retained_logs = self.retained_logs.clone();
        let log = LogRecord::of(record, crate::clock::wall());
        let files = async {
            self.wait_for_shim_exit(id).await?;
            let remove = move || {
                if let Some(log) = log {
                    retained_logs.retain(log);
                }
                crate::mounts::scratch::remove(&paths, id)?;
                let dirs = [paths.memory_files(id), paths.shim_state(id), paths.bundle(id)];
                dirs.iter().try_for_each(|dir| remove_tree(dir))
            };
            blocking("removing a container's files", remove).await
        };

        let ((), removed) = tokio::join!(self.release_network(id, record.lifecycle.generation), files);
        removed?;
        self.networks.clear_netns_owner(id);
        self.cgroups.forget(id);
        Ok(())
    }
}

impl Executor {
    /// Cleans up a container that has no record: stops its shim, then removes its files.
    pub async fn remove_orphan(&self, id: ContainerId) {
        self.kill(id).await;
        let recovered = self.recover(id).await;
        let generation = match recovered {
            Recovered::NeverStarted => 0,
            Recovered::Running { generation, .. } => {
                self.kill(id).await;
                self.watch(id, generation, None).await;
                generation
            }
            Recovered::Exited { generation, .. } | Recovered::Failed { generation } => generation,
        };

        self.release_network(id, generation).await;
        self.networks.clear_netns_owner(id);
        self.cgroups.forget(id);
        self.discard_scratch(id).await;
        for dir in [self.paths.memory_files(id), self.paths.shim_state(id), self.paths.bundle(id)] {
            if let Err(error) = remove_tree(&dir) {
                tracing::warn!(container = %id.short(), %error, "failed to remove leftover files of a container");
            }
        }
    }
}

async fn exec_probe(bundle: &Path, args: Vec<String>, output: &mut Vec<u8>) -> shim_client::Result<u8> {
    let request = model::shim::ExecRequest {
        args,
        env: Vec::new(),
        cwd: None,
        user: None,
        additional_gids: Vec::new(),
        terminal: false,
        terminal_size: None,
        stdin: false,
        capabilities: None,
        no_new_privileges: None,
        privileged: false,
        kill_on_disconnect: true,
    };

    let (mut session, _) = shim_client::exec(bundle, request).await?;
    // One more byte shows whether the output was truncated.
    session.output.collect_into(output, crate::health::OUTPUT_MAX + 1).await
}

/// Checks that all bind mount sources exist, so that a task with a missing source never becomes ready.
fn check_bind_sources(paths: &Paths, spec: &ContainerSpec) -> Result<()> {
    for mount in &spec.mounts {
        if let model::MountSource::Bind { path, create: false, .. } = &mount.source
            && !model::api_socket::is_source(path)
            && let source = crate::docker_files::bind_source(paths, path)
            && !source.exists()
        {
            volume::late_disk::wait_for(|| volume::late_disk::check(&source, None))?;
            if !source.exists() {
                return Err(crate::mounts::unreachable_source(Path::new(path)));
            }
        }
    }
    Ok(())
}

fn create_dirs(paths: &Paths, id: ContainerId) -> Result<()> {
    let dir = |path: PathBuf, mode: u32| {
        fs::DirBuilder::new().recursive(true).mode(mode).create(&path).map_err(Error::io("create", &path))
    };
    dir(paths.bundle(id), 0o710)?;
    // The root directory of the writable layer becomes the container's `/`.
    dir(paths.upper(id), 0o755)?;
    dir(paths.work(id), 0o700)?;
    dir(paths.rootfs(id), 0o755)
}

fn remove_tree(dir: &Path) -> Result<()> {
    Ok(image_io::tree::remove::remove_directory(dir)?)
}
