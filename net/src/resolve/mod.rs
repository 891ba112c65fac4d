//! Resolves DNS names for containers. Pure.
//!
//! A [`Zone`] holds the records of one network. A [`DnsClient`] describes a container and its networks. [`lookup`]
//! answers a query or decides to forward it upstream.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;

use model::{ContainerId, IpSubnet, NetworkId, Protocol};
use serde::{Deserialize, Serialize};

/// The address of the DNS server inside containers. It is the same as Docker's, because configurations for nginx and
/// other programs hard-code it.
pub const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 11), 53);

/// The TTL of DNS responses in seconds.
///
/// The TTL is short because containers start and stop within seconds, and a query takes only microseconds. It is not
/// zero, so that a client that resolves a name in a tight loop can still cache the result.
pub const TTL: u32 = 1;

/// All DNS records of a node, and the containers that may query them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    /// The records of each network.
    pub zones: BTreeMap<NetworkId, Zone>,
    /// The DNS configuration of each container.
    pub clients: BTreeMap<ContainerId, DnsClient>,
}

impl Tables {
    /// Returns the entries that were added or changed since `before`, or `None` if any entry was removed.
    #[must_use]
    pub fn added_since(&self, before: &Self) -> Option<Self> {
        let of = |(id, zone): (&NetworkId, &Zone)| {
            Some((*id, before.zones.get(id).map_or_else(|| Some(zone.clone()), |known| zone.added_since(known))?))
        };
        let zones: BTreeMap<_, _> = self.zones.iter().map(of).collect::<Option<_>>()?;
        let has_all = before.zones.keys().all(|id| zones.contains_key(id));
        Some(Self { zones, clients: added_entries(&self.clients, &before.clients)? }).filter(|_| has_all)
    }

    /// Returns these tables with each name also resolving to the addresses that it has in `others`. Use this before
    /// `others.extend(…)`, which would otherwise replace the existing addresses of those names.
    #[must_use]
    pub fn with_addresses_from(mut self, others: &Self) -> Self {
        for (id, zone) in &mut self.zones {
            let Some(known) = others.zones.get(id) else { continue };
            zone.names.iter_mut().for_each(|(name, all)| all.extend(known.names.get(name).into_iter().flatten()));
            zone.names6.iter_mut().for_each(|(name, all)| all.extend(known.names6.get(name).into_iter().flatten()));
        }
        self
    }

    /// Merges the added and changed entries in `more` into these tables.
    pub fn extend(&mut self, more: Self) {
        for (id, zone) in more.zones {
            match self.zones.get_mut(&id) {
                Some(known) => known.extend(zone),
                None => drop(self.zones.insert(id, zone)),
            }
        }
        self.clients.extend(more.clients);
    }
}

/// Returns the entries of `map` that were added or changed since `before`, or `None` if any key was removed.
fn added_entries<K: Ord + Clone, V: PartialEq + Clone>(
    map: &BTreeMap<K, V>,
    before: &BTreeMap<K, V>,
) -> Option<BTreeMap<K, V>> {
    let mut known = before.iter().peekable();
    let is_new = |entry: &(&K, &V)| known.next_if(|(key, _)| *key == entry.0) != Some(*entry);
    let more = map.iter().filter(is_new).map(|(key, value)| (key.clone(), value.clone())).collect();
    known.next().is_none().then_some(more)
}

/// The DNS records of one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// The network's name. `NAME.NETWORK` resolves like `NAME`.
    pub network: String,
    /// The subnet for which this zone answers reverse lookups.
    pub subnet: IpSubnet,
    /// The IPv6 subnet of a dual-stack network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet6: Option<IpSubnet>,
    /// A records by lowercase name. The caller decides whether a name resolves to a VIP or to all task addresses.
    names: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// PTR records for IPv4 addresses.
    reverse: BTreeMap<Ipv4Addr, String>,
    /// AAAA records. A netd without IPv6 support ignores them and reads the other fields.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    names6: BTreeMap<String, BTreeSet<Ipv6Addr>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    reverse6: BTreeMap<Ipv6Addr, String>,
    /// Named ports by SRV query name, such as `_http._tcp.web`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    ports: BTreeMap<String, u16>,
}

/// The DNS configuration of a container that may send queries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsClient {
    /// The path at which the container's network namespace is bind-mounted.
    pub netns: PathBuf,
    /// The networks whose names the container can resolve, in order of priority.
    pub networks: Vec<NetworkId>,
    /// Whether unknown names are forwarded upstream. A container that is attached only to internal networks may use
    /// only upstream servers on those networks.
    pub forward: bool,
    /// The upstream servers. If empty, the host's servers are used.
    pub servers: Vec<SocketAddr>,
    /// The container's links (`--link`). Maps each lowercase alias to the DNS name that is looked up instead.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,
}

/// The record type of a DNS query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryType {
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
    /// The name of an address (reverse lookup).
    Ptr,
    /// The hosts and port of a service (RFC 2782).
    Srv,
    /// All records of the name.
    Any,
    /// Any other record type.
    Other,
}

