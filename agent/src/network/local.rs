//! Local-scope networks, and connecting or disconnecting running containers.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::ipam::{self, CreateNetwork, Families, IpamRequest, UsedSubnet};
use model::{AddressRange, AttachmentSpec, DriverOptions, LocalNetwork, NetworkDriver, NetworkId};
use tokio::sync::watch;

use super::address_space::{address_space, check_bridge_name, host_address_in, minimal_network, used_by};
use super::config_only::complete_request;
use super::inputs::{Sandbox, SandboxAttachment};
use super::{BRIDGE, NetworkController, predefined_id};
use crate::record::ContainerRecord;
use crate::{Error, Result, clock, random};

/// A network as shown by `network ls`.
#[derive(Debug, Clone)]
pub struct NetworkView {
    /// The network's configuration. For swarm networks the labels and creation time are unset, since only the managers
    /// have them.
    pub network: LocalNetwork,
    /// The driver name, as Docker reports it.
    pub driver: &'static str,
    /// Whether this is a swarm network assigned by the managers.
    pub assigned: bool,
}

impl NetworkView {
    /// Returns the view of a network that a user created on this node.
    pub fn local(network: &LocalNetwork) -> Self {
        Self { network: network.clone(), driver: driver(&network.driver), assigned: false }
    }

    /// Returns whether this is one of the predefined networks `bridge`, `host` and `none`.
    pub fn is_predefined(&self) -> bool {
        PREDEFINED.iter().any(|(name, _)| *name == self.network.name) && !self.assigned
    }
}

/// Returns the name of the predefined network that stands for the network mode `host` or `none`.
pub fn mode_network(mode: &model::NetworkMode) -> Option<&'static str> {
    match mode {
        model::NetworkMode::Host => Some("host"),
        model::NetworkMode::None => Some("none"),
        _ => None,
    }
}

/// Drivers whose networks use a host interface as their parent.
const PARENT_DRIVERS: [&str; 2] = ["macvlan", "ipvlan"];

/// Names and drivers of the networks that exist on every node.
const PREDEFINED: [(&str, &str); 3] = [(BRIDGE, "bridge"), ("host", "host"), ("none", "null")];

impl NetworkController {
    /// Returns the daemon's settings for local networks.
    pub fn config(&self) -> &model::ipam::LocalNetworkConfig {
        &self.config
    }

    /// Lists all networks available to containers on this node.
    pub fn list(&self) -> Vec<NetworkView> {
        let (own, assigned) = {
            let state = self.state.lock();
            (state.own_networks(), state.permitted.clone())
        };
        let predefined = PREDEFINED.map(|(name, driver)| {
            let network = match name {
                BRIDGE => self.default_network.clone(),
                _ => minimal_network(predefined_id(name, self.local_id), name, Vec::new()),
            };
            NetworkView { network, driver, assigned: false }
        });

        let own = own.values().map(NetworkView::local);
        // Skip the managers' cluster-wide `bridge`: on a node, that name refers to the local network.
        let is_predefined = |name: &str| PREDEFINED.iter().any(|(known, _)| *known == name);
        let assigned = assigned.networks.values().filter(|network| !is_predefined(&network.name)).map(|network| {
            let mut view = minimal_network(network.id, &network.name, self.address_pools(network.id));
            (view.internal, view.attachable) = (network.internal, network.attachable);
            view.options.clone_from(&network.options);
            view.config_from.clone_from(&network.config_from);
            NetworkView { network: view, driver: driver(&network.driver), assigned: true }
        });
        predefined.into_iter().chain(own).chain(assigned).collect()
    }

    /// Returns the addresses of the nodes that take part in an overlay network, by node ID.
    pub fn peers(&self, id: NetworkId) -> BTreeMap<String, String> {
        let state = self.state.lock();
        let Some(network) = state.assigned.networks.get(&id).filter(|network| network.driver == "overlay") else {
            return BTreeMap::new();
        };

        let others =
            network.remote_prefixes.keys().filter_map(|node| Some((*node, state.assigned.peers.get(node)?.address)));
        let own = state.advertise_addr.map(|address| (state.node, address));
        others.chain(own).map(|(node, address)| (node.to_string(), address.to_string())).collect()
    }

    fn address_pools(&self, id: NetworkId) -> Vec<AddressRange> {
        let Some(served) = self.get_by_id(id) else { return Vec::new() };
        let pool = |subnet: &model::IpSubnet| {
            let gateway = *served.gateways.iter().find(|gateway| subnet.contains(**gateway))?;
            Some(AddressRange {
                subnet: *subnet,
                range: None,
                gateway,
                has_implied_gateway: false,
                auxiliary: BTreeMap::new(),
            })
        };
        served.subnets.iter().filter_map(pool).collect()
    }

