//! Applies network plans to the kernel. This is the agent's entry point to the crate.

mod drift;
mod host_firewall;
mod host_routes;
mod incremental;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use model::NetworkId;
use parking_lot::Mutex;

use crate::peers::ConntrackZone;
use crate::plan::{Action, AttachmentPlan, Drift, Family, NetworkPlan, NodeKey, NodePlan, Observed, diff};
use crate::ruleset::{FlowGuards, Protected, Ruleset, SetDelta, TableFamily};
use crate::{Error, NodeNetns, netlink, nft};

pub use host_routes::Overlap;

/// Manages a node's network state in the kernel.
///
/// Calls block for at most a few milliseconds and may be concurrent. They must come from threads in the host's network
/// namespace, and enter the node's namespace themselves.
#[derive(Debug)]
pub struct Network {
    node_key: NodeKey,
    netns: NodeNetns,
    /// The host's addresses when the last plan was applied, if the namespace is private.
    host_addresses: Mutex<Option<BTreeSet<IpAddr>>>,
    /// The nftables state last sent to the kernel, so that an unchanged plan needs no transaction.
    loaded: Mutex<Option<LoadedRules>>,
    /// The attachments that this process has configured, by interface name. They are not configured again until the
    /// next drift check, so that adding a container does not reconfigure all others.
    attached: Mutex<BTreeMap<String, (AttachmentPlan, NetworkPlan)>>,
    /// The networks whose bridge or parent interface this process has configured, cached until the next drift check.
    configured_links: Mutex<BTreeMap<NetworkId, NetworkPlan>>,
    /// The name and MTU of the mesh interface that this process has configured, cached until the next drift check.
    mesh_config: Mutex<Option<(String, u32)>>,
    /// The name, MTU and routed zones of the ingress interface that this process has configured, cached until the next
    /// drift check.
    ingress_config: Mutex<Option<(String, u32, BTreeSet<ConntrackZone>)>>,
    /// The cached interfaces, addresses and routes of this node, or `None` if they must be read from the kernel again.
    /// The cache may list interfaces that have disappeared with their namespace. That is harmless, because removal is
    /// idempotent.
    observed: Mutex<Option<Observed>>,
    /// Detects external changes to the kernel state.
    monitor: Mutex<Option<netlink::Monitor>>,
    /// The bridges with custom names that the rules in host firewalls were last written for.
    named_bridges: Mutex<Vec<String>>,
    /// The nftables generation ID at which the host's firewall was last read. A later transaction of another process
    /// needs a drift check, even if it has left this node's tables intact.
    firewall_generation: AtomicU32,
    /// The state of the host's firewall when it was last read.
    host_policy: Mutex<nft::ForwardPolicy>,
    /// Whether the host has input firewall rules and the kernel can apply them to published ports.
    has_host_firewall: AtomicBool,
    /// Whether this process has set up the re-injection that applies the host firewall to published ports.
    reinject_ready: AtomicBool,
}

#[derive(Debug)]
struct LoadedRules {
    /// Whether the kernel is assumed to still have these rules.
    current: bool,
    /// The rulesets by table. The IPv4 table is always present.
    tables: BTreeMap<TableFamily, Ruleset>,
    guards: FlowGuards,
    /// Whether published ports can be added without applying the whole plan (see [`incremental::can_add_ports`]).
    can_add_ports: bool,
    /// The chains of each table, as read back from the kernel after loading.
    chains: BTreeMap<TableFamily, nft::ChainDigests>,
    /// The latest nftables generation ID at which the kernel was known to have these rules. The ID changes with every
    /// transaction.
    generation: Option<u32>,
}

/// Builds one nftables table of a plan, or returns `None` if that table is not needed. The IPv6 table can be needed
/// even without IPv6 networks, because clients can reach netd's sockets and other nodes can reach the mesh over IPv6.
fn build_table(kind: TableFamily, before: Option<&Ruleset>, plan: &NodePlan) -> Option<Ruleset> {
    match kind {
        TableFamily::Host(family) => {
            let needs_ipv6 =
                || uses_ipv6(plan) || (!plan.firewall.is_empty() || plan.mesh.is_some()) && netlink::has_ipv6();
            (family == Family::V4 || needs_ipv6()).then(|| Ruleset::with_previous(family, before, plan))
        }
        TableFamily::Bridge(family) => {
            needs_bridge_table(family, plan).then(|| Ruleset::for_bridge_ports(family, before, plan))
        }
    }
}

