//! Compares encodings with the hex in `tests/golden`. Those files never change: a new format gets new ones.

use prost::Message;

use super::{samples, with_history_of};
use crate::migration;
use crate::state::codec::{FORMAT, apply_entry, encode_state, entry_between};
use crate::state::{State, invariants};

/// Reads a golden file that has one paragraph for each record.
fn golden(name: &str, format: u32) -> Vec<Vec<u8>> {
    let path = format!("{}/tests/golden/{name}-{format}.hex", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).unwrap();
    text.split("\n\n").map(|paragraph| hex::decode(paragraph.replace('\n', "")).unwrap()).collect()
}

/// Returns changes from the empty state to a sample, and from one sample to the next.
fn transitions() -> impl Iterator<Item = (State, State)> {
    let samples = samples::all();
    let creations = [samples::audit_log_state(), samples::request_state()].map(|state| (State::default(), state));
    let updates = Vec::from_iter(samples.windows(2).map(|pair| (pair[0].clone(), with_history_of(&pair[0], &pair[1]))));
    creations.into_iter().chain(updates)
}

#[test]
fn entries_match_golden_file() {
    let entries = golden("entries", FORMAT);
    assert_eq!(entries.len(), transitions().count());

    for ((before, after), entry) in transitions().zip(entries) {
        assert_eq!(entry_between(&before, &after).encode_to_vec(), entry);
        assert_eq!(apply_entry(&before, &entry).unwrap(), after);
    }
}

#[test]
fn states_match_golden_file() {
    assert_eq!(Vec::from_iter(samples::all().iter().map(encode_state)), golden("states", FORMAT));

    for state in [samples::state(), samples::secret_state(), samples::service_state()] {
        assert_eq!(invariants::check(&state), Ok(()));
    }
}

#[test]
fn states_of_every_format_open_whole() {
    for format in 1..=FORMAT {
        let stored = golden("states", format);
        let opened = Vec::from_iter(stored.iter().map(|state| migration::decode_state(state).unwrap()));
        assert_eq!(opened, samples::all(), "format {format}");
    }
}
