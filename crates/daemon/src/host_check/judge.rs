//! Turns the facts about a host into findings with remedies. Pure.

use agent::conditions::Disk;
use agent::network::{Finding, check_conntrack, firewall_remedy, host_address_in, overlap_remedy};
use model::IpSubnet;
use model::ipam::{self, Families, IpamRequest};

use super::facts::{Facts, FileSystem, Owner, Port, PortUse, Subnets, Unknown};
use super::{Check, DaemonState, Level, Settings};
use crate::start_reserve::AMPLE_BYTES;

const MIN_KERNEL: (u32, u32) = (5, 10);
/// The first kernel that mounts overlayfs in a user namespace.
const MIN_ROOTLESS_KERNEL: (u32, u32) = (5, 11);

/// A kernel option without the prefix `CONFIG_`, and its module if it can be one.
type KernelOption = (&'static str, &'static str);

/// What needs kernel options, how severe their absence is, and the options.
pub const FEATURES: &[(&str, Level, &[KernelOption])] = &[
    (
        "containers",
        Level::Error,
        &[
            ("NET_NS", ""),
            ("PID_NS", ""),
            ("IPC_NS", ""),
            ("UTS_NS", ""),
            ("POSIX_MQUEUE", ""),
            ("SECCOMP_FILTER", ""),
            ("OVERLAY_FS", "overlay"),
        ],
    ),
    (
        "container networks",
        Level::Error,
        &[
            ("VETH", "veth"),
            ("BRIDGE", "bridge"),
            ("NF_TABLES", "nf_tables"),
            ("NFT_CT", "nft_ct"),
            ("NFT_NAT", "nft_nat"),
            ("NFT_MASQ", "nft_masq"),
            ("NFT_FIB_IPV4", "nft_fib_ipv4"),
            ("NFT_REJECT_IPV4", "nft_reject_ipv4"),
        ],
    ),
    (
        "load balancers",
        Level::Warning,
        &[("NFT_NUMGEN", "nft_numgen"), ("NFT_HASH", "nft_hash"), ("NF_CT_NETLINK", "nf_conntrack_netlink")],
    ),
    ("host firewall rules for published ports", Level::Warning, &[("NFT_DUP_IPV4", "nft_dup_ipv4")]),
    ("remapped users", Level::Warning, &[("USER_NS", "")]),
    ("clusters", Level::Warning, &[("VXLAN", "vxlan"), ("TUN", "tun")]),
];

/// The name of a check, and its subject.
#[derive(Clone, Copy)]
struct Topic<'a>(&'static str, &'a str);

impl Topic<'_> {
    fn ok(self, message: impl Into<String>) -> Check {
        let finding = Finding { hop: self.0, subject: self.1.into(), message: message.into(), advice: None };
        Check { level: Level::Ok, finding }
    }

    fn problem(self, level: Level, message: impl Into<String>, remedy: impl Into<String>) -> Check {
        Check { level, finding: Finding { advice: Some(remedy.into()), ..self.ok(message).finding } }
    }

    /// Reports a check that could not be made. `remedy` applies if a lack of privileges is not the reason.
    fn skipped(self, reason: &Unknown, remedy: &str) -> Check {
        match reason {
            Unknown::NeedsRoot => self.needs_root("this check needs root"),
            Unknown::Failed(reason) => self.problem(Level::Skipped, format!("not checked: {reason}"), remedy),
        }
    }

    fn needs_root(self, message: &str) -> Check {
        self.problem(Level::Skipped, message, "run the command again with sudo")
    }
}

/// Returns the findings, grouped by check.
pub fn judge(settings: &Settings, facts: &Facts) -> Vec<Check> {
    let mut all = vec![daemon(&settings.daemon)];
    all.extend(kernel(facts));
    all.extend(features(facts));
    if settings.rootless.is_some() {
        all.extend(rootless(facts));
    }
    all.extend(cgroups(facts));
    all.extend(storage(settings, facts));
    all.push(clock(facts));
    // The host forwards no packets for a rootless daemon.
    if settings.rootless.is_none() {
        all.extend(firewall(facts));
    }
    all.extend(facts.ports.iter().map(port));
    all.extend(subnets(settings, facts));
    all
}

