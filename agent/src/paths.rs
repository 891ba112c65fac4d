//! The layout of a node's data and run directories.

use std::path::{Path, PathBuf};

use model::ContainerId;

/// Name of the agent's database in the data directory.
pub const DATABASE: &str = "agent.db";
const POD_PREFIX: &str = "pod-";

/// Paths inside the daemon's data and run directories.
#[derive(Debug, Clone)]
pub struct Paths {
    data: PathBuf,
    run: PathBuf,
}

impl Paths {
    /// Creates the layout. `data` must survive a reboot; `run` need not.
    pub fn new(data: &Path, run: &Path) -> Self {
        Self { data: data.into(), run: run.into() }
    }

    /// Returns the data directory.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Returns the run directory.
    pub fn run(&self) -> &Path {
        &self.run
    }

    /// Returns the socket on which the daemon serves the host's clients.
    pub fn host_socket(&self) -> PathBuf {
        self.run.join("orca.sock")
    }

    /// Returns the parent of all container directories.
    pub fn containers(&self) -> PathBuf {
        self.data.join("containers")
    }

    /// Returns a container's directory, which is also its OCI bundle.
    pub fn bundle(&self, id: ContainerId) -> PathBuf {
        self.containers().join(id.to_string())
    }

    /// Returns the mount point of a container's root filesystem. The mount exists only in the shim's mount namespace.
    pub fn rootfs(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("rootfs")
    }

    /// Returns a container's writable layer (the overlayfs upper directory).
    pub fn upper(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("upper")
    }

    /// Returns the directory of the init layers that most containers share.
    pub fn shared_init_layers(&self) -> PathBuf {
        self.data.join("init-layers")
    }

    /// Returns a container's private init layer, used if it cannot use a shared one.
    pub fn init_layer(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("init-layer")
    }

    /// Returns a container's overlayfs work directory.
    pub fn work(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("work")
    }

    /// Returns the path at which the shim mounts another container's `/dev/shm`. The mount exists only in the shim's
    /// mount namespace.
    pub fn shared_shm(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("shm")
    }

    /// Returns the directory of files that Orca mounts into a container: `hosts`, `hostname`, `resolv.conf` and
    /// configs. Programs find their container's ID by looking for `containers/ID/hostname` in `/proc/self/mountinfo`.
    pub fn files(&self, id: ContainerId) -> PathBuf {
        self.bundle(id)
    }

    /// Returns the container whose [`files`](Self::files) are in `directory`.
    pub fn container_of(directory: &Path) -> Option<ContainerId> {
        directory.file_name()?.to_str()?.parse().ok()
    }

    /// Returns the file whose existence records that a container's working directory and volumes were initialized.
    pub fn initialized_marker(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join("initialized")
    }

    /// Returns the unedited copy of a container's `resolv.conf`. It exists only while the container has its own network
    /// namespace and does not use the embedded DNS server.
    pub fn direct_resolv_conf(&self, id: ContainerId) -> PathBuf {
        self.files(id).join("resolv.conf.direct")
    }

    /// Returns the file that names the mount point of the disk with the source of a container's mount `index`.
    pub fn bind_disk(&self, id: ContainerId, index: usize) -> PathBuf {
        self.bundle(id).join(format!("disk-{index}"))
    }

    /// Returns a container's current log file.
    pub fn log(&self, id: ContainerId) -> PathBuf {
        self.bundle(id).join(format!("{id}-json.log"))
    }

    /// Returns the parent of the logs that have outlived their containers.
    pub fn retained_logs(&self) -> PathBuf {
        self.data.join("logs")
    }

    /// Returns the directory of a removed container's log.
    pub fn retained_log(&self, id: ContainerId) -> PathBuf {
        self.retained_logs().join(id.to_string())
    }

    /// Returns the parent of all volume directories.
    pub fn volumes(&self) -> PathBuf {
        self.data.join("volumes")
    }

    /// Returns the directory under which images and volume subpaths are mounted.
    pub fn mounts(&self) -> PathBuf {
        self.data.join("mounts")
    }

    /// Returns the directory that records where each service slot last kept its data.
    pub fn slots(&self) -> PathBuf {
        self.data.join("slots")
    }

    /// Returns the path of the daemon's crash records.
    pub fn crashes(&self) -> PathBuf {
        self.data.join("crashes")
    }

    /// Returns the path of the node's metrics history.
    pub fn metrics(&self) -> PathBuf {
        self.data.join("metrics")
    }

