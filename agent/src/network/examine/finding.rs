//! Turns observations of the network into `network doctor` findings and advice. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use model::{NodeId, Protocol};
use net::netlink::Inside;
use net::peers::PeerState;
use net::plan::{AttachmentPlan, Difference, Family};
use net::probe::Echo;

/// The result of checking one hop on the path between containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The kind of hop, such as `kernel`, `mesh` or `port`.
    pub hop: &'static str,
    /// The container name, service name or peer node ID that the finding is about. Empty for the node itself.
    pub of: String,
    /// A description of the observed state.
    pub what: String,
    /// How to fix the problem, or `None` if the check passed.
    pub advice: Option<String>,
}

impl Finding {
    fn fine(hop: &'static str, of: impl Into<String>, what: impl Into<String>) -> Self {
        Self { hop, of: of.into(), what: what.into(), advice: None }
    }

    fn broken(hop: &'static str, of: impl Into<String>, what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { advice: Some(advice.into()), ..Self::fine(hop, of, what) }
    }
}

/// Reports differences between the kernel and the plan, and host firewall rules that block forwarded packets or
/// published ports.
pub fn of_kernel(differences: &[Difference], warnings: &[String], guarded: Option<String>) -> Vec<Finding> {
    let advice = "this is repaired automatically within seconds; if it recurs, `orca events --filter type=daemon` shows when, and the program responsible must not modify objects whose names start with `o` or `orca_`";
    let mut all: Vec<_> =
        differences.iter().map(|difference| Finding::broken("kernel", "", difference.to_string(), advice)).collect();
    if all.is_empty() {
        all.push(Finding::fine("kernel", "", "interfaces, addresses, routes and firewall rules are correct"));
    }
    all.extend(guarded.map(|words| Finding::fine("firewall", "", words)));
    let advice = "allow the traffic in that firewall, then run this command again";
    all.extend(warnings.iter().map(|warning| Finding::broken("firewall", "", warning, advice)));
    all
}

/// Reports the assignments that this node cannot apply.
pub fn of_assignments(shortcomings: &[String]) -> impl Iterator<Item = Finding> {
    let advice = "change the conflicting subnet, address or port, or reduce the number of tasks";
    shortcomings.iter().map(move |what| Finding::broken("network", "", what, advice))
}

/// Returns a finding if the conntrack table is at least 95% full.
pub fn of_connections(used: u64, most: u64) -> Option<Finding> {
    let is_full = used >= most - most / 20;
    let what =
        format!("the conntrack table holds {used} of {most} entries: new connections are refused when it is full");
    let advice = format!(
        "raise the limit with `sysctl -w net.netfilter.nf_conntrack_max={}`; `conntrack -L` lists the connections",
        most.saturating_mul(2)
    );
    is_full.then(|| Finding::broken("kernel", "", what, advice))
}

