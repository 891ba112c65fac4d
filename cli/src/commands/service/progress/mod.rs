//! Waits for services to converge and displays their progress.

mod canary;
mod convergence;
mod failure;
mod release;
mod stack;
mod task;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::client::retry::RETRY_TIMEOUT;
use api::control::ServicePlan;
use api::types::AuditEvent;
use client::projects::ProjectState;
use model::{Node, Service, ServiceId, Task, TaskState, Timestamp, UpdateState};

use super::wait::{WaitError, WaitFlags};
use crate::client::Client;
use crate::error::Result;
use crate::output::options::{self, Style};
use crate::output::progress::{self, Progress};
use crate::output::reporter;
use convergence::ConvergenceTracker;
use release::ReleaseWait;
use stack::StackDisplay;
pub use stack::{has_stack_display, print_plan};
use task::Convergence;

/// How often the wait for a global service checks which nodes are down.
const NODE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The kind of change that a command is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A change to the service spec. It is not considered superseded if another client only scales the service in the
    /// meantime.
    Update,
    /// A change of the replica count.
    Scale,
    /// A rollback to the previous spec.
    Rollback,
    /// The promotion of a canary.
    Promote,
    /// The latest change by any user.
    Wait,
}

/// A change to a stack that the managers have accepted.
#[derive(Debug, Clone, Copy)]
pub struct StackChange<'a> {
    pub stack: &'a str,
    /// The number of the release whose verdict is the result, or 0 if only the services decide.
    pub release: u64,
    /// The state version that includes the change.
    pub since: u64,
    pub operation: Operation,
}

/// Waits for a service to converge and displays its progress.
///
/// `since` is the version of the cluster state that first includes this command's change. Ctrl-C ends the wait, but the
/// managers continue the operation.
pub async fn wait(
    client: &mut Client,
    id: ServiceId,
    since: u64,
    operation: Operation,
    flags: &WaitFlags,
) -> Result<()> {
    wait_for_services(client, &[id], since, operation, flags).await
}

/// Like [`wait`], for several services.
pub async fn wait_for_services(
    client: &mut Client,
    ids: &[ServiceId],
    since: u64,
    operation: Operation,
    flags: &WaitFlags,
) -> Result<()> {
    let change = StackChange { stack: "", release: 0, since, operation };
    wait_for_change(client, ids, change, None, flags).await
}

/// Without a `display`, the progress is that of Swarm.
async fn wait_for_change(
    client: &mut Client,
    ids: &[ServiceId],
    change: StackChange<'_>,
    display: Option<StackDisplay<'_>>,
    flags: &WaitFlags,
) -> Result<()> {
    let since = change.since;
    if ids.is_empty() || !flags.should_wait() {
        return Ok(());
    }

    let mut view = ProjectState::default();
    let shows_tasks = flags.shows_progress() && display.is_none();
    let converging = flags.wait_for(converge(client, ids, change, shows_tasks, &mut view));
    let ended = match display {
        Some(mut display) => {
            let ended = display.show_during(converging).await;
            if ended.is_none() {
                display.succeed(&view).await
            } else {
                display.halt(&view).await
            }
            ended
        }
        None => converging.await,
    };

    let Some(error) = ended else {
        if shows_tasks {
            view.services.iter().for_each(|service| report_outcome(&view, service, since));
        }
        return Ok(());
    };

    if flags.shows_progress() {
        let others = view.services.iter().filter(|service| error.reported_canary() != Some(service.id));
        others.for_each(|service| canary::report(service, since));
    }

    let mut names: Vec<String> = view.services.iter().map(|service| service.spec.name.clone()).collect();
    if names.is_empty() {
        names = ids.iter().map(ToString::to_string).collect();
    }

    let status_command = format!("orca service ps {}", names.join(" "));
    Err(error.into_error(&status_command, view.services.iter().find_map(|service| pending_reason(&view, service))))
}

