//! The cgroup hierarchies of a host (cgroups(7)).

use std::path::{Path, PathBuf};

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

/// Parses the hierarchies from the contents of `/proc/self/mountinfo` (proc(5)).
///
/// A mount of only a part of a hierarchy counts if it is at the usual place, because that is all a container sees.
pub fn hierarchies(mountinfo: &str) -> Vec<Hierarchy> {
    let mut found: Vec<Hierarchy> = Vec::new();
    for line in mountinfo.lines() {
        let Some((mount, kind)) = line.split_once(" - cgroup") else { continue };
        let mut fields = mount.split(' ').skip(3);
        let (Some(root), Some(point)) = (fields.next(), fields.next().map(Path::new)) else { continue };
        let is_usual = point == Path::new(ROOT) || point.parent() == Some(Path::new(ROOT));
        if root != "/" && !is_usual || found.iter().any(|known| known.mount_point == point) {
            continue;
        }

        let options = match kind.starts_with("2 ") {
            true => Vec::new(),
            false => kind.split(' ').nth(2).unwrap_or_default().split(',').map(str::to_owned).collect(),
        };
        found.push(Hierarchy { options, mount_point: point.into() });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hierarchies_are_parsed_from_mountinfo() {
        let text = "25 1 254:0 / / rw - ext4 /dev/vda rw\n\
            30 25 0:26 / /sys/fs/cgroup/cpu,cpuacct rw,relatime shared:9 - cgroup cgroup rw,cpu,cpuacct\n\
            31 25 0:27 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw\n\
            32 25 0:26 /sub /elsewhere rw - cgroup cgroup rw,cpu,cpuacct\n\
            33 25 0:28 /outer/container /sys/fs/cgroup/systemd rw - cgroup cgroup rw,name=systemd\n";

        let [cpu, unified, systemd] = &hierarchies(text)[..] else { panic!("expected three hierarchies") };
        assert!(cpu.has("cpu"));
        assert!(cpu.has("cpuacct"));
        assert!(!cpu.is_for_systemd());
        assert!(unified.is_v2());
        assert!(unified.mount_point == Path::new("/sys/fs/cgroup/unified"));
        assert!(systemd.is_for_systemd());
        assert!(!systemd.is_v2());
    }
}