fn daemon(state: &DaemonState) -> Check {
    let topic = Topic("daemon", "");
    match state {
        DaemonState::Running(_) => topic.ok("running; using its settings"),
        DaemonState::Stopped => topic.ok("not running; using the configuration file"),
        DaemonState::Denied => topic.needs_root("reading its settings needs root; using the configuration file"),
        DaemonState::Failing(reason) => topic.problem(
            Level::Warning,
            format!("cannot read its settings ({reason}); using the configuration file"),
            "see the daemon's log: `journalctl -u orca`",
        ),
    }
}

fn kernel(facts: &Facts) -> Vec<Check> {
    let topic = Topic("kernel", "version");
    let name = |(major, minor): (u32, u32)| format!("Linux {major}.{minor}");
    let mut all = vec![if facts.kernel < MIN_KERNEL {
        let remedy = format!("upgrade to {} or later", name(MIN_KERNEL));
        topic.problem(Level::Error, format!("{} is too old", name(facts.kernel)), remedy)
    } else {
        topic.ok(name(facts.kernel))
    }];

    for capability in ["SYS_ADMIN", "NET_ADMIN"] {
        if !facts.capabilities.contains(capability) {
            let remedy = "run Orca on the host itself, or in a privileged container";
            all.push(Topic("kernel", capability).problem(Level::Error, "even root lacks this capability", remedy));
        }
    }

    let conntrack = facts.conntrack.filter(|(_, max)| *max > 0).and_then(|(used, max)| check_conntrack(used, max));
    all.extend(conntrack.map(|finding| Check { level: Level::Warning, finding }));
    all
}

fn features(facts: &Facts) -> Vec<Check> {
    let topic = Topic("kernel", "features");
    let config = match &facts.kernel_config {
        Ok(config) => config,
        Err(reason) => return vec![topic.skipped(reason, "run `modprobe configs` to provide /proc/config.gz")],
    };

    let mut needed = FEATURES.to_vec();
    if facts.unified_cgroups {
        needed.push(("containers on cgroup v2", Level::Error, &[("CGROUP_BPF", "")]));
    }

    let mut all = Vec::new();
    let mut missing_modules = Vec::new();
    for (users, level, options) in needed {
        for &(option, module) in options {
            let key = format!("CONFIG_{option}=");
            match config.lines().find_map(|line| line.strip_prefix(&key)) {
                Some("m") if !facts.modules.contains(module) => missing_modules.push(module),
                Some("y" | "m") => {}
                _ => all.push(topic.problem(
                    level,
                    format!("the kernel lacks CONFIG_{option}, which {users} need"),
                    "boot your distribution's standard kernel, or build one with this option",
                )),
            }
        }
    }

    // This is a warning, because a node in a container does not see the modules that its host can load.
    if !missing_modules.is_empty() {
        all.push(topic.problem(
            Level::Warning,
            format!("modules are neither loaded nor installed: {}", missing_modules.join(", ")),
            "reboot if the kernel was upgraded, or install the package with its extra modules",
        ));
    }
    if all.is_empty() {
        all.push(topic.ok("namespaces, seccomp, overlayfs, bridges and nftables are available"));
    }
    all
}

fn rootless(facts: &Facts) -> Vec<Check> {
    let topic = Topic("rootless", "");
    let problems = facts.rootless_problems.iter();
    let mut all: Vec<Check> = problems.map(|it| topic.problem(Level::Error, &it.reason, &it.remedy)).collect();
    if facts.kernel < MIN_ROOTLESS_KERNEL {
        all.push(topic.problem(Level::Error, "overlayfs needs root", "upgrade to Linux 5.11 or later"));
    }
    if all.is_empty() {
        all.push(topic.ok("user namespaces, subordinate IDs and pasta are available"));
    }
    if facts.is_root_private {
        let problem =
            "/ is not a shared mount, so containers do not see disks that are mounted after the daemon started";
        all.push(topic.problem(Level::Warning, problem, "run `sudo mount --make-rshared /` at boot"));
    }
    if facts.is_pasta_outdated {
        let problem = "with this old pasta, connections to closed outside ports time out instead of being refused";
        let remedy = "install passt 2025-05 or later: upgrade to Debian 13, or build it from https://passt.top";
        all.push(topic.problem(Level::Warning, problem, remedy));
    }
    all
}

