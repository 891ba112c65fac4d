use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use model::{
    Assignments, Attachment, Backend, ContainerId, EndpointMode, EndpointNetwork, NetworkAssignment, NetworkId, NodeId,
    PortSpec, Protocol, PublishMode, ServiceEndpoint, ServiceId, StackMember, TaskId,
};
use net::plan::{Family, NodeKey, NodePlan};
use net::resolve::{Kind, Outcome, lookup};

use super::attachments::held_elsewhere;
use super::claims;
use super::denied::denied;
use super::obstacles::{beside_own, stranded};
use super::plan::{Active, Inputs, On, interfaces, names, plan, ports_clash, service_ports};
use super::served::Served;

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
        foreign: BTreeMap::new(),
        claims: Vec::new(),
    }
}

fn address(n: u8, last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, n, 0, last)
}

pub(super) fn active(name: &str, networks: &[(u8, u8)]) -> Active {
    let devices = interfaces(&vec![None; networks.len()]);
    let attach = |((n, last), interface): (&(u8, u8), String)| On {
        network: NetworkId::from_random((*n).into()),
        addresses: vec![address(*n, *last).into()],
        aliases: vec![format!("{name}-alias")],
        links: BTreeMap::new(),
        mac: model::MacAddress::of(address(*n, *last).into()),
        interface,
        link_local: Vec::new(),
        sysctls: BTreeMap::new(),
    };
    Active {
        name: name.into(),
        task: None,
        service: None,
        generation: 1,
        netns: format!("/run/netns/{name}").into(),
        ready: true,
        attachments: networks.iter().zip(devices).map(attach).collect(),
        ports: Vec::new(),
        dns: Vec::new(),
        reach: net::plan::Reach::default(),
    }
}

pub(super) fn port(published: u16, mode: PublishMode) -> PortSpec {
    PortSpec { published: Some(published), target: 80, mode, ..PortSpec::default() }
}

fn backend(n: u8, node: u8, last: u8, serves: bool) -> Backend {
    Backend {
        task: TaskId::from_random(last.into()),
        name: format!("web-{last}"),
        node: NodeId::from_random(node.into()),
        attachments: vec![Attachment {
            network: NetworkId::from_random(n.into()),
            addresses: vec![address(n, last).into()],
        }],
        serves,
    }
}

pub(super) fn endpoint(mode: EndpointMode, ports: Vec<PortSpec>) -> ServiceEndpoint {
    let vips = if mode == EndpointMode::Vip { vec![IpAddr::from(address(1, 2))] } else { Vec::new() };
    ServiceEndpoint {
        service: ServiceId::from_random(1),
        name: "shop-web".into(),
        labels: BTreeMap::new(),
        stack: Some(StackMember { stack: "shop".into(), key: "web".into() }),
        mode,
        networks: vec![EndpointNetwork {
            network: NetworkId::from_random(1),
            vips,
            aliases: vec!["www".into()],
            internal: false,
            elsewhere: false,
        }],
        ports,
        backends: vec![backend(1, 1, 65, true), backend(1, 2, 66, true), backend(1, 1, 67, false)],
        lost: Vec::new(),
        balancing: model::Balancing::default(),
        version: 7,
    }
}

