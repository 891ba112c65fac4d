//! Plan fixtures for tests.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use model::{ContainerId, NetworkId, NodeId, Protocol};
use proptest::prelude::*;

use super::*;

/// Returns subnet `10.N.0.0/24` with gateway `10.N.0.G`.
fn subnet_v4(n: u8, gateway: u8) -> SubnetPlan {
    SubnetPlan::new(format!("10.{n}.0.0/24").parse().unwrap(), Ipv4Addr::new(10, n, 0, gateway).into())
}

/// Returns subnet `fd00:N::/64` with gateway `fd00:N::G`.
fn subnet_v6(n: u8, gateway: u16) -> SubnetPlan {
    SubnetPlan::new(
        format!("fd00:{n}::/64").parse().unwrap(),
        Ipv6Addr::new(0xfd00, n.into(), 0, 0, 0, 0, 0, gateway).into(),
    )
}

/// Returns network `10.N.0.0/24` with gateway `10.N.0.1`.
pub(crate) fn network(n: u8, internal: bool) -> NetworkPlan {
    NetworkPlan {
        id: NetworkId::from_random(n.into()),
        name: format!("net{n}"),
        subnets: vec![subnet_v4(n, 1)],
        internal,
        mtu: None,
        link: model::NetworkDriver::Routed,
        isolate_containers: false,
        disable_masquerade: false,
    }
}

/// Returns an attachment of container `c` to network `n` with address `10.N.0.C`.
pub(crate) fn attachment(c: u8, n: u8, interface: &str) -> AttachmentPlan {
    AttachmentPlan {
        container: ContainerId::from_random([c; 32]),
        netns: PathBuf::from(format!("/nonexistent/netns/{c}")),
        network: NetworkId::from_random(n.into()),
        interface: interface.into(),
        addresses: vec![Ipv4Addr::new(10, n, 0, c).into()],
        mac: None,
        link_local: Vec::new(),
        sysctls: BTreeMap::new(),
        default_route_families: if interface == "eth0" { Family::ALL.to_vec() } else { Vec::new() },
        host_access: HostAccess::default(),
        hairpin: false,
        is_confined: false,
    }
}

/// Returns the base fixture, which has:
/// - two networks, one of them internal
/// - three containers, one of them on both networks
/// - one VIP with backends and one without
/// - published TCP and UDP ports, one bound to a single address and one without backends
pub(crate) fn plan() -> NodePlan {
    let backend = |c, port| SocketAddr::new(Ipv4Addr::new(10, 1, 0, c).into(), port);
    let port = |protocol, published, host_ip: Option<&str>, backends| PortPlan {
        protocol,
        published,
        host_ip: host_ip.map(|ip| ip.parse().unwrap()),
        backends,
        snat: false,
        affinity: false,
    };

    NodePlan {
        node_key: NodeKey::from_node_id(NodeId::from_random(1)),
        networks: vec![network(1, false), network(2, true)],
        attachments: vec![
            attachment(5, 1, "eth0"),
            attachment(6, 1, "eth0"),
            attachment(6, 2, "eth1"),
            attachment(7, 2, "eth0"),
        ],
        vips: vec![
            VipPlan {
                ports: Vec::new(),
                network: NetworkId::from_random(1),
                address: Ipv4Addr::new(10, 1, 0, 2).into(),
                backends: vec![Ipv4Addr::new(10, 1, 0, 5).into(), Ipv4Addr::new(10, 1, 0, 6).into()],
                affinity: false,
            },
            VipPlan {
                ports: Vec::new(),
                network: NetworkId::from_random(2),
                address: Ipv4Addr::new(10, 2, 0, 2).into(),
                backends: vec![],
                affinity: false,
            },
        ],
        ports: vec![
            port(Protocol::Tcp, 8080, None, vec![backend(5, 80), backend(6, 80)]),
            port(Protocol::Udp, 5353, Some("192.0.2.1"), vec![backend(5, 53)]),
            port(Protocol::Tcp, 8443, None, vec![]),
        ],
        mesh: None,
        firewall: Firewall::default(),
        proxy: None,
        daemon_ports: BTreeSet::new(),
        host_has_input_rules: false,
        host_behind_uplink: None,
        running: BTreeSet::new(),
        draining: BTreeSet::new(),
        orphaned_addresses: BTreeSet::new(),
        hidden: Vec::new(),
    }
}

