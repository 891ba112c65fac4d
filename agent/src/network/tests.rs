use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use model::{
    Assignments, Attachment, Backend, ContainerId, EndpointMode, EndpointNetwork, NetworkAssignment, NetworkId, NodeId,
    PortSpec, Protocol, PublishMode, ServiceEndpoint, ServiceId, StackMember, TaskId,
};
use net::plan::{Family, NodeKey, NodePlan};
use net::resolve::{LookupResult, QueryType, lookup};

use super::attachments::remote_conflict;
use super::claims;
use super::conflicts::{containers_on_excluded_networks, overlapping_local};
use super::inputs::{Inputs, Sandbox, SandboxAttachment, interface_names};
use super::names::dns_tables;
use super::plan::{plan, service_ports};
use super::rejected::describe_rejections;
use super::resolved::ResolvedNetwork;

fn network(n: u8, internal: bool) -> NetworkAssignment {
    NetworkAssignment {
        id: NetworkId::from_random(n.into()),
        name: format!("net{n}"),
        subnets: vec![format!("10.{n}.0.0/24").parse().unwrap()],
        blocks: vec![format!("10.{n}.0.64/26").parse().unwrap()],
        internal,
        attachable: true,
        fixed: Vec::new(),
        driver: String::new(),
        options: BTreeMap::new(),
        gateways: Vec::new(),
        reserved: Vec::new(),
        remote_prefixes: BTreeMap::new(),
        claims: Vec::new(),
        config_from: None,
    }
}

fn address(n: u8, last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, n, 0, last)
}

pub(super) fn sandbox(name: &str, networks: &[(u8, u8)]) -> Sandbox {
    let devices = interface_names(&vec![(None, None); networks.len()]);
    let attach = |((n, last), interface): (&(u8, u8), String)| SandboxAttachment {
        takes_default_route: false,
        network: NetworkId::from_random((*n).into()),
        addresses: vec![address(*n, *last).into()],
        aliases: vec![format!("{name}-alias")],
        links: BTreeMap::new(),
        mac: model::MacAddress::from_ip(address(*n, *last).into()),
        interface,
        link_local: Vec::new(),
        sysctls: BTreeMap::new(),
    };

    Sandbox {
        name: name.into(),
        hostname: None,
        is_balanced: false,
        task: None,
        service: None,
        stack: None,
        project: None,
        confined_to: None,
        generation: 1,
        netns: format!("/run/netns/{name}").into(),
        ready: true,
        attachments: networks.iter().zip(devices).map(attach).collect(),
        ports: Vec::new(),
        has_embedded_dns: true,
        dns: Vec::new(),
        has_ndots: false,
        address_version: 0,
        host_access: net::plan::HostAccess::default(),
    }
}

pub(super) fn port(published: u16, mode: PublishMode) -> PortSpec {
    PortSpec { published: Some(published), target: 80, mode, ..PortSpec::default() }
}

fn backend(n: u8, node: u8, last: u8, is_serving: bool) -> Backend {
    Backend {
        spec_version: 1,
        slot: None,
        is_canary: false,
        is_unready: false,
        hostname: None,
        task: TaskId::from_random(last.into()),
        name: format!("web-{last}"),
        node: NodeId::from_random(node.into()),
        attachments: vec![Attachment {
            network: NetworkId::from_random(n.into()),
            addresses: vec![address(n, last).into()],
        }],
        is_serving,
    }
}

pub(crate) fn endpoint(mode: EndpointMode, ports: Vec<PortSpec>) -> ServiceEndpoint {
    let vips = if mode == EndpointMode::Vip { vec![IpAddr::from(address(1, 2))] } else { Vec::new() };
    ServiceEndpoint {
        revisions: Vec::new(),
        starting: Vec::new(),
        named: Vec::new(),
        canary: None,
        routes: Vec::new(),
        service: ServiceId::from_random(1),
        name: "shop-web".into(),
        labels: BTreeMap::new(),
        stack: Some(StackMember { stack: "shop".into(), key: "web".into() }),
        mode,
        networks: vec![EndpointNetwork {
            named_vips: BTreeMap::new(),
            network: NetworkId::from_random(1),
            vips,
            aliases: vec!["www".into()],
            internal: false,
            bypasses_host: false,
        }],
        ports,
        backends: vec![backend(1, 1, 65, true), backend(1, 2, 66, true), backend(1, 1, 67, false)],
        granted_ports: Vec::new(),
        route_state: model::RouteState::default(),
        may_be_idle: false,
        reports_usage: false,
        revised_at: model::Timestamp::default(),
        orphaned_addresses: Vec::new(),
        serving_labels: None,
        balancing: model::LoadBalancingPolicy::default(),
        version: 7,
    }
}

