//! Reads the host's processes from `/proc`.

use std::collections::{BTreeMap, BTreeSet};

use sys::process::Process;

/// The host's processes, by the PID of their parent.
#[derive(Debug)]
pub struct ProcessTable(BTreeMap<i32, Vec<Process>>);

impl ProcessTable {
    /// Reads all processes. Not every kernel lists the children of a process.
    pub fn read() -> Self {
        let mut children = BTreeMap::<i32, Vec<Process>>::new();
        for process in Process::all() {
            children.entry(process.parent).or_default().push(process);
        }
        Self(children)
    }

    /// Returns the selected processes and their descendants.
    pub(super) fn trees(&self, is_selected: impl Fn(&Process) -> bool) -> Vec<Process> {
        let mut pending = Vec::from_iter(self.0.values().flatten().copied().filter(is_selected));
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        while let Some(process) = pending.pop() {
            if seen.insert(process.pid) {
                // An older child belongs to an earlier owner of the PID.
                let children = self.0.get(&process.pid).into_iter().flatten().copied();
                pending.extend(children.filter(|child| child.started >= process.started));
                found.push(process);
            }
        }
        found
    }
}
