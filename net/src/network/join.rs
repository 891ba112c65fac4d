//! Adds containers to the applied plan incrementally, without examining the existing containers.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::PoisonError;

use super::{Loaded, Network, has_six};
use crate::plan::{AttachmentPlan, Family, NetworkPlan, NodePlan, PortPlan};
use crate::ruleset::{Flow, FlowGuards, Ruleset, SetDelta, Sight};
use crate::{Error, netlink, nft};

/// Returns whether a port can be added to the tables of `plan` just by adding its own set elements. That is not the
/// case for the first port, which also adds rules. Nor is it while a task on another node is draining, because every
/// port then counts as forwarding to that node.
pub(super) fn takes_ports(plan: &NodePlan) -> bool {
    let is_away = |address| plan.crossing().is_some_and(|(_, crossing)| crossing.away.contains_key(address));
    !plan.ports.is_empty() && !plan.draining.iter().any(is_away)
}

impl Loaded {
    /// Builds each loaded table as it would be if the plan contained only `part`.
    fn tables_of(&self, part: &NodePlan) -> Vec<Ruleset> {
        let table = |sight: &Sight| match *sight {
            Sight::Host(family) => Ruleset::of(family, part),
            Sight::Link(family) => Ruleset::of_links(family, None, part),
        };
        self.tables.keys().map(table).collect()
    }

    /// Merges `part` and [its tables](Self::tables_for) into the loaded state, and returns the new elements of each
    /// table. Returns `None` and changes nothing if `part` needs more than new set elements.
    fn add<'a>(&mut self, part: &NodePlan, tables: &'a [Ruleset]) -> Option<Vec<Vec<SetDelta<'a>>>> {
        if part.attachments.iter().flat_map(|on| &on.addresses).any(|address| self.guards.knows(address)) {
            return None;
        }
        if part.ports.iter().any(|port| !self.takes_ports || self.guards.publishes(port.protocol, port.published)) {
            return None;
        }
        let changes: Vec<_> = self.rulesets().zip(tables).map(|(all, more)| all.lacks(more)).collect::<Option<_>>()?;
        self.tables.values_mut().zip(&changes).for_each(|(table, changes)| table.add(changes));
        self.guards.add(part);
        Some(changes)
    }

    /// Deletes conntrack entries for the ports of `part` that were created before it was [added](Self::add).
    fn cut_flows_to(&self, part: &NodePlan) -> Result<(), Error> {
        // List the host's addresses lazily. Such flows are rare, and the listing visits every container's interface.
        let (new, local) = (FlowGuards::of(part), OnceCell::new());
        let is_stale = |flow: Flow| {
            let local = || local.get_or_init(netlink::local_addresses).as_ref();
            new.publishes(flow.protocol, flow.port)
                && local().is_ok_and(|local| self.guards.is_stale(flow, local, &BTreeSet::new()))
        };
        for family in Family::ALL {
            if self.tables.contains_key(&Sight::Host(family)) && part.ports.iter().any(|port| port.is_on(family)) {
                nft::cut_stale_flows(family, is_stale)?;
            }
        }
        local.into_inner().transpose().map(drop)
    }
}

impl Network {
    /// Adds new containers to the last applied plan, with the same result as [`apply`](Self::apply). `networks` must be
    /// networks of that plan, and `attachments` and `ports` must be new.
    ///
    /// Unless this returns `Ok(true)`, the caller must apply the whole plan.
    ///
    /// # Errors
    /// Fails if the additions are invalid or the kernel rejects a request.
    pub fn join(
        &self,
        networks: Vec<NetworkPlan>,
        attachments: Vec<AttachmentPlan>,
        ports: Vec<PortPlan>,
    ) -> Result<bool, Error> {
        let part = NodePlan { networks, attachments, ports, ..NodePlan::empty(self.node_key.clone()) };
        let part = &*self.on_this_host(&part);
        part.validate()?;
        netlink::enable_forwarding(Family::V4)?;
        if has_six(part) {
            netlink::enable_forwarding(Family::V6)?;
        }
        let is_taken = |on: &AttachmentPlan| self.attached().contains_key(&part.device(on));
        // Load the rules first. An interface must never be up before the rules that restrict it.
        if part.attachments.iter().any(is_taken) || !self.load_more(part)? {
            return Ok(false);
        }
        let mut slot = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        // After a failure, read the kernel state again before the next change.
        let Some(mut observed) = slot.take() else { return Ok(false) };
        for attachment in &part.attachments {
            let Some(network) = part.network(attachment.network) else { continue };
            self.set_up(network, attachment, false)?;
        }
        observed.add(part);
        *slot = Some(observed);
        Ok(true)
    }