/// Calls `f` with test inputs: network 1 (with external access), network 2 (internal), one standalone container and one
/// service.
pub(super) fn with_inputs<T>(
    endpoint: ServiceEndpoint,
    mut container: Sandbox,
    evaluate: impl Fn(&Inputs<'_>) -> T,
) -> T {
    let node = NodeId::from_random(1);
    let networks = [network(1, false), network(2, true)];
    let assigned = Assignments {
        networks: networks.into_iter().map(|network| (network.id, network)).collect(),
        endpoints: BTreeMap::from([(endpoint.service, endpoint)]),
        ..Assignments::default()
    };

    container.ready = true;
    let sandboxes = BTreeMap::from([(ContainerId::from_random([9; 32]), container.into())]);
    let bridge = ResolvedNetwork::from(&network(200, false));
    let key = NodeKey::from_node_id(node);
    let local = BTreeMap::new();
    let local = &local;
    let excluded = &BTreeMap::new();
    let sandboxes = &sandboxes;
    let mtu = 1420;
    evaluate(&Inputs { node, key: &key, bridge: &bridge, local, assigned: &assigned, excluded, sandboxes, mtu })
}

pub(super) fn peer(number: u8, stale_since: Option<u64>) -> (NodeId, model::WireGuardEndpoint) {
    let key = model::MeshKey::new([number; 32]);
    let address = [192, 0, 2, number].into();
    let endpoint = model::WireGuardEndpoint {
        key,
        address,
        port: 2378,
        images: None,
        mtu: None,
        stale_since,
        terminates_tls: false,
    };
    (NodeId::from_random(number.into()), endpoint)
}

#[test]
fn container_is_hidden_only_from_peers_that_were_stale_when_it_got_its_address() {
    let container = Sandbox { address_version: 20, ..sandbox("admin", &[(1, 70)]) };

    let hidden = with_inputs(endpoint(EndpointMode::Vip, vec![]), container, |inputs| {
        let peers = [peer(2, Some(10)), peer(3, Some(20)), peer(4, Some(21)), peer(5, None)].into();
        plan(&Inputs { assigned: &Assignments { peers, ..inputs.assigned.clone() }, ..*inputs }).hidden
    });

    let peers = [2, 3].map(NodeId::from_random).into();
    assert_eq!(hidden, [net::plan::HiddenAddresses { addresses: [address(1, 70).into()].into(), peers }]);
}

#[test]
fn macvlan_takes_the_default_route_unless_the_overlay_has_a_higher_priority() {
    let options = BTreeMap::from([("parent".to_owned(), "eth0".to_owned())]);
    let lan = NetworkAssignment { driver: "macvlan".into(), options, ..network(2, false) };
    let overlay = network(1, false);

    for (gateway_priority, expected) in [(0, true), (1, false)] {
        let networks = [
            (model::AttachmentSpec { gateway_priority, ..Default::default() }, ResolvedNetwork::from(&overlay)),
            (model::AttachmentSpec::default(), ResolvedNetwork::from(&lan)),
        ];
        assert_eq!(super::gateway::takes_default_route(lan.id, &networks), expected);
        assert!(!super::gateway::takes_default_route(overlay.id, &networks));
    }
}

#[test]
fn plan_is_valid_and_default_route_skips_internal_networks() {
    let plan = with_inputs(endpoint(EndpointMode::Vip, vec![]), sandbox("tool", &[(2, 70), (1, 70)]), plan);
    plan.validate().unwrap();
    assert_eq!(plan.networks.len(), 3, "the default network exists even if it is unused");
    assert_eq!(plan.networks[1].subnets[0].gateway, address(1, 64));
    let interfaces: Vec<_> =
        plan.attachments.iter().map(|a| (a.interface.as_str(), a.default_route_families == Family::ALL[..1])).collect();
    assert_eq!(interfaces, [("eth0", false), ("eth1", true)]);
    assert_eq!(plan.vips[0].backends, [address(1, 65), address(1, 66)]);
}

#[test]
fn named_interfaces_keep_their_names_and_others_get_first_unused_name() {
    let given = |names: &[&str]| {
        let given: Vec<_> = names.iter().map(|name| ((!name.is_empty()).then_some(*name), None)).collect();
        interface_names(&given)
    };
    assert_eq!(given(&["", ""]), ["eth0", "eth1"]);
    assert_eq!(given(&["", "eth0", "", "lan"]), ["eth1", "eth0", "eth2", "lan"]);
}

#[test]
fn published_ports_target_serving_tasks() {
    let ports = vec![port(80, PublishMode::Ingress), port(81, PublishMode::Host), port(8080, PublishMode::Ingress)];
    let mut tool = sandbox("tool", &[(2, 70), (1, 70)]);
    tool.ports = vec![port(8080, PublishMode::Host)];
    let plan = with_inputs(endpoint(EndpointMode::Vip, ports), tool, plan);
    plan.validate().unwrap();

    let backends = |published| {
        let port = plan.ports.iter().find(|port| port.published == published).unwrap();
        port.backends.iter().map(|backend| backend.ip()).collect::<Vec<_>>()
    };
    assert_eq!(backends(80), [address(1, 65)], "without a mesh, remote tasks are not backends");
    assert_eq!(backends(81), [address(1, 65)], "a host-mode port targets only local tasks");
    assert_eq!(backends(8080), [address(1, 70)], "the standalone container keeps its port");
}

#[test]
fn ingress_ports_reach_remote_tasks_through_mesh() {
    let mut endpoint = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress), port(81, PublishMode::Host)]);
    // One local task is draining. Add a remote task on an internal network and on a network that this node does not
    // have.
    let remote_only = NetworkId::from_random(7);
    let [internal, external] = [2, 7].map(|n| backend(n, 2, 80, true).attachments.remove(0));
    endpoint.backends.push(Backend { attachments: vec![internal, external], ..backend(7, 2, 80, true) });

    for (network, internal) in [(NetworkId::from_random(2), true), (remote_only, false)] {
        endpoint.networks.push(EndpointNetwork {
            named_vips: BTreeMap::new(),
            network,
            vips: vec![],
            aliases: vec![],
            internal,
            bypasses_host: false,
        });
    }

    let node = NodeId::from_random(1);
    let key = NodeKey::from_node_id(node);
    let own = BTreeMap::new();
    let bridge = ResolvedNetwork::from(&network(200, false));
    let end = model::WireGuardEndpoint {
        key: model::MeshKey::new([2; 32]),
        address: [192, 0, 2, 2].into(),
        port: 2378,
        images: None,
        mtu: Some(1400),
        stale_since: None,
        terminates_tls: false,
    };

    let other = NodeId::from_random(2);
    let networks = [network(1, false), network(2, true)];
    let mut assigned = Assignments {
        networks: networks.into_iter().map(|network| (network.id, network)).collect(),
        endpoints: BTreeMap::from([(endpoint.service, endpoint)]),
        peers: BTreeMap::from([(other, end)]),
        data_path_port: Some(2378),
        ..Assignments::default()
    };

    // Local tasks accept mesh traffic before the managers or the load balancers report them as running.
    let of_service = |last| Sandbox { service: Some(ServiceId::from_random(1)), ..sandbox("web", &[(1, last)]) };
    let sandboxes = [65, 67].map(|last| (ContainerId::from_random([last; 32]), of_service(last).into())).into();
    let evaluate = |assigned: &Assignments| {
        let own = &own;
        let excluded = &BTreeMap::new();
        let sandboxes = &sandboxes;
        let mtu = 1420;
        plan(&Inputs { node, key: &key, bridge: &bridge, local: own, assigned, excluded, sandboxes, mtu })
    };

    let plan = evaluate(&assigned);
    plan.validate().unwrap();
    let backends = |plan: &NodePlan, published| {
        let port = plan.ports.iter().find(|port| port.published == published);
        port.map(|port| port.backends.iter().map(|backend| backend.ip()).collect::<Vec<_>>())
    };
    assert_eq!(backends(&plan, 80), Some([address(1, 65), address(1, 66), address(7, 80)].map(IpAddr::from).into()));
    assert_eq!(backends(&plan, 81), Some(vec![address(1, 65).into()]));

    let mesh = plan.mesh.unwrap();
    assert_eq!(mesh.mesh.mtu, 1400, "the MTU is limited by the peer's");
    let remote_backends: Vec<_> = mesh.ingress.remote_backends.keys().copied().collect();
    assert_eq!(remote_backends, [address(1, 66), address(7, 80)]);
    assert!(
        mesh.ingress
            .remote_backends
            .values()
            .all(|ports| *ports == [(Protocol::Tcp, 80, mesh.mesh.peers[0].zone)].into())
    );

    let here: Vec<_> = mesh.ingress.local_backends.iter().map(|(address, _, port)| (*address, *port)).collect();
    assert_eq!(here, [(IpAddr::from(address(1, 65)), 80), (IpAddr::from(address(1, 67)), 80)]);
    // Existing connections still reach a task that is draining on another node.
    let mut drains = assigned.clone();
    drains
        .endpoints
        .values_mut()
        .flat_map(|endpoint| &mut endpoint.backends)
        .for_each(|backend| backend.is_serving = false);

    let plan = evaluate(&drains);
    assert_eq!(backends(&plan, 80), Some(vec![]));
    assert_eq!(plan.mesh.unwrap().ingress.remote_backends.len(), 2);
    assert!(plan.running.contains(&address(1, 66).into()));
    assert!(plan.draining.contains(&address(1, 66).into()));

    // An address from a lost node counts as lost only if no running task has it again.
    let orphaned = [66, 99].map(|last| address(1, last).into());
    drains.endpoints.values_mut().for_each(|endpoint| endpoint.orphaned_addresses = orphaned.into());
    assert_eq!(evaluate(&drains).orphaned_addresses, [address(1, 99).into()].into());

    let mut six = assigned.clone();
    let any = Some(std::net::Ipv6Addr::UNSPECIFIED.into());
    six.endpoints.values_mut().for_each(|endpoint| endpoint.ports[0].host_ip = any);
    assert_eq!(
        backends(&evaluate(&six), 80),
        Some([65, 66].map(|last| address(1, last).into()).into()),
        "proxied by netd"
    );

    // Explicit options: prefer local tasks, client affinity, and SNAT.
    for endpoint in assigned.endpoints.values_mut() {
        endpoint.balancing = model::LoadBalancingPolicy { affinity: true, local_first: true };
        endpoint.ports[0].snat = true;
    }

    let local = evaluate(&assigned);
    assert_eq!(backends(&local, 80), Some(vec![address(1, 65).into()]));
    assert_eq!((&local.vips[0].backends, local.vips[0].affinity), (&vec![address(1, 65).into()], true));
    assert!(local.ports.iter().all(|port| port.affinity && port.snat == (port.published == 80)));
    assert!(local.draining.contains(&address(1, 66).into()), "existing connections to the remote task continue");

    for endpoint in assigned.endpoints.values_mut() {
        endpoint.backends[0].is_serving = false;
    }

    assert_eq!(
        evaluate(&assigned).vips[0].backends,
        [address(1, 66)],
        "falls back to a remote task if no local task serves"
    );

    // A host-mode port is not published on nodes without a task.
    for endpoint in assigned.endpoints.values_mut() {
        endpoint.backends.retain(|backend| backend.node == other);
    }

    assert_eq!(backends(&evaluate(&assigned), 81), Some(Vec::new()), "a starting task reserves the port");
    let remote = assigned.endpoints[&ServiceId::from_random(1)].clone();
    assert_eq!(backends(&with_inputs(remote, sandbox("tool", &[(1, 70)]), super::plan::plan), 81), None);
}

