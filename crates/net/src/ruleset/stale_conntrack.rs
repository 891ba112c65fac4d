//! Decides which conntrack entries point to a backend that should no longer receive their traffic.
//!
//! A connection's NAT mapping is fixed by its first packet. Once a backend has replied, the flow stays with that
//! backend until the backend stops, even while it drains. Other entries must be deleted, for these reasons:
//! - A TCP or SCTP client that retransmits its handshake would be sent to the same dead node each time.
//! - A UDP client that never pauses would keep its "no backend" entry after a backend appears.
//! - A node that loses power does not close its connections. Its clients get no response, including those that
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
    pub reply_source: IpAddr,
    /// The source port of replies.
    pub reply_port: u16,
    pub state: FlowState,
}

/// The state of a conntrack entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlowState {
    /// No reply has been seen yet.
    Unreplied,
    /// Packets have been seen in both directions.
    Established,
    /// One side has started to close the connection.
    Closing,
    /// The connection was reset.
    Reset,
}

/// A published port's protocol, number and host address. `None` means all addresses.
type PortKey = (Protocol, u16, Option<IpAddr>);

/// The valid backends of this node's VIPs and published ports, used to detect stale conntrack entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FlowGuards {
    vips: BTreeMap<IpAddr, BTreeSet<IpAddr>>,
    vip_ports: BTreeMap<PortKey, BTreeSet<(IpAddr, u16)>>,
    ports: BTreeMap<PortKey, BTreeSet<(IpAddr, u16)>>,
    /// Draining backends, which still serve their existing flows.
    draining: BTreeSet<IpAddr>,
    /// The addresses of local containers.
    local: BTreeSet<IpAddr>,
    /// The backends of published ports on other nodes, whether or not this node has their network.
    remote: BTreeSet<IpAddr>,
    /// The addresses of tasks that are running or still have a local container. When such a task is removed, its
    /// remaining conntrack entries are deleted.
    tracked: BTreeSet<IpAddr>,
    /// Orphaned tasks on nodes that are down.
    orphaned: BTreeSet<IpAddr>,
}

impl FlowGuards {
    /// Collects the valid backends and task addresses from `plan`.
    pub fn from_plan(plan: &NodePlan) -> Self {
        let mut ports: BTreeMap<PortKey, BTreeSet<(IpAddr, u16)>> = BTreeMap::new();
        for port in &plan.ports {
            let backends = port.backends.iter().map(|backend| (backend.ip(), backend.port()));
            ports.entry((port.protocol, port.published, port.host_address())).or_default().extend(backends);
        }

        let mut vip_ports = BTreeMap::new();
        for vip in &plan.vips {
            for port in &vip.ports {
                let backends = BTreeSet::from_iter(port.backends.iter().map(|backend| (backend.ip(), backend.port())));
                vip_ports.insert((port.protocol, port.port, Some(vip.address)), backends);
            }
        }

        Self {
            ports,
            vip_ports,
            vips: plan.vips.iter().map(|vip| (vip.address, vip.backends.iter().copied().collect())).collect(),
            draining: plan.draining.clone(),
            tracked: plan.running.clone(),
            orphaned: plan.orphaned_addresses.clone(),
            remote: plan.ingress().iter().flat_map(|(_, ingress)| ingress.remote_backends.keys().copied()).collect(),
            local: plan.attachments.iter().flat_map(|attachment| attachment.addresses.iter().copied()).collect(),
        }
    }

    /// Returns the state for the next `plan`, like [`Self::from_plan`]. A stopped task stays tracked until its
    /// container has left the network.
    pub fn updated(&self, plan: &NodePlan) -> Self {
        let mut next = Self::from_plan(plan);
        next.tracked.extend(self.tracked.intersection(&next.local));
        next
    }

    /// Returns whether `address` belongs to a container, a task or a VIP.
    pub(crate) fn has_address(&self, address: &IpAddr) -> bool {
        self.vips.contains_key(address)
            || [&self.local, &self.remote, &self.tracked, &self.orphaned].iter().any(|all| all.contains(address))
    }

    /// Returns whether the port is published on any address.
    pub(crate) fn publishes(&self, protocol: Protocol, port: u16) -> bool {
        let next = self.ports.range((protocol, port, None)..).next();
        next.is_some_and(|((of, number, _), _)| (*of, *number) == (protocol, port))
    }

    /// Adds the containers and published ports of the partial plan `part`. Their addresses and ports must all be new.
    pub(crate) fn add(&mut self, part: &NodePlan) {
        let Self { local, ports, .. } = Self::from_plan(part);
        self.local.extend(local);
        self.ports.extend(ports);
    }

    /// Returns whether there are no VIPs and no published ports.
    pub fn is_empty(&self) -> bool {
        self.vips.is_empty() && self.ports.is_empty()
    }

