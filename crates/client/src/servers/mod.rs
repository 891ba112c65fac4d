//! Turns servers with SSH into nodes of a cluster.
//!
//! [`add`] checks every server before it changes any.

mod cluster;
mod plan;
mod ports;
pub mod probe;
mod rebuild;
mod server;
mod ssh;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::io::{self, Write};
use std::net::IpAddr;

use api::client::Connection;
use futures::future::join_all;
use model::{IpSubnet, NodeId, NodeRole};

use crate::binaries;
use cluster::{Address, Cluster};
use ports::PortCheck;
pub use rebuild::{Rebuilt, check_rebuild, rebuild};
use server::Server;
use ssh::Ssh;
pub use ssh::hostname_of;

/// The servers to add, and how.
pub struct Request {
    /// Each is `[USER@]HOST[:PORT]`. The first ones become the managers.
    pub targets: Vec<String>,
    /// The role of the servers that are not members yet. `None` aims for an odd number of managers.
    pub role: Option<NodeRole>,
    /// Restricts the addresses that the new nodes advertise.
    pub subnet: Option<IpSubnet>,
    pub binaries: binaries::Source,
    /// A manager of the cluster to join. Without one, it is the cluster of the targets, or a new one.
    pub manager: Option<Connection>,
    /// The SSH target of that manager, if it has one.
    pub manager_target: Option<String>,
}

/// The cluster that the servers are now in.
pub struct Added {
    /// The cluster's ID.
    pub cluster: String,
    /// The targets that are managers.
    pub managers: Vec<String>,
    /// The node of each target.
    pub nodes: BTreeMap<String, NodeId>,
}

/// What [`add`] needs from its caller.
pub trait Frontend {
    /// Announces a login. `ssh` may use the terminal until the first [`step`](Self::step).
    fn connecting(&self, server: &str);
    /// Asks for the SSH user's password.
    fn sudo_password(&self, server: &str) -> Option<String>;
    /// Reports that `sudo` has rejected the last password.
    fn wrong_password(&self, server: &str);
    /// Reports the start of a step.
    fn step(&self, server: &str, text: &str);
    /// Reports progress within a step.
    fn detail(&self, server: &str, text: &str);
    /// Reports that a server is ready.
    fn done(&self, server: &str, text: &str);
    /// Reports a problem that does not stop the command.
    fn warn(&self, message: &str);
    /// Returns the addresses of a host name or IP address, if it has any.
    fn lookup(&self, name: &str) -> impl Future<Output = Vec<IpAddr>>;
}

/// A step that failed on one server.
#[derive(Debug, thiserror::Error)]
#[error("{server}: {step} failed: {reason}")]
pub struct Failure {
    server: String,
    step: &'static str,
    reason: String,
}

impl Failure {
    fn new(server: &str, step: &'static str, reason: impl fmt::Display) -> Self {
        Self { server: server.to_owned(), step, reason: reason.to_string() }
    }
}

/// The failures of a step that ran on several servers.
#[derive(Debug)]
pub struct Failures(Vec<Failure>);

impl From<Failure> for Failures {
    fn from(failure: Failure) -> Self {
        Self(vec![failure])
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|failure| writeln!(f, "{failure}"))
    }
}

/// The reason why the servers were not added.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A check failed.
    #[error("{0}No server was changed.")]
    Check(Failures),
    /// A later step failed.
    #[error("{0}Fix the cause, and repeat the command to continue.")]
    Incomplete(Failures),
}

/// What remains to be done after the checks.
struct Plan {
    /// `None` if the first new server creates it.
    cluster: Option<Cluster>,
    /// The address of each new server.
    addresses: Vec<Address>,
    /// How many of the new servers become managers.
    managers: usize,
}

/// Installs Orca on the servers that lack it, and joins those that are not members yet.
///
/// # Errors
/// Names each server that failed, and the step.
pub async fn add(request: &Request, frontend: &impl Frontend) -> Result<Added, Error> {
    let mut servers = connect(request, frontend).await?;
    let result = match check(&mut servers, request, frontend).await {
        Ok(plan) => apply(&mut servers, plan, frontend).await.map_err(Error::Incomplete),
        Err(failures) => Err(Error::Check(failures)),
    };
    join_all(servers.iter_mut().map(Server::delete_upload)).await;
    result
}

async fn connect(request: &Request, frontend: &impl Frontend) -> Result<Vec<Server>, Error> {
    // Logins take turns, because they may prompt.
    let mut servers = Vec::new();
    for target in &request.targets {
        frontend.connecting(target);
        servers.push(Server::connect(target, frontend).await.map_err(|failure| Error::Check(failure.into()))?);
    }
    Ok(servers)
}

