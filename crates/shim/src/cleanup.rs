//! `orca shim --cleanup --bundle DIR`: cleans up after a killed shim. Kills the container, removes its cgroups and
//! writes an exit record.

use std::path::Path;

use cgroup::Cgroup;
use cgroup::members::Members;
use model::shim::{ERROR_FILE, EXIT_FILE, ExitRecord, SPEC_VERSION};

use crate::bundle::Bundle;
use crate::error::{Result, ShimError};

/// Cleans up after the dead shim of the bundle at `path`. Idempotent.
///
/// # Errors
/// Fails if the shim is still running, or if the container's processes, cgroups or state cannot be removed.
pub fn cleanup(path: &Path) -> Result<()> {
    let bundle = Bundle::open(path)?;
    let spec = bundle.spec()?;
    let _lock = bundle.lock()?;
    let cgroup = Cgroup::for_container(&spec.cgroup)?;
    let oom_killed = cgroup.oom_kills().is_some_and(|kills| kills > 0);
    let state_dir = bundle.path().join(&spec.state_dir);
    Members::new(cgroup, &state_dir).kill(|| {})?;
    crate::cgroup::remove(&spec)?;

    let (exit_code, signal) = match std::fs::remove_dir_all(&state_dir) {
        Ok(()) => (137, Some(libc::SIGKILL)),
        // A reboot has emptied the run directory. Docker reports 255 for such a container.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => (255, None),
        Err(error) => return Err(ShimError::io("remove", &state_dir)(error)),
    };

    bundle.remove_socket();
    if has_record(&bundle, spec.run_generation) || bundle.has(ERROR_FILE) {
        return Ok(());
    }

    let record = ExitRecord {
        version: SPEC_VERSION,
        run_generation: spec.run_generation,
        exit_code,
        signal,
        oom_killed,
        started_at: 0,
        finished_at: crate::time::now(),
        log_lines_lost: 0,
        reason: Some("shim died".to_owned()),
    };
    bundle.write_exit_record(&record, true)
}

fn has_record(bundle: &Bundle, generation: u64) -> bool {
    bundle
        .read(EXIT_FILE)
        .ok()
        .and_then(|bytes| serde_json::from_slice::<ExitRecord>(&bytes).ok())
        .is_some_and(|record| record.run_generation == generation)
}
