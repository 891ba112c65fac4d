//! The terminal rows of images, networks, volumes and containers: a mark, a name, a status and a time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use compose::StepStatus;

use super::screen::{self, Mark, Priority, Row, View};
use super::table::pad;

/// The minimum width of the names, so that rows that are printed at different times usually line up.
const NAME_WIDTH: usize = 32;

/// The minimum width of the status.
const STATUS_WIDTH: usize = 10;

/// The cells that a name leaves for the mark, a short status and the time.
const RESERVED_WIDTH: usize = 20;

/// The latest step of each resource.
#[derive(Debug, Default)]
pub struct ResourceRows {
    steps: BTreeMap<String, Step>,
    /// Status notes by service name, shown in full below the resources.
    pub notes: BTreeMap<String, String>,
}

#[derive(Debug)]
struct Step {
    text: String,
    status: StepStatus,
    /// The time of the resource's first step.
    started_at: Instant,
    changed_at: Instant,
}

impl ResourceRows {
    /// Sets the step of the resource `id`, such as `Image nginx`.
    pub fn set(&mut self, id: &str, text: &str, status: StepStatus) {
        let changed_at = Instant::now();
        let started_at = self.steps.get(id).map_or(changed_at, |step| step.started_at);
        self.steps.insert(id.to_owned(), Step { text: text.to_owned(), status, started_at, changed_at });
    }
}

impl View for ResourceRows {
    fn rows(&self, columns: usize) -> Vec<Row> {
        let longest = self.steps.keys().map(|id| screen::width(id)).max().unwrap_or(0);
        let width = name_width(longest, columns);
        let resources = self.steps.iter().map(|(id, step)| {
            let end = if step.status == StepStatus::Working { Instant::now() } else { step.changed_at };
            row(&screen::fill(id, width), &step.text, step.status, Some(end - step.started_at))
        });

        let notes = self.notes.values().flat_map(|note| screen::wrap(note, columns));
        resources.chain(notes.map(|line| Row::new(Priority::Pinned, line))).collect()
    }
}

/// Prints one step as a permanent row.
pub fn print(id: &str, text: &str, status: StepStatus, time: Option<Duration>) {
    screen::print_row(&row(&pad(id, name_width(0, screen::columns())), text, status, time));
}

fn name_width(longest: usize, columns: usize) -> usize {
    longest.max(NAME_WIDTH).min(columns.saturating_sub(RESERVED_WIDTH).max(columns / 3))
}

fn row(name: &str, text: &str, status: StepStatus, time: Option<Duration>) -> Row {
    let (mark, priority) = match status {
        StepStatus::Working => (Mark::Working(time.unwrap_or_default()), Priority::Active),
        StepStatus::Done => (Mark::Done, Priority::Finished),
        StepStatus::Failed => (Mark::Failed, Priority::Pinned),
    };
    let (text, suffix) = match time {
        Some(time) => (pad(text, STATUS_WIDTH), format!(" {:.1}s", time.as_secs_f64())),
        None => (text.to_owned(), String::new()),
    };
    Row { priority, mark: Some(mark), text: format!("{name} {text}"), suffix }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_name_leaves_room_for_the_latest_status() {
        let mut view = ResourceRows::default();
        view.set("Image registry.example.com/team/web", "Pulling", StepStatus::Working);
        view.set("Image registry.example.com/team/web", "Pulled", StepStatus::Done);

        let texts: Vec<String> = view.rows(39).iter().map(|row| row.text.trim_end().to_owned()).collect();
        assert_eq!(texts, ["Image registry.exa… Pulled"]);
    }
}