async fn check(servers: &mut [Server], request: &Request, frontend: &impl Frontend) -> Result<Plan, Failures> {
    let observed = servers.iter_mut().map(|server| async move {
        let result = server.observe().await;
        result.map_err(failed(server.name(), "check"))
    });
    all(join_all(observed).await)?;

    let cluster = find_cluster(servers, request).await?;
    check_members(servers, cluster.as_ref(), request.role)?;

    // The server that creates the cluster keeps what it has.
    let joining = servers.iter().filter(|server| server.is_new()).skip(usize::from(cluster.is_none()));
    let checked =
        joining.map(|server| async move { server.check_own_services().await.map_err(failed(server.name(), "check")) });
    all(join_all(checked).await)?;

    let mut member = None;
    if let Some(target) = request.manager_target.as_ref().filter(|_| servers.iter().all(Server::is_new)) {
        frontend.connecting(target);
        member = Some((target.clone(), Ssh::connect(target).await.map_err(failed(target, "connection"))?));
    }

    check_hosts(servers, &request.binaries, frontend).await?;
    let ports = PortCheck { servers, cluster: cluster.as_ref(), member: member.as_ref(), subnet: request.subnet };
    let addresses = ports.run(frontend).await?;

    let managers = plan::new_managers(cluster.as_ref().map_or(0, Cluster::managers), addresses.len(), request.role);
    Ok(Plan { cluster, addresses, managers })
}

async fn find_cluster(servers: &[Server], request: &Request) -> Result<Option<Cluster>, Failure> {
    let is_manager = |server: &&Server| server.facts.membership().is_some_and(|own| own.role == NodeRole::Manager);
    let (name, manager) = match (&request.manager, servers.iter().find(is_manager)) {
        (Some(manager), _) => ("the current context", manager.clone()),
        (None, Some(server)) => (server.name(), server.daemon().await.map_err(failed(server.name(), "check"))?),
        (None, None) => return Ok(None),
    };

    let cluster = Cluster::read(manager).await.map_err(failed(name, "reading the cluster"))?;
    cluster.token(NodeRole::Worker).await.map_err(failed(name, "reading the join token"))?;
    Ok(Some(cluster))
}

/// Checks that every server can be a member of `cluster`, in the requested role.
fn check_members(servers: &[Server], cluster: Option<&Cluster>, role: Option<NodeRole>) -> Result<(), Failures> {
    let facts: Vec<&plan::Facts> = servers.iter().map(|server| &server.facts).collect();
    let mut obstacles = plan::obstacles(&facts, cluster.map(|cluster| cluster.id.as_str()));
    if obstacles.is_empty() {
        obstacles = plan::namesakes(&facts, cluster.map_or(&[], |cluster| &cluster.nodes));
    }
    if !obstacles.is_empty() {
        return Err(Failures(obstacles));
    }

    for server in facts {
        let reason = match (server.membership(), cluster) {
            (None, None) if role == Some(NodeRole::Worker) => {
                "there is no cluster for a worker to join; select its context, or omit --role to create one"
            }
            (Some(_), None) => "it is a worker; also list a manager of its cluster, or run `orca swarm leave` on it",
            (Some(own), Some(cluster)) if cluster.node(&own.node).is_none() => {
                "it was removed from the cluster; run `orca swarm leave --force` on it"
            }
            (Some(own), _) if role.is_some_and(|role| role != own.role) => {
                "it has already joined in the other role; use `orca node promote NODE` or `orca node demote NODE`"
            }
            _ => continue,
        };
        return Err(Failure::new(&server.name, "check", reason).into());
    }
    Ok(())
}

/// Runs `orca system check` on the new servers, with a temporary binary where none is installed.
async fn check_hosts(
    servers: &mut [Server],
    source: &binaries::Source,
    frontend: &impl Frontend,
) -> Result<(), Failures> {
    let mut compressed = BTreeMap::new();
    for server in servers.iter().filter(|server| server.program.is_empty()) {
        if let Entry::Vacant(entry) = compressed.entry(server.facts.architecture.clone()) {
            frontend.step(server.name(), "Preparing the binary");
            let binary = compress(source.clone(), entry.key().clone()).await;
            entry.insert(binary.map_err(failed(server.name(), "finding the binary"))?);
        }
    }

    let compressed = &compressed;
    let checked = servers.iter_mut().filter(|server| server.is_new()).map(|server| async move {
        if let Some(binary) = compressed.get(&server.facts.architecture).filter(|_| server.program.is_empty()) {
            let result = server.upload(binary, frontend).await;
            result.map_err(failed(server.name(), "upload"))?;
        }
        server.check(frontend).await.map_err(failed(server.name(), "host check"))
    });
    all(join_all(checked).await).map(drop)
}

