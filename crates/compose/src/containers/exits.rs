//! Derives the exits of containers from snapshots of a project, for the commands that follow logs. Pure.

use std::collections::BTreeMap;

use model::{ContainerId, ContainerPhase, Task, Timestamp};

/// The end of one run of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exit {
    pub container: ContainerId,
    /// The name of the container.
    pub name: String,
    pub code: i32,
    pub at: Timestamp,
    /// Whether the container runs again.
    pub restarts: bool,
}

impl Exit {
    /// Returns Compose's description of the exit.
    pub fn message(&self) -> String {
        format!("exited with code {}{}", self.code, if self.restarts { " (restarting)" } else { "" })
    }
}

/// The most exits to report for one snapshot. A node, which is untrusted, supplies the restart count.
const MAX_MISSED_EXITS: u32 = 100;

/// The exits that have been seen so far.
#[derive(Debug)]
pub struct ExitTracker {
    /// Exits before this time are ignored.
    since: Timestamp,
    /// The time of each container's last exit, and its restart count at the last snapshot.
    seen: BTreeMap<ContainerId, (Timestamp, u32)>,
}

impl ExitTracker {
    /// Tracks the exits after `since`.
    pub fn new(since: Timestamp) -> Self {
        Self { since, seen: BTreeMap::new() }
    }

    /// Returns the exits of the task's container since the last call. Snapshots can skip whole runs. The restart count
    /// reveals those, and they are reported with the last exit code.
    pub fn observe(&mut self, task: &Task) -> Vec<Exit> {
        let Some(container) = &task.status.container else { return Vec::new() };
        let at = container.finished_at;
        let count = container.restart_count;
        let seen = self.seen.insert(container.id, (at, count));
        if at <= self.since || seen.is_some_and(|(last, _)| last == at) || !container.started_at.is_set() {
            return Vec::new();
        }

        let is_requested = task.intent.restarts > container.restarts_done && !task.intent.stopped;
        let is_final = container.phase != ContainerPhase::Restarting && at >= container.started_at && !is_requested;
        let by_policy = count.saturating_sub(seen.map_or(0, |(_, count)| count)).min(MAX_MISSED_EXITS);
        let restarts = by_policy.max(u32::from(!is_final));
        let code = container.exit_code.unwrap_or(0);
        let exit = |restarts| Exit { container: container.id, name: task.name.clone(), code, at, restarts };
        (0..restarts).map(|_| exit(true)).chain(is_final.then(|| exit(false))).collect()
    }
}