    /// Returns whether changing to `next` can make existing flows stale. This happens when a backend is removed, or a
    /// VIP or port gets its first backend.
    pub fn may_invalidate_flows(&self, next: &Self) -> bool {
        backends_invalidated(&self.vips, &next.vips)
            || backends_invalidated(&self.ports, &next.ports)
            || backends_invalidated(&self.vip_ports, &next.vip_ports)
            || self.vip_ports.keys().any(|port| !next.vip_ports.contains_key(port))
    }

    /// Returns the addresses of the tasks that `self` tracks and `next` does not. Conntrack entries may still point to
    /// these tasks.
    pub fn removed_tasks(&self, next: &Self) -> BTreeSet<IpAddr> {
        self.tracked.difference(&next.tracked).copied().collect()
    }

    /// Returns whether a conntrack entry should be deleted, so that the flow's next packet is load-balanced again.
    ///
    /// `local` holds the host's own addresses, and `removed` the addresses of tasks that were just removed.
    pub fn is_stale(&self, flow: Flow, local: &BTreeSet<IpAddr>, removed: &BTreeSet<IpAddr>) -> bool {
        if self.orphaned.contains(&flow.reply_source) {
            return true;
        }

        let is_connection = flow.protocol != Protocol::Udp;
        let is_draining = self.draining.contains(&flow.reply_source);
        match flow.state {
            FlowState::Established | FlowState::Closing if is_connection => {
                return flow.destination != flow.reply_source && removed.contains(&flow.reply_source);
            }
            FlowState::Established if is_draining => return false,
            FlowState::Unreplied if is_draining && is_connection => return false,
            _ => {}
        }

        let mapped = self.vip_ports.get(&(flow.protocol, flow.port, Some(flow.destination)));
        if let Some(backends) = mapped.filter(|backends| !backends.is_empty()) {
            return !backends.contains(&(flow.reply_source, flow.reply_port));
        }
        if let Some(backends) = self.vips.get(&flow.destination) {
            return !backends.contains(&flow.reply_source);
        }

        let translated = flow.destination != flow.reply_source;
        if !translated && !local.contains(&flow.destination) {
            return false;
        }

        let at = |address| self.ports.get(&(flow.protocol, flow.port, address));
        let backends = at(Some(flow.destination)).or_else(|| at(None));
        backends.is_some_and(|backends| !backends.contains(&(flow.reply_source, flow.reply_port)))
    }
}