/// Like [`wait`], for the release of a stack and those of its services that `is_selected` accepts. `planned`
/// holds the changes to them, as far as they are known.
pub async fn wait_for_stack(
    client: &mut Client,
    change: StackChange<'_>,
    planned: &[ServicePlan],
    is_selected: impl Fn(&Service) -> bool,
    flags: &WaitFlags,
) -> Result<()> {
    if !flags.should_wait() {
        return Ok(());
    }

    let mut view = ProjectState::default();
    let first = async {
        view = reporter::session(client).watch(change.stack).await?.next().await?;
        Ok(None)
    };
    if let Some(error) = flags.wait_for(first).await {
        return Err(error.into_error(&format!("orca stack ps {}", change.stack), None));
    }

    // A rollback leaves jobs as they are, even if they have failed.
    let is_job = |it: &Service| (it.spec.mode.is_job() || view.is_awaited_to_complete(it)) && it.spec.step_of.is_none();
    let is_affected = |it: &Service| change.operation != Operation::Rollback || it.is_scheduled() || !is_job(it);
    let ids = Vec::from_iter(view.services.iter().filter(|it| is_selected(it) && is_affected(it)).map(|it| it.id));
    let display = has_stack_display(flags).then(|| StackDisplay::new(client, &ids, change, planned));
    let result = wait_for_change(client, &ids, change, display, flags).await;
    failure::with_report(client, change, flags, result).await
}

/// Watches the services until they converge or fail. Returns `None` if they converged, and the failure otherwise. On
/// return, `view` holds the last observed state.
async fn converge(
    client: &mut Client,
    ids: &[ServiceId],
    change: StackChange<'_>,
    show_progress: bool,
    view: &mut ProjectState,
) -> Result<Option<WaitError>> {
    let StackChange { since, operation, .. } = change;
    let mut watch = reporter::session(client).watch_services(ids.iter().map(ToString::to_string).collect()).await?;
    *view = watch.next().await?;
    let before = match operation {
        Operation::Wait => BTreeMap::new(),
        _ => earlier_rollbacks(view, &audit_events(client, since).await?),
    };
    let has_global = view.services.iter().any(|service| service.spec.mode.is_global());
    let nodes = if has_global { nodes(client).await } else { Vec::new() };
    let mut nodes_read_at = Instant::now();
    let mut tracker =
        ConvergenceTracker::new(since, operation).with_finished_updates(before).with_nodes(&view.services, &nodes);
    let mut progress = Progress::new();
    let mut reported = BTreeMap::new();

    let connection = reporter::session(client).connection().clone();
    let mut release = ReleaseWait::start(&connection, change).await?;
    let mut verdict = Box::pin(client::releases::wait_for_verdict(&connection, change.stack, change.release));

    let start = Instant::now();
    let mut outcome = loop {
        if show_progress {
            report_progress(view, &mut progress, &mut reported);
        }

        let mut status = tracker.evaluate(view, ids, start.elapsed());
        if let Some(release) = &mut release {
            status = release.judge(status, view, start.elapsed());
        }
        let until = match status {
            Convergence::Pending(until) => until,
            Convergence::Converged => break None,
            Convergence::Failed(error) => break Some(error),
        };

        let left = until.map(|until| until.saturating_sub(start.elapsed()));
        tokio::select! {
            next = watch.next() => *view = next?,
            summary = &mut verdict, if release.as_ref().is_some_and(ReleaseWait::is_running) => {
                let summary = summary?;
                release = release.map(|release| release.with_verdict(summary));
            }
            () = tokio::time::sleep(left.unwrap_or_default()), if left.is_some() => {}
            () = tokio::time::sleep(NODE_POLL_INTERVAL.saturating_sub(nodes_read_at.elapsed())), if has_global => {
                tracker = tracker.with_nodes(&view.services, &self::nodes(client).await);
                nodes_read_at = Instant::now();
            }
        }
    };

    if let Some(release) = release.filter(ReleaseWait::needs_report) {
        let mut watch = reporter::session(client).watch(change.stack).await?;
        *view = watch.next().await?;
        while view.services.iter().any(release::is_returning) {
            if show_progress {
                report_progress(view, &mut progress, &mut reported);
            }
            *view = watch.next().await?;
        }

        let deadline = tokio::time::Instant::now() + release::RESTART_WAIT;
        while release::is_restarting(view)
            && let Ok(next) = tokio::time::timeout_at(deadline, watch.next()).await
        {
            *view = next?;
        }

        wait_for_proxies(client, view).await;
        outcome = Some(release.report(&connection, view).await);
    }

    if outcome.is_none() {
        wait_for_proxies(client, view).await;

        for service in view.services.iter().filter(|service| tracker.scales_stable_revision(service)) {
            let reason = explain::failure::plain(service.update.as_ref().map_or("", |update| &update.message));
            let name = &service.spec.name;
            options::warn(&format!("service {name} was scaled, and its new tasks have the stable revision: {reason}"));
        }
    }

    if outcome.is_none() && view.services.iter().any(|service| !service.spec.ports.is_empty()) {
        let nodes = self::nodes(client).await;
        view.services
            .iter()
            .flat_map(|service| explain::port_conflicts(service, &nodes))
            .for_each(|it| options::warn(&it));
    }

    if operation == Operation::Wait {
        return Ok(outcome);
    }

    Ok(match audit_events(client, since).await?.iter().find_map(|event| conflicting_change(event, ids, operation)) {
        Some(change) => Some(superseded_error(&change, outcome)),
        None => outcome,
    })
}

