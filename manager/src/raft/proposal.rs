//! The two steps of a proposal on the leader: catching up with the log, and appending to it.

use std::sync::Arc;

use openraft::LinearizerOption;
use openraft::errors::RaftError;

use super::Reply;
use super::membership::write_error;
use super::state_machine::StateMachine;
use super::types::{Proposal, Types};
use crate::error::Error;

type OpenRaft = openraft::Raft<Types, StateMachine>;

/// Returns the options for confirming leadership. No messages are needed if a quorum responded too recently to have
/// elected another leader. Otherwise, the leader sends heartbeats immediately and waits for the responses.
pub fn linearizer_options() -> LinearizerOption {
    LinearizerOption::new(None, true)
}

/// Confirms that this node is the leader, and waits until it has applied every committed entry.
pub async fn wait_until_current(raft: &OpenRaft) -> Result<(), Error> {
    let linearizer = raft.get_read_linearizer(linearizer_options()).await.map_err(|error| match error {
        RaftError::APIError(_) => Error::NotLeader,
        RaftError::Fatal(fatal) => write_error(fatal.into()),
    })?;
    linearizer.await_ready(raft).await.map(drop).map_err(|fatal| write_error(fatal.into()))
}

/// Replicates `entry`, and returns the reply of this node's replica once a quorum has persisted it.
pub async fn append(raft: &OpenRaft, entry: Arc<[u8]>) -> Result<Reply, Error> {
    raft.client_write(Proposal(entry)).await.map(|response| response.data).map_err(write_error)
}