/// Returns the dual-stack fixture with client affinity on one VIP and one published port.
pub(crate) fn sticky_plan() -> NodePlan {
    let mut plan = dual_stack_plan();
    plan.vips[0].affinity = true;
    plan.ports[0].affinity = true;
    plan
}

/// Returns the dual-stack fixture with a bridge on the first network and a named bridge with `enable_icc=false` on the
/// second. The container on both networks has host access, and the first container is confined.
pub(crate) fn bridge_plan() -> NodePlan {
    let mut plan = dual_stack_plan();
    plan.networks[0].link = NetworkDriver::Bridge { name: None };
    plan.networks[1].link = NetworkDriver::Bridge { name: Some("br-back".into()) };
    plan.networks[1].isolate_containers = true;
    plan.attachments[1..3].iter_mut().for_each(|on| on.host_access.host = true);
    plan.attachments[0].is_confined = true;
    plan.vips.clear();
    plan.daemon_ports.insert(2377);
    plan
}

/// Returns the dual-stack fixture with one peer and an orphaned task. The peer owns address blocks of the first network
/// and one single address outside them.
pub(crate) fn mesh_plan() -> NodePlan {
    let mut plan = dual_stack_plan();
    plan.mesh = Some(mesh(&plan, 1));
    plan.orphaned_addresses = ["10.1.0.71", "fd00:1:0:0:1::7"].map(|address| address.parse().unwrap()).into();
    plan
}

fn mesh(plan: &NodePlan, n: u8) -> MeshPlan {
    let remote_prefixes: Vec<IpSubnet> =
        [format!("10.{n}.0.64/26"), format!("10.{n}.0.9/32"), format!("fd00:{n}:0:0:1::/80")]
            .map(|prefix| prefix.parse().unwrap())
            .into();
    let peer = crate::peers::Peer {
        node: NodeId::from_random(2),
        key: model::MeshKey::new([2; 32]),
        endpoint: "192.0.2.2:2378".parse().unwrap(),
        prefixes: remote_prefixes.iter().copied().collect(),
        zone: ConntrackZone::NONE,
    };

    let mesh = Mesh { device: plan.node_key.mesh_device(), port: 2378, mtu: 1420, peers: vec![peer], ingress: None };
    MeshPlan {
        mesh,
        remote_prefixes: [(NetworkId::from_random(n.into()), remote_prefixes)].into(),
        ingress: IngressPlan::default(),
    }
}

/// Returns the mesh fixture with published ports that are forwarded between the two nodes. One of the ports uses SNAT.
pub(crate) fn ingress_plan() -> NodePlan {
    let mut plan = mesh_plan();
    enable_ingress(&mut plan);
    plan.ports[0]
        .backends
        .extend(["10.1.0.70:80".parse::<SocketAddr>().unwrap(), "[fd00:1:0:0:1::5]:80".parse().unwrap()]);

    let port = PortPlan {
        published: 8090,
        backends: vec!["10.9.0.70:80".parse().unwrap()],
        snat: true,
        ..plan.ports[2].clone()
    };

    plan.ports.push(port);
    plan
}

