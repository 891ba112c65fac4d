//! The progress of containers and other resources. Lines are redrawn in place on a terminal and appended otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use compose::{StepDisplay, StepStatus};
use model::{ContainerPhase, Health, Task, TaskId, TaskState};
use parking_lot::Mutex;

use super::options::{self, Style};
use super::resource_rows::{self, ResourceRows};
use super::screen::{Live, Stream};
use super::table::printable;

/// The start time of each step that [`working`] has reported on a terminal, until it is done.
static STARTED_AT: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// A display of the steps of several resources on standard error.
#[derive(Debug)]
pub struct Progress {
    style: Style,
    /// The latest text of each resource.
    shown: BTreeMap<String, String>,
    live: Option<Live<ResourceRows>>,
    /// Whether steps are printed as permanent lines between the logs.
    is_among_logs: bool,
}

impl Progress {
    /// Creates a progress display.
    pub fn new() -> Self {
        Self::unless_quiet(false)
    }

    /// Creates a progress display that shows nothing if `quiet` is set.
    pub fn unless_quiet(quiet: bool) -> Self {
        let style = if quiet { Style::Quiet } else { options::style() };
        Self { style, shown: BTreeMap::new(), live: None, is_among_logs: false }
    }

    /// Shows the step of the resource `id`, such as `Image nginx`, unless it is already shown.
    pub fn set(&mut self, id: &str, text: &str, status: StepStatus) {
        if self.shown.insert(id.to_owned(), text.to_owned()).is_some_and(|before| before == text) {
            return;
        }

        match self.style {
            Style::Tty if !self.is_among_logs => self.redraw(|rows| rows.set(id, text, status)),
            // As in Compose, only waits and failures interrupt the logs.
            Style::Tty if matches!(text, "Starting" | "Started") => {}
            style => print_line(style, id, text, status, None),
        }
    }

    /// Shows a frequently changing text for a step in progress, only on a terminal.
    pub fn set_transient(&mut self, id: &str, text: &str) {
        if self.style == Style::Tty {
            self.set(id, text, StepStatus::Working);
        }
    }

    /// Sets the status note of a service, which a terminal shows below the containers.
    pub fn set_note(&mut self, service: &str, line: String) {
        self.redraw(|rows| drop(rows.notes.insert(service.to_owned(), line)));
    }

    /// Updates the display with the current state of `tasks`. `waiting` holds the reason why each waiting task has not
    /// started.
    pub fn update(&mut self, tasks: &[Task], waiting: &BTreeMap<TaskId, String>) {
        let mut removed: BTreeSet<String> = self.shown.keys().cloned().collect();
        for task in tasks {
            let id = format!("Container {}", task.name);
            let (text, status) = task_status(task, waiting);
            self.set(&id, &text, status);
            removed.remove(&id);
        }

        for id in removed {
            self.set(&id, "Removed", StepStatus::Done);
        }
    }

    fn redraw(&mut self, change: impl FnOnce(&mut ResourceRows)) {
        if self.style == Style::Tty {
            self.live.get_or_insert_with(|| Live::open(Stream::Stderr, ResourceRows::default())).update(change);
        }
    }
}

impl StepDisplay for Progress {
    fn step(&mut self, container: &str, text: &str, status: StepStatus) {
        self.set(&format!("Container {container}"), text, status);
    }

    fn stop_redrawing(&mut self) {
        self.live = None;
        self.is_among_logs = true;
    }
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

/// Reports the start of a short step. A terminal shows only the step's result and duration.
pub fn working(kind: &str, name: &str, message: &str) {
    if options::style() == Style::Tty {
        STARTED_AT.lock().insert(format!("{kind} {name}"), Instant::now());
    } else {
        report(kind, name, message, false);
    }
}

/// Reports a completed step, such as the removal of a volume.
pub fn done(kind: &str, name: &str, message: &str) {
    report(kind, name, message, true);
}

/// Reports a step that is in progress, or that is complete if `settled` is set.
pub fn report(kind: &str, name: &str, message: &str, settled: bool) {
    let id = format!("{kind} {name}");
    let status = if settled { StepStatus::Done } else { StepStatus::Working };
    let time = STARTED_AT.lock().remove(&id).map(|started_at| started_at.elapsed());
    print_line(options::style(), &id, message, status, time);
}

fn print_line(style: Style, id: &str, text: &str, status: StepStatus, time: Option<Duration>) {
    let text = printable(text);
    match style {
        Style::Quiet => {}
        Style::Json => {
            let status = match status {
                StepStatus::Working => "Working",
                StepStatus::Done => "Done",
                StepStatus::Failed => "Error",
            };
            eprintln!("{}", serde_json::json!({ "id": id, "status": status, "text": text }));
        }
        Style::Tty if status != StepStatus::Working => resource_rows::print(id, &text, status, time),
        Style::Tty | Style::Plain => eprintln!(" {} {text}", printable(id)),
    }
}

/// Returns Docker's status text for a task, and the outcome of that step.
fn task_status(task: &Task, waiting: &BTreeMap<TaskId, String>) -> (String, StepStatus) {
    let status = &task.status;
    let container = status.container.as_ref();
    if task.desired == TaskState::Remove {
        return if status.state.is_terminal() {
            ("Removing".into(), StepStatus::Working)
        } else {
            ("Stopping".into(), StepStatus::Working)
        };
    }

    let wait = waiting.get(&task.id);
    match status.state {
        TaskState::New | TaskState::Pending => (wait.cloned().unwrap_or_else(|| "Pending".into()), StepStatus::Working),
        TaskState::Assigned | TaskState::Accepted | TaskState::Preparing => ("Creating".into(), StepStatus::Working),
        TaskState::Ready => {
            (wait.map_or_else(|| "Created".into(), |why| format!("Created, {why}")), StepStatus::Working)
        }
        TaskState::Starting => ("Starting".into(), StepStatus::Working),
        TaskState::Running => match container.map(|container| (container.phase, container.health)) {
            Some((ContainerPhase::Running, Health::Healthy)) => ("Healthy".into(), StepStatus::Done),
            Some((ContainerPhase::Running, Health::Unhealthy)) => ("Unhealthy".into(), StepStatus::Failed),
            Some((ContainerPhase::Exited, _)) if task.intent.stopped => ("Stopped".into(), StepStatus::Done),
            Some((ContainerPhase::Restarting, _)) => ("Restarting".into(), StepStatus::Working),
            Some(_) if task.intent.stopped => ("Stopping".into(), StepStatus::Working),
            _ => ("Started".into(), StepStatus::Done),
        },
        TaskState::Complete => ("Exited".into(), StepStatus::Done),
        TaskState::Failed => {
            let code = container.and_then(|container| container.exit_code).unwrap_or(1);
            (format!("Exited ({code})"), StepStatus::Failed)
        }
        TaskState::Rejected => {
            (format!("Error: {}", status.error.as_deref().unwrap_or("rejected")), StepStatus::Failed)
        }
        TaskState::Shutdown | TaskState::Remove => ("Stopped".into(), StepStatus::Done),
        TaskState::Orphaned => ("Lost".into(), StepStatus::Failed),
    }
}
