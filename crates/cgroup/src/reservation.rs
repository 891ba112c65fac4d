//! Detects whether the kernel enforces memory reservations. On cgroup v1, newer kernels (such as 7.3) accept
//! `memory.soft_limit_in_bytes` but ignore it.

use std::sync::LazyLock;
use std::{fs, io};

/// The soft limit, in bytes, that is written to test kernel support. It is a multiple of every page size.
const PROBE_LIMIT: &str = "16777216";

/// Returns a warning if the kernel would ignore a memory reservation of `bytes`. This is not an error, because the
/// scheduler still accounts for the reservation.
pub fn warning(bytes: u64) -> Option<String> {
    static IS_IGNORED: LazyLock<bool> = LazyLock::new(|| soft_limit_is_ignored().unwrap_or(false));
    let text = "this kernel has no soft limits in cgroup v1, so memory reservations are not enforced; boot the node with cgroup v2";
    (bytes > 0 && *IS_IGNORED).then(|| text.to_owned())
}

/// Probes whether the kernel ignores soft limits, using an empty cgroup. Fails if cgroup v1 is unavailable or not
/// writable.
fn soft_limit_is_ignored() -> io::Result<bool> {
    let group = format!("/sys/fs/cgroup/memory/orca.{}.probe", std::process::id());
    let file = format!("{group}/memory.soft_limit_in_bytes");
    fs::create_dir(&group)?;
    let read_back = fs::write(&file, PROBE_LIMIT).and_then(|()| fs::read_to_string(&file));
    fs::remove_dir(&group)?;
    Ok(read_back?.trim() != PROBE_LIMIT)
}
