//! Proposal batching. Proposals that arrive while a batch is in flight are collected into the next batch, because every
//! batch costs network messages and an fsync on each manager, regardless of its size. If no batch is in flight, a
//! proposal is sent immediately.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::async_runtime::AsyncRuntime;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::WriteResult;
use tokio::sync::{mpsc, oneshot};

use super::Reply;
use super::membership::write_error;
use super::runtime::Runtime;
use super::state_machine::StateMachine;
use super::types::{Proposal, Types};
use crate::error::Error;

/// Maximum number of proposals in a batch. Also the capacity of the queue.
const MAX_BATCH: usize = 256;
/// Maximum time to wait for the batch in flight before sending the next one. The limit lets batches overlap on
/// high-latency links. It also keeps a batch that cannot reach a quorum from delaying the errors for later proposals.
const MAX_BATCH_WAIT: Duration = Duration::from_millis(10);
/// Number of concurrent proposals from which the batcher waits up to `COMMIT_DELAY` for more. Under such load, callers
/// that just got a response are likely to propose again. Modeled on PostgreSQL's `commit_siblings` and `commit_delay`.
pub const COMMIT_SIBLINGS: usize = 5;
const COMMIT_DELAY: Duration = Duration::from_millis(2);

type Responder = oneshot::Sender<Result<Reply, Error>>;

/// A queue that submits proposals to the Raft node in batches.
pub struct ProposalBatcher(mpsc::Sender<(Proposal, Responder)>);

impl ProposalBatcher {
    /// Returns the batcher and a future that drains its queue until the batcher is dropped.
    pub fn new(raft: openraft::Raft<Types, StateMachine>) -> (Self, impl Future<Output = ()>) {
        let (queue, waiting) = mpsc::channel(MAX_BATCH);
        (Self(queue), run(raft, waiting))
    }

    /// Submits a proposal and returns its result. Proposals enter the log in submission order, even if the caller is
    /// cancelled.
    pub async fn propose(&self, proposal: Proposal) -> Result<Reply, Error> {
        let stopped = || write_error(Fatal::Stopped.into());
        let (responder, response) = oneshot::channel();
        self.0.send((proposal, responder)).await.map_err(|_| stopped())?;
        response.await.map_err(|_| stopped())?
    }
}

async fn run(raft: openraft::Raft<Types, StateMachine>, mut waiting: mpsc::Receiver<(Proposal, Responder)>) {
    let mut batch = Vec::new();
    let mut expected = 0;
    while waiting.recv_many(&mut batch, MAX_BATCH).await > 0 {
        if expected >= COMMIT_SIBLINGS {
            let gather =
                async { while batch.len() < expected && waiting.recv_many(&mut batch, MAX_BATCH).await > 0 {} };
            let _ = Runtime::timeout(COMMIT_DELAY, gather).await;
        }

        let count = batch.len();
        let (proposals, responders): (Vec<_>, Vec<_>) = batch.drain(..).unzip();
        match raft.client_write_many(proposals, Default::default()).await {
            Ok(results) => {
                drop(Runtime::timeout(MAX_BATCH_WAIT, Runtime::spawn(send_results(results, responders))).await)
            }
            Err(fatal) => send_results(stream::repeat(fatal).map(Err), responders).await,
        }
        expected = MAX_BATCH.min(count + waiting.len());
    }
}

/// Sends each result to the caller that made the proposal.
async fn send_results(
    mut results: impl Stream<Item = Result<WriteResult<Types>, Fatal<Types>>> + Unpin,
    responders: Vec<Responder>,
) {
    for responder in responders {
        let Some(result) = results.next().await else { return };
        let result = result.map_err(RaftError::Fatal).and_then(|result| result.map_err(RaftError::APIError));
        // The caller may have stopped waiting.
        let _ = responder.send(result.map(|written| written.response).map_err(write_error));
    }
}
