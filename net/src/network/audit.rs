//! The kernel compared with what this node has left there, and put right.

use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};

use super::{Network, Report, has_six};
use crate::plan::{AttachmentPlan, Difference, Family, NetworkPlan, NodePlan, Observed, Part, drift};
use crate::{Error, netlink, nft};

impl Network {
    /// Whether others may have changed something of this node's since it was last compared. It costs microseconds, and never
    /// waits.
    pub fn may_have_drifted(&self) -> bool {
        let known = match &*self.loaded() {
            Some(loaded) => loaded.generation,
            None => return false,
        };
        let has_news = self.watch().as_ref().is_some_and(netlink::Watch::has_news);
        has_news || known.is_none() || nft::generation().ok() != known
    }

    /// What listens for changes; it begins to with the first call, where it can.
    pub(super) fn watch(&self) -> MutexGuard<'_, Option<netlink::Watch>> {
        let mut watch = self.watch.lock().unwrap_or_else(PoisonError::into_inner);
        if watch.is_none() {
            *watch = netlink::Watch::open(&self.node_key).ok();
        }
        watch
    }

    /// What others have changed of what this node has in the kernel, as far as this plan still wants it. Changes nothing there.
    pub fn compare(&self, plan: &NodePlan) -> Result<Vec<Difference>, Error> {
        let mut differences = self.drift(plan, &netlink::observe(&self.node_key)?);
        differences.extend(self.altered_tables()?);
        Ok(differences)
    }

    /// Compares the kernel with what this node has left there, puts right what others have changed, and applies the plan. What is
    /// within containers' namespaces is theirs.
    pub fn audit(&self, plan: &NodePlan) -> Result<Report, Error> {
        plan.validate()?;
        let found = netlink::observe(&self.node_key)?;
        let mut differences = self.drift(plan, &found);
        if !differences.is_empty() {
            self.doubt(&found);
        }
        let mut passing = Report::default();
        let known = self.loaded().as_ref().map(|loaded| loaded.generation);
        // Nothing tells when iptables-legacy changes its tables.
        if known.is_some_and(|known| known != nft::generation().ok() || nft::has_legacy_tables()) {
            self.pass(&mut passing);
            let altered = self.altered_tables()?;
            if let Some(loaded) = &mut *self.loaded() {
                loaded.current &= altered.is_empty();
            }
            differences.extend(altered);
        }
        *self.observed.lock().unwrap_or_else(PoisonError::into_inner) = Some(found);
        let mut report = self.apply(plan)?;
        report.passage = passing.passage.or(report.passage);
        report.failures.append(&mut passing.failures);
        report.drift = differences;
        Ok(report)
    }

    /// Devices, addresses, routes and parameters that are not as they were left.
    fn drift(&self, plan: &NodePlan, found: &Observed) -> Vec<Difference> {
        let plan = &*self.on_this_host(plan);
        let left = self.observed.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(left) = left else { return Vec::new() };
        // A container that has begun another run has devices that are still to be made.
        let is_set_up = |on: &&AttachmentPlan| self.attached().get(&plan.device(on)).is_some_and(|(of, _)| of == *on);
        let attachments: Vec<_> = plan.attachments.iter().filter(is_set_up).cloned().collect();
        let wanted = NodePlan { attachments, ..plan.clone() };
        let mut left = left.common(&Observed::of(&wanted, &left.marked));
        if !netlink::has_ipv6() {
            left.led.retain(|(family, _)| *family == Family::V4);
        }
        let mut all = drift(&self.node_key, &left, found);
        let forwarded = Family::ALL.into_iter().filter(|family| *family == Family::V4 || has_six(plan));
        all.extend(forwarded.filter_map(netlink::forwarding_off).map(|parameter| Difference {
            part: Part::Setting,
            what: format!(
                "{} is 0, and so nothing is forwarded to containers or from them",
                parameter.replace('/', ".")
            ),
        }));
        for on in &wanted.attachments {
            let network = wanted.network(on.network).filter(|network| !is_inside(on, network));
            all.extend(network.map(|network| Difference {
                part: Part::Device,
                what: format!(
                    "device {} of container {} on network {} is gone",
                    on.interface,
                    on.container.short(),
                    network.name
                ),
            }));
        }
        all
    }

    /// What is not as it was loaded in this node's tables. Where all is, nothing is read again before anybody's next transaction.
    fn altered_tables(&self) -> Result<Vec<Difference>, Error> {
        let mut loaded = self.loaded();
        let Some(loaded) = loaded.as_mut().filter(|loaded| loaded.current) else { return Ok(Vec::new()) };
        let generation = nft::generation()?;
        if loaded.generation == Some(generation) {
            return Ok(Vec::new());
        }
        let mut all = Vec::new();
        for ruleset in loaded.rulesets() {
            let chains = loaded.chains.get(&ruleset.sight).cloned().unwrap_or_default();
            let wanted = nft::Listing::wanted(ruleset, chains);
            all.extend(wanted.differences(&nft::Listing::read(ruleset)?, ruleset));
        }
        if nft::generation()? != generation {
            // Half of it may be from before a change, half from behind it: the next audit looks again.
            return Ok(Vec::new());
        }
        loaded.generation = all.is_empty().then_some(generation);
        Ok(all.into_iter().map(|what| Difference { part: Part::Filter, what }).collect())
    }

    /// Has everything set up again that may not be whole.
    fn doubt(&self, found: &Observed) {
        let is_whole = |device: &String, on: &AttachmentPlan, network: &NetworkPlan| match network.link {
            model::Link::Routed => on.addresses.iter().all(|address| found.at.get(address) == Some(device)),
            model::Link::Bridge { .. } => found.ports.contains_key(device),
            model::Link::Macvlan { .. } | model::Link::Ipvlan { .. } => is_inside(on, network),
        };
        self.attached().retain(|device, (on, network)| !found.down.contains(device) && is_whole(device, on, network));
        self.linked().clear();
        *self.meshed() = None;
        *self.crossed() = None;
        self.asking.store(false, Ordering::Relaxed);
    }
}

/// Whether a container has its device on a network of the host's, where no device on the host would tell; on others it is taken to.
fn is_inside(on: &AttachmentPlan, network: &NetworkPlan) -> bool {
    network.meets_host() || netlink::has_device_inside(&on.netns, &on.interface).unwrap_or(true)
}