fn cgroups(facts: &Facts) -> Vec<Check> {
    let topic = Topic("cgroups", "");
    if let Some(remedy) = facts.delegation_remedy {
        let mut missing = vec!["cpu", "cpuset", "io", "memory", "pids"];
        missing.retain(|name| !facts.controllers.contains(*name));
        if !missing.is_empty() {
            let problem = format!("not delegated to this user, so their limits have no effect: {}", missing.join(", "));
            return vec![topic.problem(Level::Warning, problem, remedy)];
        }
    }

    if !facts.unified_cgroups && facts.controllers.is_empty() {
        let remedy = "run `mount -t cgroup2 none /sys/fs/cgroup`, and have the init system do so at boot";
        return vec![topic.problem(Level::Error, "no cgroup hierarchy is mounted", remedy)];
    }

    let mut needed = vec![
        ("cpu", Level::Warning, "CPU limits have no effect"),
        ("cpuset", Level::Warning, "containers cannot be pinned to CPUs"),
        ("memory", Level::Warning, "memory limits have no effect"),
        ("pids", Level::Warning, "process limits have no effect"),
        (if facts.unified_cgroups { "io" } else { "blkio" }, Level::Warning, "I/O limits have no effect"),
    ];
    if !facts.unified_cgroups {
        needed.push(("freezer", Level::Warning, "containers cannot be paused"));
        needed.push(("devices", Level::Error, "containers cannot be kept from the host's devices"));
    }

    let mut all = vec![topic.ok(if facts.unified_cgroups { "cgroup v2 is mounted" } else { "cgroup v1 is mounted" })];
    for (name, level, effect) in needed.into_iter().filter(|(name, ..)| !facts.controllers.contains(*name)) {
        let remedy = format!(
            "boot without `cgroup_disable={name}` (on Raspberry Pi OS, with `cgroup_enable={name}`); in a container, have the host delegate the controller"
        );
        all.push(Topic("cgroups", name).problem(level, format!("the controller is missing: {effect}"), remedy));
    }

    if !facts.swap_accounting && facts.controllers.contains("memory") {
        let remedy = "boot with `swapaccount=1`";
        all.push(Topic("cgroups", "swap").problem(Level::Warning, "swap limits have no effect", remedy));
    }
    all
}

fn storage(settings: &Settings, facts: &Facts) -> Vec<Check> {
    let path = settings.data_dir.display().to_string();
    let topic = Topic("storage", &path);
    let mut all = match &facts.file_system {
        Ok(found) => vec![file_system(topic, found), free_space(topic, found.disk)],
        Err(Unknown::NeedsRoot) => vec![topic.needs_root("this check needs root")],
        Err(Unknown::Failed(reason)) => {
            vec![topic.problem(Level::Error, reason, "check the path and its mount, and see `dmesg`")]
        }
    };

    let topic = Topic("storage", "state files");
    let remedy = "follow the runbook for state files (docs/runbooks/damaged-file.md)";
    match &facts.damage {
        Ok(None) => {}
        Ok(Some(damage)) => all.push(topic.problem(Level::Error, damage, remedy)),
        Err(reason) => all.push(topic.skipped(reason, remedy)),
    }
    all
}

