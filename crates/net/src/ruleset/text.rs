//! Formats a ruleset like `nft list table`, with one element per line.

use std::fmt::{self, Write as _};

use model::IpSubnet;

use super::{Action, Chain, Datum, EtherType, Field, Hook, Match, Ruleset, SLOT_SEED, Set, TableFamily, Type};
use crate::plan::Family;

impl Ruleset {
    /// Formats the table in nft syntax.
    pub fn to_text(&self) -> String {
        let keyword = if matches!(self.table_family, TableFamily::Bridge(_)) { "bridge" } else { "ip" };
        let mut text = format!("table {keyword} {} {{\n", self.table);
        let blocks: Vec<String> = self.blocks().collect();
        text.push_str(&blocks.join("\n"));
        text.push_str("}\n");
        match self.table_family.family() {
            Family::V4 => text,
            Family::V6 => to_ipv6_keywords(text),
        }
    }

    fn blocks(&self) -> impl Iterator<Item = String> {
        let comment = |name: &String| {
            let comment = self.comments.get(name);
            comment.map(|text| format!("\t\tcomment \"{text}\"\n")).unwrap_or_default()
        };
        let sets = self.sets.iter().map(move |set| set_text(set, &comment(&set.name)));
        sets.chain(self.chains.iter().map(move |chain| chain_text(chain, &comment(&chain.name))))
    }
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
    let element = |e: &super::Element| {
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
        other => other.to_string(),
    };
    let names = |parts: &[Type]| parts.iter().map(name).collect::<Vec<_>>().join(" . ");

    let keyword = if set.has_slots() { "typeof" } else { "type" };
    let value = if set.value.is_empty() { String::new() } else { format!(" : {}", names(&set.value)) };
    format!("{keyword} {}{value}", names(&set.key))
}

fn chain_text(chain: &Chain, comment: &str) -> String {
    let mut text = format!("\tchain {} {{\n{comment}", chain.name);
    if let Some(hook) = chain.hook {
        let _ = writeln!(text, "\t\t{hook} policy accept;");
    }
    for rule in &chain.rules {
        let matches: String = rule.matches.iter().map(|m| format!("{m} ")).collect();
        let _ = writeln!(text, "\t\t{matches}{} comment \"{}\"", rule.action, rule.comment);
    }
    text.push_str("\t}\n");
    text
}

/// Formats a prefix like `nft`, which omits the length for a single address.
fn prefix(subnet: &IpSubnet) -> String {
    let is_one = subnet.prefix() == Family::of(subnet.network()).width();
    if is_one { subnet.network().to_string() } else { subnet.to_string() }
}

fn join<T: fmt::Display>(parts: &[T], separator: &str) -> String {
    parts.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IfName => "ifname",
            Self::Address | Self::Prefix => "ipv4_addr",
            Self::Protocol => "inet_proto",
            Self::Port => "inet_service",
            Self::Slot(count) => return Field::RandomSlot(*count).fmt(f),
            Self::Mark => "mark",
            Self::Verdict => "verdict",
        })
    }
}

impl fmt::Display for Datum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::IfName(name) => write!(f, "\"{name}\""),
            Self::Address(address) => write!(f, "{address}"),
            Self::Prefix(subnet) => f.write_str(&prefix(subnet)),
            Self::Protocol(protocol) => write!(f, "{protocol}"),
            Self::Port(port) => write!(f, "{port}"),
            Self::Slot(slot) => write!(f, "{slot}"),
            Self::Mark(mark) => write!(f, "0x{mark:08x}"),
            Self::Jump(chain) => write!(f, "jump {chain}"),
        }
    }
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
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
        })
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::IifName => f.write_str("iifname"),
            Self::OifName => f.write_str("oifname"),
            Self::Source => f.write_str("ip saddr"),
            Self::Destination => f.write_str("ip daddr"),
            Self::Protocol => f.write_str("ip protocol"),
            Self::Port => f.write_str("th dport"),
            Self::SourcePort => f.write_str("th sport"),
            Self::OriginalDestination => f.write_str("ct original ip daddr"),
            Self::Mark => f.write_str("meta mark"),
            Self::OriginalProtocol => f.write_str("ct protocol"),
            Self::OriginalPort => f.write_str("ct original proto-dst"),
            Self::RandomSlot(count) => write!(f, "numgen random mod {count}"),
            Self::SourceHashSlot(count) => write!(f, "jhash ip saddr mod {count} seed 0x{SLOT_SEED:x}"),
        }
    }
}

