//! Prints the progress and warnings of the `compose` crate's workflows.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::client::Connection;
use api::client::retry::ConnectionEvent;
use compose::{DryRunStep, Plan, Reporter, Session, TaskProgress};
use model::{Task, TaskId};

use super::progress::{self, Progress};
use super::table::printable;
use super::{dry_run, options, plan_summary};

/// Returns a session on this connection that reports to standard error.
pub fn session(connection: &Connection) -> Session {
    Session::new(connection.clone(), Arc::new(StderrReporter))
}

struct StderrReporter;

impl Reporter for StderrReporter {
    fn warn(&self, message: &str) {
        options::warn(message);
    }

    fn done(&self, kind: &str, name: &str, status: &str) {
        progress::done(kind, name, status);
    }

    fn submitted(&self, plan: &Plan) {
        for service in &plan.reply.services {
            let changes = plan_summary::changes(plan, service);
            progress::done("Service", &service.name, changes.trim_start_matches([':', ' ']));
        }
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

    fn task_progress(&self) -> Box<dyn TaskProgress> {
        Box::new(Progress::new())
    }

    fn sanitize(&self, line: &str) -> String {
        printable(line)
    }
}

impl TaskProgress for Progress {
    fn update(&mut self, tasks: &[Task], waiting: &BTreeMap<TaskId, String>) {
        Progress::update(self, tasks, waiting);
    }
}
