//! Which flows of the connection table lead where nothing should lead any more.
//!
//! A connection's translation is decided at its first packet. What is answered goes on where it was led to as long as that runs,
//! also where it drains. Until then a TCP or SCTP client tries again and again, and would be led to a node that is gone each time; a UDP
//! client that never pauses would stick to "no backend" after one came. Nobody ends the connections of a node without power: to
//! their clients it is merely silent, also to those that have asked a task at its own address.
//!
//! A connection that its server has reset is over for both ends, but Linux keeps it for ten seconds and takes a SYN from the same port for
//! a part of it (`nf_conntrack_tcp_packet` begins anew only after a FIN, or a reset by the client). That client would be led to the same
//! backend, whatever has become of it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::Protocol;

use crate::plan::NodePlan;

/// An entry of the connection table, but for those of connections that both ends have closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flow {
    /// Of which protocol.
    pub protocol: Protocol,
    /// Where the client sends to.
    pub destination: IpAddr,
    /// To which port.
    pub port: u16,
    /// Who answers.
    pub answerer: IpAddr,
    /// From which port.
    pub answer_port: u16,
    /// How far it is.
    pub stage: Stage,
}

/// How far a flow is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Nobody has answered yet.
    Asks,
    /// Packets have gone both ways.
    Stands,
    /// One end of a connection has begun to close it.
    Closes,
    /// A connection was reset.
    Reset,
}

/// A port, and an address of the host or all of them.
type PublishedAt = (Protocol, u16, Option<IpAddr>);

/// Where flows to this node's virtual addresses and published ports may lead.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FlowGuards {
    vips: BTreeMap<IpAddr, BTreeSet<IpAddr>>,
    ports: BTreeMap<PublishedAt, BTreeSet<(IpAddr, u16)>>,
    /// They answer what was led to them before.
    draining: BTreeSet<IpAddr>,
    /// Containers here.
    here: BTreeSet<IpAddr>,
    /// Tasks at other nodes that ports lead to, whether they are on a network of this node or not.
    away: BTreeSet<IpAddr>,
    /// Tasks that run, or whose containers are still here. What they leave of flows is cut when they go.
    followed: BTreeSet<IpAddr>,
    /// Those that were given up with their nodes.
    lost: BTreeSet<IpAddr>,
}

impl FlowGuards {
    /// The guards of a plan.
    pub fn of(plan: &NodePlan) -> Self {
        let mut ports: BTreeMap<PublishedAt, BTreeSet<(IpAddr, u16)>> = BTreeMap::new();
        for port in &plan.ports {
            let backends = port.backends.iter().map(|backend| (backend.ip(), backend.port()));
            ports.entry((port.protocol, port.published, port.host_address())).or_default().extend(backends);
        }
        Self {
            ports,
            vips: plan.vips.iter().map(|vip| (vip.address, vip.backends.iter().copied().collect())).collect(),
            draining: plan.draining.clone(),
            followed: plan.running.clone(),
            lost: plan.lost.clone(),
            away: plan.crossing().iter().flat_map(|(_, crossing)| crossing.away.keys().copied()).collect(),
            here: plan.attachments.iter().flat_map(|on| on.addresses.iter().copied()).collect(),
        }
    }

    /// The guards of a plan that follows this one's. A task's end may be known before its container has left the network.
    pub fn then(&self, plan: &NodePlan) -> Self {
        let mut next = Self::of(plan);
        next.followed.extend(self.followed.intersection(&next.here));
        next
    }

    /// Whether an address is a container's, a task's or a virtual one.
    pub(crate) fn knows(&self, address: &IpAddr) -> bool {
        self.vips.contains_key(address)
            || [&self.here, &self.away, &self.followed, &self.lost].iter().any(|all| all.contains(address))
    }

    /// Whether a port of this number is published, on whichever address.
    pub(crate) fn publishes(&self, protocol: Protocol, port: u16) -> bool {
        let next = self.ports.range((protocol, port, None)..).next();
        next.is_some_and(|((of, number, _), _)| (*of, *number) == (protocol, port))
    }

    /// Takes in further containers here and their ports, which it did not [know](Self::knows) nor [publish](Self::publishes).
    pub(crate) fn add(&mut self, part: &NodePlan) {
        let Self { here, ports, .. } = Self::of(part);
        self.here.extend(here);
        self.ports.extend(ports);
    }

    /// Whether nothing is guarded.
    pub fn is_empty(&self) -> bool {
        self.vips.is_empty() && self.ports.is_empty()
    }

