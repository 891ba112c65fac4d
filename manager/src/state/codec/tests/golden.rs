//! Golden tests: every later version must decode the format 1 bytes in `tests/golden` (stored as hex) to the same
//! values.
//!
//! A golden file is never changed. A new command or field gets a new file.

use std::fmt::Write;

use super::samples;
use crate::state::codec::{decode_entry, decode_state, encode_entry, encode_state};
use crate::state::{Command, Entry, State, invariants};
use model::Timestamp;

/// Expands to the name and contents of a golden file.
macro_rules! golden {
    ($name:literal) => {
        ($name, include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/", $name, "-1.hex")))
    };
}

fn from_hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

fn to_hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for line in bytes.chunks(60) {
        line.iter().for_each(|byte| write!(text, "{byte:02x}").unwrap());
        text.push('\n');
    }
    text
}

/// Compares the encoding with a golden file as hex text, so that a failure prints the new encoding.
fn hold((name, golden): (&str, &str), now: &[u8]) {
    let now = to_hex(now);
    assert!(golden == now, "the encoding of {name} differs from tests/golden/{name}-1.hex; it is now\n{now}");
}

fn hold_entry(golden: (&str, &str), entry: &Entry) {
    hold(golden, &encode_entry(entry));
    assert_eq!(decode_entry(&from_hex(golden.1)).unwrap(), *entry);
}

fn hold_commands(golden: (&str, &str), at: i64, commands: Vec<Command>) {
    hold_entry(golden, &Entry::new(Timestamp(at), commands));
}

fn hold_state(golden: (&str, &str), state: &State) {
    hold(golden, &encode_state(state));
    assert_eq!(decode_state(&from_hex(golden.1)).unwrap(), *state);
}

#[test]
fn entries_and_states_of_format_1() {
    hold_commands(golden!("entry"), 22, samples::commands());
    hold_state(golden!("state"), &samples::state());
    assert_eq!(invariants::check(&samples::state()), Ok(()));
}

#[test]
fn what_clusters_add_to_format_1() {
    hold_commands(golden!("cluster-entry"), 23, samples::cluster_commands());
    hold_state(golden!("cluster-state"), &samples::cluster_state());
    hold_commands(golden!("lock-entry"), 25, samples::lock_commands());
    hold_commands(golden!("rotation-entry"), 26, samples::rotation_commands());
    hold_commands(golden!("recovery-entry"), 24, samples::recovery_commands());
}

#[test]
fn what_the_mesh_adds_to_format_1() {
    hold_commands(golden!("mesh-entry"), 24, samples::mesh_commands());
    hold_state(golden!("mesh-state"), &samples::mesh_state());
}

#[test]
fn what_secrets_and_configs_by_themselves_add_to_format_1() {
    hold_commands(golden!("contents-entry"), 27, samples::contents_commands());
    hold_state(golden!("contents-state"), &samples::contents_state());
    assert_eq!(invariants::check(&samples::contents_state()), Ok(()));
}

#[test]
fn what_services_by_themselves_add_to_format_1() {
    hold_commands(golden!("service-entry"), 26, samples::service_commands());
    hold_state(golden!("service-state"), &samples::service_state());
    assert_eq!(invariants::check(&samples::service_state()), Ok(()));
}

#[test]
fn what_feature_levels_add_to_format_1() {
    hold_commands(golden!("level-entry"), 28, samples::level_commands());
    hold_state(golden!("level-state"), &samples::level_state());
}

#[test]
fn what_the_journal_and_releases_add_to_format_1() {
    let entry = Entry::new(Timestamp(30), samples::release_commands());
    hold_entry(golden!("journal-entry"), &Entry { by: "root@host1".into(), ..entry });
    hold_state(golden!("journal-state"), &samples::journal_state());
}

#[test]
fn what_rules_for_published_ports_add_to_format_1() {
    hold_commands(golden!("firewall-entry"), 28, samples::firewall_commands());
    hold_state(golden!("firewall-state"), &samples::firewall_state());
}

#[test]
fn what_joining_nodes_have_of_their_own_adds_to_format_1() {
    hold_commands(golden!("import-entry"), 33, samples::import_commands());
}

#[test]
fn what_leases_and_rebalancing_add_to_format_1() {
    hold_commands(golden!("moving-entry"), 28, samples::moving_commands());
    hold_state(golden!("moving-state"), &samples::moving_state());
    hold_state(golden!("held-state"), &samples::held_state());
}

#[test]
fn what_requests_add_to_format_1() {
    let entry = Entry::new(Timestamp(31), samples::lock_commands());
    hold_entry(golden!("request-entry"), &Entry { request: 14, ..entry });
    hold_state(golden!("request-state"), &samples::request_state());
}

#[test]
fn what_networks_by_themselves_add_to_format_1() {
    hold_commands(golden!("network-entry"), 32, samples::network_commands());
}