#[test]
fn default_routes_port_targets_and_dns_are_per_address_family() {
    let six = |n: u8| IpAddr::from([0xfd00, n.into(), 0, 0, 0, 0, 0, 9]);
    let mut tool = sandbox("tool", &[(1, 70), (2, 70)]);
    tool.attachments[1].addresses.push(six(2));
    let on = |host_ip: Option<&str>, published| PortSpec {
        host_ip: host_ip.map(|text| text.parse().unwrap()),
        ..port(published, PublishMode::Host)
    };
    tool.ports = vec![on(None, 1000), on(Some("0.0.0.0"), 1001), on(Some("::"), 1002), on(Some("::1"), 1003)];

    let inputs = |evaluate: fn(&Inputs<'_>) -> NodePlan| {
        let node = NodeId::from_random(1);
        let key = NodeKey::from_node_id(node);
        let local = BTreeMap::new();
        let bridge = ResolvedNetwork::from(&network(200, false));
        let mut assigned = Assignments::default();
        for n in [1, 2] {
            let mut network = network(n, false);
            if n == 2 {
                network.subnets.push("fd00:2::/64".parse().unwrap());
                network.blocks.push("fd00:2::/72".parse().unwrap());
            }
            assigned.networks.insert(network.id, network);
        }

        let sandboxes =
            BTreeMap::from([(ContainerId::from_random([9; 32]), Sandbox { ready: true, ..tool.clone() }.into())]);
        let local = &local;
        let excluded = &BTreeMap::new();
        let sandboxes = &sandboxes;
        let mtu = 1420;
        let inputs = Inputs { node, key: &key, bridge: &bridge, local, assigned: &assigned, excluded, sandboxes, mtu };
        let tables = dns_tables(&inputs);
        let client = ContainerId::from_random([9; 32]);
        assert_eq!(lookup(&tables, client, "tool", QueryType::Aaaa, 0), LookupResult::Addresses(vec![six(2)]));
        evaluate(&inputs)
    };

    let plan = inputs(plan);
    plan.validate().unwrap();
    let default_routes: Vec<_> =
        plan.attachments.iter().map(|attachment| attachment.default_route_families.clone()).collect();
    assert_eq!(default_routes, [vec![Family::V4], vec![Family::V6]]);

    let targets: Vec<Vec<IpAddr>> =
        plan.ports.iter().map(|port| port.backends.iter().map(|backend| backend.ip()).collect()).collect();
    let four = IpAddr::from(address(1, 70));
    assert_eq!(targets, [vec![four, six(2)], vec![four], vec![six(2)], vec![six(2)]]);
}

