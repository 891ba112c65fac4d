//! Builds the nftables table of a plan.
//!
//! A packet from a bridge is filtered as described in `bridge`. Any other packet passes these chains:
//! 1. `antispoof` (raw prerouting) and `from_devices`: a packet from a container must have a source address that
//!    belongs to its veth. It must not be addressed to 127.0.0.0/8, which `route_localnet` on the veth would otherwise
//!    allow (CVE-2020-8558). ICMPv6 with a link-local or unspecified source is allowed for neighbour discovery.
//!    External packets with a source address in a container network are dropped. Packets from or to 127.0.0.0/8 are
//!    accepted only on `lo` (moby/moby#45610).
//! 2. `nat_prerouting` and `nat_output`: VIPs and published ports are translated to a backend. The slot is random or
//!    hashed from the client's address.
//! 3. `forward`: established connections are accepted. Packets from containers go to their network's `from_...` chain,
//!    which allows members of the same network and, unless the network is internal, external destinations. Other
//!    packets reach containers only through published ports, or as `direct_routing` allows.
//! 4. `input` and `output`: published ports and VIPs without a backend are rejected immediately. So are connections
//!    from containers to the host's own ports, unless access was granted (`host_isolation`).
//! 5. `nat_postrouting`: hairpin traffic and traffic from the host's 127.0.0.1 get the gateway as their source.
//!    Outbound traffic is masqueraded.
//!
//! See `ingress` for forwarding published ports to other nodes, `firewall` for restricting their clients,
//! `load_balancer` for backend selection, and `proxy` for HTTP routes.

use std::net::IpAddr;

use model::{GatewayMode, NetworkDriver, Protocol};

use super::bridge::{self, BridgeRules};
use super::delta::keep_capacity;
use super::direct_routing;
use super::firewall::firewall;
use super::host_input;
use super::host_isolation::{self, Protected};
use super::ingress::IngressRules;
use super::load_balancer::{IDLE_PORTS, balancer_sets, idle_ports};
use super::mesh::{MeshRules, remote_set_name};
use super::parts::{
    BRIDGED_SUBNETS, GATEWAY_ADDRESSES, REJECT_CHAIN, TableNetwork, chain, in_set, map, members_set, not_in_set, rule,
    set, to_container_subnet,
};
use super::ports::PortSets;
use super::proxy::{self, ProxyRules};
use super::stale_peers;
use super::uplink::UplinkRules;
use super::{Action, Chain, Datum, Field, Hook, Match, Rule, Ruleset, Set, TableFamily, Type};
use crate::plan::{AttachmentPlan, Family, NetworkPlan, NodePlan};

/// The chain for packets to a backend that no longer exists.
const LOST_BACKEND_CHAIN: &str = "lost_backend";

/// The name of the set of container subnets that external packets must not use as their source. Traffic from these
/// subnets is masqueraded, so their addresses never appear outside.
const INNER_SET: &str = "inner";

/// The chain for packets that arrive on Orca's own interfaces.
const OWN_DEVICES_CHAIN: &str = "from_devices";

/// The interface on which WSL 2, in mirrored networking mode, delivers the loopback traffic of Windows.
const WSL_LOOPBACK: &str = "loopback0";

impl Ruleset {
    /// Builds the table of a valid plan for one address family.
    pub fn new(family: Family, plan: &NodePlan) -> Self {
        Self::with_previous(family, None, plan)
    }

