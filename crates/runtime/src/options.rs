//! What the caller decides in addition to the OCI configuration.

use std::path::Path;
use std::time::Duration;

use cgroup::Cgroup;

use crate::gate::Gate;
use crate::keyring::Keyring;
use crate::mount::BindSources;
use crate::seccomp::Filter;
use crate::stdio::Stdio;

/// The options of any process in a container.
pub struct ProcessOptions<'a> {
    /// The container's cgroup, which must exist. The runtime does not read `linux.cgroupsPath`.
    pub cgroup: &'a Cgroup,
    /// The standard streams, unless the process has a terminal.
    pub stdio: Stdio,
    /// The compiled form of `linux.seccomp`.
    pub filter: Option<&'a Filter>,
    pub keyring: Keyring<'a>,
    /// How many of the caller's descriptors the command inherits, starting at 3.
    pub preserved_fds: u32,
}

/// The options of a new container.
pub struct CreateOptions<'a> {
    /// The ID that hooks receive.
    pub id: &'a str,
    /// The absolute path from which the configuration's relative paths start.
    pub bundle: &'a Path,
    /// Where the process waits until it is started.
    pub gate: Gate,
    /// Whether to avoid pivot_root(2), which fails on a host that runs from an initramfs.
    pub no_pivot: bool,
    /// Whether to create a missing working directory.
    pub create_cwd: bool,
    /// How long to wait for each step of the process, which another process in its PID namespace can stop.
    pub step_timeout: Option<Duration>,
    /// The sources that the caller has opened in another mount namespace. The runtime opens the rest.
    pub sources: BindSources,
    pub process: ProcessOptions<'a>,
}
