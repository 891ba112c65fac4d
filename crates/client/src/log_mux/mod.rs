//! Merges the logs of several containers into one stream: existing lines in timestamp order, then new lines as they
//! arrive.
//!
//! A run is the time from one start of a container to its exit. Reading resumes without duplicates when a container
//! restarts or its node becomes reachable again.
//!
//! - [`lines`]: splits a container's log into lines and tracks the read position. Pure.
//! - [`live`]: reads the output of a container that stores no logs.
//! - [`merge`]: merges lines by timestamp. Pure.
//! - [`removed`]: selects the logs of removed tasks.
//! - [`source`]: reads lines from a node.
//! - [`tasks`]: selects the containers of a service.

mod lines;
mod live;
mod merge;
mod removed;
mod source;
mod tasks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::node::LogsRequest;
use model::{Timestamp, rfc3339};
use tokio::sync::{Semaphore, mpsc, watch};
use tonic::{Code, Status};

use lines::LogCursor;
pub use lines::{Line, LineSplitter};
pub use live::LiveStream;
use merge::LineMerger;
pub use removed::RemovedLogs;
use source::within;
pub use source::{LineStream, LogSource};
pub use tasks::{LogScope, StartedTask};

/// The delay between attempts to read from an unreachable container.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long a node may be silent while its removed tasks are read. Every node is asked, so any could hold up the rest.
const REMOVED_TIMEOUT: Duration = Duration::from_secs(30);

/// The capacity of the channel that carries events from the container readers.
const CHANNEL_CAPACITY: usize = 64;

/// The number of containers on other nodes whose existing lines are read at the same time. Each may need one of the
/// manager's tunnels.
const CONCURRENT_READS: usize = api::tunnel::MAX_TUNNELS / 2;

/// The start time of each container's latest run, by container ID.
pub type StartTimes = BTreeMap<String, Timestamp>;

/// An event in the merged log stream. Containers are identified by the index that [`LogMux::add_reader`] returned.
#[derive(Debug)]
pub enum LogEvent {
    /// Lines that are ready to print. May be empty when a container's run has been read to its end.
    Lines(Vec<(usize, Line)>),
    /// A container's logs cannot currently be read, for the given reason.
    Unavailable(usize, Status),
}

/// A multiplexer that merges the logs of several containers.
#[derive(Debug)]
pub struct LogMux {
    merger: LineMerger,
    /// The index and latest start time of each container, by container ID.
    sources: BTreeMap<String, (usize, Timestamp)>,
    /// The containers whose latest run has not been read to its end.
    active: BTreeSet<usize>,
    missing: BTreeSet<usize>,
    has_started: bool,
    expected: watch::Sender<ExpectedRuns>,
    /// The containers whose existing lines are not read until the others have reached their time.
    paused: watch::Sender<BTreeSet<usize>>,
    events: mpsc::Receiver<(usize, ReaderEvent)>,
    sender: mpsc::Sender<(usize, ReaderEvent)>,
    read_slots: Arc<Semaphore>,
}

/// The containers and runs from which more output is expected.
#[derive(Debug, Default)]
struct ExpectedRuns {
    runs: StartTimes,
    /// Whether containers may still start or restart.
    more_runs: bool,
}

/// An event sent by the reader of one container's logs.
#[derive(Debug)]
enum ReaderEvent {
    Lines(Vec<Line>),
    /// All existing lines have been read.
    CaughtUp,
    /// The logs are temporarily unreadable.
    Delayed,
    /// The logs are unreadable, and the failure appears to be persistent.
    Failed(Status),
    /// The log driver stores no files, so there is nothing to read. This is not a failure.
    NotStored(Status),
    /// The run that started at this time has been read to its end.
    RunFinished(Timestamp),
    /// The reader has stopped.
    Closed,
}

impl Default for LogMux {
    fn default() -> Self {
        Self::new()
    }
}

impl LogMux {
    /// Creates a multiplexer with no containers.
    pub fn new() -> Self {
        let (sender, events) = mpsc::channel(CHANNEL_CAPACITY);
        let (merger, sources, active, missing) = Default::default();
        let expected = watch::Sender::new(ExpectedRuns::default());
        let read_slots = Arc::new(Semaphore::new(CONCURRENT_READS));
        let paused = watch::Sender::default();
        Self { merger, sources, active, missing, has_started: false, expected, paused, events, sender, read_slots }
    }

