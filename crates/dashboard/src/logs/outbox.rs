//! Holds what has not been sent to the browser yet, in bounded memory. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::Serialize;

use super::position::Position;
use super::targets::Label;
use super::text::Entry;

/// The size of the waiting lines above which the oldest are dropped, in bytes.
const MAX_BYTES: usize = 8 << 20;

/// The state of a container's reader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(tag = "state", content = "message", rename_all = "camelCase")]
pub enum ReadState {
    /// The existing lines are being read.
    Loading,
    Live,
    /// The container has stopped, or the time range is over.
    Ended,
    /// The node cannot be reached. The reader keeps trying.
    Unreachable(String),
    /// The node refuses to return the log.
    Unreadable(String),
}

/// What the view reads, and how that is going.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "LogStatus"))]
struct Status {
    /// The containers of the source, including those that the task filter excludes.
    containers: Vec<Label>,
    /// The containers that are read, by key.
    readers: BTreeMap<String, ReadState>,
    /// The number of containers beyond the limit.
    omitted: usize,
    /// Why the containers cannot be listed.
    error: Option<String>,
}

/// Consecutive lines of one container.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Chunk {
    container: Label,
    lines: Vec<Entry>,
    #[serde(skip)]
    bytes: usize,
}

/// One message to the browser.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Batch {
    #[cfg_attr(test, ts(as = "Vec<Chunk>"))]
    chunks: VecDeque<Chunk>,
    /// Where to resume after this batch, by container key.
    positions: BTreeMap<String, Position>,
    /// The number of lines that were dropped before `chunks`.
    dropped: usize,
    /// The time up to which existing lines were left out.
    older: Option<String>,
    /// The time after which existing lines were left out.
    newer: Option<String>,
    /// Absent if unchanged.
    status: Option<Status>,
}

/// The next batch.
#[derive(Debug, Default)]
pub struct Outbox {
    batch: Batch,
    bytes: usize,
    status: Option<Status>,
    sent_status: Option<Status>,
}

impl Outbox {
    /// Queues the matching lines up to `position`. `older` is the time up to which existing lines were left out.
    pub fn push(&mut self, container: &Label, lines: Vec<Entry>, position: Position, older: Option<String>) {
        self.batch.positions.insert(container.key.clone(), position);
        self.batch.older = self.batch.older.take().max(older);
        if lines.is_empty() {
            return;
        }

        let bytes = size_of::<Chunk>() + container.name.len() + lines.iter().map(Entry::size).sum::<usize>();
        self.bytes += bytes;
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.batch.chunks.pop_front()
        {
            self.bytes -= oldest.bytes;
            self.batch.dropped += oldest.lines.len();
        }
        self.batch.chunks.push_back(Chunk { container: container.clone(), lines, bytes });
    }

    /// Reports that the lines of a container after the time `newer` were left out.
    pub fn set_newer(&mut self, newer: String) {
        self.batch.newer = self.batch.newer.take().into_iter().chain([newer]).min();
    }

    /// Sets the containers of the source, and the keys of those that are read.
    pub fn set_containers(&mut self, containers: Vec<Label>, read: &BTreeSet<String>, omitted: usize) {
        let mut states = self.status.take().unwrap_or_default().readers;
        let readers = read.iter().map(|key| (key.clone(), states.remove(key).unwrap_or(ReadState::Loading))).collect();
        self.batch.positions.retain(|key, _| read.contains(key));
        self.status = Some(Status { containers, readers, omitted, error: None });
    }

    /// Reports why the containers cannot be listed.
    pub fn set_error(&mut self, message: String) {
        self.status.get_or_insert_default().error = Some(message);
    }

    /// Reports the state of a reader, unless its container has left the source.
    pub fn set_state(&mut self, key: &str, state: ReadState) {
        if let Some(current) = self.status.as_mut().and_then(|status| status.readers.get_mut(key)) {
            *current = state;
        }
    }

    /// Takes the batch. Returns `None` if there is nothing to send.
    pub fn take(&mut self) -> Option<Batch> {
        if self.status != self.sent_status {
            self.sent_status.clone_from(&self.status);
            self.batch.status.clone_from(&self.status);
        } else if self.batch.positions.is_empty() && self.batch.chunks.is_empty() {
            return None;
        }
        self.bytes = 0;
        Some(std::mem::take(&mut self.batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_browser_gets_the_newest_lines_and_the_number_of_dropped_ones() {
        let mut outbox = Outbox::default();
        for time in 0..10 {
            let entry = Entry { time: time.to_string(), text: "x".repeat(MAX_BYTES / 4), ..Entry::default() };
            outbox.push(&Label::default(), vec![entry], Position::default(), None);
        }
        let batch = outbox.take().unwrap();
        let times: String = batch.chunks.iter().map(|chunk| chunk.lines[0].time.as_str()).collect();
        assert_eq!((batch.dropped, times.as_str()), (7, "789"));
        assert!(outbox.take().is_none());
    }

    #[test]
    fn status_is_sent_only_when_it_changes() {
        let mut outbox = Outbox::default();
        let keys = BTreeSet::from(["a".to_owned()]);
        assert!(outbox.take().is_none());
        outbox.set_containers(Vec::new(), &keys, 0);
        outbox.set_state("a", ReadState::Live);
        assert_eq!(outbox.take().unwrap().status.unwrap().readers["a"], ReadState::Live);
        outbox.set_containers(Vec::new(), &keys, 0);
        outbox.set_state("removed", ReadState::Ended);
        assert!(outbox.take().is_none());
    }
}
