//! The container runtime interface. The shim's event loop uses only the [`Runtime`] trait. [`embedded`] implements it
//! with the `runtime` crate, and [`external`] with a separate binary such as runc.

pub mod embedded;
pub mod external;
pub mod process;

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use model::shim::{ExecRequest, ShimSpec};
use runtime::{BindSources, ErrorPipe};

use crate::config::Config;
use crate::error::{Result, ShimError};

/// What a runtime needs to create a container.
pub struct NewContainer<'a> {
    pub spec: &'a ShimSpec,
    pub config: &'a Config,
    pub bundle: &'a Path,
    /// The sources of the shared bind mounts.
    pub sources: BindSources,
    pub io: ProcessIo,
}

/// The standard input, output and error of a container process.
pub enum ProcessIo {
    /// Separate file descriptors for the three streams.
    Streams { stdin: OwnedFd, stdout: OwnedFd, stderr: OwnedFd },
    /// A new pseudo-terminal.
    Terminal,
}

impl ProcessIo {
    /// Changes the owner of the pipes to the host UID `uid`, so that the process can reopen them through paths such as
    /// `/dev/stdout`.
    pub fn chown(&self, uid: Option<u32>) -> Result<()> {
        let (Self::Streams { stdin, stdout, stderr }, Some(uid)) = (self, uid) else { return Ok(()) };
        Ok(runtime::chown_pipes([stdin.as_fd(), stdout.as_fd(), stderr.as_fd()], uid)?)
    }
}

/// A process that has been created but may not have executed its command yet.
pub struct Launched {
    /// The PID on the host. The process is a child of the shim.
    pub pid: i32,
    /// The pseudo-terminal master, if the process has a terminal.
    pub terminal: Option<OwnedFd>,
    /// The error pipe, which reaches end of file once the command has been executed.
    pub error_pipe: ErrorPipe,
}

/// Creates, starts, runs commands in and deletes one container. Every process that it creates is a child of the calling
/// process, which must be single-threaded.
pub trait Runtime {
    /// Creates the container. Its init process waits for [`Runtime::start`].
    ///
    /// # Errors
    /// Returns an error whose class determines the exit code. After a failure, the caller must remove the cgroup;
    /// nothing else is left behind.
    fn create(&mut self, container: NewContainer<'_>) -> Result<Launched>;

    /// Lets the init process execute its command.
    ///
    /// # Errors
    /// Fails if the init process has exited.
    fn start(&mut self) -> Result<()>;

    /// Starts an additional process in the running container.
    ///
    /// # Errors
    /// Fails if the request is invalid or the process cannot be created.
    fn exec(&mut self, request: &ExecRequest, io: ProcessIo) -> Result<Launched>;

    /// Removes the runtime's state for the container. The caller is responsible for processes and cgroups.
    fn delete(&mut self) -> Result<()>;
}

fn remove_state_dir(path: &Path) -> Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(ShimError::io("remove", path)(error)),
        _ => Ok(()),
    }
}