fn needs_bridge_table(family: Family, plan: &NodePlan) -> bool {
    Ruleset::filters_bridge_ports(family, plan) && nft::supports_bridge_filtering(&plan.node_key)
}

impl LoadedRules {
    fn from_plan(before: Option<&Self>, plan: &NodePlan) -> Self {
        let known = |kind: TableFamily| before.and_then(|before| before.tables.get(&kind));
        let tables =
            TableFamily::ALL.into_iter().filter_map(|kind| Some((kind, build_table(kind, known(kind), plan)?)));
        Self {
            current: true,
            tables: tables.collect(),
            guards: before.map_or_else(|| FlowGuards::from_plan(plan), |before| before.guards.updated(plan)),
            can_add_ports: incremental::can_add_ports(plan),
            chains: before.map(|before| before.chains.clone()).unwrap_or_default(),
            generation: None,
        }
    }

    fn rulesets(&self) -> impl Iterator<Item = &Ruleset> {
        self.tables.values()
    }

    /// Returns the set element changes from `self` to `next`, or `None` if a table must be created or replaced.
    fn changes<'a>(&'a self, next: &'a Self) -> Option<Vec<(&'a Ruleset, Vec<SetDelta<'a>>)>> {
        let changes = next.tables.iter().map(|(kind, after)| {
            let before = self.tables.get(kind)?;
            Some((before, before.delta(after)?))
        });
        changes.collect()
    }

    fn is_same(&self, other: &Self) -> bool {
        (&self.tables, &self.guards, self.can_add_ports) == (&other.tables, &other.guards, other.can_add_ports)
    }
}

/// The result of applying a plan.
#[derive(Debug, Default)]
pub struct Report {
    /// The number of veth pairs created.
    pub attached: usize,
    /// The number of existing veth pairs reused.
    pub adopted: usize,
    /// The number of veth pairs removed.
    pub removed: usize,
    /// Whether the nftables tables were replaced.
    pub table_replaced: bool,
    /// The number of netlink bytes sent and received.
    pub netlink_bytes: u64,
    /// How other firewalls on the host treat forwarded packets. `None` unless this call inspected them, as a drift
    /// check does.
    pub forward_policy: Option<nft::ForwardPolicy>,
    /// The number of conntrack entries deleted.
    pub flows_deleted: usize,
    /// The external changes found by a drift check.
    pub drift: Vec<Drift>,
    /// The items that failed. All other items were applied.
    pub failures: Vec<ItemError>,
}

/// An item of a plan that could not be applied.
#[derive(Debug)]
pub struct ItemError {
    /// A description of the item, such as "route to 10.0.0.0/24".
    pub item: String,
    pub error: Error,
}

/// Returns whether a plan needs IPv6 on the host. IPv6 backends on other nodes count only if this host has IPv6
/// enabled.
fn uses_ipv6(plan: &NodePlan) -> bool {
    plan.networks.iter().any(|network| network.is_host_routed() && network.subnet(Family::V6).is_some())
        || plan.ingress().is_some_and(|(_, ingress)| ingress.has_family(Family::V6)) && netlink::has_ipv6()
}

impl Network {
    /// Creates the network manager for a node, without changing any kernel state.
    pub fn new(node_key: NodeKey) -> Self {
        Self::in_netns(node_key, NodeNetns::HOST)
    }

    /// Creates the network manager for a node whose bridges are in `netns`.
    pub fn in_netns(node_key: NodeKey, netns: NodeNetns) -> Self {
        Self {
            node_key,
            netns,
            host_addresses: Mutex::new(None),
            loaded: Mutex::new(None),
            attached: Mutex::new(BTreeMap::new()),
            configured_links: Mutex::new(BTreeMap::new()),
            mesh_config: Mutex::new(None),
            ingress_config: Mutex::new(None),
            observed: Mutex::new(None),
            monitor: Mutex::new(None),
            named_bridges: Mutex::new(Vec::new()),
            firewall_generation: AtomicU32::new(0),
            host_policy: Mutex::default(),
            has_host_firewall: AtomicBool::new(false),
            reinject_ready: AtomicBool::new(false),
        }
    }

