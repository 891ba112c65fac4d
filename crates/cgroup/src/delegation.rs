//! The cgroups that systemd or a container engine manages inside a container.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::chown;

use model::cgroup::DELEGATED_CHILD;
use model::shim::IdMap;

use crate::Cgroup;
use crate::error::{Error, Result};

/// The cgroup v2 files in which a runtime sets limits and weights.
const LIMIT_FILES: [&str; 11] = [
    "cpu.max",
    "cpu.weight",
    "cpuset.cpus",
    "cpuset.mems",
    "io.bfq.weight",
    "io.max",
    "io.weight",
    "memory.low",
    "memory.max",
    "memory.swap.max",
    "pids.max",
];
/// The number of cgroups that a container may create. The kernel has only 65,535 memory cgroups for the whole host.
const MAX_DESCENDANTS: &str = "4096";

impl Cgroup {
    /// Hands the child cgroup that the runtime has created over to the container, whose IDs `users` maps. The child's
    /// limits are first copied to this cgroup, where the container cannot raise them. Only for cgroup v2.
    ///
    /// # Errors
    /// Fails if a limit cannot be copied. The container must not start in that case.
    pub fn delegate_child(&self, users: Option<&IdMap>) -> Result<()> {
        if self.is_none() {
            return Ok(());
        }

        let parent = self.require("cgroup2", "delegate")?;
        let child = parent.join(DELEGATED_CHILD);
        let write = |file: &str, value: &str| {
            let path = parent.join(file);
            fs::write(&path, value).map_err(Error::io("write", &path))
        };

        for file in LIMIT_FILES {
            let path = child.join(file);
            let limits = match fs::read_to_string(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                read => read.map_err(Error::io("read", &path))?,
            };
            // The I/O files have a line for each device, and accept one line per write.
            limits.lines().filter(|line| !line.is_empty()).try_for_each(|line| write(file, line))?;
        }

        write("cgroup.max.descendants", MAX_DESCENDANTS)?;
        let Some(users) = users else { return Ok(()) };
        for file in ["", "cgroup.procs", "cgroup.subtree_control", "cgroup.threads"] {
            let path = child.join(file);
            chown(&path, users.uid(0), users.gid(0)).map_err(Error::io("set the owner of", &path))?;
        }
        Ok(())
    }
}
