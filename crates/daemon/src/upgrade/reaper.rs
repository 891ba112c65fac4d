//! Reaps the child processes that the previous daemon started before an in-place upgrade. Most are shims, which exit
//! with their containers and would otherwise remain zombies.

use rustix::process::{Pid, WaitOptions, waitpid};
use tokio::signal::unix::{SignalKind, signal};

use crate::error::{Error, Result};

/// Spawns a task that reaps the existing children. Call this before starting any other child.
pub fn reap() -> Result<()> {
    let mut children = children();
    if children.is_empty() {
        return Ok(());
    }

    let mut sigchld = signal(SignalKind::child()).map_err(Error::Signals)?;
    tokio::spawn(async move {
        loop {
            children.retain(|child| matches!(waitpid(Some(*child), WaitOptions::NOHANG), Ok(None)));
            if children.is_empty() || sigchld.recv().await.is_none() {
                return;
            }
        }
    });
    Ok(())
}

/// Returns the children of all threads. The kernel lists each child under the thread that started it (proc(5)).
fn children() -> Vec<Pid> {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let lists = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok());
    let numbers =
        |list: String| list.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)).collect::<Vec<_>>();
    lists.flat_map(numbers).collect()
}
