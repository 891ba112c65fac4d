//! Tests the ports between the servers, and finds the address at which the others reach each new one.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use model::shell::quote;
use model::{CLUSTER_PORT, IpSubnet, MESH_PORT, Node, NodeState};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cluster::{Address, Cluster};
use super::probe::{Addresses, Listener, Outcome, Test};
use super::server::Server;
use super::ssh::{Script, Ssh};
use super::{Failure, Failures, Frontend, all, plan};

const STEP: &str = "port check";

/// Most servers have an address that never answers, so only a failure is repeated with the long timeout.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
const LONG_TIMEOUT: Duration = Duration::from_secs(12);

/// A running `orca probe`.
struct Probe {
    name: String,
    script: Script,
    /// `None` on a member of the cluster, which only connects.
    listener: Option<Listener>,
    addresses: Addresses,
    candidates: Vec<IpAddr>,
}

impl Probe {
    async fn start(name: &str, ssh: &Ssh, program: &str, listener: Option<Listener>) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::new(name, STEP, error);
        let mut script = ssh.start(&format!("exec {} probe", quote(program))).await.map_err(failed)?;
        let addresses = exchange(&mut script, &listener).await.map_err(failed)?;
        Ok(Self { name: name.to_owned(), script, listener, addresses, candidates: Vec::new() })
    }

    async fn run(&mut self, timeout: Duration, tests: &[Test]) -> Result<Vec<Outcome>, Failure> {
        let outcomes: io::Result<Vec<Outcome>> = exchange(&mut self.script, &(timeout, tests)).await;
        match outcomes {
            Ok(outcomes) if outcomes.len() == tests.len() => Ok(outcomes),
            Ok(_) => Err(Failure::new(&self.name, STEP, "the server's reply is incomplete")),
            Err(error) => Err(Failure::new(&self.name, STEP, error)),
        }
    }

    /// Connects to the nodes that are up, and returns the source address towards the managers.
    async fn reach_nodes(&mut self, nodes: &[Node], frontend: &impl Frontend) -> Result<Option<IpAddr>, Failure> {
        let ready = nodes.iter().filter(|node| node.state == NodeState::Ready);
        let (nodes, tests): (Vec<&Node>, Vec<Test>) =
            ready.filter_map(|node| Some((node, Test::Node(cluster_address(node)?)))).unzip();

        let mut source = None;
        for (node, outcome) in nodes.into_iter().zip(self.run(LONG_TIMEOUT, &tests).await?) {
            let outcome = outcome.map_err(|port| {
                format!("it cannot reach node {} at {port}; allow it in that node's firewalls", node.name())
            });
            match outcome {
                _ if node.manager.is_some() => {
                    source = Some(outcome.map_err(|reason| Failure::new(&self.name, STEP, reason))?);
                }
                // A worker may be behind NAT, or listen on another port.
                Err(reason) => frontend.warn(&format!("{}: {reason}", self.name)),
                Ok(_) => {}
            }
        }
        Ok(source)
    }

    fn tests(&self) -> Vec<Test> {
        self.candidates.iter().filter_map(|ip| Some(Test::Probe(*ip, self.listener.clone()?))).collect()
    }

    fn address(&self, ip: IpAddr) -> Address {
        let listen = match self.addresses.default {
            _ if ip.is_ipv6() => "[::]".to_owned(),
            // The server is behind NAT.
            Some(own) if !self.addresses.local.contains(&ip) => own.to_string(),
            _ => String::new(),
        };
        Address { advertise: ip.to_string(), listen }
    }
}

async fn exchange<T: DeserializeOwned>(script: &mut Script, request: &impl Serialize) -> io::Result<T> {
    script.write(format!("{}\n", serde_json::to_string(request)?).as_bytes()).await?;
    Ok(serde_json::from_str(&script.line().await?)?)
}

fn cluster_address(node: &Node) -> Option<SocketAddr> {
    match &node.manager {
        Some(manager) => manager.address.parse().ok(),
        None => Some(SocketAddr::new(node.address.parse().ok()?, CLUSTER_PORT)),
    }
}

