//! The interface through which the agent starts its helper processes.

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
