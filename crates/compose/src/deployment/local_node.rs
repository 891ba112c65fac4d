//! Prepares a stack to run on the node that the client is connected to.

use api::node::{GetNodeRequest, PreflightRequest};
use compose_spec::Project;
use model::{NodeId, ServiceSpec, Stack};

use crate::error::{Error, Result};
use crate::resources::findings;
use crate::session::Session;
use crate::warnings;

/// Returns the ID under which the manager of the projects knows the node. A swarm may have given it another one.
async fn id(session: &Session) -> Result<NodeId> {
    session.node().get_node(GetNodeRequest {}).await?.into_inner().local_id.parse().map_err(Error::NodeId)
}

/// Pins every service to the node where `up` runs, so that bind mounts and relative paths refer to that node's files.
pub async fn pin(session: &Session, stack: &mut Stack) -> Result<()> {
    let node = id(session).await?;
    for service in &mut stack.services {
        service.placement.node = Some(node);
    }
    Ok(())
}

/// Runs the node's preflight checks, so that a deployment that would fail is not started.
pub async fn preflight(session: &Session, project: &Project, stack: &Stack) -> Result<()> {
    let services = stack.services.iter().cloned().map(Into::into).collect();
    let reply = session.node().preflight(PreflightRequest { services }).await?.into_inner();
    warnings::report(session.reporter(), &reply.warnings);
    findings::report(session.reporter(), project, reply.findings)
}

/// Like [`preflight`], but can run while orphans still hold their ports. Reports no warnings.
pub(crate) async fn preflight_without_ports(session: &Session, project: &Project, stack: Stack) -> Result<()> {
    let services = stack.services.into_iter().map(|spec| ServiceSpec { ports: Vec::new(), ..spec }.into()).collect();
    let mut found = session.node().preflight(PreflightRequest { services }).await?.into_inner().findings;
    found.retain(|finding| finding.is_error);
    findings::report(session.reporter(), project, found)
}