#[test]
fn dns_resolves_only_names_on_the_clients_networks() {
    let client = ContainerId::from_random([9; 32]);
    let ask = |mode, networks: &[(u8, u8)], name: &str| {
        let tables = with_inputs(endpoint(mode, vec![]), sandbox("tool", networks), dns_tables);
        lookup(&tables, client, name, QueryType::A, 0)
    };
    let found = |addresses: &[Ipv4Addr]| LookupResult::Addresses(addresses.iter().copied().map(IpAddr::V4).collect());
    for name in ["web", "shop-web", "www", "WEB.net1"] {
        assert_eq!(ask(EndpointMode::Vip, &[(1, 70)], name), found(&[address(1, 2)]), "{name}");
    }

    assert_eq!(ask(EndpointMode::Dnsrr, &[(1, 70)], "web"), found(&[address(1, 65), address(1, 66)]));
    let tasks = [address(1, 65), address(1, 66), address(1, 67)];
    assert_eq!(ask(EndpointMode::Vip, &[(1, 70)], "tasks.web"), found(&tasks));
    assert_eq!(ask(EndpointMode::Vip, &[(1, 70)], "web-67"), found(&[address(1, 67)]));
    assert_eq!(ask(EndpointMode::Vip, &[(1, 70)], "tool-alias"), found(&[address(1, 70)]));
    assert_eq!(ask(EndpointMode::Vip, &[(1, 70)], "example.com"), LookupResult::Forward);
    assert_eq!(
        ask(EndpointMode::Vip, &[(2, 70)], "web"),
        LookupResult::Forward,
        "an internal network cannot resolve another network's names"
    );
}

