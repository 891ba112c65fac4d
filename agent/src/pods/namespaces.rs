//! What the containers of a pod share: namespaces, `/dev/shm` and `/etc` files. All functions block.
//!
//! Each namespace is kept by a bind mount, so a sandbox needs no process.

use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::Path;

use image::permissions::ensure_dir;
use model::NamespaceMode;
use net::netlink::netns;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};

use super::store::SandboxRecord;
use crate::mounts::etc_files::read_host_file;
use crate::paths::Paths;
use crate::record::SandboxId;
use crate::{Error, Result};

const KINDS: [&str; 3] = ["net", "ipc", "uts"];
/// The size is that of Docker and containerd.
const SHM_OPTIONS: &str = "mode=1777,size=65536k";

/// Creates the network namespace, in which plugins may then add IPv6 addresses.
pub(super) fn create_network(paths: &Paths, id: SandboxId) -> Result<()> {
    let path = paths.pod_namespace(id, "net");
    netns::create(&path)?;

    // The write fails if the kernel has no IPv6.
    let enable = || Ok(fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "0"));
    let _ = netns::within(&path, enable)?;
    Ok(())
}

/// Creates the IPC and UTS namespaces and `/dev/shm`, where the sandbox does not use the host's.
pub(super) fn create_others(paths: &Paths, record: &SandboxRecord, hostname: &str) -> Result<()> {
    let SandboxRecord { id, spec, .. } = record;
    on_thread(|| {
        if spec.network == NamespaceMode::Private {
            let path = paths.pod_namespace(*id, "uts");
            create(&path, "uts", CloneFlags::CLONE_NEWUTS).map_err(Error::io("create the namespace", &path))?;
            nix::unistd::sethostname(hostname).map_err(Error::io("set the hostname in", &path))?;
        }

        if spec.ipc == NamespaceMode::Private {
            let path = paths.pod_namespace(*id, "ipc");
            create(&path, "ipc", CloneFlags::CLONE_NEWIPC).map_err(Error::io("create the namespace", &path))?;

            let shm = paths.pod_shm(*id);
            let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
            ensure_dir(&shm, 0o700).map_err(Error::io("create", &shm))?;
            mount(Some("shm"), &shm, Some("tmpfs"), flags, Some(SHM_OPTIONS)).map_err(Error::io("mount", &shm))?;
        }
        Ok(())
    })
}

/// Moves the calling thread into a new namespace, and mounts that on `path`.
fn create(path: &Path, kind: &str, flag: CloneFlags) -> io::Result<()> {
    File::create_new(path)?;
    unshare(flag)?;
    let source = format!("/proc/thread-self/ns/{kind}");
    Ok(mount(Some(source.as_str()), path, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
}

/// Sets the sandbox's sysctls, which have been checked to belong to its own namespaces. Some name an interface, so this
/// comes after the plugins.
pub(super) fn set_sysctls(paths: &Paths, record: &SandboxRecord) -> Result<()> {
    if record.spec.sysctls.is_empty() {
        return Ok(());
    }

    on_thread(|| {
        let spec = &record.spec;
        let modes = [spec.network, spec.ipc, spec.network];
        for (kind, _) in KINDS.into_iter().zip(modes).filter(|(_, mode)| *mode == NamespaceMode::Private) {
            let path = paths.pod_namespace(record.id, kind);
            setns(netns::open(&path)?, CloneFlags::empty()).map_err(Error::io("enter", &path))?;
        }

        for (name, value) in &spec.sysctls {
            let written = fs::write(Path::new("/proc/sys").join(model::sysctl::path(name)), value);
            let invalid = |reason| Error::Spec { key: model::Setting::Sysctl, value: name.clone(), reason };
            written.map_err(|error| invalid(error.to_string()))?;
        }
        Ok(())
    })
}

/// Writes the `/etc` files. Without `resolv_conf`, the pod gets the host's.
pub(super) fn write_files(
    paths: &Paths,
    record: &SandboxRecord,
    hostname: &str,
    addresses: &[IpAddr],
    resolv_conf: Option<String>,
) -> Result<()> {
    let hosts = match record.spec.network {
        NamespaceMode::Host => read_host_file("/etc/hosts"),
        NamespaceMode::Private => record.spec.hosts(hostname, addresses),
    };
    let resolv_conf = resolv_conf.unwrap_or_else(|| read_host_file("/etc/resolv.conf"));

    let dir = paths.pod_files(record.id);
    ensure_dir(&dir, 0o700).map_err(Error::io("create", &dir))?;
    for (name, text) in [("hosts", hosts), ("hostname", format!("{hostname}\n")), ("resolv.conf", resolv_conf)] {
        fs::write(dir.join(name), text).map_err(Error::io("write", dir.join(name)))?;
    }
    Ok(())
}

/// Unmounts whatever exists of the namespaces and `/dev/shm`.
pub(super) fn remove(paths: &Paths, id: SandboxId) -> Result<()> {
    let shm = paths.pod_shm(id);
    match umount2(&shm, MntFlags::MNT_DETACH) {
        Ok(()) | Err(nix::Error::EINVAL | nix::Error::ENOENT) => {}
        Err(errno) => return Err(Error::io("unmount", &shm)(errno)),
    }
    // This also detaches the copies in the mount namespaces of other pods' shims, which would keep the memory.
    let _ = fs::remove_dir(&shm);

    KINDS.into_iter().try_for_each(|kind| Ok(netns::remove(&paths.pod_namespace(id, kind))?))
}

/// Runs `work` on a new thread, because namespaces are properties of a thread.
fn on_thread(work: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    let failed = || Error::Thread("changing a pod's namespaces");
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, work).map_err(|_| failed())?;
        thread.join().map_err(|_| failed())?
    })
}
