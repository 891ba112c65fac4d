//! Build progress in BuildKit's format: `#5 [2/3] RUN make`, then its output prefixed with the elapsed time, then `#5
//! DONE 1.2s`.

use std::collections::BTreeMap;
use std::time::Instant;

use api::image::build_output::Output as BuildEvent;
use api::image::{BuildDone, LayerProgress};
use build_client::layer_status;

use super::layer_progress::format_transferred;
use super::rawjson::RawJson;
use super::step_rows::{ShownSteps, StepRows};
use crate::clock;
use crate::error::{Error, Result};
use crate::log_mux::write_raw;
use crate::opts::ValueError;
use crate::output::options::{self, Style};
use crate::output::safe::SafeText;
use crate::output::screen::{Live, Stream};
use crate::output::table::printable;
use crate::output::{format, terminal};

/// The format of build progress output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProgressMode {
    /// Plain text that includes every line of output.
    Plain,
    /// One line per step, redrawn in place.
    Terminal,
    /// BuildKit's `SolveStatus` JSON objects.
    Json,
    /// No output.
    Quiet,
}

impl ProgressMode {
    /// Parses a `--progress` value.
    pub fn parse(text: &str) -> Result<ProgressMode, ValueError> {
        match text {
            "auto" if Stream::Stderr.can_redraw() => Ok(ProgressMode::Terminal),
            "auto" | "plain" => Ok(ProgressMode::Plain),
            "tty" if terminal::stderr_is_terminal() => Ok(ProgressMode::Terminal),
            "tty" => Err("standard error is not a terminal".into()),
            "quiet" | "none" => Ok(ProgressMode::Quiet),
            "rawjson" => Ok(ProgressMode::Json),
            other => {
                Err(format!("unknown progress type {other:?}: expected auto, plain, tty, quiet or rawjson").into())
            }
        }
    }

    /// Returns whether human-readable output is suppressed.
    pub fn is_quiet(self) -> bool {
        matches!(self, ProgressMode::Quiet | ProgressMode::Json)
    }

    /// Returns the mode that matches the progress style of the current `compose` command.
    pub fn from_compose_style() -> ProgressMode {
        match options::style() {
            Style::Tty => ProgressMode::Terminal,
            Style::Plain => ProgressMode::Plain,
            Style::Json => ProgressMode::Json,
            Style::Quiet => ProgressMode::Quiet,
        }
    }
}

/// Prints the warnings found by `--check`.
///
/// # Errors
/// Returns exit code 1 if there are any warnings.
pub fn report_check(prefix: &str, done: &BuildDone, mode: ProgressMode) -> Result<()> {
    let found = match done.warnings.len() {
        0 => "no warnings found.".to_owned(),
        1 => "1 warning has been found!".to_owned(),
        count => format!("{count} warnings have been found!"),
    };
    if mode != ProgressMode::Quiet {
        let warnings: String = done.warnings.iter().map(|warning| format!("\n{warning}\n")).collect();
        format::write(&format!("{prefix}Check complete, {found}\n{warnings}"))?;
    }
    if done.warnings.is_empty() { Ok(()) } else { Err(Error::Exit(1)) }
}

/// The state of one build step in plain output.
#[derive(Debug)]
struct Step {
    started_at: Instant,
    /// Output received after the last newline.
    partial: Vec<u8>,
    /// The start time, progress text and completion flag of each layer operation, keyed by its progress label.
    layers: BTreeMap<String, (Instant, String, bool)>,
}

/// Prints the progress of one build, by default to standard error.
#[derive(Debug)]
pub struct BuildProgress {
    mode: ProgressMode,
    /// The name that distinguishes this build from others, such as a Compose service name.
    name: Option<String>,
    steps: BTreeMap<u32, Step>,
    live: Option<Live<StepRows>>,
    raw: RawJson,
    /// Whether plain progress goes to standard output.
    pub plain_to_stdout: bool,
    pub shown: ShownSteps,
}

impl BuildProgress {
    /// Creates a progress display. If given, `name` is shown before each step.
    pub fn new(mode: ProgressMode, name: Option<&str>) -> BuildProgress {
        let steps = BTreeMap::new();
        let raw = RawJson::default();
        let name = name.map(str::to_owned);
        BuildProgress { mode, name, steps, live: None, raw, plain_to_stdout: false, shown: ShownSteps::All }
    }

    /// Returns the prefix for step names: `[name] `, or an empty string.
    fn prefix(&self) -> String {
        self.name.as_ref().map(|name| format!("[{name}] ")).unwrap_or_default()
    }

