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
    let advice = "it is put right within seconds; if it happens again, `orca events --filter type=daemon` tells when, and whoever \
                  changes it has to leave names that begin with `o` and `orca_` alone";
    let mut all: Vec<_> =
        differences.iter().map(|difference| Finding::broken("kernel", "", difference.to_string(), advice)).collect();
    if all.is_empty() {
        all.push(Finding::fine("kernel", "", "devices, addresses, routes and the packet filter are as they should be"));
    }
    all.extend(guarded.map(|words| Finding::fine("firewall", "", words)));
    let advice = "let them through there, and ask again";
    all.extend(warnings.iter().map(|warning| Finding::broken("firewall", "", warning, advice)));
    all
}

/// Reports the assignments that this node cannot apply.
pub fn of_assignments(shortcomings: &[String]) -> impl Iterator<Item = Finding> {
    let advice = "change what it names: a subnet, an address or a port that two want, or the number of tasks";
    shortcomings.iter().map(move |what| Finding::broken("network", "", what, advice))
}

/// Returns a finding if the conntrack table is at least 95% full.
pub fn of_connections(used: u64, most: u64) -> Option<Finding> {
    let is_full = used >= most - most / 20;
    let what = format!(
        "the kernel remembers {used} connections of {most} at most: new ones are refused when there is no room"
    );
    let advice = format!(
        "raise it: `sysctl -w net.netfilter.nf_conntrack_max={}`; `conntrack -L` shows whose they are",
        most.saturating_mul(2)
    );
    is_full.then(|| Finding::broken("kernel", "", what, advice))
}

/// Reports whether each mesh peer responds.
pub fn of_mesh(peers: &BTreeMap<NodeId, model::MeshEnd>, states: &Result<Vec<PeerState>, String>) -> Vec<Finding> {
    let states = match states {
        Ok(states) => states,
        Err(reason) => {
            let advice = "restart the daemon, which starts netd anew if need be";
            return vec![Finding::broken("mesh", "", format!("netd does not tell of it: {reason}"), advice)];
        }
    };
    let find = |end: &model::MeshEnd| states.iter().find(|state| state.key == end.key);
    let finding = |(node, end): (&NodeId, &model::MeshEnd)| {
        let at = find(end).map_or_else(|| end.endpoint(), |state| state.endpoint);
        if find(end).is_some_and(|state| state.answers) {
            return Finding::fine("mesh", node.to_string(), format!("it answers at {at}"));
        }
        let heard = find(end).and_then(|state| state.heard);
        let last = heard.map_or("not once lately".into(), |ms| format!("last {} s ago", ms / 1000));
        let advice = format!(
            "let UDP port {} through between the two nodes, both ways, and see that the daemon runs there and that {} is its address",
            at.port(),
            at.ip()
        );
        Finding::broken("mesh", node.to_string(), format!("it does not answer at {at}, UDP ({last})"), advice)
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
            return vec![Finding::broken("container", name, reason, format!("restart it: `orca restart {name}`"))];
        }
    };
    let mut all = Vec::new();
    let restart = format!("restart it (`orca restart {name}`), or see what in it changes its network");
    let mut has = Vec::new();
    for (on, has_way_out) in attachments {
        let Some(found) = inside.devices.get(&on.interface) else {
            let what = format!("its device {} is gone, or switched off", on.interface);
            all.push(Finding::broken("container", name, what, &restart));
            continue;
        };
        for address in &on.addresses {
            if found.contains(address) {
                has.push(address.to_string());
            } else {
                let what = format!("its device {} has lost its address {address}", on.interface);
                all.push(Finding::broken("container", name, what, &restart));
            }
        }
        for family in on.ways_out.iter().filter(|family| *has_way_out && !inside.ways_out.contains(family)) {
            let word = if *family == Family::V4 { "IPv4" } else { "IPv6" };
            all.push(Finding::broken("container", name, format!("it has no default route for {word}"), &restart));
        }
    }
    if all.is_empty() {
        all.push(Finding::fine("container", name, format!("it has {}", has.join(", "))));
    }
    all.extend(ports.iter().map(|port| of_port(name, *port, &inside.listeners)));
    if *is_unhealthy {
        let advice = format!("`orca inspect -f '{{{{json .State.Health}}}}' {name}` shows what the check says");
        all.push(Finding::broken("health", name, "its health check fails, and so no traffic is led to it", advice));
    }
    all
}

