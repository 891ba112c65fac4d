//! Reads one container's log: the newest existing lines that match and then new ones, or the lines around a time.

use std::sync::Arc;
use std::time::Duration;

use api::client::status_message;
use api::node::LogsRequest;
use client::clock;
use client::log_mux::{Line, LineStream, LogSource};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;
use tonic::{Code, Status};

use super::history::History;
use super::outbox::{Outbox, ReadState};
use super::position::{Position, TIME_LEN, nanos};
use super::sequel::Sequel;
use super::slots::Slots;
use super::targets::{Label, Target};
use super::text::Formatter;
use crate::app::App;
use crate::error::Result;

/// The delay between attempts to reach a node.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node may take to accept a request.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the last lines of a removed task are read.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest message that is accepted from a node, in bytes. Agents send about 256 KiB.
const MAX_MESSAGE_BYTES: usize = 2 << 20;
/// The factor by which each step of a backward search reads more lines than the previous one.
const WINDOW_GROWTH: u64 = 8;
/// A `tail` that excludes no line. It makes the node seek to `since` from the end instead of reading the whole file.
const SEEK_FROM_END: Option<u64> = Some(u64::MAX);

/// Limits the followed logs of all views. The connection of a viewer carries 512 calls, and other pages need some.
static FOLLOWED: Semaphore = Semaphore::const_new(400);

/// What the readers of one view share.
pub struct Shared {
    /// The filters that the nodes apply.
    pub request: LogsRequest,
    /// The time around which to read, in Unix nanoseconds. Such a view does not follow.
    pub around: Option<i64>,
    pub formatter: Formatter,
    pub outbox: Mutex<Outbox>,
    pub history_reads: Slots,
}

/// The reader of one container.
pub struct Reader {
    shared: Arc<Shared>,
    source: LogSource,
    request: LogsRequest,
    label: Label,
    node_id: String,
    /// The last line that was read, whether or not it matched.
    position: Position,
    /// The number of existing lines to read. `None` once reading continues from `position`.
    history: Option<usize>,
    /// The number of consecutive failed reads.
    failures: u32,
}

impl Reader {
    /// Creates a reader that starts after `position`, or else with the last `history` lines, or else at the beginning.
    pub fn new(
        app: &App,
        shared: Arc<Shared>,
        target: &Target,
        request: LogsRequest,
        position: Option<Position>,
        history: Option<usize>,
    ) -> Result<Self> {
        let node = app.client_for(&target.node)?.node.max_decoding_message_size(MAX_MESSAGE_BYTES);
        let is_proxied = app.cluster.snapshot().local_node.is_some_and(|local| local.to_string() != target.node);
        Ok(Self {
            source: LogSource { node, is_proxied },
            request,
            shared,
            label: target.label.clone(),
            node_id: target.node.clone(),
            history: history.filter(|_| position.is_none()),
            position: position.unwrap_or_default(),
            failures: 0,
        })
    }

    /// Reads every run of the container, until the sender of `target` is dropped or the container is removed.
    pub async fn run(mut self, mut target: watch::Receiver<Target>) {
        while target.has_changed().is_ok() {
            let before = target.borrow().clone();
            let is_open_ended = self.request.until.is_none_or(|until| until > clock::now().0);
            let follow = before.label.running && is_open_ended && self.shared.around.is_none();
            let result = tokio::select! {
                biased;
                status = interruption(&mut target) => Err(status),
                result = self.read(follow) => result,
            };

            match result {
                Ok(()) if follow => sleep(RETRY_INTERVAL).await,
                Ok(()) => {
                    self.report(ReadState::Ended);
                    let _ =
                        target.wait_for(|now| now.started_at != before.started_at || now.label != before.label).await;
                }
                Err(status) if self.report_failure(&status) => sleep(RETRY_INTERVAL).await,
                Err(_) => return,
            }
        }
    }

    fn report(&self, state: ReadState) {
        self.shared.outbox.lock().set_state(&self.label.key, state);
    }

