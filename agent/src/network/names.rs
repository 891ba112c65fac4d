//! Computes the node's DNS tables from assignments and running containers. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use model::{ContainerId, EndpointMode, EndpointNetwork, NodeId, ServiceEndpoint, StandaloneEndpoint};
use net::plan::{Family, NetworkPlan};
use net::resolve::{CLUSTER_DOMAIN, DnsClient, Tables, Zone};

use super::inputs::{Inputs, Sandbox, SandboxAttachment, addresses_on, only_node, short_name, stack_of};
use super::remote_names::{remote_containers, unreserved_names};

impl Sandbox {
    /// Returns the container's aliases on a network and its hostname.
    pub(super) fn own_names<'a>(&'a self, on: &'a SandboxAttachment) -> impl Iterator<Item = &'a String> {
        on.aliases.iter().chain(&self.hostname)
    }
}

/// Builds the node's DNS tables: all records, and the networks on which each container may resolve names.
pub fn dns_tables(inputs: &Inputs<'_>) -> Tables {
    let mut tables = empty_zones(inputs, &inputs.networks().filter_map(|network| network.plan()).collect::<Vec<_>>());
    // If a container holds a service's VIP, the service name resolves to its task addresses instead.
    let attachments = inputs.sandboxes.values().flat_map(|active| &active.attachments);
    let held: BTreeSet<IpAddr> = attachments.flat_map(|on| on.addresses.iter().copied()).collect();
    for endpoint in inputs.assigned.endpoints.values() {
        for on in &endpoint.networks {
            let Some(zone) = tables.zones.get_mut(&on.network) else { continue };
            let only_node = only_node(inputs, on);
            match endpoint.mode {
                EndpointMode::Container => {}
                EndpointMode::Vip | EndpointMode::Dnsrr => {
                    zone.add_records(endpoint.confined_to(), stack_of(endpoint), |zone| {
                        add_service(zone, endpoint, on, &held, only_node);
                    });
                    export_service(zone, endpoint);
                }
            }
        }
    }

    for StandaloneEndpoint { network, names, addresses } in &remote_containers(inputs.assigned) {
        let Some((zone, (name, others))) = tables.zones.get_mut(network).zip(names.split_first()) else { continue };
        for &address in addresses {
            add_host(zone, name, address);
            others.iter().for_each(|name| zone.add(name, address));
        }
    }

    add_task_hostnames(&mut tables, inputs);
    super::endpoints::add_records(&mut tables, inputs);
    add_containers(&mut tables, inputs);
    tables
}

/// Returns DNS tables with an empty zone for each network. As in Docker, the default bridge has no names.
pub(super) fn empty_zones(inputs: &Inputs<'_>, networks: &[NetworkPlan]) -> Tables {
    let named = networks.iter().filter(|network| network.id != inputs.bridge.id);
    let zones = named.map(|network| (network.id, Zone::new(&network.name)));
    Tables { zones: zones.collect(), ..Tables::default() }
}

/// Adds a container's primary name, which is also the result of a reverse lookup.
fn add_host(zone: &mut Zone, name: &str, address: IpAddr) {
    zone.add(name, address);
    zone.set_reverse(address, &format!("{name}.{}", zone.network));
}

/// Returns the stack or project in which a container's names come first. A balanced task follows its service.
fn owner_of<'a>(inputs: &Inputs<'a>, active: &'a Sandbox) -> Option<&'a str> {
    if active.is_balanced {
        return stack_of(inputs.assigned.endpoints.get(&active.service?)?);
    }
    active.stack.as_deref().or(active.project.as_deref())
}

/// Returns the shortest name of a service that every container on its networks can resolve.
pub(super) fn public_name(endpoint: &ServiceEndpoint) -> &String {
    if endpoint.confined_to().is_some() { &endpoint.name } else { short_name(endpoint) }
}

/// Lets other stacks resolve those names of a confined service that the managers have checked.
fn export_service(zone: &mut Zone, endpoint: &ServiceEndpoint) {
    let Some(stack) = endpoint.confined_to() else { return };

    zone.export(stack, &endpoint.name);
    zone.export(stack, &format!("tasks.{}", endpoint.name));
    endpoint.backends.iter().for_each(|backend| zone.export(stack, &backend.name));
}

