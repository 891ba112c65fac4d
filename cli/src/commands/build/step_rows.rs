//! The terminal rows of a build: one for each step, and below a running step its transfers and latest output.

use std::collections::BTreeMap;
use std::time::Instant;

use api::image::build_output::Output as BuildEvent;
use build_client::layer_status;

use super::layer_progress::format_transferred;
use crate::output::screen::{self, Priority, Row, View};

/// The number of output lines that are shown for a running step, as in BuildKit.
const OUTPUT_LINES: usize = 6;

/// How much of a step's latest output is kept.
const OUTPUT_BYTES: usize = 16 << 10;

/// How much of a successful build stays in the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShownSteps {
    All,
    /// A terminal shows the steps only while they run.
    WhileRunning,
    /// Like `WhileRunning`, and without plain output or warnings, because another build has shown the same.
    Repeated,
}

/// The steps of one build.
#[derive(Debug)]
pub struct StepRows {
    prefix: String,
    started_at: Instant,
    steps: BTreeMap<u32, Step>,
    /// Whether the rows stay on the screen after the build.
    is_kept: bool,
}

#[derive(Debug)]
struct Step {
    name: String,
    started_at: Instant,
    /// The final status, or `None` while the step is running.
    outcome: Option<String>,
    output: Vec<u8>,
    /// The transferred size of each unfinished layer operation, by its label.
    layers: BTreeMap<String, String>,
}

impl StepRows {
    /// Creates a view that shows `prefix` before each step's name.
    pub fn new(prefix: String, shown: ShownSteps) -> Self {
        Self { prefix, started_at: Instant::now(), steps: BTreeMap::new(), is_kept: shown == ShownSteps::All }
    }

    /// Applies a build event from the daemon.
    pub fn apply(&mut self, event: &BuildEvent) {
        match event {
            BuildEvent::Step(step) => {
                self.steps.insert(step.step, Step::new(format!("{}{}", self.prefix, step.name)));
            }
            BuildEvent::Log(log) => {
                let Some(step) = self.steps.get_mut(&log.step) else { return };
                step.output.extend_from_slice(&log.text);
                let excess = step.output.len().saturating_sub(OUTPUT_BYTES);
                step.output.drain(..excess);
            }
            BuildEvent::Layer(update) => {
                let (Some(step), Some(layer)) = (self.steps.get_mut(&update.step), &update.layer) else { return };
                match layer_status(layer) {
                    Some((id, true)) => drop(step.layers.remove(&id)),
                    Some((id, false)) => drop(step.layers.insert(id, format_transferred(layer))),
                    None => {}
                }
            }
            BuildEvent::Ended(end) => {
                self.is_kept |= end.error.is_some();
                let Some(step) = self.steps.get_mut(&end.step) else { return };
                step.outcome = Some(match end.error {
                    Some(_) => format!("ERROR {}", elapsed(step.started_at)),
                    None if end.cached => "CACHED".to_owned(),
                    None => format!("DONE {}", elapsed(step.started_at)),
                });
            }
            _ => {}
        }
    }
}

impl View for StepRows {
    fn rows(&self, _: usize) -> Vec<Row> {
        let finished = self.steps.values().filter(|step| step.outcome.is_some()).count();
        let title = format!("[+] Building {} ({finished}/{})", elapsed(self.started_at), self.steps.len());
        std::iter::once(Row::new(Priority::Pinned, title)).chain(self.steps.values().flat_map(Step::rows)).collect()
    }

    fn is_kept(&self) -> bool {
        self.is_kept
    }
}

impl Step {
    fn new(name: String) -> Self {
        Self { name, started_at: Instant::now(), outcome: None, output: Vec::new(), layers: BTreeMap::new() }
    }

    fn rows(&self) -> Vec<Row> {
        let name = format!(" => {}", self.name);
        if let Some(outcome) = &self.outcome {
            return vec![Row { suffix: format!(" {outcome}"), ..Row::new(Priority::Finished, name) }];
        }

        let detail = |text: &str| Row::new(Priority::Detail, format!(" => => {text}"));
        let suffix = format!(" {}", elapsed(self.started_at));
        let mut rows = vec![Row { suffix, ..Row::new(Priority::Active, name) }];
        rows.extend(self.layers.iter().map(|(id, size)| Row { suffix: size.clone(), ..detail(id) }));

        let output = String::from_utf8_lossy(&self.output);
        let latest = output.lines().skip(output.lines().count().saturating_sub(OUTPUT_LINES));
        rows.extend(latest.map(|line| detail(&format!("# {}", screen::visible_text(line)))));
        rows
    }
}

fn elapsed(since: Instant) -> String {
    format!("{:.1}s", since.elapsed().as_secs_f64())
}

#[cfg(test)]
mod tests {
    use api::image::{BuildLog, BuildStep, BuildStepEnd};

    use super::*;

    #[test]
    fn running_step_shows_its_last_lines() {
        let texts = |view: &StepRows| view.rows(80).into_iter().skip(2).map(|row| row.text).collect::<Vec<_>>();
        let mut view = StepRows::new(String::new(), ShownSteps::All);
        view.apply(&BuildEvent::Step(BuildStep::default()));
        view.apply(&BuildEvent::Log(BuildLog { text: "1\n2\n3\n4\n5\n6\n7\n0\r8".into(), ..BuildLog::default() }));
        assert_eq!(texts(&view), [3, 4, 5, 6, 7, 8].map(|line| format!(" => => # {line}")));

        view.apply(&BuildEvent::Ended(BuildStepEnd::default()));
        assert!(texts(&view).is_empty());
    }
}