    /// Builds the table of a plan, moving as few load balancer slots as possible from the `previous` table.
    pub fn with_previous(family: Family, previous: Option<&Self>, plan: &NodePlan) -> Self {
        let members: Vec<Member> = plan.attachments.iter().filter_map(|a| Member::new(family, plan, a)).collect();
        let networks: Vec<TableNetwork> = plan.networks.iter().filter_map(|n| TableNetwork::new(family, n)).collect();
        let bridges = BridgeRules::new(family, plan);
        let mut sets = member_sets(&members);
        sets.extend(subnet_sets(family, plan));
        sets.extend(bridges.sets());
        sets.extend(direct_routing::ports(family, plan));
        sets.extend(networks.iter().map(|resolved| network_members(&members, resolved.network)));
        let mesh = MeshRules::new(family, plan, &networks);
        sets.extend(mesh.iter().flat_map(MeshRules::sets));
        let balanced = balancer_sets(family, previous, plan, &mut sets);
        sets.extend(idle_ports(family, plan));
        let ingress = IngressRules::new(family, plan);
        sets.extend(ingress.iter().flat_map(IngressRules::sets));
        sets.extend(snat_ports(family, plan).into_iter().flatten());
        sets.extend(host_isolation::sets(family, plan));
        sets.extend(host_input::ports(family, plan).into_iter().flatten());
        sets.extend(stale_peers::sets(family, plan));
        let uplink = UplinkRules::new(family, plan);
        sets.extend(uplink.iter().flat_map(UplinkRules::sets));
        keep_capacity(previous, &mut sets);

        let mut chains = vec![reject_all(), lost_backend()];
        chains.extend(Protected::ALL.map(Protected::chain));
        let cross_node = CrossNode { mesh: mesh.as_ref(), ingress: ingress.as_ref() };
        chains.extend(networks.iter().map(|resolved| from_network(resolved, cross_node)));
        chains.extend(bridges.chains(cross_node.ingress));
        let prefix = plan.node_key.device_prefix();
        chains.extend(mesh.iter().map(|mesh| mesh.chain(&networks)));
        chains.extend(ingress.iter().map(IngressRules::chain));
        chains.extend(antispoof(family, plan, cross_node));
        let relayed = cross_node.proxy().into_iter().flat_map(ProxyRules::relay_dnat_rules);
        let dnat = relayed.chain(host_input::skip_dnat(plan)).chain(balanced.clone()).collect();
        chains.extend([
            chain("nat_prerouting", Hook::NatPrerouting, dnat),
            chain("nat_output", Hook::NatOutput, balanced),
            input(family, &prefix, cross_node, proxy::input_rules(family, plan)),
            forward(&prefix, cross_node, direct_routing::forward_rules(family, plan)),
            output(cross_node),
            nat_postrouting(family, plan, cross_node.ingress),
        ]);
        chains.extend(ingress.iter().flat_map(|ingress| ingress.base_chains(&prefix)));
        chains.extend(stale_peers::base_chain(family, plan));
        chains.extend(firewall(family, plan));
        chains.extend(host_input::reinject_chain(family, plan));
        chains.extend(host_input::reroute_copies(family, plan));
        chains.extend(host_input::confine_copies(plan));
        if let Some(uplink) = &uplink {
            uplink.extend(&mut chains);
        }

        let owners = networks.iter().flat_map(|&TableNetwork { network, .. }| {
            [from_chain(network), members_set(network), remote_set_name(network.id)].map(|name| (name, network))
        });
        let comments =
            owners.chain(bridges.chain_owners()).map(|(name, network)| (name, format!("network {}", network.name)));
        let table_family = TableFamily::Host(family);
        Self { table_family, table: table_family.table(&plan.node_key), sets, chains, comments: comments.collect() }
    }
}

/// The rule builders for traffic to and from other nodes, if the plan has any.
#[derive(Clone, Copy)]
struct CrossNode<'a> {
    mesh: Option<&'a MeshRules>,
    ingress: Option<&'a IngressRules>,
}

impl CrossNode<'_> {
    fn proxy(&self) -> Option<&ProxyRules> {
        self.ingress?.proxy.as_ref()
    }

    /// Returns the matches for a destination that is not on another node.
    fn not_remote(self) -> impl Iterator<Item = Match> {
        self.mesh.map(MeshRules::not_remote).into_iter().chain(self.ingress.map(IngressRules::not_remote_backend))
    }
}

