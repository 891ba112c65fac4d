//! Decides which conntrack entries point to a backend that should no longer receive their traffic.
//!
//! A connection's NAT mapping is fixed by its first packet. Once the backend has replied, the flow stays with it for as
//! long as it runs, even while it drains. Other entries must be deleted:
//! - A TCP or SCTP client that retransmits its handshake would be sent to the same dead node each time.
//! - A UDP client that never pauses would keep its "no backend" entry after a backend appears.
//! - A node that loses power does not close its connections. Its clients see only silence, including those that
//!   connected directly to a task's address.
//! - After a server resets a connection, Linux keeps the entry for ten seconds and treats a SYN from the same port as
//!   part of it (`nf_conntrack_tcp_packet` starts over only after a FIN, or a reset by the client). That client would
//!   be sent to the same backend, even if the backend has been removed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::Protocol;

use crate::plan::NodePlan;

/// A conntrack entry. Connections that both sides have closed are not represented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flow {
    pub protocol: Protocol,
    /// The original destination address, before DNAT.
    pub destination: IpAddr,
    /// The original destination port.
    pub port: u16,
    /// The source address of replies, which is the backend's address after DNAT.
    pub answerer: IpAddr,
    /// The source port of replies.
    pub answer_port: u16,
    pub stage: Stage,
}

/// The state of a conntrack entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// No reply has been seen yet.
    Asks,
    /// Packets have been seen in both directions.
    Stands,
    /// One side has started to close the connection.
    Closes,
    /// The connection was reset.
    Reset,
}

/// A published port's protocol, number and host address. `None` means all addresses.
type PublishedAt = (Protocol, u16, Option<IpAddr>);

/// The valid backends of this node's VIPs and published ports, used to detect stale conntrack entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FlowGuards {
    vips: BTreeMap<IpAddr, BTreeSet<IpAddr>>,
    ports: BTreeMap<PublishedAt, BTreeSet<(IpAddr, u16)>>,
    /// Draining backends, which still serve their existing flows.
    draining: BTreeSet<IpAddr>,
    /// The addresses of local containers.
    here: BTreeSet<IpAddr>,
    /// The backends of published ports on other nodes, whether or not this node has their network.
    away: BTreeSet<IpAddr>,
    /// Tasks that are running or still have a local container. Their remaining flows are deleted when they are removed.
    followed: BTreeSet<IpAddr>,
    /// Orphaned tasks on nodes that are down.
    lost: BTreeSet<IpAddr>,
}

impl FlowGuards {
    /// Builds the guards from a plan.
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

    /// Builds the guards for the next plan. A stopped task remains tracked until its container has left the network.
    pub fn then(&self, plan: &NodePlan) -> Self {
        let mut next = Self::of(plan);
        next.followed.extend(self.followed.intersection(&next.here));
        next
    }

    /// Returns whether `address` belongs to a container, a task or a VIP.
    pub(crate) fn knows(&self, address: &IpAddr) -> bool {
        self.vips.contains_key(address)
            || [&self.here, &self.away, &self.followed, &self.lost].iter().any(|all| all.contains(address))
    }

    /// Returns whether the port is published on any address.
    pub(crate) fn publishes(&self, protocol: Protocol, port: u16) -> bool {
        let next = self.ports.range((protocol, port, None)..).next();
        next.is_some_and(|((of, number, _), _)| (*of, *number) == (protocol, port))
    }

    /// Adds new local containers and their published ports. Neither their addresses nor their ports may be in the
    /// guards yet.
    pub(crate) fn add(&mut self, part: &NodePlan) {
        let Self { here, ports, .. } = Self::of(part);
        self.here.extend(here);
        self.ports.extend(ports);
    }

    /// Returns whether there are no VIPs and no published ports.
    pub fn is_empty(&self) -> bool {
        self.vips.is_empty() && self.ports.is_empty()
    }

    /// Returns whether changing to `next` can make existing flows stale. This happens when a backend is removed, or a
    /// VIP or port gets its first backend.
    pub fn strand(&self, next: &Self) -> bool {
        strand(&self.vips, &next.vips) || strand(&self.ports, &next.ports)
    }

    /// Returns the tracked tasks that `next` no longer has. Flows may still point to them.
    pub fn gone(&self, next: &Self) -> BTreeSet<IpAddr> {
        self.followed.difference(&next.followed).copied().collect()
    }

    /// Returns whether a conntrack entry should be deleted, so that the flow's next packet is load-balanced again.
    ///
    /// `local` holds the host's own addresses, and `gone` the addresses of tasks that were just removed.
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
        assert!(changed(|plan| plan.vips[1].backends.push("10.2.0.7".parse().unwrap())), "first backend of a VIP");
        assert!(changed(|plan| plan.ports[0].protocol = Protocol::Udp), "newly published");
    }

    #[test]
    fn only_flows_to_gone_backends_are_stale() {
        let guards = FlowGuards::of(&sample::plan());
        let (local, none) = (["192.0.2.1".parse().unwrap()].into(), BTreeSet::new());
        for (case, stale) in [
            (flow("10.1.0.2", 99, "10.1.0.5", 99), false), // a backend of the VIP
            (flow("10.1.0.2", 99, "10.1.0.9", 99), true),  // no longer a backend
            (flow("10.2.0.2", 99, "10.2.0.2", 99), true),  // refused so far, must be balanced again
            (flow("192.0.2.1", 5353, "10.1.0.5", 53), false),
            (flow("192.0.2.1", 5353, "10.1.0.6", 53), true),
            (flow("192.0.2.1", 5353, "192.0.2.1", 5353), true), // from before the port was published
            (flow("198.51.100.7", 5353, "198.51.100.7", 5353), false), // an external server
            (flow("192.0.2.1", 53, "192.0.2.1", 53), false),
        ] {
            for stage in [Stage::Asks, Stage::Stands] {
                assert_eq!(guards.is_stale(Flow { stage, ..case }, &local, &none), stale, "{case:?}");
            }
        }
        // The same port number with another protocol is a different port.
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
        // An established connection to a backend that was never tracked is not stale.
        assert_eq!(next(|_, _| ()), (0, [true; 3], [false, false, true]));
        let begins = |plan: &mut NodePlan, away: IpAddr| {
            plan.vips[0].backends.push(away);
            plan.running = plan.vips[0].backends.iter().copied().collect();
        };
        assert_eq!(next(begins), (0, [false; 3], [false; 3]));
        // A draining backend's reply may still be in flight. An unreplied UDP flow should move to another backend.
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
        // A backend that is removed without draining, as when its node fails. Then a backend whose VIP is removed while
        // it runs.
        assert_eq!(next(begins).0, 0);
        assert_eq!(next(ends), (1, [true; 3], [true; 3]));
        assert_eq!(next(begins).0, 0);
        assert_eq!(next(|plan, _| plan.vips.clear()), (0, [false; 3], [false; 3]));
        // A local task counts as removed only when its container is detached.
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
        assert_eq!(stale(&plan, &[]), [false, true], "a half-closed client may still be waiting for a reply");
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