/// Adds the records and the DNS configuration of this node's containers. They do not depend on task statuses, so a
/// name resolves before its container's process starts.
pub(super) fn add_containers(tables: &mut Tables, inputs: &Inputs<'_>) {
    reserve_project_names(tables, inputs);

    for (id, active) in inputs.sandboxes {
        for on in &active.attachments {
            let Some(zone) = tables.zones.get_mut(&on.network) else { continue };
            zone.add_records(active.confined_to.as_deref(), owner_of(inputs, active), |zone| {
                add_container(zone, (*id, active), on, inputs);
            });
        }
        if active.ready && active.has_embedded_dns {
            tables.clients.insert(*id, dns_client(inputs, active));
        }
    }
}

/// Keeps a neighbor from answering for a project's service that has no running container, or for one of its aliases.
fn reserve_project_names(tables: &mut Tables, inputs: &Inputs<'_>) {
    let mut networks = BTreeMap::<&str, BTreeSet<_>>::new();
    for active in inputs.sandboxes.values() {
        let Some(project) = active.project.as_deref() else { continue };
        networks.entry(project).or_default().extend(active.attachments.iter().map(|on| on.network));
    }

    let services = &inputs.assigned.endpoints;
    let keys = services.values().map(|service| (service, short_name(service), None::<&String>));
    let aliases = inputs.assigned.tasks.values().filter_map(|task| Some((services.get(&task.service)?, task)));
    let aliases = aliases.flat_map(|(service, task)| {
        let attachments = task.spec.network.attachments().iter();
        attachments.flat_map(move |on| on.aliases.iter().map(move |alias| (service, alias, Some(&on.network))))
    });

    for (service, name, only_on) in keys.chain(aliases) {
        let Some(project) = stack_of(service).filter(|_| service.mode == EndpointMode::Container) else { continue };
        for network in networks.get(project).into_iter().flatten() {
            let Some(zone) = tables.zones.get_mut(network) else { continue };
            if only_on.is_none_or(|only_on| *only_on == zone.network) {
                zone.reserve_for(project, name);
            }
        }
    }
}

fn add_container(zone: &mut Zone, (id, active): (ContainerId, &Sandbox), on: &SandboxAttachment, inputs: &Inputs<'_>) {
    for &address in &on.addresses {
        add_host(zone, &active.name, address);
        zone.add(&id.short(), address);
    }

    // On a swarm network, a balanced task's aliases must resolve only to tasks that accept traffic.
    if active.is_balanced && !inputs.local.contains_key(&on.network) {
        return;
    }

    let service = active.service.and_then(|service| inputs.assigned.endpoints.get(&service)).map(short_name);
    for &address in &on.addresses {
        active.own_names(on).for_each(|name| zone.add(name, address));
        service.iter().for_each(|service| zone.add_task(service, address));
    }

    for port in &active.ports {
        let Some(name) = &port.name else { continue };
        on.aliases.iter().for_each(|alias| zone.add_port(alias, name, port.protocol, port.target));
    }
}

fn dns_client(inputs: &Inputs<'_>, active: &Sandbox) -> DnsClient {
    let attachments = || active.attachments.iter();
    let links = attachments().filter(|on| on.network != inputs.bridge.id).flat_map(|on| &on.links);
    let service = active.service.filter(|_| active.is_balanced).and_then(|id| inputs.assigned.endpoints.get(&id));
    let member = service.and_then(|service| service.stack.as_ref());

    let task = active.task.filter(|_| active.is_balanced).and_then(|task| inputs.assigned.tasks.get(&task));
    let searches_cluster =
        task.is_some_and(|task| task.spec.container.dns_search.iter().any(|it| it == CLUSTER_DOMAIN));

    DnsClient {
        stack: member.map(|member| &member.stack).or(active.stack.as_ref()).cloned(),
        project: active.project.clone(),
        netns: active.netns.clone(),
        networks: attachments().map(|on| on.network).collect(),
        has_egress: attachments().any(|on| !inputs.is_internal(on.network)),
        has_ipv6: attachments().flat_map(|on| &on.addresses).any(IpAddr::is_ipv6),
        has_ndots: active.has_ndots,
        is_cluster_domain_local: searches_cluster && active.dns.is_empty(),
        servers: active.dns.iter().map(|server| SocketAddr::new(server.address, 53)).collect(),
        server_zones: active.dns.iter().map(|server| server.zone.clone()).collect(),
        links: links.map(|(alias, name)| (alias.to_ascii_lowercase(), name.clone())).collect(),
    }
}

