//! Mounts, masked paths and read-only paths.

use std::path::PathBuf;

use model::cgroup::ROOT as CGROUP_DIR;
use model::{IpcMode, PidMode};
use oci_spec::runtime::{Mount, MountBuilder};

use super::{BundleInput, CgroupAccess, HostDevice, MountPoint, has_private_cgroupns, systemd};
use crate::Result;

const DEV_DIR: &str = "/dev";
/// The devices that the runtime provides in every container.
const STANDARD_DEVICES: [&str; 6] = ["/dev/full", "/dev/null", "/dev/random", "/dev/tty", "/dev/urandom", "/dev/zero"];
/// The first kernel version that supports recursive read-only mounts (mount_setattr(2)).
pub const RECURSIVE_READ_ONLY: (u32, u32) = (5, 12);
/// Docker's default size of `/dev/shm`, in bytes.
const SHM_SIZE: u64 = 64 << 20;

/// Returns the kernel paths to mask in a container and those to make read-only. If `visible` is true, nothing is
/// restricted and both lists are empty.
pub fn masked_and_readonly_paths(visible: bool) -> (Vec<String>, Vec<String>) {
    if visible {
        return (Vec::new(), Vec::new());
    }
    let owned = |paths: &[&str]| paths.iter().map(ToString::to_string).collect();
    (owned(&model::MASKED_PATHS), owned(&model::READ_ONLY_PATHS))
}

/// Returns whether the mount uses shared or slave propagation, in which case the container's root must not be a private
/// mount.
pub fn needs_propagation(point: &MountPoint) -> bool {
    point.options.iter().any(|option| matches!(option.as_str(), "shared" | "rshared" | "slave" | "rslave"))
}

/// Returns all mounts: the kernel filesystems first, then the container's own, with parents before children. A user's
/// mount replaces a kernel mount with the same target.
pub fn mounts(input: &BundleInput<'_>) -> Result<Vec<Mount>> {
    let adjusted = systemd::adjust_mounts(input.spec, input.mounts);
    let mut own: Vec<&MountPoint> = adjusted.iter().collect();
    own.sort_by_key(|mount| mount.target.split('/').filter(|part| !part.is_empty()).count());
    let is_at = |point: &MountPoint, target: &str| point.target.trim_end_matches('/') == target;
    let of = |point: &MountPoint| mount(&point.target, point.kind, point.source.clone(), point.options.clone());

    // A user's `/dev` mount must come before `/dev/pts` and `/dev/shm`, which are mounted inside it.
    let devices = own.iter().position(|point| is_at(point, DEV_DIR)).map(|index| own.remove(index));
    let replaced = |target: &str| own.iter().any(|point| is_at(point, target));
    let mut mounts = Vec::new();
    for (target, kind, source, options) in kernel_mounts(input) {
        match devices {
            Some(point) if target == DEV_DIR => mounts.push(of(point)?),
            _ if replaced(target) => {}
            _ => mounts.push(mount(target, kind, source, options)?),
        }
    }

    if !replaced(CGROUP_DIR) && input.host.cgroup_access != CgroupAccess::None {
        for (target, kind, source, options) in cgroup_mounts(input) {
            mounts.push(mount(&target, kind, source, options)?);
        }
    }

    for point in &own {
        mounts.push(of(point)?);
    }

    // Like device nodes, these come last, so that a mount on a parent directory does not hide them.
    if input.binds_devices() {
        let options = || ["bind", "nosuid", "noexec"].map(String::from).to_vec();
        let is_standard = |it: &HostDevice| it.source == it.target && STANDARD_DEVICES.contains(&it.target.as_str());
        for device in input.devices.iter().filter(|device| !is_standard(device) && !replaced(&device.target)) {
            mounts.push(mount(&device.target, "bind", device.source.clone().into(), options())?);
        }
    }
    Ok(mounts)
}

fn mount(target: &str, kind: &str, source: PathBuf, options: Vec<String>) -> Result<Mount> {
    Ok(MountBuilder::default().destination(target).typ(kind).source(source).options(options).build()?)
}

type KernelMount = (&'static str, &'static str, PathBuf, Vec<String>);

fn kernel_mounts(input: &BundleInput<'_>) -> Vec<KernelMount> {
    let access = if input.spec.privileged { "rw" } else { "ro" };
    let mut mounts = vec![
        kernel_mount("/proc", "proc", "proc", "nosuid,noexec,nodev"),
        kernel_mount(DEV_DIR, "tmpfs", "tmpfs", "nosuid,strictatime,mode=755,size=65536k"),
        kernel_mount("/dev/pts", "devpts", "devpts", "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5"),
        kernel_mount("/sys", "sysfs", "sysfs", &format!("nosuid,noexec,nodev,{access}")),
    ];
    mounts.extend(ipc_mounts(input));
    if input.host.rootless.is_none() {
        return mounts;
    }
    mounts.into_iter().flat_map(|mount| without_root(mount, input)).collect()
}

