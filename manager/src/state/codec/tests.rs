//! Tests that encoded entries and states round-trip in every version, and that unsupported data causes a descriptive
//! error.

mod golden;
mod samples;

use proptest::prelude::*;
use prost::Message;

use super::{CodecError, FORMAT, decode_entry, decode_state, digest, encode_entry, encode_state};
use crate::state::{Entry, State};
use api::log as wire;
use model::Timestamp;

/// Encodes `content` as the length-delimited protobuf field `number`.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, u8::try_from(content.len()).unwrap()], content].concat()
}

#[test]
fn base_commands_round_trip() {
    for command in samples::commands() {
        let entry = Entry::new(Timestamp(7), vec![command]);
        assert_eq!(decode_entry(&encode_entry(&entry)).unwrap(), entry);
    }
}

#[test]
fn base_samples_cover_command_field_numbers_1_to_19() {
    let numbers: Vec<u32> = samples::commands().into_iter().map(number_of).collect();
    assert_eq!(numbers, (1..=19).collect::<Vec<_>>());
}

#[test]
fn secret_and_config_updates_round_trip_with_stable_numbers() {
    let entry = Entry::new(Timestamp(7), samples::label_commands());
    assert_eq!(decode_entry(&encode_entry(&entry)).unwrap(), entry);
    assert_eq!(Vec::from_iter(samples::label_commands().into_iter().map(number_of)), [76, 77]);
}

#[test]
fn canary_commands_round_trip_with_stable_numbers() {
    use crate::state::Command::{PromoteService, RecordCanary};

    let service = model::ServiceId::from_random(1);
    let canary = model::proxy::RequestCounts { responses: [1, 2, 3, 4, 5], latencies: [6; 25], latency_sum_micros: 7 };
    let stats = model::proxy::CanaryStats { service, release: 8, stable: Default::default(), canary };
    let entry =
        Entry::new(Timestamp(7), vec![PromoteService { service, expected_version: 9 }, RecordCanary(Box::new(stats))]);
    assert_eq!(decode_entry(&encode_entry(&entry)).unwrap(), entry);
    assert_eq!(Vec::from_iter(entry.commands.into_iter().map(number_of)), [46, 47]);
}

/// Returns a command's field number in `log.proto`.
fn number_of(command: crate::state::Command) -> u32 {
    let bytes = command.into_wire(&mut Default::default()).encode_to_vec();
    prost::encoding::decode_key(&mut bytes.as_slice()).unwrap().0
}

#[test]
fn state_round_trips_with_indexes_and_digest() {
    let state = samples::state();
    let read = decode_state(&encode_state(&state)).unwrap();
    assert_eq!(read, state);
    assert_eq!(digest(&read), digest(&state));
    let other = State { version: state.version + 1, ..state.clone() };
    assert_ne!(digest(&other), digest(&state));
}

#[test]
fn unknown_field_is_named_in_the_error() {
    let entry = Entry::new(Timestamp(1), samples::commands());
    // Append an empty command 15, which is known, and command 31, which is not.
    let bytes = [encode_entry(&entry), field(3, &field(15, &[])), field(3, &[31 << 3 | 2, 0x01, 0])].concat();
    match decode_entry(&bytes) {
        Err(CodecError::UnknownField { what }) => assert_eq!(what, "field 31 of log.v1.Command"),
        other => panic!("{other:?}"),
    }
    let state = [encode_state(&samples::state()), field(12, b"x")].concat();
    assert!(
        matches!(decode_state(&state), Err(CodecError::UnknownField { what }) if what == "field 12 of log.v1.State")
    );
}