async fn wait_for_proxies(client: &Client, view: &ProjectState) {
    let routed = view.services.iter().filter(|service| service.is_routed());
    let routed = routed.map(|service| service.spec.name.clone()).collect();
    compose::routes::wait_for_proxies(&reporter::session(client), routed).await;
}

/// Returns the start time of each service's rollback, if that rollback began before this command's change.
///
/// A rollback counts as earlier if none of `events`, the audit events since the change, begins a rollback of that
/// service. Comparing service versions would not work, because the managers may have modified the service after the
/// change.
fn earlier_rollbacks(view: &ProjectState, events: &[AuditEvent]) -> BTreeMap<ServiceId, Timestamp> {
    let begins_rollback = |event: &AuditEvent| {
        let state = |key: &str| event.attributes.get(key).map_or("", String::as_str);
        state("updatestate.new").starts_with("rollback")
            && state("updatestate.old") != UpdateState::RollbackStarted.as_str()
    };
    let is_new = |id: ServiceId| events.iter().any(|event| event.id == id.to_string() && begins_rollback(event));

    let updates = view.services.iter().filter_map(|service| Some((service.id, service.update.as_ref()?)));
    let before = updates.filter(|(id, update)| update.state.is_rollback() && !is_new(*id));
    before.map(|(id, update)| (id, update.started_at)).collect()
}

/// Returns the cluster's nodes, or an empty list if no manager responds.
async fn nodes(client: &mut Client) -> Vec<Node> {
    let reply = client.control.cluster_with_all_nodes().await;
    let nodes = reply.map(|reply| reply.nodes).unwrap_or_default();
    nodes.into_iter().filter_map(|node| node.try_into().ok()).collect()
}

/// Returns the audit events after the state version `since`. Retries while no manager responds.
async fn audit_events(client: &mut Client, since: u64) -> Result<Vec<AuditEvent>> {
    let mut retry = reporter::session(client).retry_window(RETRY_TIMEOUT);
    loop {
        match client.control.audit_events(0, since).await {
            Ok(events) => {
                retry.reset();
                return Ok(events);
            }
            Err(status) => retry.wait_to_retry(status).await.map_err(client::Error::from)?,
        }
    }
}

/// Returns a description of `event` if it supersedes this command's change, and `None` otherwise.
///
/// An event supersedes the change if a user removed or changed one of the services. An event that only changes the
/// replica count supersedes only [`Operation::Scale`].
fn conflicting_change(event: &AuditEvent, ids: &[ServiceId], operation: Operation) -> Option<String> {
    let is_selected = !event.actor.is_empty() && ids.iter().any(|id| id.to_string() == event.id);
    let changed =
        event.attributes.get("changed").is_some_and(|keys| operation == Operation::Scale || keys != "deploy.replicas");
    let what = match event.action.as_str() {
        "remove" => "removed",
        _ if changed => "changed again",
        _ => return None,
    };
    is_selected.then(|| format!("service {} was {what} by {}", event.name, event.actor))
}

