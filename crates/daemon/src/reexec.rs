//! Commands that re-execute this binary as helper processes, such as the shims and netd, which outlive the daemon.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use shim::SealedBinary;

/// The name of the file in the run directory that receives netd's standard error.
pub const NETD_LOG: &str = "netd.log";

/// A factory for the commands that start helper processes.
pub struct SelfExec {
    /// The binary for the helpers that a container can reach.
    sealed: SealedBinary,
}

impl SelfExec {
    /// Creates the factory from this binary on a read-only overlay.
    pub fn shared(sealed: OwnedFd) -> Arc<dyn agent::Reexec> {
        Arc::new(Self { sealed: SealedBinary(sealed) })
    }
}

impl agent::Reexec for SelfExec {
    fn shim(&self, bundle: &Path) -> Command {
        let mut command = self.sealed.shim(bundle);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }

    fn cleanup(&self, bundle: &Path) -> Command {
        let mut command = self.sealed.cleanup(bundle);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        command
    }

    fn files(&self) -> Command {
        let mut command = self.sealed.subcommand("files");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn proxy(&self, run_dir: &Path) -> Command {
        node_helper("proxy", &run_dir.join("proxy.log"))
    }

    fn netd(&self, run_dir: &Path) -> Command {
        let mut command = node_helper("netd", &run_dir.join(NETD_LOG));
        command.arg("--run-dir").arg(run_dir);
        command
    }
}

/// Returns the command for a helper that runs once per node and appends its standard error to `log`.
fn node_helper(name: &str, log: &Path) -> Command {
    // Run this daemon's own binary even if the file on disk has been replaced. After an upgrade, the new daemon's
    // helper takes over from this one.
    let mut command = Command::new("/proc/self/exe");
    std::os::unix::process::CommandExt::arg0(&mut command, "orca");
    command.arg(name).current_dir("/").stdin(Stdio::null()).stdout(Stdio::null());
    command.stderr(image::permissions::open_private_log(log).map_or_else(|_| Stdio::null(), Stdio::from));
    command
}