#[test]
fn compose_service_resolves_only_to_its_local_containers() {
    let service = endpoint(EndpointMode::Container, vec![]);
    let mut replica = sandbox("shop-web-1", &[(1, 70)]);
    (replica.service, replica.hostname) = (Some(service.service), Some("node1".into()));
    replica.attachments[0].aliases = vec!["www".into()];
    let tables = with_inputs(service, replica, |inputs| {
        let remote = model::StandaloneEndpoint {
            network: NetworkId::from_random(1),
            names: vec!["www".into()],
            addresses: vec![address(1, 66).into()],
        };
        let mut assigned = inputs.assigned.clone();
        assigned.peer_endpoints.insert(NodeId::from_random(2), vec![remote]);
        dns_tables(&Inputs { assigned: &assigned, ..*inputs })
    });

    let ask = |name| lookup(&tables, ContainerId::from_random([9; 32]), name, QueryType::A, 0);
    // The managers still list tasks 65 and 67 on this node, but their containers are gone. A project has no
    // containers on other nodes, so node 2 must not get its traffic by using the same name.
    assert_eq!(ask("www"), LookupResult::Addresses(vec![address(1, 70).into()]));
    assert_eq!(ask("node1"), LookupResult::Addresses(vec![address(1, 70).into()]));
}

