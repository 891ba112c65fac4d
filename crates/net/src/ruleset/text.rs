//! Formats a ruleset like `nft list table`, with one element per line.
//!
//! Only tests use this. The integration tests include the same file.

use std::fmt::Write as _;

use model::IpSubnet;

use crate::plan::Family;
use crate::ruleset::{
    Action, Chain, Datum, Element, EtherType, Field, Hook, Match, Ruleset, SLOT_SEED, Set, TableFamily, Type,
};

/// A part of a ruleset that nft can print.
pub trait ToText {
    /// Formats the value in nft syntax.
    fn to_text(&self) -> String;
}

impl ToText for Ruleset {
    fn to_text(&self) -> String {
        let keyword = if matches!(self.table_family, TableFamily::Bridge(_)) { "bridge" } else { "ip" };
        let mut text = format!("table {keyword} {} {{\n", self.table);
        let blocks: Vec<String> = blocks(self).collect();
        text.push_str(&blocks.join("\n"));
        text.push_str("}\n");
        match self.table_family.family() {
            Family::V4 => text,
            Family::V6 => to_ipv6_keywords(text),
        }
    }
}

fn blocks(ruleset: &Ruleset) -> impl Iterator<Item = String> {
    let comment = |name: &String| {
        let comment = ruleset.comments.get(name);
        comment.map(|text| format!("\t\tcomment \"{text}\"\n")).unwrap_or_default()
    };
    let sets = ruleset.sets.iter().map(move |set| set_text(set, &comment(&set.name)));
    sets.chain(ruleset.chains.iter().map(move |chain| chain_text(chain, &comment(&chain.name))))
}

/// Replaces nft's IPv4 keywords in `text` with their IPv6 equivalents.
fn to_ipv6_keywords(text: String) -> String {
    const KEYWORDS: [(&str, &str); 8] = [
        ("table ip ", "table ip6 "),
        ("ip saddr", "ip6 saddr"),
        ("ip daddr", "ip6 daddr"),
        ("ipv4_addr", "ipv6_addr"),
        ("ip protocol", "meta l4proto"),
        ("dnat ip addr", "dnat ip6 addr"),
        ("icmp port", "icmpv6 port"),
        ("127.0.0.0/8", "::1"),
    ];
    KEYWORDS.iter().fold(text, |text, (ipv4, ipv6)| text.replace(ipv4, ipv6))
}

fn set_text(set: &Set, comment: &str) -> String {
    let keyword = if set.value.is_empty() { "set" } else { "map" };
    let mut text = format!("\t{keyword} {} {{\n\t\t{}\n", set.name, declaration(set));
    if set.key.contains(&Type::Prefix) {
        text.push_str("\t\tflags interval\n");
    } else {
        let _ = writeln!(text, "\t\tsize {}", set.capacity);
    }

    text.push_str(comment);
    let element = |e: &Element| {
        let key = join(&e.key, " . ");
        if e.value.is_empty() { key } else { format!("{key} : {}", join(&e.value, " . ")) }
    };

    if !set.elements.is_empty() {
        let elements: Vec<String> = set.elements.iter().map(element).collect();
        let _ = writeln!(text, "\t\telements = {{ {} }}", elements.join(",\n\t\t\t     "));
    }

    text.push_str("\t}\n");
    text
}

/// Formats the types of a set. Those of a load balancer's map are given by example expressions.
fn declaration(set: &Set) -> String {
    let name = |part: &Type| match part {
        Type::Address if set.has_slots() => "ip daddr".into(),
        Type::Protocol if set.has_slots() => "meta l4proto".into(),
        Type::Port if set.has_slots() => "th dport".into(),
        other => other.to_text(),
    };
    let names = |parts: &[Type]| parts.iter().map(name).collect::<Vec<_>>().join(" . ");

    let keyword = if set.has_slots() { "typeof" } else { "type" };
    let value = if set.value.is_empty() { String::new() } else { format!(" : {}", names(&set.value)) };
    format!("{keyword} {}{value}", names(&set.key))
}

fn chain_text(chain: &Chain, comment: &str) -> String {
    let mut text = format!("\tchain {} {{\n{comment}", chain.name);
    if let Some(hook) = chain.hook {
        let _ = writeln!(text, "\t\t{} policy accept;", hook.to_text());
    }
    for rule in &chain.rules {
        let matches: String = rule.matches.iter().map(|m| m.to_text() + " ").collect();
        let _ = writeln!(text, "\t\t{matches}{} comment \"{}\"", rule.action.to_text(), rule.comment);
    }
    text.push_str("\t}\n");
    text
}

