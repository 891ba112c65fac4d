//! Waits for services to converge and displays their progress.

use std::collections::BTreeMap;
use std::time::Instant;

use api::control::{GetClusterRequest, ReadJournalRequest};
use api::types::Note;
use model::{Node, Service, ServiceId, Task, TaskState, Timestamp, UpdateState};
use tonic::Status;

use super::verdict::{Judge, Verdict};
use super::wait::{Unfinished, WaitFlags};
use crate::absence::{Absence, PATIENCE};
use crate::client::Client;
use crate::compose::{View, Watch};
use crate::error::Result;
use crate::output::manner::{self, Style};
use crate::output::progress::{self, Progress};

/// The kind of change that a command is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aim {
    /// A spec update. Concurrent scaling by other clients does not conflict with it.
    Change,
    /// A change of the replica count.
    Scale,
    /// A rollback to the previous spec.
    Back,
}

/// Waits for a service to converge and displays its progress. `since` is the state version that includes the change.
/// Ctrl-C ends the wait, but the managers continue the operation.
pub async fn wait(client: &mut Client, id: ServiceId, since: u64, aim: Aim, flags: &WaitFlags) -> Result<()> {
    wait_of(client, &[id], since, aim, flags).await
}

/// Like [`wait`], for several services.
pub async fn wait_of(client: &mut Client, ids: &[ServiceId], since: u64, aim: Aim, flags: &WaitFlags) -> Result<()> {
    if ids.is_empty() || !flags.waits() {
        return Ok(());
    }
    let mut view = View::default();
    let converging = converge(client, ids, (since, aim), flags.shows(), &mut view);
    let Some(unfinished) = flags.until(converging).await else {
        if flags.shows() {
            view.services.iter().for_each(verified);
        }
        return Ok(());
    };
    let mut names: Vec<String> = view.services.iter().map(|service| service.spec.name.clone()).collect();
    if names.is_empty() {
        names = ids.iter().map(ToString::to_string).collect();
    }
    let look = format!("orca service ps {}", names.join(" "));
    Err(unfinished.told(&look, view.services.iter().find_map(|service| obstacle(&view, service))))
}

/// Like [`wait`], for the services of a changed stack that match a predicate.
pub async fn wait_of_stack(
    client: &mut Client,
    stack: &str,
    is_meant: impl Fn(&Service) -> bool,
    since: u64,
    aim: Aim,
    flags: &WaitFlags,
) -> Result<()> {
    if !flags.waits() {
        return Ok(());
    }
    let mut services = Vec::new();
    let first = async {
        services = Watch::open(client, stack).await?.next().await?.services;
        Ok(None)
    };
    if let Some(unfinished) = flags.until(first).await {
        return Err(unfinished.told(&format!("orca stack ps {stack}"), None));
    }
    let ids: Vec<ServiceId> = services.iter().filter(|service| is_meant(service)).map(|service| service.id).collect();
    wait_of(client, &ids, since, aim, flags).await
}

/// Watches the services until they converge (`None`) or fail. On return, `view` holds the last observed state.
async fn converge(
    client: &mut Client,
    ids: &[ServiceId],
    (since, aim): (u64, Aim),
    shows: bool,
    view: &mut View,
) -> Result<Option<Unfinished>> {
    let mut watch = Watch::services(client, ids.iter().map(ToString::to_string).collect()).await?;
    *view = watch.next().await?;
    let before = past(view, &journal(client, since).await?);
    let nodes = match view.services.iter().any(|service| service.spec.mode.is_global()) {
        true => nodes(client).await,
        false => Vec::new(),
    };
    let mut judge = Judge::new(since, aim == Aim::Back).knowing(before).among(&view.services, &nodes);
    let (mut progress, mut told) = (Progress::new(), BTreeMap::new());
    let begin = Instant::now();
    let end = loop {
        if shows {
            tell(view, &mut progress, &mut told);
        }
        let until = match judge.judge(view, ids, begin.elapsed()) {
            Verdict::Pending(until) => until,
            Verdict::Reached => break None,
            Verdict::Over(unfinished) => break Some(unfinished),
        };
        let left = until.map(|until| until.saturating_sub(begin.elapsed()));
        tokio::select! {
            next = watch.next() => *view = next?,
            () = tokio::time::sleep(left.unwrap_or_default()), if left.is_some() => {}
        }
    };
    Ok(match journal(client, since).await?.iter().find_map(|note| change(note, ids, aim)) {
        Some(change) => Some(overtaken(&change, end)),
        None => end,
    })
}

