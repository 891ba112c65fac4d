//! Shows the deployment of a stack: one line for each service that changes, and then the release and its URLs.
//!
//! The display has its own watch, so that its queries never delay the result of the wait.

mod rows;
mod status;

use std::collections::BTreeMap;
use std::time::Duration;

use api::client::Connection;
use api::control::{PlanAction, ReleaseSummary, ServicePlan};
use client::projects::ProjectState;
use compose::{Plan, Session, routes};
use explain::pulls;
use futures::FutureExt;
use model::{Node, Service, ServiceId, TaskId};

use super::{StackChange, canary};
use crate::clock;
use crate::commands::service::wait::WaitFlags;
use crate::error::Result;
use crate::output::options::{self, Style};
use crate::output::screen::{Live, Stream};
use crate::output::table::printable;
use crate::output::{plan_summary, reporter};
use rows::ServiceRows;
use status::{Observation, Phase, Status};

/// How often the progress of image pulls is read while nothing else changes.
const PULL_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time between two updates, so that a large stack does not keep the client busy.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);

/// How long the display waits for an optional answer of the managers.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether the wait for a stack shows its services, its release and its URLs to a person.
pub fn has_stack_display(flags: &WaitFlags) -> bool {
    flags.should_wait() && flags.shows_progress() && matches!(options::style(), Style::Tty | Style::Plain)
}

/// Prints the changes of a deployment, except for those that the same terminal is about to show.
pub fn print_plan(plan: &Plan, flags: &WaitFlags) -> Result<()> {
    if has_stack_display(flags) && options::style() == Style::Tty && Stream::Stdout.can_redraw() {
        plan_summary::print_removals(plan)
    } else {
        plan_summary::print(plan)
    }
}

/// The lines of the services that a command waits for.
pub struct StackDisplay<'a> {
    connection: Connection,
    ids: &'a [ServiceId],
    change: StackChange<'a>,
    planned: &'a [ServicePlan],
    /// The newest state that the display knows.
    view: ProjectState,
    nodes: Vec<Node>,
    release: ReleaseSummary,
    /// The latest status of each service that has a line, by name.
    shown: BTreeMap<String, Status>,
    /// The rows on a terminal.
    live: Option<Live<ServiceRows>>,
}

impl<'a> StackDisplay<'a> {
    /// Creates a display for the services `ids`. One that is not in `planned` gets a line only if it needs a wait.
    pub fn new(
        connection: &Connection,
        ids: &'a [ServiceId],
        change: StackChange<'a>,
        planned: &'a [ServicePlan],
    ) -> Self {
        Self {
            connection: connection.clone(),
            ids,
            change,
            planned,
            view: ProjectState::default(),
            nodes: Vec::new(),
            release: ReleaseSummary::default(),
            shown: BTreeMap::new(),
            live: None,
        }
    }

    /// Keeps the lines up to date until `wait` has ended, and returns its result.
    pub async fn show_during<T>(&mut self, wait: impl Future<Output = T>) -> T {
        let mut wait = Box::pin(wait);
        tokio::select! {
            ended = &mut wait => ended,
            // The wait reports a lost connection itself.
            Err(_) = Box::pin(self.follow()) => wait.await,
        }
    }

    /// Ends the display after a wait that has succeeded in the state `view`.
    pub async fn succeed(mut self, view: &ProjectState) {
        self.view = view.clone();
        self.show(&BTreeMap::new(), |observation, service| observation.after_success(service));
        self.live = None;
        view.services.iter().for_each(|service| canary::report(service, self.change.since));

        // The hooks of a release are only its first part.
        let StackChange { stack, release, .. } = self.change;
        if release == 0 {
            return;
        }

        let session = reporter::session(&self.connection);
        let routed = view.services.iter().filter(|service| !service.spec.routes.is_empty());
        let routed = routed.map(|service| service.spec.name.clone()).collect();
        if self.shown.is_empty() && self.planned.is_empty() {
            eprintln!("Stack {stack} is up to date (release {release})");
            return routes::report_problems(&session, routed).await;
        }

        let is_held = self.shown.values().any(|status| status.phase == Phase::Held);
        eprintln!("Release {release} of stack {stack} {}", if is_held { "waits for a promotion" } else { "succeeded" });
        routes::report_urls(&session, routed).await;
    }

