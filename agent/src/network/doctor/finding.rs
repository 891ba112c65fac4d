//! Turns observations of the network into `network doctor` findings and advice. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use model::{NodeId, Protocol};
use net::netlink::NetnsState;
use net::peers::PeerState;
use net::plan::{AttachmentPlan, Drift, Family};
use net::probe::Echo;

/// The result of one check of `network doctor` or `system check`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The part of the network path that was checked, such as `kernel`, `mesh` or `port`.
    pub hop: &'static str,
    /// The container name, service name or peer node ID that the finding is about. Empty for the node itself.
    pub subject: String,
    /// A description of the observed state.
    pub message: String,
    /// How to fix the problem, or `None` if the check passed.
    pub advice: Option<String>,
}

impl Finding {
    /// Reduces a finding about the node itself to its result, because its text can name the objects of any stack.
    pub fn hide_node_details(&mut self) {
        if self.subject.is_empty() {
            self.message = if self.advice.is_some() { "the node's check has failed" } else { "passed" }.into();
            self.advice = self.advice.as_ref().map(|_| "ask an admin to run `orca network doctor`".into());
        }
    }

    pub(super) fn ok(hop: &'static str, subject: impl Into<String>, message: impl Into<String>) -> Self {
        Self { hop, subject: subject.into(), message: message.into(), advice: None }
    }

    pub(super) fn broken(
        hop: &'static str,
        subject: impl Into<String>,
        message: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        Self { advice: Some(advice.into()), ..Self::ok(hop, subject, message) }
    }
}

/// Reports differences between the kernel and the plan, and host firewall rules that block forwarded packets.
pub fn check_kernel(differences: &[Drift], warnings: &[String]) -> Vec<Finding> {
    let advice = "this is repaired automatically within seconds; if it recurs, `orca events --filter type=daemon` shows when, and the program responsible must not modify objects whose names start with `o` or `orca_`";
    let mut all: Vec<_> =
        differences.iter().map(|difference| Finding::broken("kernel", "", difference.to_string(), advice)).collect();
    if all.is_empty() {
        all.push(Finding::ok("kernel", "", "interfaces, addresses, routes and firewall rules are correct"));
    }
    let advice = "allow the traffic in that firewall, then run this command again";
    all.extend(warnings.iter().map(|warning| Finding::broken("firewall", "", warning, advice)));
    all
}

/// Reports the assignments that this node cannot apply.
pub fn check_assignments(warnings: &[String]) -> impl Iterator<Item = Finding> {
    let advice = "change the conflicting subnet, address or port, or reduce the number of tasks";
    warnings.iter().map(move |message| Finding::broken("network", "", message, advice))
}

/// Returns a finding if the conntrack table is at least 95% full.
pub fn check_conntrack(used: u64, max: u64) -> Option<Finding> {
    let is_full = used >= max - max / 20;
    let message =
        format!("the conntrack table holds {used} of {max} entries: new connections are refused when it is full");
    let advice = format!(
        "raise the limit with `sysctl -w net.netfilter.nf_conntrack_max={}`; `conntrack -L` lists the connections",
        max.saturating_mul(2)
    );
    is_full.then(|| Finding::broken("kernel", "", message, advice))
}

/// Reports whether each mesh peer responds.
pub fn check_mesh(
    peers: &BTreeMap<NodeId, model::WireGuardEndpoint>,
    states: &Result<Vec<PeerState>, String>,
) -> Vec<Finding> {
    let states = match states {
        Ok(states) => states,
        Err(reason) => {
            let advice = "restart the daemon, which restarts netd if necessary";
            return vec![Finding::broken(
                "mesh",
                "",
                format!("cannot get the mesh status from netd: {reason}"),
                advice,
            )];
        }
    };

    let find = |end: &model::WireGuardEndpoint| states.iter().find(|state| state.key == end.key);
    let finding = |(node, end): (&NodeId, &model::WireGuardEndpoint)| {
        let at = find(end).map_or_else(|| end.endpoint(), |state| state.endpoint);
        if find(end).is_some_and(|state| state.responded) {
            return Finding::ok("mesh", node.to_string(), format!("peer responds at {at}"));
        }

        let last_handshake_age_ms = find(end).and_then(|state| state.last_handshake_age_ms);
        let last = last_handshake_age_ms
            .map_or("no recent response".into(), |ms| format!("last response {} s ago", ms / 1000));
        let advice = format!(
            "allow UDP port {} in both directions between the two nodes, and check that the peer's daemon is running and that its address is {}",
            at.port(),
            at.ip()
        );
        Finding::broken("mesh", node.to_string(), format!("peer does not respond at {at}, UDP ({last})"), advice)
    };
    peers.iter().map(finding).collect()
}

