//! Applies network plans to the kernel. This is the agent's entry point to the crate.

mod audit;
mod join;
mod surroundings;

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use model::NetworkId;

use crate::peers::Zone;
use crate::plan::{Action, AttachmentPlan, Difference, Family, NetworkPlan, NodeKey, NodePlan, Observed, diff};
use crate::ruleset::{FlowGuards, Ruleset, SetDelta, Sight};
use crate::{Error, netlink, nft};

pub use surroundings::Overlap;

/// Manages a node's network state in the kernel.
///
/// Calls block for at most a few milliseconds and may be concurrent. They must come from threads in the host's network
/// namespace.
#[derive(Debug)]
pub struct Network {
    node_key: NodeKey,
    /// The nftables state last sent to the kernel, so that an unchanged plan needs no transaction.
    loaded: Mutex<Option<Loaded>>,
    /// The attachments that this process has configured, by interface name. They are not configured again until the
    /// next drift check, so that adding a container does not reconfigure all others.
    attached: Mutex<BTreeMap<String, (AttachmentPlan, NetworkPlan)>>,
    /// The networks whose bridge or parent interface this process has configured, cached until the next drift check.
    linked: Mutex<BTreeMap<NetworkId, NetworkPlan>>,
    /// The name and MTU of the mesh interface that this process has configured, cached until the next drift check.
    meshed: Mutex<Option<(String, u32)>>,
    /// The name, MTU and routed zones of the ingress interface that this process has configured, cached until the next
    /// drift check.
    crossed: Mutex<Option<(String, u32, BTreeSet<Zone>)>>,
    /// The kernel state of this node as this process left it, or `None` if it must be read again. It may list
    /// interfaces that have disappeared with their namespace. That is harmless, because removal is idempotent.
    observed: Mutex<Option<Observed>>,
    /// Detects external changes to the kernel state.
    watch: Mutex<Option<netlink::Watch>>,
    /// Whether the host has input firewall rules and the kernel can apply them to published ports.
    host_filters: AtomicBool,
    /// Whether this process has set up the re-injection that applies the host firewall to published ports.
    asking: AtomicBool,
}

#[derive(Debug)]
struct Loaded {
    /// Whether the kernel is assumed to still have these rules.
    current: bool,
    /// The rulesets by table. The IPv4 table is always present.
    tables: BTreeMap<Sight, Ruleset>,
    guards: FlowGuards,
    /// Whether [more ports](join::takes_ports) can be added without applying the whole plan.
    takes_ports: bool,
    /// The chains of each table, as read back from the kernel after loading.
    chains: BTreeMap<Sight, nft::Chains>,
    /// The latest nftables generation at which the kernel was known to have these rules.
    generation: Option<u32>,
}

/// Builds one nftables table of a plan, or returns `None` if that table is not needed. The IPv6 table can be needed
/// even without IPv6 networks, because clients can reach netd's sockets and other nodes can reach the mesh over IPv6.
fn table(sight: Sight, before: Option<&Ruleset>, plan: &NodePlan) -> Option<Ruleset> {
    let is_on = |network: &NetworkPlan, family| {
        matches!(network.link, model::Link::Bridge { .. }) && network.side(family).is_some()
    };
    match sight {
        Sight::Host(family) => {
            let six = || has_six(plan) || (!plan.firewall.is_empty() || plan.mesh.is_some()) && netlink::has_ipv6();
            (family == Family::V4 || six()).then(|| Ruleset::after(family, before, plan))
        }
        Sight::Link(family) => {
            let is_needed = plan.networks.iter().any(|network| is_on(network, family)) && nft::sees_links(plan);
            is_needed.then(|| Ruleset::of_links(family, before, plan))
        }
    }
}

impl Loaded {
    fn after(before: Option<&Self>, plan: &NodePlan) -> Self {
        let known = |sight: Sight| before.and_then(|before| before.tables.get(&sight));
        let tables = Sight::ALL.into_iter().filter_map(|sight| Some((sight, table(sight, known(sight), plan)?)));
        Self {
            current: true,
            tables: tables.collect(),
            guards: before.map_or_else(|| FlowGuards::of(plan), |before| before.guards.then(plan)),
            takes_ports: join::takes_ports(plan),
            chains: before.map(|before| before.chains.clone()).unwrap_or_default(),
            generation: None,
        }
    }

