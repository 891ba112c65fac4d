//! Per-container progress output. Lines are redrawn in place on a terminal and appended otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use compose::{StepDisplay, StepStatus};
use model::{ContainerPhase, Health, Task, TaskId, TaskState};

use super::options::{self, Style};
use super::safe::SafeText;
use super::table::{pad, printable};
use super::terminal;

/// Maximum number of containers to draw on a terminal. Failed and unfinished containers have priority.
const MAX_DRAWN_LINES: usize = 100;

/// A display of task progress on standard error.
#[derive(Debug)]
pub struct Progress {
    started: Instant,
    style: Style,
    drawn: usize,
    shown: BTreeMap<String, Line>,
    /// Status notes by service name, drawn below the containers.
    notes: BTreeMap<String, String>,
}

/// The progress line of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Line {
    message: String,
    settled: bool,
    failed: bool,
    /// Tenths of a second since the command started.
    tenths: u64,
}

impl Progress {
    /// Creates a progress display and starts its timer.
    pub fn new() -> Self {
        let (shown, notes) = Default::default();
        Self { started: Instant::now(), style: options::style(), drawn: 0, shown, notes }
    }

    /// Sets the status note of a service. The note is drawn below the containers from the next update on.
    pub fn set_note(&mut self, service: &str, line: String) {
        self.notes.insert(service.to_owned(), printable(&line));
    }

    /// Updates the display with the current state of `tasks`. `waiting` holds the reason why each waiting task has not
    /// started.
    pub fn update(&mut self, tasks: &[Task], waiting: &BTreeMap<TaskId, String>) {
        let tenths = self.tenths();
        let mut changed = Vec::new();
        for task in tasks {
            let (message, settled, failed) = task_status(task, waiting);
            let line = Line { message, settled, failed, tenths };
            let before = self.shown.get(&task.name);
            if before.is_none_or(|before| before.message != line.message) {
                changed.push((task.name.clone(), line.clone()));
                self.shown.insert(task.name.clone(), line);
            }
        }

        self.mark_removed(tasks, tenths, &mut changed);
        match self.style {
            Style::Tty => self.draw(),
            _ => changed.iter().for_each(|(name, line)| print_line(self.style, "Container", name, line)),
        }
    }

    fn tenths(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis() / 100).unwrap_or(u64::MAX)
    }

    /// Marks the containers whose task no longer exists as removed.
    fn mark_removed(&mut self, tasks: &[Task], tenths: u64, changed: &mut Vec<(String, Line)>) {
        let names = BTreeSet::from_iter(tasks.iter().map(|task| &task.name));
        for (name, line) in &mut self.shown {
            if line.message != "Removed" && !names.contains(name) {
                *line = Line { message: "Removed".into(), settled: true, failed: false, tenths };
                changed.push((name.clone(), line.clone()));
            }
        }
    }

    fn draw(&mut self) {
        let mut text = SafeText::default();
        text.cursor_up(self.drawn);
        let width = self.shown.keys().map(String::len).max().unwrap_or(0);
        let columns = terminal::size().map_or(80, |size| size.columns as usize).max(20);
        let mut visible = Vec::from_iter(&self.shown);
        let hidden = visible.len().saturating_sub(MAX_DRAWN_LINES);

        if hidden > 0 {
            visible.sort_by_key(|(_, line)| (!line.failed, line.settled));
            visible.truncate(MAX_DRAWN_LINES);
            text.control("\x1b[2K ").push(&format!("{hidden} more containers are not shown\n"));
        }

        for (name, line) in &visible {
            let mark = match (line.settled, line.failed) {
                (_, true) => "\x1b[31m✘\x1b[0m",
                (true, _) => "\x1b[32m✔\x1b[0m",
                _ => "\x1b[33m⠿\x1b[0m",
            };
            let message: String = printable(&line.message).chars().take(columns.saturating_sub(width + 24)).collect();
            let name = pad(name, width);
            let seconds = format!("{}.{}s", line.tenths / 10, line.tenths % 10);
            text.control("\x1b[2K ").control(mark).push(&format!(" Container {name}  {message:24} {seconds}\n"));
        }

        // Clear the rest of the screen, because a note can wrap and may now need fewer lines than before.
        text.control("\x1b[J");
        for note in self.notes.values() {
            text.push(note).push("\n");
        }

        let lines = |note: &String| note.chars().count().div_ceil(columns).max(1);
        self.drawn = visible.len() + usize::from(hidden > 0) + self.notes.values().map(lines).sum::<usize>();
        text.eprint();
    }
}

