//! Creates and removes the networks of a project.
//!
//! As in Docker, they are ordinary networks that carry the project's labels: local ones, or attachable overlay
//! networks of the swarm. The node resolves their names, and the project's manager knows none of them.

use std::collections::BTreeMap;
use std::time::Duration;

use api::network::{CreateRequest, ListRequest, Network, ReplaceRequest};
use api::node::Container;
use api::types::LocalNetwork;
use client::containers::Holds;
use client::networks::{OVERLAY, create_overlay, remove_overlay};
use compose_spec::{Project, ResourceKind};
use model::compose_label::{CONFIG_HASH, PROJECT};
use model::{IpSubnet, NetworkMode, NetworkSpec, Stack, Task};
use tonic::Status;

use super::findings::{at_attribute, at_resource};
use crate::containers::graph::ServiceGraph;
use crate::containers::progress::Progress;
use crate::error::{Error, Result};
use crate::lifecycle::{Lifecycle, sharers_with_hooks};
use crate::session::Session;

/// How long to wait for the list of the swarm's networks. Projects must also work without a leader.
const SWARM_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change to an overlay network may take to reach the node.
const OVERLAY_TIMEOUT: Duration = Duration::from_secs(10);

/// The networks that must be created before a project's containers can start.
#[derive(Debug, Default)]
pub struct NetworkChanges {
    /// The networks that do not exist.
    pub missing: Vec<NetworkSpec>,
    /// The networks that were created from another definition. Clear this list to keep them.
    pub diverged: Vec<NetworkSpec>,
}

/// Takes the networks out of `stack`, except for the external ones that the node lacks, and marks the attachments to
/// them as local. Changes nothing on the node.
///
/// # Errors
/// Fails if a static address is outside the subnets of an external local network.
pub async fn resolve(session: &Session, project: &Project, stack: &mut Stack) -> Result<NetworkChanges> {
    let mut changes = NetworkChanges::default();
    if stack.networks.is_empty() && stack.external_networks.is_empty() {
        return Ok(changes);
    }

    let mut existing = list(session).await?;
    // A local network hides one of the swarm that has the same name.
    existing.sort_by_key(|(_, on)| on.stack.is_some());
    let find = |name: &str| existing.iter().find(|(network, _)| network.name == name);
    let declared = std::mem::take(&mut stack.networks);
    let is_local = |name: &String| {
        find(name).is_some_and(|(it, on)| (on.stack.is_none() || it.attachable) && !it.pools.is_empty())
    };
    let (mut local, shared): (Vec<_>, Vec<_>) = stack.external_networks.drain(..).partition(is_local);
    stack.external_networks = shared;
    for (network, _) in local.iter().filter_map(|name| find(name)) {
        check_addresses(project, stack, network)?;
    }

    discard_unreachable_ports(session, project, stack, |name| match declared.iter().find(|spec| spec.name == name) {
        Some(spec) => spec.bypasses_host(),
        None => find(name).is_some_and(|(_, on)| matches!(on.driver.as_str(), "macvlan" | "ipvlan")),
    });

    for mut spec in declared {
        // A single node needs no overlay.
        if spec.driver == OVERLAY && !session.is_in_swarm().await? {
            spec.driver.clear();
        }

        let name = spec.name.clone();
        let differs = |hash: &String| spec.labels.get(CONFIG_HASH) != Some(hash);
        match find(&name) {
            None if spec.driver == OVERLAY && !spec.attachable => {
                let reason = "the containers of a project can join an overlay network only if it is attachable";
                return Err(Error::Preflight(vec![at_resource(project, ResourceKind::Network, &name, reason)]));
            }
            None => changes.missing.push(spec),
            Some((found, on)) if on.stack.is_some() && !found.attachable => {
                let reason = format!("the swarm has a network {name} that is not attachable; choose another name");
                return Err(Error::Preflight(vec![at_resource(project, ResourceKind::Network, &name, &reason)]));
            }
            // Replacing a network with an overlay could fail halfway, because it needs the managers.
            Some((_, on)) if spec.driver == OVERLAY => {
                if on.stack.is_none() {
                    let advice = "run `orca down` and `orca up` to make it an overlay network";
                    session.reporter().warn(&format!("network {name} exists only on this node; {advice}"));
                }
            }
            Some((found, on)) if on.stack.is_some() || found.labels.get(PROJECT) != Some(&stack.name) => {
                session.reporter().warn(&format!(
                    "a network with name {name} exists but was not created for project {:?}; set `external: true` to use an existing network",
                    stack.name
                ));
            }
            Some((found, _)) if found.labels.get(CONFIG_HASH).is_some_and(differs) => changes.diverged.push(spec),
            Some(_) => {}
        }
        local.push(name);
    }

    mark_local(stack, &local);
    Ok(changes)
}

