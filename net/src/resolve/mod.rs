//! What a name means to the container that asks. Pure.
//!
//! A [`Zone`] holds the names of one network; an [`Asker`] is a container and the networks it is on. [`lookup`] decides
//! what a question is answered with, or that it is somebody else's to answer.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;

use model::{ContainerId, IpSubnet, NetworkId, Protocol};
use serde::{Deserialize, Serialize};

/// Where containers find their name server; the same as Docker's, which configurations of nginx and others name.
pub const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 11), 53);

/// Seconds for which an answer may be kept. Containers come and go within seconds, and asking again costs
/// microseconds; one second still spares a busy loop its questions.
pub const TTL: u32 = 1;

/// All names of a node, and who may ask for which.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    /// By network.
    pub zones: BTreeMap<NetworkId, Zone>,
    /// By container.
    pub askers: BTreeMap<ContainerId, Asker>,
}

impl Tables {
    /// What these tables have more than others, or otherwise; `None` if they lack something that those have.
    #[must_use]
    pub fn beyond(&self, before: &Self) -> Option<Self> {
        let of = |(id, zone): (&NetworkId, &Zone)| {
            Some((*id, before.zones.get(id).map_or_else(|| Some(zone.clone()), |known| zone.beyond(known))?))
        };
        let zones: BTreeMap<_, _> = self.zones.iter().map(of).collect::<Option<_>>()?;
        let has_all = before.zones.keys().all(|id| zones.contains_key(id));
        Some(Self { zones, askers: beyond(&self.askers, &before.askers)? }).filter(|_| has_all)
    }

    /// These names, each also with the addresses that it has in other tables: so they [extend](Self::extend) those, and take nothing away.
    #[must_use]
    pub fn beside(mut self, others: &Self) -> Self {
        for (id, zone) in &mut self.zones {
            let Some(known) = others.zones.get(id) else { continue };
            zone.names.iter_mut().for_each(|(name, all)| all.extend(known.names.get(name).into_iter().flatten()));
            zone.names6.iter_mut().for_each(|(name, all)| all.extend(known.names6.get(name).into_iter().flatten()));
        }
        self
    }

    /// Takes in what others have [more](Self::beyond).
    pub fn extend(&mut self, more: Self) {
        for (id, zone) in more.zones {
            match self.zones.get_mut(&id) {
                Some(known) => known.extend(zone),
                None => drop(self.zones.insert(id, zone)),
            }
        }
        self.askers.extend(more.askers);
    }
}

/// What a map has more than another, or otherwise; `None` if it lacks something that that one has.
fn beyond<K: Ord + Clone, V: PartialEq + Clone>(
    map: &BTreeMap<K, V>,
    before: &BTreeMap<K, V>,
) -> Option<BTreeMap<K, V>> {
    let mut known = before.iter().peekable();
    let is_new = |entry: &(&K, &V)| known.next_if(|(key, _)| *key == entry.0) != Some(*entry);
    let more = map.iter().filter(is_new).map(|(key, value)| (key.clone(), value.clone())).collect();
    known.next().is_none().then_some(more)
}

/// The names of one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// The network's name; `NAME.NETWORK` means the same as `NAME`.
    pub network: String,
    /// Addresses whose reverse names are this zone's to know.
    pub subnet: IpSubnet,
    /// The IPv6 one, where the other is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet6: Option<IpSubnet>,
    /// Names in lower case. What a name means is the caller's choice: a virtual address, or all tasks'.
    names: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// The name of an address.
    reverse: BTreeMap<Ipv4Addr, String>,
    /// The same for IPv6. A netd that knows of none reads the rest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    names6: BTreeMap<String, BTreeSet<Ipv6Addr>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    reverse6: BTreeMap<Ipv6Addr, String>,
    /// Ports that have names, by the name that is asked for: `_http._tcp.web`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    ports: BTreeMap<String, u16>,
}

/// A container that may ask.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asker {
    /// Where its network namespace is bound.
    pub netns: PathBuf,
    /// The networks whose names it knows, the most important first.
    pub networks: Vec<NetworkId>,
    /// Whether other names are forwarded; on internal networks alone only to servers that are on them.
    pub forward: bool,
    /// Where to; empty: to the host's own servers.
    pub servers: Vec<SocketAddr>,
    /// Names of its own for others, in lower case, each with what it means.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,
}

