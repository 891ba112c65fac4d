//! Prints the progress and warnings of the `compose` crate's workflows and of the `client` crate's operations.

use std::sync::Arc;

use api::client::Connection;
use api::client::retry::ConnectionEvent;
use compose::{DryRunStep, Reporter, Session, StepDisplay};

use super::progress::{self, Progress};
use super::table::printable;
use super::{dry_run, options};

/// Returns a session on this connection that reports to standard error.
pub fn session(connection: &Connection) -> Session {
    Session::new(connection.clone(), Arc::new(StderrReporter))
}

/// Reports to standard error.
#[derive(Debug)]
pub struct StderrReporter;

impl Reporter for StderrReporter {
    fn warn(&self, message: &str) {
        options::warn(message);
    }

    fn message(&self, line: &str) {
        eprintln!("{line}");
    }

    fn working(&self, kind: &str, name: &str, status: &str) {
        progress::working(kind, name, status);
    }

    fn done(&self, kind: &str, name: &str, status: &str) {
        progress::done(kind, name, status);
    }

    fn dry_run_step(&self, step: &DryRunStep) {
        dry_run::print([step.clone()]);
    }

    fn connection(&self, event: ConnectionEvent) {
        match event {
            ConnectionEvent::Lost => progress::report("Connection", "to the managers", "Lost, retrying", false),
            ConnectionEvent::Restored => progress::done("Connection", "to the managers", "Restored"),
        }
    }

    fn display(&self) -> Box<dyn StepDisplay> {
        Box::new(Progress::new())
    }

    fn sanitize(&self, line: &str) -> String {
        printable(line)
    }
}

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