    /// Displays a build event from the daemon.
    pub fn handle_event(&mut self, event: &BuildEvent) {
        if self.mode == ProgressMode::Json {
            let prefix = self.prefix();
            let now = clock::now().to_rfc3339();
            if let Some(line) = self.raw.encode(event, &prefix, &now) {
                self.write(&format!("{line}\n"));
            }
            return;
        }

        let is_repeated = self.shown == ShownSteps::Repeated;
        match event {
            BuildEvent::Warning(_) if is_repeated => {}
            BuildEvent::Warning(text) => self.print_line(&printable(text)),
            _ if self.mode == ProgressMode::Terminal => {
                let prefix = self.prefix();
                let shown = self.shown;
                let live = self.live.get_or_insert_with(|| Live::open(Stream::Stderr, StepRows::new(prefix, shown)));
                live.update(|rows| rows.apply(event));
            }
            _ if is_repeated => {}
            BuildEvent::Step(step) => {
                let name = step.name.clone();
                let started_at = Instant::now();
                self.print_plain(&format!("\n#{} {}", step.step, printable(&format!("{}{name}", self.prefix()))));
                self.steps.insert(step.step, Step { started_at, partial: Vec::new(), layers: BTreeMap::new() });
            }
            BuildEvent::Log(log) => self.on_log(log.step, &log.text),
            BuildEvent::Layer(layer) => layer.layer.iter().for_each(|progress| self.on_layer(layer.step, progress)),
            BuildEvent::Ended(end) => self.on_step_end(end.step, end.cached, end.error.as_deref()),
            _ => {}
        }
    }

    fn on_log(&mut self, number: u32, text: &[u8]) {
        let Some(step) = self.steps.get_mut(&number) else { return };
        step.partial.extend_from_slice(text);
        let seconds = step.started_at.elapsed().as_secs_f64();
        let mut lines = Vec::new();
        while let Some(end) = step.partial.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = step.partial.drain(..=end).collect();
            let line = String::from_utf8_lossy(&line[..end]);
            lines.push(line.trim_end_matches('\r').to_owned());
        }

        lines.iter().for_each(|line| self.print_output(number, seconds, line));
    }

    fn on_layer(&mut self, number: u32, layer: &LayerProgress) {
        let (Some(step), Some((id, is_done))) = (self.steps.get_mut(&number), layer_status(layer)) else { return };
        let (started_at, transferred, was_done) =
            step.layers.entry(id.clone()).or_insert((Instant::now(), String::new(), false));
        *transferred = format_transferred(layer);
        let done_line = (is_done && !*was_done)
            .then(|| format!("#{number} {id}{transferred} {:.1}s done", started_at.elapsed().as_secs_f64()));
        *was_done = is_done;
        done_line.iter().for_each(|line| self.print_plain(&printable(line)));
    }

    fn on_step_end(&mut self, number: u32, cached: bool, error: Option<&str>) {
        let Some(step) = self.steps.get_mut(&number) else { return };
        let seconds = step.started_at.elapsed().as_secs_f64();
        let rest = String::from_utf8_lossy(&std::mem::take(&mut step.partial)).into_owned();
        let state = match error {
            Some(error) => format!("ERROR: {}", printable(error)),
            None if cached => "CACHED".to_owned(),
            None => format!("DONE {seconds:.1}s"),
        };

        if !rest.is_empty() {
            self.print_output(number, seconds, &rest);
        }
        self.print_plain(&format!("#{number} {state}"));
    }

    /// Prints one line of a `RUN` instruction's output, in plain mode only. As in Docker, the line is not escaped.
    fn print_output(&self, number: u32, seconds: f64, line: &str) {
        if self.mode == ProgressMode::Plain {
            write_raw(!self.plain_to_stdout, format!("#{number} {seconds:.3} {line}\n").as_bytes());
        }
    }

    /// Prints a line in plain mode only.
    fn print_plain(&self, line: &str) {
        match self.mode {
            ProgressMode::Plain if self.plain_to_stdout => drop(SafeText::new(&format!("{line}\n")).print()),
            ProgressMode::Plain => self.write(&format!("{line}\n")),
            ProgressMode::Terminal | ProgressMode::Json | ProgressMode::Quiet => {}
        }
    }

    /// Prints a line that is not part of any step, in plain and terminal modes.
    fn print_line(&self, line: &str) {
        self.print_plain(line);
        if self.mode == ProgressMode::Terminal {
            self.write(&format!("{line}\n"));
        }
    }

    /// Draws the final frame and leaves it on the screen.
    pub fn finish(&mut self) {
        self.live = None;
    }

    /// Writes to standard error. Write errors are ignored so that a closed pipe does not abort the build.
    fn write(&self, text: &str) {
        SafeText::new(text).eprint();
    }
}
