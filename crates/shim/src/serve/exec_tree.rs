//! Ends an exec and its descendants without the container's other processes noticing.
//!
//! The child of a killed process passes to the container's PID 1. That may never reap it, or mistake its death for a
//! crash, as PostgreSQL does. So all processes are stopped first. Then they end from the leaves up, and each parent
//! is made to reap its children.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cgroup::Cgroup;
use cgroup::members::Members;
use nix::unistd::{ForkResult, fork};
use sys::process::{Process, ProcessState};

use super::reap_all;
use super::stopwatch::Stopwatch;
use super::tracee::Tracee;
use crate::cgroup::send_signal;

/// How often to look for further descendants of an exec. Without a limit, a container could keep the shim busy.
const SEARCHES_MAX: usize = 16;
/// How long the jobs of a terminal have to react to SIGHUP.
const HANGUP_GRACE: Duration = Duration::from_secs(2);
/// The time after which the remaining processes are killed in any order.
const TIMEOUT: Duration = Duration::from_secs(30);

/// How the descendants of an exec end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Kill,
    /// As when a terminal closes: they get SIGHUP first, and those that ignore it keep running.
    HangUp,
}

/// An exec, its descendants and their sessions. One session is not enough, because `su -c` starts another.
struct Tree {
    leader: i32,
    ending: Ending,
    /// The start time of each process, by its PID.
    started: BTreeMap<i32, u64>,
}

/// Stops the exec `leader` and its descendants immediately, and ends them in the background.
pub(super) fn end(leader: i32, ending: Ending, members: &Members) {
    let Some(process) = Process::read(leader) else { return };
    let mut tree = Tree { leader, ending, started: [(leader, process.started)].into() };
    send_signal(leader, libc::SIGSTOP);
    tree.stop(|| members.processes().into_iter().chain([leader]).filter_map(Process::read).collect());

    // A process can take long to die, and cannot reap while its container is paused.
    // SAFETY: the shim has one thread.
    match unsafe { fork() } {
        Ok(ForkResult::Parent { .. }) => {}
        Ok(ForkResult::Child) => {
            // SAFETY: the child uses none of the shim's descriptors, and ends in _exit(2).
            let _ = unsafe { runtime::close_all_except(0, &[]) };
            tree.end_in_order(members.cgroup());
            // SAFETY: _exit(2) may be called at any time.
            unsafe { libc::_exit(0) }
        }
        Err(_) => tree.live().for_each(|process| process.kill()),
    }
}

impl Tree {
    fn contains(&self, pid: i32) -> bool {
        self.started.contains_key(&pid)
    }

    /// Reads the processes that have not exited.
    fn live(&self) -> impl Iterator<Item = Process> {
        self.started.iter().filter_map(|(pid, started)| Process::find((*pid, *started)))
    }

    /// Adds and stops the related processes that `read` returns, and returns its last result. A stopped process neither
    /// forks nor reacts to the death of another.
    fn stop(&mut self, read: impl Fn() -> Vec<Process>) -> Vec<Process> {
        let mut table = Vec::new();
        for _ in 0..SEARCHES_MAX {
            table = read();
            // The PID of a reaped process may pass to any other.
            let existing = BTreeSet::from_iter(table.iter().map(|process| (process.pid, process.started)));
            self.started.retain(|pid, started| existing.contains(&(*pid, *started)));

            let known = self.started.len();
            for process in &table {
                let is_related = self.contains(process.parent) || self.contains(process.session);
                let is_spared = self.ending == Ending::HangUp && process.ignores_hangup;
                if self.contains(process.pid) || (is_related && !is_spared) {
                    self.started.insert(process.pid, process.started);
                    send_signal(process.pid, libc::SIGSTOP);
                }
            }
            if self.started.len() == known {
                break;
            }
        }
        table
    }

    /// Returns the processes that can end now. The leader is last, because its exit may signal its session.
    fn leaves(&self, table: &[Process]) -> Vec<Process> {
        let live = Vec::from_iter(table.iter().filter(|it| self.contains(it.pid) && it.state != ProcessState::Exited));
        let parents = BTreeSet::from_iter(live.iter().map(|process| process.parent));
        let is_leaf = |it: &Process| !parents.contains(&it.pid) && (it.pid != self.leader || live.len() == 1);
        live.iter().map(|process| **process).filter(is_leaf).collect()
    }

    /// Returns whether a process belongs to a parent that keeps running, such as PID 1.
    fn is_adopted(&self, process: &Process) -> bool {
        process.pid != self.leader && !self.contains(process.parent)
    }

    fn end_in_order(&mut self, cgroup: &Cgroup) {
        let read = || Vec::from_iter(Process::all_with_zombies());
        let mut stopwatch = Stopwatch::new(cgroup);
        if self.ending == Ending::HangUp {
            let table = self.stop(read);
            self.hang_up(&table, &mut stopwatch);
        }

        while stopwatch.elapsed() < TIMEOUT && self.live().next().is_some() {
            let table = self.stop(read);
            // A parent can reap a traced child only after its tracer has.
            reap_all();

            for leaf in self.leaves(&table) {
                let zombies = table.iter().filter(|it| it.parent == leaf.pid && it.state == ProcessState::Exited);
                self.end_leaf(&leaf, zombies.count(), &mut stopwatch);
            }
            stopwatch.sleep();
        }
        self.live().for_each(|process| process.kill());
    }

    /// Lets the jobs of a terminal exit normally, for example so that an editor can save its changes.
    fn hang_up(&self, table: &[Process], stopwatch: &mut Stopwatch<'_>) {
        let mut jobs = self.leaves(table);
        jobs.retain(|job| job.pid != self.leader && !self.is_adopted(job));
        for job in &jobs {
            send_signal(job.pid, libc::SIGHUP);
            send_signal(job.pid, libc::SIGCONT);
        }

        while stopwatch.elapsed() < HANGUP_GRACE && jobs.iter().any(|it| Process::find((it.pid, it.started)).is_some())
        {
            stopwatch.sleep();
        }
    }

    /// Ends a process whose children have exited, unless it has to stop first.
    fn end_leaf(&self, leaf: &Process, zombies: usize, stopwatch: &mut Stopwatch<'_>) {
        let is_adopted = self.is_adopted(leaf);
        if zombies == 0 && !is_adopted {
            return leaf.kill();
        }
        if leaf.state != ProcessState::Stopped {
            return;
        }

        // If tracing is forbidden or fails, the process ends all the same.
        if stopwatch.elapsed() < TIMEOUT
            && let Some(mut tracee) = Tracee::attach(leaf, stopwatch)
            && (0..zombies).all(|_| tracee.reap_one())
            && is_adopted
        {
            tracee.exit();
        }
        leaf.kill();
    }
}
