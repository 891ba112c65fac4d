//! The WebSocket `/api/logs`, which streams the logs of a stack, service, task or container.
//!
//! ```text
//! targets ──► one reader per container ──► outbox ──► browser, which merges the lines by time
//! ```
//!
//! Each node's removed tasks are read like one container that has ended.
//!
//! Readers never wait for the browser. All requests share one HTTP/2 connection to the daemon, so a few stalled streams
//! would fill its flow-control window and freeze every page. The outbox drops its oldest lines instead.
//!
//! The browser first sends the positions that it has from an earlier connection, and then acknowledges each batch.

mod history;
mod outbox;
mod position;
mod reader;
mod sequel;
mod slots;
mod targets;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::node::LogsRequest;
use axum::extract::State;
use axum::response::Response;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};
use crate::json::Params;
use crate::socket::{Socket, Upgrade};
#[cfg(test)]
pub use outbox::Batch;
use outbox::Outbox;
use position::Position;
use reader::{Reader, Shared};
use targets::{Source, Target};

/// The shortest time between two batches.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// The number of existing lines that are read from all containers together, and from one container.
const HISTORY_LINES: usize = 10_000;
const HISTORY_LINES_PER_CONTAINER: usize = 2000;

/// Selects the lines to stream.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "LogRequest", optional_fields))]
pub struct Request {
    source: Source,
    /// Text that a line must contain, in any case.
    search: Option<String>,
    /// Whether `search` is a regular expression.
    #[serde(default)]
    regex: bool,
    /// The time range in RFC 3339 format. Both ends are inclusive.
    since: Option<String>,
    until: Option<String>,
    /// Selects the lines on both sides of this time, instead of the newest and all later ones.
    around: Option<String>,
    /// `stdout` or `stderr`. Both if absent.
    stream: Option<String>,
    /// The key of the only container to read.
    only: Option<String>,
}

impl Request {
    /// Returns the filters that the nodes apply.
    fn node_request(&self) -> Result<LogsRequest> {
        Ok(LogsRequest {
            since: self.since.as_deref().map(parse_time).transpose()?,
            until: self.until.as_deref().map(parse_time).transpose()?,
            stdout: self.stream.as_deref() != Some("stderr"),
            stderr: self.stream.as_deref() != Some("stdout"),
            timestamps: true,
            ..LogsRequest::default()
        })
    }
}

/// Converts a time in RFC 3339 format to Unix nanoseconds.
fn parse_time(text: &str) -> Result<i64> {
    position::nanos(text.as_bytes())
        .ok_or_else(|| ApiError::bad_request("invalid time range: expected a time such as 2026-01-31T12:00:00Z"))
}

/// Streams logs until the browser leaves.
pub async fn stream(State(app): State<App>, Params(request): Params<Request>, upgrade: Upgrade) -> Response {
    upgrade.accept(move |socket| serve(app, request, socket))
}

async fn serve(app: App, request: Request, mut socket: Socket) -> Result<()> {
    let Some(first) = socket.recv().await else { return Ok(()) };
    let positions = serde_json::from_slice(&first.into_data())
        .map_err(|error| ApiError::bad_request(format!("invalid log positions: {error}")))?;
    let shared = Arc::new(Shared {
        request: request.node_request()?,
        around: request.around.as_deref().map(parse_time).transpose()?,
        formatter: text::Formatter::new(request.search.as_deref(), request.regex)?,
        outbox: Mutex::default(),
        history_reads: slots::Slots::default(),
    });

    tokio::select! {
        result = supervise(&app, &request, &shared, positions) => result,
        result = deliver(&shared.outbox, socket) => result,
    }
}

async fn deliver(outbox: &Mutex<Outbox>, mut socket: Socket) -> Result<()> {
    loop {
        tokio::time::sleep(BATCH_INTERVAL).await;
        let Some(batch) = outbox.lock().take() else { continue };
        socket.send_json(&batch).await?;
        // A browser queues incoming messages without limit, so TCP alone provides no back pressure.
        if socket.recv().await.is_none() {
            return Ok(());
        }
    }
}

/// Keeps one reader running for each container of the source.
async fn supervise(
    app: &App,
    request: &Request,
    shared: &Arc<Shared>,
    mut positions: BTreeMap<String, Position>,
) -> Result<()> {
    let mut tasks = JoinSet::new();
    let mut readers = BTreeMap::<String, watch::Sender<Target>>::new();
    let mut omitted = BTreeSet::new();
    let mut removed = BTreeMap::new();
    let mut is_first_round = true;
    loop {
        let (snapshot, mut targets) = resolve(app, &request.source, &shared.outbox).await;
        targets::limit(&mut targets, &mut omitted);
        let containers = if request.only.is_some() { 1 } else { targets.len() };

        // A task that is removed later has its own reader by then.
        if is_first_round {
            removed = request.source.removed(&snapshot, &shared.request);
        }
        targets.extend(snapshot.nodes().map(targets::of_removed).filter(|it| removed.contains_key(&it.label.key)));

        let labels = targets.iter().map(|target| target.label.clone()).collect();
        targets.retain(|target| request.only.as_ref().is_none_or(|key| *key == target.label.key));
        let keys: BTreeSet<String> = targets.iter().map(|target| target.label.key.clone()).collect();
        shared.outbox.lock().set_containers(labels, &keys, omitted.len());
        readers.retain(|key, _| keys.contains(key));

        // In a view that follows, all lines of a container that starts later are new.
        let is_limited = is_first_round || shared.around.is_some();
        let share = |readers: usize| (HISTORY_LINES / readers.max(1)).min(HISTORY_LINES_PER_CONTAINER);
        for target in targets {
            let key = target.label.key.clone();
            if let Some(reader) = readers.get(&key) {
                reader.send_replace(target);
                continue;
            }

            let (lines, history) = match removed.get(&key) {
                Some(lines) => (lines.clone(), Some(share(removed.len()))),
                None => {
                    let lines = LogsRequest { container: target.container.clone(), ..shared.request.clone() };
                    (lines, is_limited.then(|| share(containers)))
                }
            };
            let reader = Reader::new(app, shared.clone(), &target, lines, positions.remove(&key), history)?;
            let (sender, receiver) = watch::channel(target);
            tasks.spawn(reader.run(receiver));
            readers.insert(key, sender);
        }

        while tasks.try_join_next().is_some() {}
        is_first_round = false;
        tokio::time::sleep(request.source.interval()).await;
    }
}

/// Waits until the containers of `source` are known, and reports each failure to the browser.
async fn resolve(app: &App, source: &Source, outbox: &Mutex<Outbox>) -> (Arc<Snapshot>, Vec<Target>) {
    loop {
        let snapshot = app.cluster.snapshot();
        let resolved = source.resolve(app, &snapshot).await;
        match resolved {
            Ok(targets) => return (snapshot, targets),
            Err(error) => outbox.lock().set_error(error.message),
        }
        tokio::time::sleep(source.interval()).await;
    }
}
