//! Creates and removes the local networks of a project.
//!
//! As in Docker, they are ordinary networks of the node that carry the project's labels. The managers know only a
//! project's overlay networks (ADR 52).

use std::collections::BTreeMap;

use api::network::{CreateRequest, ListRequest, Network, RemoveRequest};
use api::node::Container;
use api::types::LocalNetwork;
use compose_spec::{Project, ResourceKind};
use model::compose_label::{CONFIG_HASH, PROJECT};
use model::{IpSubnet, NetworkMode, NetworkSpec, Stack, Task};

use crate::containers;
use crate::error::{Error, Result};
use crate::findings::{at_attribute, at_resource};
use crate::lifecycle::Lifecycle;
use crate::progress::Progress;
use crate::session::Session;
use crate::state::ProjectState;

/// The local networks that must be created before a project's containers can start.
#[derive(Debug, Default)]
pub struct NetworkChanges {
    /// The networks that do not exist.
    pub missing: Vec<NetworkSpec>,
    /// The networks that were created from another definition. Clear this list to keep them.
    pub diverged: Vec<NetworkSpec>,
}

/// Takes the local networks out of `stack`, and marks the attachments to them and to external local networks. Changes
/// nothing on the node.
///
/// # Errors
/// Fails if a static address is outside the subnets of an external local network.
pub async fn resolve(session: &Session, project: &Project, stack: &mut Stack) -> Result<NetworkChanges> {
    let mut changes = NetworkChanges::default();
    if stack.networks.is_empty() && stack.external_networks.is_empty() {
        return Ok(changes);
    }
    let existing = list(session).await?;
    let find = |name: &str| existing.iter().find(|(network, _)| network.name == name);
    let (overlays, declared): (Vec<_>, Vec<_>) = stack.networks.drain(..).partition(|spec| spec.driver == "overlay");
    stack.networks = overlays;
    let is_local = |name: &String| find(name).is_some_and(|(it, on)| on.stack.is_none() && !it.pools.is_empty());
    let (mut local, shared): (Vec<_>, Vec<_>) = stack.external_networks.drain(..).partition(is_local);
    stack.external_networks = shared;
    for (network, _) in local.iter().filter_map(|name| find(name)) {
        check_addresses(project, stack, network)?;
    }
    for spec in declared {
        let name = spec.name.clone();
        let differs = |hash: &String| spec.labels.get(CONFIG_HASH) != Some(hash);
        match find(&name) {
            None => changes.missing.push(spec),
            Some((found, on)) if on.stack.is_some() || found.labels.get(PROJECT) != Some(&stack.name) => {
                session.reporter().warn(&format!(
                    "a network with name {name} exists but was not created for project {:?}; set `external: true` to use an existing network",
                    stack.name
                ));
                if on.stack.is_some() {
                    stack.external_networks.push(name);
                    continue;
                }
            }
            Some((found, _)) if found.labels.get(CONFIG_HASH).is_some_and(differs) => changes.diverged.push(spec),
            Some(_) => {}
        }
        local.push(name);
    }
    mark_local(stack, &local);
    Ok(changes)
}

fn check_addresses(project: &Project, stack: &Stack, network: &LocalNetwork) -> Result<()> {
    let subnets: Vec<IpSubnet> = network.pools.iter().filter_map(|pool| pool.subnet.parse().ok()).collect();
    let name = &network.name;
    for spec in &stack.services {
        let attachments = spec.network.attachments().iter().filter(|on| on.network == *name);
        let mut addresses = attachments.flat_map(|on| [on.ipv4_address, on.ipv6_address]).flatten();
        if let Some(address) = addresses.find(|address| !subnets.iter().any(|subnet| subnet.contains(*address))) {
            let reason =
                format!("{address} is outside the subnets of network {name}; see `orca network inspect {name}`");
            return Err(Error::Preflight(vec![at_attribute(project, spec.owner(), "networks", name, &reason)]));
        }
    }
    Ok(())
}

fn mark_local(stack: &mut Stack, local: &[String]) {
    for service in &mut stack.services {
        let NetworkMode::Networks(attachments) = &mut service.network else { continue };
        for attachment in attachments.iter_mut().filter(|attachment| local.contains(&attachment.network)) {
            attachment.local = true;
        }
    }
}

impl NetworkChanges {
    /// Checks that only replicas of the services in `stack` run on the diverged networks. Nothing would start any other
    /// container again. `existing` lists the project's containers.
    pub async fn check_endpoints(&self, session: &Session, stack: &Stack, existing: &[Container]) -> Result<()> {
        let is_selected = |it: &Container| stack.services.iter().any(|spec| spec.key() == containers::service(it));
        let is_own = |id: &str| existing.iter().any(|it| it.id == id && !containers::is_one_off(it) && is_selected(it));
        for NetworkSpec { name, .. } in &self.diverged {
            let endpoints =
                list(session).await?.into_iter().filter(|(it, _)| it.name == *name).flat_map(|(_, on)| on.endpoints);
            let others: Vec<String> = endpoints.filter(|it| !is_own(&it.container)).map(|it| it.name).collect();
            if !others.is_empty() {
                return Err(Error::Preflight(vec![format!(
                    "network {name} has changed and must be recreated, but it has active endpoints: {}; stop or disconnect them first",
                    others.join(", ")
                )]));
            }
        }
        Ok(())
    }

