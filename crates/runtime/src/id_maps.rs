//! Writes the ID mappings of user namespaces (user_namespaces(7)).

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::process::Command;

use nix::sched::CloneFlags;
use oci_spec::runtime::LinuxIdMapping;

use crate::error::{Error, Result};
use crate::fork::{self, Forked};

/// The mappings of a user namespace or an idmapped mount.
#[derive(Debug, Clone, Copy, Default)]
pub struct IdMaps<'a> {
    pub uids: &'a [LinuxIdMapping],
    pub gids: &'a [LinuxIdMapping],
}

impl IdMaps<'_> {
    /// Returns whether neither users nor groups are mapped.
    pub fn is_empty(&self) -> bool {
        self.uids.is_empty() && self.gids.is_empty()
    }

    /// Returns whether both users and groups are mapped.
    pub fn is_complete(&self) -> bool {
        !self.uids.is_empty() && !self.gids.is_empty()
    }
}

/// Sets the mappings of the new user namespace of process `pid`.
pub fn write(pid: i32, maps: IdMaps<'_>) -> Result<()> {
    // An ordinary user may map their own group only in a namespace that cannot drop groups.
    if !rustix::process::geteuid().is_root() && matches!(maps.gids, [only] if only.size() == 1) {
        fs::write(format!("/proc/{pid}/setgroups"), "deny").map_err(Error::system("deny setgroups"))?;
    }

    write_map(pid, "uid", maps.uids).map_err(Error::system("map the container's user IDs"))?;
    write_map(pid, "gid", maps.gids).map_err(Error::system("map the container's group IDs"))
}

fn write_map(pid: i32, kind: &str, ranges: &[LinuxIdMapping]) -> io::Result<()> {
    let line = |range: &LinuxIdMapping| format!("{} {} {}\n", range.container_id(), range.host_id(), range.size());
    let text: String = ranges.iter().map(line).collect();
    match fs::write(format!("/proc/{pid}/{kind}_map"), &text) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
        written => return written,
    }

    // These setuid programs grant the ranges in /etc/subuid and /etc/subgid.
    let program = format!("new{kind}map");
    match Command::new(&program).arg(pid.to_string()).args(text.split_whitespace()).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
        Err(error) => Err(io::Error::other(format!("{program}: {error}; install the uidmap package"))),
    }
}

/// Opens the user namespace of process `pid`.
pub fn namespace_of(pid: i32) -> Result<File> {
    File::open(format!("/proc/{pid}/ns/user")).map_err(Error::system("open a user namespace"))
}

/// Creates a user namespace that has `maps` and no processes.
pub fn new_namespace(maps: IdMaps<'_>) -> Result<File> {
    let (mut reader, writer) = io::pipe().map_err(Error::system("create a pipe"))?;
    // SAFETY: the crate's caller has one thread, and the flag shares nothing.
    let forked = unsafe { fork::fork(CloneFlags::CLONE_NEWUSER) }.map_err(Error::system("create a user namespace"))?;
    let Forked::Parent(child) = forked else {
        // Keep the namespace alive until the parent closes the pipe.
        drop(writer);
        let _ = reader.read_exact(&mut [0]);
        fork::exit(0)
    };

    let pid = child.as_raw_nonzero().get();
    let namespace = write(pid, maps).and_then(|()| namespace_of(pid));
    drop(writer);
    fork::reap(child);
    namespace
}
