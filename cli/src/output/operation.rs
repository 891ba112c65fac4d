//! Shows the progress of an operation on the cluster's nodes and volumes.

use super::{options, progress};

/// Prints one line for each change of an object.
pub struct Lines;

impl client::Reporter for Lines {
    fn working(&self, kind: &str, name: &str, state: &str) {
        progress::report(kind, name, state, false);
    }

    fn done(&self, kind: &str, name: &str, result: &str) {
        progress::done(kind, name, result);
    }

    fn warn(&self, message: &str) {
        options::warn(message);
    }
}
