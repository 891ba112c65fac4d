//! Lists a container's processes like `ps`, by reading `/proc`. The host does not need a `ps` binary.
//!
//! - [`options`]: parses `ps` arguments into columns (pure).
//! - [`column`]: formats each column (pure).
//! - [`process`]: reads `/proc`.

mod column;
mod options;
mod process;

use std::collections::BTreeSet;

pub use column::Column;
pub use options::columns;

use process::Host;

/// A table of processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// The column headers.
    pub titles: Vec<String>,
    /// One row per process, ordered by PID.
    pub rows: Vec<Vec<String>>,
}

/// Lists the processes `pids` with the given columns. Processes that have exited in the meantime are skipped.
pub fn list(columns: &[(Column, String)], pids: &BTreeSet<u32>) -> Listing {
    let host = Host::read();
    let processes = pids.iter().filter_map(|pid| process::read(*pid));
    let rows = processes.map(|process| columns.iter().map(|(column, _)| column.cell(&process, &host)).collect());
    Listing { titles: columns.iter().map(|(_, title)| title.clone()).collect(), rows: rows.collect() }
}
