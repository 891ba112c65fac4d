//! Decides the cluster, roles and addresses from what was observed. Pure.
//!
//! Nothing is remembered between two runs, so a run continues wherever the previous one stopped.

use std::net::IpAddr;

use model::{Node, NodeRole, NodeState};

use super::Failure;

/// The number of managers that a cluster gets once it has enough servers.
pub const MANAGERS: usize = 3;

/// The largest difference between a server's clock and the client's, in seconds.
const CLOCK_OFFSET_MAX: u64 = 60;

/// What was observed on a server.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// The SSH target.
    pub name: String,
    /// Identifies the machine, whatever its name.
    pub machine: String,
    pub hostname: String,
    pub architecture: String,
    pub is_linux_with_systemd: bool,
    pub clock_offset_seconds: u64,
    pub is_service_active: bool,
    /// Whether the disk has a cluster membership.
    pub has_joined: bool,
    /// Whether the disk has containers or volumes.
    pub has_data: bool,
    pub daemon: Daemon,
}

/// The state of a server's daemon.
#[derive(Debug, Clone, Default)]
pub enum Daemon {
    #[default]
    Missing,
    Stopped,
    Standalone,
    Member(Membership),
}

/// A server's place in a cluster, by ID.
#[derive(Debug, Clone)]
pub struct Membership {
    pub cluster: String,
    pub node: String,
    pub role: NodeRole,
}

impl Facts {
    /// Returns the server's membership, if its daemon reports one.
    pub fn membership(&self) -> Option<&Membership> {
        match &self.daemon {
            Daemon::Member(membership) => Some(membership),
            _ => None,
        }
    }

    fn obstacle(&self, cluster: Option<&str>) -> Option<String> {
        let offset = self.clock_offset_seconds;
        Some(match &self.daemon {
            Daemon::Member(own) if Some(own.cluster.as_str()) == cluster => return None,
            Daemon::Member(_) => "it is in another cluster. To move it, run `orca swarm leave` on it. To use that \
                                  cluster, list only its servers and add --cluster NAME"
                .into(),
            _ if !self.is_linux_with_systemd => {
                "it does not run Linux with systemd; start `orca daemon` from its init, and use \
                 `orca swarm join --token TOKEN HOST`"
                    .into()
            }
            Daemon::Missing if self.is_service_active => {
                "orca.service runs a binary that is not on the PATH; link /usr/local/bin/orca to it".into()
            }
            Daemon::Missing | Daemon::Stopped if self.has_joined => {
                "it has joined a cluster, but its daemon does not respond; run `systemctl start orca` on it".into()
            }
            Daemon::Standalone if !self.is_service_active => {
                "its daemon runs outside systemd; stop it with `fuser -k -TERM /var/lib/orca/daemon.lock`".into()
            }
            _ if offset > CLOCK_OFFSET_MAX => format!(
                "its clock differs from this machine's by {offset} s; correct the wrong one, for example with \
                 `timedatectl set-ntp true`"
            ),
            _ => return None,
        })
    }
}

/// Returns why servers cannot be in the `selected` cluster, or else in that of the first member among them.
pub fn obstacles(servers: &[&Facts], selected: Option<&str>) -> Vec<Failure> {
    let cluster = selected.or(servers.iter().find_map(|server| Some(server.membership()?.cluster.as_str())));
    let mut failures = Vec::new();
    for (index, server) in servers.iter().enumerate() {
        let reason = match servers[..index].iter().find(|other| other.machine == server.machine) {
            Some(other) => Some(format!("it is the same machine as {}; list it once", other.name)),
            None => server.obstacle(cluster),
        };
        failures.extend(reason.map(|reason| Failure::new(&server.name, "check", reason)));
    }
    failures
}

/// Returns the new servers whose hostname one of the `nodes` or an earlier server has. Commands and constraints name
/// nodes by it.
pub fn namesakes(servers: &[&Facts], nodes: &[Node]) -> Vec<Failure> {
    let rename = "give it another one with `hostnamectl set-hostname NAME`, and restart its daemon if it has one";
    let mut failures = Vec::new();
    for (index, server) in servers.iter().enumerate().filter(|(_, server)| server.membership().is_none()) {
        let name = &server.hostname;
        let node = nodes.iter().find(|node| node.description.hostname == *name);
        let reason = match (node, servers[..index].iter().find(|other| other.hostname == *name)) {
            (Some(Node { id, state: NodeState::Down, .. }), _) => format!(
                "node {id}, which is down, has the same hostname {name}. If this server replaces it, first run \
                 `orca node retire {id}`. If it is that server and still has its volumes, first run \
                 `orca node rm --keep-volumes {id}`. Otherwise {rename}"
            ),
            (Some(node), _) => format!("node {} has the same hostname {name}; {rename}", node.id),
            (None, Some(other)) => format!("{} has the same hostname {name}; {rename}", other.name),
            (None, None) => continue,
        };
        failures.push(Failure::new(&server.name, "check", reason));
    }
    failures
}

