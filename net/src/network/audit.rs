//! Detects and repairs drift between the kernel and the state that this node configured.

use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};

use super::{Network, Report, has_six};
use crate::plan::{AttachmentPlan, Difference, Family, NetworkPlan, NodePlan, Observed, Part, drift};
use crate::{Error, netlink, nft};

impl Network {
    /// Returns whether another process may have changed this node's network state since the last comparison. Takes
    /// microseconds and never blocks.
    pub fn may_have_drifted(&self) -> bool {
        let known = match &*self.loaded() {
            Some(loaded) => loaded.generation,
            None => return false,
        };
        let has_news = self.watch().as_ref().is_some_and(netlink::Watch::has_news);
        has_news || known.is_none() || nft::generation().ok() != known
    }

    /// Locks the netlink monitor, and tries to start it if it is not running yet.
    pub(super) fn watch(&self) -> MutexGuard<'_, Option<netlink::Watch>> {
        let mut watch = self.watch.lock().unwrap_or_else(PoisonError::into_inner);
        if watch.is_none() {
            *watch = netlink::Watch::open(&self.node_key).ok();
        }
        watch
    }

    /// Returns the external changes to the parts of this node's kernel state that `plan` still needs. Does not modify
    /// the kernel state.
    pub fn compare(&self, plan: &NodePlan) -> Result<Vec<Difference>, Error> {
        let mut differences = self.drift(plan, &netlink::observe(&self.node_key)?);
        differences.extend(self.altered_tables()?);
        Ok(differences)
    }

    /// Detects and repairs external changes to this node's kernel state, then applies the plan. Changes inside
    /// container namespaces are left alone.
    pub fn audit(&self, plan: &NodePlan) -> Result<Report, Error> {
        plan.validate()?;
        let found = netlink::observe(&self.node_key)?;
        let mut differences = self.drift(plan, &found);
        if !differences.is_empty() {
            self.doubt(&found);
        }
        let mut passing = Report::default();
        let known = self.loaded().as_ref().map(|loaded| loaded.generation);
        // Changes by iptables-legacy are not signalled, so its tables are always checked.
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

    /// Returns the interfaces, addresses, routes and sysctls that differ from the state this process configured.
    fn drift(&self, plan: &NodePlan, found: &Observed) -> Vec<Difference> {
        let plan = &*self.on_this_host(plan);
        let left = self.observed.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(left) = left else { return Vec::new() };
        // Skip restarted containers, whose new interfaces have not been created yet.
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
            what: format!("{} is 0, so no packets are forwarded to or from containers", parameter.replace('/', ".")),
        }));
        for on in &wanted.attachments {
            let network = wanted.network(on.network).filter(|network| !is_inside(on, network));
            all.extend(network.map(|network| Difference {
                part: Part::Device,
                what: format!(
                    "interface {} of container {} on network {} is missing",
                    on.interface,
                    on.container.short(),
                    network.name
                ),
            }));
        }
        all
    }

    /// Returns the differences between this node's nftables tables and the loaded rules. If there are none, the tables
    /// are not read again until the nftables generation changes.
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
            // The tables changed while being read, so the result may be inconsistent. The next drift check reads them
            // again.
            return Ok(Vec::new());
        }
        loaded.generation = all.is_empty().then_some(generation);
        Ok(all.into_iter().map(|what| Difference { part: Part::Filter, what }).collect())
    }

    /// Discards the cached configuration of everything that may be damaged, so that it is set up again.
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

/// Returns whether a container still has its macvlan or ipvlan interface. Always returns `true` for other network
/// drivers, whose interfaces are checked on the host.
fn is_inside(on: &AttachmentPlan, network: &NetworkPlan) -> bool {
    network.meets_host() || netlink::has_device_inside(&on.netns, &on.interface).unwrap_or(true)
}
