//! Reads the history of one object from the nodes, for as long as its charts are open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::client::Connection;
use api::node::read_metrics_request::Subject;
use api::node::{ReadMetricsRequest, ReadMetricsResponse};
use futures::stream;
use model::Task;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::series::{self, Range, Series, Share, Source, Values, Window};
use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};
use crate::feed::{self, Feed};
use crate::views::per_node::{self, MissingNode, Target};

const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a node's response in bytes.
const MAX_RESPONSE: usize = 64 << 10;
/// The most characters of a node's error message that are shown.
const MAX_ERROR_CHARS: usize = 200;

/// Returns the feed of a [`Series`] of `T`.
pub fn watch<T: Values>(app: &App, source: Source, range: Range) -> Feed {
    let poller = Poller { app: app.clone(), source, range, shares: BTreeMap::new(), delay: Duration::ZERO };
    feed::streamed(stream::unfold(poller, |mut poller| async move {
        sleep(poller.delay).await;
        let series = poller.poll::<T>().await;
        Some((Ok(series), poller))
    }))
}

struct Poller {
    app: App,
    source: Source,
    range: Range,
    /// The last response by node ID, so that an open chart keeps the past of a node that fails.
    shares: BTreeMap<String, Share>,
    delay: Duration,
}

impl Poller {
    async fn poll<T: Values>(&mut self) -> Series<T> {
        // If the state does not load, only the connected node is read.
        let _ = timeout(READ_TIMEOUT, self.app.cluster.subscribe().wait_for(|it| !it.is_connecting())).await;
        let snapshot = self.app.cluster.snapshot();
        let targets = targets(&snapshot, &self.source);
        self.delay = self.range.poll_interval(targets.len());
        self.track(&snapshot, &targets, T::IS_REQUESTS);

        let window = self.range.window(now_ms());
        let request = ReadMetricsRequest {
            subject: subject(&self.source),
            requests: T::IS_REQUESTS,
            start_age_ms: 0,
            step_ms: window.step_ms,
            count: window.count,
        };
        let permits = self.app.chart_requests.clone();
        let ask = move |client: Connection, _: &Target| read_node(client, permits.clone(), request.clone(), window);
        let (responses, mut missing) = per_node::ask_nodes(&self.app, targets.clone(), ask).await;

        for (target, response) in responses {
            self.shares.entry(target.id).or_default().update(window, response.points);
            missing.extend(response.problem.map(|reason| MissingNode { node: target.name, reason }));
        }

        let involved = targets.iter().filter(|it| self.shares.get(&it.id).is_some_and(|share| share.is_involved));
        let involved: BTreeSet<&String> = involved.map(|it| &it.name).collect();
        missing.retain(|it| involved.contains(&it.node));
        for node in &mut missing {
            node.reason = node.reason.chars().take(MAX_ERROR_CHARS).collect();
        }

        let points = series::sum(window, &Vec::from_iter(self.shares.values()));
        let poll_seconds = u32::try_from(self.delay.as_secs()).unwrap_or(u32::MAX);
        Series { interval: poll_seconds.max(window.step_ms / 1000), points, missing }
    }

    /// Keeps one share for each target, with what the managers know about its node.
    fn track(&mut self, snapshot: &Snapshot, targets: &[Target], is_requests: bool) {
        let mut before = std::mem::take(&mut self.shares);
        for target in targets {
            let node = target.id.parse().ok().and_then(|id| snapshot.node(id));
            let has_task =
                node.is_some_and(|node| snapshot.tasks_on(node.id).any(|task| is_part(snapshot, task, &self.source)));

            let mut share = before.remove(&target.id).unwrap_or_default();
            share.joined_ms = node.map(|node| node.meta.created_at.0 / 1_000_000);
            share.is_involved |= is_requests || has_task || targets.len() == 1 || self.source == Source::Cluster;
            self.shares.insert(target.id.clone(), share);
        }
    }
}

/// Returns the nodes that may have a history of `source`. A service may have run anywhere.
fn targets(snapshot: &Snapshot, source: &Source) -> Vec<Target> {
    let mut targets = per_node::targets(snapshot);
    let only = match source {
        Source::Cluster | Source::Stack { .. } | Source::Service { .. } => return targets,
        Source::Task { id } => snapshot.task(*id).and_then(|task| snapshot.node_of(task)).map(|it| it.id.to_string()),
        Source::Container { node, .. } => Some(node.clone()),
        Source::Node { id } => Some(id.to_string()),
    };
    targets.retain(|target| only.as_ref() == Some(&target.id));
    targets
}

/// Returns whether `source` is the task's service or stack.
fn is_part(snapshot: &Snapshot, task: &Task, source: &Source) -> bool {
    snapshot.service(task.service).is_some_and(|service| match source {
        Source::Stack { id } => service.spec.stack.as_ref().is_some_and(|member| member.stack == *id),
        Source::Service { id } => service.spec.name == *id,
        _ => false,
    })
}

fn subject(source: &Source) -> Option<Subject> {
    match source {
        Source::Cluster | Source::Node { .. } => None,
        Source::Stack { id } => Some(Subject::Stack(id.clone())),
        Source::Service { id } => Some(Subject::Service(id.clone())),
        Source::Task { id } => Some(Subject::Task(id.to_string())),
        Source::Container { id, .. } => Some(Subject::Container(id.to_string())),
    }
}

async fn read_node(
    client: Connection,
    permits: Arc<Semaphore>,
    mut request: ReadMetricsRequest,
    window: Window,
) -> Result<ReadMetricsResponse> {
    let _permit = permits.acquire_owned().await.map_err(ApiError::internal)?;
    request.start_age_ms = u32::try_from(now_ms() - window.start_ms).unwrap_or(0);

    let mut node = client.node.max_decoding_message_size(MAX_RESPONSE);
    let Ok(response) = timeout(READ_TIMEOUT, node.read_metrics(request.clone())).await else {
        return Err(ApiError::unavailable(format!("no response within {} s", READ_TIMEOUT.as_secs())));
    };

    let response = response?.into_inner();
    if !series::is_valid(&request, &response.points) {
        return Err(ApiError::internal("its response is invalid"));
    }
    Ok(response)
}

fn now_ms() -> i64 {
    client::clock::now().0 / 1_000_000
}