/// Returns the completion times of rollbacks that finished before this command's change.
///
/// The service's version cannot identify them, because the managers may have modified the service since. A rollback
/// counts as earlier if `events` records no completed rollback of that service.
fn past(view: &View, notes: &[Note]) -> BTreeMap<ServiceId, Timestamp> {
    let back = UpdateState::RollbackCompleted;
    let is_new = |id: ServiceId| {
        let id = id.to_string();
        let mut states =
            notes.iter().filter(|note| note.id == id).filter_map(|note| note.attributes.get("updatestate.new"));
        states.any(|state| state == back.word())
    };
    let updates = view.services.iter().filter_map(|service| Some((service.id, service.update.as_ref()?)));
    let before = updates.filter(|(id, update)| update.state == back && !is_new(*id));
    before.map(|(id, update)| (id, update.completed_at)).collect()
}

/// Returns the cluster's nodes, or an empty list if no manager responds.
async fn nodes(client: &mut Client) -> Vec<Node> {
    let reply = client.control.get_cluster(GetClusterRequest {}).await;
    let nodes = reply.map(|reply| reply.into_inner().nodes).unwrap_or_default();
    nodes.into_iter().filter_map(|node| node.try_into().ok()).collect()
}

/// Returns the audit events after the state version `since`. Retries while no manager responds.
async fn journal(client: &mut Client, since: u64) -> Result<Vec<Note>> {
    let mut absence = Absence::new(PATIENCE);
    loop {
        match read_journal(client, since).await {
            Ok(notes) => {
                absence.end();
                return Ok(notes);
            }
            Err(status) => absence.bear(status).await?,
        }
    }
}

async fn read_journal(client: &mut Client, since: u64) -> Result<Vec<Note>, Status> {
    let request = ReadJournalRequest { since: Some(0), after: since, follow: false };
    let mut notes = client.control.read_journal(request).await?.into_inner();
    let mut found = Vec::new();
    while let Some(note) = notes.message().await? {
        found.push(note);
    }
    Ok(found)
}

/// Describes an audit event if it supersedes this command's change, because another user removed or changed one of the
/// services. Scaling alone only supersedes another scale operation.
fn change(note: &Note, ids: &[ServiceId], aim: Aim) -> Option<String> {
    let is_meant = !note.by.is_empty() && ids.iter().any(|id| id.to_string() == note.id);
    let changed = note.attributes.get("changed").is_some_and(|keys| aim == Aim::Scale || keys != "deploy.replicas");
    let what = match note.action.as_str() {
        "remove" => "removed",
        _ if changed => "changed again",
        _ => return None,
    };
    is_meant.then(|| format!("service {} was {what} by {}", note.name, note.by))
}

/// Builds the error for a change that another user superseded before it converged.
fn overtaken(change: &str, end: Option<Unfinished>) -> Unfinished {
    let fate = match end {
        Some(Unfinished::Failed(reason) | Unfinished::RolledBack(reason) | Unfinished::Ended(reason, _)) => reason,
        _ => "the service converged to the newer change".into(),
    };
    Unfinished::Failed(format!("{change} before this operation completed: {fate} (see `orca system audit`)"))
}

/// Returns the number of up-to-date tasks that are serving or complete, and the desired number of tasks.
fn counts(view: &View, service: &Service) -> (usize, usize) {
    let tasks = || view.tasks.iter().filter(|task| task.service == service.id && task.is_live());
    let is_done = |task: &&Task| {
        let current = task.spec_version == service.spec_version;
        current && (task.status.serves() || task.status.state == TaskState::Complete)
    };
    let all = service.spec.mode.slots().map_or_else(|| tasks().count(), |slots| slots as usize);
    (tasks().filter(is_done).count(), all)
}

/// Returns the reason why a task of the service is not running yet, such as no suitable node or a dependency that is
/// not ready.
fn obstacle<'a>(view: &'a View, service: &Service) -> Option<&'a str> {
    let mut own = view.tasks.iter().filter(|task| task.service == service.id && task.is_live());
    own.find_map(|task| view.waiting.get(&task.id)).map(String::as_str)
}

