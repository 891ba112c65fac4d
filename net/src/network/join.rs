//! Further containers beside those of the plan in force, which are not looked at.

use std::sync::PoisonError;

use super::{Loaded, Network, has_six};
use crate::plan::{AttachmentPlan, Family, NetworkPlan, NodePlan};
use crate::ruleset::{Ruleset, SetDelta, Sight};
use crate::{Error, netlink, nft};

impl Loaded {
    /// Its tables as they would be with nothing but this part of a plan.
    fn tables_of(&self, part: &NodePlan) -> Vec<Ruleset> {
        let table = |sight: &Sight| match *sight {
            Sight::Host(family) => Ruleset::of(family, part),
            Sight::Link(family) => Ruleset::of_links(family, None, part),
        };
        self.tables.keys().map(table).collect()
    }

    /// Takes in a part with [its tables](Self::tables_of), and tells what is new to each; `None`, and unchanged, where there is more to it
    /// than further elements.
    fn add<'a>(&mut self, part: &NodePlan, tables: &'a [Ruleset]) -> Option<Vec<Vec<SetDelta<'a>>>> {
        if part.attachments.iter().flat_map(|on| &on.addresses).any(|address| self.guards.knows(address)) {
            return None;
        }
        let changes: Vec<_> = self.rulesets().zip(tables).map(|(all, more)| all.lacks(more)).collect::<Option<_>>()?;
        self.tables.values_mut().zip(&changes).for_each(|(table, changes)| table.add(changes));
        self.guards.add(part);
        Some(changes)
    }
}

impl Network {
    /// Does what [`apply`](Self::apply) would with the plan that was applied last and these further containers, which that plan does not
    /// have, on these of its networks. Unless it says that it has, the whole plan is to be applied.
    ///
    /// # Errors
    /// What is invalid, or what the kernel refused.
    pub fn join(&self, networks: Vec<NetworkPlan>, attachments: Vec<AttachmentPlan>) -> Result<bool, Error> {
        let part = &NodePlan { networks, attachments, ..NodePlan::empty(self.node_key.clone()) };
        part.validate()?;
        netlink::enable_forwarding(Family::V4)?;
        if has_six(part) {
            netlink::enable_forwarding(Family::V6)?;
        }
        let is_taken = |on: &AttachmentPlan| self.attached().contains_key(&part.device(on));
        // The table first: a device must never be up before the rules that hold it.
        if part.attachments.iter().any(is_taken) || !self.load_more(part)? {
            return Ok(false);
        }
        let mut slot = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        // After a failure the kernel is looked at before the next change.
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
        // It is not believed before the kernel has it.
        loaded.current = false;
        let commits = nft::commits();
        nft::change(tables.iter().zip(changes))?;
        // Whoever else has changed something since may have changed this.
        let ours = loaded.generation.map(|known| known.wrapping_add(nft::commits().wrapping_sub(commits)));
        loaded.generation = ours.filter(|ours| nft::generation().ok() == Some(*ours));
        loaded.current = true;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;
    use crate::plan::{Observed, sample};
    use crate::ruleset::FlowGuards;

    /// All four tables, whatever this host has.
    fn whole(before: Option<&Loaded>, plan: &NodePlan) -> Loaded {
        let table = |sight| {
            let before = before.map(|before| &before.tables[&sight]);
            match sight {
                Sight::Host(family) => (sight, Ruleset::after(family, before, plan)),
                Sight::Link(family) => (sight, Ruleset::of_links(family, before, plan)),
            }
        };
        let (tables, guards) = (Sight::ALL.map(table).into(), FlowGuards::of(plan));
        Loaded { current: true, tables, guards, chains: BTreeMap::new(), generation: None }
    }

    /// Container `c` alone on a network, with the addresses of that number.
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

    proptest! {
        #[test]
        fn parts_add_up_to_the_whole(
            mut plan in prop_oneof![Just(sample::link_plan()), Just(sample::crossing_plan()), sample::small_plans()],
            more in proptest::collection::vec((0usize..3, prop_oneof![2u8..9, 2u8..80]), 1..5),
        ) {
            let (mut loaded, mut observed) = (whole(None, &plan), Observed::of(&plan, &BTreeSet::new()));
            for (c, (n, number)) in (100..).zip(more) {
                let part = plan.networks.get(n).map(|network| part(&plan, network, c, number));
                let Some(part) = part.filter(|part| part.validate().is_ok()) else { continue };
                let mut next = plan.clone();
                next.attachments.extend(part.attachments.clone());
                let (before, after) = (whole(Some(&loaded), &plan), whole(Some(&loaded), &next));
                let tables = loaded.tables_of(&part);
                let changes = loaded.add(&part, &tables);
                let is_lost = part.attachments[0].addresses.iter().any(|address| plan.lost.contains(address));
                prop_assert_eq!(changes.is_some(), next.validate().is_ok() && !is_lost);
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
