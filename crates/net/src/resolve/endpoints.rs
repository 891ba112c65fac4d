//! Answers for the named endpoints of services. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{ADDRESS, DnsClient, LookupResult, QueryType, SrvTarget, Tables, Zone, reverse_address, rotated};

/// The domain of Kubernetes' service names.
pub const CLUSTER_DOMAIN: &str = "cluster.local";

/// The records of one service's endpoint on one network. All of the endpoint's names share them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointRecords {
    /// The name that SRV and PTR records contain.
    pub name: String,
    /// The endpoint's VIPs.
    pub addresses: BTreeSet<IpAddr>,
    /// For a headless endpoint, the label that precedes the name for each task address.
    pub hosts: Option<BTreeMap<IpAddr, String>>,
    /// Each port with its labels in an SRV query, such as `_http._tcp`.
    pub ports: BTreeMap<String, u16>,
    /// The target of a CNAME record.
    pub alias: Option<String>,
}

/// The endpoints of a zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Endpoints {
    records: Vec<EndpointRecords>,
    /// The indices in `records` for each name.
    names: BTreeMap<String, Vec<usize>>,
    has_cluster_domain: bool,
}

impl Endpoints {
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    fn named(&self, name: &str) -> Vec<&EndpointRecords> {
        self.names.get(name).into_iter().flatten().filter_map(|index| self.records.get(*index)).collect()
    }

    /// Answers for `NAME`.
    fn answer_name(&self, name: &str, kind: QueryType) -> Option<LookupResult> {
        let found = Some(self.named(name)).filter(|found| !found.is_empty())?;
        if let Some(target) = found.iter().find_map(|records| records.alias.clone()) {
            return Some(LookupResult::Alias(target));
        }

        Some(match kind {
            QueryType::Srv => srv_result(&found, None),
            _ => address_result(found.into_iter().flat_map(EndpointRecords::all_addresses).collect(), kind),
        })
    }

    /// Answers for `HOSTNAME.NAME`. A missing replica must not be looked up elsewhere: `db-1.db` could otherwise mean
    /// slot 1 instead of index 1, or a public domain.
    fn answer_host(&self, name: &str, kind: QueryType) -> Option<LookupResult> {
        let (label, parent) = name.split_once('.').filter(|(label, _)| *label != "tasks")?;
        let hosts = Vec::from_iter(self.named(parent).into_iter().filter_map(|records| records.hosts.as_ref()));
        let is_replica = !hosts.is_empty() && without_number(label).is_some();

        let matching = hosts.into_iter().flatten().filter(|(_, host)| host.as_str() == label);
        let addresses = BTreeSet::from_iter(matching.map(|(address, _)| *address));
        (is_replica || !addresses.is_empty()).then(|| address_result(addresses, kind))
    }

    /// Answers for `_PORT._PROTOCOL.NAME`.
    fn answer_port(&self, name: &str, kind: QueryType) -> Option<LookupResult> {
        let (dot, _) = name.match_indices('.').nth(1).filter(|_| kind == QueryType::Srv && name.starts_with('_'))?;
        let found = self.named(name.get(dot + 1..)?);
        (!found.is_empty()).then(|| srv_result(&found, name.get(..dot)))
    }

    fn answer_reverse(&self, name: &str, kind: QueryType) -> Option<LookupResult> {
        let address = reverse_address(name).filter(|_| kind == QueryType::Ptr)?;
        self.records.iter().find_map(|records| records.name_of(address)).map(LookupResult::Name)
    }
}

impl EndpointRecords {
    fn all_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().chain(self.hosts.iter().flat_map(BTreeMap::keys)).copied()
    }

    fn name_of(&self, address: IpAddr) -> Option<String> {
        match &self.hosts {
            Some(hosts) => hosts.get(&address).map(|label| format!("{label}.{}", self.name)),
            None => self.addresses.contains(&address).then(|| self.name.clone()),
        }
    }
}

fn address_result(addresses: BTreeSet<IpAddr>, kind: QueryType) -> LookupResult {
    if addresses.is_empty() {
        return LookupResult::NxDomain;
    }
    LookupResult::Addresses(addresses.into_iter().filter(|address| kind.includes(*address)).collect())
}