/// Calls `f` with test inputs: network 1 (with external access), network 2 (internal), one standalone container and one
/// service.
pub(super) fn with<T>(endpoint: ServiceEndpoint, mut container: Active, look: impl Fn(&Inputs<'_>) -> T) -> T {
    let node = NodeId::from_random(1);
    let networks = [network(1, false), network(2, true)];
    let assigned = Assignments {
        networks: networks.into_iter().map(|network| (network.id, network)).collect(),
        endpoints: BTreeMap::from([(endpoint.service, endpoint)]),
        ..Assignments::default()
    };
    container.ready = true;
    let active = BTreeMap::from([(ContainerId::from_random([9; 32]), container.into())]);
    let bridge = network(200, false);
    let (key, own) = (NodeKey::of(node), BTreeMap::new());
    let (own, left_out, active, mtu) = (&own, &BTreeMap::new(), &active, 1420);
    look(&Inputs { node, key: &key, bridge: &bridge, own, assigned: &assigned, left_out, active, mtu })
}

#[test]
fn the_plan_is_valid_and_the_way_out_is_the_first_open_network() {
    let plan = with(endpoint(EndpointMode::Vip, vec![]), active("tool", &[(2, 70), (1, 70)]), plan);
    plan.validate().unwrap();
    assert_eq!(plan.networks.len(), 2, "the unused default network is not planned");
    assert_eq!(plan.networks[0].subnets[0].gateway, address(1, 64));
    let interfaces: Vec<_> =
        plan.attachments.iter().map(|a| (a.interface.as_str(), a.ways_out == Family::ALL[..1])).collect();
    assert_eq!(interfaces, [("eth0", false), ("eth1", true)]);
    assert_eq!(plan.vips[0].backends, [address(1, 65), address(1, 66)]);
}

#[test]
fn devices_keep_their_names_and_others_fill_the_gaps() {
    let given = |names: &[&str]| {
        let given: Vec<_> = names.iter().map(|name| (!name.is_empty()).then(|| (*name).to_owned())).collect();
        interfaces(&given)
    };
    assert_eq!(given(&["", ""]), ["eth0", "eth1"]);
    assert_eq!(given(&["", "eth0", "", "lan"]), ["eth1", "eth0", "eth2", "lan"]);
}

#[test]
fn published_ports_lead_to_who_serves() {
    let ports = vec![port(80, PublishMode::Ingress), port(81, PublishMode::Host), port(8080, PublishMode::Ingress)];
    let mut tool = active("tool", &[(2, 70), (1, 70)]);
    tool.ports = vec![port(8080, PublishMode::Host)];
    let plan = with(endpoint(EndpointMode::Vip, ports), tool, plan);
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
fn published_ports_lead_to_other_nodes_where_there_is_a_way() {
    let mut endpoint = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress), port(81, PublishMode::Host)]);
    // One local task is draining. Add a remote task on an internal network and on a network that this node does not
    // have.
    let strange = NetworkId::from_random(7);
    let [internal, beside] = [2, 7].map(|n| backend(n, 2, 80, true).attachments.remove(0));
    endpoint.backends.push(Backend { attachments: vec![internal, beside], ..backend(7, 2, 80, true) });
    for (network, internal) in [(NetworkId::from_random(2), true), (strange, false)] {
        endpoint.networks.push(EndpointNetwork { network, vips: vec![], aliases: vec![], internal, elsewhere: false });
    }
    let node = NodeId::from_random(1);
    let (key, own, bridge) = (NodeKey::of(node), BTreeMap::new(), network(200, false));
    let end = model::MeshEnd {
        key: model::MeshKey::new([2; 32]),
        address: [192, 0, 2, 2].into(),
        port: 2378,
        images: None,
        mtu: Some(1400),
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
    let of_service = |last| Active { service: Some(ServiceId::from_random(1)), ..active("web", &[(1, last)]) };
    let active = [65, 67].map(|last| (ContainerId::from_random([last; 32]), of_service(last).into())).into();
    let look = |assigned: &Assignments| {
        let (own, left_out, active, mtu) = (&own, &BTreeMap::new(), &active, 1420);
        plan(&Inputs { node, key: &key, bridge: &bridge, own, assigned, left_out, active, mtu })
    };
    let plan = look(&assigned);
    plan.validate().unwrap();
    let backends = |plan: &NodePlan, published| {
        let port = plan.ports.iter().find(|port| port.published == published);
        port.map(|port| port.backends.iter().map(|backend| backend.ip()).collect::<Vec<_>>())
    };
    assert_eq!(backends(&plan, 80), Some([address(1, 65), address(1, 66), address(7, 80)].map(IpAddr::from).into()));
    assert_eq!(backends(&plan, 81), Some(vec![address(1, 65).into()]));
    let mesh = plan.mesh.unwrap();
    assert_eq!(mesh.mesh.mtu, 1400, "the MTU is limited by the peer's");
    let away: Vec<_> = mesh.crossing.away.keys().copied().collect();
    assert_eq!(away, [address(1, 66), address(7, 80)]);
    assert!(mesh.crossing.away.values().all(|ports| *ports == [(Protocol::Tcp, 80, mesh.mesh.peers[0].zone)].into()));
    let here: Vec<_> = mesh.crossing.here.iter().map(|(address, _, port)| (*address, *port)).collect();
    assert_eq!(here, [(IpAddr::from(address(1, 65)), 80), (IpAddr::from(address(1, 67)), 80)]);
    // Existing connections still reach a task that is draining on another node.
    let mut drains = assigned.clone();
    drains
        .endpoints
        .values_mut()
        .flat_map(|endpoint| &mut endpoint.backends)
        .for_each(|backend| backend.serves = false);
    let plan = look(&drains);
    assert_eq!(backends(&plan, 80), Some(vec![]));
    assert_eq!(plan.mesh.unwrap().crossing.away.len(), 2);
    assert!(plan.running.contains(&address(1, 66).into()) && plan.draining.contains(&address(1, 66).into()));
    // An address from a lost node counts as lost only if no running task has it again.
    let given_up = [66, 99].map(|last| address(1, last).into());
    drains.endpoints.values_mut().for_each(|endpoint| endpoint.lost = given_up.into());
    assert_eq!(look(&drains).lost, [address(1, 99).into()].into());
    let mut six = assigned.clone();
    let any = Some(std::net::Ipv6Addr::UNSPECIFIED.into());
    six.endpoints.values_mut().for_each(|endpoint| endpoint.ports[0].host_ip = any);
    assert_eq!(backends(&look(&six), 80), Some([65, 66].map(|last| address(1, last).into()).into()), "proxied by netd");
    // Explicit options: prefer local tasks, client affinity, and SNAT.
    for endpoint in assigned.endpoints.values_mut() {
        endpoint.balancing = model::Balancing { affinity: true, local_first: true };
        endpoint.ports[0].snat = true;
    }
    let local = look(&assigned);
    assert_eq!(backends(&local, 80), Some(vec![address(1, 65).into()]));
    assert_eq!((&local.vips[0].backends, local.vips[0].affinity), (&vec![address(1, 65).into()], true));
    assert!(local.ports.iter().all(|port| port.affinity && port.snat == (port.published == 80)));
    assert!(local.draining.contains(&address(1, 66).into()), "existing connections to the remote task continue");
    for endpoint in assigned.endpoints.values_mut() {
        endpoint.backends[0].serves = false;
    }
    assert_eq!(
        look(&assigned).vips[0].backends,
        [address(1, 66)],
        "falls back to a remote task if no local task serves"
    );
    // A host-mode port is not published on nodes without a task.
    for endpoint in assigned.endpoints.values_mut() {
        endpoint.backends.retain(|backend| backend.node == other);
    }
    assert_eq!(backends(&look(&assigned), 81), None);
}

