//! Warns about service settings that the cluster drops while any manager runs the previous Orca version. The client
//! must report the warning, because a leader on the previous version does not see those settings at all.

use api::control::ApplyStackRequest;
use api::types::ServiceSpec;

use crate::error::Result;
use crate::session::Session;

/// The lowest cluster feature level that supports unsetting an image's environment variables.
const UNSET_ENV_LEVEL: u32 = 2;

/// Warns about settings of a stack's services that the cluster does not support yet.
pub async fn warn_for_stack(session: &Session, request: &ApplyStackRequest) -> Result<()> {
    let Some(stack) = &request.stack else { return Ok(()) };
    warn_for_services(session, &stack.services).await
}

/// Warns about settings of `services` that the cluster does not support yet.
pub async fn warn_for_services(session: &Session, services: &[ServiceSpec]) -> Result<()> {
    let warnings: Vec<String> = services.iter().filter_map(warning).collect();
    if warnings.is_empty() {
        return Ok(());
    }
    let cluster = session.control().cluster().await?.cluster;
    if cluster.is_some_and(|cluster| cluster.level < UNSET_ENV_LEVEL) {
        warnings.iter().for_each(|warning| session.reporter().warn(warning));
    }
    Ok(())
}

fn warning(service: &ServiceSpec) -> Option<String> {
    let container = service.container.as_ref().filter(|container| !container.unset_env.is_empty())?;
    let (name, variables) = (&service.name, container.unset_env.join(", "));
    Some(format!(
        "service {name} keeps the image's value of {variables}: not all managers support unsetting a variable yet. Set a value, or upgrade the managers and then change the service in its file or recreate it"
    ))
}