/// Adds a swarm service. `held` lists the addresses that containers on this node use. `only_node` limits the
/// records to the tasks of that node.
fn add_service(
    zone: &mut Zone,
    endpoint: &ServiceEndpoint,
    on: &EndpointNetwork,
    held: &BTreeSet<IpAddr>,
    only_node: Option<NodeId>,
) {
    let key = short_name(endpoint);
    let names: BTreeSet<&String> = on.aliases.iter().chain([key, &endpoint.name]).collect();
    let vips = || on.vips.iter().filter(|vip| endpoint.mode == EndpointMode::Vip && !held.contains(*vip));
    let has_vip = |family| vips().any(|vip| Family::of(*vip) == family);
    let on_network = |backend| addresses_on(backend, on.network).map(move |address| (backend, address));
    let backends = endpoint.backends.iter().filter(|backend| only_node.is_none_or(|node| backend.node == node));

    names.iter().for_each(|name| zone.reserve(name));
    for (backend, address) in backends.flat_map(on_network) {
        add_host(zone, &backend.name, address);
        if backend.is_canary {
            continue;
        }
        zone.add_task(key, address);
        zone.add_task(&endpoint.name, address);
        if backend.is_serving && !has_vip(Family::of(address)) {
            names.iter().for_each(|name| zone.add(name, address));
        }
    }

    for port in &endpoint.ports {
        let Some(name) = &port.name else { continue };
        names.iter().for_each(|service| zone.add_port(service, name, port.protocol, port.target));
    }

    for address in vips() {
        names.iter().for_each(|name| zone.add(name, *address));
        zone.set_reverse(*address, &format!("{}.{}", public_name(endpoint), zone.network));
    }
}