    /// Whether flows that were right by these guards may be stale by the next ones: where a backend goes, or the first one comes.
    pub fn strand(&self, next: &Self) -> bool {
        strand(&self.vips, &next.vips) || strand(&self.ports, &next.ports)
    }

    /// Tasks that flows may still lead to, though they are no more by the [next](Self::then) guards.
    pub fn gone(&self, next: &Self) -> BTreeSet<IpAddr> {
        self.followed.difference(&next.followed).copied().collect()
    }

    /// Whether a flow should be cut, so that its next packet is balanced anew. `local` tells the host's own addresses, `gone` those of
    /// tasks that have just gone.
    pub fn is_stale(&self, flow: Flow, local: &BTreeSet<IpAddr>, gone: &BTreeSet<IpAddr>) -> bool {
        if self.lost.contains(&flow.answerer) {
            return true;
        }
        let connects = flow.protocol != Protocol::Udp;
        let drains = self.draining.contains(&flow.answerer);
        match flow.stage {
            Stage::Stands | Stage::Closes if connects => {
                return flow.destination != flow.answerer && gone.contains(&flow.answerer);
            }
            Stage::Stands if drains => return false,
            Stage::Asks if drains && connects => return false,
            _ => {}
        }
        if let Some(backends) = self.vips.get(&flow.destination) {
            return !backends.contains(&flow.answerer);
        }
        let translated = flow.destination != flow.answerer;
        if !translated && !local.contains(&flow.destination) {
            return false;
        }
        let at = |address| self.ports.get(&(flow.protocol, flow.port, address));
        let backends = at(Some(flow.destination)).or_else(|| at(None));
        backends.is_some_and(|backends| !backends.contains(&(flow.answerer, flow.answer_port)))
    }
}