    /// Creates the missing networks and recreates the diverged ones. The containers on a diverged network are stopped,
    /// and join the new network when they start.
    ///
    /// # Errors
    /// Fails if the node rejects a network, or if containers of others are running on a diverged network. The missing
    /// networks are then not created.
    pub async fn apply(self, lifecycle: Lifecycle<'_>, project: &Project) -> Result<()> {
        // Remove all old subnets first, because networks may swap them.
        for spec in &self.diverged {
            remove_diverged(lifecycle, &spec.name).await?;
        }
        create(lifecycle.session, Some(project), self.diverged.into_iter().chain(self.missing).collect())
            .await
            .map(drop)
    }
}

/// Creates networks on the node, all or none. Returns the names of those that did not exist yet. An error
/// points at the network in the Compose `file`.
pub async fn create(session: &Session, file: Option<&Project>, mut specs: Vec<NetworkSpec>) -> Result<Vec<String>> {
    let mut created = Vec::new();
    if specs.is_empty() {
        return Ok(created);
    }
    // A subnet that is chosen for one network must not be one that a later network declares.
    specs.sort_by_key(|spec| !spec.subnets.iter().any(IpSubnet::is_ipv4));
    let cluster_subnets = cluster_subnets(session).await?;
    for spec in specs {
        let name = spec.name.clone();
        let request = CreateRequest { cluster_subnets: cluster_subnets.clone(), ..spec.into() };
        session.reporter().working("Network", &name, "Creating");
        match session.networks().create_network(request).await {
            Ok(reply) => {
                reply.into_inner().warnings.iter().for_each(|warning| session.reporter().warn(warning));
                session.reporter().done("Network", &name, "Created");
                created.push(name);
            }
            // Another client has created the network in the meantime.
            Err(_) if list(session).await.is_ok_and(|all| all.iter().any(|(it, _)| it.name == name)) => {}
            Err(status) => {
                discard(session, created).await;
                let Some(file) = file else { return Err(status.into()) };
                let reason = Error::from(status).to_string();
                return Err(Error::Preflight(vec![at_resource(file, ResourceKind::Network, &name, &reason)]));
            }
        }
    }
    Ok(created)
}

/// Removes networks that were created for a change that then failed. A network that cannot be removed stays.
pub async fn discard(session: &Session, names: Vec<String>) {
    for name in names {
        if let Err(error) = remove(session, &name).await {
            session.reporter().warn(&format!("failed to remove network {name}: {error}"));
        }
    }
}

/// Returns the names of the cluster's networks by subnet.
async fn cluster_subnets(session: &Session) -> Result<BTreeMap<String, String>> {
    let networks = session.control().networks().await?;
    let mut subnets = BTreeMap::new();
    for network in networks {
        // No node routes the subnet of the managers' `bridge`, because each has its own network of that name.
        let routed = network.subnets.iter().filter(|_| network.spec.name != "bridge");
        subnets.extend(routed.map(|subnet| (subnet.to_string(), network.spec.name.clone())));
    }
    Ok(subnets)
}

async fn remove_diverged(lifecycle: Lifecycle<'_>, name: &str) -> Result<()> {
    let session = lifecycle.session;
    let view = ProjectState::current(session, lifecycle.project).await?;
    let is_user = |task: &&Task| task.spec.network.attachments().iter().any(|on| on.local && on.network == name);
    let users: Vec<Task> = view.tasks.iter().filter(|task| task.is_live()).filter(is_user).cloned().collect();
    lifecycle.stop_tasks(&users, &mut Progress::new(session)).await?;
    remove(session, name).await
}

async fn remove(session: &Session, name: &str) -> Result<()> {
    session.networks().remove_network(RemoveRequest { network: name.to_owned(), force: true }).await?;
    session.reporter().done("Network", name, "Removed");
    Ok(())
}

/// Returns the names of the local networks that were created for a project, except those that its Compose `file` now
/// declares as external.
pub async fn of_project(session: &Session, project: &str, file: Option<&Project>) -> Result<Vec<String>> {
    let declared = file.into_iter().flat_map(|file| &file.networks);
    let external: Vec<&str> = declared
        .filter(|(_, node)| node.get("external").and_then(|flag| flag.as_bool()) == Some(true))
        .map(|(key, node)| node.get("name").and_then(|name| name.as_str()).unwrap_or(key))
        .collect();
    let networks = list(session).await?.into_iter().map(|(network, _)| network);
    let own = networks.filter(|network| network.labels.get(PROJECT).is_some_and(|owner| owner == project));
    Ok(own.map(|network| network.name).filter(|name| !external.contains(&name.as_str())).collect())
}

/// Returns the node's networks, each as its settings and the rest of its description.
async fn list(session: &Session) -> Result<Vec<(LocalNetwork, Network)>> {
    let networks = session.networks().list_networks(ListRequest {}).await?.into_inner().networks;
    Ok(networks.into_iter().filter_map(|mut network| Some((network.network.take()?, network))).collect())
}
