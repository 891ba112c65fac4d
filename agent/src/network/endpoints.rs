//! Computes the names of replicas, and the DNS records and VIPs of named endpoints. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use model::{Attachment, Backend, EndpointMode, EndpointNetwork, NamedEndpoint, NetworkId, ServiceEndpoint, ServiceId};
use net::plan::{Family, MAX_BACKENDS, NodePlan, VipPlan, VipPort};
use net::resolve::{EndpointRecords, Tables, Zone, replica_name};

use super::inputs::{Inputs, Sandbox, address_on, addresses_on, backend_filter, only_node, short_name, stack_of};

/// Adds the records of all replicas and endpoints.
pub(super) fn add_records(tables: &mut Tables, inputs: &Inputs<'_>) {
    let mut sandboxes: BTreeMap<Option<ServiceId>, Vec<&Sandbox>> = BTreeMap::new();
    for active in inputs.sandboxes.values() {
        sandboxes.entry(active.service).or_default().push(active);
    }

    let services = inputs.assigned.endpoints.values();
    for service in services.filter(|it| it.mode != EndpointMode::Container || !it.named.is_empty()) {
        let local = sandboxes.get(&Some(service.service)).into_iter().flatten();
        let local = Vec::from_iter(local.filter_map(|active| local_task(service, active, inputs)));

        // The managers do not know the local networks of a project.
        let attached = local.iter().flat_map(|task| &task.attachments).map(|on| on.network);
        for network in BTreeSet::from_iter(service.networks.iter().map(|on| on.network).chain(attached)) {
            let Some(zone) = tables.zones.get_mut(&network) else { continue };
            let members = Members::new(service, network, &local, inputs);

            if service.mode != EndpointMode::Container {
                members.add_replica_names(zone);
            }
            for endpoint in &service.named {
                let records = members.records(endpoint);
                zone.add_records(service.confined_to(), stack_of(service), |zone| {
                    zone.add_endpoint(&endpoint.names, records.clone());
                });
            }
        }
    }
}

/// Describes a task by its network namespace, so that it resolves its own names before the managers have its status.
fn local_task(service: &ServiceEndpoint, active: &Sandbox, inputs: &Inputs<'_>) -> Option<Backend> {
    let task = inputs.assigned.tasks.get(&active.task?).filter(|task| !task.is_canary())?;
    let is_listed = service.backends.iter().any(|backend| backend.task == task.id);
    if is_listed && service.mode != EndpointMode::Container {
        return None;
    }

    let attachments = active.attachments.iter();
    Some(Backend {
        task: task.id,
        spec_version: task.spec_version,
        name: active.name.clone(),
        slot: task.replica_slot(),
        // A deployer's task can outlast a rollback to an admin's spec.
        hostname: active.hostname.clone().filter(|_| active.confined_to.is_none() || service.confined_to().is_some()),
        node: inputs.node,
        attachments: attachments
            .map(|on| Attachment { network: on.network, addresses: on.addresses.clone() })
            .collect(),
        is_serving: !active.is_balanced,
        is_canary: false,
        is_unready: false,
    })
}

/// The tasks of a service that have names on one network.
struct Members<'a> {
    service: &'a ServiceEndpoint,
    on: Option<&'a EndpointNetwork>,
    tasks: Vec<(&'a Backend, IpAddr)>,
}

impl<'a> Members<'a> {
    fn new(service: &'a ServiceEndpoint, network: NetworkId, local: &'a [Backend], inputs: &Inputs<'_>) -> Self {
        let on = service.networks.iter().find(|on| on.network == network);
        let is_reachable = |task: &Backend| on.is_some_and(|on| only_node(inputs, on).is_none_or(|it| it == task.node));
        let is_local = |task: &Backend| local.iter().any(|own| own.task == task.task);

        let listed = service.backends.iter().chain(&service.starting);
        let listed = listed.filter(|task| !task.is_canary && is_reachable(task) && !is_local(task));
        let tasks =
            listed.chain(local).flat_map(|task| addresses_on(task, network).map(move |address| (task, address)));
        Self { service, on, tasks: tasks.collect() }
    }

