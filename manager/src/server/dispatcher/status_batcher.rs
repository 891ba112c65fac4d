//! Batches the task statuses of all agents. Statuses that arrive during a proposal go into the next one, keeping only
//! the newest per task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::{NodeId, TaskId, TaskStatus};
use tokio::sync::mpsc;

use crate::error::Error;
use crate::raft::store::Store;
use crate::state::Command;

/// Capacity of the queue of agent messages. While it is full, each session keeps its newest statuses.
const QUEUE_CAPACITY: usize = 256;
/// Soft limit on the number of status reports per log entry.
const MAX_BATCH_SIZE: usize = 4096;
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// One node's task statuses.
pub type Report = (NodeId, Vec<(TaskId, TaskStatus)>);
/// The newest status of each task, grouped by the reporting node.
type Batch = BTreeMap<NodeId, BTreeMap<TaskId, TaskStatus>>;

/// The handle through which sessions queue task statuses.
#[derive(Clone)]
pub struct StatusBatcher {
    queue: mpsc::Sender<Report>,
}

impl StatusBatcher {
    /// Spawns the task that proposes the batches. It exits when all handles are dropped or Raft stops.
    pub fn start(store: Arc<Store>) -> Self {
        let (queue, reports) = mpsc::channel(QUEUE_CAPACITY);
        tokio::spawn(run(store, reports));
        Self { queue }
    }

    /// Waits for room for one node's reports. Sessions get room in the order in which they asked.
    pub async fn reserve(&self) -> Result<mpsc::Permit<'_, Report>, Error> {
        let permit = self.queue.reserve().await;
        permit.map_err(|_| Error::Stopped { reason: "status reports are no longer accepted".into() })
    }
}

async fn run(store: Arc<Store>, mut queue: mpsc::Receiver<Report>) {
    loop {
        let first = tokio::select! {
            report = queue.recv() => report,
            () = store.stopped() => return,
        };
        let Some(first) = first else { return };
        let mut batch = Batch::new();
        let mut size = first.1.len();
        merge(&mut batch, first);

        while size < MAX_BATCH_SIZE
            && let Ok(report) = queue.try_recv()
        {
            size += report.1.len();
            merge(&mut batch, report);
        }
        propose(&store, &mut queue, batch).await;
    }
}

fn merge(batch: &mut Batch, (node, reports): Report) {
    let statuses = batch.entry(node).or_default();
    for (task, status) in reports {
        match statuses.get(&task) {
            Some(newer) if newer.revision >= status.revision => {}
            _ => drop(statuses.insert(task, status)),
        }
    }
}

fn commands(batch: &Batch) -> Vec<Command> {
    let command = |(node, statuses): (&NodeId, &BTreeMap<TaskId, TaskStatus>)| Command::ReportStatuses {
        node: *node,
        reports: statuses.iter().map(|(task, status)| (*task, status.clone())).collect(),
    };
    batch.iter().map(command).collect()
}

/// Proposes a batch and retries until it is committed, because agents do not resend reports within a session. Drops the
/// batch if this manager stops or loses leadership. That is safe, because agents resend everything to a new leader.
async fn propose(store: &Store, queue: &mut mpsc::Receiver<Report>, mut batch: Batch) {
    let mut delay = INITIAL_RETRY_DELAY;
    loop {
        let error = match store.propose(commands(&batch)).await {
            Ok(_) => return,
            Err(error) => error,
        };
        match error {
            Error::Stopped { .. } => return,
            // A leader also refuses writes while its followers are slow to respond, and then keeps its sessions.
            Error::NotLeader | Error::OutcomeUnknown if !store.is_leader() => return,
            Error::Rejected(refusal) if batch.len() == 1 => {
                tracing::error!(%refusal, nodes = ?batch.keys(), "task status reports were rejected");
                return;
            }
            // One node's rejected reports must not block those of other nodes.
            Error::Rejected(_) => return propose_per_node(store, batch).await,
            error => tracing::warn!(%error, retry_in = ?delay, "failed to propose task status reports, will retry"),
        }

        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = store.stopped() => return,
        }
        delay = (delay * 2).min(MAX_RETRY_DELAY);
        while let Ok(report) = queue.try_recv() {
            merge(&mut batch, report);
        }
    }
}

async fn propose_per_node(store: &Store, batch: Batch) {
    for (node, statuses) in batch {
        if let Err(error) = store.propose(commands(&Batch::from([(node, statuses)]))).await {
            tracing::error!(%error, %node, "failed to propose task status reports");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_keeps_only_newest_status_per_task() {
        let node = NodeId::from_random(1);
        let task = TaskId::from_random(1);
        let status = |revision| TaskStatus { revision, ..TaskStatus::default() };
        let mut batch = Batch::new();
        for revision in [1, 3, 2] {
            merge(&mut batch, (node, vec![(task, status(revision))]));
        }
        assert_eq!(batch[&node][&task].revision, 3);
        assert_eq!(commands(&batch).len(), 1);
    }
}
