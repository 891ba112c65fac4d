//! Per-layer progress of pulls and pushes. On a terminal, each layer has a line that is redrawn. Otherwise each state
//! change prints a line, without byte counts.

use std::collections::BTreeMap;

use api::image::{LayerProgress, LayerState, Progress, progress};
use docker_types::convert::{digest_status, layer_message, pulling_message};
use docker_types::types::JsonMessage;
use tonic::Streaming;

use crate::error::Result;
use crate::output::human;
use crate::output::safe::SafeText;
use crate::output::screen::{Live, Priority, Row, Stream, View};
use crate::output::table::printable;

/// The width of a line from which it has room for a progress bar.
const BAR_MIN_COLUMNS: usize = 95;

/// A progress display with one line per layer.
#[derive(Debug)]
pub struct ProgressBars {
    out: Stream,
    redraw: bool,
    quiet: bool,
    push: bool,
    /// The latest status of each layer in plain output.
    statuses: BTreeMap<String, String>,
    live: Option<Live<LayerRows>>,
}

/// The result of pulling or pushing one tag.
pub type TransferDone = api::image::TransferDone;

impl ProgressBars {
    /// Creates a display on standard output, for `orca pull` and `orca push`.
    pub fn stdout(quiet: bool, push: bool) -> Self {
        Self::new(Stream::Stdout, quiet, push)
    }

    /// Creates a display on standard error, for a pull that is part of another command.
    pub fn stderr(quiet: bool) -> Self {
        Self::new(Stream::Stderr, quiet, false)
    }

    fn new(out: Stream, quiet: bool, push: bool) -> Self {
        Self { out, redraw: out.can_redraw(), quiet, push, statuses: BTreeMap::new(), live: None }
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
            self.live = None;
            self.statuses.clear();
            self.print_line(message);
        }
    }

    fn update_layer(&mut self, layer: &LayerProgress) {
        if self.quiet {
            return;
        }

        if self.redraw {
            let open = || Live::open(self.out, LayerRows { push: self.push, layers: Vec::new() });
            self.live.get_or_insert_with(open).update(|rows| rows.set(layer));
            return;
        }

        let JsonMessage { id, status, .. } = layer_message(layer, self.push);
        let is_new = self.statuses.insert(id.clone(), status.clone()).is_none_or(|before| before != status);
        if is_new && !is_transferring(layer) {
            self.print_line(&format!("{id}: {status}"));
        }
    }

    /// Writes to the output stream. Errors are ignored, so that a closed pipe does not abort the transfer.
    fn print_line(&self, line: &str) {
        let text = SafeText::new(&format!("{}\n", printable(line)));
        match self.out {
            Stream::Stdout => drop(text.print()),
            Stream::Stderr => text.eprint(),
        }
    }
}

/// The latest state of each layer, in the order of their first events.
#[derive(Debug)]
struct LayerRows {
    push: bool,
    layers: Vec<LayerProgress>,
}

impl LayerRows {
    fn set(&mut self, layer: &LayerProgress) {
        match self.layers.iter_mut().find(|known| known.digest == layer.digest) {
            Some(known) => known.clone_from(layer),
            None => self.layers.push(layer.clone()),
        }
    }
}

impl View for LayerRows {
    fn rows(&self, columns: usize) -> Vec<Row> {
        let row = |layer: &LayerProgress| {
            let JsonMessage { id, status, progress, .. } = layer_message(layer, self.push);
            let amount = match is_transferring(layer) {
                true if columns >= BAR_MIN_COLUMNS => progress,
                true => format!("{}/{}", human::size(layer.current), human::size(layer.total)),
                false => return Row::new(Priority::Detail, format!("{id}: {status}")),
            };
            Row::new(Priority::Active, format!("{id}: {status} {amount}"))
        };
        self.layers.iter().map(row).collect()
    }
}

fn is_transferring(layer: &LayerProgress) -> bool {
    matches!(layer.state(), LayerState::Downloading | LayerState::Pushing)
}