    /// Sets the latest start time of each container, and whether containers may still start or restart. Call this
    /// before [`add_reader`](Self::add_reader) for any of these containers.
    pub fn set_expected(&mut self, runs: StartTimes, more_runs: bool) {
        for (container, run) in &runs {
            if let Some((index, last)) = self.sources.get_mut(container).filter(|(_, last)| last != run) {
                *last = *run;
                self.active.insert(*index);
            }
        }
        self.expected.send_replace(ExpectedRuns { runs, more_runs });
    }

    /// Returns whether a reader has already been started for `container`.
    pub fn contains(&self, container: &str) -> bool {
        self.sources.contains_key(container)
    }

    /// Starts reading the logs of the container that `request` names. Returns the zero-based index that identifies the
    /// container in events. Set `has_exited` if the container has already exited.
    pub fn add_reader(&mut self, client: impl Into<LogSource>, request: LogsRequest, has_exited: bool) -> usize {
        let reader = self.new_reader(client.into(), request, has_exited);
        let index = reader.index;
        tokio::spawn(reader.run_to_end());
        index
    }

    fn new_reader(&mut self, client: LogSource, request: LogsRequest, has_exited: bool) -> LogReader {
        let index = self.sources.len();
        let run = self.expected.borrow().runs.get(&request.container).copied().unwrap_or_default();
        self.sources.insert(request.container.clone(), (index, run));
        self.active.insert(index);

        // Wait for this container's existing lines only if merging has not started yet. A container that is added later
        // must not delay the others.
        if !self.has_started {
            self.merger.wait_for(index);
        }

        let expected = self.expected.subscribe();
        let events = self.sender.clone();
        let request = LogsRequest { timestamps: true, ..request };
        let cursor = LogCursor::default();
        let read_slots = self.read_slots.clone();
        let paused = self.paused.subscribe();
        LogReader { index, client, request, cursor, run, has_exited, failures: 0, expected, paused, events, read_slots }
    }

    /// Returns whether any known run still has output to deliver.
    pub fn is_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Returns whether the latest run of `container` still has output to deliver.
    pub fn has_more(&self, container: &str) -> bool {
        self.sources.get(container).is_some_and(|(index, _)| self.active.contains(index))
    }

    /// Returns whether `container` has begun a run after `time`.
    pub fn has_run_after(&self, container: &str, time: Timestamp) -> bool {
        self.sources.get(container).is_some_and(|(_, run)| *run > time)
    }

    /// Returns whether the logs are complete: no container has a read failure that it has not recovered from.
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    /// Returns the next event. This method is cancel safe.
    pub async fn next(&mut self) -> LogEvent {
        loop {
            let lines: Vec<(usize, Line)> = std::iter::from_fn(|| self.merger.next()).collect();
            if !lines.is_empty() {
                return LogEvent::Lines(lines);
            }

            self.paused
                .send_if_modified(|paused| paused.extract_if(.., |it| self.merger.buffered(*it) == 0).count() > 0);

            // The channel never closes, because `self` also holds a sender.
            let Some((index, event)) = self.events.recv().await else { return LogEvent::Lines(lines) };
            self.has_started = true;
            match event {
                ReaderEvent::Lines(lines) => {
                    self.missing.remove(&index);
                    self.merger.push(index, lines);
                    if self.merger.is_far_ahead(index) {
                        self.paused.send_if_modified(|paused| paused.insert(index));
                    }
                }
                ReaderEvent::CaughtUp => {
                    self.missing.remove(&index);
                    self.merger.stop_waiting_for(index);
                }
                ReaderEvent::Delayed => self.merger.stop_waiting_for(index),
                ReaderEvent::Failed(status) => {
                    self.merger.stop_waiting_for(index);
                    self.missing.insert(index);
                    return LogEvent::Unavailable(index, status);
                }
                ReaderEvent::NotStored(status) => {
                    self.merger.stop_waiting_for(index);
                    return LogEvent::Unavailable(index, status);
                }
                ReaderEvent::RunFinished(run) => {
                    if self.sources.values().any(|known| *known == (index, run)) {
                        self.active.remove(&index);
                    }
                    return LogEvent::Lines(Vec::new());
                }
                ReaderEvent::Closed => {
                    self.merger.stop_waiting_for(index);
                    self.active.remove(&index);
                    return LogEvent::Lines(std::iter::from_fn(|| self.merger.next()).collect());
                }
            }
        }
    }
}

