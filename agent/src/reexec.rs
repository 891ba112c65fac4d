//! The interface through which the agent starts its helper processes.

use std::time::Duration;

const SCOPE_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Builds the commands for the agent's helper processes, which may outlive the daemon.
pub trait Reexec: Send + Sync {
    /// Returns the command that runs the shim for `bundle`, with no stdin and a piped stdout.
    fn shim(&self, bundle: &std::path::Path) -> std::process::Command;
    /// Returns the command that cleans up after a dead shim, with a piped stderr.
    fn cleanup(&self, bundle: &std::path::Path) -> std::process::Command;
    /// Returns the command that runs the file helper ([`crate::archive`]), with all standard streams piped.
    fn files(&self) -> std::process::Command;
    /// Returns the command that runs the HTTP proxy. The caller adds the arguments and sets stdout.
    fn proxy(&self, run_dir: &std::path::Path) -> std::process::Command;
    /// Returns the command that runs netd for `run_dir`.
    fn netd(&self, run_dir: &std::path::Path) -> std::process::Command;
}

/// Moves a helper to its own systemd scope, if the daemon uses scopes. Works in the background, so that traffic
/// never waits for systemd.
pub fn move_to_scope(role: &'static str, pid: u32) {
    let Some(helper) = cgroup::scope::Helper::open(role, pid) else { return };
    let spawned = std::thread::Builder::new().spawn(move || {
        while let Err(error) = helper.move_to_scope() {
            tracing::warn!(%error, role, pid, "failed to move a helper process to its scope; retrying");
            std::thread::sleep(SCOPE_RETRY_DELAY);
        }
    });

    if let Err(error) = spawned {
        tracing::warn!(%error, role, pid, "failed to move a helper process to its scope");
    }
}