    /// Finds a network by name or full ID, or else by ID prefix.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchNetwork`] if nothing matches, or [`Error::AmbiguousNetwork`] if the prefix matches
    /// several networks.
    pub fn find(&self, text: &str) -> Result<NetworkView> {
        self.find_among(text, |_| true)
    }

    /// Like [`find`](Self::find), as if only the networks that `accepts` returns true for existed.
    pub(crate) fn find_among(&self, text: &str, accepts: impl Fn(&NetworkView) -> bool) -> Result<NetworkView> {
        let mut list = self.list();
        list.retain(accepts);
        let exact = |view: &&NetworkView| view.network.name == text || view.network.id.to_string() == text;
        if let Some(view) = list.iter().find(exact) {
            return Ok(view.clone());
        }

        let has_prefix = |view: &&NetworkView| !text.is_empty() && view.network.id.to_string().starts_with(text);
        let mut matches = list.iter().filter(has_prefix);
        match (matches.next(), matches.count()) {
            (Some(view), 0) => Ok(view.clone()),
            (Some(_), more) => Err(Error::AmbiguousNetwork { prefix: text.into(), count: more + 1 }),
            (None, _) => Err(Error::NoSuchNetwork(text.chars().take(300).collect())),
        }
    }

    /// Returns `spec` with the network's name in place of an ID prefix. An unknown network is left as it is.
    pub(super) fn expand_id_prefix(&self, spec: &AttachmentSpec) -> Result<AttachmentSpec> {
        if self.get_by_name(&spec.network, true).is_some() {
            return Ok(spec.clone());
        }
        match self.find(&spec.network) {
            Ok(view) => Ok(AttachmentSpec { network: view.network.name, ..spec.clone() }),
            Err(Error::NoSuchNetwork(_)) => Ok(spec.clone()),
            Err(error) => Err(error),
        }
    }

    /// Creates a local network, and returns it with warnings for the user. The caller must persist it.
    ///
    /// # Errors
    /// Returns [`Error::NetworkExists`] if the name is taken, or [`Error::Network`] if the options are invalid or the
    /// subnet overlaps another.
    pub fn create(&self, request: CreateNetwork) -> Result<(LocalNetwork, Vec<String>)> {
        let _one_at_a_time = self.creating.lock();
        let existing = Vec::from_iter(self.list().into_iter().map(|view| view.network));
        let (network, warnings) = self.define(request, &existing)?;

        self.update_local(|own| own.insert(network.id, network.clone()));
        Ok((network, warnings))
    }

    /// Returns the networks that [`replace`](Self::replace) would remove for `requests`.
    pub fn replaced_by(&self, requests: &[CreateNetwork]) -> Vec<NetworkView> {
        let removable = self.list().into_iter().filter(|view| !view.is_predefined() && !view.assigned);
        removable.filter(|view| requests.iter().any(|request| request.name == view.network.name)).collect()
    }

    /// Creates networks in the order of `requests`, in place of those with the same names. Returns the new networks and
    /// the warnings for the user.
    ///
    /// # Errors
    /// Returns the first error of [`create`](Self::create), and then changes nothing.
    pub fn replace(&self, requests: Vec<CreateNetwork>) -> Result<(Vec<LocalNetwork>, Vec<String>)> {
        let _one_at_a_time = self.creating.lock();
        let defined = self.define_replacements(requests);
        let (networks, warnings): (Vec<_>, Vec<_>) = defined.into_iter().collect::<Result<_>>()?;

        self.update_local(|own| {
            own.retain(|_, old| networks.iter().all(|new| new.name != old.name));
            own.extend(networks.iter().map(|new| (new.id, new.clone())));
        });
        Ok((networks, warnings.concat()))
    }

    /// Returns the names and errors of the `requests` that [`replace`](Self::replace) would reject.
    pub fn check_replacements(&self, requests: Vec<CreateNetwork>) -> Vec<(String, Error)> {
        let names = Vec::from_iter(requests.iter().map(|request| request.name.clone()));
        let results = names.into_iter().zip(self.define_replacements(requests));
        results.filter_map(|(name, result)| Some((name, result.err()?))).collect()
    }