impl fmt::Display for Match {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FromDevices(prefix) => write!(f, "iifname \"{prefix}*\""),
            Self::FromDevice(name) => write!(f, "iifname \"{name}\""),
            Self::NotFromDevices(prefix) => write!(f, "iifname != \"{prefix}*\""),
            Self::NotFromDevice(name) => write!(f, "iifname != \"{name}\""),
            Self::NotToDevice(name) => write!(f, "oifname != \"{name}\""),
            Self::NotToDevices(prefix) => write!(f, "oifname != \"{prefix}*\""),
            Self::ToDevices(prefix) => write!(f, "oifname \"{prefix}*\""),
            Self::ToDevice(name) => write!(f, "oifname \"{name}\""),
            Self::InSet { fields, set, negate } => {
                write!(f, "{}{} @{set}", join(fields, " . "), if *negate { " !=" } else { "" })
            }
            Self::InPrefix(field, subnet) => write!(f, "{field} {}", prefix(subnet)),
            Self::Address(field, address) => write!(f, "{field} {address}"),
            Self::InLoopback(field) => write!(f, "{field} 127.0.0.0/8"),
            Self::NotLoopback(field) => write!(f, "{field} != ::1"),
            Self::FromLinkLocal => f.write_str("ip saddr fe80::/10"),
            Self::IsIcmp => f.write_str("meta l4proto icmp"),
            Self::IsIcmpv6 => f.write_str("meta l4proto ipv6-icmp"),
            Self::EtherType(EtherType::Ipv4) => f.write_str("meta protocol ip"),
            Self::EtherType(EtherType::Arp) => f.write_str("meta protocol arp"),
            Self::EtherType(EtherType::Ipv6) => f.write_str("meta protocol ip6"),
            Self::EtherType(EtherType::Vlan) => f.write_str("meta protocol 8021q"),
            Self::EtherType(EtherType::ServiceVlan) => f.write_str("meta protocol 8021ad"),
            Self::ToHostMac => f.write_str("meta pkttype host"),
            Self::OriginalDestination { set, negate } => {
                write!(f, "ct original ip daddr{} @{set}", if *negate { " !=" } else { "" })
            }
            Self::OriginalDirection => f.write_str("ct direction original"),
            Self::ReplyDirection => f.write_str("ct direction reply"),
            Self::HasZone => f.write_str("ct original zone != 0"),
            Self::InZone(zone) => write!(f, "ct original zone {zone}"),
            Self::Marked(mark) => write!(f, "meta mark 0x{mark:08x}"),
            Self::NotFromUser(user) => write!(f, "meta skuid != {user}"),
            Self::IsSyn => f.write_str("tcp flags syn"),
            Self::Established => f.write_str("ct state established,related"),
            Self::IsDnat => f.write_str("ct status dnat"),
            Self::Untracked => f.write_str("ct state untracked"),
            Self::RemoteSource => f.write_str("fib saddr type != local"),
            Self::LocalDestination(local) => write!(f, "fib daddr type {}local", if *local { "" } else { "!= " }),
            Self::ProtocolIs(protocol) => write!(f, "ip protocol {protocol}"),
            Self::OriginalProtocolIs(protocol) => write!(f, "ct protocol {protocol}"),
            Self::PortIs(field, port) => write!(f, "{field} {port}"),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Accept => f.write_str("accept"),
            Self::Drop => f.write_str("drop"),
            Self::Count => f.write_str("counter packets 0 bytes 0"),
            Self::Goto(chain) => write!(f, "goto {chain}"),
            Self::VerdictMap { field, map } => write!(f, "{field} vmap @{map}"),
            Self::Dnat { fields, map, port } => {
                let target = if *port { "ip addr . port" } else { "" };
                write!(f, "dnat {target}{}to {} map @{map}", if *port { " " } else { "" }, join(fields, " . "))
            }
            Self::Snat { field, map } => write!(f, "snat to {field} map @{map}"),
            Self::SetPort { field, port, .. } => write!(f, "{field} set {port}"),
            Self::Masquerade => f.write_str("masquerade"),
            Self::MasqueradeFromPort(first) => write!(f, "masquerade to :{first}-65535"),
            Self::ZoneFromMac => f.write_str("ct original zone set @ll,80,16"),
            Self::Track => f.write_str("ct zone set 0"),
            Self::NoTrack => f.write_str("notrack"),
            Self::Mark(mark) => write!(f, "meta mark set 0x{mark:08x}"),
            Self::MarkFromZone(mark) => {
                write!(f, "meta mark set ct original zone meta mark set meta mark ^ 0x{mark:08x}")
            }
            Self::MarkFromMap { fields, map } => write!(f, "meta mark set {} map @{map}", join(fields, " . ")),
            Self::ClampMss(size) => write!(f, "tcp option maxseg size set {size}"),
            Self::ClampMssToRoute => f.write_str("tcp option maxseg size set rt mtu"),
            Self::Duplicate { to, device_index } => {
                write!(f, "dup to {to} device numgen random mod 1 offset {device_index}")
            }
            Self::RejectTcp => f.write_str("reject with tcp reset"),
            Self::RejectPort => f.write_str("reject with icmp port-unreachable"),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::plan::{Family, NodePlan, fixtures};
    use crate::ruleset::{Match, Ruleset};

