//! Merges the logs of several containers into one stream: existing lines in timestamp order, then new lines as they
//! arrive. Reading resumes without duplicates when a container restarts or its node becomes reachable again.
//!
//! - [`lines`]: splits a container's log into lines and tracks the read position. Pure.
//! - [`merge`]: merges lines by timestamp. Pure.

mod lines;
mod order;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use api::node::LogsRequest;
use model::Timestamp;
use tokio::sync::{mpsc, watch};
use tonic::{Code, Status};

use crate::absence;
use crate::client::Client;
use crate::clock;
use crate::error::Error;
use lines::{Cutter, Mark};
use order::Order;

pub use lines::Line;

/// The delay between attempts to read from an unreachable container.
const LOOK: Duration = Duration::from_secs(1);
/// The capacity of the channel that carries events from the container readers.
const AHEAD: usize = 64;

/// The start time of each container's latest run, by container ID.
pub type Runs = BTreeMap<String, Timestamp>;

/// An event in the merged log stream. Containers are identified by the index that [`Outputs::read`] returned.
#[derive(Debug)]
pub enum Told {
    /// Lines that are ready to print. May be empty when a container's run has been read to its end.
    Lines(Vec<(usize, Line)>),
    /// A container's logs cannot currently be read, for the given reason.
    Missing(usize, Error),
}

/// A multiplexer that merges the logs of several containers.
#[derive(Debug)]
pub struct Outputs {
    order: Order,
    /// The index and latest start time of each container, by container ID.
    known: BTreeMap<String, (usize, Timestamp)>,
    /// The containers whose latest run has not been read to its end.
    active: BTreeSet<usize>,
    missing: BTreeSet<usize>,
    is_begun: bool,
    expected: watch::Sender<Expected>,
    events: mpsc::Receiver<(usize, Event)>,
    sender: mpsc::Sender<(usize, Event)>,
}

/// The containers and runs from which more output is expected.
#[derive(Debug, Default)]
struct Expected {
    runs: Runs,
    /// Whether further runs may follow.
    goes_on: bool,
}

/// An event sent by the reader of one container's logs.
#[derive(Debug)]
enum Event {
    Lines(Vec<Line>),
    /// All existing lines have been read.
    Read,
    /// The logs are temporarily unreadable.
    Late,
    /// The logs are unreadable, and the failure appears to be persistent.
    Missing(Status),
    /// The log driver stores no files, so there is nothing to read. This is not a failure.
    Unkept(Status),
    /// The run that started at this time has been read to its end.
    Rests(Timestamp),
    /// The reader has stopped.
    Ended,
}

/// Writes container output, unescaped, to stdout or stderr. Returns `false` if the write fails, for example because the
/// pipe is closed.
pub fn write_raw(stderr: bool, text: &[u8]) -> bool {
    if stderr {
        return std::io::stderr().lock().write_all(text).is_ok();
    }
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(text).and_then(|()| stdout.flush()).is_ok()
}

impl Outputs {
    /// Creates a multiplexer with no containers.
    pub fn new() -> Self {
        let (sender, events) = mpsc::channel(AHEAD);
        let (order, known, active, missing) = Default::default();
        let expected = watch::Sender::new(Expected::default());
        Self { order, known, active, missing, is_begun: false, expected, events, sender }
    }

    /// Sets the current containers and whether further runs may follow. Call this before [`read`](Self::read) for any
    /// of them.
    pub fn expect(&mut self, runs: Runs, goes_on: bool) {
        for (container, run) in &runs {
            if let Some((number, last)) = self.known.get_mut(container).filter(|(_, last)| last != run) {
                *last = *run;
                self.active.insert(*number);
            }
        }
        self.expected.send_replace(Expected { runs, goes_on });
    }

    /// Returns whether a reader has already been started for `container`.
    pub fn knows(&self, container: &str) -> bool {
        self.known.contains_key(container)
    }

    /// Starts reading the logs of the request's container and returns its index, counted from 0. `is_over` indicates
    /// that the container has exited.
    pub fn read(&mut self, client: Client, request: LogsRequest, is_over: bool) -> usize {
        let number = self.known.len();
        let run = self.expected.borrow().runs.get(&request.container).copied().unwrap_or_default();
        self.known.insert(request.container.clone(), (number, run));
        self.active.insert(number);
        // Once the merge has started, other containers do not wait for the existing lines of a newly added one.
        if !self.is_begun {
            self.order.expect(number);
        }
        let (expected, events) = (self.expected.subscribe(), self.sender.clone());
        let request = LogsRequest { timestamps: true, ..request };
        let mark = Mark::default();
        let reading = Reading { number, client, request, mark, run, is_over, failures: 0, expected, events };
        tokio::spawn(reading.go());
        number
    }

