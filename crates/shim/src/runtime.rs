//! The container runtime interface. The shim's event loop uses only the [`Runtime`] trait. [`embedded`] implements it
//! with libcontainer, and [`external`] with a separate binary such as runc.

mod command;
mod confine;
mod descriptors;
mod devices;
pub mod embedded;
mod exec;
pub mod external;
pub mod init_process;
mod keyring;
mod nested_mounts;
pub mod process;
pub mod rootfs_setup;
mod seccomp;
mod sysctls;
mod systemd_cgroups;

use std::os::fd::OwnedFd;

use model::shim::ExecRequest;

use crate::error::Result;
use crate::error_pipe;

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
        crate::userns::chown_pipes([stdin, stdout, stderr], uid)
    }
}

/// A process that has been created but may not have executed its command yet.
pub struct Launched {
    /// The PID on the host. The process is a child of the shim.
    pub pid: i32,
    /// The pseudo-terminal master, if the process has a terminal.
    pub terminal: Option<OwnedFd>,
    /// The error pipe, which reaches end of file once the command has been executed.
    pub error_pipe: error_pipe::Reader,
}

/// Creates, starts, runs commands in and deletes one container. Every process that it creates is a child of the calling
/// process, which must be single-threaded.
pub trait Runtime {
    /// Creates the container. Its init process waits for [`Runtime::start`].
    ///
    /// # Errors
    /// Returns an error whose class determines the exit code. After a failure, the caller must remove the cgroup;
    /// nothing else is left behind.
    fn create(&mut self, io: ProcessIo) -> Result<Launched>;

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