/// Formats a prefix like `nft`, which omits the length for a single address.
fn prefix(subnet: &IpSubnet) -> String {
    let is_one = subnet.prefix() == Family::of(subnet.network()).width();
    if is_one { subnet.network().to_string() } else { subnet.to_string() }
}

fn join(parts: &[impl ToText], separator: &str) -> String {
    parts.iter().map(ToText::to_text).collect::<Vec<_>>().join(separator)
}

impl ToText for Type {
    fn to_text(&self) -> String {
        let text = match self {
            Self::IfName => "ifname",
            Self::Address | Self::Prefix => "ipv4_addr",
            Self::Protocol => "inet_proto",
            Self::Port => "inet_service",
            Self::Slot(count) => return Field::RandomSlot(*count).to_text(),
            Self::Mark => "mark",
            Self::Verdict => "verdict",
        };
        text.into()
    }
}

impl ToText for Datum {
    fn to_text(&self) -> String {
        match self {
            Self::IfName(name) => format!("\"{name}\""),
            Self::Address(address) => address.to_string(),
            Self::Prefix(subnet) => prefix(subnet),
            Self::Protocol(protocol) => protocol.to_string(),
            Self::Port(port) => port.to_string(),
            Self::Slot(slot) => slot.to_string(),
            Self::Mark(mark) => format!("0x{mark:08x}"),
            Self::Jump(chain) => format!("jump {chain}"),
        }
    }
}

impl ToText for Hook {
    fn to_text(&self) -> String {
        let text = match self {
            Self::BridgePrerouting => "type filter hook prerouting priority dstnat;",
            Self::BridgeInput => "type filter hook input priority filter;",
            Self::RawPrerouting => "type filter hook prerouting priority raw;",
            Self::RawOutput => "type filter hook output priority raw;",
            Self::ManglePrerouting => "type filter hook prerouting priority mangle;",
            Self::FirstNatPrerouting => "type nat hook prerouting priority -199;",
            Self::NatPrerouting => "type nat hook prerouting priority dstnat;",
            Self::LastPrerouting => "type filter hook prerouting priority 300;",
            Self::RouteBeforeDnat => "type route hook output priority -110;",
            Self::RouteAfterDnat => "type route hook output priority -90;",
            Self::ManglePostrouting => "type filter hook postrouting priority mangle;",
            Self::NatOutput => "type nat hook output priority -100;",
            Self::NatPostrouting => "type nat hook postrouting priority srcnat;",
            Self::LastPostrouting => "type filter hook postrouting priority 300;",
            Self::FilterInput => "type filter hook input priority filter;",
            Self::BeforeLastInput => "type filter hook input priority 2147483644;",
            Self::LastInput => "type filter hook input priority 2147483645;",
            Self::FilterForward => "type filter hook forward priority filter;",
            Self::FilterOutput => "type filter hook output priority filter;",
        };
        text.into()
    }
}

impl ToText for Field {
    fn to_text(&self) -> String {
        match self {
            Self::IifName => "iifname".into(),
            Self::OifName => "oifname".into(),
            Self::Source => "ip saddr".into(),
            Self::Destination => "ip daddr".into(),
            Self::Protocol => "ip protocol".into(),
            Self::Port => "th dport".into(),
            Self::SourcePort => "th sport".into(),
            Self::OriginalDestination => "ct original ip daddr".into(),
            Self::Mark => "meta mark".into(),
            Self::OriginalProtocol => "ct protocol".into(),
            Self::OriginalPort => "ct original proto-dst".into(),
            Self::RandomSlot(count) => format!("numgen random mod {count}"),
            Self::SourceHashSlot(count) => format!("jhash ip saddr mod {count} seed 0x{SLOT_SEED:x}"),
        }
    }
}

