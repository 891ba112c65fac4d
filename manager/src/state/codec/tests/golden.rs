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
fn assert_golden((name, golden): (&str, &str), now: &[u8]) {
    let now = to_hex(now);
    assert!(golden == now, "the encoding of {name} differs from tests/golden/{name}-1.hex; it is now\n{now}");
}

fn assert_golden_entry(golden: (&str, &str), entry: &Entry) {
    assert_golden(golden, &encode_entry(entry));
    assert_eq!(decode_entry(&from_hex(golden.1)).unwrap(), *entry);
}

fn assert_golden_commands(golden: (&str, &str), at: i64, commands: Vec<Command>) {
    assert_golden_entry(golden, &Entry::new(Timestamp(at), commands));
}

fn assert_golden_state(golden: (&str, &str), state: &State) {
    assert_golden(golden, &encode_state(state));
    assert_eq!(decode_state(&from_hex(golden.1)).unwrap(), *state);
}

#[test]
fn base_entry_and_state_match_golden_files() {
    assert_golden_commands(golden!("entry"), 22, samples::commands());
    assert_golden_state(golden!("state"), &samples::state());
    assert_eq!(invariants::check(&samples::state()), Ok(()));
}

#[test]
fn cluster_encoding_matches_golden_files() {
    assert_golden_commands(golden!("cluster-entry"), 23, samples::cluster_commands());
    assert_golden_state(golden!("cluster-state"), &samples::cluster_state());
    assert_golden_commands(golden!("lock-entry"), 25, samples::lock_commands());
    assert_golden_commands(golden!("rotation-entry"), 26, samples::rotation_commands());
    assert_golden_commands(golden!("recovery-entry"), 24, samples::recovery_commands());
}

#[test]
fn mesh_encoding_matches_golden_files() {
    assert_golden_commands(golden!("mesh-entry"), 24, samples::mesh_commands());
    assert_golden_state(golden!("mesh-state"), &samples::mesh_state());
}

#[test]
fn secret_and_config_encoding_matches_golden_files() {
    assert_golden_commands(golden!("contents-entry"), 27, samples::secret_commands());
    assert_golden_state(golden!("contents-state"), &samples::secret_state());
    assert_eq!(invariants::check(&samples::secret_state()), Ok(()));
}

#[test]
fn service_encoding_matches_golden_files() {
    assert_golden_commands(golden!("service-entry"), 26, samples::service_commands());
    assert_golden_state(golden!("service-state"), &samples::service_state());
    assert_eq!(invariants::check(&samples::service_state()), Ok(()));
}

#[test]
fn feature_level_encoding_matches_golden_files() {
    assert_golden_commands(golden!("level-entry"), 28, samples::level_commands());
    assert_golden_state(golden!("level-state"), &samples::level_state());
}

#[test]
fn audit_log_and_release_encoding_matches_golden_files() {
    let entry = Entry::new(Timestamp(30), samples::release_commands());
    assert_golden_entry(golden!("journal-entry"), &Entry { actor: "root@host1".into(), ..entry });
    assert_golden_state(golden!("journal-state"), &samples::audit_log_state());
}

#[test]
fn firewall_encoding_matches_golden_files() {
    assert_golden_commands(golden!("firewall-entry"), 28, samples::firewall_commands());
    assert_golden_state(golden!("firewall-state"), &samples::firewall_state());
}

#[test]
fn import_encoding_matches_golden_file() {
    assert_golden_commands(golden!("import-entry"), 33, samples::import_commands());
}

#[test]
fn lease_and_rebalance_encoding_matches_golden_files() {
    assert_golden_commands(golden!("moving-entry"), 28, samples::rebalance_commands());
    assert_golden_state(golden!("moving-state"), &samples::rebalance_state());
    assert_golden_state(golden!("held-state"), &samples::shortened_heartbeat_state());
}

#[test]
fn request_id_encoding_matches_golden_files() {
    let entry = Entry::new(Timestamp(31), samples::lock_commands());
    assert_golden_entry(golden!("request-entry"), &Entry { request_id: 14, ..entry });
    assert_golden_state(golden!("request-state"), &samples::request_state());
}

#[test]
fn network_encoding_matches_golden_file() {
    assert_golden_commands(golden!("network-entry"), 32, samples::network_commands());
}