fn strand<K: Ord, B: Ord>(before: &BTreeMap<K, BTreeSet<B>>, after: &BTreeMap<K, BTreeSet<B>>) -> bool {
    let stays = |(at, backends): (&K, &BTreeSet<B>)| {
        let known = before.get(at);
        known.is_some_and(|known| known == backends || !known.is_empty() && known.is_subset(backends))
    };
    !after.iter().all(stays)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::sample;

    fn flow(destination: &str, port: u16, answerer: &str, answer_port: u16) -> Flow {
        let (destination, answerer) = (destination.parse().unwrap(), answerer.parse().unwrap());
        Flow { protocol: Protocol::Udp, destination, port, answerer, answer_port, stage: Stage::Asks }
    }

    #[test]
    fn one_more_backend_strands_nobody() {
        let plan = sample::plan();
        let guards = FlowGuards::of(&plan);
        let changed = |change: fn(&mut NodePlan)| {
            let mut plan = plan.clone();
            change(&mut plan);
            guards.strand(&FlowGuards::of(&plan))
        };
        assert!(!changed(|_| ()));
        assert!(!changed(|plan| plan.vips[0].backends.push("10.1.0.9".parse().unwrap())));
        assert!(!changed(|plan| drop(plan.vips.pop())));
        assert!(changed(|plan| plan.vips[0].backends.truncate(1)));
        assert!(changed(|plan| plan.vips[1].backends.push("10.2.0.7".parse().unwrap())), "the first");
        assert!(changed(|plan| plan.ports[0].protocol = Protocol::Udp), "newly published");
    }

    #[test]
    fn only_flows_to_gone_backends_are_stale() {
        let guards = FlowGuards::of(&sample::plan());
        let (local, none) = (["192.0.2.1".parse().unwrap()].into(), BTreeSet::new());
        for (case, stale) in [
            (flow("10.1.0.2", 99, "10.1.0.5", 99), false), // a backend of the virtual address
            (flow("10.1.0.2", 99, "10.1.0.9", 99), true),  // no longer one
            (flow("10.2.0.2", 99, "10.2.0.2", 99), true),  // refused so far: try again
            (flow("192.0.2.1", 5353, "10.1.0.5", 53), false),
            (flow("192.0.2.1", 5353, "10.1.0.6", 53), true),
            (flow("192.0.2.1", 5353, "192.0.2.1", 5353), true), // from before it was published
            (flow("198.51.100.7", 5353, "198.51.100.7", 5353), false), // somebody else's server
            (flow("192.0.2.1", 53, "192.0.2.1", 53), false),
        ] {
            for stage in [Stage::Asks, Stage::Stands] {
                assert_eq!(guards.is_stale(Flow { stage, ..case }, &local, &none), stale, "{case:?}");
            }
        }
        // The same number of another protocol is another port.
        let tcp = Flow { protocol: Protocol::Tcp, ..flow("192.0.2.1", 5353, "10.1.0.6", 53) };
        assert!(!guards.is_stale(tcp, &local, &none));
    }

    #[test]
    fn who_drains_keeps_its_flows_until_it_has_ended() {
        let mut plan = sample::plan();
        let away: IpAddr = "10.1.0.9".parse().unwrap();
        let [asks, stands] = [Stage::Asks, Stage::Stands].map(|stage| {
            [Protocol::Tcp, Protocol::Sctp, Protocol::Udp].map(|protocol| Flow {
                protocol,
                stage,
                ..flow("10.1.0.2", 99, "10.1.0.9", 99)
            })
        });
        let mut guards = FlowGuards::of(&plan);
        let mut next = |change: fn(&mut NodePlan, IpAddr)| {
            change(&mut plan, away);
            let next = guards.then(&plan);
            let gone = std::mem::replace(&mut guards, next).gone(&guards);
            let stale = |flow| guards.is_stale(flow, &BTreeSet::new(), &gone);
            (gone.len(), asks.map(stale), stands.map(stale))
        };
        // A connection that stands is nobody's who was never known to be anywhere.
        assert_eq!(next(|_, _| ()), (0, [true; 3], [false, false, true]));
        let begins = |plan: &mut NodePlan, away: IpAddr| {
            plan.vips[0].backends.push(away);
            plan.running = plan.vips[0].backends.iter().copied().collect();
        };
        assert_eq!(next(begins), (0, [false; 3], [false; 3]));
        // An answer may be on its way from who has just left the balancer; a datagram that nobody answered is better led elsewhere.
        let drains = |plan: &mut NodePlan, away: IpAddr| {
            plan.vips[0].backends.pop();
            plan.draining.insert(away);
        };
        assert_eq!(next(drains), (0, [false, false, true], [false; 3]));
        let ends = |plan: &mut NodePlan, away: IpAddr| {
            plan.vips.iter_mut().for_each(|vip| vip.backends.retain(|backend| *backend != away));
            plan.draining.remove(&away);
            plan.running.remove(&away);
        };
        assert_eq!(next(ends), (1, [true; 3], [true; 3]));
        // One that goes at once, as its node has; and one that is only led to no more.
        assert_eq!(next(begins).0, 0);
        assert_eq!(next(ends), (1, [true; 3], [true; 3]));
        assert_eq!(next(begins).0, 0);
        assert_eq!(next(|plan, _| plan.vips.clear()), (0, [false; 3], [false; 3]));
        // One that is here is gone when its container is.
        assert_eq!(next(ends).0, 1);
        assert_eq!(next(|plan, _| plan.running.clear()).0, 0);
        assert_eq!(next(|plan, _| plan.attachments.clear()).0, 2);
    }

    #[test]
    fn a_connection_that_was_reset_keeps_nobody_at_its_backend() {
        let mut plan = sample::plan();
        let address = "10.1.0.9".parse().unwrap();
        let stale = |plan: &NodePlan, gone: &[IpAddr]| {
            [Stage::Closes, Stage::Reset].map(|stage| {
                let flow = Flow { protocol: Protocol::Tcp, stage, ..flow("10.1.0.2", 99, "10.1.0.9", 99) };
                FlowGuards::of(plan).is_stale(flow, &BTreeSet::new(), &gone.iter().copied().collect())
            })
        };
        assert_eq!(stale(&plan, &[address]), [true; 2]);
        plan.draining.insert(address);
        assert_eq!(stale(&plan, &[]), [false, true], "who has said all may still wait for an answer");
        plan.draining.clear();
        plan.vips[0].backends.push(address);
        assert_eq!(stale(&plan, &[]), [false; 2]);
    }

    #[test]
    fn who_was_given_up_with_its_node_keeps_no_flow() {
        let mut plan = sample::plan();
        let address = "10.1.0.9".parse().unwrap();
        let stale = |plan: &NodePlan| {
            [Protocol::Tcp, Protocol::Udp].map(|protocol| {
                let direct = Flow { protocol, stage: Stage::Stands, ..flow("10.1.0.9", 99, "10.1.0.9", 99) };
                FlowGuards::of(plan).is_stale(direct, &BTreeSet::new(), &BTreeSet::new())
            })
        };
        assert_eq!(stale(&plan), [false; 2]);
        plan.lost.insert(address);
        assert_eq!(stale(&plan), [true; 2]);
    }
}