    /// Returns the namespace of the node's bridges.
    pub const fn netns(&self) -> &NodeNetns {
        &self.netns
    }

    /// Returns the current and maximum number of conntrack entries, or `None` if the kernel has no conntrack table.
    pub fn conntrack_usage(&self) -> Option<(u64, u64)> {
        self.netns.run(|| Ok(nft::conntrack_usage())).ok()?
    }

    fn read_host_addresses(&self) -> Result<Option<BTreeSet<IpAddr>>, Error> {
        self.netns.is_private().then(netlink::local_addresses).transpose()
    }

    /// Applies a plan: removes stale interfaces, creates missing ones, and updates the nftables tables if they changed.
    /// Items that fail are listed in the report and do not stop the others.
    ///
    /// # Errors
    /// Fails without changing anything if the plan is invalid. Also fails if forwarding cannot be enabled, the
    /// rules cannot be loaded, or the kernel state cannot be read.
    pub fn apply(&self, plan: &NodePlan) -> Result<Report, Error> {
        *self.host_addresses.lock() = self.read_host_addresses()?;
        self.netns.run(|| self.apply_inside(plan))
    }

    fn apply_inside(&self, plan: &NodePlan) -> Result<Report, Error> {
        plan.validate()?;
        // Start the monitor before creating anything. Otherwise early external changes would go unnoticed until the
        // next drift check.
        drop(self.monitor());

        let before = netlink::bytes_exchanged();
        let mut report = Report::default();
        self.ensure_forwarding(plan, &mut report)?;

        let is_current = self.loaded.lock().as_ref().is_some_and(|loaded| loaded.current);
        // Check even if no network exists yet, so that the user is warned about a blocking firewall when creating the
        // first container. A new port must not open before a new rule applies to it.
        let is_outdated = !is_current
            || *self.named_bridges.lock() != plan.named_bridges()
            || self.adds_port(plan) && self.has_foreign_transaction();
        if is_outdated && report.forward_policy.is_none() {
            self.check_host_firewall(plan, &mut report);
        }

        self.ensure_reinjection(plan, &mut report);
        let plan = &*self.effective_plan(plan);
        // Load the rules first. An interface must never be up before the rules that restrict it.
        self.load_rules(plan, &mut report)?;
        self.detach(plan, &mut report);
        self.reconcile_links(plan, &mut report)?;
        report.netlink_bytes = netlink::bytes_exchanged() - before;
        Ok(report)
    }

    /// Reconciles interfaces, addresses and routes with the plan.
    fn reconcile_links(&self, plan: &NodePlan, report: &mut Report) -> Result<(), Error> {
        let mut slot = self.observed.lock();
        let observed = match slot.take() {
            Some(observed) => observed,
            None => netlink::observe(&self.node_key)?,
        };
        let failures = report.failures.len();
        self.configured_links.lock().retain(|id, _| plan.network(*id).is_some());

        let mut marked = observed.aliased.clone();
        marked.extend(self.execute_all(&diff(&observed, plan), report));
        // After a failure, read the kernel state again before the next change.
        *slot = (report.failures.len() == failures).then(|| Observed::from_plan(plan, &marked));
        Ok(())
    }

    /// Discards the cached kernel state, so that the next change reads it again. Call this after creating an interface
    /// that may never appear in a plan.
    pub fn invalidate(&self) {
        *self.observed.lock() = None;
    }

    /// Connects one container to one network. The rules that allow its traffic come from
    /// [`apply`](Self::apply), which should be called first.
    pub fn attach(&self, network: &NetworkPlan, attachment: &AttachmentPlan) -> Result<(), Error> {
        self.netns.run(|| self.attach_inside(network, attachment))
    }

    fn attach_inside(&self, network: &NetworkPlan, attachment: &AttachmentPlan) -> Result<(), Error> {
        network.validate()?;
        attachment.validate()?;
        if network.isolates_port(attachment) && !nft::supports_bridge_filtering(&self.node_key) {
            return Err(Error::NoBridgeFiltering);
        }
        netlink::attach(&self.node_key, network, attachment)
    }

    /// Returns the number of packets to a destination that were rejected since the rules were last replaced.
    pub fn rejected_packets(&self, to: Protected) -> Result<u64, Error> {
        let count = |family| nft::counted_packets(TableFamily::Host(family), &self.node_key.table(), to.chain_name());
        self.netns.run(|| Ok(count(Family::V4)?.into_iter().chain(count(Family::V6)?).fold(0, u64::saturating_add)))
    }

