//! Removes a container's cgroup, and signals its processes.

use cgroup::Cgroup;
use model::shim::ShimSpec;

use crate::error::Result;

/// Removes the container's cgroup, and the parts of its scope that systemd does not remove.
///
/// # Errors
/// Fails if the cgroup is still in use.
pub fn remove(spec: &ShimSpec) -> Result<()> {
    Cgroup::new(&spec.cgroup).remove()?;
    if let Some(scope) = &spec.scope {
        cgroup::scope::clean_up(scope);
    }
    Ok(())
}

/// Sends `signal` to `pid`. Errors are ignored, because the process may already have exited.
pub(crate) fn send_signal(pid: i32, signal: i32) {
    // SAFETY: kill(2) takes plain integers and does not access this process's memory.
    unsafe { libc::kill(pid, signal) };
}