/// What a question asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
    /// The name of an address.
    Ptr,
    /// Where a port of a name is served (RFC 2782).
    Srv,
    /// Whatever there is.
    Any,
    /// Another type of record.
    Other,
}

/// Who serves a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// Its name.
    pub name: String,
    /// The port.
    pub port: u16,
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
}

/// What to say to a question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// These addresses, in this order; with none the name exists but has no such record.
    Addresses(Vec<IpAddr>),
    /// This name.
    Name(String),
    /// These serve it.
    Places(Vec<Place>),
    /// Ask somebody else.
    Forward,
    /// There is no such name.
    NxDomain,
    /// The asker is unknown.
    Refused,
}

impl Zone {
    /// A zone without names.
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

    /// Adds an address to a name: a service, an alias, a container, its short id. Names that several containers bear
    /// mean all of them.
    pub fn add(&mut self, name: &str, address: IpAddr) {
        match address {
            IpAddr::V4(address) => self.names.entry(canonical(name)).or_default().insert(address),
            IpAddr::V6(address) => self.names6.entry(canonical(name)).or_default().insert(address),
        };
    }

    /// Adds a task of a service under `tasks.SERVICE`, which names each task even where the service has a virtual
    /// address.
    pub fn add_task(&mut self, service: &str, address: IpAddr) {
        self.add(&format!("tasks.{service}"), address);
    }

    /// Says which name an address has, for reverse questions.
    pub fn set_reverse(&mut self, address: IpAddr, name: &str) {
        match address {
            IpAddr::V4(address) => self.reverse.insert(address, canonical(name)),
            IpAddr::V6(address) => self.reverse6.insert(address, canonical(name)),
        };
    }

    /// Gives a port of a name a name of its own.
    pub fn add_port(&mut self, name: &str, port: &str, protocol: Protocol, number: u16) {
        self.ports.insert(canonical(&format!("_{port}._{protocol}.{name}")), number);
    }

