//! The schedule of a job, and its runs.

use std::collections::BTreeMap;

use model::{JobRun, Service, Task, TaskState};
use serde::Serialize;

use crate::cluster::Snapshot;
use crate::views::rows::millis;

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct Schedule {
    expression: String,
    overlap: &'static str,
    paused: bool,
    next_run: Option<i64>,
    last_success: Option<i64>,
    missed: u64,
    skipped: u64,
    /// Newest first.
    runs: Vec<Run>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct Run {
    number: u64,
    #[cfg_attr(
        test,
        ts(type = "'queued' | 'running' | 'succeeded' | 'failed' | 'timed out' | 'cancelled' | 'missed'")
    )]
    state: &'static str,
    exit_code: Option<i32>,
    message: String,
    manual: bool,
    started_at: Option<i64>,
    finished_at: Option<i64>,
    /// The task whose logs best explain the result.
    task: Option<String>,
}

impl Schedule {
    /// Describes the schedule of `job`, if it has one.
    pub fn of(snapshot: &Snapshot, job: &Service) -> Option<Self> {
        let schedule = job.spec.schedule.as_ref()?;
        let runs = &job.runs;
        let tasks = task_by_run(snapshot, job);
        Some(Self {
            expression: schedule.to_string(),
            overlap: schedule.overlap.as_str(),
            paused: runs.paused,
            next_run: job.next_run(snapshot.now).and_then(millis),
            last_success: millis(runs.last_success),
            missed: runs.missed.count,
            skipped: runs.skipped.count,
            runs: runs.history.iter().rev().map(|it| run(it, tasks.get(&it.number).copied())).collect(),
        })
    }
}

/// Returns one task of each run, and prefers a task that failed.
fn task_by_run<'a>(snapshot: &'a Snapshot, job: &Service) -> BTreeMap<u64, &'a Task> {
    let mut tasks = BTreeMap::new();
    for (run, task) in snapshot.tasks_of(job.id).filter_map(|task| Some((task.run?, task))) {
        let chosen = tasks.entry(run).or_insert(task);
        if task.status.state == TaskState::Failed {
            *chosen = task;
        }
    }
    tasks
}

fn run(run: &JobRun, task: Option<&Task>) -> Run {
    Run {
        number: run.number,
        state: run.status.state.as_str(),
        exit_code: run.status.exit_code,
        message: run.status.message.to_string(),
        manual: !run.scheduled_at.is_set(),
        started_at: millis(run.started_at),
        finished_at: millis(run.finished_at),
        task: task.map(|task| task.id.to_string()),
    }
}
