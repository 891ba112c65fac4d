//! Renders a report as text. Pure.

use std::fmt;
use std::iter::repeat_n;

use super::{FailureReport, RunningService};

/// The most services to list.
const SERVICES_MAX: usize = 8;
/// The number of log lines that stay, however little room there is.
const LOG_LINES_MIN: usize = 3;

impl FailureReport {
    /// Drops log lines from the middle until the text of the report `fits`. Some languages start a traceback with its
    /// message, and others end it with that.
    pub fn shorten(&mut self, fits: impl Fn(&str) -> bool) {
        let lines = self.output.log.clone();
        for kept in (LOG_LINES_MIN..lines.len()).rev() {
            if fits(&self.to_string()) {
                return;
            }
            let (start, end) = (&lines[..kept / 2], &lines[lines.len() - kept.div_ceil(2)..]);
            self.output.log = [start, &["...".to_owned()], end].concat();
        }
    }
}

/// The output of a container follows a bar, so that it cannot pass for Orca's advice.
impl fmt::Display for FailureReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Cause: {}.", self.cause.trim_end_matches('.'))?;
        if let Some(line) = &self.output.health_check {
            writeln!(f, "Output of the health check:\n  | {line}")?;
        }
        if !self.output.log.is_empty() {
            writeln!(f, "End of the log:")?;
            self.output.log.iter().try_for_each(|line| writeln!(f, "  | {line}"))?;
        }

        writeln!(f, "Running now:")?;
        write_services(f, &self.services)?;
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))?;
        write!(f, "To {}, run `{}`.", self.next_step, self.next_command)
    }
}

fn write_services(f: &mut fmt::Formatter<'_>, services: &[RunningService]) -> fmt::Result {
    let cells = |service: &RunningService| {
        let release = service.release.map(|number| format!("release {number}")).unwrap_or_default();
        [service.name.clone(), service.state.clone(), release, service.image.clone()]
    };
    let rows = Vec::from_iter(services.iter().take(SERVICES_MAX).map(cells));
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);

    for row in &rows {
        let mut line = String::new();
        for (column, cell) in row.iter().enumerate().filter(|(column, _)| width(*column) > 0) {
            line.extend(["  ", cell.as_str()]);
            line.extend(repeat_n(' ', width(column) - cell.len()));
        }
        writeln!(f, "{}", line.trim_end())?;
    }

    match services.len() - rows.len() {
        0 => Ok(()),
        more => writeln!(f, "  and {more} more"),
    }
}