/// A container's address on one network, in the table's address family.
struct Member<'a> {
    device: String,
    address: IpAddr,
    gateway: IpAddr,
    network: &'a NetworkPlan,
}

impl<'a> Member<'a> {
    fn new(family: Family, plan: &'a NodePlan, attachment: &AttachmentPlan) -> Option<Self> {
        let network = plan.network(attachment.network).filter(|network| network.is_host_routed())?;
        let gateway = network.subnet(family)?.gateway;
        Some(Self { device: plan.device(attachment), address: attachment.address(family)?, gateway, network })
    }
}

fn member_sets(members: &[Member<'_>]) -> Vec<Set> {
    let address = |member: &Member<'_>| vec![Datum::Address(member.address)];
    let owner = |member: &Member<'_>| vec![Datum::IfName(member.device.clone()), Datum::Address(member.address)];
    let jump = |member: &Member<'_>| (address(member), vec![Datum::Jump(from_chain(member.network))]);
    let itself = |member: &Member<'_>| vec![Datum::Address(member.address), Datum::Address(member.address)];
    let gateway = |member: &Member<'_>| (address(member), vec![Datum::Address(member.gateway)]);
    let routed = || members.iter().filter(|member| member.network.link == NetworkDriver::Routed);

    vec![
        set("owners", &[Type::IfName, Type::Address], routed().map(owner)),
        map("networks", &[Type::Address], &[Type::Verdict], routed().map(jump)),
        set("members", &[Type::Address], members.iter().map(address)),
        set("hairpin", &[Type::Address, Type::Address], routed().map(itself)),
        map("gateways", &[Type::Address], &[Type::Address], members.iter().map(gateway)),
    ]
}

fn from_chain(network: &NetworkPlan) -> String {
    format!("from_{}", network.id)
}

fn subnet_sets(family: Family, plan: &NodePlan) -> [Set; 4] {
    let sides = |wanted: fn(&NetworkPlan) -> bool| {
        let networks = plan.networks.iter().filter(move |network| network.is_host_routed() && wanted(network));
        networks.filter_map(move |network| network.subnet(family))
    };
    let prefixes =
        |name, wanted| set(name, &[Type::Prefix], sides(wanted).map(|side| vec![Datum::Prefix(side.subnet)]));
    let outbound = sides(|network| !network.internal && !network.disable_masquerade)
        .filter(|side| side.mode != GatewayMode::Routed);

    [
        prefixes("subnets", |_| true),
        set("outbound", &[Type::Prefix], outbound.map(|side| vec![Datum::Prefix(side.subnet)])),
        prefixes(INNER_SET, |network| !network.disable_masquerade),
        set(GATEWAY_ADDRESSES, &[Type::Address], sides(|_| true).map(|side| vec![Datum::Address(side.gateway)])),
    ]
}

fn network_members(members: &[Member<'_>], network: &NetworkPlan) -> Set {
    let members = members.iter().filter(|member| member.network.id == network.id);
    set(&members_set(network), &[Type::Address], members.map(|member| vec![Datum::Address(member.address)]))
}

fn reject_all() -> Chain {
    let rules = vec![
        rule("reject TCP with a reset", vec![Match::ProtocolIs(Protocol::Tcp)], Action::RejectTcp),
        rule("reject other protocols with port unreachable", vec![], Action::RejectPort),
    ];
    Chain { name: REJECT_CHAIN.into(), hook: None, rules }
}

/// Rejects packets, except for the SYN of a load-balanced connection.
///
/// Such a SYN follows a stale conntrack entry, which is deleted shortly after the rules change. The client's next
/// retransmission then reaches another backend, whereas a reset would fail the connection.
fn lost_backend() -> Chain {
    let handshake = vec![Match::IsDnat, Match::IsSyn];
    let rules = vec![
        rule("let the client retransmit", handshake, Action::Drop),
        rule("other packets", Vec::new(), Action::Goto(REJECT_CHAIN.into())),
    ];
    Chain { name: LOST_BACKEND_CHAIN.into(), hook: None, rules }
}

/// Builds the chain that decides which destinations a routed network's containers may reach.
///
/// Unassigned addresses in the network's subnet are rejected immediately, for example a VIP without backends or a
/// removed container.
fn from_network(resolved: &TableNetwork<'_>, cross_node: CrossNode<'_>) -> Chain {
    let mesh = cross_node.mesh;
    let network = resolved.network;
    let mut members = vec![in_set(&[Field::Destination], &members_set(network))];
    let mut others: Vec<Match> = mesh.and_then(|mesh| mesh.to_remote(network.id)).into_iter().collect();
    if network.isolate_containers {
        members.push(Match::IsDnat);
        others.push(Match::IsDnat);
    }

    let mut rules = vec![rule("local containers on the same network", members, Action::Accept)];
    if let Some(mesh) = mesh.filter(|mesh| mesh.to_remote(network.id).is_some()) {
        let lost = vec![Match::InPrefix(Field::Destination, resolved.subnet), mesh.to_orphaned()];
        rules.extend([
            rule("orphaned task on a down node", lost, Action::Goto(LOST_BACKEND_CHAIN.into())),
            rule("remote containers on the same network", others, Action::Accept),
        ]);
    }

    rules.extend(cross_node.ingress.filter(|_| !network.internal).map(IngressRules::container_rule));
    let to_gateway = vec![Match::IsDnat, Match::OriginalDestination { set: GATEWAY_ADDRESSES.into(), negate: false }];
    rules.extend((!network.internal).then(|| rule("published ports at a gateway", to_gateway, Action::Accept)));
    rules.extend([
        rule(
            "unassigned address",
            vec![Match::InPrefix(Field::Destination, resolved.subnet)],
            Action::Goto(REJECT_CHAIN.into()),
        ),
        rule("other networks", vec![to_container_subnet()], Action::Drop),
        host_isolation::metadata_rule(),
        match network.internal {
            true => rule("internal network has no external access", vec![], Action::Drop),
            false => rule("external traffic", vec![], Action::Accept),
        },
    ]);
    Chain { name: from_chain(network), hook: None, rules }
}

/// Builds the anti-spoofing chains, which every incoming packet passes. Packets from Orca's interfaces go to a separate
/// chain that checks container traffic first.
fn antispoof(family: Family, plan: &NodePlan, cross_node: CrossNode<'_>) -> [Chain; 2] {
    let loopback = vec![Match::InLoopback(Field::Destination)];
    let owned = vec![in_set(&[Field::IifName, Field::Source], "owners")];
    let mut rules = vec![
        rule("containers may not reach the host loopback", loopback, Action::Drop),
        rule("valid container source address", owned, Action::Accept),
    ];
    rules.extend(cross_node.mesh.into_iter().flat_map(MeshRules::antispoof_rules));
    rules.extend(cross_node.ingress.into_iter().flat_map(IngressRules::antispoof_rules));

    if family == Family::V6 {
        // These packets can only reach this host, because the kernel does not forward them.
        let neighbour = |source| rule("neighbour discovery", vec![Match::IsIcmpv6, source], Action::Accept);
        rules.push(neighbour(Match::FromLinkLocal));
        rules.push(neighbour(Match::Address(Field::Source, Family::V6.unspecified())));
    }

    rules.push(rule("spoofed container source address", Vec::new(), Action::Drop));
    let ours = vec![Match::FromDevices(plan.node_key.device_prefix())];
    let mut all = vec![
        bridge::prerouting_dispatch(),
        rule("containers and other nodes", ours, Action::Goto(OWN_DEVICES_CHAIN.into())),
    ];
    all.extend(cross_node.proxy().map(ProxyRules::antispoof_rule));
    all.extend(host_input::track_rerouted(family, plan));
    all.push(rule("traffic from the host", vec![Match::FromDevice("lo".into())], Action::Accept));

    if family == Family::V4 {
        // The kernel checks for 127.0.0.0/8 only after DNAT, and not at all with `route_localnet`. It checks for ::1
        // before any hook.
        all.extend([Field::Destination, Field::Source].map(|field| {
            let matches = vec![Match::InLoopback(field), Match::NotFromDevice(WSL_LOOPBACK.into())];
            rule("loopback address from outside", matches, Action::Drop)
        }));
    }

    all.push(rule(
        "external packet with a container source address",
        vec![in_set(&[Field::Source], INNER_SET)],
        Action::Drop,
    ));

    let own = Chain { name: OWN_DEVICES_CHAIN.into(), hook: None, rules };
    [own, chain("antispoof", Hook::RawPrerouting, all)]
}

fn forward(prefix: &str, cross_node: CrossNode<'_>, direct_routing: Vec<Rule>) -> Chain {
    let ours = Match::FromDevices(prefix.into());
    let to_us = in_set(&[Field::Destination], "subnets");
    let gone = |conditions: &[Match]| {
        let unassigned = [not_in_set(&[Field::Destination], "members"), to_us.clone()];
        conditions.iter().cloned().chain(unassigned).chain(cross_node.not_remote()).collect()
    };

    // An unassigned address of a routed network is routed to `lo`.
    let looping = [Match::ToDevice("lo".into()), Match::Established];
    let mut rules: Vec<Rule> = cross_node.mesh.and_then(MeshRules::protect_tunnel_rule).into_iter().collect();
    rules.extend([
        rule(
            "container was removed",
            gone(&[Match::OriginalDirection, Match::IsDnat]),
            Action::Goto(LOST_BACKEND_CHAIN.into()),
        ),
        // Otherwise the connection's packets would loop through `lo` until their TTL expires.
        rule("connection of a removed container", gone(&looping), Action::Goto(REJECT_CHAIN.into())),
    ]);

    // Some clouds drop packets that exceed the uplink's MTU without an ICMP error.
    let handshake = vec![Match::IsSyn, in_set(&[Field::Source], "subnets")];
    rules.push(rule("ask for segments that fit the uplink", handshake, Action::ClampMssToRoute));

    rules.extend(cross_node.proxy().into_iter().flat_map(ProxyRules::forward_rules));
    rules.extend(bridge::forward_dispatch());
    rules.push(rule("established connections", vec![Match::Established], Action::Accept));
    rules.extend(cross_node.mesh.map(MeshRules::dispatch));
    rules.extend(cross_node.ingress.map(IngressRules::dispatch));

    let by_network = Action::VerdictMap { field: Field::Source, map: "networks".into() };
    rules.extend([
        rule("dispatch container traffic by network", vec![ours.clone()], by_network),
        rule("source belongs to no network", vec![ours], Action::Drop),
    ]);
    rules.extend(cross_node.ingress.into_iter().flat_map(IngressRules::forward_rules));
    rules.extend(direct_routing);

    rules.extend([
        rule("external clients may reach only published ports", vec![to_container_subnet()], Action::Drop),
        rule("published ports", vec![to_us.clone(), Match::IsDnat], Action::Accept),
        rule("not published", vec![to_us], Action::Drop),
    ]);
    chain("forward", Hook::FilterForward, rules)
}

fn input(family: Family, prefix: &str, cross_node: CrossNode<'_>, proxy_ports: Vec<Rule>) -> Chain {
    // Match the port first, because the local address lookup is more expensive.
    let idle = |condition| {
        rule(
            "published port without backends",
            vec![condition, Match::LocalDestination(true)],
            Action::Goto(REJECT_CHAIN.into()),
        )
    };

    let mut rules: Vec<Rule> = cross_node.mesh.into_iter().flat_map(MeshRules::input_rules).collect();
    rules.extend(cross_node.proxy().map(ProxyRules::relay_input_rule));
    rules.extend(cross_node.ingress.into_iter().flat_map(IngressRules::input_rules));
    rules.extend(IDLE_PORTS.either().map(idle));
    rules.extend(proxy_ports);
    rules.extend(bridge::input_dispatch());
    rules.extend(host_isolation::routed_input_rules(family, prefix));
    chain("input", Hook::FilterInput, rules)
}

fn output(cross_node: CrossNode<'_>) -> Chain {
    let mut unassigned = vec![
        in_set(&[Field::Destination], "subnets"),
        not_in_set(&[Field::Destination], "members"),
        // On a bridge, a container may hold any address.
        not_in_set(&[Field::Destination], BRIDGED_SUBNETS),
        Match::LocalDestination(false),
    ];

    unassigned.extend(cross_node.not_remote());
    let lost = cross_node.mesh.map(|mesh| {
        rule("orphaned task on a down node", vec![mesh.to_orphaned()], Action::Goto(LOST_BACKEND_CHAIN.into()))
    });
    let unassigned = rule("unassigned address", unassigned, Action::Goto(REJECT_CHAIN.into()));
    chain("output", Hook::FilterOutput, lost.into_iter().chain([unassigned]).collect())
}

/// The published ports whose backends see the node's address instead of the client's.
const SNAT_PORTS: PortSets = PortSets(["snat_ports_at", "snat_ports"]);

fn snat_ports(family: Family, plan: &NodePlan) -> Option<[Set; 2]> {
    let snat = plan.ports.iter().filter(|port| port.snat && port.serves_family(family));
    snat.clone().next().is_some().then(|| SNAT_PORTS.sets(snat))
}

fn nat_postrouting(family: Family, plan: &NodePlan, ingress: Option<&IngressRules>) -> Chain {
    let as_gateway = || Action::Snat { field: Field::Destination, map: "gateways".into() };
    let itself = vec![in_set(&[Field::Source, Field::Destination], "hairpin")];
    let mut rules: Vec<Rule> = ingress.iter().flat_map(|it| &it.proxy).flat_map(ProxyRules::snat_rules).collect();
    rules.push(rule("hairpin from a container to itself", itself, as_gateway()));
    if family == Family::V4 {
        let loopback = vec![Match::InLoopback(Field::Source)];
        rules.push(rule("host client with a loopback source address", loopback, as_gateway()));
    }

    let not_a_vip = Match::OriginalDestination { set: "subnets".into(), negate: true };
    let snat = SNAT_PORTS.any_original().map(|[protocol, port]| vec![Match::IsDnat, protocol, not_a_vip.clone(), port]);
    let snat = snat_ports(family, plan).map(|_| snat).into_iter().flatten();
    rules.extend(ingress.into_iter().flat_map(|ingress| ingress.snat_rules(family, snat.clone())));
    rules.extend(snat.map(|matches| rule("published with snat", matches, as_gateway())));

    // Without SNAT, a backend that shares a bridge with its client would reply directly, from an address that the
    // client did not connect to. Docker's proxy also connects from the gateway.
    let to_bridged =
        vec![Match::IsDnat, in_set(&[Field::Source], "subnets"), in_set(&[Field::Destination], BRIDGED_SUBNETS)];
    rules.push(rule("container to a published port on a bridge", to_bridged, as_gateway()));
    rules.push(rule("frames that br_netfilter passes to this hook", vec![bridge::to_bridge()], Action::Accept));

    let out = vec![in_set(&[Field::Source], "outbound"), not_in_set(&[Field::Destination], "subnets")];
    rules.push(rule("masquerade outbound container traffic", out, Action::Masquerade));
    chain("nat_postrouting", Hook::NatPostrouting, rules)
}