impl ToText for Match {
    fn to_text(&self) -> String {
        match self {
            Self::FromDevices(prefix) => format!("iifname \"{prefix}*\""),
            Self::FromDevice(name) => format!("iifname \"{name}\""),
            Self::NotFromDevices(prefix) => format!("iifname != \"{prefix}*\""),
            Self::NotFromDevice(name) => format!("iifname != \"{name}\""),
            Self::NotToDevice(name) => format!("oifname != \"{name}\""),
            Self::NotToDevices(prefix) => format!("oifname != \"{prefix}*\""),
            Self::ToDevices(prefix) => format!("oifname \"{prefix}*\""),
            Self::ToDevice(name) => format!("oifname \"{name}\""),
            Self::InSet { fields, set, negate } => {
                format!("{}{} @{set}", join(fields, " . "), if *negate { " !=" } else { "" })
            }
            Self::InPrefix(field, subnet) => format!("{} {}", field.to_text(), prefix(subnet)),
            Self::Address(field, address) => format!("{} {address}", field.to_text()),
            Self::InLoopback(field) => format!("{} 127.0.0.0/8", field.to_text()),
            Self::NotLoopback(field) => format!("{} != ::1", field.to_text()),
            Self::FromLinkLocal => "ip saddr fe80::/10".into(),
            Self::IsIcmp => "meta l4proto icmp".into(),
            Self::IsIcmpv6 => "meta l4proto ipv6-icmp".into(),
            Self::EtherType(EtherType::Ipv4) => "meta protocol ip".into(),
            Self::EtherType(EtherType::Arp) => "meta protocol arp".into(),
            Self::EtherType(EtherType::Ipv6) => "meta protocol ip6".into(),
            Self::EtherType(EtherType::Vlan) => "meta protocol 8021q".into(),
            Self::EtherType(EtherType::ServiceVlan) => "meta protocol 8021ad".into(),
            Self::ToHostMac => "meta pkttype host".into(),
            Self::OriginalDestination { set, negate } => {
                format!("ct original ip daddr{} @{set}", if *negate { " !=" } else { "" })
            }
            Self::OriginalDirection => "ct direction original".into(),
            Self::ReplyDirection => "ct direction reply".into(),
            Self::HasZone => "ct original zone != 0".into(),
            Self::InZone(zone) => format!("ct original zone {zone}"),
            Self::Marked(mark) => format!("meta mark 0x{mark:08x}"),
            Self::NotFromUser(user) => format!("meta skuid != {user}"),
            Self::IsSyn => "tcp flags syn".into(),
            Self::Established => "ct state established,related".into(),
            Self::IsDnat => "ct status dnat".into(),
            Self::Untracked => "ct state untracked".into(),
            Self::RemoteSource => "fib saddr type != local".into(),
            Self::LocalDestination(local) => format!("fib daddr type {}local", if *local { "" } else { "!= " }),
            Self::ProtocolIs(protocol) => format!("ip protocol {protocol}"),
            Self::OriginalProtocolIs(protocol) => format!("ct protocol {protocol}"),
            Self::PortIs(field, port) => format!("{} {port}", field.to_text()),
        }
    }
}

impl ToText for Action {
    fn to_text(&self) -> String {
        match self {
            Self::Accept => "accept".into(),
            Self::Drop => "drop".into(),
            Self::Count => "counter packets 0 bytes 0".into(),
            Self::Goto(chain) => format!("goto {chain}"),
            Self::VerdictMap { field, map } => format!("{} vmap @{map}", field.to_text()),
            Self::Dnat { fields, map, port } => {
                let target = if *port { "ip addr . port" } else { "" };
                format!("dnat {target}{}to {} map @{map}", if *port { " " } else { "" }, join(fields, " . "))
            }
            Self::Snat { field, map } => format!("snat to {} map @{map}", field.to_text()),
            Self::SetPort { field, port, .. } => format!("{} set {port}", field.to_text()),
            Self::Masquerade => "masquerade".into(),
            Self::MasqueradeFromPort(first) => format!("masquerade to :{first}-65535"),
            Self::ZoneFromMac => "ct original zone set @ll,80,16".into(),
            Self::Track => "ct zone set 0".into(),
            Self::NoTrack => "notrack".into(),
            Self::Mark(mark) => format!("meta mark set 0x{mark:08x}"),
            Self::MarkFromZone(mark) => {
                format!("meta mark set ct original zone meta mark set meta mark ^ 0x{mark:08x}")
            }
            Self::MarkFromMap { fields, map } => format!("meta mark set {} map @{map}", join(fields, " . ")),
            Self::ClampMss(size) => format!("tcp option maxseg size set {size}"),
            Self::ClampMssToRoute => "tcp option maxseg size set rt mtu".into(),
            Self::Duplicate { to, device_index } => {
                format!("dup to {to} device numgen random mod 1 offset {device_index}")
            }
            Self::RejectTcp => "reject with tcp reset".into(),
            Self::RejectPort => "reject with icmp port-unreachable".into(),
        }
    }
}