    /// Compares the plan's IPv4 table with a golden file. `ORCA_BLESS=1` regenerates the file.
    fn golden(name: &str, plan: &NodePlan) {
        golden_family(name, Family::V4, plan);
    }

    fn golden_family(name: &str, family: Family, plan: &NodePlan) {
        let ruleset = Ruleset::new(family, plan);
        assert_no_map_membership_tests(&ruleset);
        golden_text(name, &ruleset.to_text());
    }

    /// Asserts that no rule tests membership in a map. Linux 6.1 would reject the whole table.
    fn assert_no_map_membership_tests(ruleset: &Ruleset) {
        let sets = ruleset.chains.iter().flat_map(|chain| &chain.rules).flat_map(|rule| &rule.matches);
        for condition in sets {
            if let Match::InSet { set: name, .. } | Match::OriginalDestination { set: name, .. } = condition {
                assert!(ruleset.sets.iter().any(|set| set.name == *name && set.value.is_empty()), "{name}");
            }
        }
    }

    fn golden_text(name: &str, text: &str) {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/ruleset/golden").join(name);
        if std::env::var_os("ORCA_BLESS").is_some() {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, text).unwrap();
        }
        let expected = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(text == expected, "{} differs; ORCA_BLESS=1 rewrites it:\n{text}", path.display());
    }

    #[test]
    fn single_node_nft_table_matches_golden_file() {
        golden("node.nft", &fixtures::plan());
    }

    #[test]
    fn ipv6_table_matches_golden() {
        golden_family("node6.nft", Family::V6, &fixtures::dual_stack_plan());
        // IPv6-only parts of the plan must not affect the IPv4 table.
        let dual = Ruleset::new(Family::V4, &fixtures::dual_stack_plan()).to_text();
        for line in Ruleset::new(Family::V4, &fixtures::plan()).to_text().lines() {
            assert!(dual.contains(line), "{line}");
        }
        assert!(!dual.contains("fd00:"), "{dual}");
    }

    /// Checks only the rules that choose a slot, because the slot tables are the same as without affinity.
    #[test]
    fn client_affinity_selects_slot_by_source_address_hash() {
        for family in Family::ALL {
            let text = Ruleset::new(family, &fixtures::sticky_plan()).to_text();
            let address = if family == Family::V4 { "ip saddr" } else { "ip6 saddr" };
            for map in ["sticky_vips64", "sticky_ports64"] {
                let found = text.lines().filter(|line| line.contains(&format!("map @{map}"))).collect::<Vec<_>>();
                // The fixture's VIP is an IPv4 address.
                let count = if family == Family::V6 && map == "sticky_vips64" { 0 } else { 2 };
                assert_eq!(found.len(), count, "{text}");
                let by_client = format!("jhash {address} mod 64 seed 0x6f726361 map");
                assert!(found.iter().all(|line| line.contains(&by_client)), "{found:?}");
            }
        }
    }

    #[test]
    fn mesh_tables_match_golden() {
        golden("mesh.nft", &fixtures::mesh_plan());
        golden_family("mesh6.nft", Family::V6, &fixtures::mesh_plan());
    }

    #[test]
    fn ingress_tables_match_golden() {
        golden("crossing.nft", &fixtures::ingress_plan());
        golden_family("crossing6.nft", Family::V6, &fixtures::ingress_plan());
    }

    #[test]
    fn bridge_tables_match_golden() {
        let plan = fixtures::bridge_plan();
        golden("bridge.nft", &plan);
        for (family, name) in [(Family::V4, "link.nft"), (Family::V6, "link6.nft")] {
            golden_text(name, &Ruleset::for_bridge_ports(family, None, &plan).to_text());
        }
    }

    #[test]
    fn dns_redirect_tables_match_golden() {
        golden_text("name_server.nft", &Ruleset::name_server(40_053, 50_053).to_text());
        golden_text("translated_name_server.nft", &Ruleset::translated_name_server(40_053, 50_053).to_text());
    }

    #[test]
    fn empty_plan_table_matches_golden() {
        golden("empty.nft", &NodePlan::empty(fixtures::plan().node_key));
    }
}