/// The expected and observed network state of a local container.
#[derive(Debug)]
pub struct ContainerNetworkState {
    pub name: String,
    /// The container's attachments, each with whether the network has external access.
    pub attachments: Vec<(AttachmentPlan, bool)>,
    /// The state found in the container's network namespace, or the error from reading it.
    pub observed: Result<NetnsState, String>,
    /// The container ports that are published.
    pub ports: BTreeSet<(Protocol, u16)>,
    /// Whether the container's health check is failing.
    pub is_unhealthy: bool,
}

/// Checks a container's interfaces, addresses, default routes, listening ports and health.
pub fn check_container(member: &ContainerNetworkState) -> Vec<Finding> {
    let ContainerNetworkState { name, attachments, observed, ports, is_unhealthy } = member;
    let observed = match observed {
        Ok(observed) => observed,
        Err(reason) => {
            return vec![Finding::broken(
                "container",
                name,
                reason,
                "run this command again: the container may have just stopped",
            )];
        }
    };

    let mut all = Vec::new();
    let restart = format!(
        "restart the container (`orca restart {name}` on its node), or find the process in it that changes its \
         network configuration"
    );
    let mut has = Vec::new();
    for (on, has_egress) in attachments {
        let Some(found) = observed.devices.get(&on.interface) else {
            let message = format!("interface {} is missing or down", on.interface);
            all.push(Finding::broken("container", name, message, &restart));
            continue;
        };

        for address in &on.addresses {
            if found.contains(address) {
                has.push(address.to_string());
            } else {
                let message = format!("interface {} has lost its address {address}", on.interface);
                all.push(Finding::broken("container", name, message, &restart));
            }
        }

        for family in
            on.default_route_families.iter().filter(|family| *has_egress && !observed.default_routes.contains(family))
        {
            let family_name = if *family == Family::V4 { "IPv4" } else { "IPv6" };
            all.push(Finding::broken("container", name, format!("no default route for {family_name}"), &restart));
        }
    }

    if all.is_empty() {
        all.push(Finding::ok("container", name, format!("configured with {}", has.join(", "))));
    }

    all.extend(ports.iter().map(|port| check_port(name, *port, &observed.listeners)));
    if *is_unhealthy {
        let advice = format!("`orca inspect -f '{{{{json .State.Health}}}}' {name}` shows the health check output");
        all.push(Finding::broken("health", name, "the health check is failing", advice));
    }
    all
}

fn check_port(name: &str, (protocol, port): (Protocol, u16), listeners: &BTreeSet<(Protocol, SocketAddr)>) -> Finding {
    let same = || listeners.iter().filter(|(subject, _)| *subject == protocol).map(|(_, address)| address);
    let on_port = || same().filter(|address| address.port() == port);
    if on_port().any(|address| !address.ip().is_loopback()) {
        return Finding::ok("port", name, format!("listening on {port}/{protocol}"));
    }

    if let Some(address) = on_port().next() {
        let advice = format!("configure the application to listen on 0.0.0.0:{port} instead");
        return Finding::broken(
            "port",
            name,
            format!("listening only on {address}, which is unreachable from outside the container"),
            advice,
        );
    }

    let others: BTreeSet<String> =
        same().filter(|address| !address.ip().is_loopback()).map(|address| address.port().to_string()).collect();
    let advice = match others.len() {
        0 => {
            "check the container's logs: the application may still be starting, or may have failed to listen".to_owned()
        }
        _ => format!(
            "publish a port that the container listens on: {}",
            others.into_iter().collect::<Vec<_>>().join(", ")
        ),
    };
    Finding::broken("port", name, format!("nothing is listening on published port {port}/{protocol}"), advice)
}