    /// Reports a failed read. Returns whether a retry may succeed.
    fn report_failure(&mut self, status: &Status) -> bool {
        let message = format!("{:.500}", status_message(status));
        let is_permanent = self.source.is_permanent(status);
        self.failures = self.failures.saturating_add(1);
        match is_permanent {
            true if status.code() == Code::NotFound => self.report(ReadState::Ended),
            true => self.report(ReadState::Unreadable(message)),
            // A leader change breaks the stream once, and loses no lines.
            false if self.failures == 1 => {}
            false => self.report(ReadState::Unreachable(message)),
        }
        !is_permanent
    }

    async fn read(&mut self, follow: bool) -> Result<(), Status> {
        if let Some(time) = self.shared.around {
            return self.read_around(time).await;
        }

        // The tasks that were removed since the first read have had their own readers.
        if self.label.removed && self.history.is_none() {
            return Ok(());
        }

        if let Some(wanted) = self.history {
            let (history, position) = self.read_history(wanted, self.request.until, follow).await?;
            (self.history, self.position) = (None, position.clone());
            self.shared.outbox.lock().push(&self.label, history.entries.into(), position, history.older);
            if !follow {
                return Ok(());
            }
        }
        self.read_new(follow).await
    }

    /// Reads the lines on both sides of `time`, unless the browser already has them.
    async fn read_around(&mut self, time: i64) -> Result<(), Status> {
        let Some(wanted) = self.history else { return Ok(()) };
        let per_side = wanted.div_ceil(2);

        let until = self.request.until.map_or(time, |until| until.min(time));
        let (history, position) = self.read_history(per_side, Some(until), false).await?;
        let sequel = self.read_sequel(per_side, time).await?;
        self.history = None;

        let mut outbox = self.shared.outbox.lock();
        outbox.push(&self.label, history.entries.into_iter().chain(sequel.entries).collect(), position, history.older);
        if let Some(newer) = sequel.newer {
            outbox.set_newer(newer);
        }
        Ok(())
    }

    /// Reads forwards from just after `time`, until more than `wanted` lines have matched.
    async fn read_sequel(&self, wanted: usize, time: i64) -> Result<Sequel, Status> {
        let _permit = self.shared.history_reads.acquire(&self.node_id).await;
        let mut sequel = Sequel::new(wanted);

        // As in `read_history`, the end is fixed.
        let Some(until) = self.time_from_end(1, self.request.until).await?.filter(|last| *last > time) else {
            return Ok(sequel);
        };
        let since = self.request.since.max(Some(time + 1));
        let request = LogsRequest { since, until: Some(until), tail: SEEK_FROM_END, ..self.request.clone() };

        let mut stream = self.open(request, false).await?;
        while sequel.newer.is_none()
            && let Some(lines) = stream.next().await?
        {
            lines.iter().filter_map(|line| self.shared.formatter.format(line)).for_each(|entry| sequel.push(entry));
        }
        Ok(sequel)
    }

    /// Reads the lines after `position`. With `follow`, continues until the container stops.
    async fn read_new(&mut self, follow: bool) -> Result<(), Status> {
        let busy = |_| Status::unavailable("the dashboard is following too many logs: close other log views");
        let _permit = FOLLOWED.try_acquire().map_err(busy)?;
        let start = self.position.clone();
        let mut position = Position::default();
        let since = start.nanos().or(self.request.since);
        let request = LogsRequest { follow, since, tail: since.and(SEEK_FROM_END), ..self.request.clone() };
        let mut stream = self.open(request, false).await?;
        self.failures = 0;
        if follow {
            self.report(ReadState::Live);
        }

        while let Some(mut lines) = stream.next().await? {
            lines.retain(|line| {
                position.advance(line.time());
                !position.repeats(&start)
            });
            if !lines.is_empty() {
                let entries = lines.iter().filter_map(|line| self.shared.formatter.format(line)).collect();
                self.position = position.clone();
                self.shared.outbox.lock().push(&self.label, entries, position.clone(), None);
            }
        }
        Ok(())
    }