fn of_port(name: &str, (protocol, port): (Protocol, u16), listeners: &BTreeSet<(Protocol, SocketAddr)>) -> Finding {
    let same = || listeners.iter().filter(|(of, _)| *of == protocol).map(|(_, address)| address);
    let on_port = || same().filter(|address| address.port() == port);
    if on_port().any(|address| !address.ip().is_loopback()) {
        return Finding::fine("port", name, format!("it listens at {port}/{protocol}"));
    }
    if let Some(address) = on_port().next() {
        let advice = format!("have it listen at 0.0.0.0:{port} instead");
        return Finding::broken(
            "port",
            name,
            format!("it listens at {address} only, where nobody else reaches it"),
            advice,
        );
    }
    let others: BTreeSet<String> =
        same().filter(|address| !address.ip().is_loopback()).map(|address| address.port().to_string()).collect();
    let advice = match others.len() {
        0 => "see its log: it may not have started to listen yet, or have failed to".to_owned(),
        _ => format!("publish the port that it does listen at: {}", others.into_iter().collect::<Vec<_>>().join(", ")),
    };
    Finding::broken("port", name, format!("nothing in it listens at {port}/{protocol}, which is published"), advice)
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
            Finding::fine("names", service, format!("{asker} is told that it is at {}", list(told)))
        }
        Ok(told) => {
            let what = format!("{asker} is told that it is at {}, and it is at {}", list(told), list(wanted));
            Finding::broken(
                "names",
                service,
                what,
                "ask again: names are told anew within 30 s; else restart the daemon",
            )
        }
        Err(reason) => {
            let advice = format!("a program or packet filter in {asker} may keep it from 127.0.0.11: restart {asker}");
            Finding::broken("names", service, format!("{asker} gets no answer from its name server: {reason}"), advice)
        }
    });
    if *serving == 0 {
        let advice = format!("`orca why {service}` says why");
        all.push(Finding::broken(
            "service",
            service,
            "none of its tasks serves: connections to it are refused",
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
                format!("packets of {length} bytes from {asker} are lost on their way to {task} ({address}); shorter ones are not"),
                format!(
                    "what lies between the nodes lets only shorter ones through: give the device that they reach each other by a \
                     lower MTU, or this network (`-o com.docker.network.driver.mtu={}`)",
                    length.saturating_sub(80)
                ),
            )),
            Some(_) => all.push(Finding::broken(
                "path",
                service,
                format!("nothing from {asker} comes to {task} ({address})"),
                "see what is said of its node, and of the mesh with it",
            )),
        }
    }
    if reached > 0 {
        all.push(Finding::fine("path", service, format!("{asker} reaches {reached} of {} tasks", tasks.len())));
    }
    all.extend(connections.iter().map(|(to, failed)| match failed {
        None => Finding::fine("balance", service, format!("{asker} is connected by {to}")),
        Some(reason) => {
            let advice = "see what is said of its tasks' ports and health";
            Finding::broken("balance", service, format!("{asker} is not connected by {to}: {reason}"), advice)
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
                "it does not answer at 192.0.2.2:2378, UDP (last 90 s ago)",
                "it does not answer at 192.0.2.3:2378, UDP (not once lately)"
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
            (|inside| inside.devices.clear(), "its device eth0 is gone, or switched off"),
            (
                |inside| inside.devices.values_mut().for_each(BTreeSet::clear),
                "its device eth0 has lost its address 10.0.0.5",
            ),
            (|inside| inside.ways_out.clear(), "it has no default route for IPv4"),
            (|inside| inside.listeners.clear(), "nothing in it listens at 80/tcp, which is published"),
            (
                |inside| inside.listeners = [(Protocol::Tcp, "127.0.0.1:80".parse().unwrap())].into(),
                "it listens at 127.0.0.1:80 only, where nobody else reaches it",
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
        assert!(
            broken(&of_trial(&short))[0].starts_with("packets of 1420 bytes from ask are lost on their way to web.2")
        );
        let mut cut = trial();
        cut.answered.retain(|(to, _)| *to != ip("10.0.0.70"));
        cut.told = Ok([ip("10.0.0.9")].into());
        cut.connections[0].1 = Some("timed out".into());
        assert_eq!(
            broken(&of_trial(&cut)),
            [
                "ask is told that it is at 10.0.0.9, and it is at 10.0.0.2",
                "nothing from ask comes to web.2 (10.0.0.70)",
                "ask is not connected by 10.0.0.2:80: timed out"
            ]
        );
        let idle = Trial { serving: 0, ..trial() };
        assert_eq!(broken(&of_trial(&idle)), ["none of its tasks serves: connections to it are refused"]);
    }
}
