//! Rebuilds a cluster from a backup target on blank servers.

use std::io;

use api::backup::{PlaceStatus, RebuildStatus};
use api::client::Connection;
use api::swarm::RebuildRequest;
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::join_all;
use model::NodeRole;
use model::shell::quote;
use prost::Message;

use super::cluster::Cluster;
use super::server::{Server, rejected};
use super::{Added, Error, Failure, Failures, Frontend, Plan, Request, all, check, connect, failed, finish, install};

/// A cluster whose servers have joined. Its volumes may not be restored yet.
pub struct Rebuilt {
    pub added: Added,
    /// The daemon of the first server.
    pub manager: Connection,
    pub status: RebuildStatus,
    /// Keeps the SSH connection of `manager` open.
    _servers: Vec<Server>,
}

/// Installs Orca, rebuilds the cluster on the first server, and joins the others. Repeating it continues.
///
/// # Errors
/// Names each server that failed, and the step.
pub async fn rebuild(request: &Request, source: RebuildRequest, frontend: &impl Frontend) -> Result<Rebuilt, Error> {
    let mut servers = connect(request, frontend).await?;
    let result = match check_blank(&mut servers, request, frontend).await {
        Ok(plan) => apply(&mut servers, plan, source, frontend).await.map_err(Error::Incomplete),
        Err(failures) => Err(Error::Check(failures)),
    };
    join_all(servers.iter_mut().map(Server::delete_upload)).await;
    result.map(|(added, manager, status)| Rebuilt { added, manager, status, _servers: servers })
}

/// Runs only the checks of [`rebuild`], and returns what it would restore.
///
/// # Errors
/// Names each server that is not suitable.
pub async fn check_rebuild(
    request: &Request,
    source: RebuildRequest,
    frontend: &impl Frontend,
) -> Result<RebuildStatus, Error> {
    let mut servers = connect(request, frontend).await?;
    let result = match check_blank(&mut servers, request, frontend).await {
        Ok(_) => preview(&servers, source, frontend).await.map_err(Failures::from),
        Err(failures) => Err(failures),
    };
    join_all(servers.iter_mut().map(Server::delete_upload)).await;

    let status = result.map_err(Error::Check)?;
    servers.iter().for_each(|server| frontend.done(server.name(), "Suitable"));
    Ok(status)
}

async fn preview(
    servers: &[Server],
    mut source: RebuildRequest,
    frontend: &impl Frontend,
) -> Result<RebuildStatus, Failure> {
    let first = servers.first().ok_or_else(|| Failure::new("the request", "check", "it lists no server"))?;
    source.dry_run = true;
    source.nodes = u32::try_from(servers.len()).unwrap_or(u32::MAX);

    frontend.step(first.name(), "Reading the backup");
    let status = match first.running_daemon() {
        // It may have its own proxy settings.
        Some(mut daemon) => crate::rebuild::start(&mut daemon, source).await.map_err(rejected),
        None => preview_without_daemon(first, &source).await,
    };
    status.map_err(failed(first.name(), "reading the backup"))
}

/// Sends the request on standard input, because it contains the password and the keys.
async fn preview_without_daemon(server: &Server, source: &RebuildRequest) -> io::Result<RebuildStatus> {
    let mut script = server.ssh.start(&format!("exec {} rebuild-preview", quote(&server.program))).await?;
    script.write(&source.encode_to_vec()).await?;

    let reply = BASE64_STANDARD.decode(script.finish().await?.trim()).map_err(io::Error::other)?;
    RebuildStatus::decode(reply.as_slice()).map_err(io::Error::other)
}

