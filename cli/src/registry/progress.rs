//! Per-layer progress of pulls and pushes. On a terminal, each layer has a line that is redrawn. Otherwise each state
//! change prints a line, without byte counts.

use api::image::{LayerProgress, LayerState, Progress, progress};
use docker_types::convert::{digest_status, layer_message, pulling_message};
use docker_types::types::JsonMessage;
use tonic::Streaming;

use crate::error::Result;
use crate::output::options::{self, Style};
use crate::output::safe::SafeText;
use crate::output::table::printable;
use crate::output::{human, terminal};

/// Width of a progress bar, in characters.
const BAR_WIDTH: usize = 50;

/// The stream that progress is written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutputStream {
    Stdout,
    Stderr,
}

/// A progress display with one line per layer.
#[derive(Debug)]
pub struct ProgressBars {
    out: OutputStream,
    redraw: bool,
    json: bool,
    quiet: bool,
    push: bool,
    /// The separator between the ID and the status in a line.
    separator: &'static str,
    lines: Vec<(String, String)>,
    drawn: usize,
}

/// The result of pulling or pushing one tag.
pub type TransferDone = api::image::TransferDone;

impl ProgressBars {
    /// Creates a display on standard output, for `orca pull` and `orca push`.
    pub fn stdout(quiet: bool, push: bool) -> Self {
        Self::new(OutputStream::Stdout, terminal::stdout_is_terminal(), quiet, push)
    }

    /// Creates a display on standard error, for a pull that is part of another command.
    pub fn stderr(quiet: bool) -> Self {
        Self::new(OutputStream::Stderr, terminal::stderr_is_terminal(), quiet, false)
    }

    /// Creates a Compose-style display on standard error, for concurrent pulls or pushes.
    pub fn compose(quiet: bool, push: bool) -> Self {
        let style = options::style();
        let quiet = quiet || style == Style::Quiet;
        let bars = Self::new(OutputStream::Stderr, style == Style::Tty, quiet, push);
        Self { separator: " ", json: style == Style::Json, ..bars }
    }

    fn new(out: OutputStream, redraw: bool, quiet: bool, push: bool) -> Self {
        Self { out, redraw, json: false, quiet, push, separator: ": ", lines: Vec::new(), drawn: 0 }
    }

    /// Displays the events of a progress stream until it ends. Returns the completed tags.
    pub async fn follow(&mut self, mut stream: Streaming<Progress>) -> Result<Vec<TransferDone>> {
        let mut done = Vec::new();
        while let Some(Progress { event }) = stream.message().await? {
            match event {
                Some(progress::Event::Message(message)) => self.print_message(&message),
                Some(progress::Event::Pulling(pull)) => {
                    let JsonMessage { id, status, .. } = pulling_message(pull);
                    self.print_message(&format!("{id}: {status}"));
                }
                Some(progress::Event::Layer(layer)) => self.update_layer(&layer),
                Some(progress::Event::Done(tag)) => {
                    self.print_message(&digest_status(&tag, self.push));
                    done.push(tag);
                }
                None => {}
            }
        }
        Ok(done)
    }

    /// Prints a message on a separate line, below the progress bars.
    pub fn print_message(&mut self, message: &str) {
        if !self.quiet {
            self.freeze_lines();
            self.write(&format!("{}\n", printable(message)));
        }
    }

    /// Leaves the lines drawn so far on the screen, so that later progress starts on new lines.
    fn freeze_lines(&mut self) {
        self.lines.clear();
        self.drawn = 0;
    }

    /// Updates the line of a layer. In Compose style, layers are only shown on a terminal.
    pub fn update_layer(&mut self, layer: &LayerProgress) {
        let JsonMessage { id, status, .. } = layer_message(layer, self.push);
        let is_transferring = matches!(layer.state(), LayerState::Downloading | LayerState::Pushing);
        let text = if is_transferring { format!("{status} {}", bar(layer.current, layer.total)) } else { status };
        self.update_line(&id, text, !is_transferring && self.separator != " ");
    }

    /// Sets the status text of the line `id`. When the display does not redraw lines in place, the new text is printed
    /// only if `plain` is set.
    pub fn update_line(&mut self, id: &str, text: String, plain: bool) {
        if self.quiet {
            return;
        }

        match self.lines.iter_mut().find(|(existing, _)| existing == id) {
            Some((_, before)) if *before == text => return,
            Some((_, before)) => before.clone_from(&text),
            None => self.lines.push((id.to_owned(), text.clone())),
        }

        if self.redraw {
            self.draw();
        } else if plain && self.json {
            let object = serde_json::json!({ "id": id, "status": "Working", "text": printable(&text) });
            self.write(&format!("{object}\n"));
        } else if plain {
            self.write(&format!("{}{id}{}{}\n", self.margin(), self.separator, printable(&text)));
        }
    }

    /// Returns the line prefix, which is a space in Compose style.
    fn margin(&self) -> &'static str {
        if self.separator == " " { " " } else { "" }
    }

    fn draw(&mut self) {
        let columns = terminal::size().map_or(80, |size| size.columns as usize).max(30);
        let mut text = SafeText::default();
        text.cursor_up(self.drawn);
        for (id, status) in &self.lines {
            let line = format!("{}{id}{}{}", self.margin(), self.separator, printable(status));
            let line: String = line.chars().take(columns - 1).collect();
            text.control("\x1b[2K").push(&line).push("\n");
        }
        self.drawn = self.lines.len();
        self.write_safe(&text);
    }

    fn write(&self, text: &str) {
        self.write_safe(&SafeText::new(text));
    }

    /// Writes to the output stream. Errors are ignored, so that a closed pipe does not abort the transfer.
    fn write_safe(&self, text: &SafeText) {
        match self.out {
            OutputStream::Stdout => drop(text.print()),
            OutputStream::Stderr => text.eprint(),
        }
    }
}

fn bar(current: u64, total: u64) -> String {
    let share = current.min(total).saturating_mul(BAR_WIDTH as u64).checked_div(total).unwrap_or(0);
    let filled = usize::try_from(share).unwrap_or(BAR_WIDTH);
    let arrow = if filled < BAR_WIDTH { ">" } else { "" };
    let line = "=".repeat(filled);
    format!("[{:BAR_WIDTH$}]  {}/{}", line + arrow, human::size(current), human::size(total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_bars_match_docker() {
        assert_eq!(bar(0, 100), format!("[>{}]  0B/100B", " ".repeat(49)));
        assert_eq!(bar(50, 100), format!("[{}>{}]  50B/100B", "=".repeat(25), " ".repeat(24)));
        assert_eq!(bar(100, 100), format!("[{}]  100B/100B", "=".repeat(50)));
        assert_eq!(bar(1, 0), format!("[>{}]  1B/0B", " ".repeat(49)));
    }
}
