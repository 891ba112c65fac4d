//! Changes the number of containers of services.

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, Recreate};
use model::Stack;

use crate::error::Result;
use crate::session::Session;
use crate::{dry_run, local_node, version_skew};

/// Scales the named `services` to their replica counts in `stack`, without recreating any container. Other services
/// keep their current counts. Returns the cluster state version that includes the change.
pub async fn submit(session: &Session, stack: Stack, services: &[String]) -> Result<u64> {
    let request = request(session, stack, services).await?;
    version_skew::warn_for_stack(session, &request).await?;
    Ok(session.control().apply_stack(request).await?.into_inner().version)
}

/// Reports the steps that [`submit`] would cause.
pub async fn dry_run(session: &Session, stack: Stack, services: &[String]) -> Result<()> {
    let request = request(session, stack, services).await?;
    session.report_dry_run(dry_run::steps(session, Change::ApplyStack(request)).await?);
    Ok(())
}

async fn request(session: &Session, mut stack: Stack, services: &[String]) -> Result<ApplyStackRequest> {
    local_node::pin(session, &mut stack).await?;
    local_node::preflight(session, &stack).await?;
    let unnamed = stack.services.iter().filter(|spec| !services.iter().any(|key| key == spec.owner()));
    let keep_replicas = unnamed.map(|spec| spec.key().to_owned()).collect();
    Ok(ApplyStackRequest {
        stack: Some(stack.into()),
        recreate: Recreate::Never.into(),
        remove_orphans: false,
        start_stopped: true,
        no_start: false,
        keep_replicas,
        ..ApplyStackRequest::default()
    })
}
