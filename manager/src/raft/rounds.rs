//! Proposals go to Raft in rounds. Each round costs every manager messages and an fsync however little it carries, so what is proposed
//! while one is on its way waits for the next. Who proposes alone waits for nothing.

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

/// So many proposals make a full round, and as many may wait for the next.
const MOST: usize = 256;
/// How long a round holds up the next: over far links several are on their way, and one that finds no majority keeps nobody from being refused.
const PATIENCE: Duration = Duration::from_millis(10);
/// Where so many propose at once, those who have just been answered are likely to come again, and are waited for so long (PostgreSQL's
/// `commit_siblings` and `commit_delay`).
pub const SIBLINGS: usize = 5;
const DELAY: Duration = Duration::from_millis(2);

type Answer = oneshot::Sender<Result<Reply, Error>>;

/// The queue before a member.
pub struct Rounds(mpsc::Sender<(Proposal, Answer)>);

impl Rounds {
    /// The queue, and what empties it for as long as it is there.
    pub fn new(raft: openraft::Raft<Types, Machine>) -> (Self, impl Future<Output = ()>) {
        let (queue, waiting) = mpsc::channel(MOST);
        (Self(queue), run(raft, waiting))
    }

    /// What came of a proposal. They enter the log in the order in which they came here, even if the caller goes away.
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

/// Tells each what came of its proposal.
async fn answer(
    mut results: impl Stream<Item = Result<WriteResult<Types>, Fatal<Types>>> + Unpin,
    answers: Vec<Answer>,
) {
    for answer in answers {
        let Some(result) = results.next().await else { return };
        let result = result.map_err(RaftError::Fatal).and_then(|result| result.map_err(RaftError::APIError));
        // Nobody may wait any more.
        let _ = answer.send(result.map(|written| written.response).map_err(write_error));
    }
}
