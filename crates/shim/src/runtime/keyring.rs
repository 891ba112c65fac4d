//! Gives a container its own session keyring (session-keyring(7)), so that it does not possess the daemon's keys.
//!
//! The shim joins the keyring, and the init process and every exec inherit it. runc has no such parent process, so it
//! names the keyring and lets other processes join it. This one has no name, so another container cannot. It belongs to
//! the host's root, so remapped containers do not use up the quota of an ordinary user, which is 200 keys by default.

use nix::errno::Errno;

use crate::error::{Result, ShimError};

/// Replaces the session keyring of this process with an empty one that has the container's SELinux label.
///
/// # Errors
/// Fails if keyrings are available but the kernel cannot create one.
pub fn join_new(selinux_label: Option<&str>) -> Result<()> {
    if let Some(label) = selinux_label {
        // Without the label, the container only loses access to its keyring. The init process reports an invalid label.
        let _ = crate::selinux::set_key_label(label);
    }

    let operation = libc::c_ulong::from(libc::KEYCTL_JOIN_SESSION_KEYRING);
    // SAFETY: the only argument of this operation is the name, which may be null.
    let serial = unsafe { libc::syscall(libc::SYS_keyctl, operation, std::ptr::null::<libc::c_char>()) };

    match Errno::result(serial) {
        // The kernel has no keyrings, or Orca runs under a seccomp filter that denies them. The container inherits it.
        Ok(_) | Err(Errno::ENOSYS | Errno::EPERM) => Ok(()),
        Err(Errno::EDQUOT) => Err(ShimError::Runtime {
            action: "create",
            message: "the kernel's key quota has no room for a session keyring; compare /proc/key-users with the \
                      kernel.keys sysctls, and raise the limit that was reached"
                .to_owned(),
        }),
        Err(errno) => Err(ShimError::system("create a session keyring")(errno)),
    }
}
