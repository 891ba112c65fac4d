//! `orca service run`: starts a run of a job, and follows it until it ends.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::{RunJobRequest, RunJobResponse};
use client::projects::ProjectState;
use client::services::{fetch, run_job};
use explain::schedule;
use model::{RunState, RunStatus, Service, Task, TaskState};

use crate::client::{Client, DaemonTarget, services};
use crate::commands::logs::tasks::LogPrinter;
use crate::error::{Error, Result};
use crate::output::table::printable;
use crate::output::{format, reporter};

/// The exit code after a run has timed out, as in timeout(1).
const TIMED_OUT: u8 = 124;
/// How long to read the logs of a failed run whose containers keep restarting or are on a lost node.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `orca service run`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Return without waiting for the run to finish
    #[arg(short, long)]
    detach: bool,
    /// Name or ID of a service, which must be a job if there is no command
    service: String,
    #[command(flatten)]
    one_off: super::one_off::OneOffArgs,
}

/// Runs a one-off task, or runs a job now. Interrupting the command does not stop a job's run.
pub async fn run(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = services::connect_to_owner(host, &args.service).await?;
    let job = fetch(&mut client, &args.service).await?;
    if args.one_off.has_program() {
        return super::one_off::run(client, &job, args.one_off, args.detach).await;
    }

    let started = run_job(&client, RunJobRequest { service: job.id.to_string() }).await?;
    let number = started.run.unwrap_or(started.spec_version);
    if args.detach {
        return format::write(&format!("{number}\n"));
    }

    let status = follow(&client, &job, &started).await?;
    let code = match status.state {
        RunState::Succeeded => return Ok(()),
        RunState::TimedOut => TIMED_OUT,
        _ => status.exit_code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1).max(1),
    };

    let message = format!("run {number} of {} {}", job.spec.name, schedule::result(&status));
    Err(Error::Process(message).with_exit_code(code))
}

/// Prints the logs of the run, and the reasons why it waits. Returns its result.
async fn follow(client: &Client, job: &Service, started: &RunJobResponse) -> Result<RunStatus> {
    let mut watch = reporter::session(client).watch_services(vec![job.id.to_string()]).await?;
    let mut printer = LogPrinter::following(client.clone(), job.spec.mode.slots() == Some(1)).await?;
    let mut reported = BTreeSet::new();
    loop {
        let mut view = printer.print_until_next(&mut watch).await?;
        if view.version < started.version {
            continue;
        }

        let is_busy = view.tasks.iter().any(|task| !task.status.state.is_terminal());
        view.tasks.retain(|task| {
            task.run == started.run && (task.run.is_some() || task.spec_version == started.spec_version)
        });
        let status = status(&view, started);
        let is_stopping = |task: &Task| !task.status.state.is_terminal() && task.run.is_some();

        if status.state.is_finished() && !view.tasks.iter().any(is_stopping) {
            let has_exited = |task: &Task| task.status.state.is_terminal() && task.status.state != TaskState::Orphaned;
            let limit = if view.tasks.iter().all(has_exited) { Duration::MAX } else { LOG_TIMEOUT };
            let _ = tokio::time::timeout(limit, printer.finish(&view)).await;
            return Ok(status);
        }

        printer.update(&view).await;
        let queued = (status.state == RunState::Queued && is_busy).then_some("waiting for the previous run to end");
        let waiting = view.tasks.iter().filter_map(|task| view.waiting.get(&task.id)).map(String::as_str);
        for reason in waiting.chain(queued).filter(|reason| reported.insert(String::from(*reason))) {
            eprintln!("{}: {}", job.spec.name, printable(reason));
        }
    }
}

/// Returns the status of the run. `view` must contain only the run's tasks.
fn status(view: &ProjectState, started: &RunJobResponse) -> RunStatus {
    let cancelled = |reason| RunStatus::new(RunState::Cancelled, reason);
    let Some(job) = view.services.first().filter(|job| !job.removing) else {
        return cancelled("the service was removed");
    };
    if let Some(number) = started.run {
        let unknown = || RunStatus::new(RunState::Failed, "its result is no longer in the history");
        return job.runs.get(number).map_or_else(unknown, |run| run.status.clone());
    }

    if job.spec_version != started.spec_version || job.is_scheduled() {
        return cancelled("the service was updated");
    }

    let live = || view.tasks.iter().filter(|task| task.is_live());
    let is_complete = live().count() >= job.spec.mode.slots().unwrap_or(1) as usize
        && live().all(|task| task.status.state == TaskState::Complete);
    let state = if is_complete { RunState::Succeeded } else { RunState::Running };
    live().find_map(|task| failure(job, task)).unwrap_or_else(|| RunStatus::new(state, ""))
}

/// Returns the failure of a task of a job without a schedule. Such a job may retry without limit, so the command does
/// not wait for it to give up.
fn failure(job: &Service, task: &Task) -> Option<RunStatus> {
    let container = task.status.container.as_ref();
    let exit_code = container.and_then(|it| it.exit_code).filter(|code| *code != 0);
    let restarts = container.map_or(0, |it| it.restart_count);
    let is_endless = restarts > 1 && task.spec.container.restart.may_restart_forever(restarts);
    let message = match task.status.state {
        TaskState::Failed | TaskState::Rejected => task.status.error.clone().unwrap_or_default(),
        TaskState::Orphaned if job.spec.runs_at_most_once() => "its node went down".into(),
        TaskState::Running if is_endless && exit_code.is_some() => "its restart policy keeps retrying it".into(),
        _ => return None,
    };
    Some(RunStatus { state: RunState::Failed, exit_code, message })
}
