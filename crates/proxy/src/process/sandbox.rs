//! Drops the proxy's privileges. Credentials belong to a thread, so this must happen before other threads start.

use std::os::fd::RawFd;
use std::path::Path;

use model::proxy::PROXY_UID;
use model::proxy::control::ACCESS_LOG_BYTES;
use rustix::io::Errno;
use rustix::process::{self, DumpableBehavior, Gid, Resource, Rlimit, Uid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};

use super::{StartError, failed};

/// The kernel's default for `fs.nr_open`.
const OPEN_FILES: u64 = 1 << 20;

/// Leaves the daemon's session, and closes any descriptors that the daemon inherited from its own parent.
pub fn detach() -> Result<(), StartError> {
    // This fails harmlessly for a session leader.
    let _ = process::setsid();
    let entries = std::fs::read_dir("/proc/self/fd").map_err(failed("list the open files"))?;
    let open: Vec<RawFd> = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    for descriptor in open.into_iter().filter(|descriptor| *descriptor > 2) {
        // The list includes the directory's own descriptor, which is already closed.
        let _ = nix::unistd::close(descriptor);
    }
    Ok(())
}

/// Raises the limit on open files, and returns the new limit.
pub fn raise_open_file_limit() -> usize {
    // Raising the hard limit needs CAP_SYS_RESOURCE, which a daemon in a container may lack.
    let hard = process::getrlimit(Resource::Nofile).maximum.unwrap_or(OPEN_FILES);
    let limit = [OPEN_FILES, hard].into_iter().find(|limit| set_limit(Resource::Nofile, *limit).is_ok());
    usize::try_from(limit.unwrap_or(hard)).unwrap_or(usize::MAX)
}

/// Confines the process to the empty directory `root` as [`PROXY_UID`], without capabilities.
pub fn enter(root: &Path) -> Result<(), StartError> {
    // This keeps a compromised proxy from growing its logs. It fails only if the limit is already lower.
    let _ = set_limit(Resource::Fsize, 2 * ACCESS_LOG_BYTES);
    set_limit(Resource::Core, 0).map_err(failed("disable core dumps"))?;
    process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    std::fs::create_dir_all(root).map_err(failed("create an empty root directory"))?;
    // The kernel also denies new user namespaces to a process in a chroot (unshare(2)).
    process::chroot(root).and_then(|()| process::chdir("/")).map_err(failed("change the root directory"))?;
    drop_credentials().map_err(failed("switch to an unprivileged user"))?;
    thread::set_no_new_privs(true).map_err(failed("set no_new_privs"))?;
    // Changing the user resets this flag, so it comes last.
    process::set_dumpable_behavior(DumpableBehavior::NotDumpable).map_err(failed("disable tracing"))
}

fn drop_credentials() -> Result<(), Errno> {
    for bit in 0..u64::BITS {
        match thread::remove_capability_from_bounding_set(CapabilitySet::from_bits_retain(1 << bit)) {
            // The kernel has no further capabilities.
            Err(Errno::INVAL) => break,
            result => result?,
        }
    }

    let user = Uid::from_raw(PROXY_UID);
    let group = Gid::from_raw(PROXY_UID);
    thread::set_thread_groups(&[])?;
    thread::set_thread_res_gid(group, group, group)?;
    thread::set_thread_res_uid(user, user, user)?;

    let none = CapabilitySet::empty();
    thread::set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })
}

fn set_limit(resource: Resource, limit: u64) -> Result<(), Errno> {
    process::setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) })
}