    fn define_replacements(&self, requests: Vec<CreateNetwork>) -> Vec<Result<(LocalNetwork, Vec<String>)>> {
        let replaced = self.replaced_by(&requests);
        let mut existing = Vec::from_iter(self.list().into_iter().map(|view| view.network));
        existing.retain(|network| replaced.iter().all(|old| old.network.id != network.id));

        let define = |request| self.define(request, &existing).inspect(|(network, _)| existing.push(network.clone()));
        requests.into_iter().map(define).collect()
    }

    /// Validates a request and chooses its subnets, given the `existing` networks.
    fn define(&self, mut request: CreateNetwork, existing: &[LocalNetwork]) -> Result<(LocalNetwork, Vec<String>)> {
        complete_request(&mut request, &self.state.lock().configs)?;
        let CreateNetwork {
            name,
            driver,
            mut options,
            labels,
            internal,
            attachable,
            families,
            ipam,
            cluster_subnets,
            config_only,
            config_from,
            ingress: _,
        } = request;
        // Docker also accepts spaces in the name of a local network.
        model::check_object_name("network", &name)
            .or_else(|error| model::check_object_name("network", &name.replace(' ', "_")).map_err(|_| error))?;

        let invalid = |reason: String| Error::Network { name: name.clone(), reason };
        let driver = stored_driver(&driver, config_only).map_err(|reason| invalid(reason.into()))?;
        if families.ipv6 && !net::netlink::has_ipv6() {
            return Err(invalid(net::Error::NoIpv6.to_string()));
        }

        for (key, value) in self.config.default_options.iter().filter(|_| driver.is_empty()) {
            options.entry(key.clone()).or_insert_with(|| value.clone());
        }

        let parsed = DriverOptions::parse_local(&driver, &options).and_then(|parsed| parsed.check_internal(internal));
        let link = parsed.map_err(|error| invalid(error.to_string()))?.link;
        let id = NetworkId::from_random(random::bits128()?);
        if existing.iter().any(|network| network.name == name) || name == "default" {
            return Err(Error::NetworkExists(name));
        }

        // A config-only network occupies no addresses, so its subnets may overlap any other.
        let own = existing.iter().filter(|network| !network.is_config_only());
        let own = own.flat_map(|it| used_by(&it.name, it.pools.iter().map(|pool| pool.subnet)));
        let taken = own.chain(cluster_subnets).filter(|_| !config_only || ipam.subnets.is_empty()).collect();
        let ipam_options = ipam.options.clone();
        let (pools, warnings) = self.choose_pools(&link, families, ipam, taken).map_err(invalid)?;
        self.check_link(&link, existing).map_err(invalid)?;

        let created_at = clock::wall();
        let network = LocalNetwork {
            id,
            name,
            created_at,
            labels,
            driver,
            options,
            internal,
            attachable,
            pools,
            ipam_options,
            config_from,
        };
        Ok((network, warnings))
    }

    /// Chooses or validates the subnets of a new network. Also returns a warning for each requested subnet that hides a
    /// route of the host.
    fn choose_pools(
        &self,
        link: &NetworkDriver,
        families: Families,
        mut request: IpamRequest,
        taken: Vec<UsedSubnet>,
    ) -> std::result::Result<(Vec<AddressRange>, Vec<String>), String> {
        if !families.ipv6 {
            request.remove_ipv6();
        }

        let host = net::netlink::host_subnets(&self.key).map_err(|error| error.to_string())?;
        let mut space = address_space(&self.config, self.local_id, taken, &host);
        space.avoided.extend(self.state.lock().configs.values().flat_map(|it| &it.pools).map(|pool| pool.subnet));
        let mut pools = ipam::pools(families, &request, &space).map_err(|error| error.to_string())?;
        for pool in pools.iter_mut().filter(|pool| request.subnets.contains(&pool.subnet)) {
            pool.has_implied_gateway = !request.gateways.contains(&pool.gateway);
        }

        // Only a bridge adds a route to the host. Other networks are expected to overlap the host's.
        if !matches!(link, NetworkDriver::Bridge { .. }) {
            return Ok((pools, Vec::new()));
        }

        request.check_single_subnets().map_err(|error| error.to_string())?;
        let mut warnings = Vec::new();
        for subnet in request.subnets {
            let Some((other, device)) = host.iter().find(|(other, _)| other.overlaps(&subnet)) else { continue };
            let overlap = format!("subnet {subnet} overlaps {other} on interface {device}");
            if let Some((address, _)) = host_address_in(subnet, &host) {
                let address = address.network();
                return Err(format!("{overlap}, and the host needs {address}; choose another subnet"));
            }
            warnings.push(format!("{overlap}: only one of them is reachable from this host at the shared addresses"));
        }
        Ok((pools, warnings))
    }