/// The task that reads one container's logs.
struct LogReader {
    index: usize,
    client: LogSource,
    request: LogsRequest,
    cursor: LogCursor,
    /// The start time of the run being read.
    run: Timestamp,
    has_exited: bool,
    /// The number of consecutive failed reads.
    failures: u32,
    expected: watch::Receiver<ExpectedRuns>,
    paused: watch::Receiver<BTreeSet<usize>>,
    events: mpsc::Sender<(usize, ReaderEvent)>,
    read_slots: Arc<Semaphore>,
}

/// The reason why a read has ended.
enum ReadEnd {
    Complete,
    /// The stream was closed, because one that is not read would hold up the others on its connection.
    Paused,
}

impl LogReader {
    async fn run_to_end(mut self) {
        let events = self.events.clone();
        tokio::select! {
            _ = self.read_loop() => {}
            () = events.closed() => {}
        }
        let _ = self.send(ReaderEvent::Closed).await;
    }

    async fn send(&self, event: ReaderEvent) -> Option<()> {
        self.events.send((self.index, event)).await.ok()
    }

    async fn read_loop(&mut self) -> Option<()> {
        let follow = self.request.follow;
        // Read the existing lines first, without following, so that their end can be detected.
        let mut follows = false;
        loop {
            match self.read(follows).await {
                Ok(ReadEnd::Paused) => {
                    self.paused.wait_for(|paused| !paused.contains(&self.index)).await.ok()?;
                    continue;
                }
                Ok(ReadEnd::Complete) => {
                    self.send(ReaderEvent::CaughtUp).await?;
                    let run_finished = follows || self.has_exited;
                    follow.then_some(())?;
                    if run_finished {
                        self.wait_for_next_run().await?;
                    }
                }
                Err(status) => self.handle_error(status, follows).await?,
            }
            follows = true;
        }
    }

    /// Waits for the container's next run.
    async fn wait_for_next_run(&mut self) -> Option<()> {
        self.send(ReaderEvent::RunFinished(self.run)).await?;
        let run_changed = |expected: &ExpectedRuns| expected.runs.get(&self.request.container) != Some(&self.run);
        let next = self.expected.wait_for(run_changed).await.ok()?.runs.get(&self.request.container).copied();
        self.run = next?;
        Some(())
    }

    /// Reports a failed read and waits before the retry. Returns `None` if retrying cannot succeed.
    async fn handle_error(&mut self, status: Status, follows: bool) -> Option<()> {
        let from_node = self.client.is_origin_of(&status);
        let is_expected =
            |expected: &ExpectedRuns| expected.more_runs && expected.runs.contains_key(&self.request.container);
        let retryable = !self.client.is_permanent(&status) && is_expected(&self.expected.borrow());
        self.failures = self.failures.saturating_add(1);

        match self.failures {
            // A container that was being followed is eventually removed. That is not an error.
            _ if follows && status.code() == Code::NotFound => {}
            // A node of an earlier release keeps no logs of removed tasks.
            _ if from_node && self.request.removed.is_some() && status.code() == Code::NotFound => {}
            _ if from_node && status.code() == Code::FailedPrecondition => {
                self.send(ReaderEvent::NotStored(status)).await?
            }
            // Do not report the first retryable failure, because a leader change drops the connection without losing
            // lines.
            1 if retryable => self.send(ReaderEvent::Delayed).await?,
            1 | 2 => self.send(ReaderEvent::Failed(status)).await?,
            _ => {}
        }

        retryable.then_some(())?;
        tokio::time::sleep(RETRY_INTERVAL).await;
        Some(())
    }

