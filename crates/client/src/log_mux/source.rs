//! Reads log lines from a node, for the multiplexer and the dashboard.

use std::time::Duration;

use api::client::{PolicyChannel, retry};
use api::node::node_client::NodeClient;
use api::node::{LogBatch, LogsRequest};
use tonic::{Status, Streaming};

use super::lines::{Line, LineSplitter};

/// The node that has a container's logs.
#[derive(Debug, Clone)]
pub struct LogSource {
    pub node: NodeClient<PolicyChannel>,
    /// Whether a manager proxies the requests, so that an error may be the manager's and not the node's.
    pub is_proxied: bool,
}

impl LogSource {
    /// Returns whether an error is the node's own, as opposed to that of a manager that failed to reach the node.
    pub(super) fn is_origin_of(&self, status: &Status) -> bool {
        !self.is_proxied || status.metadata().contains_key(api::tunnel::NODE_HEADER)
    }

    /// Returns whether a read that failed with `status` would fail again.
    pub fn is_permanent(&self, status: &Status) -> bool {
        self.is_origin_of(status) && !retry::is_transient(status)
    }

    /// Requests lines, and waits for at most `limit` until the node accepts the request.
    pub async fn open(&mut self, request: LogsRequest, limit: Option<Duration>) -> Result<LineStream, Status> {
        let batches = within(limit, self.node.logs_batched(request)).await?.into_inner();
        Ok(LineStream { batches, splitter: LineSplitter::default() })
    }
}

/// The lines of one response.
#[derive(Debug)]
pub struct LineStream {
    batches: Streaming<LogBatch>,
    splitter: LineSplitter,
}

impl LineStream {
    /// Returns the lines that the next batch completes, or `None` at the end of the response.
    pub async fn next_lines(&mut self) -> Result<Option<Vec<Line>>, Status> {
        let batch = self.batches.message().await?;
        Ok(batch.map(|batch| batch.runs.iter().flat_map(|run| self.splitter.split(run)).collect()))
    }

    /// Returns whether the last batch ended inside a line.
    pub(super) fn has_incomplete_line(&self) -> bool {
        !self.splitter.is_empty()
    }

    /// Returns the incomplete lines, each with a newline appended.
    pub fn finish(self) -> Vec<Line> {
        self.splitter.finish()
    }
}

/// Waits for a node's reply, for at most `limit`.
pub(super) async fn within<T>(
    limit: Option<Duration>,
    reply: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let Some(limit) = limit else { return reply.await };
    tokio::time::timeout(limit, reply).await.map_err(|_| Status::unavailable("the node does not respond"))?
}