impl StepDisplay for Progress {
    fn step(&mut self, container: &str, text: &str, status: StepStatus) {
        let settled = status != StepStatus::Working;
        let failed = status == StepStatus::Failed;
        let line = Line { message: text.into(), settled, failed, tenths: self.tenths() };
        if self.style != Style::Tty {
            return print_line(self.style, "Container", container, &line);
        }
        self.shown.insert(container.to_owned(), line);
        self.draw();
    }

    fn stop_redrawing(&mut self) {
        if self.style == Style::Tty {
            self.style = Style::Quiet;
        }
    }
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

/// Reports a completed step, such as the removal of a volume.
pub fn done(kind: &str, name: &str, message: &str) {
    report(kind, name, message, true);
}

/// Reports a step that is in progress, or that is complete if `settled` is set.
pub fn report(kind: &str, name: &str, message: &str, settled: bool) {
    let line = Line { message: message.into(), settled, failed: false, tenths: 0 };
    print_line(options::style(), kind, name, &line);
}

fn print_line(style: Style, kind: &str, name: &str, line: &Line) {
    let message = printable(&line.message);
    let text = match style {
        Style::Quiet => return,
        Style::Json => {
            let status = match (line.settled, line.failed) {
                (_, true) => "Error",
                (true, _) => "Done",
                _ => "Working",
            };
            serde_json::json!({ "id": format!("{kind} {name}"), "status": status, "text": message }).to_string()
        }
        Style::Tty | Style::Plain => format!(" {kind} {} {message}", printable(name)),
    };
    eprintln!("{text}");
}

/// Returns Docker's status text for a task, whether the task has reached a stable state, and whether it failed.
fn task_status(task: &Task, waiting: &BTreeMap<TaskId, String>) -> (String, bool, bool) {
    let status = &task.status;
    let container = status.container.as_ref();
    if task.desired == TaskState::Remove {
        return if status.state.is_terminal() {
            ("Removing".into(), false, false)
        } else {
            ("Stopping".into(), false, false)
        };
    }

    let wait = waiting.get(&task.id);
    match status.state {
        TaskState::New | TaskState::Pending => (wait.cloned().unwrap_or_else(|| "Pending".into()), false, false),
        TaskState::Assigned | TaskState::Accepted | TaskState::Preparing => ("Creating".into(), false, false),
        TaskState::Ready => (wait.map_or_else(|| "Created".into(), |why| format!("Created, {why}")), false, false),
        TaskState::Starting => ("Starting".into(), false, false),
        TaskState::Running => match container.map(|container| (container.phase, container.health)) {
            Some((ContainerPhase::Running, Health::Healthy)) => ("Healthy".into(), true, false),
            Some((ContainerPhase::Running, Health::Unhealthy)) => ("Unhealthy".into(), true, true),
            Some((ContainerPhase::Exited, _)) if task.intent.stopped => ("Stopped".into(), true, false),
            Some((ContainerPhase::Restarting, _)) => ("Restarting".into(), false, false),
            Some(_) if task.intent.stopped => ("Stopping".into(), false, false),
            _ => ("Started".into(), true, false),
        },
        TaskState::Complete => ("Exited".into(), true, false),
        TaskState::Failed => {
            let code = container.and_then(|container| container.exit_code).unwrap_or(1);
            (format!("Exited ({code})"), true, true)
        }
        TaskState::Rejected => (format!("Error: {}", status.error.as_deref().unwrap_or("rejected")), true, true),
        TaskState::Shutdown | TaskState::Remove => ("Stopped".into(), true, false),
        TaskState::Orphaned => ("Lost".into(), true, true),
    }
}
