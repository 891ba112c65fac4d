//! Prepares a stack to run on the node that the client is connected to.

use api::node::{GetNodeRequest, PreflightRequest};
use compose_spec::Project;
use model::{NodeId, Stack};

use crate::error::{Error, Result};
use crate::findings;
use crate::session::Session;

/// Pins every service to the node where `up` runs, so that bind mounts and relative paths refer to that node's files.
pub async fn pin(session: &Session, stack: &mut Stack) -> Result<()> {
    let node = session.node().get_node(GetNodeRequest {}).await?.into_inner();
    let node: NodeId = node.id.parse().map_err(Error::NodeId)?;
    for service in &mut stack.services {
        service.placement.node = Some(node);
    }
    Ok(())
}

/// Runs the node's preflight checks, so that a deployment that would fail is not started.
pub async fn preflight(session: &Session, project: &Project, stack: &Stack) -> Result<()> {
    let services = stack.services.iter().cloned().map(Into::into).collect();
    let reply = session.node().preflight(PreflightRequest { services }).await?.into_inner();
    reply.warnings.iter().for_each(|warning| session.reporter().warn(warning));
    let mut problems = findings::report(session.reporter(), project, reply.findings);
    problems.extend(reply.problems);
    if problems.is_empty() { Ok(()) } else { Err(Error::Preflight(problems)) }
}
