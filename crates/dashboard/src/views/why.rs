//! The `why` view: the output of `orca why` for a service, task or node.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use explain::failure::FailureReport;
use explain::health::worst_first;
use explain::protection::{Report, Selection};
use explain::why::{Explainer, Explanation, routes};
use futures::Stream;
use model::{Service, Task, TaskId, TaskState};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};

/// The maximum number of tasks to describe.
const ITEMS_MAX: usize = 10;
/// The maximum number of other sentences. Some of them repeat for every node.
const LINES_MAX: usize = 12;
/// How long a task prepares before its node is asked about image pulls, and the minimum interval between requests.
const PULL_INTERVAL: Duration = Duration::from_secs(4);

/// The kind of object to explain.
#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    Service,
    Task,
    Node,
}

/// An explanation of bounded size.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Why {
    pub lines: Vec<String>,
    /// Sentences about single tasks. `task` is the ID, and `text` starts with the task's name.
    pub items: Vec<Item>,
    /// The number of items that were left out.
    pub omitted: usize,
    /// Set if the object is a service that has caused a release to fail. The view `failure` has the report.
    pub failed: Option<Failed>,
}

/// The origin of a failed release.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Failed {
    pub service: String,
    pub task: Option<String>,
}

impl Why {
    /// Adds whether `service` has caused a release to fail.
    pub fn with_failure_of(self, snapshot: &Snapshot, service: &Service) -> Self {
        let origin = |it: FailureReport| Failed { service: it.service, task: it.task.map(|id| id.to_string()) };
        Self { failed: FailureReport::of_service(snapshot, service).map(origin), ..self }
    }
}

/// A sentence about one task.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Item {
    pub task: String,
    pub text: String,
}

impl From<Explanation> for Why {
    fn from(Explanation { mut lines, items, omitted, notes }: Explanation) -> Self {
        lines.extend(notes);
        if lines.len() > LINES_MAX {
            lines.truncate(LINES_MAX);
            lines.push("Run `orca why NAME` for the rest.".into());
        }
        // The page links to the task, so its name does not need the ID.
        let item =
            |(id, text): (TaskId, String)| Item { text: text.replacen(&format!(".{id}"), "", 1), task: id.to_string() };
        Self { lines, items: items.into_iter().map(item).collect(), omitted, failed: None }
    }
}

/// Explains the object again after every change of the snapshot.
pub fn watch(app: App, subject: Subject, id: String) -> impl Stream<Item = Result<Why>> {
    let mut snapshots = app.cluster.subscribe();
    snapshots.mark_changed();
    let subscription = Subscription { app, subject, id, pulls: BTreeMap::new(), pulled_at: Instant::now() };
    futures::stream::unfold((snapshots, subscription), |(mut snapshots, mut subscription)| async move {
        snapshots.changed().await.ok()?;
        let snapshot = snapshots.wait_for(|snapshot| !snapshot.is_connecting()).await.ok()?.clone();
        subscription.refresh_pulls(&snapshot).await;
        Some((subscription.explain(&snapshot), (snapshots, subscription)))
    })
}

struct Subscription {
    app: App,
    subject: Subject,
    id: String,
    pulls: BTreeMap<TaskId, String>,
    pulled_at: Instant,
}

impl Subscription {
    async fn refresh_pulls(&mut self, snapshot: &Snapshot) {
        let is_slow = |task: &Task| {
            task.status.state == TaskState::Preparing && snapshot.now.since(task.meta.created_at) > PULL_INTERVAL
        };
        self.pulls.retain(|id, _| snapshot.task(*id).is_some_and(is_slow));
        if self.pulled_at.elapsed() < PULL_INTERVAL {
            return;
        }

        let mut tasks = match self.subject {
            Subject::Service => snapshot.find_service(&self.id).map(|it| worst_first(snapshot, it)).unwrap_or_default(),
            Subject::Task => Vec::from_iter(snapshot.find_task(&self.id)),
            Subject::Node => return,
        };

        tasks.truncate(ITEMS_MAX);
        tasks.retain(|task| is_slow(task));
        self.pulls = explain::pulls::fetch_progress(&self.app.client(), snapshot, &tasks).await;
        self.pulled_at = Instant::now();
    }

    fn explain(&self, snapshot: &Snapshot) -> Result<Why> {
        let id = &self.id;
        let snapshot = snapshot.require()?;
        let mut explainer = Explainer::new(snapshot, snapshot.now);
        (explainer.pulls, explainer.limit) = (self.pulls.clone(), ITEMS_MAX);
        let missing = |kind: &str| ApiError::not_found(format!("no such {kind}: {id}"));

        Ok(match self.subject {
            Subject::Service => {
                let service = snapshot.find_service(id).ok_or_else(|| missing("service"))?;
                let mut notes = routes::explain(&snapshot.route_table([service].into_iter()), snapshot.now);
                let gaps = Report::new(snapshot, Selection::Service(&service.spec.name)).gaps;
                notes.extend(gaps.iter().map(|gap| format!("{}. {}", gap.title, gap.notes.join(" "))));
                let explanation = Explanation { notes, ..explainer.service(service, &worst_first(snapshot, service)) };
                Why::from(explanation).with_failure_of(snapshot, service)
            }
            Subject::Task => {
                let task = snapshot.find_task(id).ok_or_else(|| missing("task"))?;
                Explanation { lines: vec![explainer.task(task)], ..Explanation::default() }.into()
            }
            Subject::Node => {
                let mut node = snapshot.find_node(id).ok_or_else(|| missing("node"))?.clone();
                node.spec.role = snapshot.role_of(&node);
                explainer.node(&node).into()
            }
        })
    }
}