fn file_system(topic: Topic<'_>, found: &FileSystem) -> Check {
    let remedy = "mount an ext4, XFS or Btrfs file system there, or choose another data-root";
    if !found.is_directory {
        let remedy = "move the file away, or choose another data-root";
        return topic.problem(Level::Error, "a part of the path is not a directory", remedy);
    }
    if found.is_read_only {
        let remedy = "look for disk errors in `dmesg` and remount it, or choose another data-root";
        return topic.problem(Level::Error, "the file system is read-only", remedy);
    }

    let unusable = |name: &str| topic.problem(Level::Error, format!("{name} cannot hold containers' layers"), remedy);
    let usable = |name: &str| {
        if found.lacks_entry_types {
            let remedy = "format it again, with `mkfs.xfs -n ftype=1` or `mkfs.ext4`, or choose another data-root";
            return topic.problem(Level::Error, format!("{name} lacks d_type, which overlayfs needs"), remedy);
        }
        topic.ok(format!("the file system is {name}"))
    };

    match found.magic {
        0xef53 => usable("ext4"),
        0x5846_5342 => usable("XFS"),
        0x9123_683e => usable("Btrfs"),
        0xf2f5_2010 => usable("F2FS"),
        0x794c_7630 => unusable("overlayfs"),
        0x6969 => unusable("NFS"),
        0xff53_4d42 | 0xfe53_4d42 => unusable("SMB"),
        0x4d44 | 0x2011_bab0 => unusable("FAT"),
        0xf15f => unusable("eCryptfs"),
        0x0102_1994 => topic.problem(Level::Warning, "tmpfs loses all state and volumes at a reboot", remedy),
        0x2fc1_2fc1 => topic.problem(
            Level::Warning,
            "ZFS supports overlayfs only since OpenZFS 2.2",
            "upgrade if `zfs version` shows an older release",
        ),
        magic => {
            topic.problem(Level::Warning, format!("file system type {magic:#x} may not support overlayfs"), remedy)
        }
    }
}

fn free_space(topic: Topic<'_>, disk: Disk) -> Check {
    let Disk { bytes, inodes } = disk;
    if bytes.total == 0 {
        return topic.ok("the file system reports no size limit");
    }

    let free_inodes = if inodes.total == 0 { String::new() } else { format!(" and {} inodes", inodes.free) };
    let free = format!("{} of {} MiB{free_inodes} are free", bytes.free >> 20, bytes.total >> 20);
    let remedy = "enlarge the file system, or free some space; see `orca system df` and `orca system prune`";
    if bytes.free < AMPLE_BYTES || inodes.total > 0 && inodes.free == 0 {
        topic.problem(Level::Error, format!("the disk is full: {free}"), remedy)
    } else if disk.is_low(false) {
        topic.problem(Level::Warning, format!("the disk is under pressure: {free}"), remedy)
    } else {
        topic.ok(free)
    }
}

fn clock(facts: &Facts) -> Check {
    let topic = Topic("clock", "");
    match &facts.is_clock_synchronized {
        Ok(true) => topic.ok("synchronized"),
        Ok(false) => topic.problem(
            Level::Warning,
            "not synchronized: certificates and scheduled jobs depend on the time",
            "run `timedatectl set-ntp true`, or install chrony",
        ),
        Err(reason) => topic.skipped(reason, "check it with `timedatectl`"),
    }
}

fn firewall(facts: &Facts) -> Vec<Check> {
    let topic = Topic("firewall", "");
    let policy = match &facts.firewall {
        Ok(policy) => policy,
        Err(reason) => {
            return vec![topic.skipped(reason, "fix the other errors, and check that `nft list ruleset` works")];
        }
    };

    let mut all = Vec::new();
    for chain in &policy.blocking {
        // The remedy names interfaces that do not exist before the first start, so this must not stop an installation.
        let (level, remedy) = match &facts.device_prefix {
            Some(devices) => {
                (Level::Error, format!("to allow interfaces {devices}*, {}", firewall_remedy(chain, devices)))
            }
            None => (Level::Warning, "start the daemon, then run this command again for the rule to add".to_owned()),
        };
        all.push(Topic("firewall", chain).problem(
            level,
            "rejects the packets that are forwarded for containers",
            remedy,
        ));
    }

    if let Some(conflict) = policy.forward_rules.conflict() {
        let message = format!("ports cannot be published: {conflict}");
        all.push(Topic("firewall", "forward rules").problem(Level::Error, message, conflict.remedy()));
    }

    let without_rule = facts.ports.iter().filter(|port| !facts.ports_with_rule.contains(&port.number));
    let closed = Vec::from_iter(without_rule.map(|port| format!("{}/{}", port.number, port.protocol)));
    for chain in &policy.default_deny_input {
        let topic = Topic("firewall", chain);
        all.push(match closed.first() {
            None => topic.ok("has rules for Orca's ports; each port that you publish needs one too"),
            Some(first) => topic.problem(
                Level::Warning,
                format!("rejects incoming traffic by default, and has no rule for {}", closed.join(", ")),
                format!(
                    "allow those that you use, and each published port, for example with `ufw allow {first}` or \
                     `firewall-cmd --add-port={first}`"
                ),
            ),
        });
    }

    if all.is_empty() {
        all.push(topic.ok("no default policy blocks container traffic"));
    }
    all
}

