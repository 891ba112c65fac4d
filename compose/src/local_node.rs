//! Prepares a stack to run on the node that the client is connected to.

use std::collections::BTreeSet;

use api::node::{GetNodeRequest, PreflightRequest};
use compose_spec::Project;
use model::{NetworkMode, NodeId, Stack};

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

/// Resolves external networks to local-scope networks of the same name, if the node has them. The managers do not need
/// to know these networks.
pub async fn resolve_networks(session: &Session, stack: &mut Stack) -> Result<()> {
    if stack.external_networks.is_empty() {
        return Ok(());
    }
    let networks = session.networks().list_networks(api::network::ListRequest {}).await?.into_inner().networks;
    let local_networks = networks.into_iter().filter(|network| {
        network.stack.is_none() && ["bridge", "macvlan", "ipvlan"].contains(&network.driver.as_str())
    });
    let local_networks: BTreeSet<String> = local_networks.filter_map(|network| Some(network.network?.name)).collect();
    stack.external_networks.retain(|name| !local_networks.contains(name));
    for service in &mut stack.services {
        let NetworkMode::Networks(attachments) = &mut service.network else { continue };
        for attachment in attachments.iter_mut().filter(|attachment| local_networks.contains(&attachment.network)) {
            if !stack.networks.iter().any(|network| network.name == attachment.network) {
                attachment.local = true;
            }
        }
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