async fn check_blank(servers: &mut [Server], request: &Request, frontend: &impl Frontend) -> Result<Plan, Failures> {
    let plan = check(servers, request, frontend).await?;
    let Some(first) = servers.first() else { return Ok(plan) };
    let is_repeated = match first.running_daemon() {
        Some(mut daemon) => crate::rebuild::status(&mut daemon).await.is_ok(),
        None => false,
    };

    let verdict = |server: &Server| {
        let is_done = is_repeated && (server.name() == first.name() || !server.is_new());
        if is_done || server.is_new() && !server.facts.has_data {
            return Ok(());
        }
        let reason = "it is not blank: it has containers or volumes, or is in a cluster. If it has survived the lost \
                      cluster, keep its newer data (docs/runbooks/two-servers.md). Otherwise use another server, or \
                      erase it: run `orca system reset`, move its data directory away, and start its daemon. \
                      To continue a rebuild, list the servers in the same order";
        Err(Failure::new(server.name(), "check", reason))
    };
    all(servers.iter().map(verdict).collect())?;
    Ok(plan)
}

async fn apply(
    servers: &mut [Server],
    plan: Plan,
    mut source: RebuildRequest,
    frontend: &impl Frontend,
) -> Result<(Added, Connection, RebuildStatus), Failures> {
    install(servers, frontend).await?;
    let first = servers.first().ok_or_else(|| Failure::new("the request", "check", "it lists no server"))?;

    let hostnames = Vec::from_iter(servers.iter().map(|server| server.facts.hostname.clone()));
    source.hostnames.clone_from(&hostnames);
    source.nodes = u32::try_from(servers.len()).unwrap_or(u32::MAX);
    let mut addresses = plan.addresses.into_iter();
    if first.is_new()
        && let Some(address) = addresses.next()
    {
        source.advertise_address = address.advertise;
        source.listen_address = address.listen;
    }

    frontend.step(first.name(), "Restoring the cluster state and the images");
    let mut manager = first.daemon().await.map_err(failed(first.name(), "rebuild"))?;
    let status = crate::rebuild::start(&mut manager, source).await;
    let status = status.map_err(rejected).map_err(failed(first.name(), "rebuild"))?;
    let cluster = Cluster::read(manager.clone()).await.map_err(failed(first.name(), "reading the cluster"))?;
    if !status.is_swarm {
        frontend.done(first.name(), "Ready");
        let added = Added { cluster: cluster.id, managers: vec![first.name().to_owned()], nodes: Default::default() };
        return Ok((added, manager, status));
    }

    // One at a time, because places are taken in the order of arrival.
    let others = servers.iter().zip(roles(&status.places, &hostnames)).skip(1);
    for ((server, role), address) in others.filter(|(server, _)| server.is_new()).zip(addresses) {
        frontend.step(server.name(), &format!("Joining as a {role}"));
        cluster.join(server, address, role).await.map_err(failed(server.name(), "join"))?;
    }
    Ok((finish(servers, cluster, frontend).await?, manager, status))
}

/// Returns the role of each server: that of its place, except that the first one is a manager, and that the number of
/// managers is odd.
fn roles(places: &[PlaceStatus], hostnames: &[String]) -> Vec<NodeRole> {
    let mut vacant = Vec::from_iter(places);
    let mut roles = Vec::new();
    for hostname in hostnames {
        let namesake = vacant.iter().position(|place| place.hostname == *hostname);
        let index = namesake.or_else(|| vacant.iter().position(|place| !hostnames.contains(&place.hostname)));
        let was_manager = index.is_some_and(|index| vacant.remove(index).is_manager);
        roles.push(if was_manager || roles.is_empty() { NodeRole::Manager } else { NodeRole::Worker });
    }

    let mut managers = Vec::from_iter(roles.iter_mut().filter(|role| **role == NodeRole::Manager));
    if managers.len().is_multiple_of(2)
        && let Some(last) = managers.pop()
    {
        *last = NodeRole::Worker;
    }
    roles
}

#[cfg(test)]
mod tests {
    use NodeRole::{Manager, Worker};

    use super::*;

    #[test]
    fn servers_get_the_roles_of_their_places() {
        let place = |name: &str| PlaceStatus { hostname: name.into(), is_manager: name != "w", successor: None };
        let of =
            |names: &str| roles(&["a", "b", "c", "w"].map(place), &Vec::from_iter(names.chars().map(String::from)));

        assert_eq!(of("xwyaz"), [Manager, Worker, Manager, Manager, Worker]);
        assert_eq!(of("xy"), [Manager, Worker]);
        assert_eq!(of("w"), [Manager]);
    }
}