    /// Checks that a parent interface exists and that a custom bridge name is not already in use.
    fn check_link(&self, link: &NetworkDriver, existing: &[LocalNetwork]) -> std::result::Result<(), String> {
        match link {
            NetworkDriver::Macvlan { .. } | NetworkDriver::Ipvlan { .. } if self.netns().is_private() => {
                Err(net::Error::NeedsRoot { what: "macvlan and ipvlan networks" }.to_string())
            }
            NetworkDriver::Macvlan { parent, .. } | NetworkDriver::Ipvlan { parent, .. } => {
                let created = net::netlink::ensure_parent(&self.key, parent);
                // Invalidate the cached kernel state so that no VLAN interface is left behind if the network is
                // rejected or removed immediately.
                self.kernel.invalidate();
                created.and_then(|_| net::netlink::try_ipvlan(parent, link)).map_err(|error| {
                    format!("cannot use {parent} as the parent interface (-o parent=DEVICE[.VLAN]): {error}")
                })
            }
            NetworkDriver::Bridge { name: Some(name) } => check_bridge_name(&self.key, name, existing.iter()),
            NetworkDriver::Bridge { .. } | NetworkDriver::Routed => Ok(()),
        }
    }

    /// Removes a local network from the plan.
    pub fn remove_local(&self, id: NetworkId) {
        self.update_local(|own| own.remove(&id));
    }

    fn update_local<T>(&self, change: impl FnOnce(&mut BTreeMap<NetworkId, LocalNetwork>) -> T) {
        {
            let mut state = self.state.lock();
            let mut all = state.own_networks();
            change(&mut all);
            state.set_own_networks(all);
        }
        self.request_apply();
        self.local_changes.send_replace(());
    }

    /// Returns a receiver that is notified whenever a local network is created or removed.
    pub fn watch_local_networks(&self) -> watch::Receiver<()> {
        self.local_changes.subscribe()
    }

    /// Updates a running container's attachments to match its record. After a failure, call this again with the
    /// previous record.
    ///
    /// # Errors
    /// Returns the error reported by the kernel or netd.
    pub async fn reconnect(&self, record: &ContainerRecord) -> Result<()> {
        let Some(generation) = self.state.lock().sandboxes.get(&record.id).map(|active| active.generation) else {
            return Ok(());
        };
        let mut wanted = self.build_sandbox(record, generation);

        // An interface would keep its old address next to the new one, so it is created again.
        let is_readdressed = |old: &mut SandboxAttachment| {
            wanted.attachments.iter().any(|new| new.network == old.network && new.addresses != old.addresses)
        };
        let remove =
            |active: &mut Arc<Sandbox>| Arc::make_mut(active).attachments.extract_if(.., is_readdressed).count();
        let removed = self.state.lock().sandboxes.get_mut(&record.id).map_or(0, remove);
        if removed > 0 {
            self.apply_now().await;
        }

        {
            let mut state = self.state.lock();
            let Some(active) = state.sandboxes.get_mut(&record.id) else { return Ok(()) };
            wanted.ready = active.ready;
            wanted.has_embedded_dns |= active.has_embedded_dns;
            *active = wanted.into();
        }
        self.apply_now().await.check_container(record.id, &self.needed_ports(record))
    }

    /// Returns the container's current interface names, in the order of its attachments.
    pub fn interface_names(&self, record: &ContainerRecord) -> Vec<String> {
        let attachments = self.sandbox_attachments(record);
        let name = |network| Some(attachments.iter().find(|on| on.network == network)?.interface.clone());
        record.attachments.iter().filter_map(|on| name(on.network)).collect()
    }
}

/// Returns the driver name as Docker reports it.
fn driver(name: &str) -> &'static str {
    PARENT_DRIVERS
        .into_iter()
        .chain(["overlay", LocalNetwork::CONFIG_DRIVER])
        .find(|known| *known == name)
        .unwrap_or("bridge")
}

/// Returns the [`LocalNetwork::driver`] for a requested driver.
fn stored_driver(driver: &str, config_only: bool) -> Result<String, &'static str> {
    Err(match driver {
        _ if config_only => return Ok(LocalNetwork::CONFIG_DRIVER.into()),
        "" | "bridge" | "default" => return Ok(String::new()),
        "macvlan" | "ipvlan" => return Ok(driver.into()),
        "host" => "only one network can use the host driver, and it already exists: use --network host",
        "none" | "null" => "only one network can use the null driver, and it already exists: use --network none",
        "overlay" => "the overlay driver is only for swarm networks, which the managers create",
        _ => "driver plugins are not supported: use bridge, macvlan or ipvlan",
    })
}