    /// Ends the display after a wait that has failed or was given up in the state `view`.
    pub async fn halt(mut self, view: &ProjectState) {
        if view.version >= self.view.version {
            self.view = view.clone();
        }
        if self.view.version < self.change.since {
            return;
        }

        self.read_release().await;
        self.show(&BTreeMap::new(), |observation, service| observation.status(service).halted());
    }

    async fn follow(&mut self) -> client::Result<()> {
        let ids = self.ids.iter().map(ToString::to_string).collect();
        let mut watch = Session::silent(self.connection.clone()).watch_services(ids).await?;
        self.nodes = self.connection.control.nodes().await.unwrap_or_default();

        loop {
            if let Ok(view) = tokio::time::timeout(PULL_POLL_INTERVAL, watch.next()).await {
                let mut view = view?;
                while let Some(newer) = watch.next().now_or_never() {
                    view = newer?;
                }

                // A rollback changes services. Without its release, their return would look like a success.
                if view.services != self.view.services {
                    self.read_release().await;
                }
                self.view = view;
            }

            if self.view.version >= self.change.since {
                let pulls = self.read_pulls().await;
                self.show(&pulls, |observation, service| observation.status(service));
            }
            tokio::time::sleep(UPDATE_INTERVAL).await;
        }
    }

    async fn read_release(&mut self) {
        let listing = client::releases::list(&self.connection, self.change.stack);
        if let Ok(Ok(releases)) = tokio::time::timeout(QUERY_TIMEOUT, listing).await
            && let Some(release) = releases.into_iter().find(|release| release.number == self.change.release)
        {
            self.release = release;
        }
    }

    async fn read_pulls(&self) -> BTreeMap<TaskId, String> {
        let mut state = explain::ClusterState::default();
        self.nodes.iter().for_each(|node| state.put_node(node.clone()));

        let tasks = Vec::from_iter(self.view.tasks.iter().filter(|task| task.is_live()));
        pulls::fetch_progress(&self.connection, &state, &tasks).await
    }

    /// Gives each service the status that `judge` returns.
    fn show(&mut self, pulls: &BTreeMap<TaskId, String>, judge: impl Fn(&Observation<'_>, &Service) -> Status) {
        let observation = Observation::new(&self.view, &self.nodes, &self.release, pulls, clock::now());
        let mut statuses = BTreeMap::from_iter(self.shown.keys().map(|name| (name.clone(), Status::removed())));
        for service in self.view.services.iter().filter(|service| self.ids.contains(&service.id)) {
            let name = &service.spec.name;
            let plan = self.planned.iter().find(|plan| plan.name == *name);
            let mut status = judge(&observation, service);
            if status.phase == Phase::Succeeded {
                status.detail = plan.map(describe_changes).unwrap_or_default();
            }

            // A rollback of the release has nothing to undo in an unchanged service.
            let is_at_rest = matches!(status.phase, Phase::Succeeded | Phase::Halted);
            if plan.is_some() || !is_at_rest || self.shown.contains_key(name) {
                statuses.insert(name.clone(), status);
            }
        }

        if options::style() == Style::Tty {
            let live = self.live.get_or_insert_with(|| Live::open(Stream::Stderr, ServiceRows::default()));
            live.update(|rows| rows.set(&statuses));
        } else {
            for (name, status) in &statuses {
                if self.shown.get(name).is_none_or(|before| status.is_news_after(before)) {
                    eprintln!("{name}: {}", printable(&status.to_string()));
                }
            }
        }
        self.shown = statuses;
    }
}

/// Names what a release changes in a service, such as `changed image, environment`.
fn describe_changes(plan: &ServicePlan) -> String {
    let keys = Vec::from_iter(plan.differences.iter().map(|difference| difference.key.as_str()));
    match plan.action() {
        PlanAction::Updated if !keys.is_empty() => format!("changed {}", keys.join(", ")),
        _ => String::new(),
    }
}