#[test]
fn remote_standalone_containers_resolve_on_their_networks() {
    with_inputs(endpoint(EndpointMode::Vip, vec![]), sandbox("tool", &[(1, 70)]), |inputs| {
        let attached = |n: u8| model::StandaloneEndpoint {
            network: NetworkId::from_random(n.into()),
            names: vec!["db".into(), "store".into()],
            addresses: vec![address(n, 90).into()],
        };

        let mut assigned = inputs.assigned.clone();
        assigned.peer_endpoints.insert(NodeId::from_random(2), vec![attached(1), attached(2), attached(3)]);
        let tables = dns_tables(&Inputs { assigned: &assigned, ..*inputs });
        for name in ["db", "store", "db.net1"] {
            let found = lookup(&tables, ContainerId::from_random([9; 32]), name, QueryType::A, 0);
            assert_eq!(found, LookupResult::Addresses(vec![address(1, 90).into()]), "{name}");
        }
    });
}

#[test]
fn same_port_conflicts_unless_host_address_or_protocol_differs() {
    let on = |host_ip: Option<&str>, published| PortSpec {
        host_ip: host_ip.map(|text| text.parse().unwrap()),
        ..port(published, PublishMode::Host)
    };
    assert!(on(None, 80).conflicts_with(&on(Some("10.0.0.1"), 80)));
    assert!(on(Some("0.0.0.0"), 80).conflicts_with(&on(Some("10.0.0.1"), 80)));
    assert!(!on(Some("10.0.0.2"), 80).conflicts_with(&on(Some("10.0.0.1"), 80)));
    assert!(!on(None, 80).conflicts_with(&on(None, 81)));
    assert!(!on(Some("0.0.0.0"), 80).conflicts_with(&on(Some("::"), 80)), "different address families do not conflict");
    assert!(on(Some("::"), 80).conflicts_with(&on(Some("::1"), 80)));
    assert!(on(None, 80).conflicts_with(&on(Some("::1"), 80)));

    let udp = PortSpec { protocol: Protocol::Udp, ..on(None, 80) };
    assert!(!on(None, 80).conflicts_with(&udp));
}

#[test]
fn host_mode_port_on_another_node_is_free_locally() {
    let mut endpoint = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress), port(8081, PublishMode::Host)]);
    let taken = |endpoint: &ServiceEndpoint, container| {
        with_inputs(endpoint.clone(), container, |inputs| {
            let taken = service_ports(inputs.assigned, inputs.sandboxes, inputs.node);
            taken.filter_map(|(_, port)| port.published).collect::<Vec<_>>()
        })
    };
    assert_eq!(taken(&endpoint, sandbox("tool", &[])), [80, 8081]);

    endpoint.backends.retain(|backend| backend.node != NodeId::from_random(1));
    assert_eq!(taken(&endpoint, sandbox("tool", &[])), [80]);
    let starting = Sandbox { service: Some(endpoint.service), ..sandbox("task", &[]) };
    assert_eq!(taken(&endpoint, starting), [80, 8081]);
}

#[test]
fn only_the_network_overlapping_a_local_one_is_excluded() {
    let pool = model::AddressRange {
        subnet: "10.2.0.128/25".parse().unwrap(),
        range: None,
        gateway: address(2, 129).into(),
        has_implied_gateway: false,
        auxiliary: BTreeMap::new(),
    };

    let front = model::LocalNetwork {
        id: NetworkId::from_random(9),
        name: "front".into(),
        created_at: model::Timestamp(0),
        labels: BTreeMap::new(),
        driver: String::new(),
        options: BTreeMap::new(),
        internal: false,
        attachable: false,
        pools: vec![pool],
        ipam_options: BTreeMap::new(),
        config_from: None,
    };

    let own = BTreeMap::from([(front.id, front)]);
    with_inputs(endpoint(EndpointMode::Vip, vec![]), sandbox("tool", &[(1, 70), (2, 70)]), |inputs| {
        let inputs = Inputs { local: &own, ..*inputs };
        assert!(plan(&inputs).validate().is_err());
        let left_out = overlapping_local(&inputs);
        let inputs = Inputs { excluded: &left_out, ..inputs };
        let plan = plan(&inputs);
        plan.validate().unwrap();
        assert_eq!(
            plan.networks.iter().map(|network| network.name.as_str()).collect::<Vec<_>>(),
            ["net200", "net1", "front"]
        );

        let why = "cannot create network net2 on this node: its subnet 10.2.0.0/24 overlaps with 10.2.0.128/25, which the node already uses (network front)";
        let stranded: Vec<String> = containers_on_excluded_networks(&inputs).into_values().collect();
        assert!(stranded.len() == 1, "{stranded:?}");
        assert!(stranded[0].starts_with(why), "{stranded:?}");
    });
}

