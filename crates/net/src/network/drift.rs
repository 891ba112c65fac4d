//! Detects and repairs drift between the kernel and the state that this node configured.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;

use super::host_firewall::missing_forwarding;
use super::{Network, Report};
use crate::plan::{
    AttachmentPlan, Drift, DriftKind, Family, LinkProperties, NetworkPlan, NodePlan, Observed, drift, lost_properties,
};
use crate::{Error, netlink, nft};

impl Network {
    /// Returns whether another process may have changed this node's network state since the last comparison. Takes
    /// microseconds and never blocks.
    pub fn may_have_drifted(&self) -> bool {
        let known = match &*self.loaded.lock() {
            Some(loaded) => loaded.generation,
            None => return false,
        };
        if self.read_host_addresses().is_ok_and(|now| now != *self.host_addresses.lock()) {
            return true;
        }

        let has_drifted = self.netns.run(|| {
            let has_changes = self.monitor().as_ref().is_some_and(netlink::Monitor::has_changes);
            Ok(has_changes || known.is_none() || nft::generation().ok() != known)
        });
        has_drifted.unwrap_or(true)
    }

    /// Locks the netlink monitor, and tries to start it if it is not running yet.
    pub(super) fn monitor(&self) -> MutexGuard<'_, Option<netlink::Monitor>> {
        let mut watch = self.monitor.lock();
        if watch.is_none() {
            *watch = netlink::Monitor::open(&self.node_key).ok();
        }
        watch
    }

    /// Returns the changes that other programs made to this node's kernel objects, ignoring objects that `plan` no
    /// longer needs. Does not modify the kernel state.
    pub fn find_drift(&self, plan: &NodePlan) -> Result<Vec<Drift>, Error> {
        self.netns.run(|| {
            let mut differences = self.link_drift(plan, &netlink::observe(&self.node_key)?);
            differences.extend(self.property_drift()?.into_values());
            differences.extend(self.table_drift()?);
            Ok(differences)
        })
    }

    /// Detects and repairs external changes to this node's kernel state, then applies the plan. Changes inside
    /// container namespaces are left alone.
    pub fn repair_drift(&self, plan: &NodePlan) -> Result<Report, Error> {
        *self.host_addresses.lock() = self.read_host_addresses()?;
        self.netns.run(|| self.repair_inside(plan))
    }

    fn repair_inside(&self, plan: &NodePlan) -> Result<Report, Error> {
        plan.validate()?;
        let found = netlink::observe(&self.node_key)?;
        let mut differences = self.link_drift(plan, &found);
        let altered = self.property_drift()?;
        self.attached.lock().retain(|device, _| !altered.contains_key(device));
        differences.extend(altered.into_values());
        if !differences.is_empty() {
            self.invalidate_damaged(&found);
        }

        let mut firewall_report = Report::default();
        let known = self.loaded.lock().as_ref().map(|loaded| loaded.generation);
        // Changes by iptables-legacy are not signalled, so its tables are always checked. firewalld is asked again
        // after a failure.
        let needs_polling = || nft::has_legacy_tables() || !self.host_policy.lock().blocking.is_empty();
        if known.is_some_and(|known| known != nft::generation().ok() || needs_polling()) {
            self.check_host_firewall(plan, &mut firewall_report);
            let altered = self.table_drift()?;
            if let Some(loaded) = &mut *self.loaded.lock() {
                loaded.current &= altered.is_empty();
            }
            differences.extend(altered);
        }

        *self.observed.lock() = Some(found);
        let mut report = self.apply_inside(plan)?;
        report.forward_policy = firewall_report.forward_policy.or(report.forward_policy);
        report.failures.append(&mut firewall_report.failures);
        report.drift = differences;
        Ok(report)
    }

    /// Returns the interfaces, addresses, routes and sysctls that differ from the state this process configured.
    fn link_drift(&self, plan: &NodePlan, found: &Observed) -> Vec<Drift> {
        let plan = &*self.effective_plan(plan);
        let expected = self.observed.lock().clone();
        let Some(expected) = expected else { return Vec::new() };

        // Skip restarted containers, whose new interfaces have not been created yet.
        let is_set_up = |attachment: &&AttachmentPlan| {
            self.attached.lock().get(&plan.device(attachment)).is_some_and(|(configured, _)| configured == *attachment)
        };
        let attachments: Vec<_> = plan.attachments.iter().filter(is_set_up).cloned().collect();
        let desired = NodePlan { attachments, ..plan.clone() };
        let mut expected = expected.intersection(&Observed::from_plan(&desired, &expected.aliased));
        if !netlink::has_ipv6() {
            expected.mark_routes.retain(|(family, _)| *family == Family::V4);
        }

        let mut all = drift(&self.node_key, &expected, found);
        all.extend(missing_forwarding(plan).into_iter().filter_map(netlink::disabled_forwarding_sysctl).map(
            |parameter| Drift {
                kind: DriftKind::Sysctl,
                message: format!(
                    "{} is 0, so no packets are forwarded to or from containers",
                    parameter.replace('/', ".")
                ),
            },
        ));

        for attachment in &desired.attachments {
            let network =
                desired.network(attachment.network).filter(|network| !has_container_interface(attachment, network));
            all.extend(network.map(|network| Drift {
                kind: DriftKind::Device,
                message: format!(
                    "interface {} of container {} on network {} is missing",
                    attachment.interface,
                    attachment.container.short(),
                    network.name
                ),
            }));
        }
        all
    }

    /// Returns the interfaces that have lost a property since this process configured them, each with the first loss.
    fn property_drift(&self) -> Result<BTreeMap<String, Drift>, Error> {
        let mut needed = LinkProperties::new();
        for (device, (attachment, network)) in self.attached.lock().iter() {
            if network.link == model::NetworkDriver::Routed {
                needed.insert(device.clone(), netlink::routed_veth_properties(attachment));
            }
        }

        let links = self.configured_links.lock().clone();
        let bridges = links.values().filter_map(|network| network.bridge(&self.node_key));
        needed.extend(bridges.map(|bridge| (bridge, netlink::bridge_properties())));
        needed.extend(self.mesh_config.lock().clone().map(|(device, mtu)| (device, netlink::mesh_properties(mtu))));
        if let Some((device, mtu, zones)) = &*self.ingress_config.lock() {
            needed.insert(device.clone(), netlink::ingress_properties(*mtu, zones));
        }
        if self.reinject_ready.load(Ordering::Relaxed) {
            needed.extend(netlink::reinject_properties(&self.node_key));
        }

        Ok(lost_properties(&needed, &netlink::read_link_properties(&needed)?))
    }

    /// Returns the differences between this node's nftables tables and the loaded rules. If there are none and the
    /// host's firewall has been read too, the tables are not read again until the nftables generation changes.
    fn table_drift(&self) -> Result<Vec<Drift>, Error> {
        let mut loaded = self.loaded.lock();
        let Some(loaded) = loaded.as_mut().filter(|loaded| loaded.current) else { return Ok(Vec::new()) };
        let generation = nft::generation()?;
        if loaded.generation == Some(generation) {
            return Ok(Vec::new());
        }

        let mut all = Vec::new();
        for ruleset in loaded.rulesets() {
            let chains = loaded.chains.get(&ruleset.table_family).cloned().unwrap_or_default();
            let desired = nft::TableDump::expected(ruleset, chains);
            all.extend(desired.differences(&nft::TableDump::read(ruleset)?, ruleset));
        }

        if nft::generation()? != generation {
            // The tables changed while being read, so the result may be inconsistent. The next drift check reads them
            // again.
            return Ok(Vec::new());
        }

        let knows_firewall = self.firewall_generation.load(Ordering::Relaxed) == generation;
        loaded.generation = (all.is_empty() && knows_firewall).then_some(generation);
        Ok(all.into_iter().map(|message| Drift { kind: DriftKind::Filter, message }).collect())
    }

    /// Discards the cached configuration of every interface that may have been changed externally, so that the next
    /// apply configures it again.
    fn invalidate_damaged(&self, found: &Observed) {
        let is_intact = |device: &String, attachment: &AttachmentPlan, network: &NetworkPlan| match network.link {
            model::NetworkDriver::Routed => {
                attachment.addresses.iter().all(|address| found.address_devices.get(address) == Some(device))
            }
            model::NetworkDriver::Bridge { .. } => found.bridge_ports.contains_key(device),
            model::NetworkDriver::Macvlan { .. } | model::NetworkDriver::Ipvlan { .. } => {
                has_container_interface(attachment, network)
            }
        };

        self.attached.lock().retain(|device, (attachment, network)| {
            !found.down.contains(device) && is_intact(device, attachment, network)
        });
        self.configured_links.lock().clear();
        *self.mesh_config.lock() = None;
        *self.ingress_config.lock() = None;
        self.reinject_ready.store(false, Ordering::Relaxed);
    }
}

/// Returns whether a container still has its macvlan or ipvlan interface. Always returns `true` for other network
/// drivers, whose interfaces are checked on the host.
fn has_container_interface(attachment: &AttachmentPlan, network: &NetworkPlan) -> bool {
    network.is_host_routed() || netlink::container_has_device(&attachment.netns, &attachment.interface).unwrap_or(true)
}