fn port(port: &Port) -> Check {
    let name = format!("{}/{}", port.number, port.protocol);
    let topic = Topic("ports", &name);
    let (user, command) = match port.usage {
        PortUse::Proxy => ("the HTTP proxy", "orca swarm update --proxy-http-port PORT --proxy-https-port PORT"),
        PortUse::Cluster => ("cluster management", "orca daemon --listen-addr ADDRESS:PORT"),
        PortUse::Mesh => ("traffic between nodes", "orca swarm init --data-path-port PORT"),
    };

    if let Some(denial) = &port.denial {
        let remedy = format!("{denial}. To choose other ports, run `{command}`");
        return topic.problem(Level::Warning, format!("reserved for root, and so not available for {user}"), remedy);
    }

    match port.owners.iter().find(|owner| **owner != Owner::Orca) {
        Some(Owner::Other(program)) => topic.problem(
            Level::Warning,
            format!("used by {program}, and so not available for {user}"),
            format!("stop that program, or choose another port with `{command}`"),
        ),
        Some(_) => topic.needs_root("in use; finding out whether by Orca needs root"),
        None if port.owners.is_empty() => topic.ok(format!("free for {user}")),
        None => topic.ok("used by Orca"),
    }
}

fn subnets(settings: &Settings, facts: &Facts) -> Vec<Check> {
    let topic = Topic("subnets", "local pools");
    let Subnets { host, space } = match &facts.subnets {
        Ok(subnets) => subnets,
        Err(reason) => return vec![topic.skipped(reason, "compare the address pools with `ip route`")],
    };
    let overlap = |subnet: IpSubnet| {
        let (other, device) = host.iter().find(|(other, _)| other.overlaps(&subnet))?;
        Some(format!("{subnet} overlaps {other} of interface {device}"))
    };

    // A pool that overlaps only in part is fine, because the daemon skips the host's subnets.
    let next = ipam::pools(Families::V4, &IpamRequest::default(), space).unwrap_or_default();
    let mut all = vec![match next.first() {
        Some(range) => topic.ok(format!("{} is free for a network", range.subnet)),
        None => topic.problem(
            if settings.networks.is_empty() { Level::Error } else { Level::Warning },
            "every subnet overlaps a network, or a route or name server of the host",
            "give the daemon an unused range with --default-address-pool, or run `orca network prune`",
        ),
    }];

    for (name, subnet) in &settings.networks {
        let Some(message) = overlap(*subnet) else { continue };
        let level = if host_address_in(*subnet, host).is_some() { Level::Error } else { Level::Warning };
        all.push(Topic("subnets", name).problem(level, message, overlap_remedy(name)));
    }

    if !settings.is_in_cluster && settings.rootless.is_none() {
        let remedy =
            "if this host will be in a cluster, choose a range with `orca swarm init --default-addr-pool SUBNET`";
        let found = manager::scheduling::allocator::default_pools().into_iter().filter_map(|pool| overlap(pool.base));
        all.extend(found.map(|message| Topic("subnets", "cluster pool").problem(Level::Warning, message, remedy)));
    }
    all
}