/// Displays the progress of tasks and services. Unless lines are redrawn, a service's summary is only printed when it
/// has changed.
fn tell(view: &View, progress: &mut Progress, told: &mut BTreeMap<ServiceId, String>) {
    let mut changed = Vec::new();
    for service in &view.services {
        let (done, all) = counts(view, service);
        let is_back = service.update.as_ref().is_some_and(|update| update.state.goes_on() && update.state.is_back());
        let prefix = if is_back { "rollback progress" } else { "overall progress" };
        let kind = if service.spec.mode.is_job() { "job tasks complete" } else { "tasks" };
        let words = format!("{done} out of {all} {kind}");
        let line = format!("{prefix}: {}: {words}", service.spec.name);
        if manner::style() == Style::Redrawn {
            // Show the reason on the service's line, because task lines are truncated on a terminal.
            let why = obstacle(view, service).map(|why| format!(": {why}")).unwrap_or_default();
            progress.note(&service.spec.name, format!("{line}{why}"));
        } else if told.get(&service.id) != Some(&words) {
            told.insert(service.id, words.clone());
            changed.push((&service.spec.name, words, line));
        }
    }
    let live: Vec<Task> = view.tasks.iter().filter(|task| task.is_live()).cloned().collect();
    progress.show(&live, &view.waiting);
    for (name, words, line) in changed {
        match manner::style() {
            Style::Json => progress::tell("Service", name, &words, false),
            Style::Quiet => {}
            _ => eprintln!("{line}"),
        }
    }
}

fn verified(service: &Service) {
    match manner::style() {
        Style::Json => progress::done("Service", &service.spec.name, "Converged"),
        Style::Quiet => {}
        _ => eprintln!("verify: Service {} converged", service.spec.name),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn what_others_have_asked_for_is_not_taken_for_ones_own() {
        let (web, db) = (ServiceId::from_random(1), ServiceId::from_random(2));
        let note = |id: ServiceId, by: &str, action: &str, changed: Option<&str>| Note {
            id: id.to_string(),
            name: "web".into(),
            by: by.into(),
            action: action.into(),
            attributes: changed.map(|keys| ("changed".to_owned(), keys.to_owned())).into_iter().collect(),
            ..Note::default()
        };
        for (note, said) in [
            (note(web, "ann", "update", Some("image")), Some("service web was changed again by ann")),
            (note(web, "ann", "remove", None), Some("service web was removed by ann")),
            (note(web, "ann", "update", Some("deploy.replicas")), None),
            (note(db, "ann", "update", Some("image")), None),
            // Events without a user come from the managers, which roll back updates and report their progress.
            (note(web, "", "update", Some("image")), None),
            (note(web, "", "update", None), None),
        ] {
            assert_eq!(change(&note, &[web], Aim::Change).as_deref(), said, "{note:?}");
        }
        let scaled = change(&note(web, "ann", "update", Some("deploy.replicas")), &[web], Aim::Scale);
        assert_eq!(
            scaled.as_deref(),
            Some("service web was changed again by ann"),
            "a different replica count supersedes a scale operation"
        );
        let change = "service web was changed again by ann";
        for (end, fate) in [
            (None, "the service converged to the newer change"),
            (Some(Unfinished::RolledBack("it was rolled back".into())), "it was rolled back"),
            (Some(Unfinished::Failed("it is paused".into())), "it is paused"),
        ] {
            let words = format!("{change} before this operation completed: {fate} (see `orca system audit`)");
            assert_eq!(overtaken(change, end), Unfinished::Failed(words));
        }
    }

    #[test]
    fn what_was_taken_back_before_is_not_held_against_a_change() {
        use model::{Meta, ServiceSpec, UpdateStatus};
        let id = ServiceId::from_random(1);
        let update = UpdateStatus {
            completed_at: Timestamp(7),
            ..UpdateStatus::begin(UpdateState::RollbackCompleted, Timestamp(1))
        };
        // The change produced version 5, and an allocator has modified the service since.
        let meta = Meta { version: 6, ..Meta::default() };
        let mut service = Service::new(id, meta, ServiceSpec::default(), false);
        service.update = Some(update);
        let view = View { services: vec![service], version: 6, ..View::default() };
        let note = |state: &str| Note {
            id: id.to_string(),
            attributes: [("updatestate.new".to_owned(), state.to_owned())].into(),
            ..Note::default()
        };
        for (notes, is_past) in [
            (vec![], true),
            (vec![note("completed")], true),
            (vec![note("rollback_started"), note("rollback_completed")], false),
        ] {
            let before = past(&view, &notes);
            assert_eq!(before.get(&id), is_past.then_some(&Timestamp(7)), "{notes:?}");
            let verdict = Judge::new(5, false).knowing(before).judge(&view, &[id], Duration::ZERO);
            assert_eq!(matches!(verdict, Verdict::Over(Unfinished::RolledBack(_))), !is_past, "{notes:?}");
        }
    }
}
