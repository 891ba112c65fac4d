//! Reads the counters of all nodes for as long as the dashboard runs.

use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::client::{Connection, status_message};
use api::node::{ReadCountersRequest, ReadCountersResponse};
use futures::{Stream, StreamExt, stream};
use model::{ContainerId, NodeId, NodeState, Service, TaskState};
use tokio::sync::watch;

use super::history::{History, Owner, Round, ServiceName};
use super::rates::{Baseline, Reading, Traffic};
use crate::cluster::{Cluster, Snapshot};

/// The delay before each of the first two rounds, after which the charts have their first rates.
const FIRST_INTERVAL: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(4);
/// The number of nodes that are read at a time, each through one of the leader's tunnels.
const CONCURRENCY: usize = 8;
/// The maximum size of a node's response in bytes.
const MAX_RESPONSE: usize = 1 << 20;

/// A handle to the history. Sampling ends when the last clone is dropped.
#[derive(Clone)]
pub struct Metrics(watch::Receiver<History>);

impl Metrics {
    /// Starts sampling the nodes of `cluster`.
    pub fn spawn(client: Connection, cluster: Cluster) -> Self {
        let (sender, receiver) = watch::channel(History::default());
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = sample(&client, &cluster, &sender) => {}
            }
        });
        Self(receiver)
    }

    /// Streams the history now and after each round.
    pub fn updates(&self) -> impl Stream<Item = History> + Send + use<> {
        let mut receiver = self.0.clone();
        receiver.mark_changed();
        stream::unfold(receiver, |mut receiver| async move {
            receiver.changed().await.ok()?;
            let history = receiver.borrow_and_update().clone();
            Some((history, receiver))
        })
    }
}

async fn sample(client: &Connection, cluster: &Cluster, history: &watch::Sender<History>) {
    let mut baselines = HashMap::new();
    let mut delay = FIRST_INTERVAL;
    loop {
        tokio::time::sleep(delay).await;
        let is_first = baselines.is_empty();
        let round = read_round(client, &cluster.snapshot(), &mut baselines).await;
        delay = if is_first { FIRST_INTERVAL } else { round.interval() };
        history.send_modify(|history| history.push(round));
    }
}

async fn read_round(client: &Connection, snapshot: &Snapshot, baselines: &mut HashMap<NodeId, Baseline>) -> Round {
    let mut ids: Vec<NodeId> = snapshot.nodes().map(|node| node.id).collect();
    // A worker knows only itself.
    if ids.is_empty() {
        ids.extend(snapshot.local_node);
    }

    baselines.retain(|id, _| ids.contains(id));
    let mut nodes = Vec::with_capacity(ids.len());
    let mut traffic = Traffic::new();
    let mut readings = stream::iter(ids).map(|id| read_node(client, snapshot, id)).buffer_unordered(CONCURRENCY);
    while let Some(reading) = readings.next().await {
        nodes.push(baselines.entry(reading.id).or_default().advance(reading, &mut traffic));
    }

    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let traffic =
        snapshot.services().filter_map(|it| traffic.get(&it.spec.name).map(|rates| (name_of(it), *rates))).collect();
    let at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    Round { at: i64::try_from(at).unwrap_or(i64::MAX), nodes, traffic }
}

async fn read_node(client: &Connection, snapshot: &Snapshot, id: NodeId) -> Reading {
    let node = snapshot.node(id);
    let counters = match id.to_string().parse() {
        _ if snapshot.local_node == Some(id) => read_counters(client.clone()).await,
        Ok(header) if node.is_some_and(|node| node.state != NodeState::Down) => {
            read_counters(client.for_node(header)).await
        }
        _ => Err("the node is down".into()),
    };
    let name = node.map_or_else(|| "this node".into(), |node| node.name());
    Reading { id, name, tasks: running_tasks(snapshot, id), counters }
}

async fn read_counters(client: Connection) -> Result<ReadCountersResponse, String> {
    let mut node = client.node.max_decoding_message_size(MAX_RESPONSE);
    match tokio::time::timeout(READ_TIMEOUT, node.read_counters(ReadCountersRequest {})).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(status_message(&status)),
        Err(_) => Err(format!("no response within {} s", READ_TIMEOUT.as_secs())),
    }
}

fn running_tasks(snapshot: &Snapshot, node: NodeId) -> HashMap<ContainerId, Owner> {
    let tasks =
        snapshot.tasks_on(node).filter(|task| task.status.state > TaskState::Ready && !task.status.state.is_terminal());
    let owners = tasks.filter_map(|task| {
        let container = task.status.container.as_ref()?.id;
        let service = snapshot.service(task.service)?;
        Some((container, Owner { container, task: Some((task.id, name_of(service))) }))
    });
    owners.collect()
}

fn name_of(service: &Service) -> ServiceName {
    ServiceName { name: service.spec.name.clone(), stack: service.spec.stack.as_ref().map(|it| it.stack.clone()) }
}
