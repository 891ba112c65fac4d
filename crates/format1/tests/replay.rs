//! Compares this crate with what commit c694da8f2 wrote. The files cannot be regenerated: if a test fails, the crate or
//! one of its dependencies has changed its behaviour.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;

use format1::State;
use ring::digest::{SHA256, digest};

/// Reads a file that has one paragraph of hex for each record.
fn golden(name: &str) -> Vec<Vec<u8>> {
    let text = fs::read_to_string(Path::new("tests/golden").join(name)).unwrap();
    text.split("\n\n").map(|paragraph| hex::decode(paragraph.replace('\n', "")).unwrap()).collect()
}

/// Replays a stored log, and returns the number of digests that it has checked.
///
/// The file is compressed with zstd. Each record has a kind, a length of four bytes in little-endian order, and data:
///
/// - `S`: a snapshot, which replaces the state. The first state is empty.
/// - `E`: an entry.
/// - `N`: a note with the outcome and the commands of the last entry.
/// - `D`: the SHA-256 digest of the encoded state.
fn replay(path: &Path) -> usize {
    let log = zstd::decode_all(fs::File::open(path).unwrap()).unwrap();
    let mut rest = log.as_slice();
    let mut state = State::default();
    let mut note = "";
    let mut checked = 0;

    while let Some((kind, tail)) = rest.split_first() {
        let (length, tail) = tail.split_first_chunk().unwrap();
        let (data, tail) = tail.split_at(u32::from_le_bytes(*length) as usize);
        rest = tail;

        match kind {
            b'S' => state = State::decode(data).unwrap(),
            b'E' => state.apply(data).unwrap(),
            b'N' => note = str::from_utf8(data).unwrap(),
            b'D' => {
                let found = digest(&SHA256, &state.encode());
                assert!(found.as_ref() == data, "{}: digest {checked} differs, after: {note}", path.display());
                checked += 1;
            }
            _ => panic!("{}: unknown record {kind}", path.display()),
        }
    }
    checked
}

#[test]
fn stored_logs_reach_their_digests() {
    let files = fs::read_dir("tests/logs").unwrap();
    let checked: usize = files.map(|file| replay(&file.unwrap().path())).sum();

    println!("checked {checked} digests");
    assert!(checked > 0);
}

#[test]
fn golden_states_round_trip() {
    let snapshots = golden("states-1.hex");
    assert_eq!(snapshots.len(), 11);

    for snapshot in snapshots {
        assert_eq!(State::decode(&snapshot).unwrap().encode(), snapshot);
    }
}

#[test]
fn golden_entries_apply_to_every_golden_state() {
    let entries = golden("entries-1.hex");
    assert_eq!(entries.len(), 13);

    let states = golden("states-1.hex").into_iter().map(|snapshot| State::decode(&snapshot).unwrap());
    for mut state in states.chain([State::default()]) {
        for entry in &entries {
            state.apply(entry).unwrap();
        }
    }
}

#[test]
fn other_formats_and_unknown_fields_are_errors() {
    const FORMAT_2: &[u8] = &[0x08, 2];
    const FIELD_1000: &[u8] = &[0x08, 1, 0xc0, 0x3e, 1];

    let entry_error = |bytes| State::default().apply(bytes).unwrap_err().to_string();
    assert_eq!(entry_error(FORMAT_2), "it has format 2 instead of format 1");
    assert_eq!(entry_error(FIELD_1000), "it contains field 1000 of log.v1.Entry, which format 1 does not have");

    let state_error = |bytes| State::decode(bytes).err().unwrap().to_string();
    assert_eq!(state_error(FORMAT_2), "it has format 2 instead of format 1");
    assert_eq!(state_error(FIELD_1000), "it contains field 1000 of log.v1.State, which format 1 does not have");
}

/// Returns copies of `bytes` that are cut off or changed at every seventh byte.
fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..bytes.len()).step_by(7).flat_map(|at| {
        let flipped = |bits: u8| [&bytes[..at], &[bytes[at] ^ bits], &bytes[at + 1..]].concat();
        [bytes[..at].to_vec(), flipped(0x01), flipped(0x80)]
    })
}

#[test]
fn damaged_records_cause_no_panic() {
    let snapshots = golden("states-1.hex");
    for snapshot in snapshots.iter().flat_map(|snapshot| damaged(snapshot)) {
        let _ = State::decode(&snapshot).map(|state| state.encode());
    }

    let state = State::decode(&snapshots[0]).unwrap();
    for entry in golden("entries-1.hex").iter().flat_map(|entry| damaged(entry)) {
        let _ = state.clone().apply(&entry);
    }
}

#[test]
fn state_can_be_shared_between_threads() {
    fn assert_shareable<T: Send + Sync>() {}
    assert_shareable::<State>();
}
