//! Lists and approves the requests of `swarm join --import` (ADR 46).

use api::control::{ImportSummary, ListImportsResponse, SetImportApprovalRequest};
use tonic::Status;

use super::ControlApi;
use crate::state::Command;
use crate::store::now;

fn not_found(id: &str) -> Status {
    Status::not_found(format!(
        "no pending import has the id {id:?}. Use the full id from `orca swarm import ls`. Requests are forgotten \
         after 24 hours or when the leader changes: run `orca swarm join --import` on the node again"
    ))
}

/// Returns the pending import requests, followed by the usable approvals for which this leader has no request.
fn summaries(api: &ControlApi) -> Vec<ImportSummary> {
    let (state, now) = (api.store.snapshot(), now());
    let mut imports: Vec<ImportSummary> = Vec::new();
    for request in api.imports.list(now) {
        imports.push(ImportSummary {
            id: request.id,
            approved: false,
            expires_at: request.expires_at.0,
            address: request.address,
            description: request.description,
            conflict: request.conflict.unwrap_or_default(),
        });
    }
    for (id, approval) in state.import_approvals.iter().filter(|(_, approval)| approval.is_usable(now)) {
        let (approved, expires_at) = (true, approval.expires_at.0);
        match imports.iter_mut().find(|import| import.id == *id) {
            Some(import) => (import.approved, import.expires_at) = (approved, expires_at),
            None => imports.push(ImportSummary { id: id.clone(), approved, expires_at, ..ImportSummary::default() }),
        }
    }
    imports
}

pub fn list(api: &ControlApi, id: &str) -> Result<ListImportsResponse, Status> {
    let mut imports = summaries(api);
    if id.is_empty() {
        imports.iter_mut().for_each(|import| import.description.clear());
    } else {
        imports = vec![imports.into_iter().find(|import| import.id == id).ok_or_else(|| not_found(id))?];
    }
    Ok(ListImportsResponse { imports })
}

pub async fn set_approval(api: &ControlApi, request: SetImportApprovalRequest) -> Result<(), Status> {
    let SetImportApprovalRequest { id, approved } = request;
    if !api.is_already_applied() && !summaries(api).iter().any(|import| import.id == id) {
        return Err(not_found(&id));
    }
    api.propose(Command::SetImportApproval { id: id.clone(), approved }).await?;
    if !approved {
        api.imports.remove(&id);
    }
    Ok(())
}