/// The result of probing a service from a container on one network.
#[derive(Debug)]
pub struct ProbeResult {
    /// Name of the container that sent the probes.
    pub client: String,
    /// Name of the probed service.
    pub service: String,
    /// Number of the service's tasks that accept traffic.
    pub serving: usize,
    /// The addresses that the service name should resolve to.
    pub expected: BTreeSet<IpAddr>,
    /// The addresses that the service name resolved to in the container, or the DNS error.
    pub resolved: Result<BTreeSet<IpAddr>, String>,
    /// Names of the probed tasks, by address.
    pub tasks: BTreeMap<IpAddr, String>,
    /// The echo requests sent to the tasks.
    pub sent: BTreeSet<Echo>,
    /// The echo requests that got a reply.
    pub answered: BTreeSet<Echo>,
    /// TCP connection attempts to the service's ports, each with its error if it failed.
    pub connections: Vec<(SocketAddr, Option<String>)>,
}

/// Reports on a probe's DNS lookup, the path to each task, and the load-balanced ports.
pub fn check_probe(trial: &ProbeResult) -> Vec<Finding> {
    let ProbeResult { client, service, serving, expected, resolved, tasks, sent, answered, connections } = trial;
    let mut all = Vec::new();
    let list = |addresses: &BTreeSet<IpAddr>| match addresses.len() {
        0 => "nothing".to_owned(),
        _ => addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    };

    all.push(match resolved {
        Ok(resolved) if resolved == expected => {
            Finding::ok("names", service, format!("{client} resolves the service to {}", list(resolved)))
        }
        Ok(resolved) => {
            let message = format!("{client} resolves the service to {}, expected {}", list(resolved), list(expected));
            Finding::broken(
                "names",
                service,
                message,
                "run this command again: DNS records are refreshed within 30 s; if the problem persists, restart the daemon",
            )
        }
        Err(reason) => {
            let advice = format!(
                "look for errors of netd in the daemon's log, and for a firewall rule in {client} that blocks \
                 127.0.0.11"
            );
            Finding::broken("names", service, format!("{client} gets no response from its DNS server: {reason}"), advice)
        }
    });

    if *serving == 0 {
        let advice = format!("run `orca why {service}` for the reason");
        all.push(Finding::broken(
            "service",
            service,
            "no task is accepting traffic: connections to the service are refused",
            advice,
        ));
        return all;
    }

    let mut reached = 0;
    for (address, task) in tasks {
        let lost: Vec<u32> =
            sent.difference(answered).filter(|(to, _)| to == address).map(|(_, length)| *length).collect();
        let any_replied = answered.iter().any(|(to, _)| to == address);
        match lost.iter().max() {
            None => reached += 1,
            Some(length) if any_replied => all.push(Finding::broken(
                "path",
                service,
                format!("packets of {length} bytes from {client} to {task} ({address}) are lost, but smaller packets arrive"),
                format!(
                    "the path between the nodes has a smaller MTU: lower the MTU of the interface that connects the nodes, or of this network (`-o com.docker.network.driver.mtu={}`)",
                    length.saturating_sub(80)
                ),
            )),
            Some(_) => all.push(Finding::broken(
                "path",
                service,
                format!("{client} cannot reach {task} ({address})"),
                "check the findings for the task's node and for the mesh connection to that node",
            )),
        }
    }

    if reached > 0 {
        all.push(Finding::ok("path", service, format!("{client} reaches {reached} of {} tasks", tasks.len())));
    }

    all.extend(connections.iter().map(|(to, failed)| match failed {
        None => Finding::ok("balance", service, format!("{client} can connect to {to}")),
        Some(reason) => {
            let advice = "check the port and health findings for the service's tasks";
            Finding::broken("balance", service, format!("{client} cannot connect to {to}: {reason}"), advice)
        }
    }));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken(findings: &[Finding]) -> Vec<&str> {
        findings.iter().filter(|finding| finding.advice.is_some()).map(|finding| finding.message.as_str()).collect()
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn unresponsive_peers_are_reported() {
        let end = |n: u8| model::WireGuardEndpoint {
            key: model::MeshKey::new([n; 32]),
            address: [192, 0, 2, n].into(),
            port: 2378,
            images: None,
            mtu: None,
            stale_since: None,
            terminates_tls: false,
        };

        let peers: BTreeMap<_, _> = (1..=3).map(|n| (NodeId::from_random(n.into()), end(n))).collect();
        let state = |n, last_handshake_age_ms| PeerState {
            key: end(n).key,
            endpoint: end(n).endpoint(),
            last_handshake_age_ms,
            responded: last_handshake_age_ms.is_some_and(|age| age < 100),
        };

        let found = check_mesh(&peers, &Ok(vec![state(1, Some(40)), state(2, Some(90_000))]));
        assert_eq!(
            broken(&found),
            [
                "peer does not respond at 192.0.2.2:2378, UDP (last response 90 s ago)",
                "peer does not respond at 192.0.2.3:2378, UDP (no recent response)"
            ]
        );
        assert!(found[1].advice.as_ref().unwrap().contains("UDP port 2378"));
    }

    #[test]
    fn nearly_full_conntrack_table_is_reported() {
        assert_eq!([check_conntrack(0, 1000), check_conntrack(949, 1000)], [None, None]);
        assert!(check_conntrack(950, 1000).unwrap().advice.unwrap().contains("nf_conntrack_max=2000"));
    }

    #[test]
    fn container_misconfiguration_is_reported() {
        let on = AttachmentPlan {
            container: model::ContainerId::from_random([1; 32]),
            netns: "/x".into(),
            network: model::NetworkId::from_random(1),
            interface: "eth0".into(),
            addresses: vec![ip("10.0.0.5")],
            mac: None,
            link_local: Vec::new(),
            sysctls: BTreeMap::new(),
            default_route_families: vec![Family::V4],
            host_access: net::plan::HostAccess::default(),
            hairpin: false,
            is_confined: false,
        };

        type Change = fn(&mut NetnsState);
        let member = |change: Change| {
            let mut inside = NetnsState {
                devices: [("eth0".to_owned(), [ip("10.0.0.5")].into())].into(),
                default_routes: [Family::V4].into(),
                listeners: [(Protocol::Tcp, "0.0.0.0:80".parse().unwrap())].into(),
            };

            change(&mut inside);
            let ports = [(Protocol::Tcp, 80)].into();
            let attachments = vec![(on.clone(), true)];
            check_container(&ContainerNetworkState {
                name: "web".into(),
                attachments,
                observed: Ok(inside),
                ports,
                is_unhealthy: false,
            })
        };

        let cases: [(Change, &str); 5] = [
            (|inside| inside.devices.clear(), "interface eth0 is missing or down"),
            (
                |inside| inside.devices.values_mut().for_each(BTreeSet::clear),
                "interface eth0 has lost its address 10.0.0.5",
            ),
            (|inside| inside.default_routes.clear(), "no default route for IPv4"),
            (|inside| inside.listeners.clear(), "nothing is listening on published port 80/tcp"),
            (
                |inside| inside.listeners = [(Protocol::Tcp, "127.0.0.1:80".parse().unwrap())].into(),
                "listening only on 127.0.0.1:80, which is unreachable from outside the container",
            ),
        ];
        assert_eq!(broken(&member(|_| {})), [""; 0]);

        for (change, expected) in cases {
            assert_eq!(broken(&member(change)), [expected]);
        }
    }

    #[test]
    fn probe_findings_identify_the_failing_hop() {
        let trial = || ProbeResult {
            client: "ask".into(),
            service: "web".into(),
            serving: 2,
            expected: [ip("10.0.0.2")].into(),
            resolved: Ok([ip("10.0.0.2")].into()),
            tasks: [(ip("10.0.0.5"), "web.1".into()), (ip("10.0.0.70"), "web.2".into())].into(),
            sent: [(ip("10.0.0.5"), 64), (ip("10.0.0.70"), 64), (ip("10.0.0.70"), 1420)].into(),
            answered: [(ip("10.0.0.5"), 64), (ip("10.0.0.70"), 64), (ip("10.0.0.70"), 1420)].into(),
            connections: vec![("10.0.0.2:80".parse().unwrap(), None)],
        };
        assert_eq!(broken(&check_probe(&trial())), [""; 0]);

        let mut short = trial();
        short.answered.remove(&(ip("10.0.0.70"), 1420));
        assert!(broken(&check_probe(&short))[0].starts_with("packets of 1420 bytes from ask to web.2"));
        let mut cut = trial();
        cut.answered.retain(|(to, _)| *to != ip("10.0.0.70"));
        cut.resolved = Ok([ip("10.0.0.9")].into());
        cut.connections[0].1 = Some("timed out".into());
        assert_eq!(
            broken(&check_probe(&cut)),
            [
                "ask resolves the service to 10.0.0.9, expected 10.0.0.2",
                "ask cannot reach web.2 (10.0.0.70)",
                "ask cannot connect to 10.0.0.2:80: timed out"
            ]
        );

        let idle = ProbeResult { serving: 0, ..trial() };
        assert_eq!(
            broken(&check_probe(&idle)),
            ["no task is accepting traffic: connections to the service are refused"]
        );
    }
}