    /// Returns whether the kernel has no interface, address or route of this node.
    pub fn is_clean(&self) -> Result<bool, Error> {
        self.netns.run(|| Ok(netlink::observe(&self.node_key)? == Observed::default()))
    }

    /// Removes everything in the kernel that is marked with this node's key.
    pub fn teardown_all(&self) -> Result<Report, Error> {
        self.netns.run(|| self.teardown_inside())
    }

    fn teardown_inside(&self) -> Result<Report, Error> {
        let empty = NodePlan::empty(self.node_key.clone());
        self.configured_links.lock().clear();
        *self.mesh_config.lock() = None;
        *self.ingress_config.lock() = None;
        self.reinject_ready.store(false, Ordering::Relaxed);
        self.invalidate();

        let mut report = Report::default();
        self.execute_all(&diff(&netlink::observe(&self.node_key)?, &empty), &mut report);
        *self.loaded.lock() = None;
        for kind in TableFamily::ALL {
            nft::remove(kind, &kind.table(&self.node_key))?;
        }

        nft::remove(TableFamily::Host(Family::V4), &self.node_key.probe_table())?;
        nft::remove_forwarding_rules(&self.node_key, &self.named_bridges.lock())?;
        Ok(report)
    }

    /// Removes the macvlan and ipvlan interfaces that are no longer in the plan. They have no counterpart on the host,
    /// so the diff against the kernel state does not find them.
    fn detach(&self, plan: &NodePlan, report: &mut Report) {
        let devices = || plan.attachments.iter().map(|attachment| plan.device(attachment)).collect();
        let desired: LazyCell<BTreeSet<String>, _> = LazyCell::new(devices);
        let is_removed = |device: &String, (_, network): &(AttachmentPlan, NetworkPlan)| {
            network.link.parent().is_some() && !desired.contains(device)
        };
        let removed: Vec<_> = {
            let attached = self.attached.lock();
            let removed = attached.iter().filter(|(device, cached)| is_removed(device, cached));
            removed.map(|(device, (attachment, _))| (device.clone(), attachment.clone())).collect()
        };

        for (device, attachment) in removed {
            self.attached.lock().remove(&device);
            report.removed += 1;
            if let Err(error) = netlink::detach(&attachment.netns, &attachment.interface) {
                let item = format!("interface {} of container {}", attachment.interface, attachment.container.short());
                report.failures.push(ItemError { item, error });
            }
        }
    }

    /// Sets up the ingress interface and its routes to other nodes, unless this process has already done so.
    fn ensure_ingress(&self, device: &str, mtu: u32, zones: &BTreeSet<ConntrackZone>) -> Result<(), Error> {
        let desired = (device.to_owned(), mtu, zones.clone());
        let mut configured = self.ingress_config.lock();
        if configured.as_ref() != Some(&desired) {
            *configured = None;
            netlink::ensure_ingress(&self.node_key, device, mtu, zones)?;
            *configured = Some(desired);
        }
        Ok(())
    }

    /// Sets up the mesh interface, unless this process has already done so.
    fn ensure_mesh(&self, device: &str, mtu: u32) -> Result<(), Error> {
        let mut configured = self.mesh_config.lock();
        if configured.as_ref().is_some_and(|(name, length)| (name.as_str(), *length) == (device, mtu)) {
            return Ok(());
        }
        netlink::ensure_mesh(device, mtu)?;
        *configured = Some((device.into(), mtu));
        Ok(())
    }

    /// Sets up a network's bridge or parent interface, unless this process has already done so. Returns the name of the
    /// VLAN interface if one was created.
    fn ensure_link(&self, network: &NetworkPlan) -> Result<Option<String>, Error> {
        if self.configured_links.lock().get(&network.id) == Some(network) {
            return Ok(None);
        }
        let created = netlink::ensure_link(&self.node_key, network)?;
        self.configured_links.lock().insert(network.id, network.clone());
        Ok(created)
    }