/// Builds the error for a change that another user superseded before it converged.
fn superseded_error(change: &str, outcome: Option<WaitError>) -> WaitError {
    let reported = outcome.as_ref().and_then(WaitError::reported_canary);
    let result = match outcome {
        Some(
            WaitError::Failed(reason)
            | WaitError::CanaryFailed(reason, _)
            | WaitError::RolledBack(reason, _)
            | WaitError::JobFailed(reason, _),
        ) => reason,
        _ => "the service converged to the newer change".into(),
    };

    let message = format!("{change} before this operation completed: {result} (see `orca system audit`)");
    match reported {
        Some(service) => WaitError::CanaryFailed(message, service),
        None => WaitError::Failed(message),
    }
}

/// Returns the number of up-to-date tasks that are serving or complete, and the desired number of tasks.
fn counts(view: &ProjectState, service: &Service) -> (usize, usize) {
    let tasks = || view.service_tasks(service.id).iter().filter(|task| task.is_live());
    let is_done = |task: &&Task| {
        let current = task.spec_version == service.spec_version && !task.is_canary();
        current && (task.status.is_serving() && !service.spec.mode.is_job() || task.status.state == TaskState::Complete)
    };
    let all = service.spec.mode.slots().map_or_else(|| tasks().count(), |slots| slots as usize);
    (tasks().filter(is_done).count(), all)
}

/// Returns the reason why a task of the service is not running yet, such as no suitable node or a dependency that is
/// not ready.
fn pending_reason<'a>(view: &'a ProjectState, service: &'a Service) -> Option<&'a str> {
    let mut tasks = view.service_tasks(service.id).iter().filter(|task| task.is_live());
    let of_update = || service.update.as_ref().filter(|update| !update.state.is_rollback())?.reason.as_deref();
    tasks.find_map(|task| view.waiting.get(&task.id)).map(String::as_str).or_else(of_update)
}

/// Displays the progress of tasks and services. On a terminal, the lines are redrawn in place. Otherwise a service's
/// summary is printed only when it differs from the one in `reported`.
fn report_progress(view: &ProjectState, progress: &mut Progress, reported: &mut BTreeMap<ServiceId, String>) {
    let mut changed = Vec::new();
    for service in view.services.iter().filter(|service| !service.is_scheduled()) {
        let (done, all) = counts(view, service);
        let is_rollback =
            service.update.as_ref().is_some_and(|update| update.state.is_in_progress() && update.state.is_rollback());
        let prefix = if is_rollback { "rollback progress" } else { "overall progress" };
        let kind = if service.spec.mode.is_job() { "job tasks complete" } else { "tasks" };
        let summary = format!("{done} out of {all} {kind}");
        let (prefix, (summary, key)) = match canary::progress_line(service) {
            Some(line) => ("canary progress", line),
            None if service.is_in_canary() => continue,
            None => (prefix, (summary.clone(), summary)),
        };

        let line = format!("{prefix}: {}: {summary}", service.spec.name);
        if options::style() == Style::Tty {
            // Show the reason on the service's line, because task lines are truncated on a terminal.
            let why = pending_reason(view, service).map(|why| format!(": {why}")).unwrap_or_default();
            progress.set_note(&service.spec.name, format!("{line}{why}"));
        } else if reported.get(&service.id) != Some(&key) {
            reported.insert(service.id, key);
            changed.push((&service.spec.name, summary, line));
        }
    }

    let live: Vec<Task> = view.tasks.iter().filter(|task| task.is_live() && task.run.is_none()).cloned().collect();
    progress.update(&live, &view.waiting);
    for (name, summary, line) in changed {
        match options::style() {
            Style::Json => progress::report("Service", name, &summary, false),
            Style::Quiet => {}
            _ => eprintln!("{line}"),
        }
    }
}

/// Reports the end of a successful wait.
fn report_outcome(view: &ProjectState, service: &Service, since: u64) {
    canary::report(service, since);
    if !canary::awaits_promotion(view, service) {
        report_converged(service);
    } else if !service.is_in_canary() {
        progress::report("Service", &service.spec.name, "Waiting for the promotion of a dependency", true);
    }
}