/// Adds the hostnames of swarm tasks. They resolve before a task is healthy, so that the members of a clustered service
/// can find each other. A worker can choose a templated hostname, so it must not shadow a service.
fn add_task_hostnames(tables: &mut Tables, inputs: &Inputs<'_>) {
    let assigned = inputs.assigned;
    let is_free = std::cell::LazyCell::new(|| unreserved_names(assigned));
    let endpoints = assigned.endpoints.values().flat_map(|service| &service.named);
    let endpoint_names: BTreeSet<&String> = endpoints.flat_map(|endpoint| &endpoint.names).collect();
    // A stack's own names win over the endpoints of other stacks, which a worker must not shadow either.
    let may_come_first = |name: &str| !name.contains('.') && !endpoint_names.contains(&name.to_ascii_lowercase());

    let services = assigned.endpoints.values().filter(|endpoint| endpoint.mode != EndpointMode::Container);
    for (endpoint, on) in services.flat_map(|endpoint| endpoint.networks.iter().map(move |on| (endpoint, on))) {
        let Some(zone) = tables.zones.get_mut(&on.network) else { continue };
        let stack = endpoint.confined_to();

        let only_node = only_node(inputs, on);
        let backends = endpoint.backends.iter().filter(|backend| only_node.is_none_or(|node| backend.node == node));
        for backend in backends.filter(|backend| !backend.is_canary) {
            let Some(hostname) = backend.hostname.as_deref().filter(|name| is_free(name, stack)) else { continue };
            zone.add_records(stack, stack_of(endpoint).filter(|_| may_come_first(hostname)), |zone| {
                addresses_on(backend, on.network).for_each(|address| zone.add(hostname, address));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use model::confinement::CONFINED_LABEL;
    use net::resolve::{LookupResult, QueryType, lookup};

    use super::super::tests::{endpoint, sandbox, with_inputs};
    use super::*;

    fn confined() -> ServiceEndpoint {
        let mut service = endpoint(EndpointMode::Vip, Vec::new());
        service.name = "shop_web".into();
        service.labels.insert(CONFINED_LABEL.into(), "shop".into());
        service.networks[0].aliases = vec!["wiki_db".into(), "shop_x.example.com".into()];
        service.backends[0].name = "shop_web.1.id".into();
        service.backends[0].hostname = Some("mail".into());
        service
    }

    fn resolve(service: &ServiceEndpoint, stack: Option<&str>, name: &str, kind: QueryType) -> LookupResult {
        let client = Sandbox { stack: stack.map(String::from), ..sandbox("tool", &[(1, 70)]) };
        let tables = with_inputs(service.clone(), client, dns_tables);
        lookup(&tables, ContainerId::from_random([9; 32]), name, kind, 0)
    }

    #[test]
    fn other_stacks_resolve_only_the_full_names_of_a_confined_service() {
        let replaced_by_admin =
            ServiceEndpoint { labels: Default::default(), serving_labels: Some((1, confined().labels)), ..confined() };

        for service in [confined(), replaced_by_admin] {
            let answers = |name: &str| {
                let results =
                    [Some("shop"), Some("wiki"), None].map(|stack| resolve(&service, stack, name, QueryType::A));
                results.map(|result| matches!(result, LookupResult::Addresses(_)))
            };

            for name in ["web", "WEB.net1", "tasks.web", "wiki_db", "shop_x.example.com", "mail"] {
                assert_eq!(answers(name), [true, false, false], "{name}");
            }
            for name in ["shop_web", "SHOP_web.net1", "tasks.shop_web", "shop_web.1.id"] {
                assert_eq!(answers(name), [true; 3], "{name}");
            }
        }
    }

    #[test]
    fn stacks_on_a_shared_network_resolve_their_own_service() {
        let mut other = endpoint(EndpointMode::Vip, Vec::new());
        other.service = model::ServiceId::from_random(2);
        other.name = "wiki-web".into();
        other.stack = Some(model::StackMember { stack: "wiki".into(), key: "web".into() });
        other.networks[0].vips = vec![IpAddr::from([10, 1, 0, 3])];

        for (stack, hosts) in [("shop", vec![2u8]), ("wiki", vec![3]), ("blog", vec![2, 3])] {
            let client = Sandbox { stack: Some(stack.into()), ..sandbox("tool", &[(1, 70)]) };
            let tables = with_inputs(endpoint(EndpointMode::Vip, Vec::new()), client, |inputs| {
                let mut assigned = inputs.assigned.clone();
                assigned.endpoints.insert(other.service, other.clone());
                dns_tables(&Inputs { assigned: &assigned, ..*inputs })
            });

            let expected = Vec::from_iter(hosts.into_iter().map(|last| IpAddr::from([10, 1, 0, last])));
            let found = lookup(&tables, ContainerId::from_random([9; 32]), "web", QueryType::A, 0);
            assert_eq!(found, LookupResult::Addresses(expected), "{stack}");
        }
    }

    #[test]
    fn neighbor_does_not_answer_for_a_service_without_containers() {
        let mut neighbor = endpoint(EndpointMode::Vip, Vec::new());
        neighbor.service = model::ServiceId::from_random(2);
        neighbor.name = "wiki_web".into();
        neighbor.stack = Some(model::StackMember { stack: "wiki".into(), key: "web".into() });

        for (mode, stack, project) in
            [(EndpointMode::Container, None, Some("shop".into())), (EndpointMode::Dnsrr, Some("shop".into()), None)]
        {
            let own = ServiceEndpoint { backends: Vec::new(), ..endpoint(mode, Vec::new()) };
            let client = Sandbox { stack, project, ..sandbox("tool", &[(1, 70)]) };
            let tables = with_inputs(own, client, |inputs| {
                let mut assigned = inputs.assigned.clone();
                assigned.endpoints.insert(neighbor.service, neighbor.clone());
                dns_tables(&Inputs { assigned: &assigned, ..*inputs })
            });

            let ask = |name: &str| lookup(&tables, ContainerId::from_random([9; 32]), name, QueryType::A, 0);
            assert_eq!(ask("web"), LookupResult::Forward, "{mode:?}");
            assert_eq!(ask("wiki_web"), LookupResult::Addresses(vec![IpAddr::from([10, 1, 0, 2])]), "{mode:?}");
        }
    }

    #[test]
    fn srv_and_ptr_records_of_a_confined_service_use_its_full_name() {
        let query = |name, kind| resolve(&confined(), None, name, kind);

        assert_eq!(query("2.0.1.10.in-addr.arpa", QueryType::Ptr), LookupResult::Name("shop_web.net1".into()));
        assert_eq!(query("_80._tcp.wiki_db", QueryType::Srv), LookupResult::Forward);
        assert!(matches!(query("_80._tcp.shop_web", QueryType::Srv), LookupResult::SrvTargets(_)));
    }

    #[test]
    fn confined_alias_does_not_suppress_the_names_of_other_stacks() {
        with_inputs(confined(), sandbox("tool", &[]), |inputs| {
            let is_free = unreserved_names(inputs.assigned);

            assert!(is_free("wiki_db", None));
            assert!(is_free("wiki_db", Some("wiki")));
            assert!(!is_free("wiki_db", Some("shop")));
            assert!(!is_free("shop_web", None));
        });
    }
}