    /// Sets up a container's interface, unless it exists and this process has configured it with the same settings.
    fn ensure_attachment(&self, network: &NetworkPlan, attachment: &AttachmentPlan, exists: bool) -> Result<(), Error> {
        let device = self.node_key.device(attachment.container, attachment.network);
        let is_unchanged = |(cached_attachment, cached): &(AttachmentPlan, NetworkPlan)| {
            cached_attachment == attachment && cached == network
        };
        if (exists || !network.is_host_routed()) && self.attached.lock().get(&device).is_some_and(is_unchanged) {
            return Ok(());
        }
        self.attached.lock().remove(&device);
        self.attach_inside(network, attachment)?;
        self.attached.lock().insert(device, (attachment.clone(), network.clone()));
        Ok(())
    }

    fn load_rules(&self, plan: &NodePlan, report: &mut Report) -> Result<(), Error> {
        let mut loaded = self.loaded.lock();
        let mut desired = LoadedRules::from_plan(loaded.as_ref(), plan);
        let before = loaded.as_ref().filter(|loaded| loaded.current);
        if before.is_some_and(|before| before.is_same(&desired)) {
            return Ok(());
        }

        let removed = loaded.as_ref().map(|known| known.guards.removed_tasks(&desired.guards)).unwrap_or_default();
        let known = before.and_then(|before| before.generation);
        let commits = nft::commits();
        let first = nft::generation()?;
        let untouched = before.filter(|_| known == Some(first));
        let result = self.commit_rules(before, untouched, &mut desired, &removed, report);
        let ours = first.wrapping_add(nft::commits().wrapping_sub(commits));
        let is_fresh = report.table_replaced && self.firewall_generation.load(Ordering::Relaxed) == first;

        // If another process committed a transaction in between, it may have changed these tables.
        let is_sole_writer = known.map_or(is_fresh, |known| known == first) && nft::generation()? == ours;
        desired.generation = is_sole_writer.then_some(ours);
        match result {
            Ok(()) => *loaded = Some(desired),
            // The kernel state is now uncertain. Keep the rulesets, which record the load balancers' slot assignments.
            Err(_) => loaded.iter_mut().for_each(|loaded| loaded.current = false),
        }
        result
    }

    /// Updates the nftables tables from `before` to `desired` and deletes stale conntrack entries. `untouched` equals
    /// `before` if no other process has changed any table since `before` was loaded, and is `None` otherwise.
    fn commit_rules(
        &self,
        before: Option<&LoadedRules>,
        untouched: Option<&LoadedRules>,
        desired: &mut LoadedRules,
        removed: &BTreeSet<IpAddr>,
        report: &mut Report,
    ) -> Result<(), Error> {
        let may_have_stale_flows = before.is_none_or(|before| before.guards.may_invalidate_flows(&desired.guards));
        // Without `before`, an earlier daemon may have left any of the tables.
        let may_exist = |kind: &TableFamily| before.is_none_or(|before| before.tables.contains_key(kind));
        let unused_tables = TableFamily::ALL.into_iter().filter(|kind| !desired.tables.contains_key(kind));
        for kind in unused_tables.filter(may_exist) {
            nft::remove(kind, &kind.table(&self.node_key))?;
        }

        let next = &*desired;
        let changed = before.and_then(|before| before.changes(next));
        if changed.is_none_or(|changes| nft::update_elements(changes).is_err()) {
            let known = |kind| untouched?.tables.get(kind);
            nft::replace(&next.tables.iter().map(|(kind, ruleset)| (known(kind), ruleset)).collect::<Vec<_>>())?;
            report.table_replaced = true;
        }

        if !removed.is_empty() || may_have_stale_flows && !desired.guards.is_empty() {
            let local: BTreeSet<_> = netlink::local_addresses()?;
            let families =
                Family::ALL.into_iter().filter(|family| desired.tables.contains_key(&TableFamily::Host(*family)));
            for family in families {
                match nft::delete_stale_flows(family, |flow| desired.guards.is_stale(flow, &local, removed)) {
                    Ok(count) => report.flows_deleted += count,
                    Err(error) => report.failures.push(ItemError { item: "stale connections".into(), error }),
                }
            }
        }

        // Read the chains last, because stale connections are refused until their entries have been deleted.
        if report.table_replaced {
            let chains =
                |ruleset: &Ruleset| Ok((ruleset.table_family, nft::chains(ruleset.table_family, &ruleset.table)?));
            let kernel_chains = desired.rulesets().map(chains).collect::<Result<_, Error>>()?;
            desired.chains = kernel_chains;
        }
        Ok(())
    }

