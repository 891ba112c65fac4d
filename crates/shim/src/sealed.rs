//! The commands that start shims and other helpers that a container can reach.

use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::process::{Command, Stdio};

/// An executable on a read-only overlay ([`sys::sealed::overlay`]), which a container cannot change.
#[derive(Debug)]
pub struct SealedBinary(pub OwnedFd);

impl SealedBinary {
    /// Returns a command that runs `orca shim --bundle BUNDLE`. Standard input and error are `/dev/null`. Standard
    /// output is a pipe that receives one [`Report`](model::shim::Report) line.
    #[must_use]
    pub fn shim(&self, bundle: &Path) -> Command {
        let mut command = self.command();
        command.arg("--bundle").arg(bundle);
        // Freed blocks in glibc's thread cache keep their pages resident, and only this variable disables the cache.
        // Fast bins would take its place, and detect fewer double frees.
        command.env("GLIBC_TUNABLES", "glibc.malloc.tcache_count=0:glibc.malloc.mxfast=0");
        // These variables select the CAs that logging drivers trust.
        command.envs(std::env::vars_os().filter(|(name, _)| name == "SSL_CERT_FILE" || name == "SSL_CERT_DIR"));
        command
    }

    /// Returns a command that runs `orca shim --cleanup --bundle BUNDLE`. It exits with 0, or prints an error and exits
    /// with 125.
    #[must_use]
    pub fn cleanup(&self, bundle: &Path) -> Command {
        let mut command = self.command();
        command.arg("--cleanup").arg("--bundle").arg(bundle).stderr(Stdio::piped());
        command
    }

    fn command(&self) -> Command {
        self.subcommand("shim")
    }

    /// Returns a command that runs the hidden subcommand `name` of this binary. Standard input and error are
    /// `/dev/null`, and standard output is a pipe.
    #[must_use]
    pub fn subcommand(&self, name: &str) -> Command {
        // The descriptor is close-on-exec, but the kernel opens this path before it closes any descriptors.
        let mut command = Command::new(format!("/proc/self/fd/{}", self.0.as_raw_fd()));
        command.arg(name).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).env_clear();
        std::os::unix::process::CommandExt::arg0(&mut command, "orca");
        command
    }
}
