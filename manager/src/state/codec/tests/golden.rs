//! Compares encodings with the hex in `tests/golden`. `ORCA_BLESS=1` rewrites the files, which is allowed only until
//! their format is released.

use model::{SecretData, Timestamp};

use super::samples;
use crate::state::codec::{FORMAT, decode_entry, decode_state, encode_entry, encode_state};
use crate::state::{Command, Entry, invariants};

/// Compares `records` with a golden file that has one paragraph for each.
fn assert_golden(name: &str, records: &[Vec<u8>]) {
    let line = |bytes: &[u8]| hex::encode(bytes) + "\n";
    let paragraphs: Vec<String> = records.iter().map(|record| record.chunks(60).map(line).collect()).collect();
    let now = paragraphs.join("\n");

    let path = format!("{}/tests/golden/{name}-{FORMAT}.hex", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("ORCA_BLESS").is_some() {
        std::fs::write(&path, &now).unwrap();
    }

    let golden = std::fs::read_to_string(&path).unwrap();
    assert!(golden == now, "the encoding differs from {path}; ORCA_BLESS=1 rewrites it");
}

#[test]
fn entries_match_golden_file() {
    let commands = [
        samples::commands(),
        samples::cluster_commands(),
        [vec![7; 32], Vec::new()].map(|key| Command::SetUnlockKey { key: SecretData::new(key) }).into(),
        samples::rotation_commands(),
        samples::recovery_commands(),
        samples::mesh_commands(),
        samples::secret_commands(),
        samples::service_commands(),
        samples::level_commands(),
        samples::release_commands(),
        samples::firewall_commands(),
        samples::rebalance_commands(),
        samples::network_commands(),
    ];
    let entries = commands.map(|commands| Entry {
        actor: "root@host1".into(),
        request_id: 14,
        ..Entry::new(Timestamp(22), commands)
    });

    assert_golden("entries", &entries.each_ref().map(encode_entry));
    for entry in entries {
        assert_eq!(decode_entry(&encode_entry(&entry)).unwrap(), entry);
    }
}

#[test]
fn states_match_golden_file() {
    let states = [
        samples::state(),
        samples::cluster_state(),
        samples::mesh_state(),
        samples::secret_state(),
        samples::service_state(),
        samples::level_state(),
        samples::audit_log_state(),
        samples::firewall_state(),
        samples::rebalance_state(),
        samples::shortened_heartbeat_state(),
        samples::request_state(),
    ];

    assert_golden("states", &states.each_ref().map(encode_state));
    for state in states {
        assert_eq!(decode_state(&encode_state(&state)).unwrap(), state);
    }

    for state in [samples::state(), samples::secret_state(), samples::service_state()] {
        assert_eq!(invariants::check(&state), Ok(()));
    }
}