#[test]
fn vip_and_port_conflicts_leave_rest_of_service_working() {
    let mut tool = sandbox("tool", &[(1, 2)]);
    tool.ports = vec![PortSpec { host_ip: Some(Ipv4Addr::UNSPECIFIED.into()), ..port(8080, PublishMode::Host) }];
    let ports = vec![port(80, PublishMode::Ingress), port(8080, PublishMode::Ingress)];
    with_inputs(endpoint(EndpointMode::Vip, ports), tool, |inputs| {
        let mut plan = plan(inputs);
        let faults = plan.sanitize();
        plan.validate().unwrap();
        assert_eq!((plan.attachments.len(), plan.vips.len(), plan.ports.len()), (1, 0, 2));

        let (containers, messages) = describe_rejections(inputs, &faults);
        assert!(containers.is_empty(), "{containers:?}");
        let expected =
            ["service shop-web resolves to its task addresses", "8080/tcp on this node: container tool is using it"];
        assert!(messages.len() == 2, "{messages:?}");
        assert!(messages.iter().zip(expected).all(|(all, part)| all.contains(part)), "{messages:?}");

        let found = lookup(&dns_tables(inputs), ContainerId::from_random([9; 32]), "web", QueryType::A, 0);
        assert_eq!(found, LookupResult::Addresses(vec![address(1, 65).into(), address(1, 66).into()]));
    });
}

#[test]
fn only_addresses_outside_current_subnet_are_dropped_from_plan() {
    let mut endpoint = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress)]);
    endpoint.backends[2].is_serving = true;
    endpoint.backends[2].attachments[0].addresses = vec![address(9, 67).into()];
    let mut old = sandbox("old", &[(1, 70), (2, 70)]);
    old.attachments[0].addresses = vec![address(9, 70).into()];

    with_inputs(endpoint, old, |inputs| {
        let mut plan = plan(inputs);
        let (containers, messages) = describe_rejections(inputs, &plan.sanitize());
        plan.validate().unwrap();
        assert!(messages.len() == 1, "{messages:?}");
        assert!(messages[0].starts_with("container old is not connected"), "{messages:?}");
        assert_eq!(containers.into_values().collect::<Vec<_>>(), messages);
        assert_eq!(plan.attachments.iter().map(|on| on.interface.as_str()).collect::<Vec<_>>(), ["eth1"]);
        assert_eq!(plan.vips[0].backends, [address(1, 65), address(1, 66)]);
        assert_eq!(plan.ports[0].backends, [std::net::SocketAddr::from((address(1, 65), 80))]);
    });
}

#[test]
fn address_outside_node_blocks_needs_claim_in_cluster() {
    let mut on = network(1, false);
    let own = model::AddressClaim::new(on.id, address(1, 9).into(), NodeId::from_random(1), "db".into(), 7);
    on.claims.push(model::AddressClaim { status: model::ReservationStatus::Granted, ..own.clone() });
    let mut assigned = Assignments { networks: BTreeMap::from([(on.id, on.clone())]), ..Assignments::default() };
    let needs =
        |assigned: &Assignments, at: Ipv4Addr| claims::needs_claim(assigned, &ResolvedNetwork::from(&on), at.into());
    assert!(!needs(&assigned, address(1, 9)), "a standalone node needs no claims");

    assigned.data_path_port = Some(2378);
    assert_eq!([address(1, 9), address(1, 70), address(2, 9)].map(|at| needs(&assigned, at)), [true, false, false]);
    assert_eq!(claims::status(&assigned, &own), Some(&model::ReservationStatus::Granted));
    assert_eq!(
        claims::status(&assigned, &model::AddressClaim { ticket: 8, ..own }),
        None,
        "the grant was for an earlier claim"
    );
}