    fn load_more(&self, part: &NodePlan) -> Result<bool, Error> {
        let mut loaded = self.loaded();
        let Some(loaded) = loaded.as_mut().filter(|loaded| loaded.current) else { return Ok(false) };
        let tables = loaded.tables_of(part);
        let Some(changes) = loaded.add(part, &tables) else { return Ok(false) };
        // Mark the cached rules as stale until the kernel has accepted the change.
        loaded.current = false;
        let commits = nft::commits();
        nft::change(tables.iter().zip(changes))?;
        // If another process has committed a transaction since, it may have changed these tables.
        let ours = loaded.generation.map(|known| known.wrapping_add(nft::commits().wrapping_sub(commits)));
        loaded.generation = ours.filter(|ours| nft::generation().ok() == Some(*ours));
        loaded.cut_flows_to(part)?;
        loaded.current = true;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use model::Protocol;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::plan::{Observed, sample};

    /// Builds all four tables for a plan, regardless of what this host supports.
    fn whole(before: Option<&Loaded>, plan: &NodePlan) -> Loaded {
        let table = |sight| {
            let before = before.map(|before| &before.tables[&sight]);
            match sight {
                Sight::Host(family) => (sight, Ruleset::after(family, before, plan)),
                Sight::Link(family) => (sight, Ruleset::of_links(family, before, plan)),
            }
        };
        let (tables, guards) = (Sight::ALL.map(table).into(), FlowGuards::of(plan));
        Loaded {
            current: true,
            tables,
            guards,
            takes_ports: takes_ports(plan),
            chains: BTreeMap::new(),
            generation: None,
        }
    }

    /// Builds a partial plan with only container `c` on `network`, using address `number` of each subnet.
    fn part(plan: &NodePlan, network: &NetworkPlan, c: u8, number: u8) -> NodePlan {
        let mut on = sample::attachment(c, 1, "eth0");
        (on.network, on.mac) = (network.id, Some([2, 0, 0, 0, 0, c % 2]));
        on.addresses = network.subnets.iter().filter_map(|side| side.subnet.nth(number.into())).collect();
        on.reach.host = number > 40;
        on.reach.link.extend((number > 60).then_some(std::net::IpAddr::from([169, 254, 169, 254])));
        NodePlan { networks: vec![network.clone()], attachments: vec![on], ..NodePlan::empty(plan.node_key.clone()) }
    }

    #[test]
    fn a_full_set_and_another_network_take_the_whole_plan() {
        let plan = sample::plan();
        let mut loaded = whole(None, &plan);
        let mut adds = |part: NodePlan| {
            let tables = loaded.tables_of(&part);
            loaded.add(&part, &tables).is_some()
        };
        assert!(!adds(part(&plan, &sample::network(3, false), 9, 9)));
        assert_eq!((10..100).filter(|&c| adds(part(&plan, &plan.networks[0], c, c))).count(), 64 - 4);
    }

    /// Otherwise the container's ports would be forwarded to the other node.
    #[test]
    fn the_address_of_a_task_at_another_node_takes_the_whole_plan() {
        let plan = sample::crossing_plan();
        let (mut loaded, part) = (whole(None, &plan), part(&plan, &plan.networks[0], 100, 70));
        let tables = loaded.tables_of(&part);
        assert!(loaded.add(&part, &tables).is_none());
    }

    /// Generates published ports without backends. Some port numbers collide with those of the sample plans.
    fn ports() -> impl Strategy<Value = Vec<PortPlan>> {
        let protocols = select(vec![Protocol::Tcp, Protocol::Udp, Protocol::Sctp]);
        let at = (protocols, 8077u16..8085, select(vec!["", "", "0.0.0.0", "::", "192.0.2.1"]));
        let port = at.prop_map(|(protocol, published, address)| PortPlan {
            protocol,
            published,
            host_ip: address.parse().ok(),
            backends: Vec::new(),
            snat: false,
            affinity: false,
        });
        proptest::collection::vec(port, 0..3)
    }

    proptest! {
        #[test]
        fn parts_add_up_to_the_whole(
            mut plan in prop_oneof![Just(sample::link_plan()), Just(sample::crossing_plan()), sample::small_plans()],
            more in proptest::collection::vec((0usize..3, prop_oneof![2u8..9, 69u8..72, 2u8..80], ports()), 1..5),
            (host_filters, drains) in any::<(bool, bool)>(),
        ) {
            plan.host_filters = host_filters;
            plan.draining.extend(drains.then_some(std::net::IpAddr::from([10, 9, 0, 70])));
            let (mut loaded, mut observed) = (whole(None, &plan), Observed::of(&plan, &BTreeSet::new()));
            for (c, (n, number, ports)) in (100..).zip(more) {
                let Some(network) = plan.networks.get(n) else { continue };
                let mut part = NodePlan { ports, host_filters, ..part(&plan, network, c, number) };
                for port in part.ports.iter_mut().filter(|_| network.meets_host()) {
                    port.backends = part.attachments[0].addresses.iter().map(|address| (*address, 80).into()).collect();
                }
                if part.validate().is_err() {
                    continue;
                }
                let mut next = plan.clone();
                next.attachments.extend(part.attachments.clone());
                next.ports.extend(part.ports.clone());
                let (before, after) = (whole(Some(&loaded), &plan), whole(Some(&loaded), &next));
                let tables = loaded.tables_of(&part);
                let changes = loaded.add(&part, &tables);
                let is_away = |address| plan.crossing().is_some_and(|(_, crossing)| crossing.away.contains_key(address));
                let is_elsewhere = part.attachments[0].addresses.iter().any(|address| plan.lost.contains(address) || is_away(address));
                let is_new = |new: &PortPlan| plan.ports.iter().all(|old| (old.protocol, old.published) != (new.protocol, new.published));
                let fit = part.ports.iter().all(|port| before.takes_ports && is_new(port) && before.changes(&after).is_some());
                prop_assert_eq!(changes.is_some(), next.validate().is_ok() && !is_elsewhere && fit);
                let wanted = if changes.is_some() { &after } else { &before };
                prop_assert!(loaded.is_same(wanted));
                if let Some(changes) = changes {
                    let told: Vec<_> = before.changes(&after).unwrap().into_iter().map(|(_, told)| told).collect();
                    prop_assert_eq!(changes, told);
                    observed.add(&part);
                    prop_assert_eq!(&observed, &Observed::of(&next, &BTreeSet::new()));
                    plan = next;
                }
            }
        }
    }
}