    /// Reads from the cursor position: the existing lines and, with `follow`, new lines until the current run ends.
    async fn read(&mut self, follow: bool) -> Result<ReadEnd, Status> {
        let needs_slot = self.client.is_proxied && !follow;
        let _slot = if needs_slot { self.read_slots.clone().acquire_owned().await.ok() } else { None };
        if let Some(tail) = self.request.tail.filter(|_| self.request.follow && !follow) {
            return self.read_tail(tail).await.map(|()| ReadEnd::Complete);
        }

        let mut request = LogsRequest { follow, ..self.request.clone() };
        if let Some((time, caught_up)) = self.cursor.resume()
            && let Ok(since) = rfc3339::parse(time.as_bytes())
        {
            (request.since, request.tail) = (Some(since.0.saturating_add(caught_up.into())), None);
        }

        let limit = request.removed.is_some().then_some(REMOVED_TIMEOUT);
        let mut stream = self.client.open(request, limit).await?;
        self.failures = 0;
        while let Some(lines) = within(limit, stream.next_lines()).await? {
            self.send_new_lines(lines).await;

            // A tail can start among the lines of one write, where the cursor could not resume.
            let can_resume = !follow && self.request.tail.is_none() && !stream.has_incomplete_line();
            if can_resume && self.paused.borrow().contains(&self.index) {
                return Ok(ReadEnd::Paused);
            }
        }

        let rest = stream.finish();
        // A running container may be in the middle of a write, so more lines with the last timestamp may follow. In
        // that case, do not mark the cursor as caught up, so that the next read includes that timestamp again.
        let may_be_partial = !follow && !self.has_exited && rest.is_empty();
        self.send_new_lines(rest).await;
        if !may_be_partial {
            self.cursor.set_caught_up();
        }

        self.request.tail = None;
        Ok(ReadEnd::Complete)
    }

    /// Reads the last `tail` lines before following the log.
    ///
    /// All lines of one write share a timestamp, and resuming at that timestamp returns all of them again. The cursor
    /// must therefore count every line with that timestamp, even if the tail includes only the last few.
    async fn read_tail(&mut self, tail: u64) -> Result<(), Status> {
        // Fetch at least one line even for `--tail 0`, to find where new output starts. Fetch one extra, because the
        // last line may be incomplete.
        let fetch_count = tail.max(1).saturating_add(1);
        let request = LogsRequest { follow: false, tail: Some(fetch_count), ..self.request.clone() };
        let last = self.collect_lines(request, usize::try_from(fetch_count).unwrap_or(usize::MAX), None).await?;
        let times = || last.iter().map(Line::time);

        if let Some((first, newest)) = times().min().zip(times().max()) {
            let first = rfc3339::parse(first).ok();
            let since = first.map(|first| first.0).or(self.request.since);
            let request = LogsRequest { follow: false, tail: None, since, ..self.request.clone() };
            let mut lines = self.collect_lines(request, usize::MAX, Some(newest)).await?;
            lines.retain(|line| line.time() <= newest);
            let wanted = self.cursor.advance_and_tail(lines, usize::try_from(tail).unwrap_or(usize::MAX));
            self.send_lines(wanted).await;
        }

        if self.has_exited {
            self.cursor.set_caught_up();
        }

        self.failures = 0;
        self.request.tail = None;
        Ok(())
    }

    /// Reads existing lines until there are at least `max_lines`, or until a line is newer than `newest`.
    async fn collect_lines(
        &mut self,
        request: LogsRequest,
        max_lines: usize,
        newest: Option<&[u8]>,
    ) -> Result<Vec<Line>, Status> {
        let mut stream = self.client.open(request, None).await?;
        let mut lines = Vec::<Line>::new();
        while lines.len() < max_lines {
            let Some(batch) = stream.next_lines().await? else { break };
            lines.extend(batch);
            if newest.is_some_and(|newest| lines.last().is_some_and(|line| line.time() > newest)) {
                break;
            }
        }

        // An incomplete line of a running container is read again later.
        if self.has_exited {
            lines.extend(stream.finish());
        }
        Ok(lines)
    }

    /// Sends the lines that have not been sent before.
    async fn send_new_lines(&mut self, mut lines: Vec<Line>) {
        lines.retain(|line| self.cursor.advance(line));
        self.send_lines(lines).await;
    }

    async fn send_lines(&self, lines: Vec<Line>) {
        if !lines.is_empty() {
            // Ignore the error if the receiver was dropped. That also cancels the read loop.
            let _ = self.send(ReaderEvent::Lines(lines)).await;
        }
    }
}