/// The target of an SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SrvTarget {
    /// The target's host name.
    pub name: String,
    pub port: u16,
    pub addresses: Vec<IpAddr>,
}

/// The result of a DNS lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LookupResult {
    /// Addresses in response order. An empty list means that the name exists but has no record of the requested type.
    Addresses(Vec<IpAddr>),
    /// The name found by a reverse lookup.
    Name(String),
    /// The targets found by an SRV lookup.
    SrvTargets(Vec<SrvTarget>),
    /// The query must be forwarded to an upstream server.
    Forward,
    /// The name does not exist.
    NxDomain,
    /// The querying container is unknown.
    Refused,
}

impl Zone {
    /// Creates an empty zone.
    pub fn new(network: impl Into<String>, subnet: IpSubnet, subnet6: Option<IpSubnet>) -> Self {
        Self {
            network: network.into(),
            subnet,
            subnet6,
            names: BTreeMap::new(),
            reverse: BTreeMap::new(),
            names6: BTreeMap::new(),
            reverse6: BTreeMap::new(),
            ports: BTreeMap::new(),
        }
    }

    /// Adds an address to a name, such as a service name, alias, container name or short ID. A name shared by several
    /// containers resolves to all of them.
    pub fn add(&mut self, name: &str, address: IpAddr) {
        match address {
            IpAddr::V4(address) => self.names.entry(canonical(name)).or_default().insert(address),
            IpAddr::V6(address) => self.names6.entry(canonical(name)).or_default().insert(address),
        };
    }

    /// Adds a task's address to `tasks.SERVICE`, which resolves to the individual tasks even if the service has a VIP.
    pub fn add_task(&mut self, service: &str, address: IpAddr) {
        self.add(&format!("tasks.{service}"), address);
    }

    /// Sets the name that a reverse lookup of `address` returns.
    pub fn set_reverse(&mut self, address: IpAddr, name: &str) {
        match address {
            IpAddr::V4(address) => self.reverse.insert(address, canonical(name)),
            IpAddr::V6(address) => self.reverse6.insert(address, canonical(name)),
        };
    }

    /// Adds a named port of `name`, for SRV lookups of `_PORT._PROTOCOL.NAME`.
    pub fn add_port(&mut self, name: &str, port: &str, protocol: Protocol, number: u16) {
        self.ports.insert(canonical(&format!("_{port}._{protocol}.{name}")), number);
    }

    fn added_since(&self, before: &Self) -> Option<Self> {
        let is_same = (&self.network, self.subnet, self.subnet6) == (&before.network, before.subnet, before.subnet6);
        Some(Self {
            names: added_entries(&self.names, &before.names)?,
            reverse: added_entries(&self.reverse, &before.reverse)?,
            names6: added_entries(&self.names6, &before.names6)?,
            reverse6: added_entries(&self.reverse6, &before.reverse6)?,
            ports: added_entries(&self.ports, &before.ports)?,
            ..Self::new(self.network.clone(), self.subnet, self.subnet6)
        })
        .filter(|_| is_same)
    }

    fn extend(&mut self, more: Self) {
        let Self { network: _, subnet: _, subnet6: _, names, reverse, names6, reverse6, ports } = more;
        self.names.extend(names);
        self.reverse.extend(reverse);
        self.names6.extend(names6);
        self.reverse6.extend(reverse6);
        self.ports.extend(ports);
    }

    /// Returns the SRV targets for a name such as `_http._tcp.web` or `_80._tcp.tasks.web`.
    ///
    /// The targets are the hosts that `web` or `tasks.web` resolves to. Returns `None` if that name is not in this
    /// zone.
    fn srv_targets(&self, query_name: &str) -> Option<Vec<SrvTarget>> {
        let mut labels = query_name.splitn(3, '.');
        let (port, protocol, name) =
            (labels.next()?.strip_prefix('_')?, labels.next()?.strip_prefix('_')?, labels.next()?);
        let found = self.find(name)?;
        let service = self.unqualified(name).unwrap_or(name);
        let service = service.strip_prefix("tasks.").unwrap_or(service);
        let named = || self.ports.get(&format!("_{port}._{protocol}.{service}")).copied();
        let is_protocol = ["tcp", "udp", "sctp"].contains(&protocol);
        let Some(port) = port.parse().ok().filter(|_| is_protocol).or_else(named) else { return Some(Vec::new()) };
        let mut targets: Vec<SrvTarget> = Vec::new();
        for address in found {
            let Some(name) = self.name_of(address) else { continue };
            match targets.iter_mut().find(|target| target.name == *name) {
                Some(target) => target.addresses.push(address),
                None => targets.push(SrvTarget { name: name.clone(), port, addresses: vec![address] }),
            }
        }
        Some(targets)
    }

