//! The daemon's limit on open files. A shell's soft limit of 1,024 would allow a manager only 512 workers.

use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit of the systemd unit.
const WANTED: u64 = 1 << 20;

static ORIGINAL: OnceLock<Rlimit> = OnceLock::new();

/// Raises the process's soft limit, as far as the hard limit allows.
pub fn raise() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(WANTED).min(WANTED);
    if limit.current.is_some_and(|current| current < wanted) {
        match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit }) {
            Ok(()) => _ = ORIGINAL.set(limit),
            Err(error) => tracing::warn!(%error, "failed to raise the limit on open files"),
        }
    }
}

/// Undoes [`raise`], so that the daemon that replaces this process finds the original limit.
pub fn restore() {
    if let Some(limit) = ORIGINAL.get() {
        // This fails only if an operator has lowered the hard limit since.
        let _ = setrlimit(Resource::Nofile, *limit);
    }
}

/// Returns the limit from before [`raise`] changed it. Containers get this one, because select(2) cannot handle
/// descriptors above 1,023.
pub(crate) fn original() -> Option<model::Ulimit> {
    let value = |limit: Option<u64>| limit.and_then(|limit| i64::try_from(limit).ok()).unwrap_or(-1);
    ORIGINAL.get().map(|limit| model::Ulimit { soft: value(limit.current), hard: value(limit.maximum) })
}

/// Returns the highest limit that any process can have (`fs.nr_open`, proc_sys_fs(5)).
pub(crate) fn kernel_max() -> Option<u64> {
    std::fs::read_to_string("/proc/sys/fs/nr_open").ok()?.trim().parse().ok()
}