async fn compress(source: binaries::Source, architecture: String) -> io::Result<Vec<u8>> {
    let work = move || -> io::Result<Vec<u8>> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(2));
        encoder.write_all(&source.find(&architecture).map_err(io::Error::other)?.bytes)?;
        encoder.finish()
    };
    tokio::task::spawn_blocking(work).await?
}

async fn apply(servers: &mut [Server], plan: Plan, frontend: &impl Frontend) -> Result<Added, Failures> {
    install(servers, frontend).await?;
    // A node that joins gets tasks. Joining also makes it change the firewall, which can fail.
    check_firewalls(servers.iter().filter(|server| server.is_new())).await?;
    let cluster = form(servers, plan, frontend).await?;
    finish(servers, cluster, frontend).await
}

async fn install(servers: &mut [Server], frontend: &impl Frontend) -> Result<(), Failures> {
    let installed = servers.iter_mut().map(|server| async move {
        let result = server.install(frontend).await;
        result.map_err(failed(server.name(), "installation"))
    });
    all(join_all(installed).await).map(drop)
}

async fn check_firewalls(servers: impl Iterator<Item = &Server>) -> Result<(), Failures> {
    let checked = servers
        .map(|server| async move { server.check_firewall().await.map_err(failed(server.name(), "firewall check")) });
    all(join_all(checked).await).map(drop)
}

/// Waits until all servers are ready.
async fn finish(servers: &[Server], cluster: Cluster, frontend: &impl Frontend) -> Result<Added, Failures> {
    let mut nodes = Vec::new();
    for server in servers {
        nodes.push(cluster.wait_until_ready(server).await.map_err(failed(server.name(), "join"))?);
    }
    check_firewalls(servers.iter()).await?;

    let ids = servers.iter().zip(&nodes).map(|(server, node)| (server.name().to_owned(), node.id)).collect();
    let mut managers = Vec::new();
    for (server, node) in servers.iter().zip(nodes) {
        frontend.done(server.name(), &format!("Ready: {} {} at {}", node.spec.role, node.name(), node.address));
        if node.spec.role == NodeRole::Manager {
            managers.push(server.name().to_owned());
        }
    }

    if let Ok(now) = Cluster::read(cluster.manager).await {
        advise(&now, frontend);
    }
    Ok(Added { cluster: cluster.id, managers, nodes: ids })
}

/// Joins the managers one at a time and then the workers. A later run relies on this order to assign the same roles.
async fn form(servers: &[Server], plan: Plan, frontend: &impl Frontend) -> Result<Cluster, Failures> {
    let mut new = servers.iter().filter(|server| server.is_new()).zip(plan.addresses);
    let mut cluster = plan.cluster;
    for (server, address) in new.by_ref().take(plan.managers) {
        if let Some(cluster) = &cluster {
            frontend.step(server.name(), "Joining as a manager");
            cluster.join(server, address, NodeRole::Manager).await.map_err(failed(server.name(), "join"))?;
        } else {
            frontend.step(server.name(), "Creating the cluster");
            let created = Cluster::create(server, address).await;
            cluster = Some(created.map_err(failed(server.name(), "creating the cluster"))?);
        }
    }

    let cluster = cluster.ok_or_else(|| Failure::new("the request", "check", "it lists no server"))?;
    let shared = &cluster;
    let joined = new.map(|(server, address)| async move {
        frontend.step(server.name(), "Joining as a worker");
        shared.join(server, address, NodeRole::Worker).await.map_err(failed(server.name(), "join"))
    });
    all(join_all(joined).await)?;
    Ok(cluster)
}

fn advise(cluster: &Cluster, frontend: &impl Frontend) {
    let managers = cluster.managers();
    if managers.is_multiple_of(2) {
        frontend.warn(&format!("{managers} managers survive no more failures than one fewer; add or demote one"));
    } else if managers < plan::MANAGERS && cluster.nodes.len() >= plan::MANAGERS {
        frontend
            .warn("the cluster has only one manager; to survive its loss, use `orca node promote NODE` on two workers");
    }

    let ready = cluster.nodes.iter().filter(|node| node.state == model::NodeState::Ready);
    let versions: Vec<&String> = ready.map(|node| &node.description.engine_version).collect();
    if versions.windows(2).any(|pair| pair[0] != pair[1]) {
        frontend.warn("the nodes run different versions of Orca; see `orca node ls` and `orca swarm upgrade FILE`");
    }
}

fn failed(server: &str, step: &'static str) -> impl FnOnce(io::Error) -> Failure {
    move |error| Failure::new(server, step, error)
}

/// Returns all values, or else all failures.
fn all<T>(results: Vec<Result<T, Failure>>) -> Result<Vec<T>, Failures> {
    let mut values = Vec::new();
    let mut failures = Vec::new();
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(failure) => failures.push(failure),
        }
    }
    if failures.is_empty() { Ok(values) } else { Err(Failures(failures)) }
}