    /// Executes the actions of a [`diff`]. Returns the names of the VLAN interfaces that were created.
    fn execute_all(&self, actions: &[Action<'_>], report: &mut Report) -> Vec<String> {
        let removed = actions.iter().filter_map(|action| match action {
            Action::RemoveDevice(name) => Some(name.as_str()),
            _ => None,
        });
        // If an interface remains, its own action removes it or reports the failure.
        if let Err(error) = netlink::remove_devices(&removed.collect::<Vec<_>>()) {
            tracing::debug!(%error, "failed to remove interfaces as a group");
        }
        actions.iter().filter_map(|action| self.execute(action, report)).collect()
    }

    /// Executes one action and records any failure in `report`. Returns the name of the VLAN interface if one was
    /// created.
    fn execute(&self, action: &Action<'_>, report: &mut Report) -> Option<String> {
        let mut created = None;
        let (item, result) = match action {
            Action::RemoveDevice(name) => {
                report.removed += 1;
                self.attached.lock().remove(name);
                self.mesh_config.lock().take_if(|(device, _)| device == name);
                self.ingress_config.lock().take_if(|(device, ..)| device == name);
                if *name == self.node_key.reinject_tx_device() {
                    self.reinject_ready.store(false, Ordering::Relaxed);
                }
                (format!("interface {name}"), netlink::remove_device(name))
            }
            Action::RemoveSubnet(subnet) => (format!("route to {subnet}"), netlink::remove_subnet_route(*subnet)),
            Action::RemoveAddress(address) => {
                (format!("address {address}"), netlink::remove_loopback_address(*address))
            }
            Action::AddAddress(address) => {
                (format!("address {address}"), netlink::add_loopback_address(&self.node_key, *address))
            }
            Action::AddSubnet { subnet, source } => {
                (format!("route to {subnet}"), netlink::add_subnet_route(*subnet, *source))
            }
            Action::RemoveRemoteRoute(prefix) => {
                (format!("route to {prefix}"), netlink::remove_remote_route(*prefix, &self.node_key.mesh_device()))
            }
            Action::RemoveMarkRoute(zone) => {
                *self.ingress_config.lock() = None;
                (format!("routes for mark {:#x}", zone.mark()), netlink::remove_zone_rules(&self.node_key, *zone))
            }
            Action::Ingress { device, mtu, zones } => {
                (format!("interface {device}"), self.ensure_ingress(device, *mtu, zones))
            }
            Action::Mesh { device, mtu } => (format!("interface {device}"), self.ensure_mesh(device, *mtu)),
            Action::AddRemoteRoute { prefix, source, device } => {
                (format!("route to {prefix}"), netlink::add_remote_route(*prefix, *source, device))
            }
            Action::Link(network) => {
                let result = self.ensure_link(network).map(|device| created = device);
                (link_item(&network.name), result)
            }
            Action::Attach { attachment, network, adopt } => {
                let count = if *adopt { &mut report.adopted } else { &mut report.attached };
                *count += 1;
                let result = self.ensure_attachment(network, attachment, *adopt);
                if result.is_ok() {
                    return None;
                }
                (attachment_item(&attachment.container.short(), &network.name, &report.failures), result)
            }
        };

        if let Err(error) = result {
            tracing::warn!(%item, %error, "failed to apply part of the network plan");
            report.failures.push(ItemError { item, error });
        }
        created
    }
}

fn link_item(network: &str) -> String {
    format!("bridge or parent interface of network {network}")
}

/// Describes a failed attachment, with the earlier failure of its network's link. The attachment's own error says only
/// that the link is missing.
fn attachment_item(container: &str, network: &str, failures: &[ItemError]) -> String {
    let link = link_item(network);
    let cause = failures.iter().find(|failure| failure.item == link);
    let cause = cause.map(|failure| format!(" ({})", failure.error)).unwrap_or_default();
    format!("container {container} on network {network}{cause}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_attachment_names_the_failure_of_its_own_link() {
        let failures = [ItemError { item: link_item("lan"), error: Error::NoDevice { name: "eth9".into() } }];
        assert!(attachment_item("c", "lan", &failures).contains("eth9"));
        assert_eq!(attachment_item("c", "other", &failures), "container c on network other");
    }
}