#[test]
fn each_family_has_its_own_way_out_targets_and_names() {
    let six = |n: u8| IpAddr::from([0xfd00, n.into(), 0, 0, 0, 0, 0, 9]);
    let mut tool = active("tool", &[(1, 70), (2, 70)]);
    tool.attachments[1].addresses.push(six(2));
    let on = |host_ip: Option<&str>, published| PortSpec {
        host_ip: host_ip.map(|text| text.parse().unwrap()),
        ..port(published, PublishMode::Host)
    };
    tool.ports = vec![on(None, 1000), on(Some("0.0.0.0"), 1001), on(Some("::"), 1002), on(Some("::1"), 1003)];
    let inputs = |look: fn(&Inputs<'_>) -> NodePlan| {
        let node = NodeId::from_random(1);
        let (key, own, bridge) = (NodeKey::of(node), BTreeMap::new(), network(200, false));
        let mut assigned = Assignments::default();
        for n in [1, 2] {
            let mut network = network(n, false);
            if n == 2 {
                network.subnets.push("fd00:2::/64".parse().unwrap());
                network.blocks.push("fd00:2::/72".parse().unwrap());
            }
            assigned.networks.insert(network.id, network);
        }
        let active =
            BTreeMap::from([(ContainerId::from_random([9; 32]), Active { ready: true, ..tool.clone() }.into())]);
        let (own, left_out, active, mtu) = (&own, &BTreeMap::new(), &active, 1420);
        let inputs = Inputs { node, key: &key, bridge: &bridge, own, assigned: &assigned, left_out, active, mtu };
        let tables = names(&inputs);
        let asker = ContainerId::from_random([9; 32]);
        assert_eq!(lookup(&tables, asker, "tool", Kind::Aaaa, 0), Outcome::Addresses(vec![six(2)]));
        look(&inputs)
    };
    let plan = inputs(plan);
    plan.validate().unwrap();
    let ways: Vec<_> = plan.attachments.iter().map(|attachment| attachment.ways_out.clone()).collect();
    assert_eq!(ways, [vec![Family::V4], vec![Family::V6]]);
    let targets: Vec<Vec<IpAddr>> =
        plan.ports.iter().map(|port| port.backends.iter().map(|backend| backend.ip()).collect()).collect();
    let four = IpAddr::from(address(1, 70));
    assert_eq!(targets, [vec![four, six(2)], vec![four], vec![six(2)], vec![six(2)]]);
}

