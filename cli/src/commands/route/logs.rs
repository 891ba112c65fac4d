//! `orca route logs`: prints the access logs of all nodes.

use std::collections::VecDeque;
use std::time::Duration;

use api::node::{AccessLogBatch, AccessLogsRequest};
use api::swarm::GetSwarmRequest;
use futures::StreamExt;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tonic::{Status, Streaming};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::safe::{SafeText, is_control};

/// How long the merge waits for one node's next lines.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `orca route logs`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Keep printing new lines
    #[arg(short, long)]
    follow: bool,
    /// Start with this many of the last lines, or all
    #[arg(short = 'n', long, default_value = "all", allow_negative_numbers = true)]
    tail: String,
    /// Output format
    #[arg(long, default_value = "text", value_parser = ["text", "json"])]
    format: String,
    /// Show only the requests for this host name or wildcard
    #[arg(value_name = "HOST")]
    route_host: Option<String>,
}

/// One request. `docs/reference/proxy.md` describes the fields.
#[derive(Serialize, Deserialize)]
struct Entry {
    time: String,
    #[serde(skip_deserializing)]
    node: String,
    client: String,
    scheme: String,
    method: String,
    host: String,
    path: String,
    status: u16,
    bytes: u64,
    duration_ms: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(flatten)]
    other: serde_json::Map<String, serde_json::Value>,
}

/// The log of one node.
struct Source {
    node: String,
    /// `None` after an error.
    stream: Option<Streaming<AccessLogBatch>>,
    entries: VecDeque<Entry>,
}

/// Prints the existing lines in order of time and then, with `--follow`, new lines as they arrive. Exits with 1 if a
/// node's log could not be read.
pub async fn logs(host: &DaemonTarget, args: Args) -> Result<()> {
    let tail = args.tail.parse().ok();
    let request = AccessLogsRequest { host: args.route_host.unwrap_or_default(), tail, follow: args.follow };
    let nodes = nodes(Client::connect(host).await?).await?;
    let mut sources = join_all(nodes.into_iter().map(|(node, client)| Source::open(node, client, &request))).await;
    let print = |entry: &Entry| SafeText::new(&entry.line(args.format == "json")).print().is_ok();
    let mut last = VecDeque::new();
    while let Some(entry) = pop_oldest(&mut sources).await {
        last.push_back(entry);
        match tail {
            Some(tail) if last.len() as u64 > tail => drop(last.pop_front()),
            None if !last.drain(..).all(|entry| print(&entry)) => return Ok(()),
            _ => {}
        }
    }

    if !last.iter().all(print) {
        return Ok(());
    }

    if args.follow {
        let mut batches = futures::stream::select_all(sources.iter_mut().map(|source| Box::pin(source.follow())));
        while let Some(entries) = batches.next().await {
            if !entries.iter().all(print) {
                return Ok(());
            }
        }
    }
    if sources.iter().all(|source| source.stream.is_some()) { Ok(()) } else { Err(Error::Exit(1)) }
}

/// Returns the name of each node and a client for it.
async fn nodes(mut client: Client) -> Result<Vec<(String, Client)>> {
    let swarm = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner();
    // A worker knows only itself, through the manager of its projects.
    if swarm.role() == api::types::NodeRole::Worker {
        client = client.for_projects();
    }

    let local = swarm.node;
    let mut found = Vec::new();
    let nodes = client.control.nodes().await?;
    let is_alone = nodes.len() == 1;
    for node in nodes {
        let id = node.id.to_string();
        found.push((node.name(), if is_alone || id == local { client.clone() } else { client.for_node(&id)? }));
    }
    Ok(found)
}

async fn pop_oldest(sources: &mut [Source]) -> Option<Entry> {
    let pending = sources.iter_mut().filter(|source| !source.entries.is_empty());
    let oldest = pending.min_by_key(|source| model::rfc3339::parse(source.entries[0].time.as_bytes()).ok())?;
    let entry = oldest.entries.pop_front();
    oldest.fill(NODE_TIMEOUT).await;
    entry
}

impl Source {
    async fn open(node: String, mut client: Client, request: &AccessLogsRequest) -> Self {
        let mut source = Self { node, stream: None, entries: VecDeque::new() };
        match client.node.access_logs(request.clone()).await {
            Ok(response) => source.stream = Some(response.into_inner()),
            Err(status) => source.fail(status),
        }
        source.fill(NODE_TIMEOUT).await;
        source
    }

    /// Reads until an entry is available, the existing lines have ended, or the stream fails. Skips invalid lines.
    async fn fill(&mut self, timeout: Duration) {
        while self.entries.is_empty()
            && let Some(stream) = &mut self.stream
        {
            match tokio::time::timeout(timeout, stream.message()).await {
                Ok(Ok(Some(batch))) if batch.lines.is_empty() => return,
                Ok(Ok(Some(batch))) => {
                    self.entries = batch.lines.iter().filter_map(|line| Entry::parse(&self.node, line)).collect();
                }
                Ok(Err(status)) => self.fail(status),
                Ok(Ok(None)) | Err(_) => self.fail(Status::aborted("the node stopped responding")),
            }
        }
    }

    fn follow(&mut self) -> impl futures::Stream<Item = VecDeque<Entry>> {
        futures::stream::unfold(self, |source| async move {
            source.fill(Duration::MAX).await;
            source.stream.as_ref()?;
            Some((std::mem::take(&mut source.entries), source))
        })
    }

    fn fail(&mut self, status: Status) {
        eprintln!("warning: incomplete access log of node {}: {}", self.node, Error::from(status));
        self.stream = None;
    }
}

impl Entry {
    fn parse(node: &str, line: &str) -> Option<Self> {
        let mut entry = Self { node: node.to_owned(), ..serde_json::from_str(line).ok()? };
        // A node must not attribute its lines to another node.
        entry.other.remove("node");
        Some(entry)
    }

    /// Formats one line of output, without the control characters that a client may have sent.
    fn line(&self, as_json: bool) -> String {
        let text = if as_json { serde_json::to_string(self).unwrap_or_default() } else { self.text() };
        text.replace(|c: char| c.is_control() || is_control(c), "\u{fffd}") + "\n"
    }

    fn text(&self) -> String {
        let Self { time, node, client, scheme, method, host, path, status, bytes, duration_ms, .. } = self;
        let service = self.service.as_deref().unwrap_or("-");
        let error = self.error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        let request = format!("{method} {scheme}://{host}{path}");
        format!("{time} {node} {client} {request} {status} {bytes}B {duration_ms:.1}ms {service}{error}")
    }
}