    /// Returns whether any known run still has output to deliver.
    pub fn is_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Returns whether the latest run of `container` still has output to deliver.
    pub fn has_more(&self, container: &str) -> bool {
        self.known.get(container).is_some_and(|(number, _)| self.active.contains(number))
    }

    /// Returns whether no container's lines are missing.
    pub fn is_whole(&self) -> bool {
        self.missing.is_empty()
    }

    /// Returns the next event. This method is cancel safe.
    pub async fn next(&mut self) -> Told {
        loop {
            let lines: Vec<(usize, Line)> = std::iter::from_fn(|| self.order.next()).collect();
            if !lines.is_empty() {
                return Told::Lines(lines);
            }
            // The channel never closes, because `self` also holds a sender.
            let Some((number, event)) = self.events.recv().await else { return Told::Lines(lines) };
            self.is_begun = true;
            match event {
                Event::Lines(lines) => {
                    self.missing.remove(&number);
                    self.order.push(number, lines);
                }
                Event::Read => {
                    self.missing.remove(&number);
                    self.order.settle(number);
                }
                Event::Late => self.order.settle(number),
                Event::Missing(status) => {
                    self.order.settle(number);
                    self.missing.insert(number);
                    return Told::Missing(number, status.into());
                }
                Event::Unkept(status) => {
                    self.order.settle(number);
                    return Told::Missing(number, status.into());
                }
                Event::Rests(run) => {
                    if self.known.values().any(|known| *known == (number, run)) {
                        self.active.remove(&number);
                    }
                    return Told::Lines(Vec::new());
                }
                Event::Ended => {
                    self.order.settle(number);
                    self.active.remove(&number);
                    return Told::Lines(std::iter::from_fn(|| self.order.next()).collect());
                }
            }
        }
    }
}

/// The task that reads one container's logs.
struct Reading {
    number: usize,
    client: Client,
    request: LogsRequest,
    mark: Mark,
    /// The start time of the run being read.
    run: Timestamp,
    is_over: bool,
    /// The number of consecutive failed reads.
    failures: u32,
    expected: watch::Receiver<Expected>,
    events: mpsc::Sender<(usize, Event)>,
}

impl Reading {
    async fn go(mut self) {
        // `None` means that there is nothing more to read or that the receiver was dropped.
        let _: Option<()> = self.read_on().await;
        let _ = self.tell(Event::Ended).await;
    }

    async fn tell(&self, event: Event) -> Option<()> {
        self.events.send((self.number, event)).await.ok()
    }

    async fn read_on(&mut self) -> Option<()> {
        let follow = self.request.follow;
        // Read the existing lines first, without following, so that their end can be detected.
        let mut follows = false;
        loop {
            match self.read(follows).await {
                Ok(()) => {
                    self.tell(Event::Read).await?;
                    let is_through = follows || self.is_over;
                    follow.then_some(())?;
                    if is_through {
                        self.rest().await?;
                    }
                }
                Err(status) => self.bear(status, follows).await?,
            }
            follows = true;
        }
    }

    /// Waits for the container's next run.
    async fn rest(&mut self) -> Option<()> {
        self.tell(Event::Rests(self.run)).await?;
        let is_news = |expected: &Expected| expected.runs.get(&self.request.container) != Some(&self.run);
        let next = self.expected.wait_for(is_news).await.ok()?.runs.get(&self.request.container).copied();
        self.run = next?;
        Some(())
    }

    /// Reports a failed read and waits before the retry. Returns `None` if retrying cannot succeed.
    async fn bear(&mut self, status: Status, follows: bool) -> Option<()> {
        let is_answer = self.client.node_meant().is_none() || status.metadata().contains_key(api::carried::NODE);
        let is_refused = is_answer && !absence::passes(&status);
        let is_expected = |expected: &Expected| expected.goes_on && expected.runs.contains_key(&self.request.container);
        let may_pass = !is_refused && is_expected(&self.expected.borrow());
        self.failures = self.failures.saturating_add(1);
        match self.failures {
            // A container that was being followed is eventually removed. That is not an error.
            _ if follows && status.code() == Code::NotFound => {}
            _ if is_answer && status.code() == Code::FailedPrecondition => self.tell(Event::Unkept(status)).await?,
            // A leader change drops the connection but loses no lines.
            1 if may_pass => self.tell(Event::Late).await?,
            1 | 2 => self.tell(Event::Missing(status)).await?,
            _ => {}
        }
        may_pass.then_some(())?;
        tokio::time::sleep(LOOK).await;
        Some(())
    }