#[test]
fn names_mean_what_the_asker_may_know() {
    let asker = ContainerId::from_random([9; 32]);
    let ask = |mode, networks: &[(u8, u8)], name: &str| {
        let tables = with(endpoint(mode, vec![]), active("tool", networks), names);
        lookup(&tables, asker, name, Kind::A, 0)
    };
    let found = |addresses: &[Ipv4Addr]| Outcome::Addresses(addresses.iter().copied().map(IpAddr::V4).collect());
    for name in ["web", "shop-web", "www", "WEB.net1"] {
        assert_eq!(ask(EndpointMode::Vip, &[(1, 70)], name), found(&[address(1, 2)]), "{name}");
    }
    assert_eq!(ask(EndpointMode::Dnsrr, &[(1, 70)], "web"), found(&[address(1, 65), address(1, 66)]));
    let tasks = [address(1, 65), address(1, 66), address(1, 67)];
    assert_eq!(ask(EndpointMode::Vip, &[(1, 70)], "tasks.web"), found(&tasks));
    assert_eq!(ask(EndpointMode::Vip, &[(1, 70)], "web-67"), found(&[address(1, 67)]));
    assert_eq!(ask(EndpointMode::Vip, &[(1, 70)], "tool-alias"), found(&[address(1, 70)]));
    assert_eq!(ask(EndpointMode::Vip, &[(1, 70)], "example.com"), Outcome::Forward);
    assert_eq!(
        ask(EndpointMode::Vip, &[(2, 70)], "web"),
        Outcome::NxDomain,
        "an internal network cannot resolve another network's names"
    );
}

#[test]
fn standalone_containers_of_other_nodes_are_found_on_their_networks() {
    with(endpoint(EndpointMode::Vip, vec![]), active("tool", &[(1, 70)]), |inputs| {
        let attached = |n: u8| model::Attached {
            network: NetworkId::from_random(n.into()),
            names: vec!["db".into(), "store".into()],
            addresses: vec![address(n, 90).into()],
        };
        let mut assigned = inputs.assigned.clone();
        assigned.neighbours.insert(NodeId::from_random(2), vec![attached(1), attached(2), attached(3)]);
        let tables = names(&Inputs { assigned: &assigned, ..*inputs });
        for name in ["db", "store", "db.net1"] {
            let found = lookup(&tables, ContainerId::from_random([9; 32]), name, Kind::A, 0);
            assert_eq!(found, Outcome::Addresses(vec![address(1, 90).into()]), "{name}");
        }
    });
}

#[test]
fn ports_clash_unless_addresses_differ() {
    let on = |host_ip: Option<&str>, published| PortSpec {
        host_ip: host_ip.map(|text| text.parse().unwrap()),
        ..port(published, PublishMode::Host)
    };
    assert!(ports_clash(&on(None, 80), &on(Some("10.0.0.1"), 80)));
    assert!(ports_clash(&on(Some("0.0.0.0"), 80), &on(Some("10.0.0.1"), 80)));
    assert!(!ports_clash(&on(Some("10.0.0.2"), 80), &on(Some("10.0.0.1"), 80)));
    assert!(!ports_clash(&on(None, 80), &on(None, 81)));
    assert!(!ports_clash(&on(Some("0.0.0.0"), 80), &on(Some("::"), 80)), "different address families do not conflict");
    assert!(ports_clash(&on(Some("::"), 80), &on(Some("::1"), 80)));
    assert!(ports_clash(&on(None, 80), &on(Some("::1"), 80)));
    let udp = PortSpec { protocol: Protocol::Udp, ..on(None, 80) };
    assert!(!ports_clash(&on(None, 80), &udp));
}