    /// Returns the path of the list of ports that are closed to confined services.
    pub fn closed_ports(&self) -> PathBuf {
        self.data.join("closed-ports.json")
    }

    /// Returns the path of the agent's database.
    pub fn database(&self) -> PathBuf {
        self.data.join(DATABASE)
    }

    /// Returns the directory in which network namespaces are bind-mounted.
    pub fn netns_dir(&self) -> PathBuf {
        self.run.join("netns")
    }

    /// Returns the path at which the network namespace of one container run is bind-mounted.
    pub fn netns(&self, id: ContainerId, generation: u64) -> PathBuf {
        self.netns_dir().join(format!("{id}.{generation}"))
    }

    /// Returns the directory with the records of pod sandboxes. It exists only once a kubelet has used the node.
    pub fn pods(&self) -> PathBuf {
        self.data.join("pods")
    }

    /// Returns the directory of a pod's `hosts`, `hostname` and `resolv.conf`.
    pub fn pod_files(&self, sandbox: ContainerId) -> PathBuf {
        self.pods().join(sandbox.to_string())
    }

    /// Returns the mount point of a pod's `/dev/shm`.
    pub fn pod_shm(&self, sandbox: ContainerId) -> PathBuf {
        self.memory_files(sandbox).join("shm")
    }

    /// Returns the path at which a pod's namespace is bind-mounted. `kind` is its name in `/proc/PID/ns`.
    pub fn pod_namespace(&self, sandbox: ContainerId, kind: &str) -> PathBuf {
        self.netns_dir().join(format!("{POD_PREFIX}{sandbox}.{kind}"))
    }

    /// Returns whether `path` is a [`pod_namespace`](Self::pod_namespace).
    pub fn is_pod_namespace(path: &Path) -> bool {
        path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(POD_PREFIX.as_bytes()))
    }

    /// Returns the directory in which user namespaces are bind-mounted.
    pub fn userns_dir(&self) -> PathBuf {
        self.run.join("userns")
    }

    /// Returns the directories in which container namespaces are bind-mounted. Each directory is a separate mount.
    pub fn namespace_dirs(&self) -> [PathBuf; 2] {
        [self.netns_dir(), self.userns_dir()]
    }

    /// Returns the path at which a container run's private user namespace is bind-mounted. It has the same file name as
    /// the network namespace.
    pub fn userns(&self, netns: &Path) -> PathBuf {
        self.userns_dir().join(netns.file_name().unwrap_or_default())
    }

    /// Returns the path of the init binary that runs as PID 1 in containers that request it.
    pub fn init(&self) -> PathBuf {
        self.data.join("init")
    }

    /// Returns the directory for the copy of the binary that shims run, if an overlay cannot show the binary itself.
    pub fn shim_executable(&self) -> PathBuf {
        self.data.join("shim-executable")
    }

    /// Returns the tmpfs that holds the secrets of all containers.
    pub fn secrets(&self) -> PathBuf {
        self.run.join("secrets")
    }

    /// Returns a container's directory on the [secrets tmpfs](Self::secrets).
    pub fn memory_files(&self, id: ContainerId) -> PathBuf {
        self.secrets().join(id.to_string())
    }

    /// Returns the parent of a container's scratch volumes that are in memory, or of those on disk.
    pub fn scratch_volumes(&self, id: ContainerId, memory: bool) -> PathBuf {
        let parent = if memory { self.memory_files(id) } else { self.bundle(id) };
        parent.join("scratch")
    }

    /// Returns the file that exists once a daemon has recovered the containers since the machine booted.
    pub fn recovered_marker(&self) -> PathBuf {
        self.run.join("recovered")
    }

    /// Returns the file with the deadline until which singleton containers may run. It is on the secrets tmpfs because
    /// it must not survive a reboot.
    pub fn lease(&self) -> PathBuf {
        self.secrets().join("lease")
    }

    /// Returns the directory in which shims share compiled seccomp filters.
    pub fn seccomp_cache(&self) -> PathBuf {
        self.run.join("seccomp")
    }

    /// Returns the scratch directory of a container's shim.
    pub fn shim_state(&self, id: ContainerId) -> PathBuf {
        self.shim_states().join(id.to_string())
    }

    /// Returns the parent of the shims' scratch directories.
    pub fn shim_states(&self) -> PathBuf {
        self.run.join("shim")
    }
}
