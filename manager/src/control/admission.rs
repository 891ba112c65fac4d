//! Proposes the changes that users request, after checking those of deployers.

use tonic::Status;

use super::{ControlApi, to_status};
use crate::deployer;
use crate::error::Error;
use crate::raft::Applied;
use crate::state::{Command, State};
use crate::store::now;

impl ControlApi {
    /// Applies the rules for deployers to `commands`, if the caller is a deployer.
    pub(super) fn admit(&self, state: &State, commands: &mut [Command]) -> Result<(), Status> {
        let Some(scope) = &self.scope else { return Ok(()) };
        Ok(deployer::admit(state, scope, commands, now())?)
    }

    /// Proposes `commands` as one change. No other user's change is applied between the check of a deployer's change
    /// and its application.
    pub(super) async fn propose_all(&self, mut commands: Vec<Command>) -> Result<Applied, Status> {
        let api = self.clone();
        // Raft applies a proposal even if its client disconnects, so the lock must outlive the request.
        let lock = self.admission_lock.clone();
        let guards = match self.scope {
            Some(_) => (None, Some(lock.write_owned().await)),
            None => (Some(lock.read_owned().await), None),
        };
        let proposal = tokio::spawn(async move {
            let _guards = guards;
            if api.scope.is_some() {
                // Only a leader has applied all earlier changes.
                if !api.store.is_leader() {
                    return Err(to_status(&Error::NotLeader));
                }
                if api.is_already_applied() {
                    commands.clear();
                }
                api.admit(&api.store.snapshot(), &mut commands)?;
            }
            api.store.propose_for(&api.request_meta, commands).await.map_err(|error| to_status(&error))
        });
        proposal.await.unwrap_or_else(|_| Err(Status::unavailable("this manager has stopped")))
    }
}