#[test]
fn a_port_that_a_service_has_on_another_node_is_free_here() {
    let mut endpoint = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress), port(8081, PublishMode::Host)]);
    let taken = |endpoint: &ServiceEndpoint, container| {
        with(endpoint.clone(), container, |inputs| {
            let taken = service_ports(inputs.assigned, inputs.active, inputs.node);
            taken.filter_map(|(_, port)| port.published).collect::<Vec<_>>()
        })
    };
    assert_eq!(taken(&endpoint, active("tool", &[])), [80, 8081]);
    endpoint.backends.retain(|backend| backend.node != NodeId::from_random(1));
    assert_eq!(taken(&endpoint, active("tool", &[])), [80]);
    let begins = Active { service: Some(endpoint.service), ..active("task", &[]) };
    assert_eq!(taken(&endpoint, begins), [80, 8081]);
}

#[test]
fn a_network_that_overlaps_one_of_the_nodes_own_is_left_out_alone() {
    let pool = model::AddressRange {
        subnet: "10.2.0.128/25".parse().unwrap(),
        range: None,
        gateway: address(2, 129).into(),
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
    };
    let own = BTreeMap::from([(front.id, front)]);
    with(endpoint(EndpointMode::Vip, vec![]), active("tool", &[(1, 70), (2, 70)]), |inputs| {
        let inputs = Inputs { own: &own, ..*inputs };
        assert!(plan(&inputs).validate().is_err());
        let left_out = beside_own(&inputs);
        let inputs = Inputs { left_out: &left_out, ..inputs };
        let plan = plan(&inputs);
        plan.validate().unwrap();
        assert_eq!(plan.networks.iter().map(|network| network.name.as_str()).collect::<Vec<_>>(), ["net1", "front"]);
        let why = "cannot create network net2 on this node: its subnet 10.2.0.0/24 overlaps with 10.2.0.128/25, which the node already uses (network front)";
        let stranded: Vec<String> = stranded(&inputs).into_values().collect();
        assert!(stranded.len() == 1 && stranded[0].starts_with(why), "{stranded:?}");
    });
}

#[test]
fn an_address_and_a_port_that_a_container_has_keep_a_service_from_nothing_else() {
    let mut tool = active("tool", &[(1, 2)]);
    tool.ports = vec![PortSpec { host_ip: Some(Ipv4Addr::UNSPECIFIED.into()), ..port(8080, PublishMode::Host) }];
    let ports = vec![port(80, PublishMode::Ingress), port(8080, PublishMode::Ingress)];
    with(endpoint(EndpointMode::Vip, ports), tool, |inputs| {
        let mut plan = plan(inputs);
        let faults = plan.sift();
        plan.validate().unwrap();
        assert_eq!((plan.attachments.len(), plan.vips.len(), plan.ports.len()), (1, 0, 2));
        let (containers, words) = denied(inputs, &faults);
        assert!(containers.is_empty(), "{containers:?}");
        let told =
            ["service shop-web resolves to its task addresses", "8080/tcp on this node: container tool is using it"];
        assert!(words.len() == 2 && words.iter().zip(told).all(|(all, part)| all.contains(part)), "{words:?}");
        let found = lookup(&names(inputs), ContainerId::from_random([9; 32]), "web", Kind::A, 0);
        assert_eq!(found, Outcome::Addresses(vec![address(1, 65).into(), address(1, 66).into()]));
    });
}