/// Returns how many of `new` servers become managers of a cluster that has `managers`.
///
/// A worker is never promoted, because it may be a worker to keep the cluster's secrets away from it.
pub fn new_managers(managers: usize, new: usize, role: Option<NodeRole>) -> usize {
    match role {
        Some(NodeRole::Manager) => new,
        Some(NodeRole::Worker) => 0,
        None if managers < MANAGERS && managers + new >= MANAGERS => MANAGERS - managers,
        None => new.min(1 - managers % 2),
    }
}

/// Removes the addresses that no other machine can use, and duplicates.
///
/// If peers will test them, private addresses move to the front and IPv6 to the back. Otherwise the order stays,
/// because a private address may belong to a container bridge.
pub fn candidates(addresses: impl Iterator<Item = IpAddr>, has_peers: bool) -> Vec<IpAddr> {
    let mut usable = Vec::new();
    for ip in addresses {
        let is_link_local = match ip {
            IpAddr::V4(four) => four.is_link_local(),
            IpAddr::V6(six) => six.is_unicast_link_local(),
        };
        if !is_link_local && !ip.is_loopback() && !usable.contains(&ip) {
            usable.push(ip);
        }
    }

    if has_peers {
        usable.sort_by_key(|ip| (ip.is_ipv6(), !matches!(ip, IpAddr::V4(four) if four.is_private())));
    }
    usable
}

/// Returns the first address without a problem, or else the problems.
pub fn advertised(tested: Vec<(IpAddr, Option<String>)>) -> Result<IpAddr, String> {
    let mut problems = Vec::new();
    for (ip, problem) in tested {
        let Some(problem) = problem else { return Ok(ip) };
        problems.push(problem);
    }
    Err(problems.join(", and "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blank(name: &str) -> Facts {
        Facts { name: name.into(), machine: name.into(), is_linux_with_systemd: true, ..Facts::default() }
    }

    fn member(name: &str, cluster: &str) -> Facts {
        let membership = Membership { cluster: cluster.into(), node: name.into(), role: NodeRole::Manager };
        Facts { daemon: Daemon::Member(membership), ..blank(name) }
    }

    #[test]
    fn managers_are_odd_wherever_a_run_is_interrupted() {
        assert_eq!([1, 2, 3, 4, 9].map(|new| new_managers(0, new, None)), [1, 1, 3, 3, 3]);

        for (before, new) in (0..7).flat_map(|before| (1..7).map(move |new| (before, new))) {
            let added = new_managers(before, new, None);
            assert_eq!((before + added) % 2, 1, "{before} + {new}");

            for joined in 0..=new {
                let done = added.min(joined);
                assert_eq!(done + new_managers(before + done, new - joined, None), added, "{before} + {new}");
            }
        }
    }

    #[test]
    fn unsuitable_servers_are_named() {
        let first = member("one", "a");
        assert!(obstacles(&[&blank("two"), &first], None).is_empty());
        assert_eq!(obstacles(&[&first], Some("b")).len(), 1);

        for (second, words) in [
            (member("two", "b"), "another cluster"),
            (Facts { machine: "one".into(), ..blank("two") }, "same machine as one"),
            (Facts { is_linux_with_systemd: false, ..blank("two") }, "with systemd"),
            (Facts { clock_offset_seconds: 90, ..blank("two") }, "by 90 s"),
            (Facts { daemon: Daemon::Stopped, has_joined: true, ..blank("two") }, "does not respond"),
            (Facts { daemon: Daemon::Standalone, ..blank("two") }, "outside systemd"),
        ] {
            let message = obstacles(&[&first, &second], None)[0].to_string();
            assert!(message.starts_with("two: "), "{message}");
            assert!(message.contains(words), "{message}");
        }
    }

    #[test]
    fn hostname_of_a_node_or_of_another_server_is_refused() {
        let named = |name: &str, hostname: &str| Facts { hostname: hostname.into(), ..blank(name) };
        let node = |state| {
            let description = model::NodeDescription { hostname: "web".into(), ..Default::default() };
            Node::new(model::NodeId::from_random(1), model::Meta::default(), description, state)
        };
        let message = |servers: &[&Facts], nodes: &[Node]| namesakes(servers, nodes)[0].to_string();

        let new = named("one", "web");
        assert!(message(&[&new], &[node(NodeState::Ready)]).contains("hostnamectl"));
        assert!(message(&[&new], &[node(NodeState::Down)]).contains("orca node retire"));
        assert!(message(&[&new, &named("two", "web")], &[]).starts_with("two: "));

        let joined = Facts { hostname: "web".into(), ..member("one", "a") };
        assert!(namesakes(&[&joined, &named("two", "db")], &[node(NodeState::Ready)]).is_empty());
    }

    #[test]
    fn private_address_is_preferred_only_if_peers_reach_it() {
        let all = ["127.0.0.1", "fe80::1", "203.0.113.1", "2001:db8::1", "172.17.0.1", "203.0.113.1"];
        let all: [IpAddr; 6] = all.map(|text| text.parse().unwrap());
        let [_, _, public, six, private, _] = all;
        assert_eq!(candidates(all.into_iter(), true), [private, public, six]);
        assert_eq!(candidates(all.into_iter(), false), [public, six, private]);

        assert_eq!(advertised(vec![(private, Some("blocked".into())), (public, None), (six, None)]), Ok(public));
        assert_eq!(advertised(vec![(private, Some("blocked".into()))]), Err("blocked".to_owned()));
    }
}