#[test]
fn node_grants_claims_on_free_addresses_in_its_blocks() {
    use model::ReservationStatus::{Granted, Taken};
    let mut on = network(1, false);
    let [here, there] = [1, 2].map(NodeId::from_random);
    let id = on.id;
    on.claims =
        [9, 64, 65, 66].map(|last| model::AddressClaim::new(id, address(1, last).into(), there, "db".into(), 1)).into();
    let assigned = Assignments { networks: BTreeMap::from([(id, on)]), ..Assignments::default() };
    let responses = claims::responses(&assigned, here, |_, at| (at == address(1, 65)).then(|| "tool".into()));
    let verdicts: Vec<_> = responses.into_iter().map(|claim| claim.status).collect();
    assert_eq!(verdicts, [Taken("the gateway".into()), Taken("container tool".into()), Granted]);
    assert_eq!([here, there].map(|node| claims::remote_claims(&assigned, node, id).count()), [4, 0]);
}

#[test]
fn static_address_used_on_another_node_conflicts() {
    with_inputs(endpoint(EndpointMode::Vip, Vec::new()), sandbox("tool", &[]), |inputs| {
        let mut on = ResolvedNetwork::from(&inputs.assigned.networks[&NetworkId::from_random(1)]);
        let holder =
            |on: &ResolvedNetwork, last| remote_conflict(inputs.assigned, inputs.node, on, address(1, last).into());
        assert_eq!([65, 70].map(|last| holder(&on, last)), [None, None], "local containers are checked separately");
        assert!(holder(&on, 66).unwrap().contains("container web-66 on another node"));
        on.link.link = model::NetworkDriver::Bridge { name: None };
        assert_eq!(holder(&on, 66), None);
    });
}

#[test]
fn load_balancer_backends_are_capped() {
    let mut crowded = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress)]);
    crowded.backends = vec![backend(1, 1, 65, true); 5_000];
    let plan = with_inputs(crowded, sandbox("tool", &[(1, 70)]), plan);
    plan.validate().unwrap();
    assert_eq!((plan.vips[0].backends.len(), plan.ports[0].backends.len()), (4096, 4096));
}

#[test]
fn deployers_container_is_confined_only_on_the_default_bridge() {
    for stack in [None, Some("shop")] {
        let container = Sandbox { confined_to: stack.map(String::from), ..sandbox("job", &[(200, 70), (1, 70)]) };
        let planned = with_inputs(endpoint(EndpointMode::Vip, Vec::new()), container, plan);

        let confined: Vec<_> = planned.attachments.iter().map(|on| on.is_confined).collect();
        assert_eq!(confined, [stack.is_some(), false]);
        assert_eq!(planned.attachments[1].host_access.services, stack.is_none());
    }
}

#[test]
fn network_in_use_keeps_a_subnet_that_two_networks_take_from_one_config() {
    for (used, idle) in [(1, 2), (2, 1)] {
        with_inputs(endpoint(EndpointMode::Vip, vec![]), sandbox("tool", &[(used, 70)]), |inputs| {
            let mut assigned = inputs.assigned.clone();
            for each in assigned.networks.values_mut() {
                each.config_from = Some("site".into());
                each.subnets = network(used, false).subnets;
            }

            let excluded = overlapping_local(&Inputs { assigned: &assigned, ..*inputs });
            assert_eq!(Vec::from_iter(excluded.into_keys()), [network(idle, false).id]);
        });
    }
}

#[test]
fn published_port_leads_to_the_target_of_each_revision() {
    let [kept, dropped] = [8080, 8081].map(|number| port(number, PublishMode::Ingress));
    let revision = |spec_version, ports| model::RevisionTraffic { spec_version, ports, ..Default::default() };
    let mut service = endpoint(EndpointMode::Vip, vec![kept.clone(), dropped]);
    service.revisions = vec![revision(1, service.ports.clone()), revision(2, vec![PortSpec { target: 3000, ..kept }])];
    service.backends[2] = Backend { spec_version: 2, ..backend(1, 1, 67, true) };

    assert_eq!(crate::revisions::all_targets(&service, &service.ports[0]), [80, 3000].into());
    assert_eq!(crate::task::awaited_ports(&service, 2), Some((Protocol::Tcp, [3000].into())));

    let ports = with_inputs(service, sandbox("tool", &[]), |inputs| plan(inputs).ports);
    let targets = |index: usize| Vec::from_iter(ports[index].backends.iter().map(ToString::to_string));
    assert_eq!(targets(0), ["10.1.0.65:80", "10.1.0.67:3000"]);
    assert_eq!(targets(1), ["10.1.0.65:80"]);
}
