//! Streams the logs of the tasks that the managers no longer list.
//!
//! The daemon that authorizes a request has already limited its selection to what the client may read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::node as wire;
use model::{ServiceId, TaskId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{ResponseStream, blocking};
use crate::Result;
use crate::logs::retained::LogRecord;
use crate::logs::{Merged, MergedBatch, Query, Text};
use crate::node::Node;

type Sender = mpsc::Sender<Result<wire::LogBatch, Status>>;

/// Streams the lines of the selected tasks in time order.
pub fn stream(node: Arc<Node>, tasks: wire::RemovedTasks, query: Query, text: Text) -> ResponseStream<wire::LogBatch> {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        if let Err(error) = send_all(node, Selection::new(tasks), query, text, &sender).await {
            // Ignore the error if the client has left.
            let _ = sender.send(Err(error.into())).await;
        }
    });
    ReceiverStream::new(receiver)
}

async fn send_all(node: Arc<Node>, selection: Selection, query: Query, text: Text, sender: &Sender) -> Result<()> {
    let open = move || {
        // In this order, a log that moves in between is found twice, and never missed.
        let leaving = node.containers.ended_logs().into_iter().filter(|record| selection.includes(record));
        let retained = node.retained_logs.select(|record| selection.includes(record));
        let records = BTreeMap::from_iter(leaving.map(Arc::new).chain(retained).map(|it| (it.container, it)));

        let logs = records.into_iter().map(|(id, record)| (node.retained_logs.path(id), record));
        Merged::open(logs.collect(), query, text)
    };
    let mut merged = blocking("reading logs", open).await?;

    loop {
        let batch;
        (batch, merged) = blocking("reading logs", move || Ok((merged.next_batch()?, merged))).await?;
        let Some(batch) = batch else { return Ok(()) };
        if sender.send(Ok(to_wire(batch))).await.is_err() {
            return Ok(());
        }
    }
}

fn to_wire(batch: MergedBatch) -> wire::LogBatch {
    let runs = batch.into_iter().map(|(record, chunk)| {
        let origin = wire::LogOrigin {
            task: record.task.to_string(),
            service: record.service.to_string(),
            slot: record.slot,
            name: record.name.clone(),
            member: record.member.clone().unwrap_or_default(),
        };
        wire::LogRun { stderr: chunk.stderr, text: chunk.text, origin: Some(origin) }
    });
    wire::LogBatch { runs: runs.collect() }
}

/// A request's selection, prepared for testing thousands of records.
struct Selection {
    services: BTreeSet<ServiceId>,
    service_names: BTreeSet<String>,
    listed: BTreeSet<TaskId>,
    tasks: wire::RemovedTasks,
}

impl Selection {
    fn new(tasks: wire::RemovedTasks) -> Self {
        Self {
            services: tasks.services.iter().filter_map(|id| id.parse().ok()).collect(),
            service_names: tasks.service_names.iter().cloned().collect(),
            listed: tasks.listed_tasks.iter().filter_map(|id| id.parse().ok()).collect(),
            tasks,
        }
    }

    fn includes(&self, record: &LogRecord) -> bool {
        let wire::RemovedTasks { stack, task_prefix, of_project, member, .. } = &self.tasks;
        let is_named = self.service_names.contains(&record.service_name)
            || stack.is_some() && *stack == record.stack
            || task_prefix.as_ref().is_some_and(|prefix| record.task.to_string().starts_with(prefix));
        let is_of_kind = of_project.is_none_or(|of_project| of_project == record.is_of_project);
        let is_in_scope = member.as_deref().is_none_or(|name| name == record.member.as_deref().unwrap_or_default());

        (self.services.contains(&record.service) || is_named && is_of_kind)
            && is_in_scope
            && !self.listed.contains(&record.task)
    }
}