#[test]
fn containers_from_before_a_network_had_another_subnet_are_left_out_alone() {
    let mut endpoint = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress)]);
    endpoint.backends[2].serves = true;
    endpoint.backends[2].attachments[0].addresses = vec![address(9, 67).into()];
    let mut old = active("old", &[(1, 70), (2, 70)]);
    old.attachments[0].addresses = vec![address(9, 70).into()];
    with(endpoint, old, |inputs| {
        let mut plan = plan(inputs);
        let (containers, words) = denied(inputs, &plan.sift());
        plan.validate().unwrap();
        assert!(words.len() == 1 && words[0].starts_with("container old is not connected"), "{words:?}");
        assert_eq!(containers.into_values().collect::<Vec<_>>(), words);
        assert_eq!(plan.attachments.iter().map(|on| on.interface.as_str()).collect::<Vec<_>>(), ["eth1"]);
        assert_eq!(plan.vips[0].backends, [address(1, 65), address(1, 66)]);
        assert_eq!(plan.ports[0].backends, [std::net::SocketAddr::from((address(1, 65), 80))]);
    });
}

#[test]
fn an_address_beyond_the_nodes_parts_is_claimed_in_a_cluster() {
    let mut on = network(1, false);
    let own = model::AddressClaim::new(on.id, address(1, 9).into(), NodeId::from_random(1), "db".into(), 7);
    on.claims.push(model::AddressClaim { verdict: model::ClaimVerdict::Granted, ..own.clone() });
    let mut assigned = Assignments { networks: BTreeMap::from([(on.id, on.clone())]), ..Assignments::default() };
    let needs = |assigned: &Assignments, at: Ipv4Addr| claims::needs_claim(assigned, &Served::from(&on), at.into());
    assert!(!needs(&assigned, address(1, 9)), "a standalone node needs no claims");
    assigned.data_path_port = Some(2378);
    assert_eq!([address(1, 9), address(1, 70), address(2, 9)].map(|at| needs(&assigned, at)), [true, false, false]);
    assert_eq!(claims::verdict(&assigned, &own), Some(&model::ClaimVerdict::Granted));
    assert_eq!(
        claims::verdict(&assigned, &model::AddressClaim { ticket: 8, ..own }),
        None,
        "the grant was for an earlier claim"
    );
}

#[test]
fn a_node_gives_away_what_is_free_of_its_own_parts() {
    use model::ClaimVerdict::{Granted, Taken};
    let (mut on, [here, there]) = (network(1, false), [1, 2].map(NodeId::from_random));
    let id = on.id;
    on.claims =
        [9, 64, 65, 66].map(|last| model::AddressClaim::new(id, address(1, last).into(), there, "db".into(), 1)).into();
    let assigned = Assignments { networks: BTreeMap::from([(id, on)]), ..Assignments::default() };
    let answers = claims::answers(&assigned, here, |_, at| (at == address(1, 65)).then(|| "tool".into()));
    let verdicts: Vec<_> = answers.into_iter().map(|claim| claim.verdict).collect();
    assert_eq!(verdicts, [Taken("the gateway".into()), Taken("container tool".into()), Granted]);
    assert_eq!([here, there].map(|node| claims::of_others(&assigned, node, id).count()), [4, 0]);
}

#[test]
fn an_address_of_ones_choice_is_nobodys_on_another_node() {
    with(endpoint(EndpointMode::Vip, Vec::new()), active("tool", &[]), |inputs| {
        let mut on = Served::from(&inputs.assigned.networks[&NetworkId::from_random(1)]);
        let holder = |on: &Served, last| held_elsewhere(inputs.assigned, inputs.node, on, address(1, last).into());
        assert_eq!([65, 70].map(|last| holder(&on, last)), [None, None], "local containers are checked separately");
        assert!(holder(&on, 66).unwrap().contains("container web-66 on another node"));
        on.link.link = model::Link::Bridge { name: None };
        assert_eq!(holder(&on, 66), None);
    });
}

#[test]
fn a_balancer_leads_to_as_many_as_it_can() {
    let mut crowded = endpoint(EndpointMode::Vip, vec![port(80, PublishMode::Ingress)]);
    crowded.backends = vec![backend(1, 1, 65, true); 5_000];
    let plan = with(crowded, active("tool", &[(1, 70)]), plan);
    plan.validate().unwrap();
    assert_eq!((plan.vips[0].backends.len(), plan.ports[0].backends.len()), (4096, 4096));
}