    fn add_replica_names(&self, zone: &mut Zone) {
        let stack = self.service.confined_to();
        for &(task, address) in &self.tasks {
            let Some(slot) = task.slot else { continue };
            let full_name = replica_name(&self.service.name, slot);

            zone.add_records(stack, stack_of(self.service), |zone| {
                zone.add(&replica_name(short_name(self.service), slot), address);
                zone.add(&full_name, address);
            });
            if let Some(stack) = stack {
                zone.export(stack, &full_name);
            }
        }
    }

    fn records(&self, endpoint: &NamedEndpoint) -> EndpointRecords {
        let mut records = EndpointRecords {
            name: endpoint.names.iter().max_by_key(|name| name.len()).cloned().unwrap_or_default(),
            addresses: self.on.into_iter().flat_map(|on| vips(self.service, endpoint, on)).collect(),
            alias: endpoint.external.clone(),
            ..EndpointRecords::default()
        };

        // A project or a macvlan network has no VIPs. The tasks stand in, unless clients would reach the wrong port.
        if records.addresses.is_empty() && records.alias.is_none() && !endpoint.maps_ports() {
            let tasks = self.tasks.iter().filter(|(task, _)| task.is_serving || endpoint.include_unready);
            let tasks = tasks.filter(|(task, _)| endpoint.selects(task.slot));
            records.hosts = Some(tasks.map(|&(task, address)| (address, self.host_label(task, address))).collect());
        }

        for port in &endpoint.ports {
            let name = port.name.clone().unwrap_or_else(|| port.port.to_string());
            let number = if endpoint.headless { port.target } else { port.port };
            records.ports.insert(format!("_{name}._{}", port.protocol), number);
        }
        records
    }

    /// Returns the first valid label of the hostname, `KEY-SLOT` and the address with dashes.
    fn host_label(&self, task: &Backend, address: IpAddr) -> String {
        let hostname = task.hostname.as_deref().and_then(|name| name.split('.').next()).map(String::from);
        let replica = task.slot.map(|slot| format!("{}-{slot}", short_name(self.service)));

        let label = hostname.into_iter().chain(replica).find(|it| (1..=63).contains(&it.len()) && !it.contains('.'));
        label.unwrap_or_else(|| address.to_string().replace(['.', ':'], "-")).to_ascii_lowercase()
    }
}

fn vips(service: &ServiceEndpoint, endpoint: &NamedEndpoint, on: &EndpointNetwork) -> Vec<IpAddr> {
    let wanted = endpoint.vip_key(service.stack.as_ref());
    on.named_vips.iter().filter(|(_, key)| wanted.as_ref() == Some(*key)).map(|(address, _)| *address).collect()
}

/// Adds the VIPs of all endpoints. Each leads to the tasks of all services that share it.
pub(super) fn plan_vips(plan: &mut NodePlan, inputs: &Inputs<'_>) {
    let mut shared: BTreeMap<_, Vec<(&ServiceEndpoint, &NamedEndpoint)>> = BTreeMap::new();
    for service in inputs.assigned.endpoints.values() {
        for endpoint in &service.named {
            for on in service.networks.iter().filter(|on| plan.network(on.network).is_some()) {
                for address in vips(service, endpoint, on) {
                    shared.entry((on.network, address)).or_default().push((service, endpoint));
                }
            }
        }
    }

    for ((network, address), mut holders) in shared {
        // Every stack resolves an admin's endpoint, so a deployer's tasks must not answer for it.
        if holders.iter().any(|(service, _)| service.confined_to().is_none()) {
            holders.retain(|(service, _)| service.confined_to().is_none());
        }

        let mut vip = VipPlan { network, address, backends: Vec::new(), ports: Vec::new(), affinity: false };
        for (service, endpoint) in holders {
            add_backends(&mut vip, service, endpoint, inputs);
        }

        vip.backends.truncate(MAX_BACKENDS);
        vip.ports.iter_mut().for_each(|port| port.backends.truncate(MAX_BACKENDS));
        plan.vips.push(vip);
    }
}

