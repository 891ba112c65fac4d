//! Prints the steps of a `--dry-run`.

use compose::DryRunStep;

use super::table::printable;

/// Prints steps to standard error, one per line.
pub fn print(steps: impl IntoIterator<Item = DryRunStep>) {
    for DryRunStep { kind, name, action } in steps {
        eprintln!(" DRY-RUN MODE -  {kind} {} {action}", printable(&name));
    }
}