/// Replaces a file system that shows one of the host's namespaces, which only root may mount, with the host's mount.
fn without_root(mount: KernelMount, input: &BundleInput<'_>) -> Vec<KernelMount> {
    let (target, kind, ..) = mount;
    let bind = |access: &str| kernel_mount(target, "bind", target, &format!("rbind,nosuid,noexec,nodev,{access}"));
    let has_queues = input.host.unprivileged.as_ref().is_some_and(|daemon| daemon.has_queues);

    match kind {
        "proc" if input.spec.pid == PidMode::Host => vec![bind("rw")],
        "mqueue" if input.spec.ipc == IpcMode::Host => Vec::from_iter(has_queues.then(|| bind("rw"))),
        // The bind includes the host's cgroups, some of which the user can write to (CVE-2023-25809).
        "sysfs" if input.netns.is_none() => {
            vec![bind(read_only(input)), kernel_mount(CGROUP_DIR, "tmpfs", "tmpfs", "nosuid,noexec,nodev,size=4k")]
        }
        _ => vec![mount],
    }
}

fn read_only(input: &BundleInput<'_>) -> &'static str {
    if input.host.kernel >= RECURSIVE_READ_ONLY { "rro" } else { "ro" }
}

/// Returns the mounts that expose the container's cgroups.
///
/// On cgroup v1, the container's own cgroup directories are bind-mounted, because a fresh mount of a v1 hierarchy would
/// be writable regardless of its options. A container with a user namespace gets no v1 mounts: its bind mount sources
/// must be staged in advance, but the cgroup directories are only created with the container.
fn cgroup_mounts(input: &BundleInput<'_>) -> Vec<(String, &'static str, PathBuf, Vec<String>)> {
    let is_delegated = systemd::has_delegated_cgroup(input.spec);
    // `has_limits` marks a cgroup whose files enforce the container's limits.
    let access = |has_limits: bool| match is_delegated {
        _ if input.spec.privileged => "rw",
        true if !has_limits => "rw",
        false if input.spec.security.writable_cgroups => "rw",
        _ => "ro",
    };

    let options = |text: String| text.split(',').map(String::from).collect();
    let safe = "nosuid,noexec,nodev";
    if input.host.unified_cgroups && input.host.rootless.is_some() && !has_private_cgroupns(input.spec, input.host) {
        let access = if input.spec.privileged { "rw" } else { read_only(input) };
        return vec![(CGROUP_DIR.into(), "bind", CGROUP_DIR.into(), options(format!("rbind,{safe},{access}")))];
    }
    if input.host.unified_cgroups {
        return vec![(
            CGROUP_DIR.into(),
            "cgroup",
            "cgroup".into(),
            options(format!("{safe},relatime,{}", access(false))),
        )];
    }

    let hierarchies = input.host.cgroup_hierarchies.iter().filter(|_| input.users.is_none());
    let below = input.cgroup.strip_prefix("/").unwrap_or(input.cgroup);
    let bind = |(name, point): (&String, &PathBuf)| {
        let access = access(!matches!(name.as_str(), "systemd" | "unified"));
        (format!("{CGROUP_DIR}/{name}"), "bind", point.join(below), options(format!("bind,{safe},{access}")))
    };
    let binds: Vec<_> = hierarchies.map(bind).collect();
    if binds.is_empty() {
        return binds;
    }

    // The tmpfs must stay writable until everything is mounted. Limit its inodes so that nothing else can be created in
    // it.
    let directory = options(format!("{safe},mode=755,size=4k,nr_inodes={}", binds.len() + 1));
    [(CGROUP_DIR.into(), "tmpfs", "tmpfs".into(), directory)].into_iter().chain(binds).collect()
}

fn kernel_mount(target: &'static str, kind: &'static str, source: &str, options: &str) -> KernelMount {
    (target, kind, source.into(), options.split(',').map(String::from).collect())
}

/// Returns the mounts for `/dev/mqueue` and `/dev/shm`. `/dev/shm` is a separate filesystem, so sharing the IPC
/// namespace does not share it automatically.
fn ipc_mounts(input: &BundleInput<'_>) -> Vec<KernelMount> {
    let queues = || kernel_mount("/dev/mqueue", "mqueue", "mqueue", "nosuid,noexec,nodev");
    match input.spec.ipc {
        IpcMode::None => vec![queues()],
        IpcMode::Private | IpcMode::Shareable => {
            let size = input.spec.shm_size.filter(|size| *size > 0).unwrap_or(SHM_SIZE);
            let options = format!("nosuid,noexec,nodev,mode=1777,size={size}");
            vec![queues(), kernel_mount("/dev/shm", "tmpfs", "shm", &options)]
        }
        IpcMode::Host => vec![
            // A new mqueue mount shows the queues of the IPC namespace, regardless of what the host has at
            // `/dev/mqueue`.
            queues(),
            kernel_mount("/dev/shm", "bind", "/dev/shm", "rbind,nosuid,noexec,nodev"),
        ],
        IpcMode::Container(_) => {
            let mut shm = kernel_mount("/dev/shm", "bind", "", "rbind,nosuid,noexec,nodev");
            shm.2 = input.shm.into();
            vec![queues(), shm]
        }
    }
}
