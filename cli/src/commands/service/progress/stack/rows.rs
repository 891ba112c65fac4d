//! The terminal rows of a stack's services: a mark, a name, a status and a time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::status::{Phase, Status};
use crate::output::screen::{self, MARK_WIDTH, Mark, Priority, Row, View};
use crate::output::table::{pad, printable};

/// The cells of the time, which fit `  59.9s`.
const TIME_WIDTH: usize = 7;

/// The width to which statuses are padded on a wide terminal, so that their times line up.
const STATUS_WIDTH: usize = 64;

/// The indentation of a detail that does not fit on the line of its service.
const INDENT: &str = "     ";

/// The maximum number of rows of such a detail.
const DETAIL_ROWS: usize = 3;

/// The latest status of each service.
#[derive(Debug)]
pub struct ServiceRows {
    started_at: Instant,
    lines: BTreeMap<String, Line>,
}

#[derive(Debug)]
struct Line {
    status: Status,
    /// When the service entered its phase, measured from the start of the view.
    since: Duration,
}

impl Default for ServiceRows {
    fn default() -> Self {
        Self { started_at: Instant::now(), lines: BTreeMap::new() }
    }
}

impl ServiceRows {
    /// Sets the statuses of services, by their names.
    pub fn set(&mut self, statuses: &BTreeMap<String, Status>) {
        for (name, status) in statuses {
            let before = self.lines.get(name).filter(|line| line.status.phase == status.phase);
            let since = before.map_or_else(|| self.started_at.elapsed(), |line| line.since);
            self.lines.insert(name.clone(), Line { status: status.clone(), since });
        }
    }
}

impl View for ServiceRows {
    fn rows(&self, columns: usize) -> Vec<Row> {
        let longest = self.lines.keys().map(|name| screen::width(name)).max().unwrap_or(0);
        let name_width = longest.min(columns / 2);
        let now = self.started_at.elapsed();
        self.lines.iter().flat_map(|(name, line)| line.rows(&screen::fill(name, name_width), now, columns)).collect()
    }
}

impl Line {
    fn rows(&self, name: &str, now: Duration, columns: usize) -> Vec<Row> {
        let (mark, priority, time) = match self.status.phase {
            Phase::Working | Phase::Struggling => (Mark::Working(now), Priority::Active, now),
            Phase::Succeeded => (Mark::Done, Priority::Finished, self.since),
            Phase::Failed => (Mark::Failed, Priority::Pinned, self.since),
            Phase::Held | Phase::Halted => (Mark::Halted, Priority::Finished, self.since),
        };

        let room = columns.saturating_sub(MARK_WIDTH + screen::width(name) + 2 + TIME_WIDTH);
        let row = |text: &str| Row {
            priority,
            mark: Some(mark),
            text: format!("{name}  {}", pad(text, room.min(STATUS_WIDTH))),
            suffix: format!(" {:5.1}s", time.as_secs_f64()),
        };

        // A service that has succeeded needs no more than one row.
        let whole = self.status.to_string();
        if screen::width(&whole) <= room || self.status.phase == Phase::Succeeded {
            return vec![row(&whole)];
        }

        let mut lines = screen::wrap_words(&printable(&self.status.detail), columns.saturating_sub(INDENT.len()));
        // The renderer cuts the last row, and marks the loss.
        if lines.len() > DETAIL_ROWS {
            let rest = lines.split_off(DETAIL_ROWS - 1);
            lines.push(rest.join(" "));
        }

        let details = lines.into_iter().map(|line| Row::new(Priority::Detail, format!("{INDENT}{line}")));
        std::iter::once(row(&self.status.summary)).chain(details).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_that_does_not_fit_moves_below_its_service() {
        let detail = "waiting for the container to listen on 0.0.0.0:80".to_owned();
        let mut view = ServiceRows::default();
        view.set(&[("web".to_owned(), Status { phase: Phase::Working, summary: "0/1 ready".into(), detail })].into());

        let texts = |columns| Vec::from_iter(view.rows(columns).iter().map(|row| row.text.trim().to_owned()));
        assert_eq!(texts(79), ["web  0/1 ready, waiting for the container to listen on 0.0.0.0:80"]);
        assert_eq!(texts(39), ["web  0/1 ready", "waiting for the container to", "listen on 0.0.0.0:80"]);
        assert_eq!(texts(0).len(), 1 + DETAIL_ROWS);
    }
}