    /// Reads ever larger windows of the log, from `until` backwards, until more than `wanted` lines have matched.
    async fn read_history(
        &self,
        wanted: usize,
        until: Option<i64>,
        is_growing: bool,
    ) -> Result<(History, Position), Status> {
        let _permit = self.shared.history_reads.acquire(&self.node_id).await;
        let mut history = History::new(wanted);
        let mut end = None;

        // A fixed end lets the read finish even if the container writes faster than its log can be read.
        let Some(mut until) = self.time_from_end(1, until).await? else {
            return Ok((history, Position::default()));
        };
        let mut window = wanted as u64 + 1;
        while history.older.is_none()
            && let Some(since) = self.time_from_end(window, Some(until)).await?.filter(|since| *since <= until)
        {
            // Select by time, because `tail` can start inside a write, whose lines would then be numbered wrongly.
            let range = LogsRequest { since: Some(since), until: Some(until), ..self.request.clone() };
            let mut stream =
                self.open(LogsRequest { tail: SEEK_FROM_END, ..range }, is_growing && end.is_none()).await?;
            let newer = std::mem::replace(&mut history, History::new(wanted));
            let mut position = Position::default();
            while let Some(lines) = stream.next().await? {
                lines.iter().for_each(|line| position.advance(line.time()));
                lines
                    .iter()
                    .filter_map(|line| self.shared.formatter.format(line))
                    .for_each(|entry| history.push(entry));
            }

            newer.entries.into_iter().for_each(|entry| history.push(entry));
            end.get_or_insert(position);
            (until, window) = (since.saturating_sub(1), window.saturating_mul(WINDOW_GROWTH));
        }
        Ok((history, end.unwrap_or_default()))
    }

    /// Returns the time of the first of the last `count` lines up to `until`, or `None` if there are no such lines.
    async fn time_from_end(&self, count: u64, until: Option<i64>) -> Result<Option<i64>, Status> {
        let mut stream = self.open(LogsRequest { tail: Some(count), until, ..self.request.clone() }, false).await?;
        while let Some(lines) = stream.next().await? {
            if let Some(first) = lines.first() {
                return Ok(nanos(first.time()));
            }
        }
        Ok(None)
    }

    async fn open(&self, request: LogsRequest, skip_incomplete: bool) -> Result<CheckedLines, Status> {
        let stream = self.source.clone().open(request, Some(OPEN_TIMEOUT)).await?;
        Ok(CheckedLines { stream: Some(stream), skip_incomplete })
    }
}

/// Resolves when a read should be abandoned. The stream from a node that has lost power stays open for a long time.
async fn interruption(target: &mut watch::Receiver<Target>) -> Status {
    let is_removed = target.wait_for(|target| target.is_node_down).await.is_err();
    if is_removed {
        sleep(DRAIN_TIMEOUT).await;
        return Status::cancelled("the task was removed");
    }
    Status::unavailable("the node is down")
}

/// The lines of one response whose timestamps can serve as positions. Workers are untrusted.
struct CheckedLines {
    /// `None` after the end.
    stream: Option<LineStream>,
    /// Whether a last line without a newline is left for the next request.
    skip_incomplete: bool,
}

impl CheckedLines {
    async fn next(&mut self) -> Result<Option<Vec<Line>>, Status> {
        // Searching a large log must not starve the other requests.
        tokio::task::yield_now().await;
        let Some(stream) = &mut self.stream else { return Ok(None) };

        let lines = match stream.next_lines().await? {
            None => self.stream.take().filter(|_| !self.skip_incomplete).map(LineStream::finish),
            lines => lines,
        };
        Ok(lines.map(|lines| lines.into_iter().filter(|line| line.time().len() == TIME_LEN).collect()))
    }
}
