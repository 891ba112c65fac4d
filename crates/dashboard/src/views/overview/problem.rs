//! Turns a finding into a problem with an explanation. Only the findings that are shown are explained. Pure.

use explain::why::{Explainer, Explanation};
use model::{Node, Service, Task};
use serde::Serialize;

use crate::cluster::Snapshot;
use crate::views::rows::task_health;
use crate::views::why::{Why, worst_first};

/// The maximum number of tasks to describe for one problem.
const ITEMS_MAX: usize = 3;

/// From the most to the least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Critical,
    Warning,
    Info,
}

/// The object that needs attention.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    Quorum,
    RootCa,
    Node(&'a Node),
    Service(&'a Service),
    /// The certificate of this host.
    Certificate(&'a str),
}

/// Something that needs attention.
pub struct Finding<'a> {
    pub severity: Severity,
    pub target: Target<'a>,
    pub title: String,
    /// Sentences in addition to what `orca why` says about the target.
    pub notes: Vec<String>,
}

/// A [`Finding`] as the browser receives it.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Problem {
    /// Stays the same for as long as the object needs attention.
    pub key: String,
    pub severity: Severity,
    #[cfg_attr(test, ts(type = "'quorum' | 'node' | 'service' | 'certificate'"))]
    pub kind: &'static str,
    /// The name of the service, the ID of the node, or the host of the certificate. Empty for the quorum.
    pub target: String,
    pub title: String,
    pub why: Why,
}

impl Finding<'_> {
    /// Returns the sort key. Among findings of one severity, likely causes come before their effects.
    pub fn rank(&self) -> (Severity, u8, &str) {
        let (order, name): (u8, &str) = match self.target {
            Target::Quorum | Target::RootCa => (0, ""),
            Target::Node(node) => (1, &node.description.hostname),
            Target::Service(service) => (2, &service.spec.name),
            Target::Certificate(host) => (3, host),
        };
        (self.severity, order, name)
    }

    /// Adds the explanation of the target.
    pub fn explain(self, snapshot: &Snapshot) -> Problem {
        let Self { severity, target, title, notes } = self;
        let mut explainer = Explainer::new(snapshot, snapshot.now);
        explainer.limit = ITEMS_MAX;
        let (kind, target, explanation) = match target {
            Target::Quorum => ("quorum", String::new(), Explanation::default()),
            Target::RootCa => ("certificate", String::new(), Explanation::default()),
            Target::Certificate(host) => ("certificate", host.to_owned(), Explanation::default()),
            Target::Node(node) => ("node", node.id.to_string(), explainer.node(node)),
            Target::Service(it) => ("service", it.spec.name.clone(), explainer.service(it, &evidence(snapshot, it))),
        };

        let why = Explanation { notes, ..explanation }.into();
        Problem { key: format!("{kind}/{target}"), severity, kind, target, title, why }
    }
}

/// Returns the tasks that need attention or, if there are none, the last task that failed in the last run or update.
fn evidence<'a>(snapshot: &'a Snapshot, service: &Service) -> Vec<&'a Task> {
    let is_troubled = |task: &&Task| task_health(snapshot, task).0.needs_attention();
    let mut tasks = worst_first(snapshot, service);
    tasks.retain(is_troubled);
    if tasks.is_empty() {
        let run = service.runs.last_finished().map(|run| run.number);
        let is_relevant = |task: &&Task| task.spec_version == service.newest_version() && task.run == run;
        // A task that crashed and was then rolled back ends as `shutdown`.
        let has_crashed = |task: &Task| task.status.container.as_ref().is_some_and(|it| it.restart_count > 0);
        let has_failed = |task: &&Task| is_troubled(task) || has_crashed(task) || task.status.error.is_some();
        let failed = snapshot.tasks_of(service.id).filter(is_relevant).filter(has_failed);
        tasks.extend(failed.max_by_key(|task| task.meta.created_at));
    }
    tasks
}
