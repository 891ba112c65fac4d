//! Adds containers to the applied plan incrementally, without examining the existing containers.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use super::host_firewall::missing_forwarding;
use super::{LoadedRules, Network, needs_bridge_table};
use crate::plan::{AttachmentPlan, Family, NetworkPlan, NodePlan, PortPlan};
use crate::ruleset::{Flow, FlowGuards, Ruleset, SetDelta, TableFamily};
use crate::{Error, netlink, nft};

/// Returns whether publishing another port only requires new set elements in the tables of `plan`. Returns `false` if
/// the plan has no ports yet, because the first port also adds rules. Also returns `false` while a task on another node
/// is draining, because every port then counts as forwarding to that node.
pub(super) fn can_add_ports(plan: &NodePlan) -> bool {
    let is_remote = |address| plan.ingress().is_some_and(|(_, ingress)| ingress.remote_backends.contains_key(address));
    !plan.ports.is_empty() && !plan.draining.iter().any(is_remote)
}

impl LoadedRules {
    /// Builds each loaded table as it would be if the plan contained only `part`.
    fn tables_for(&self, part: &NodePlan) -> Vec<Ruleset> {
        let table = |kind: &TableFamily| match *kind {
            TableFamily::Host(family) => Ruleset::new(family, part),
            TableFamily::Bridge(family) => Ruleset::for_bridge_ports(family, None, part),
        };
        self.tables.keys().map(table).collect()
    }

    /// Merges the partial plan `part` and its `tables` (from [`Self::tables_for`]) into the loaded state, and returns
    /// the new elements of each table. Returns `None` and changes nothing if `part` needs more than new set elements.
    fn add<'a>(&mut self, part: &NodePlan, tables: &'a [Ruleset]) -> Option<Vec<Vec<SetDelta<'a>>>> {
        if part
            .attachments
            .iter()
            .flat_map(|attachment| &attachment.addresses)
            .any(|address| self.guards.has_address(address))
        {
            return None;
        }

        if part.ports.iter().any(|port| !self.can_add_ports || self.guards.publishes(port.protocol, port.published)) {
            return None;
        }

        let changes: Vec<_> =
            self.rulesets().zip(tables).map(|(all, more)| all.missing_elements(more)).collect::<Option<_>>()?;
        self.tables.values_mut().zip(&changes).for_each(|(table, changes)| table.add(changes));
        self.guards.add(part);
        Some(changes)
    }

    /// Deletes the conntrack entries for the published ports of `part` that were created before [`Self::add`] added
    /// those ports.
    fn delete_flows_to(&self, part: &NodePlan) -> Result<(), Error> {
        // List the host's addresses only if a flow matches one of the ports. Matches are rare, and the listing visits
        // every container's interface.
        let (new, local) = (FlowGuards::from_plan(part), OnceCell::new());
        let is_stale = |flow: Flow| {
            let local = || local.get_or_init(netlink::local_addresses).as_ref();
            new.publishes(flow.protocol, flow.port)
                && local().is_ok_and(|local| self.guards.is_stale(flow, local, &BTreeSet::new()))
        };

        for family in Family::ALL {
            if self.tables.contains_key(&TableFamily::Host(family))
                && part.ports.iter().any(|port| port.serves_family(family))
            {
                nft::delete_stale_flows(family, is_stale)?;
            }
        }
        local.into_inner().transpose().map(drop)
    }
}

impl Network {
    /// Adds new containers to the last applied plan, with the same result as [`apply`](Self::apply). `networks` must be
    /// networks of that plan, and `attachments` and `ports` must be new.
    ///
    /// Returns `true` if the containers were added. After `false` or an error, the caller must apply the whole plan.
    ///
    /// # Errors
    /// Fails if the additions are invalid or the kernel rejects a request.
    pub fn add_containers(
        &self,
        networks: Vec<NetworkPlan>,
        attachments: Vec<AttachmentPlan>,
        ports: Vec<PortPlan>,
    ) -> Result<bool, Error> {
        let part = NodePlan { networks, attachments, ports, ..NodePlan::empty(self.node_key.clone()) };
        self.netns.run(|| self.add_inside(&self.effective_plan(&part)))
    }

    fn add_inside(&self, part: &NodePlan) -> Result<bool, Error> {
        part.validate()?;
        let needs_firewall = !part.ports.is_empty() && (self.refuses_public_ports() || self.has_foreign_transaction());
        if needs_firewall || !missing_forwarding(part).is_empty() {
            return Ok(false);
        }

        let is_taken = |on: &AttachmentPlan| self.attached.lock().contains_key(&part.device(on));
        // Load the rules first. An interface must never be up before the rules that restrict it.
        if part.attachments.iter().any(is_taken) || !self.load_incremental(part)? {
            return Ok(false);
        }

        let mut slot = self.observed.lock();
        // After a failure, read the kernel state again before the next change.
        let Some(mut observed) = slot.take() else { return Ok(false) };
        for attachment in &part.attachments {
            let Some(network) = part.network(attachment.network) else { continue };
            self.ensure_attachment(network, attachment, false)?;
        }

        observed.add(part);
        *slot = Some(observed);
        Ok(true)
    }

