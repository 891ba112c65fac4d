//! Proposal batching. Each batch costs every manager messages and an fsync regardless of its size, so proposals that
//! arrive while a batch is in flight wait for the next one. A lone proposal is sent immediately.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::async_runtime::AsyncRuntime;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::WriteResult;
use tokio::sync::{mpsc, oneshot};

use super::Reply;
use super::group::write_error;
use super::machine::Machine;
use super::runtime::Runtime;
use super::types::{Proposal, Types};
use crate::error::Error;

/// Maximum number of proposals in a batch. Also the capacity of the queue.
const MOST: usize = 256;
/// Maximum time that a batch in flight delays the next one. This lets batches overlap on high-latency links, and a
/// batch that cannot reach a quorum does not delay the rejection of later proposals.
const PATIENCE: Duration = Duration::from_millis(10);
/// With at least this many concurrent proposals, callers that just got a response are likely to propose again, so the
/// batcher waits `COMMIT_DELAY` for them (PostgreSQL's `commit_siblings` and `commit_delay`).
pub const SIBLINGS: usize = 5;
const DELAY: Duration = Duration::from_millis(2);

type Answer = oneshot::Sender<Result<Reply, Error>>;

/// A queue that submits proposals to the Raft node in batches.
pub struct Rounds(mpsc::Sender<(Proposal, Answer)>);

impl Rounds {
    /// Returns the batcher and a future that drains its queue until the batcher is dropped.
    pub fn new(raft: openraft::Raft<Types, Machine>) -> (Self, impl Future<Output = ()>) {
        let (queue, waiting) = mpsc::channel(MOST);
        (Self(queue), run(raft, waiting))
    }

    /// Submits a proposal and returns its result. Proposals enter the log in submission order, even if the caller is
    /// cancelled.
    pub async fn propose(&self, proposal: Proposal) -> Result<Reply, Error> {
        let stopped = || write_error(Fatal::Stopped.into());
        let (answer, answered) = oneshot::channel();
        self.0.send((proposal, answer)).await.map_err(|_| stopped())?;
        answered.await.map_err(|_| stopped())?
    }
}

async fn run(raft: openraft::Raft<Types, Machine>, mut waiting: mpsc::Receiver<(Proposal, Answer)>) {
    let (mut round, mut expected) = (Vec::new(), 0);
    while waiting.recv_many(&mut round, MOST).await > 0 {
        if expected >= SIBLINGS {
            let gather = async { while round.len() < expected && waiting.recv_many(&mut round, MOST).await > 0 {} };
            let _ = Runtime::timeout(DELAY, gather).await;
        }
        let count = round.len();
        let (proposals, answers): (Vec<_>, Vec<_>) = round.drain(..).unzip();
        match raft.client_write_many(proposals).await {
            Ok(results) => drop(Runtime::timeout(PATIENCE, Runtime::spawn(answer(results, answers))).await),
            Err(fatal) => answer(stream::repeat(fatal).map(Err), answers).await,
        }
        expected = MOST.min(count + waiting.len());
    }
}

/// Sends each result to the caller that made the proposal.
async fn answer(
    mut results: impl Stream<Item = Result<WriteResult<Types>, Fatal<Types>>> + Unpin,
    answers: Vec<Answer>,
) {
    for answer in answers {
        let Some(result) = results.next().await else { return };
        let result = result.map_err(RaftError::Fatal).and_then(|result| result.map_err(RaftError::APIError));
        // The caller may have stopped waiting.
        let _ = answer.send(result.map(|written| written.response).map_err(write_error));
    }
}
