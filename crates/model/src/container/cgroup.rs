//! The cgroup hierarchies of a host (cgroups(7)).

use std::path::PathBuf;

/// The directory in which hierarchies are mounted, on the host and in containers.
pub const ROOT: &str = "/sys/fs/cgroup";

/// The name of the child cgroup that a container with systemd may modify on cgroup v2. The container's limits are
/// enforced by the parent, which it cannot reach.
pub const DELEGATED_CHILD: &str = "container";

/// The cgroup v1 controllers under which every container gets a cgroup.
pub const V1_CONTROLLERS: [&str; 12] = [
    "blkio",
    "cpu",
    "cpuacct",
    "cpuset",
    "devices",
    "freezer",
    "hugetlb",
    "memory",
    "net_cls",
    "net_prio",
    "perf_event",
    "pids",
];

/// The character devices that every container may use: null, zero, full, random, urandom, tty, ptmx and all
/// pseudo-terminals. The console (5:1) is excluded because it is the host's. With a terminal, a container's
/// `/dev/console` is a pseudo-terminal.
pub const STANDARD_DEVICES: [(i64, Option<i64>); 8] =
    [(1, Some(3)), (1, Some(5)), (1, Some(7)), (1, Some(8)), (1, Some(9)), (5, Some(0)), (5, Some(2)), (136, None)];

/// A mounted cgroup hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hierarchy {
    /// The mount options of a v1 hierarchy, which include its controllers or its name. Empty for v2.
    pub options: Vec<String>,
    pub mount_point: PathBuf,
}

impl Hierarchy {
    /// Returns whether this is the cgroup v2 hierarchy.
    pub fn is_v2(&self) -> bool {
        self.options.is_empty()
    }

    /// Returns whether this is a v1 hierarchy with `controller`.
    pub fn has(&self, controller: &str) -> bool {
        self.options.iter().any(|option| option == controller)
    }

    /// Returns whether systemd tracks its units in this hierarchy.
    pub fn is_for_systemd(&self) -> bool {
        self.is_v2() || self.has("name=systemd")
    }
}
