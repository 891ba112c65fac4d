//! The full build, which may run on the same host as the daemon.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

pub use api::exec_fastpath::{ClientPipes, Output as PipeOutput};
use daemon::backup::{BackupSummary, verify};
use model::UnlockKey;
use rustix::pipe::{fcntl_getpipe_size, fcntl_setpipe_size};
use rustix::process::Signal;
pub use sys::allocator::retain_only_below;

use crate::error::{Error, Result};
use crate::process::Process;

/// Enlarges `file` to `bytes` if it is a pipe. If that is not permitted, the pipe keeps its size.
pub fn grow_pipe(file: &File, bytes: usize) {
    if fcntl_getpipe_size(file).is_ok_and(|size| size < bytes) {
        let _ = fcntl_setpipe_size(file, bytes);
    }
}

/// Returns the signals of this system, each with its number on Linux.
pub fn signals() -> impl Iterator<Item = (i32, i32)> {
    (1..=libc::SIGSYS).chain(libc::SIGRTMIN()..=libc::SIGRTMAX()).map(|number| (number, number))
}

/// Verifies the swarm backup at `path`, and returns a summary that calls it `name`.
pub fn verify_backup(path: &Path, name: &Path, key: &UnlockKey) -> Result<Option<String>> {
    let file = File::open(path).map_err(|source| Error::File { action: "open", path: path.into(), source })?;
    let backup = verify(BufReader::new(file), key)
        .map_err(|error| Error::Local { action: "read the backup", reason: format!("{}: {error}", path.display()) })?;
    Ok(Some(describe(name, &backup)))
}

fn describe(path: &Path, backup: &BackupSummary) -> String {
    let BackupSummary { metadata, nodes, managers, services, tasks, networks, secrets, configs } = backup;
    let digest = hex::encode(metadata.digest);
    let lines = [
        ("Backup", path.display().to_string()),
        ("Cluster", metadata.cluster.to_string()),
        ("Created", metadata.created_at.to_rfc3339()),
        ("Release", metadata.release.clone()),
        ("State", format!("version {}, sha256:{digest}", metadata.version)),
        ("Nodes", format!("{nodes} ({managers} managers)")),
        ("Services", format!("{services} ({tasks} tasks)")),
        ("Networks", networks.to_string()),
        ("Secrets", secrets.to_string()),
        ("Configs", configs.to_string()),
    ];
    lines.into_iter().map(|(name, value)| format!("{:<10}{value}\n", format!("{name}:"))).collect()
}

/// Signals a container on this host without the daemon. If that succeeds, returns a future for its exit.
pub fn signal_container(id: &str, signal: Signal) -> Option<impl Future<Output = ()>> {
    let process = main_process(id).filter(|process| process.signal(signal))?;
    Some(async move { process.exited().await })
}

/// Opens the oldest process in the container's cgroup.
fn main_process(id: &str) -> Option<Process> {
    let started = |pid: i32| {
        let read = |name: &str| std::fs::read_to_string(format!("/proc/{pid}/{name}")).ok();
        if !is_in_container(&read("cgroup")?, id) {
            return None;
        }
        sys::process::Process::read(pid).map(|process| process.started)
    };
    let entries = std::fs::read_dir("/proc").ok()?;
    let pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    let (time, pid) = pids.filter_map(|pid| Some((started(pid)?, pid))).min()?;

    // The PID may have been reused before it was opened.
    Process::open(pid).filter(|_| started(pid) == Some(time))
}

/// Only a full ID counts, because a name could match an unrelated cgroup.
fn is_in_container(cgroups: &str, id: &str) -> bool {
    id.len() == 64 && cgroups.split(['/', '\n']).any(|name| name == id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cgroup_of_the_container_matches() {
        let id = "a".repeat(64);
        assert!(is_in_container(&format!("0::/orca.slice/n.scope/{id}\n"), &id));
        assert!(!is_in_container("0::/orca.slice/n-aaaaaaaaaaaa-7.scope\n", &id));
        assert!(!is_in_container("0::/orca.slice\n", "orca.slice"));
    }
}
