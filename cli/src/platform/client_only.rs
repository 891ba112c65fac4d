//! The client-only build, whose daemon is on another host.

use std::fs::File;
use std::future::Pending;
use std::os::fd::OwnedFd;
use std::path::Path;

use model::UnlockKey;
use rustix::process::Signal;

use crate::error::Result;

/// The pipes of the exec fast path. No value of this type exists, because they need a local daemon.
pub struct ClientPipes {
    pub ticket: [u8; 32],
    output: PipeOutput,
}

/// The output of [`ClientPipes`].
pub enum PipeOutput {}

impl ClientPipes {
    pub async fn fetch(_socket: &Path) -> Option<Self> {
        None
    }

    pub async fn into_streams(self) -> Option<(OwnedFd, PipeOutput)> {
        match self.output {}
    }
}

impl PipeOutput {
    pub async fn copy_to(self, _stdout: Option<&File>, _stderr: Option<&File>) -> std::io::Result<()> {
        match self {}
    }
}

/// Does nothing, because only glibc has this setting.
pub fn retain_only_below(_bytes: i32) {}

/// Does nothing, because only Linux can resize a pipe.
pub fn grow_pipe(_file: &File, _bytes: usize) {}

/// Returns the signals that users send on any Unix, each with its number on Linux. `SIGUSR1` is 30 on macOS.
pub fn signals() -> impl Iterator<Item = (i32, i32)> {
    let names = [
        (libc::SIGHUP, "HUP"),
        (libc::SIGINT, "INT"),
        (libc::SIGQUIT, "QUIT"),
        (libc::SIGUSR1, "USR1"),
        (libc::SIGUSR2, "USR2"),
        (libc::SIGALRM, "ALRM"),
        (libc::SIGTERM, "TERM"),
    ];
    names.into_iter().filter_map(|(number, name)| Some((number, model::signal::parse(name)?)))
}

/// Returns `None`, because only a manager's code can decode a backup.
pub fn verify_backup(_path: &Path, _name: &Path, _key: &UnlockKey) -> Result<Option<String>> {
    Ok(None)
}

/// Returns `None`, because the container is on another host.
pub fn signal_container(_id: &str, _signal: Signal) -> Option<Pending<()>> {
    None
}