fn report_converged(service: &Service) {
    match options::style() {
        Style::Json => progress::done("Service", &service.spec.name, "Converged"),
        Style::Quiet => {}
        _ if service.is_scheduled() => {
            let next = explain::schedule::next_run(service, crate::clock::now());
            eprintln!("verify: Service {} scheduled, next run: {next}", service.spec.name);
        }
        _ => eprintln!("verify: Service {} converged", service.spec.name),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn concurrent_change_by_another_user_supersedes_the_operation() {
        let web = ServiceId::from_random(1);
        let db = ServiceId::from_random(2);
        let event = |id: ServiceId, by: &str, action: &str, changed: Option<&str>| AuditEvent {
            id: id.to_string(),
            name: "web".into(),
            actor: by.into(),
            action: action.into(),
            attributes: changed.map(|keys| ("changed".to_owned(), keys.to_owned())).into_iter().collect(),
            ..AuditEvent::default()
        };

        for (event, expected) in [
            (event(web, "ann", "update", Some("image")), Some("service web was changed again by ann")),
            (event(web, "ann", "remove", None), Some("service web was removed by ann")),
            (event(web, "ann", "update", Some("deploy.replicas")), None),
            (event(db, "ann", "update", Some("image")), None),
            // Events without a user come from the managers, which roll back updates and report their progress.
            (event(web, "", "update", Some("image")), None),
            (event(web, "", "update", None), None),
        ] {
            assert_eq!(conflicting_change(&event, &[web], Operation::Update).as_deref(), expected, "{event:?}");
        }

        let scaled =
            conflicting_change(&event(web, "ann", "update", Some("deploy.replicas")), &[web], Operation::Scale);
        assert_eq!(
            scaled.as_deref(),
            Some("service web was changed again by ann"),
            "a different replica count supersedes a scale operation"
        );

        let change = "service web was changed again by ann";
        for (outcome, result) in [
            (None, "the service converged to the newer change"),
            (Some(WaitError::RolledBack("it was rolled back".into(), None)), "it was rolled back"),
            (Some(WaitError::Failed("it is paused".into())), "it is paused"),
        ] {
            let summary = format!("{change} before this operation completed: {result} (see `orca system audit`)");
            assert_eq!(superseded_error(change, outcome), WaitError::Failed(summary));
        }
    }

    #[test]
    fn earlier_rollback_does_not_fail_new_change() {
        use model::{Meta, ServiceSpec, UpdateStatus};
        let id = ServiceId::from_random(1);
        let update = UpdateStatus {
            completed_at: Timestamp(7),
            ..UpdateStatus::started(UpdateState::RollbackCompleted, Timestamp(1))
        };

        // The change produced version 5, and an allocator has modified the service since.
        let meta = Meta { version: 6, ..Meta::default() };
        let mut service = Service::new(id, meta, ServiceSpec::default(), false);
        service.update = Some(update);
        let view = ProjectState { services: vec![service], version: 6, ..ProjectState::default() };
        let event = |old: &str, new: &str| AuditEvent {
            id: id.to_string(),
            attributes: [("updatestate.old".into(), old.into()), ("updatestate.new".into(), new.into())].into(),
            ..AuditEvent::default()
        };

        for (events, is_past) in [
            (vec![], true),
            (vec![event("updating", "completed")], true),
            (vec![event("rollback_started", "rollback_completed")], true),
            (vec![event("updating", "rollback_started"), event("rollback_started", "rollback_completed")], false),
        ] {
            let before = earlier_rollbacks(&view, &events);
            assert_eq!(before.get(&id), is_past.then_some(&Timestamp(1)), "{events:?}");
            let convergence = ConvergenceTracker::new(5, Operation::Update).with_finished_updates(before).evaluate(
                &view,
                &[id],
                Duration::ZERO,
            );
            assert_eq!(matches!(convergence, Convergence::Failed(WaitError::RolledBack(..))), !is_past, "{events:?}");
        }
    }
}
