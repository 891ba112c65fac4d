//! Compares encodings with the hex in `tests/golden`. Those files never change: a new format gets new ones.

use prost::Message;

use super::{samples, with_history_of};
use crate::raft::migration;
use crate::state::codec::{FORMAT, apply_entry, encode_state, entry_between};
use crate::state::{State, invariants};

/// Reads a golden file that has one paragraph for each record.
fn golden(name: &str, format: u32) -> Vec<Vec<u8>> {
    let path = format!("{}/tests/golden/{name}-{format}.hex", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).unwrap();
    text.split("\n\n").map(|paragraph| hex::decode(paragraph.replace('\n', "")).unwrap()).collect()
}

/// Compares `records` with the golden file of the current format. If they differ, it saves them for comparison.
fn assert_golden(name: &str, records: &[Vec<u8>]) {
    if golden(name, FORMAT) != records {
        let lines = |record: &Vec<u8>| Vec::from_iter(record.chunks(60).map(hex::encode)).join("\n");
        let path = std::env::temp_dir().join(format!("{name}-{FORMAT}.hex"));
        std::fs::write(&path, Vec::from_iter(records.iter().map(lines)).join("\n\n") + "\n").unwrap();
        panic!("the encoding has changed to that in {}", path.display());
    }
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
    let entries = Vec::from_iter(transitions().map(|(before, after)| entry_between(&before, &after).encode_to_vec()));
    assert_golden("entries", &entries);

    for ((before, after), entry) in transitions().zip(entries) {
        assert_eq!(apply_entry(&before, &entry).unwrap(), after);
    }
}

#[test]
fn states_match_golden_file() {
    assert_golden("states", &Vec::from_iter(samples::all().iter().map(encode_state)));

    for state in [samples::state(), samples::secret_state(), samples::service_state()] {
        assert_eq!(invariants::check(&state), Ok(()));
    }
}

#[test]
fn states_of_every_format_open_whole() {
    for (format, expected) in [(migration::FORMAT_1, samples::of_format_1().into()), (FORMAT, samples::all())] {
        let stored = golden("states", format);
        let opened = Vec::from_iter(stored.iter().map(|state| migration::decode_state(state).unwrap()));
        assert_eq!(opened, expected, "format {format}");
    }
}
