//! Changes the user and groups of the process (credentials(7)).

use nix::errno::Errno;
use nix::sys::prctl::{set_dumpable, set_keepcaps};
use nix::unistd::{Gid, Uid, setgroups, setresgid, setresuid};
use oci_spec::runtime::User;

use crate::error::{Error, Result};
use crate::namespaces::Namespaces;

/// Becomes root of the container's user namespace, if it has one. The caller's IDs are usually not mapped there.
pub fn become_root(namespaces: &Namespaces) -> Result<()> {
    if !namespaces.has_user() {
        return Ok(());
    }
    set_ids(Uid::from_raw(0), Gid::from_raw(0), &[]).map_err(Error::system("become root of the user namespace"))
}

/// Becomes `user`, but keeps the permitted capabilities.
pub fn become_user(user: &User) -> Result<()> {
    let groups: Vec<Gid> = user.additional_gids().iter().flatten().copied().map(Gid::from_raw).collect();
    set_ids(Uid::from_raw(user.uid()), Gid::from_raw(user.gid()), &groups).map_err(Error::system("set user and groups"))
}

fn set_ids(uid: Uid, gid: Gid, groups: &[Gid]) -> nix::Result<()> {
    match setgroups(groups) {
        // A user namespace that an ordinary user has mapped denies the call.
        Err(Errno::EPERM) if groups.iter().all(|group| *group == gid) => {}
        result => result?,
    }

    set_keepcaps(true)?;
    setresgid(gid, gid, gid)?;
    setresuid(uid, uid, uid)?;
    // Changing IDs resets the flag to fs.suid_dumpable. The container must not trace this process (CVE-2016-9962).
    set_dumpable(false)?;
    set_keepcaps(false)
}
