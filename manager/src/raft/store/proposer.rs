//! The queue of requests on the leader. One log entry is in flight at a time, and the requests that arrive meanwhile
//! share the next one. So every decision rests on a committed state, and there is nothing to undo if an entry is lost.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::batch::{self, Applied, Outdated};
use super::replica::PublishedState;
use super::rules::Rules;
use crate::error::Error;
use crate::raft::{COMMIT_SIBLINGS, Reply};
use crate::state::Entry;

/// Maximum number of requests in a batch. Also the capacity of the queue.
const MAX_BATCH: usize = 256;
/// How long a batch waits for more requests under load, when callers that just got an answer are likely to ask again.
/// Modeled on PostgreSQL's `commit_delay`.
const COMMIT_DELAY: Duration = Duration::from_millis(2);
/// How often the leadership is confirmed for requests that wait behind a slow entry.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What the proposer needs of Raft and its runtime. The Raft simulation has its own implementation.
pub trait Consensus: Send + Sync + 'static {
    /// Confirms that this manager leads, and waits until it has applied every committed entry.
    fn catch_up(&self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Replicates `entry`, and returns the reply of this manager's replica.
    fn append(&self, entry: Arc<[u8]>) -> impl Future<Output = Result<Reply, Error>> + Send;

    fn outdated(&self) -> Outdated;

    fn sleep(duration: Duration) -> impl Future<Output = ()> + Send;

    /// Runs `work` where it does not delay heartbeats.
    fn unblock<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Error>> + Send;
}

type Responder = oneshot::Sender<Result<Applied, Error>>;
type Queue = mpsc::Receiver<(Entry, Responder)>;

/// Submits requests to the leader's queue.
pub struct Proposer(mpsc::Sender<(Entry, Responder)>);

impl Proposer {
    /// Returns the proposer, and a future that works through its queue until the proposer is dropped.
    pub fn new<C: Consensus>(
        raft: Arc<C>,
        shared: Arc<PublishedState>,
        rules: Rules,
    ) -> (Self, impl Future<Output = ()> + use<C>) {
        let (sender, queue) = mpsc::channel(MAX_BATCH);
        (Self(sender), Leader { raft, shared, rules }.run(queue))
    }

    /// Submits a request and returns its answer. Requests are decided in order, even if their caller is cancelled.
    pub async fn propose(&self, request: Entry) -> Result<Applied, Error> {
        let stopped = || Error::Stopped { reason: "raft was shut down".into() };
        let (responder, answer) = oneshot::channel();

        self.0.send((request, responder)).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?
    }
}

struct Leader<C> {
    raft: Arc<C>,
    shared: Arc<PublishedState>,
    rules: Rules,
}

impl<C: Consensus> Leader<C> {
    async fn run(self, mut queue: Queue) {
        let mut waiting = Vec::new();
        let mut expected = 0;
        while queue.recv_many(&mut waiting, MAX_BATCH).await > 0 {
            if expected >= COMMIT_SIBLINGS {
                let gather =
                    async { while waiting.len() < expected && queue.recv_many(&mut waiting, MAX_BATCH).await > 0 {} };
                tokio::select! {
                    biased;
                    () = gather => {}
                    () = C::sleep(COMMIT_DELAY) => {}
                }
            }

            let count = waiting.len();
            let (requests, responders) = waiting.drain(..).unzip();
            tokio::select! {
                biased;
                () = self.answer(requests, responders) => {}
                never = self.refuse_without_quorum(&mut queue) => match never {},
            }
            expected = MAX_BATCH.min(count + queue.len());
        }
    }

    async fn answer(&self, requests: Vec<Entry>, responders: Vec<Responder>) {
        let requests: Arc<[Entry]> = requests.into();
        let mut responders = responders.into_iter();
        while responders.len() > 0 {
            // A caller may have stopped waiting.
            match self.commit(requests.clone(), requests.len() - responders.len()).await {
                Ok(answers) => answers.into_iter().zip(&mut responders).for_each(|(answer, to)| drop(to.send(answer))),
                Err(error) => return responders.for_each(|to| drop(to.send(Err(error.for_another_request())))),
            }
        }
    }

    /// Decides requests from the index `first` on, and returns their answers once they hold. There are none if the
    /// state has changed meanwhile.
    async fn commit(&self, requests: Arc<[Entry]>, first: usize) -> Result<Vec<Result<Applied, Error>>, Error> {
        // Even a refusal is only right if the state has every change that was acknowledged before the request.
        self.raft.catch_up().await?;

        let base = self.shared.published();
        let outdated = if base.format1.is_some() { self.raft.outdated() } else { Outdated::default() };
        let rules = self.rules.clone();
        let batch = C::unblock(move || batch::decide(&rules, &base, &outdated, &requests[first..])).await?;
        let Some(recorded) = batch.recorded else { return Ok(batch.answers) };

        let entry = recorded.entry.clone();
        self.shared.expect(recorded);
        match self.raft.append(entry).await? {
            Reply::Applied | Reply::Converted => Ok(batch.answers),
            Reply::Skipped => Ok(Vec::new()),
        }
    }

    /// Fails the requests that wait behind an entry which cannot be committed, so that they can try another manager.
    async fn refuse_without_quorum(&self, queue: &mut Queue) -> Infallible {
        loop {
            C::sleep(QUORUM_CHECK_INTERVAL).await;
            if !queue.is_empty()
                && let Err(error) = self.raft.catch_up().await
            {
                while let Ok((_, responder)) = queue.try_recv() {
                    drop(responder.send(Err(error.for_another_request())));
                }
            }
        }
    }
}