    /// Reads from the cursor position: the existing lines and, with `follow`, new lines until the current run ends.
    async fn read(&mut self, follow: bool) -> Result<(), Status> {
        if let Some(tail) = self.request.tail.filter(|_| self.request.follow && !follow) {
            return self.read_tail(tail).await;
        }
        let mut request = LogsRequest { follow, ..self.request.clone() };
        if let Some((time, is_whole)) = self.mark.resume()
            && let Ok(since) = clock::parse(time, Timestamp::NEVER)
        {
            (request.since, request.tail) = (Some(since.0.saturating_add(is_whole.into())), None);
        }
        let mut batches = self.client.node.read_logs(request).await?.into_inner();
        self.failures = 0;
        let mut cutter = Cutter::default();
        while let Some(batch) = batches.message().await? {
            let lines = batch.runs.iter().flat_map(|run| cutter.cut(run)).collect();
            self.take(lines).await;
        }
        let rest = cutter.finish();
        // Only part of a write that is in progress may have arrived. Leave the cursor open in that case, so that all
        // lines with its timestamp are read again.
        let may_be_part = !follow && !self.is_over && rest.is_empty();
        self.take(rest).await;
        if !may_be_part {
            self.mark.close();
        }
        self.request.tail = None;
        Ok(())
    }

    /// Reads the last `tail` lines before following. All lines of one write share a timestamp and are returned again on
    /// resume, so the cursor must count all of them, even if the tail includes only the last few.
    async fn read_tail(&mut self, tail: u64) -> Result<(), Status> {
        // Fetch at least one line even for `--tail 0`, to find where new output starts. Fetch one extra, because the
        // last line may be incomplete.
        let least = tail.max(1).saturating_add(1);
        let request = LogsRequest { follow: false, tail: Some(least), ..self.request.clone() };
        let last = self.lines(request, usize::try_from(least).unwrap_or(usize::MAX), None).await?;
        let times = || last.iter().map(Line::time);
        if let Some((first, newest)) = times().min().zip(times().max()) {
            let first = clock::parse(&String::from_utf8_lossy(first), Timestamp::NEVER).ok();
            let since = first.map(|first| first.0).or(self.request.since);
            let request = LogsRequest { follow: false, tail: None, since, ..self.request.clone() };
            let mut lines = self.lines(request, usize::MAX, Some(newest)).await?;
            lines.retain(|line| line.time() <= newest);
            let wanted = self.mark.pass_last(lines, usize::try_from(tail).unwrap_or(usize::MAX));
            self.hand_on(wanted).await;
        }
        if self.is_over {
            self.mark.close();
        }
        self.failures = 0;
        self.request.tail = None;
        Ok(())
    }

    /// Reads existing lines until there are at least `max_lines`, or until a line is newer than `newest`.
    async fn lines(&mut self, request: LogsRequest, most: usize, newest: Option<&[u8]>) -> Result<Vec<Line>, Status> {
        let mut batches = self.client.node.read_logs(request).await?.into_inner();
        let (mut cutter, mut lines) = (Cutter::default(), Vec::<Line>::new());
        while lines.len() < most {
            let Some(batch) = batches.message().await? else { break };
            lines.extend(batch.runs.iter().flat_map(|run| cutter.cut(run)));
            if newest.is_some_and(|newest| lines.last().is_some_and(|line| line.time() > newest)) {
                break;
            }
        }
        // An incomplete line of a running container is read again later.
        if self.is_over {
            lines.extend(cutter.finish());
        }
        Ok(lines)
    }

    /// Sends the lines that have not been sent before.
    async fn take(&mut self, mut lines: Vec<Line>) {
        lines.retain(|line| self.mark.pass(line));
        self.hand_on(lines).await;
    }

    async fn hand_on(&self, lines: Vec<Line>) {
        if !lines.is_empty() {
            // The receiver may have been dropped. The next checked send detects that.
            let _ = self.tell(Event::Lines(lines)).await;
        }
    }
}