    /// Strips the `.NETWORK` suffix from `name`, or returns `None` if the suffix is absent.
    fn unqualified<'a>(&self, name: &'a str) -> Option<&'a str> {
        name.strip_suffix(&canonical(&self.network))?.strip_suffix('.')
    }

    /// Returns whether `address` is in one of the zone's subnets.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.subnet.contains(address) || self.subnet6.is_some_and(|subnet| subnet.contains(address))
    }

    fn name_of(&self, address: IpAddr) -> Option<&String> {
        match address {
            IpAddr::V4(address) => self.reverse.get(&address),
            IpAddr::V6(address) => self.reverse6.get(&address),
        }
    }

    /// Returns all addresses of `name`, which may be qualified with the network's name.
    fn find(&self, name: &str) -> Option<Vec<IpAddr>> {
        let of = |name: &str| {
            let (v4, v6) = (self.names.get(name), self.names6.get(name));
            let v4 = v4.into_iter().flatten().copied().map(IpAddr::V4);
            let all: Vec<_> = v4.chain(v6.into_iter().flatten().copied().map(IpAddr::V6)).collect();
            (!all.is_empty()).then_some(all)
        };
        of(name).or_else(|| of(self.unqualified(name)?))
    }
}

/// Lowercases a name and strips its trailing dot (RFC 4343).
fn canonical(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Answers a container's DNS query. `rotation` selects which address comes first, which balances the load from clients
/// that always use the first address.
///
/// If a name exists on several of the container's networks, the first network with a record of the requested type wins.
/// As in Docker, an unknown single-label name is forwarded, because the host's servers may resolve it.
/// `tasks.SERVICE[.NETWORK]` is never forwarded, but a name such as `tasks.example.com` is.
pub fn lookup(tables: &Tables, client: ContainerId, name: &str, kind: QueryType, rotation: usize) -> LookupResult {
    let Some(client) = tables.clients.get(&client) else { return LookupResult::Refused };
    let name = canonical(name);
    let name = client.links.get(&name).map_or(name, |linked| canonical(linked));
    let zones = || client.networks.iter().filter_map(|id| tables.zones.get(id));
    if let Some(address) = reverse_address(&name) {
        let mut own = zones().filter(|zone| zone.contains(address)).peekable();
        if own.peek().is_some() {
            return match (own.find_map(|zone| zone.name_of(address)), kind) {
                (Some(name), QueryType::Ptr | QueryType::Any) => LookupResult::Name(name.clone()),
                (Some(_), _) => LookupResult::Addresses(Vec::new()),
                (None, _) => LookupResult::NxDomain,
            };
        }
    } else if name.starts_with('_') {
        // If the name exists but has no such port, return NXDOMAIN instead of forwarding.
        match (zones().find_map(|zone| zone.srv_targets(&name)), kind) {
            (Some(targets), _) if targets.is_empty() => return LookupResult::NxDomain,
            (Some(targets), QueryType::Srv | QueryType::Any) => {
                return LookupResult::SrvTargets(rotated(targets, rotation));
            }
            (Some(_), _) => return LookupResult::Addresses(Vec::new()),
            (None, _) => {}
        }
    } else {
        let known: Vec<_> = zones().filter_map(|zone| zone.find(&name)).collect();
        let wanted = |address: &&IpAddr| match kind {
            QueryType::A => address.is_ipv4(),
            QueryType::Aaaa => address.is_ipv6(),
            QueryType::Any => true,
            QueryType::Ptr | QueryType::Srv | QueryType::Other => false,
        };
        let of_kind = known.iter().map(|all| all.iter().filter(wanted).copied().collect::<Vec<_>>());
        let first = of_kind.into_iter().find(|addresses| !addresses.is_empty());
        if !known.is_empty() {
            return LookupResult::Addresses(rotated(first.unwrap_or_default(), rotation));
        }
    }
    let is_own = |service: &str| !service.contains('.') || zones().any(|zone| zone.unqualified(service).is_some());
    if client.forward && !name.strip_prefix("tasks.").is_some_and(is_own) {
        LookupResult::Forward
    } else {
        LookupResult::NxDomain
    }
}

fn rotated<T>(mut list: Vec<T>, rotation: usize) -> Vec<T> {
    if !list.is_empty() {
        let start = rotation % list.len();
        list.rotate_left(start);
    }
    list
}

/// Parses a reverse lookup name such as `5.0.1.10.in-addr.arpa` (RFC 1035, section 3.5), or a name under `ip6.arpa`
/// with one hexadecimal digit per label (RFC 3596, section 2.5).
fn reverse_address(name: &str) -> Option<IpAddr> {
    if let Some(digits) = name.strip_suffix(".ip6.arpa") {
        let mut labels = digits.rsplit('.');
        let mut bits = 0u128;
        for _ in 0..32 {
            let label = labels.next().filter(|label| label.len() == 1)?;
            bits = bits << 4 | u128::from(label.chars().next()?.to_digit(16)?);
        }
        return labels.next().is_none().then(|| Ipv6Addr::from(bits).into());
    }
    let mut octets = [0u8; 4];
    let mut labels = name.strip_suffix(".in-addr.arpa")?.split('.');
    for octet in octets.iter_mut().rev() {
        *octet = labels.next()?.parse().ok()?;
    }
    labels.next().is_none().then(|| Ipv4Addr::from(octets).into())
}
