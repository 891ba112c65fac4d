//! Validates and sets a container's sysctls.

use nix::sched::CloneFlags;
use oci_spec::runtime::Linux;

use crate::error::{Error, Result};
use crate::namespaces::Namespaces;
use crate::procfs::Procfs;
use crate::rootfs::Rootfs;

/// A sysctl that belongs to one of the container's namespaces.
pub struct Sysctl<'a> {
    name: &'a str,
    /// The path below `/proc/sys`.
    path: String,
    value: &'a str,
}

/// Returns the sysctls in the order in which to set them, or fails if one would change the host.
pub fn parse<'a>(linux: &'a Linux, namespaces: &Namespaces) -> Result<Vec<Sysctl<'a>>> {
    let mut sysctls = Vec::new();
    for (name, value) in linux.sysctl().iter().flatten() {
        let path = model::sysctl::path(name);
        if !namespace_of(&path).is_some_and(|kind| namespaces.has(kind)) {
            let reason = format!("{name} is not in a namespace of the container, so it would change the host");
            return Err(Error::invalid("linux.sysctl", reason));
        }
        sysctls.push(Sysctl { name, path, value });
    }

    // Names sort from general to specific: `conf.all` comes before `conf.eth0`, which it would overwrite.
    sysctls.sort_unstable_by(|one, other| one.path.cmp(&other.path));
    Ok(sysctls)
}

/// Writes the sysctls of the calling process's namespaces.
pub fn apply(sysctls: &[Sysctl<'_>], root: &Rootfs) -> Result<()> {
    if sysctls.is_empty() {
        return Ok(());
    }

    let procfs = Procfs::open(root).map_err(Error::system("set sysctls"))?;
    for sysctl in sysctls {
        procfs.write(&format!("sys/{}", sysctl.path), sysctl.value).map_err(Error::io("set sysctl", sysctl.name))?;
    }
    Ok(())
}

fn namespace_of(path: &str) -> Option<CloneFlags> {
    let parts: Vec<&str> = path.split('/').collect();
    match parts[..] {
        _ if parts.contains(&"..") => None,
        ["net", ..] => Some(CloneFlags::CLONE_NEWNET),
        ["user", _] => Some(CloneFlags::CLONE_NEWUSER),
        ["kernel", "domainname" | "hostname"] => Some(CloneFlags::CLONE_NEWUTS),
        ["kernel", "msgmax" | "msgmnb" | "msgmni" | "sem" | "shmall" | "shmmax" | "shmmni" | "shm_rmid_forced"]
        | ["fs", "mqueue", _] => Some(CloneFlags::CLONE_NEWIPC),
        _ => None,
    }
}
