//! `Membership.Import`: proposes an approved import, or records the request for approval (ADR 46).

use api::swarm::ImportRequest;
use model::{LocalState, NodeId};
use tonic::Status;

use super::MembershipApi;
use crate::grpc_status::to_status;
use crate::import::{Review, review};
use crate::state::ApplyError;
use crate::store::now;

impl MembershipApi {
    pub(super) async fn import_projects(&self, node: NodeId, request: ImportRequest) -> Result<(), Status> {
        let projects = LocalState::try_from(request.projects.unwrap_or_default())?;
        // Reviews run one at a time on a blocking thread, so that requests cannot exhaust the leader's CPUs.
        let guard = self.import_lock.clone().lock_owned().await;
        let state = self.store.snapshot();
        let reviewed = tokio::task::spawn_blocking(move || {
            let _turn = guard;
            review(&state, node, projects, now()).map_err(|refusal| to_status(&refusal.into()))
        });
        match reviewed.await.map_err(|error| Status::internal(format!("cannot review the import: {error}")))?? {
            Review::Approved { id, command } => {
                self.propose(*command).await?;
                self.imports.remove(&id);
                Ok(())
            }
            Review::Pending(request) => {
                let id = request.id.clone();
                tracing::info!(%node, import = id, "an import is waiting for approval");
                self.imports.add(request);
                Err(to_status(&ApplyError::ImportNotApproved { id }.into()))
            }
        }
    }
}
