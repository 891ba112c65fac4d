//! Gives a container its own session keyring (session-keyring(7)), so that it does not possess the caller's keys.

use std::ffi::{CStr, CString};

use nix::errno::Errno;

use crate::error::{Error, Result};

/// The default permissions of a named keyring, plus its owner's right to find it (keyctl_setperm(3)).
const JOINABLE: libc::c_ulong = 0x3f1b_0000;

/// The session keyring of a process.
#[derive(Debug, Clone, Copy)]
pub enum Keyring<'a> {
    /// The caller's keyring. A caller that starts all processes of one container calls [`join_new`] first.
    Inherit,
    /// The keyring with this name, which is created if necessary. Any process of the same user can join it.
    Named(&'a str),
}

impl Keyring<'_> {
    pub(crate) fn join(self, selinux_label: Option<&str>) -> Result<()> {
        let Self::Named(name) = self else { return Ok(()) };
        let name = CString::new(name).map_err(Error::system("name the session keyring"))?;
        let Some(serial) = join(Some(name.as_c_str()), selinux_label)? else { return Ok(()) };

        // SAFETY: this operation takes integers.
        let result = unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_SETPERM, serial, JOINABLE) };
        Errno::result(result).map(drop).map_err(Error::system("set the permissions of the session keyring"))
    }
}

/// Replaces the caller's session keyring with an empty one that has the container's SELinux label.
///
/// It has no name, so another container cannot join it. It belongs to the caller, so remapped containers do not use up
/// the quota of an ordinary user, which is 200 keys by default.
///
/// # Errors
/// Fails if keyrings are available but the kernel cannot create one.
pub fn join_new(selinux_label: Option<&str>) -> Result<()> {
    join(None, selinux_label).map(drop)
}

/// Returns the serial number of the keyring, if the process has changed to another one.
fn join(name: Option<&CStr>, selinux_label: Option<&str>) -> Result<Option<libc::c_long>> {
    if let Some(label) = selinux_label {
        // Without the label, the container only loses access to its keyring. The init process reports an invalid label.
        let _ = crate::labels::set_key_label(label);
    }

    let name = name.map_or(std::ptr::null(), CStr::as_ptr);
    // SAFETY: the only argument of this operation is the name, which may be null.
    let serial = unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, name) };

    match Errno::result(serial) {
        Ok(serial) => Ok((serial != 0).then_some(serial)),
        // The kernel has no keyrings, or Orca runs under a seccomp filter that denies them. The container inherits it.
        Err(Errno::ENOSYS | Errno::EPERM) => Ok(None),
        Err(Errno::EDQUOT) => Err(Error::KeyQuota),
        Err(errno) => Err(Error::system("create a session keyring")(errno)),
    }
}
