//! Tests that encoded entries and states round-trip in every version, and that unsupported data causes a descriptive
//! error.

mod golden;
mod samples;

use proptest::prelude::*;
use prost::Message;

use super::{CodecError, FORMAT, apply_entry, decode_state, digest_of, encode_state, entry_between};
use crate::state::{Command, State};
use crate::test_fixture::{TestCluster, assert_log_records, node, replicas, rolling, stack};
use api::log as wire;

/// Encodes `content` as the length-delimited protobuf field `number`.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, u8::try_from(content.len()).unwrap()], content].concat()
}

/// Returns `next` with the audit log and the request IDs of `earlier`, which an entry can only extend.
fn with_history_of(earlier: &State, next: &State) -> State {
    State { audit_log: earlier.audit_log.clone(), requests: earlier.requests.clone(), ..next.clone() }
}

fn creation() -> wire::Entry {
    entry_between(&State::default(), &samples::state())
}

fn apply_to_empty(entry: &[u8]) -> Result<State, CodecError> {
    apply_entry(&State::default(), entry)
}

#[test]
fn entry_turns_any_sample_into_any_other() {
    let states = Vec::from_iter(samples::all().into_iter().chain([State::default()]));
    for before in &states {
        assert_log_records(&State::default(), before);
        states.iter().for_each(|after| assert_log_records(before, &with_history_of(before, after)));
    }
}

#[test]
fn every_table_has_its_own_number_and_a_known_message() {
    let names = Vec::from_iter(super::tables::TABLES.iter().map(|table| table.name()).chain([super::tables::TASKS]));
    let numbers = std::collections::BTreeSet::from_iter(names.iter().map(|name| name.number));
    assert_eq!(numbers.len(), names.len());

    for name in names {
        let is_known = |number: u8| {
            api::feature_level::first_unknown_field(crate::LEVEL, name.message, &[number << 3, 0]).unwrap().is_none()
        };
        assert!((1..16).any(is_known), "{}", name.message);
    }
}

/// One entry can hold many requests, so an object may take a name that a later change of the entry gives up.
#[test]
fn name_passes_to_another_object_in_any_order_of_changes() {
    let mut world = TestCluster::new(1);
    world.up(stack([rolling("web", |_| ())])).unwrap();
    world.finish();
    let before = world.state.clone();

    world.apply([Command::RemoveStack { stack: crate::test_fixture::STACK.into(), services: Vec::new() }]);
    world.finish();
    assert!(world.state.services.is_empty());
    world.up(stack([rolling("web", |_| ())])).unwrap();
    world.finish();

    let mut entry = entry_between(&before, &world.state);
    for _ in 0..2 {
        assert_eq!(apply_entry(&before, &entry.encode_to_vec()).unwrap(), world.state);
        entry.changes.reverse();
    }
}

fn digest(state: &State) -> [u8; 32] {
    digest_of(&encode_state(state))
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
fn unknown_field_or_table_is_named_in_the_error() {
    let unknown = |entry: Vec<u8>| match apply_to_empty(&entry) {
        Err(CodecError::UnknownField { what }) => what,
        other => panic!("{other:?}"),
    };
    let with_change = |change| wire::Entry { changes: vec![change], ..creation() }.encode_to_vec();

    assert_eq!(unknown([creation().encode_to_vec(), field(15, b"x")].concat()), "field 15 of log.v1.Entry");
    assert_eq!(unknown(with_change(wire::Change { table: 77, ..Default::default() })), "table 77");
    let user_ca = wire::Change { table: 191, fields: field(15, b"x"), ..Default::default() };
    assert_eq!(unknown(with_change(user_ca)), "field 15 of log.v1.UserCa");

    let state = [encode_state(&samples::state()), field(12, b"x")].concat();
    assert!(
        matches!(decode_state(&state), Err(CodecError::UnknownField { what }) if what == "field 12 of log.v1.State")
    );
}

#[test]
fn unsupported_formats_and_corrupt_records_are_rejected() {
    let later = wire::Entry { format: FORMAT + 1, ..creation() };
    assert!(matches!(apply_to_empty(&later.encode_to_vec()), Err(CodecError::Format { found: 3 })));
    let state = wire::State { format: 0, ..wire::State::default() };
    assert!(matches!(decode_state(&state.encode_to_vec()), Err(CodecError::Format { found: 0 })));

    let whole = creation().encode_to_vec();
    assert!(matches!(apply_to_empty(&whole[..whole.len() - 1]), Err(CodecError::Decode(_))));

    let mut short_key = creation();
    short_key.changes[0].key.pop();
    assert!(matches!(apply_to_empty(&short_key.encode_to_vec()), Err(CodecError::InvalidValue(_))));
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes: Vec<u8>) {
        let _ = apply_to_empty(&bytes);
        let _ = decode_state(&bytes);
    }

    #[test]
    fn decoding_corrupted_records_never_panics(at: prop::sample::Index, byte: u8) {
        let mut bytes = encode_state(&samples::state());
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let _ = decode_state(&bytes);
        let mut bytes = creation().encode_to_vec();
        let at = at % bytes.len();
        bytes[at] = byte;
        let _ = apply_to_empty(&bytes);
    }
}

#[test]
fn entries_snapshots_and_assignments_hold_the_spec_of_a_revision_once() {
    const MARKER: &str = "only-in-the-spec";
    let copies = |bytes: &[u8]| bytes.windows(MARKER.len()).filter(|found| *found == MARKER.as_bytes()).count();

    let mut world = TestCluster::new(1);
    let mut spec = model::ServiceSpec { mode: replicas(20), ..rolling("web", |_| ()) };
    spec.container.labels.insert("large".into(), MARKER.into());
    world.up(stack([spec])).unwrap();
    let without_tasks = copies(&encode_state(&world.state));

    let declared = world.state.clone();
    let plan = crate::rules::reconcile::reconcile(&declared, world.now, &mut world.ids);
    world.apply(plan.commands);
    assert_eq!(world.state.tasks.len(), 20);
    assert_eq!(copies(&entry_between(&declared, &world.state).encode_to_vec()), 1);

    // Changes to existing tasks and to their service repeat no spec.
    let created = world.state.clone();
    world.finish();
    let mut later = entry_between(&created, &world.state);
    later.changes.retain(|change| [5, 6].contains(&change.table));
    assert!(later.changes.len() >= 20);
    assert_eq!(copies(&later.encode_to_vec()), 0);

    assert_eq!(copies(&encode_state(&world.state)), without_tasks + 1);
    assert_eq!(digest(&decode_state(&encode_state(&world.state)).unwrap()), digest(&world.state));

    let upserts = crate::nodes::assignment::assignments(&world.state, node(1));
    let diff = model::AssignmentsDiff { upserts, ..Default::default() };
    let mut wire = api::types::AssignmentsDiff::from(diff.clone());
    assert_eq!(copies(&wire.encode_to_vec()), 1);
    assert_eq!(model::AssignmentsDiff::try_from(wire.clone()).unwrap().upserts.tasks, diff.upserts.tasks);

    wire.tasks.remove(0);
    assert!(model::AssignmentsDiff::try_from(wire).is_err(), "the other tasks refer to a missing spec");
}