/// Returns the SRV records of the port with the labels `wanted`, or of all ports.
fn srv_result(found: &[&EndpointRecords], wanted: Option<&str>) -> LookupResult {
    let mut targets: BTreeMap<(String, u16), BTreeSet<IpAddr>> = BTreeMap::new();
    for records in found {
        let ports = records.ports.iter().filter(|(labels, _)| wanted.is_none_or(|wanted| wanted == labels.as_str()));
        let mut ports = BTreeSet::from_iter(ports.map(|(_, port)| *port));
        // Programs that only look for their peers ignore the port.
        if ports.is_empty() && wanted.is_none() {
            ports.insert(0);
        }

        for address in records.all_addresses() {
            let Some(name) = records.name_of(address) else { continue };
            for port in &ports {
                targets.entry((name.clone(), *port)).or_default().insert(address);
            }
        }
    }

    if targets.is_empty() {
        return LookupResult::NxDomain;
    }

    let targets =
        targets.into_iter().map(|((name, port), all)| SrvTarget { name, port, addresses: Vec::from_iter(all) });
    LookupResult::SrvTargets(targets.collect())
}

/// Returns `db` for the label `db-1`.
fn without_number(label: &str) -> Option<&str> {
    label.rsplit_once('-').filter(|(_, number)| number.parse::<u32>().is_ok()).map(|(prefix, _)| prefix)
}

/// Returns the DNS name of the replica in `slot`.
pub fn replica_name(service: &str, slot: u32) -> String {
    format!("{service}-{slot}.{service}")
}

/// Returns the service of a [`replica_name`].
pub fn service_of_replica(name: &str) -> Option<&str> {
    name.split_once('.').filter(|(label, service)| without_number(label) == Some(*service)).map(|(_, service)| service)
}

pub(super) fn is_in_cluster_domain(name: &str) -> bool {
    name.strip_suffix(CLUSTER_DOMAIN).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Answers for a name in the cluster domain that no endpoint has. Every Kubernetes cluster has a name for its DNS
/// server, and one for each address.
pub(super) fn answer_undeclared(name: &str, kind: QueryType) -> LookupResult {
    let address: Option<IpAddr> = match Vec::from_iter(name.split('.')).as_slice() {
        ["kube-dns", "kube-system", "svc", _, _] => Some(IpAddr::V4(*ADDRESS.ip())),
        [label, _, "pod", _, _] => [".", ":"].into_iter().find_map(|it| label.replace('-', it).parse().ok()),
        _ => None,
    };
    address_result(BTreeSet::from_iter(address), kind)
}

impl Zone {
    /// Adds an endpoint with lowercase `names`. A name that several endpoints have resolves to all of them.
    pub fn add_endpoint(&mut self, names: &[String], records: EndpointRecords) {
        let endpoints = &mut self.endpoints;
        for name in names {
            endpoints.names.entry(name.clone()).or_default().push(endpoints.records.len());
            endpoints.has_cluster_domain |= is_in_cluster_domain(name);
        }
        endpoints.records.push(records);
    }
}

impl Tables {
    /// Returns whether an endpoint answers when `client` looks up `name`.
    pub fn is_endpoint(&self, client: model::ContainerId, name: &str) -> bool {
        let name = super::canonical(name);
        self.clients.get(&client).is_some_and(|client| client.lookup_endpoint(self, &name, QueryType::A, 0).is_some())
    }
}

impl DnsClient {
    /// Answers from the endpoints, which win over the other names of their rank. They are never exported.
    pub(super) fn lookup_endpoint(
        &self,
        tables: &Tables,
        name: &str,
        kind: QueryType,
        rotation: usize,
    ) -> Option<LookupResult> {
        let shared = self.networks.iter().filter_map(|id| tables.zones.get(id));
        let own = self.own_sections(tables);
        let mut all = own.iter().flatten().copied().chain(shared.clone());
        if all.clone().all(|zone| zone.endpoints.is_empty()) || self.links.contains_key(name) {
            return None;
        }

        let mut found = None;
        for rank in &own {
            found = answer(rank.iter().copied(), name, kind);
            if found.is_some() {
                break;
            }
            if rank.iter().any(|zone| zone.has_name(name)) {
                return None;
            }
        }

        match found.or_else(|| answer(shared, name, kind)) {
            Some(LookupResult::Addresses(list)) => Some(LookupResult::Addresses(rotated(list, rotation))),
            // A worker could otherwise name a container after what a search domain makes of an endpoint's name.
            None if is_in_cluster_domain(name) && all.any(|zone| zone.endpoints.has_cluster_domain) => {
                Some(answer_undeclared(name, kind))
            }
            other => other,
        }
    }
}

/// Returns the answer of the first zone that has one. A declared name wins over a hostname, which a worker may choose.
fn answer<'a>(zones: impl Iterator<Item = &'a Zone> + Clone, name: &str, kind: QueryType) -> Option<LookupResult> {
    [Endpoints::answer_name, Endpoints::answer_host, Endpoints::answer_port, Endpoints::answer_reverse]
        .into_iter()
        .find_map(|source| zones.clone().find_map(|zone| source(&zone.endpoints, name, kind)))
}