/// Discards the ports of services that are only on macvlan or ipvlan networks, as dockerd does. The translation of the
/// file does not know the drivers of external networks.
fn discard_unreachable_ports(
    session: &Session,
    project: &Project,
    stack: &mut Stack,
    bypasses_host: impl Fn(&str) -> bool,
) {
    let mut discarded = Vec::new();
    for spec in stack.services.iter_mut().filter(|spec| !spec.ports.is_empty()) {
        let attachments = spec.network.attachments();
        if !attachments.is_empty() && attachments.iter().all(|on| bypasses_host(&on.network)) {
            let reason =
                "has no effect: on macvlan and ipvlan networks, clients connect to the container's own address";
            discarded.push(at_attribute(project, spec.owner(), "ports", "", reason));
            spec.ports.clear();
        }
    }
    crate::warnings::report(session.reporter(), discarded);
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
    /// Checks that the node will accept the new local networks, before containers are stopped for a diverged one.
    pub async fn check_replacements(&self, session: &Session, project: &Project) -> Result<()> {
        if self.diverged.is_empty() {
            return Ok(());
        }

        let rejected = session.networks().check_networks(self.replacements(session).await).await?.into_inner().rejected;
        let errors = rejected.iter().map(|(name, reason)| at_resource(project, ResourceKind::Network, name, reason));
        if rejected.is_empty() { Ok(()) } else { Err(Error::Preflight(errors.collect())) }
    }

    /// Returns the request for all new local networks. It is one request, because networks may swap their subnets.
    async fn replacements(&self, session: &Session) -> ReplaceRequest {
        let mut specs = Vec::from_iter(self.diverged.iter().chain(&self.missing).cloned());
        specs.retain(|spec| spec.driver != OVERLAY);
        sort_for_creation(&mut specs);

        let taken = cluster_subnets(session).await;
        let request = |spec: NetworkSpec| CreateRequest { cluster_subnets: taken.clone(), ..spec.into() };
        ReplaceRequest { networks: specs.into_iter().map(request).collect() }
    }

    /// Checks that only the `replicas` that the command deploys run on the diverged networks.
    pub async fn check_endpoints(&self, session: &Session, replicas: &[&Container]) -> Result<()> {
        let is_own = |id: &str| replicas.iter().any(|replica| replica.id == id);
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

    /// Creates the missing networks and recreates the diverged ones. The containers on a diverged network are held,
    /// and join the new network when they start.
    ///
    /// # Errors
    /// Fails if the node rejects a network, or if containers of others are running on a diverged network. The missing
    /// networks are then not created.
    pub(crate) async fn apply(self, lifecycle: Lifecycle<'_>, project: &Project, holds: &mut Holds) -> Result<()> {
        let session = lifecycle.session;
        if self.diverged.is_empty() {
            return create(session, Some(project), self.missing).await.map(drop);
        }

        // Only the managers can reject an overlay network, which they must do before any container stops.
        let overlays = self.missing.iter().filter(|spec| spec.driver == OVERLAY).cloned().collect();
        create(session, Some(project), overlays).await?;
        let request = self.replacements(session).await;

        let is_diverged = |name: &String| self.diverged.iter().any(|spec| spec.name == *name);
        let is_user =
            |task: &Task| task.spec.network.attachments().iter().any(|on| on.local && is_diverged(&on.network));
        let view = session.state(lifecycle.project).await?;
        let mut users = Vec::from_iter(view.tasks.iter().filter(|task| task.is_live() && is_user(task)).cloned());
        users.extend(sharers_with_hooks(&view, &users));
        lifecycle
            .hold_in_order(&view, &ServiceGraph::deployed(&view), &users, holds, &mut Progress::new(session))
            .await?;

        let warnings = client::networks::replace(session.connection(), request.clone()).await?;
        warnings.iter().for_each(|warning| session.reporter().warn(warning));
        self.diverged.iter().for_each(|spec| session.reporter().done("Network", &spec.name, "Removed"));
        request.networks.iter().for_each(|network| session.reporter().done("Network", &network.name, "Created"));
        Ok(())
    }
}

/// Puts the networks that declare a subnet first, so that their subnets are not chosen for the others.
fn sort_for_creation(specs: &mut [NetworkSpec]) {
    specs.sort_by_key(|spec| !spec.subnets.iter().any(IpSubnet::is_ipv4));
}

/// Creates networks on the node, all or none. Returns the names of those that did not exist yet. An error
/// points at the network in the Compose `file`.
pub async fn create(session: &Session, file: Option<&Project>, mut specs: Vec<NetworkSpec>) -> Result<Vec<String>> {
    let mut created = Vec::new();
    if specs.is_empty() {
        return Ok(created);
    }

    sort_for_creation(&mut specs);
    let cluster_subnets = cluster_subnets(session).await;
    for spec in specs {
        let name = spec.name.clone();
        session.reporter().working("Network", &name, "Creating");
        match create_one(session, spec, &cluster_subnets).await {
            Ok(()) => {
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

async fn create_one(session: &Session, spec: NetworkSpec, taken: &BTreeMap<String, String>) -> Result<(), Status> {
    if spec.driver == OVERLAY {
        let name = spec.name.clone();
        create_overlay(&mut session.connection().for_swarm(), NetworkSpec { stack: None, ..spec }).await?;
        return wait_for_overlay(session, &name, true).await;
    }

    let request = CreateRequest { cluster_subnets: taken.clone(), ..spec.into() };
    let reply = client::networks::create_local(session.connection(), request).await?;
    reply.warnings.iter().for_each(|warning| session.reporter().warn(warning));
    Ok(())
}

/// Removes a local or an overlay network. With `force`, stopped containers do not keep a local one.
pub(crate) async fn remove_one(session: &Session, name: &str, force: bool) -> Result<(), Status> {
    let named = list(session).await?.into_iter().filter(|(network, _)| network.name == name);
    let Some((overlay, _)) = named.min_by_key(|(_, on)| on.stack.is_some()).filter(|(_, on)| on.stack.is_some()) else {
        return client::networks::remove_local(session.connection(), name.to_owned(), force).await;
    };

    remove_overlay(&mut session.connection().for_swarm(), &overlay.id).await?;
    wait_for_overlay(session, name, false).await
}

/// Fails unless the change reaches the node, because the project's next step depends on it.
async fn wait_for_overlay(session: &Session, name: &str, exists: bool) -> Result<(), Status> {
    let deadline = tokio::time::Instant::now() + OVERLAY_TIMEOUT;
    while list(session).await?.iter().any(|(network, _)| network.name == name) != exists {
        if tokio::time::Instant::now() > deadline {
            return Err(Status::unavailable(format!(
                "the change to network {name} has not reached this node; try again"
            )));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Returns the swarm's networks, or none if the managers cannot be asked.
async fn swarm_networks(session: &Session) -> Vec<model::Network> {
    let listed = tokio::time::timeout(SWARM_TIMEOUT, session.swarm_control().networks()).await;
    listed.ok().and_then(Result::ok).unwrap_or_default()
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
async fn cluster_subnets(session: &Session) -> BTreeMap<String, String> {
    let networks = swarm_networks(session).await;
    let mut subnets = BTreeMap::new();
    for network in networks {
        // No node routes the subnet of the managers' `bridge`, because each has its own network of that name.
        let routed = network.subnets.iter().filter(|_| network.spec.name != "bridge");
        subnets.extend(routed.map(|subnet| (subnet.to_string(), network.spec.name.clone())));
    }
    subnets
}

async fn remove(session: &Session, name: &str) -> Result<()> {
    remove_one(session, name, true).await?;
    session.reporter().done("Network", name, "Removed");
    Ok(())
}

/// Returns the names of the networks that were created for a project, except those that its Compose `file` now
/// declares as external.
pub async fn of_project(session: &Session, project: &str, file: Option<&Project>) -> Result<Vec<String>> {
    let declared = file.into_iter().flat_map(|file| &file.networks);
    let external: Vec<&str> = declared
        .filter(|(_, node)| node.get("external").and_then(|flag| flag.as_bool()) == Some(true))
        .map(|(key, node)| node.get("name").and_then(|name| name.as_str()).unwrap_or(key))
        .collect();

    let (overlays, local): (Vec<_>, Vec<_>) = list(session).await?.into_iter().partition(|(_, on)| on.stack.is_some());
    let mut networks = Vec::from_iter(local.into_iter().map(|(network, _)| (network.name, network.labels)));
    // Only the managers know the labels of an overlay network.
    if overlays.iter().any(|(network, _)| network.attachable) {
        let unowned = swarm_networks(session).await.into_iter().filter(|network| network.spec.stack.is_none());
        networks.extend(unowned.map(|network| (network.spec.name, network.spec.labels)));
    }

    let own = networks.into_iter().filter(|(_, labels)| labels.get(PROJECT).is_some_and(|owner| owner == project));
    Ok(own.map(|(name, _)| name).filter(|name| !external.contains(&name.as_str())).collect())
}

/// Returns the node's networks, each as its settings and the rest of its description.
async fn list(session: &Session) -> Result<Vec<(LocalNetwork, Network)>, Status> {
    let networks = session.networks().list_networks(ListRequest {}).await?.into_inner().networks;
    Ok(networks.into_iter().filter_map(|mut network| Some((network.network.take()?, network))).collect())
}
