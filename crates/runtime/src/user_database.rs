//! Reads a container's `/etc/passwd` and `/etc/group` safely. The container controls these files, but the runtime reads
//! them with its own privileges.

use std::fs::File;
use std::io::{self, Read};

use model::user::{MAX_DATABASE_BYTES, UserDatabase};
use oci_spec::runtime::Process;
use rustix::fs::{FileType, Mode, OFlags};

use crate::descriptors::path_of;
use crate::error::{Error, Result};
use crate::file_kind::{PROCFS, SYSFS, is_null_device, is_on_fs};
use crate::rootfs::{KERNEL_DIRECTORIES, Rootfs, file_type, is_within};

const PASSWD: &str = "/etc/passwd";
const GROUP: &str = "/etc/group";

/// Reads the container's `/etc/passwd` and `/etc/group`. A missing file is treated as empty.
///
/// # Errors
/// Fails if either file is too large, is not a regular file, or resolves to a kernel file in `/dev`, `/proc` or `/sys`.
pub fn read(root: &Rootfs) -> Result<UserDatabase> {
    let read = |path| read_file(root, path).map_err(Error::io("read the container's", path));
    Ok(UserDatabase { passwd: read(PASSWD)?, group: read(GROUP)? })
}

/// Returns the environment of `process`, completed by [`ensure_home`].
#[must_use]
pub fn environment(process: &Process, root: &Rootfs) -> Vec<String> {
    let mut env = process.env().clone().unwrap_or_default();
    ensure_home(&mut env, process.user().uid(), root);
    env
}

/// Sets `HOME` in `env` to the home directory of `uid`, unless `HOME` already has a non-empty value. Falls back to `/`
/// if the passwd file cannot be read.
pub fn ensure_home(env: &mut Vec<String>, uid: u32, root: &Rootfs) {
    if env.iter().rev().find_map(|entry| entry.strip_prefix("HOME=")).is_some_and(|home| !home.is_empty()) {
        return;
    }
    let database = UserDatabase { passwd: read_file(root, PASSWD).unwrap_or_default(), group: String::new() };
    env.retain(|entry| !entry.starts_with("HOME="));
    env.push(format!("HOME={}", database.home(uid)));
}

fn read_file(root: &Rootfs, path: &str) -> io::Result<String> {
    let path = root.resolve(path)?;
    let is_kernel_file = KERNEL_DIRECTORIES.iter().any(|directory| is_within(&path, directory));
    if is_kernel_file && path != "/dev/null" && !is_within(&path, "/dev/shm") {
        return Err(io::Error::other(format!("it is a symlink to {path:?}")));
    }

    let Some(node) = root.lookup(&path)? else { return Ok(String::new()) };
    if is_null_device(&node) {
        return Ok(String::new());
    }

    // Checked before opening: the container's device rules may not apply to this process, and opening a device or
    // reading /proc/kmsg has effects on the host.
    if file_type(&node)? != FileType::RegularFile || is_on_fs(&node, PROCFS) || is_on_fs(&node, SYSFS) {
        return Err(io::Error::other("it is not a regular file"));
    }

    // Without O_NONBLOCK, a file lease held by the container would block the runtime.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path_of(&node), flags, Mode::empty())?);
    let mut bytes = Vec::new();
    if file.take(MAX_DATABASE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_DATABASE_BYTES {
        return Err(io::Error::other(format!("it is larger than {MAX_DATABASE_BYTES} bytes")));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