    fn rulesets(&self) -> impl Iterator<Item = &Ruleset> {
        self.tables.values()
    }

    /// Returns the set element changes from `self` to `next`, or `None` if a table must be created or replaced.
    fn changes<'a>(&'a self, next: &'a Self) -> Option<Vec<(&'a Ruleset, Vec<SetDelta<'a>>)>> {
        let changes = next.tables.iter().map(|(sight, after)| {
            let before = self.tables.get(sight)?;
            Some((before, before.delta(after)?))
        });
        changes.collect()
    }

    fn is_same(&self, other: &Self) -> bool {
        (&self.tables, &self.guards, self.takes_ports) == (&other.tables, &other.guards, other.takes_ports)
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
    pub exchanged: u64,
    /// How other firewalls on the host treat forwarded packets. Set only when they were inspected, as in a drift check.
    pub passage: Option<nft::Passage>,
    /// The number of conntrack entries deleted.
    pub flows_cut: usize,
    /// The external changes found by a drift check.
    pub drift: Vec<Difference>,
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
fn has_six(plan: &NodePlan) -> bool {
    plan.networks.iter().any(|network| network.meets_host() && network.side(Family::V6).is_some())
        || plan.crossing().is_some_and(|(_, crossing)| crossing.has(Family::V6)) && netlink::has_ipv6()
}

impl Network {
    /// Creates the network manager for a node, without changing any kernel state.
    pub const fn new(node_key: NodeKey) -> Self {
        Self {
            node_key,
            loaded: Mutex::new(None),
            attached: Mutex::new(BTreeMap::new()),
            linked: Mutex::new(BTreeMap::new()),
            meshed: Mutex::new(None),
            crossed: Mutex::new(None),
            observed: Mutex::new(None),
            watch: Mutex::new(None),
            host_filters: AtomicBool::new(false),
            asking: AtomicBool::new(false),
        }
    }

    /// Applies a plan: removes stale interfaces, creates missing ones, and updates the nftables tables if they changed.
    /// Items that fail are listed in the report and do not stop the others.
    ///
    /// # Errors
    /// Fails without changing anything if the plan is invalid. Also fails if IPv4 forwarding cannot be enabled, the
    /// rules cannot be loaded, or the kernel state cannot be read.
    pub fn apply(&self, plan: &NodePlan) -> Result<Report, Error> {
        plan.validate()?;
        // Start the monitor before creating anything. Otherwise early external changes would go unnoticed until the
        // next drift check.
        drop(self.watch());
        netlink::enable_forwarding(Family::V4)?;
        let before = netlink::exchanged();
        let mut report = Report::default();
        // If IPv6 was disabled while networks use it, still apply the rest of the plan.
        if has_six(plan)
            && let Err(error) = netlink::enable_forwarding(Family::V6)
        {
            report.failures.push(ItemError { item: "IPv6 forwarding".into(), error });
        }
        let looked = self.loaded().as_ref().is_some_and(|loaded| loaded.current);
        // Check even if no network exists yet, so that the user is warned about a blocking firewall when creating the
        // first container.
        if !looked {
            self.pass(&mut report);
        }
        self.ask(plan, &mut report);
        let plan = &*self.on_this_host(plan);
        // Load the rules first. An interface must never be up before the rules that restrict it.
        self.load(plan, &mut report)?;
        self.detach(plan, &mut report);
        self.bring(plan, &mut report)?;
        report.exchanged = netlink::exchanged() - before;
        Ok(report)
    }

    /// Reconciles interfaces, addresses and routes with the plan.
    fn bring(&self, plan: &NodePlan, report: &mut Report) -> Result<(), Error> {
        let mut slot = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        let observed = match slot.take() {
            Some(observed) => observed,
            None => netlink::observe(&self.node_key)?,
        };
        let failures = report.failures.len();
        self.linked().retain(|id, _| plan.network(*id).is_some());
        let mut marked = observed.marked.clone();
        for action in diff(&observed, plan) {
            marked.extend(self.carry_out(&action, report));
        }
        // After a failure, read the kernel state again before the next change.
        *slot = (report.failures.len() == failures).then(|| Observed::of(plan, &marked));
        Ok(())
    }

    /// Discards the cached kernel state, so that the next change reads it again. Call this after creating an interface
    /// that may never appear in a plan.
    pub fn look_again(&self) {
        *self.observed.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Updates only the nftables tables, without checking interfaces, for example after an endpoint changed. Batch
    /// several changes into one call, because the cost of a transaction hardly depends on its size.
    pub fn update_rules(&self, plan: &NodePlan) -> Result<Report, Error> {
        plan.validate()?;
        let mut report = Report::default();
        self.ask(plan, &mut report);
        let plan = &*self.on_this_host(plan);
        self.load(plan, &mut report)?;
        Ok(report)
    }

    /// Connects one container to one network. The rules that allow its traffic come from
    /// [`update_rules`](Self::update_rules) or [`apply`](Self::apply), which should be called first.
    pub fn attach(&self, network: &NetworkPlan, attachment: &AttachmentPlan) -> Result<(), Error> {
        network.validate()?;
        attachment.validate()?;
        netlink::attach(&self.node_key, network, attachment)
    }

    /// Returns whether the kernel has no interface, address or route of this node.
    pub fn is_bare(&self) -> Result<bool, Error> {
        Ok(netlink::observe(&self.node_key)? == Observed::default())
    }

    /// Removes everything in the kernel that is marked with this node's key.
    pub fn teardown_all(&self) -> Result<Report, Error> {
        let nothing = NodePlan::empty(self.node_key.clone());
        self.linked().clear();
        *self.meshed() = None;
        *self.crossed() = None;
        self.asking.store(false, Ordering::Relaxed);
        self.look_again();
        let mut report = Report::default();
        for action in diff(&netlink::observe(&self.node_key)?, &nothing) {
            let _ = self.carry_out(&action, &mut report);
        }
        *self.loaded() = None;
        for sight in Sight::ALL {
            nft::remove(sight, &sight.table(&self.node_key))?;
        }
        nft::close_passage(&self.node_key)?;
        Ok(report)
    }

    /// Removes the macvlan and ipvlan interfaces that are no longer in the plan. They have no counterpart on the host,
    /// so the diff against the kernel state does not find them.
    fn detach(&self, plan: &NodePlan, report: &mut Report) {
        let devices = || plan.attachments.iter().map(|attachment| plan.device(attachment)).collect();
        let wanted: LazyCell<BTreeSet<String>, _> = LazyCell::new(devices);
        let is_gone = |device: &String, (_, network): &(AttachmentPlan, NetworkPlan)| {
            network.link.parent().is_some() && !wanted.contains(device)
        };
        let gone: Vec<_> = {
            let attached = self.attached();
            let gone = attached.iter().filter(|(device, on)| is_gone(device, on));
            gone.map(|(device, (attachment, _))| (device.clone(), attachment.clone())).collect()
        };
        for (device, attachment) in gone {
            self.attached().remove(&device);
            report.removed += 1;
            if let Err(error) = netlink::detach(&attachment.netns, &attachment.interface) {
                let item = format!("interface {} of container {}", attachment.interface, attachment.container.short());
                report.failures.push(ItemError { item, error });
            }
        }
    }

    /// Allows forwarded container traffic through other firewalls on the host, and detects input rules. A failure is
    /// only reported, so that containers still get a network.
    fn pass(&self, report: &mut Report) {
        match nft::open_passage(&self.node_key) {
            Ok(passage) => {
                let can_ask =
                    || self.host_filters.load(Ordering::Relaxed) || nft::can_send_again(&self.node_key.table());
                self.host_filters.store(passage.filters && can_ask(), Ordering::Relaxed);
                report.passage = Some(passage);
            }
            Err(error) => report.failures.push(ItemError { item: "host firewall rules".into(), error }),
        }
    }

    /// Returns the plan adjusted for this host, with host firewall filtering of published ports enabled if re-injection
    /// is set up.
    fn on_this_host<'a>(&self, plan: &'a NodePlan) -> Cow<'a, NodePlan> {
        match self.asking.load(Ordering::Relaxed) {
            true => Cow::Owned(NodePlan { host_filters: true, ..plan.clone() }),
            false => Cow::Borrowed(plan),
        }
    }

    /// Sets up packet re-injection if the host has input firewall rules and this process has not done so yet. Without
    /// it, published ports bypass those rules.
    fn ask(&self, plan: &NodePlan, report: &mut Report) {
        if !self.host_filters.load(Ordering::Relaxed) {
            return self.asking.store(false, Ordering::Relaxed);
        }
        if plan.ports.is_empty() || self.asking.load(Ordering::Relaxed) {
            return;
        }
        match netlink::ensure_asking(&self.node_key) {
            Ok(is_new) => {
                self.asking.store(true, Ordering::Relaxed);
                if is_new {
                    // The rules refer to the interface by its index, so they must be reloaded.
                    self.loaded().iter_mut().for_each(|loaded| loaded.current = false);
                    self.look_again();
                }
            }
            Err(error) => {
                let item = "host firewall filtering of published ports".into();
                report.failures.push(ItemError { item, error });
            }
        }
    }

    fn attached(&self) -> MutexGuard<'_, BTreeMap<String, (AttachmentPlan, NetworkPlan)>> {
        self.attached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn linked(&self) -> MutexGuard<'_, BTreeMap<NetworkId, NetworkPlan>> {
        self.linked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn meshed(&self) -> MutexGuard<'_, Option<(String, u32)>> {
        self.meshed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn crossed(&self) -> MutexGuard<'_, Option<(String, u32, BTreeSet<Zone>)>> {
        self.crossed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets up the ingress interface and its routes to other nodes, unless this process has already done so.
    fn cross(&self, device: &str, mtu: u32, ways: &BTreeSet<Zone>) -> Result<(), Error> {
        let wanted = (device.to_owned(), mtu, ways.clone());
        let mut crossed = self.crossed();
        if crossed.as_ref() != Some(&wanted) {
            *crossed = None;
            netlink::ensure_ingress(&self.node_key, device, mtu, ways)?;
            *crossed = Some(wanted);
        }
        Ok(())
    }

    /// Sets up the mesh interface, unless this process has already done so.
    fn mesh(&self, device: &str, mtu: u32) -> Result<(), Error> {
        let mut meshed = self.meshed();
        if meshed.as_ref().is_some_and(|(name, length)| (name.as_str(), *length) == (device, mtu)) {
            return Ok(());
        }
        netlink::ensure_mesh(device, mtu)?;
        *meshed = Some((device.into(), mtu));
        Ok(())
    }

    /// Sets up a network's bridge or parent interface, unless this process has already done so. Returns the name of the
    /// VLAN interface if one was created.
    fn link(&self, network: &NetworkPlan) -> Result<Option<String>, Error> {
        if self.linked().get(&network.id) == Some(network) {
            return Ok(None);
        }
        let made = netlink::ensure_link(&self.node_key, network)?;
        self.linked().insert(network.id, network.clone());
        Ok(made)
    }

    /// Sets up a container's interface, unless it exists and this process has configured it with the same settings.
    fn set_up(&self, network: &NetworkPlan, attachment: &AttachmentPlan, exists: bool) -> Result<(), Error> {
        let device = self.node_key.device(attachment.container, attachment.network);
        let is_as_wanted = |(of, on): &(AttachmentPlan, NetworkPlan)| of == attachment && on == network;
        if (exists || !network.meets_host()) && self.attached().get(&device).is_some_and(is_as_wanted) {
            return Ok(());
        }
        self.attached().remove(&device);
        self.attach(network, attachment)?;
        self.attached().insert(device, (attachment.clone(), network.clone()));
        Ok(())
    }

    fn loaded(&self) -> MutexGuard<'_, Option<Loaded>> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn load(&self, plan: &NodePlan, report: &mut Report) -> Result<(), Error> {
        let mut loaded = self.loaded();
        let mut wanted = Loaded::after(loaded.as_ref(), plan);
        let before = loaded.as_ref().filter(|loaded| loaded.current);
        if before.is_some_and(|before| before.is_same(&wanted)) {
            return Ok(());
        }
        let gone = loaded.as_ref().map(|known| known.guards.gone(&wanted.guards)).unwrap_or_default();
        let (known, commits) = (before.and_then(|before| before.generation), nft::commits());
        let first = nft::generation()?;
        let untouched = before.filter(|_| known == Some(first));
        let done = self.exchange(before, untouched, &mut wanted, &gone, report);
        let ours = first.wrapping_add(nft::commits().wrapping_sub(commits));
        // If another process committed a transaction in between, it may have changed these tables.
        let alone = known.map_or(report.table_replaced, |known| known == first) && nft::generation()? == ours;
        wanted.generation = alone.then_some(ours);
        match done {
            Ok(()) => *loaded = Some(wanted),
            // The kernel state is now uncertain. Keep the rulesets, which record the load balancers' slot assignments.
            Err(_) => loaded.iter_mut().for_each(|loaded| loaded.current = false),
        }
        done
    }

    /// Updates the nftables tables from `before` to `desired` and deletes stale conntrack entries. `untouched` is
    /// `before` if no other process has changed any table since it was loaded.
    fn exchange(
        &self,
        before: Option<&Loaded>,
        untouched: Option<&Loaded>,
        wanted: &mut Loaded,
        gone: &BTreeSet<IpAddr>,
        report: &mut Report,
    ) -> Result<(), Error> {
        let strands = before.is_none_or(|before| before.guards.strand(&wanted.guards));
        // Without `before`, an earlier daemon may have left any of the tables.
        let may_be_there = |sight: &Sight| before.is_none_or(|before| before.tables.contains_key(sight));
        let gone_tables = Sight::ALL.into_iter().filter(|sight| !wanted.tables.contains_key(sight));
        for sight in gone_tables.filter(may_be_there) {
            nft::remove(sight, &sight.table(&self.node_key))?;
        }
        let next = &*wanted;
        let changed = before.and_then(|before| before.changes(next));
        if changed.is_none_or(|changes| nft::change(changes).is_err()) {
            let known = |sight| untouched?.tables.get(sight);
            nft::replace(&next.tables.iter().map(|(sight, ruleset)| (known(sight), ruleset)).collect::<Vec<_>>())?;
            report.table_replaced = true;
            let chains = |ruleset: &Ruleset| Ok((ruleset.sight, nft::chains(ruleset.sight, &ruleset.table)?));
            let told = wanted.rulesets().map(chains).collect::<Result<_, Error>>()?;
            wanted.chains = told;
        }
        if !gone.is_empty() || strands && !wanted.guards.is_empty() {
            let local: BTreeSet<_> = netlink::local_addresses()?;
            let families = Family::ALL.into_iter().filter(|family| wanted.tables.contains_key(&Sight::Host(*family)));
            for family in families {
                match nft::cut_stale_flows(family, |flow| wanted.guards.is_stale(flow, &local, gone)) {
                    Ok(count) => report.flows_cut += count,
                    Err(error) => report.failures.push(ItemError { item: "stale connections".into(), error }),
                }
            }
        }
        Ok(())
    }

    /// Executes one action and records any failure in `report`. Returns the name of the VLAN interface if one was
    /// created.
    fn carry_out(&self, action: &Action<'_>, report: &mut Report) -> Option<String> {
        let mut made = None;
        let (item, done) = match action {
            Action::RemoveDevice(name) => {
                report.removed += 1;
                self.attached().remove(name);
                self.meshed().take_if(|(device, _)| device == name);
                self.crossed().take_if(|(device, ..)| device == name);
                if *name == self.node_key.asks() {
                    self.asking.store(false, Ordering::Relaxed);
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
            Action::RemoveForeign(prefix) => {
                (format!("route to {prefix}"), netlink::remove_foreign_route(*prefix, &self.node_key.mesh()))
            }
            Action::RemoveWay(zone) => {
                *self.crossed() = None;
                (format!("routes for mark {:#x}", zone.mark()), netlink::remove_way(&self.node_key, *zone))
            }
            Action::Ingress { device, mtu, ways } => (format!("interface {device}"), self.cross(device, *mtu, ways)),
            Action::Mesh { device, mtu } => (format!("interface {device}"), self.mesh(device, *mtu)),
            Action::AddForeign { prefix, source, device } => {
                (format!("route to {prefix}"), netlink::add_foreign_route(*prefix, *source, device))
            }
            Action::Link(network) => {
                let done = self.link(network).map(|device| made = device);
                (format!("bridge or parent interface of network {}", network.name), done)
            }
            Action::Attach { attachment, network, adopt } => {
                let count = if *adopt { &mut report.adopted } else { &mut report.attached };
                *count += 1;
                let done = self.set_up(network, attachment, *adopt);
                if done.is_ok() {
                    return None;
                }
                (format!("container {} on network {}", attachment.container.short(), network.name), done)
            }
        };
        if let Err(error) = done {
            tracing::warn!(%item, %error, "failed to apply part of the network plan");
            report.failures.push(ItemError { item, error });
        }
        made
    }
}