    fn load_incremental(&self, part: &NodePlan) -> Result<bool, Error> {
        let mut loaded = self.loaded.lock();
        let Some(loaded) = loaded.as_mut().filter(|loaded| loaded.current) else { return Ok(false) };
        let lacks =
            |family| !loaded.tables.contains_key(&TableFamily::Bridge(family)) && needs_bridge_table(family, part);
        if Family::ALL.into_iter().any(lacks) {
            return Ok(false);
        }

        let tables = loaded.tables_for(part);
        let Some(changes) = loaded.add(part, &tables) else { return Ok(false) };
        // Mark the cached rules as stale until the kernel has accepted the change.
        loaded.current = false;
        let commits = nft::commits();
        nft::update_elements(tables.iter().zip(changes))?;

        // If another process has committed a transaction since, it may have changed these tables.
        let ours = loaded.generation.map(|known| known.wrapping_add(nft::commits().wrapping_sub(commits)));
        loaded.generation = ours.filter(|ours| nft::generation().ok() == Some(*ours));
        loaded.delete_flows_to(part)?;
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
    use crate::plan::{Observed, fixtures};

    /// Builds all four tables for a plan, regardless of what this host supports.
    fn full_tables(before: Option<&LoadedRules>, plan: &NodePlan) -> LoadedRules {
        let table = |kind| {
            let before = before.map(|before| &before.tables[&kind]);
            match kind {
                TableFamily::Host(family) => (kind, Ruleset::with_previous(family, before, plan)),
                TableFamily::Bridge(family) => (kind, Ruleset::for_bridge_ports(family, before, plan)),
            }
        };

        let tables = TableFamily::ALL.map(table).into();
        let guards = FlowGuards::from_plan(plan);
        LoadedRules {
            current: true,
            tables,
            guards,
            can_add_ports: can_add_ports(plan),
            chains: BTreeMap::new(),
            generation: None,
        }
    }

    /// Builds a partial plan with only container `c` on `network`, using address `number` of each subnet.
    fn part(plan: &NodePlan, network: &NetworkPlan, c: u8, number: u8) -> NodePlan {
        let mut attachment = fixtures::attachment(c, 1, "eth0");
        (attachment.network, attachment.mac) = (network.id, Some([2, 0, 0, 0, 0, c % 2]));
        attachment.addresses = network.subnets.iter().filter_map(|side| side.subnet.nth(number.into())).collect();
        attachment.host_access.host = number > 40;
        attachment.is_confined = (5..70).contains(&number);
        attachment.host_access.link.extend((number > 60).then_some(std::net::IpAddr::from([169, 254, 169, 254])));
        NodePlan {
            networks: vec![network.clone()],
            attachments: vec![attachment],
            ..NodePlan::empty(plan.node_key.clone())
        }
    }

    #[test]
    fn adding_container_needs_full_apply_if_nft_set_is_full_or_network_is_new() {
        let plan = fixtures::plan();
        let mut loaded = full_tables(None, &plan);
        let mut adds = |part: NodePlan| {
            let tables = loaded.tables_for(&part);
            loaded.add(&part, &tables).is_some()
        };
        assert!(!adds(part(&plan, &fixtures::network(3, false), 9, 9)));
        assert_eq!((10..100).filter(|&c| adds(part(&plan, &plan.networks[0], c, c))).count(), 64 - 4);
    }

    /// An incremental update would leave the new container's ports forwarded to the other node.
    #[test]
    fn reusing_remote_task_address_requires_full_apply() {
        let plan = fixtures::ingress_plan();
        let mut loaded = full_tables(None, &plan);
        let part = part(&plan, &plan.networks[0], 100, 70);
        let tables = loaded.tables_for(&part);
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
        fn incremental_updates_match_full_apply(
            mut plan in prop_oneof![Just(fixtures::bridge_plan()), Just(fixtures::ingress_plan()), fixtures::small_plans()],
            more in proptest::collection::vec((0usize..3, prop_oneof![2u8..9, 69u8..72, 2u8..80], ports()), 1..5),
            (host_has_input_rules, drains) in any::<(bool, bool)>(),
        ) {
            plan.host_has_input_rules = host_has_input_rules;
            plan.draining.extend(drains.then_some(std::net::IpAddr::from([10, 9, 0, 70])));
            let (mut loaded, mut observed) = (full_tables(None, &plan), Observed::from_plan(&plan, &BTreeSet::new()));
            for (c, (n, number, ports)) in (100..).zip(more) {
                let Some(network) = plan.networks.get(n) else { continue };
                let mut part = NodePlan { ports, host_has_input_rules, ..part(&plan, network, c, number) };
                for port in part.ports.iter_mut().filter(|_| network.is_host_routed()) {
                    port.backends = part.attachments[0].addresses.iter().map(|address| (*address, 80).into()).collect();
                }
                if part.validate().is_err() {
                    continue;
                }
                let mut next = plan.clone();
                next.attachments.extend(part.attachments.clone());
                next.ports.extend(part.ports.clone());
                let (before, after) = (full_tables(Some(&loaded), &plan), full_tables(Some(&loaded), &next));
                let tables = loaded.tables_for(&part);
                let changes = loaded.add(&part, &tables);
                let is_remote = |address| plan.ingress().is_some_and(|(_, ingress)| ingress.remote_backends.contains_key(address));
                let is_address_taken = part.attachments[0].addresses.iter().any(|address| plan.orphaned_addresses.contains(address) || is_remote(address));
                let is_new = |new: &PortPlan| plan.ports.iter().all(|old| (old.protocol, old.published) != (new.protocol, new.published));
                let ports_are_addable = part.ports.iter().all(|port| before.can_add_ports && is_new(port) && before.changes(&after).is_some());
                prop_assert_eq!(changes.is_some(), next.validate().is_ok() && !is_address_taken && ports_are_addable);
                let expected = if changes.is_some() { &after } else { &before };
                prop_assert!(loaded.is_same(expected));
                if let Some(changes) = changes {
                    let deltas: Vec<_> = before.changes(&after).unwrap().into_iter().map(|(_, deltas)| deltas).collect();
                    prop_assert_eq!(changes, deltas);
                    observed.add(&part);
                    prop_assert_eq!(&observed, &Observed::from_plan(&next, &BTreeSet::new()));
                    plan = next;
                }
            }
        }
    }
}
