//! The standard streams of a process without a terminal.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use oci_spec::runtime::Process;
use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags, fcntl_setfl, fstat, openat2};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout, stderr, stdin, stdout};

use crate::error::{Error, Result};
use crate::file_kind::is_null_device;
use crate::namespaces::Namespaces;

/// Standard input, output and error.
pub enum Stdio {
    /// The caller's own streams.
    Inherit,
    /// Three other descriptors.
    Streams([OwnedFd; 3]),
}

impl Stdio {
    fn streams(&self) -> [BorrowedFd<'_>; 3] {
        match self {
            Self::Inherit => [stdin(), stdout(), stderr()],
            Self::Streams(streams) => streams.each_ref().map(AsFd::as_fd),
        }
    }

    /// Gives the pipes to the user of `process`. Runs in the caller, because a user namespace has no rights to them.
    pub(crate) fn give_to(&self, process: &Process, namespaces: &Namespaces, init_pid: i32) -> Result<()> {
        if process.terminal() == Some(true) {
            return Ok(());
        }
        let uid = process.user().uid();
        if !namespaces.has_user() {
            return chown_pipes(self.streams(), uid);
        }

        let map =
            std::fs::read_to_string(format!("/proc/{init_pid}/uid_map")).map_err(Error::system("read the UID map"))?;
        let uid = sys::userns::outside(&sys::userns::parse(&map), uid)
            .ok_or_else(|| Error::invalid("process.user", format!("UID {uid} is not mapped in the user namespace")))?;
        chown_pipes(self.streams(), uid)
    }

    /// Makes these the streams of the calling process, which is inside the container's root.
    ///
    /// The host's `/dev/null` is replaced, because the container could change its mode through `/proc/self/fd`.
    pub(crate) fn install(&self) -> io::Result<()> {
        let [input, output, error] =
            self.streams().map(|stream| if is_null_device(stream) { open_null() } else { stream.try_clone_to_owned() });
        dup2_stdin(input?)?;
        dup2_stdout(output?)?;
        Ok(dup2_stderr(error?)?)
    }
}

/// Gives the pipes among `streams` to `uid`, so that a process can reopen them through paths such as `/dev/stdout`.
///
/// # Errors
/// Fails if a stream is closed. A caller that may not change the owner is not an error.
pub fn chown_pipes(streams: [BorrowedFd<'_>; 3], uid: u32) -> Result<()> {
    for stream in streams {
        let status = fstat(stream).map_err(Error::system("inspect a standard stream"))?;
        if FileType::from_raw_mode(status.st_mode) != FileType::Fifo || status.st_uid == uid {
            continue;
        }

        match std::os::unix::fs::fchown(stream, Some(uid), None) {
            Err(error) if matches!(error.raw_os_error(), Some(libc::EPERM | libc::EINVAL | libc::EROFS)) => {}
            result => result.map_err(Error::system("change the owner of a pipe to the container's user"))?,
        }
    }
    Ok(())
}

/// Opens the container's null device, or an empty pipe if the container has replaced that device (CVE-2026-88265).
fn open_null() -> io::Result<OwnedFd> {
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    match openat2(CWD, "/dev/null", flags, Mode::empty(), ResolveFlags::NO_SYMLINKS) {
        Ok(null) if is_null_device(&null) => {
            fcntl_setfl(&null, OFlags::empty())?;
            Ok(null)
        }
        _ => Ok(io::pipe()?.0.into()),
    }
}
