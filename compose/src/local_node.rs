//! Prepares a stack to run on the node that the client is connected to.

use api::node::{GetNodeRequest, PreflightRequest};
use compose_spec::Project;
use model::{Node, NodeId, ServiceSpec, Stack};

use crate::error::{Error, Result};
use crate::findings;
use crate::session::Session;
use crate::state::ProjectState;

async fn id(session: &Session) -> Result<NodeId> {
    session.node().get_node(GetNodeRequest {}).await?.into_inner().id.parse().map_err(Error::NodeId)
}

/// Pins every service to the node where `up` runs, so that bind mounts and relative paths refer to that node's files.
pub async fn pin(session: &Session, stack: &mut Stack) -> Result<()> {
    let node = id(session).await?;
    for service in &mut stack.services {
        service.placement.node = Some(node);
    }
    Ok(())
}

/// Checks that the project in `view` does not run on another node. Project names are shared by the whole cluster, so a
/// command would otherwise replace or remove an unrelated application that has the same name.
///
/// # Errors
/// Returns [`Error::OtherNode`], unless the other node has been removed from the cluster.
pub async fn check_owns_project(session: &Session, project: &str, view: &ProjectState) -> Result<()> {
    let mut kept = view.services.iter().filter(|service| !service.removing);
    let Some(owner) = kept.find_map(|service| service.spec.placement.node) else { return Ok(()) };
    if owner == id(session).await? {
        return Ok(());
    }
    for node in session.control().cluster_with_nodes(vec![owner.to_string()]).await?.nodes {
        let node = Node::try_from(node)?;
        if node.id == owner {
            return Err(Error::OtherNode { project: project.to_owned(), node: node.description.hostname });
        }
    }
    Ok(())
}

/// Runs the node's preflight checks, so that a deployment that would fail is not started.
pub async fn preflight(session: &Session, project: &Project, stack: &Stack) -> Result<()> {
    let services = stack.services.iter().cloned().map(Into::into).collect();
    let reply = session.node().preflight(PreflightRequest { services }).await?.into_inner();
    reply.warnings.iter().for_each(|warning| session.reporter().warn(warning));
    findings::report(session.reporter(), project, reply.findings)
}

/// Like [`preflight`], but can run while orphans still hold their ports. Reports no warnings.
pub(crate) async fn preflight_without_ports(session: &Session, project: &Project, stack: Stack) -> Result<()> {
    let services = stack.services.into_iter().map(|spec| ServiceSpec { ports: Vec::new(), ..spec }.into()).collect();
    let mut found = session.node().preflight(PreflightRequest { services }).await?.into_inner().findings;
    found.retain(|finding| finding.is_error);
    findings::report(session.reporter(), project, found)
}