fn backends_invalidated<K: Ord, B: Ord>(before: &BTreeMap<K, BTreeSet<B>>, after: &BTreeMap<K, BTreeSet<B>>) -> bool {
    let stays = |(at, backends): (&K, &BTreeSet<B>)| {
        let known = before.get(at);
        known.is_some_and(|known| known == backends || !known.is_empty() && known.is_subset(backends))
    };
    !after.iter().all(stays)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixtures;

    fn flow(destination: &str, port: u16, reply_source: &str, reply_port: u16) -> Flow {
        let destination = destination.parse().unwrap();
        let reply_source = reply_source.parse().unwrap();
        Flow { protocol: Protocol::Udp, destination, port, reply_source, reply_port, state: FlowState::Unreplied }
    }

    #[test]
    fn adding_a_second_backend_does_not_invalidate_flows() {
        let plan = fixtures::plan();
        let guards = FlowGuards::from_plan(&plan);
        let changed = |change: fn(&mut NodePlan)| {
            let mut plan = plan.clone();
            change(&mut plan);
            guards.may_invalidate_flows(&FlowGuards::from_plan(&plan))
        };
        assert!(!changed(|_| ()));
        assert!(!changed(|plan| plan.vips[0].backends.push("10.1.0.9".parse().unwrap())));
        assert!(!changed(|plan| drop(plan.vips.pop())));
        assert!(changed(|plan| plan.vips[0].backends.truncate(1)));
        assert!(changed(|plan| plan.vips[1].backends.push("10.2.0.7".parse().unwrap())), "first backend of a VIP");
        assert!(changed(|plan| plan.ports[0].protocol = Protocol::Udp), "newly published");
    }

    #[test]
    fn only_flows_to_removed_backends_are_stale() {
        let guards = FlowGuards::from_plan(&fixtures::plan());
        let local = ["192.0.2.1".parse().unwrap()].into();
        let none = BTreeSet::new();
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
            for state in [FlowState::Unreplied, FlowState::Established] {
                assert_eq!(guards.is_stale(Flow { state, ..case }, &local, &none), stale, "{case:?}");
            }
        }

        // The same port number with another protocol is a different port.
        let tcp = Flow { protocol: Protocol::Tcp, ..flow("192.0.2.1", 5353, "10.1.0.6", 53) };
        assert!(!guards.is_stale(tcp, &local, &none));
    }

    #[test]
    fn draining_backend_keeps_its_flows_until_it_stops() {
        let mut plan = fixtures::plan();
        let remote: IpAddr = "10.1.0.9".parse().unwrap();
        let [unreplied, established] = [FlowState::Unreplied, FlowState::Established].map(|state| {
            [Protocol::Tcp, Protocol::Sctp, Protocol::Udp].map(|protocol| Flow {
                protocol,
                state,
                ..flow("10.1.0.2", 99, "10.1.0.9", 99)
            })
        });

        let mut guards = FlowGuards::from_plan(&plan);
        let mut next = |change: fn(&mut NodePlan, IpAddr)| {
            change(&mut plan, remote);
            let next = guards.updated(&plan);
            let removed = std::mem::replace(&mut guards, next).removed_tasks(&guards);
            let stale = |flow| guards.is_stale(flow, &BTreeSet::new(), &removed);
            (removed.len(), unreplied.map(stale), established.map(stale))
        };

        // An established connection to a backend that was never tracked is not stale.
        assert_eq!(next(|_, _| ()), (0, [true; 3], [false, false, true]));
        let starts = |plan: &mut NodePlan, remote: IpAddr| {
            plan.vips[0].backends.push(remote);
            plan.running = plan.vips[0].backends.iter().copied().collect();
        };
        assert_eq!(next(starts), (0, [false; 3], [false; 3]));

        // A draining backend's reply may still be in flight. An unreplied UDP flow should move to another backend.
        let is_draining = |plan: &mut NodePlan, remote: IpAddr| {
            plan.vips[0].backends.pop();
            plan.draining.insert(remote);
        };
        assert_eq!(next(is_draining), (0, [false, false, true], [false; 3]));

        let stops = |plan: &mut NodePlan, remote: IpAddr| {
            plan.vips.iter_mut().for_each(|vip| vip.backends.retain(|backend| *backend != remote));
            plan.draining.remove(&remote);
            plan.running.remove(&remote);
        };
        assert_eq!(next(stops), (1, [true; 3], [true; 3]));

        // Test a backend that is removed without draining, as when its node fails. Then test a running backend whose
        // VIP is removed.
        assert_eq!(next(starts).0, 0);
        assert_eq!(next(stops), (1, [true; 3], [true; 3]));
        assert_eq!(next(starts).0, 0);
        assert_eq!(next(|plan, _| plan.vips.clear()), (0, [false; 3], [false; 3]));

        // A local task counts as removed only when its container is detached.
        assert_eq!(next(stops).0, 1);
        assert_eq!(next(|plan, _| plan.running.clear()).0, 0);
        assert_eq!(next(|plan, _| plan.attachments.clear()).0, 2);
    }

    #[test]
    fn reset_connection_to_former_backend_is_stale() {
        let mut plan = fixtures::plan();
        let address = "10.1.0.9".parse().unwrap();
        let stale = |plan: &NodePlan, removed: &[IpAddr]| {
            [FlowState::Closing, FlowState::Reset].map(|state| {
                let flow = Flow { protocol: Protocol::Tcp, state, ..flow("10.1.0.2", 99, "10.1.0.9", 99) };
                FlowGuards::from_plan(plan).is_stale(flow, &BTreeSet::new(), &removed.iter().copied().collect())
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
    fn flow_to_the_former_target_of_a_vip_port_is_stale() {
        let [old, new] = ["10.2.0.7:5353", "10.2.0.7:5354"].map(|backend| {
            let mut plan = fixtures::plan();
            let backends = vec![backend.parse().unwrap()];
            plan.vips[1].ports.push(crate::plan::VipPort { protocol: Protocol::Udp, port: 53, backends });
            FlowGuards::from_plan(&plan)
        });
        let flow = flow("10.2.0.2", 53, "10.2.0.7", 5353);
        let none = BTreeSet::new();

        assert!(!old.is_stale(flow, &none, &none));
        assert!(old.may_invalidate_flows(&new));
        assert!(new.is_stale(flow, &none, &none));
    }

    #[test]
    fn flows_to_orphaned_tasks_are_stale() {
        let mut plan = fixtures::plan();
        let address = "10.1.0.9".parse().unwrap();
        let stale = |plan: &NodePlan| {
            [Protocol::Tcp, Protocol::Udp].map(|protocol| {
                let direct = Flow { protocol, state: FlowState::Established, ..flow("10.1.0.9", 99, "10.1.0.9", 99) };
                FlowGuards::from_plan(plan).is_stale(direct, &BTreeSet::new(), &BTreeSet::new())
            })
        };
        assert_eq!(stale(&plan), [false; 2]);
        plan.orphaned_addresses.insert(address);
        assert_eq!(stale(&plan), [true; 2]);
    }
}
