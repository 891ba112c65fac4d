//! One stub agent's session with the managers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::random::jitter;
use agent::session::backoff::Backoff;
use agent::session::protocol::{self, send};
use agent::session::{ReverseTunnel, outgoing};
use api::diff_parts::DiffJoiner;
use api::dispatcher::agent_message::Message as ToManager;
use api::dispatcher::manager_message::Message as FromManager;
use api::dispatcher::{Acknowledge, AgentMessage, Assignments, ManagerMessage, TaskReport};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::MissedTickBehavior;
use tonic::Streaming;
use tonic::service::Routes;

use crate::BoxError;
use crate::counters::SharedCounters;
use crate::join::{Member, parse_addresses};
use crate::node_api::NodeApi;
use crate::tables::TableDigests;
use crate::tasks::Tasks;

/// The time between two states of a task. Three steps take about as long as the start of a real container.
const STEP_INTERVAL: Duration = Duration::from_millis(20);

type Queue = mpsc::Sender<AgentMessage>;

struct Stub {
    member: Member,
    tasks: Arc<Mutex<Tasks>>,
    tables: TableDigests,
    backoff: Backoff,
    tunnel: ReverseTunnel,
    counters: SharedCounters,
    /// Dropped when the first session opens.
    starting: Option<oneshot::Sender<()>>,
}

/// Runs a stub agent in the background, and returns when it has its first session.
pub async fn start(member: Member, counters: SharedCounters) {
    let tasks = Arc::new(Mutex::new(Tasks::new(counters.clone())));
    let (_, services) = watch::channel(Some(Routes::new(NodeApi(tasks.clone()))));
    let (starting, started) = oneshot::channel();
    let backoff = Backoff::default();
    let tunnel = ReverseTunnel::new(services);
    tokio::spawn(
        Stub { member, tasks, tables: TableDigests::default(), backoff, tunnel, counters, starting: Some(starting) }
            .run(),
    );
    let _ = started.await;
}

impl Stub {
    async fn run(mut self) {
        loop {
            if let Err(error) = self.connect_and_serve().await {
                let mut counters = self.counters.lock();
                counters.sessions.remove(&self.member.node);
                counters.retries += 1;
                counters.last_error = error.to_string();
            }
            tokio::time::sleep(self.backoff.failed(self.member.managers.count(), jitter())).await;
        }
    }

    async fn connect_and_serve(&mut self) -> Result<(), BoxError> {
        let channel = self.member.managers.connect(self.backoff.failures, self.backoff.connect_timeout()).await?;
        let (queue, messages) = mpsc::channel(protocol::QUEUE_CAPACITY);
        send(
            &queue,
            protocol::hello(
                self.member.node,
                self.member.description.clone(),
                self.tables.start_session(),
                false,
                Vec::new(),
            ),
        )
        .await?;

        let mut incoming = protocol::open(channel, messages, &mut self.backoff).await?;
        let period = protocol::await_handshake(&mut incoming).await?;
        self.backoff.succeeded();
        self.starting = None;
        tokio::select! {
            result = protocol::send_heartbeats(&queue, period) => Ok(result?),
            result = self.serve(&mut incoming, &queue) => result,
        }
    }

    async fn serve(&mut self, incoming: &mut Streaming<ManagerMessage>, queue: &Queue) -> Result<(), BoxError> {
        // Like the agent, send every status again after reconnecting.
        let reports = self.tasks.lock().reports();
        report(queue, reports).await?;
        let managers = self.member.managers.clone();
        let mut steps = tokio::time::interval(STEP_INTERVAL);
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut parts = DiffJoiner::default();
        let mut has_work = false;
        loop {
            let message = tokio::select! {
                message = incoming.message() => message?.ok_or("the manager ended the session")?,
                _ = steps.tick(), if has_work => {
                    let reports = self.tasks.lock().step();
                    has_work = !reports.is_empty();
                    report(queue, reports).await?;
                    continue;
                }
            };

            match message.message {
                Some(FromManager::DiffPart(part)) => parts.stage(part),
                Some(FromManager::Assignments(mut assignments)) => {
                    assignments.diff = assignments.diff.map(|last| parts.finish(last));
                    let sequence = assignments.sequence;
                    self.apply(assignments)?;
                    has_work = true;
                    send(queue, ToManager::Acknowledge(Acknowledge { sequence })).await?;
                }
                Some(FromManager::DialRequest(call)) => self.tunnel.open(managers.clone(), self.backoff.failures, call),
                Some(FromManager::Tables(tables)) => {
                    self.counters.lock().bytes += tables.encoded_len();
                    self.tables.stage(tables)?;
                }
                Some(FromManager::Lease(_) | FromManager::Challenge(_) | FromManager::Barrier(_)) => {}
                Some(FromManager::SessionAccepted(_)) | None => {
                    return Err("unexpected message from the manager".into());
                }
            }
        }
    }

    fn apply(&mut self, assignments: Assignments) -> Result<(), BoxError> {
        let mut counters = self.counters.lock();
        counters.messages += 1;
        counters.bytes += assignments.encoded_len();
        counters.sessions.entry(self.member.node).or_insert_with(Instant::now);
        drop(counters);
        if let Some(view) = assignments.cluster.filter(|view| !view.managers.is_empty()) {
            self.member.managers.addresses = parse_addresses(&view.managers)?;
        }
        self.tables.apply(assignments.full);
        self.tasks.lock().assign(assignments.diff.unwrap_or_default(), assignments.full)
    }
}

async fn report(queue: &Queue, reports: Vec<TaskReport>) -> agent::Result<()> {
    for batch in outgoing::batches(reports) {
        send(queue, ToManager::Statuses(batch)).await?;
    }
    Ok(())
}