/// Enables routing mesh traffic to and from the plan's only peer.
fn enable_ingress(plan: &mut NodePlan) {
    let device = plan.node_key.ingress_device();
    let Some(MeshPlan { mesh, ingress, .. }) = &mut plan.mesh else { return };
    mesh.ingress = Some(crate::peers::Ingress { device, node: NodeId::from_random(1) });
    let zones = crate::peers::assign_zones(mesh.peers.iter().map(|peer| peer.node));
    for peer in &mut mesh.peers {
        peer.zone = zones[&peer.node];
        for address in ["10.1.0.70", "10.9.0.70", "fd00:1:0:0:1::5"] {
            ingress.remote_backends.insert(address.parse().unwrap(), [(Protocol::Tcp, 8090, peer.zone)].into());
        }
    }

    ingress.local_backends =
        [("10.1.0.5".parse().unwrap(), Protocol::Tcp, 80), ("fd00:1::5".parse().unwrap(), Protocol::Tcp, 80)].into();
}

/// Returns the base fixture with IPv6 on its first network, a port published on an IPv6 address, and an IPv6-only
/// network.
pub(crate) fn dual_stack_plan() -> NodePlan {
    let mut plan = plan();
    plan.networks[0].subnets.push(subnet_v6(1, 1));
    plan.networks.push(NetworkPlan { subnets: vec![subnet_v6(4, 1)], ..network(4, true) });
    plan.attachments.push(attachment(8, 4, "eth0"));
    for attachment in &mut plan.attachments {
        let n = if attachment.network == NetworkId::from_random(1) { 1 } else { 4 };
        let c = u16::from(attachment.container.to_string().as_bytes()[1] - b'0');
        let address = IpAddr::from(Ipv6Addr::new(0xfd00, n, 0, 0, 0, 0, 0, c));
        match attachment.network {
            id if id == NetworkId::from_random(1) => attachment.addresses.push(address),
            id if id == NetworkId::from_random(4) => attachment.addresses = vec![address],
            _ => {}
        }
    }

    let backend = SocketAddr::new("fd00:1::5".parse().unwrap(), 80);
    plan.ports[0].backends.push(backend);
    plan.ports.push(PortPlan {
        protocol: Protocol::Tcp,
        published: 8081,
        host_ip: Some("2001:db8::1".parse().unwrap()),
        backends: vec![backend],
        snat: false,
        affinity: false,
    });
    plan
}

/// Generates plans for one node with a few networks and containers.
pub(crate) fn small_plans() -> impl Strategy<Value = NodePlan> {
    let networks = proptest::collection::btree_set(1u8..6, 0..4);
    (
        networks,
        proptest::collection::btree_set((5u8..9, 1u8..6), 0..8),
        1u8..4,
        proptest::option::of((1u8..6, any::<bool>())),
    )
        .prop_map(|(networks, members, gateway, meshed)| {
            let attachments: Vec<_> = members
                .into_iter()
                .filter(|(_, n)| networks.contains(n))
                .map(|(c, n)| AttachmentPlan { addresses: Vec::new(), ..attachment(c, n, &format!("eth{n}")) })
                .collect();

            let networks = networks
                .into_iter()
                // Network 3 is dual-stack, and network 5 is IPv6-only.
                .map(|n| {
                    let subnets = match n {
                        5 => vec![subnet_v6(n, gateway.into())],
                        3 => vec![subnet_v4(n, gateway), subnet_v6(n, gateway.into())],
                        _ => vec![subnet_v4(n, gateway)],
                    };
                    let link = match n {
                        2 => NetworkDriver::Bridge { name: None },
                        4 => NetworkDriver::Macvlan { parent: "eth0.4".into(), mode: model::MacvlanMode::Bridge },
                        _ => NetworkDriver::Routed,
                    };
                    NetworkPlan { subnets, link, ..network(n, n % 2 == 0) }
                });

            let mut plan = NodePlan {
                networks: networks.collect(),
                attachments,
                ..NodePlan::empty(NodeKey::from_node_id(NodeId::from_random(1)))
            };

            plan.mesh = meshed.map(|(n, _)| mesh(&plan, n));
            if meshed.is_some_and(|(_, has_ingress)| has_ingress) {
                enable_ingress(&mut plan);
            }
            plan
        })
}