    fn beyond(&self, before: &Self) -> Option<Self> {
        let is_same = (&self.network, self.subnet, self.subnet6) == (&before.network, before.subnet, before.subnet6);
        Some(Self {
            names: beyond(&self.names, &before.names)?,
            reverse: beyond(&self.reverse, &before.reverse)?,
            names6: beyond(&self.names6, &before.names6)?,
            reverse6: beyond(&self.reverse6, &before.reverse6)?,
            ports: beyond(&self.ports, &before.ports)?,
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

    /// Who serves what a name such as `_http._tcp.web` or `_80._tcp.tasks.web` asks for: whatever `web` or `tasks.web` means. `None` if
    /// that means nothing here.
    fn places(&self, asked: &str) -> Option<Vec<Place>> {
        let mut labels = asked.splitn(3, '.');
        let (port, protocol, name) =
            (labels.next()?.strip_prefix('_')?, labels.next()?.strip_prefix('_')?, labels.next()?);
        let found = self.find(name)?;
        let service = self.unqualified(name).unwrap_or(name);
        let service = service.strip_prefix("tasks.").unwrap_or(service);
        let named = || self.ports.get(&format!("_{port}._{protocol}.{service}")).copied();
        let is_protocol = ["tcp", "udp", "sctp"].contains(&protocol);
        let Some(port) = port.parse().ok().filter(|_| is_protocol).or_else(named) else { return Some(Vec::new()) };
        let mut places: Vec<Place> = Vec::new();
        for address in found {
            let Some(name) = self.name_of(address) else { continue };
            match places.iter_mut().find(|place| place.name == *name) {
                Some(place) => place.addresses.push(address),
                None => places.push(Place { name: name.clone(), port, addresses: vec![address] }),
            }
        }
        Some(places)
    }

    /// A name without this network's.
    fn unqualified<'a>(&self, name: &'a str) -> Option<&'a str> {
        name.strip_suffix(&canonical(&self.network))?.strip_suffix('.')
    }

    /// Whether an address is of its subnets.
    pub fn holds(&self, address: IpAddr) -> bool {
        self.subnet.contains(address) || self.subnet6.is_some_and(|subnet| subnet.contains(address))
    }

    fn name_of(&self, address: IpAddr) -> Option<&String> {
        match address {
            IpAddr::V4(address) => self.reverse.get(&address),
            IpAddr::V6(address) => self.reverse6.get(&address),
        }
    }

    /// All addresses of a name.
    fn find(&self, name: &str) -> Option<Vec<IpAddr>> {
        let of = |name: &str| {
            let (four, six) = (self.names.get(name), self.names6.get(name));
            let four = four.into_iter().flatten().copied().map(IpAddr::V4);
            let all: Vec<_> = four.chain(six.into_iter().flatten().copied().map(IpAddr::V6)).collect();
            (!all.is_empty()).then_some(all)
        };
        of(name).or_else(|| of(self.unqualified(name)?))
    }
}

/// Lower case, without the root's dot (RFC 4343).
fn canonical(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Answers a question. `rotation` says with which of several addresses to begin, so that clients that take the first
/// spread.
///
/// A name known on several of the asker's networks means its addresses on the first of them where it has any of the kind. A single label that is not
/// known is forwarded as Docker does, since the host's servers may know it; `tasks.SERVICE[.NETWORK]` never leaves, as
/// `tasks.example.com` does.
pub fn lookup(tables: &Tables, asker: ContainerId, name: &str, kind: Kind, rotation: usize) -> Outcome {
    let Some(asker) = tables.askers.get(&asker) else { return Outcome::Refused };
    let name = canonical(name);
    let name = asker.links.get(&name).map_or(name, |linked| canonical(linked));
    let zones = || asker.networks.iter().filter_map(|id| tables.zones.get(id));
    if let Some(address) = reverse_address(&name) {
        let mut own = zones().filter(|zone| zone.holds(address)).peekable();
        if own.peek().is_some() {
            return match (own.find_map(|zone| zone.name_of(address)), kind) {
                (Some(name), Kind::Ptr | Kind::Any) => Outcome::Name(name.clone()),
                (Some(_), _) => Outcome::Addresses(Vec::new()),
                (None, _) => Outcome::NxDomain,
            };
        }
    } else if name.starts_with('_') {
        // A name that is known and has no such port has none anywhere else.
        match (zones().find_map(|zone| zone.places(&name)), kind) {
            (Some(places), _) if places.is_empty() => return Outcome::NxDomain,
            (Some(places), Kind::Srv | Kind::Any) => return Outcome::Places(rotated(places, rotation)),
            (Some(_), _) => return Outcome::Addresses(Vec::new()),
            (None, _) => {}
        }
    } else {
        let known: Vec<_> = zones().filter_map(|zone| zone.find(&name)).collect();
        let wanted = |address: &&IpAddr| match kind {
            Kind::A => address.is_ipv4(),
            Kind::Aaaa => address.is_ipv6(),
            Kind::Any => true,
            Kind::Ptr | Kind::Srv | Kind::Other => false,
        };
        let of_kind = known.iter().map(|all| all.iter().filter(wanted).copied().collect::<Vec<_>>());
        let first = of_kind.into_iter().find(|addresses| !addresses.is_empty());
        if !known.is_empty() {
            return Outcome::Addresses(rotated(first.unwrap_or_default(), rotation));
        }
    }
    let is_own = |service: &str| !service.contains('.') || zones().any(|zone| zone.unqualified(service).is_some());
    if asker.forward && !name.strip_prefix("tasks.").is_some_and(is_own) { Outcome::Forward } else { Outcome::NxDomain }
}

fn rotated<T>(mut list: Vec<T>, rotation: usize) -> Vec<T> {
    if !list.is_empty() {
        let start = rotation % list.len();
        list.rotate_left(start);
    }
    list
}

/// The address of a name such as `5.0.1.10.in-addr.arpa` (RFC 1035, section 3.5), or of one below `ip6.arpa` with a label a
/// hexadecimal digit (RFC 3596, section 2.5).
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