/// The inputs of the check.
pub struct PortCheck<'a> {
    pub servers: &'a [Server],
    pub cluster: Option<&'a Cluster>,
    /// A further member from which to test the new servers, with its SSH target.
    pub member: Option<&'a (String, Ssh)>,
    pub subnet: Option<IpSubnet>,
}

impl PortCheck<'_> {
    /// Returns the address of each new server, in their order.
    pub async fn run(&self, frontend: &impl Frontend) -> Result<Vec<Address>, Failures> {
        if !self.servers.iter().any(Server::is_new) {
            return Ok(Vec::new());
        }

        let mut probes = all(join_all(self.servers.iter().map(|server| self.start(server, frontend))).await)?;
        if let Some((name, ssh)) = self.member {
            probes.push(Probe::start(name, ssh, "orca", None).await?);
        }

        let mut addresses = choose(&mut probes, SHORT_TIMEOUT).await;
        if addresses.is_err() {
            addresses = choose(&mut probes, LONG_TIMEOUT).await;
        }

        // The daemons need the ports next.
        join_all(probes.iter_mut().map(|probe| probe.script.finish())).await;
        addresses
    }

    async fn start(&self, server: &Server, frontend: &impl Frontend) -> Result<Probe, Failure> {
        frontend.step(server.name(), "Checking the ports");
        let listener = server.is_new().then(|| Listener {
            tcp: CLUSTER_PORT,
            udp: self.cluster.map_or(MESH_PORT, |cluster| cluster.mesh_port),
            token: oci::Digest::sha256(server.facts.machine.as_bytes()).hex(),
        });
        let mut probe = Probe::start(server.name(), &server.ssh, &server.program, listener).await?;
        if !server.is_new() {
            return Ok(probe);
        }

        let towards_managers = match self.cluster {
            Some(cluster) => probe.reach_nodes(&cluster.nodes, frontend).await?,
            None => None,
        };
        // Behind NAT, only the client knows the public address.
        let public = match server.ssh.hostname().await {
            Some(name) => tokio::time::timeout(SHORT_TIMEOUT, frontend.lookup(&name)).await.unwrap_or_default(),
            None => Vec::new(),
        };

        let likely = [towards_managers, server.ssh_address, probe.addresses.default].into_iter().flatten();
        let known = likely.chain(public).chain(probe.addresses.local.iter().copied());
        let allowed = known.filter(|ip| self.subnet.is_none_or(|subnet| subnet.contains(*ip)));
        probe.candidates = plan::candidates(allowed, self.has_peers());
        if probe.candidates.is_empty() {
            return Err(Failure::new(server.name(), STEP, "it has no usable address; check its network and --subnet"));
        }
        Ok(probe)
    }

    /// Returns whether the tests stand for the whole cluster. New servers may share a network that its members lack.
    fn has_peers(&self) -> bool {
        match self.cluster {
            Some(_) => self.member.is_some() || !self.servers.iter().all(Server::is_new),
            None => self.servers.len() > 1,
        }
    }
}

/// Tests every candidate from every probe.
async fn choose(probes: &mut [Probe], timeout: Duration) -> Result<Vec<Address>, Failures> {
    let tests: Vec<Test> = probes.iter().flat_map(Probe::tests).collect();
    let outcomes = all(join_all(probes.iter_mut().map(|probe| probe.run(timeout, &tests))).await)?;

    let mut chosen = Vec::new();
    let mut first_test = 0;
    for target in probes.iter() {
        let Some(Listener { tcp, udp, .. }) = &target.listener else { continue };
        let problem = |test: usize| {
            // Behind NAT, a server may not reach its own public address.
            let mut peers = probes.iter().zip(&outcomes).filter(|(peer, _)| peer.name != target.name);
            peers.find_map(|(peer, row)| Some(format!("{} cannot reach {}", peer.name, row[test].as_ref().err()?)))
        };
        let tested = target.candidates.iter().copied().zip((first_test..).map(problem)).collect();
        first_test += target.candidates.len();

        chosen.push(plan::advertised(tested).map(|ip| target.address(ip)).map_err(|problems| {
            let advice = format!("allow {tcp}/tcp and {udp}/udp between the servers, also in your provider's firewall");
            Failure::new(&target.name, STEP, format!("{problems}; {advice}"))
        }));
    }
    all(chosen)
}