/// Reports whether each mesh peer responds.
pub fn of_mesh(peers: &BTreeMap<NodeId, model::MeshEnd>, states: &Result<Vec<PeerState>, String>) -> Vec<Finding> {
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
    let find = |end: &model::MeshEnd| states.iter().find(|state| state.key == end.key);
    let finding = |(node, end): (&NodeId, &model::MeshEnd)| {
        let at = find(end).map_or_else(|| end.endpoint(), |state| state.endpoint);
        if find(end).is_some_and(|state| state.answers) {
            return Finding::fine("mesh", node.to_string(), format!("peer responds at {at}"));
        }
        let heard = find(end).and_then(|state| state.heard);
        let last = heard.map_or("no recent response".into(), |ms| format!("last response {} s ago", ms / 1000));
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
pub struct Member {
    pub name: String,
    /// The container's attachments, each with whether the network has external access.
    pub attachments: Vec<(AttachmentPlan, bool)>,
    /// The state found in the container's network namespace, or the error from reading it.
    pub inside: Result<Inside, String>,
    /// The container ports that are published.
    pub ports: BTreeSet<(Protocol, u16)>,
    /// Whether the container's health check is failing.
    pub is_unhealthy: bool,
}

/// Checks a container's interfaces, addresses, default routes, listening ports and health.
pub fn of_member(member: &Member) -> Vec<Finding> {
    let Member { name, attachments, inside, ports, is_unhealthy } = member;
    let inside = match inside {
        Ok(inside) => inside,
        Err(reason) => {
            return vec![Finding::broken(
                "container",
                name,
                reason,
                format!("restart the container: `orca restart {name}`"),
            )];
        }
    };
    let mut all = Vec::new();
    let restart = format!(
        "restart the container (`orca restart {name}`), or find the process in it that changes its network configuration"
    );
    let mut has = Vec::new();
    for (on, has_way_out) in attachments {
        let Some(found) = inside.devices.get(&on.interface) else {
            let what = format!("interface {} is missing or down", on.interface);
            all.push(Finding::broken("container", name, what, &restart));
            continue;
        };
        for address in &on.addresses {
            if found.contains(address) {
                has.push(address.to_string());
            } else {
                let what = format!("interface {} has lost its address {address}", on.interface);
                all.push(Finding::broken("container", name, what, &restart));
            }
        }
        for family in on.ways_out.iter().filter(|family| *has_way_out && !inside.ways_out.contains(family)) {
            let word = if *family == Family::V4 { "IPv4" } else { "IPv6" };
            all.push(Finding::broken("container", name, format!("no default route for {word}"), &restart));
        }
    }
    if all.is_empty() {
        all.push(Finding::fine("container", name, format!("configured with {}", has.join(", "))));
    }
    all.extend(ports.iter().map(|port| of_port(name, *port, &inside.listeners)));
    if *is_unhealthy {
        let advice = format!("`orca inspect -f '{{{{json .State.Health}}}}' {name}` shows the health check output");
        all.push(Finding::broken(
            "health",
            name,
            "the health check is failing, so no traffic is routed to the container",
            advice,
        ));
    }
    all
}

fn of_port(name: &str, (protocol, port): (Protocol, u16), listeners: &BTreeSet<(Protocol, SocketAddr)>) -> Finding {
    let same = || listeners.iter().filter(|(of, _)| *of == protocol).map(|(_, address)| address);
    let on_port = || same().filter(|address| address.port() == port);
    if on_port().any(|address| !address.ip().is_loopback()) {
        return Finding::fine("port", name, format!("listening on {port}/{protocol}"));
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
pub struct Trial {
    /// Name of the container that sent the probes.
    pub asker: String,
    /// Name of the probed service.
    pub service: String,
    /// Number of the service's tasks that accept traffic.
    pub serving: usize,
    /// The addresses that the service name should resolve to.
    pub wanted: BTreeSet<IpAddr>,
    /// The addresses that the service name resolved to in the container, or the DNS error.
    pub told: Result<BTreeSet<IpAddr>, String>,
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
pub fn of_trial(trial: &Trial) -> Vec<Finding> {
    let Trial { asker, service, serving, wanted, told, tasks, sent, answered, connections } = trial;
    let mut all = Vec::new();
    let list = |addresses: &BTreeSet<IpAddr>| match addresses.len() {
        0 => "nothing".to_owned(),
        _ => addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    };
    all.push(match told {
        Ok(told) if told == wanted => {
            Finding::fine("names", service, format!("{asker} resolves the service to {}", list(told)))
        }
        Ok(told) => {
            let what = format!("{asker} resolves the service to {}, expected {}", list(told), list(wanted));
            Finding::broken(
                "names",
                service,
                what,
                "run this command again: DNS records are refreshed within 30 s; if the problem persists, restart the daemon",
            )
        }
        Err(reason) => {
            let advice = format!("a process or firewall rule in {asker} may be blocking 127.0.0.11: restart {asker}");
            Finding::broken("names", service, format!("{asker} gets no response from its DNS server: {reason}"), advice)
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
        let came = answered.iter().any(|(to, _)| to == address);
        match lost.iter().max() {
            None => reached += 1,
            Some(length) if came => all.push(Finding::broken(
                "path",
                service,
                format!("packets of {length} bytes from {asker} to {task} ({address}) are lost, but smaller packets arrive"),
                format!(
                    "the path between the nodes has a smaller MTU: lower the MTU of the interface that connects the nodes, or of this network (`-o com.docker.network.driver.mtu={}`)",
                    length.saturating_sub(80)
                ),
            )),
            Some(_) => all.push(Finding::broken(
                "path",
                service,
                format!("{asker} cannot reach {task} ({address})"),
                "check the findings for the task's node and for the mesh connection to that node",
            )),
        }
    }
    if reached > 0 {
        all.push(Finding::fine("path", service, format!("{asker} reaches {reached} of {} tasks", tasks.len())));
    }
    all.extend(connections.iter().map(|(to, failed)| match failed {
        None => Finding::fine("balance", service, format!("{asker} can connect to {to}")),
        Some(reason) => {
            let advice = "check the port and health findings for the service's tasks";
            Finding::broken("balance", service, format!("{asker} cannot connect to {to}: {reason}"), advice)
        }
    }));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken(findings: &[Finding]) -> Vec<&str> {
        findings.iter().filter(|finding| finding.advice.is_some()).map(|finding| finding.what.as_str()).collect()
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn peers_that_are_silent_are_named() {
        let end = |n: u8| model::MeshEnd {
            key: model::MeshKey::new([n; 32]),
            address: [192, 0, 2, n].into(),
            port: 2378,
            images: None,
            mtu: None,
        };
        let peers: BTreeMap<_, _> = (1..=3).map(|n| (NodeId::from_random(n.into()), end(n))).collect();
        let state = |n, heard| PeerState {
            key: end(n).key,
            endpoint: end(n).endpoint(),
            heard,
            answers: heard.is_some_and(|heard| heard < 100),
        };
        let found = of_mesh(&peers, &Ok(vec![state(1, Some(40)), state(2, Some(90_000))]));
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
    fn a_full_table_of_connections_is_told_before_it_is_full() {
        assert_eq!([of_connections(0, 1000), of_connections(949, 1000)], [None, None]);
        assert!(of_connections(950, 1000).unwrap().advice.unwrap().contains("nf_conntrack_max=2000"));
    }

    #[test]
    fn a_container_is_told_what_it_lacks() {
        let on = AttachmentPlan {
            container: model::ContainerId::from_random([1; 32]),
            netns: "/x".into(),
            network: model::NetworkId::from_random(1),
            interface: "eth0".into(),
            addresses: vec![ip("10.0.0.5")],
            mac: None,
            link_local: Vec::new(),
            sysctls: BTreeMap::new(),
            ways_out: vec![Family::V4],
            reach: net::plan::Reach::default(),
        };
        type Change = fn(&mut Inside);
        let member = |change: Change| {
            let mut inside = Inside {
                devices: [("eth0".to_owned(), [ip("10.0.0.5")].into())].into(),
                ways_out: [Family::V4].into(),
                listeners: [(Protocol::Tcp, "0.0.0.0:80".parse().unwrap())].into(),
            };
            change(&mut inside);
            let ports = [(Protocol::Tcp, 80)].into();
            let attachments = vec![(on.clone(), true)];
            of_member(&Member { name: "web".into(), attachments, inside: Ok(inside), ports, is_unhealthy: false })
        };
        let cases: [(Change, &str); 5] = [
            (|inside| inside.devices.clear(), "interface eth0 is missing or down"),
            (
                |inside| inside.devices.values_mut().for_each(BTreeSet::clear),
                "interface eth0 has lost its address 10.0.0.5",
            ),
            (|inside| inside.ways_out.clear(), "no default route for IPv4"),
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
    fn a_trial_tells_where_the_way_ends() {
        let trial = || Trial {
            asker: "ask".into(),
            service: "web".into(),
            serving: 2,
            wanted: [ip("10.0.0.2")].into(),
            told: Ok([ip("10.0.0.2")].into()),
            tasks: [(ip("10.0.0.5"), "web.1".into()), (ip("10.0.0.70"), "web.2".into())].into(),
            sent: [(ip("10.0.0.5"), 64), (ip("10.0.0.70"), 64), (ip("10.0.0.70"), 1420)].into(),
            answered: [(ip("10.0.0.5"), 64), (ip("10.0.0.70"), 64), (ip("10.0.0.70"), 1420)].into(),
            connections: vec![("10.0.0.2:80".parse().unwrap(), None)],
        };
        assert_eq!(broken(&of_trial(&trial())), [""; 0]);
        let mut short = trial();
        short.answered.remove(&(ip("10.0.0.70"), 1420));
        assert!(broken(&of_trial(&short))[0].starts_with("packets of 1420 bytes from ask to web.2"));
        let mut cut = trial();
        cut.answered.retain(|(to, _)| *to != ip("10.0.0.70"));
        cut.told = Ok([ip("10.0.0.9")].into());
        cut.connections[0].1 = Some("timed out".into());
        assert_eq!(
            broken(&of_trial(&cut)),
            [
                "ask resolves the service to 10.0.0.9, expected 10.0.0.2",
                "ask cannot reach web.2 (10.0.0.70)",
                "ask cannot connect to 10.0.0.2:80: timed out"
            ]
        );
        let idle = Trial { serving: 0, ..trial() };
        assert_eq!(broken(&of_trial(&idle)), ["no task is accepting traffic: connections to the service are refused"]);
    }
}
