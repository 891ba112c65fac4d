//! Compares the tables of the plan fixtures with golden files.

use super::text::ToText;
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