fn add_backends(vip: &mut VipPlan, service: &ServiceEndpoint, endpoint: &NamedEndpoint, inputs: &Inputs<'_>) {
    let is_preferred = backend_filter(service, inputs.node);
    // Another replica on this node must not hide the selected one.
    let serves = |task: &Backend| if endpoint.slot.is_some() { task.is_serving } else { is_preferred(task) };
    let selected = || service.backends.iter().filter(|task| endpoint.selects(task.slot));

    // Stopping tasks and those of lost nodes are unready too, so unready tasks are the last resort.
    let uses_unready = endpoint.include_unready && !selected().any(serves);
    let tasks = selected().filter(|task| serves(task) || uses_unready && !task.is_canary);
    let family = Family::of(vip.address);
    let tasks = Vec::from_iter(tasks.filter_map(|task| Some((task, address_on(task, vip.network, family)?))));

    vip.affinity |= endpoint.affinity || service.balancing.affinity;
    if endpoint.ports.is_empty() {
        vip.backends.extend(tasks.iter().map(|(_, address)| *address));
    }

    for port in &endpoint.ports {
        let target = |task: &Backend| service.named_target(task, endpoint.name(), port);
        let backends = tasks.iter().map(|(task, address)| SocketAddr::new(*address, target(task)));
        match vip.ports.iter_mut().find(|known| known.protocol == port.protocol && known.port == port.port) {
            Some(known) => known.backends.extend(backends),
            None => vip.ports.push(VipPort { protocol: port.protocol, port: port.port, backends: backends.collect() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use model::ContainerId;
    use model::confinement::CONFINED_LABEL;
    use net::resolve::{LookupResult, QueryType, lookup};

    use super::super::names::dns_tables;
    use super::super::plan::plan;
    use super::super::remote_names::unreserved_names;
    use super::super::tests::{endpoint, sandbox, with_inputs};
    use super::*;

    /// Returns `web` with the hostnames `web-0` to `web-2` at .65 to .67. The last task runs an init step.
    fn web(named: &[&str]) -> ServiceEndpoint {
        let mut service = endpoint(EndpointMode::Vip, Vec::new());
        for (task, index) in service.backends.iter_mut().zip(0u32..) {
            task.slot = Some(index + 1);
            task.hostname = Some(format!("web-{index}"));
        }

        service.starting = service.backends.split_off(2);
        service.named = named.iter().map(|text| text.parse().unwrap()).collect();
        service.networks[0].named_vips.insert([10, 1, 0, 3].into(), "shop/web".into());
        service
    }

    fn query(service: &ServiceEndpoint, name: &str, kind: QueryType) -> LookupResult {
        let tables = with_inputs(service.clone(), sandbox("tool", &[(1, 70)]), dns_tables);
        lookup(&tables, ContainerId::from_random([9; 32]), name, kind, 0)
    }

    fn at(hosts: &[u8]) -> LookupResult {
        LookupResult::Addresses(hosts.iter().map(|host| IpAddr::from([10, 1, 0, *host])).collect())
    }

    #[test]
    fn replica_names_resolve_before_a_task_runs_and_never_elsewhere() {
        let service = web(&[]);
        assert_eq!(query(&service, "web-1.web", QueryType::A), at(&[65]));
        assert_eq!(query(&service, "shop-web-3.shop-web", QueryType::A), at(&[67]));
        assert_eq!(query(&service, "web-4.web", QueryType::A), LookupResult::NxDomain);
        assert_eq!(query(&service, "a.cluster.local", QueryType::A), LookupResult::Forward);

        with_inputs(service, sandbox("tool", &[]), |inputs| {
            assert!(!unreserved_names(inputs.assigned)("web-4.web.net1", None));
        });
    }

    #[test]
    fn headless_endpoint_wins_over_the_key_and_the_replica_names() {
        let service = web(&[
            "name=web,name=web.ns.svc.cluster.local,headless=true,port=peer=80:8080",
            "name=all,headless=true,include-unready=true",
        ]);

        for (name, expected) in [
            ("web", at(&[65, 66])),
            ("all", at(&[65, 66, 67])),
            ("web-1.web", at(&[66])),
            ("web-2.web", LookupResult::NxDomain),
            ("web-2.all", at(&[67])),
            ("example.com.svc.cluster.local", LookupResult::NxDomain),
            ("example.web", LookupResult::Forward),
        ] {
            assert_eq!(query(&service, name, QueryType::A), expected, "{name}");
        }

        let first = "web-0.web.ns.svc.cluster.local";
        assert_eq!(query(&service, first, QueryType::Aaaa), at(&[]));
        assert_eq!(query(&service, "65.0.1.10.in-addr.arpa", QueryType::Ptr), LookupResult::Name(first.into()));
        for name in ["web", "_peer._tcp.web"] {
            let LookupResult::SrvTargets(targets) = query(&service, name, QueryType::Srv) else { panic!("{name}") };
            assert_eq!((targets.len(), targets[0].name.as_str(), targets[0].port), (2, first, 8080));
        }
    }

    #[test]
    fn endpoint_with_a_slot_reaches_only_that_replica() {
        for (slot, host) in [(1, 65), (2, 66)] {
            let mut service = web(&["name=web", "name=one,headless=true"]);
            service.named.iter_mut().for_each(|named| named.slot = Some(slot));
            service.balancing.local_first = true;
            assert_eq!(query(&service, "one", QueryType::A), at(&[host]));

            let vip = with_inputs(service, sandbox("tool", &[]), |inputs| plan(inputs).vips.pop().unwrap());
            assert_eq!(vip.backends, [IpAddr::from([10, 1, 0, host])]);
        }
    }

    #[test]
    fn confined_endpoints_do_not_affect_other_stacks() {
        let mut service = web(&["name=bank.example,name=a.cluster.local,headless=true"]);
        service.labels.insert(CONFINED_LABEL.into(), "shop".into());

        for name in ["bank.example", "web-0.bank.example", "b.cluster.local", "web-1.web"] {
            assert_eq!(query(&service, name, QueryType::A), LookupResult::Forward, "{name}");
        }
        assert_eq!(query(&service, "shop-web-1.shop-web", QueryType::A), at(&[65]));
    }

    #[test]
    fn vip_reaches_each_revision_on_its_own_port() {
        let revision = |spec_version, text: &str| model::RevisionTraffic {
            spec_version,
            named: vec![text.parse().unwrap()],
            ..Default::default()
        };
        let mut service = web(&["name=web,port=80:8080"]);
        service.revisions = vec![revision(1, "name=web,port=80:8080"), revision(2, "name=web,port=80:3000")];
        service.backends[1].spec_version = 2;

        let vip = with_inputs(service, sandbox("tool", &[]), |inputs| plan(inputs).vips.pop().unwrap());
        assert_eq!(Vec::from_iter(vip.ports[0].backends.iter().map(SocketAddr::port)), [8080, 3000]);
    }

    #[test]
    fn shared_vip_reaches_each_service_on_its_own_port() {
        let service = web(&["name=web,port=80:8080"]);
        assert_eq!(query(&service, "web", QueryType::A), at(&[3]));

        let mut other = ServiceEndpoint { service: ServiceId::from_random(2), ..web(&["name=web,port=80:9090"]) };
        let targets = |other: &ServiceEndpoint| {
            with_inputs(service.clone(), sandbox("tool", &[]), |inputs| {
                let mut assigned = inputs.assigned.clone();
                assigned.endpoints.insert(other.service, other.clone());

                let vip = plan(&Inputs { assigned: &assigned, ..*inputs }).vips.pop().unwrap();
                BTreeSet::from_iter(vip.ports[0].backends.iter().map(SocketAddr::port))
            })
        };
        assert_eq!(targets(&other), BTreeSet::from([8080, 9090]));

        other.labels.insert(CONFINED_LABEL.into(), "shop".into());
        assert_eq!(targets(&other), BTreeSet::from([8080]));
    }
}