#[test]
fn unsupported_formats_and_corrupt_records_are_rejected() {
    let entry = wire::Entry { format: FORMAT + 1, now: 1, commands: Vec::new(), ..wire::Entry::default() };
    assert!(matches!(decode_entry(&entry.encode_to_vec()), Err(CodecError::Format { found: 2 })));
    let state = wire::State { format: 0, ..wire::State::default() };
    assert!(matches!(decode_state(&state.encode_to_vec()), Err(CodecError::Format { found: 0 })));

    let empty = [vec![1 << 3, 1], field(3, &[])].concat();
    assert!(matches!(decode_entry(&empty), Err(CodecError::Field(api::Error::Missing("command")))));
    let cut = encode_entry(&Entry::new(Timestamp(1), samples::commands()));
    assert!(matches!(decode_entry(&cut[..cut.len() - 1]), Err(CodecError::Decode(_))));

    let node = wire::RegisterNode { node: "nobody".into(), description: Some(Default::default()) };
    let command = wire::Command { command: Some(wire::command::Command::RegisterNode(node)) };
    let entry = wire::Entry { format: FORMAT, now: 1, commands: vec![command], ..wire::Entry::default() };
    assert!(matches!(decode_entry(&entry.encode_to_vec()), Err(CodecError::InvalidValue(text)) if text == "nobody"));
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes: Vec<u8>) {
        let _ = decode_entry(&bytes);
        let _ = decode_state(&bytes);
    }

    #[test]
    fn decoding_corrupted_records_never_panics(at: prop::sample::Index, byte: u8) {
        let mut bytes = encode_state(&samples::state());
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let _ = decode_state(&bytes);
        let mut bytes = encode_entry(&Entry::new(Timestamp(1), samples::commands()));
        let at = at % bytes.len();
        bytes[at] = byte;
        let _ = decode_entry(&bytes);
    }
}

#[test]
fn envelope_encoding_matches_protobuf_entry() {
    let command = crate::state::Command::FinishRotation;
    let commands = vec![command.clone().into_wire(&mut Default::default()); 2];
    let message = wire::Entry { format: FORMAT, now: 7, commands, actor: "ann".into(), request: 9 };
    let entry = Entry { now: model::Timestamp(7), actor: "ann".into(), request_id: 9, commands: vec![command; 2] };
    assert_eq!(encode_entry(&entry), message.encode_to_vec());
    assert_eq!(decode_entry(&message.encode_to_vec()).unwrap(), entry);
}

#[test]
fn entries_snapshots_and_assignments_hold_the_spec_of_a_revision_once() {
    use crate::test_fixture::{TestCluster, node, replicas, rolling, stack};
    const MARKER: &str = "only-in-the-spec";
    let copies = |bytes: &[u8]| bytes.windows(MARKER.len()).filter(|found| *found == MARKER.as_bytes()).count();

    let mut world = TestCluster::new(1);
    let mut spec = model::ServiceSpec { mode: replicas(20), ..rolling("web", |_| ()) };
    spec.container.labels.insert("large".into(), MARKER.into());
    world.up(stack([spec])).unwrap();
    let without_tasks = copies(&encode_state(&world.state));

    let entry = Entry::new(world.now, crate::orchestrator::reconcile(&world.state, world.now, &mut world.ids).commands);
    assert_eq!(entry.commands.len(), 20);
    assert_eq!(copies(&encode_entry(&entry)), 1);
    assert_eq!(decode_entry(&encode_entry(&entry)).unwrap(), entry);

    world.finish();
    assert_eq!(copies(&encode_state(&world.state)), without_tasks + 1);
    assert_eq!(digest(&decode_state(&encode_state(&world.state)).unwrap()), digest(&world.state));

    let upserts = crate::assignment::assignments(&world.state, node(1));
    let diff = model::AssignmentsDiff { upserts, ..Default::default() };
    let mut wire = api::types::AssignmentsDiff::from(diff.clone());
    assert_eq!(copies(&wire.encode_to_vec()), 1);
    assert_eq!(model::AssignmentsDiff::try_from(wire.clone()).unwrap().upserts.tasks, diff.upserts.tasks);

    wire.tasks.remove(0);
    assert!(model::AssignmentsDiff::try_from(wire).is_err(), "the other tasks refer to a missing spec");
}
