//! Log entries. An entry lists what differs between two states, so applying it needs no rule.

use api::convert::RevisionSpecs;
use api::feature_level::{self, ENTRY};
use api::log as wire;
use model::{Task, TaskId};
use prost::Message;

use super::patch::{self, Key};
use super::tables::{TABLES, TASKS};
use super::{CodecError, FORMAT, decode_known};
use crate::state::State;

/// The fields of an entry that say which state it applies to.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EntryHeader {
    #[prost(uint32, tag = "1")]
    pub format: u32,
    #[prost(uint64, tag = "6")]
    pub base_version: u64,
    #[prost(uint64, tag = "7")]
    pub version: u64,
    #[prost(bytes = "vec", tag = "8")]
    pub format1_digest: Vec<u8>,
}

impl EntryHeader {
    /// Reads the header of an entry of any format.
    ///
    /// # Errors
    /// Fails if the bytes are not a protobuf message.
    pub fn read(entry: &[u8]) -> Result<Self, CodecError> {
        Ok(Self::decode(entry)?)
    }
}

/// Returns the entry that turns `before` into `after`, which must derive from it. The cost follows the difference.
pub fn entry_between(before: &State, after: &State) -> wire::Entry {
    let mut changes = task_changes(before, after);
    TABLES.iter().for_each(|table| table.diff(before, after, &mut changes));

    wire::Entry {
        format: FORMAT,
        base_version: before.version,
        version: after.version,
        format1_digest: Vec::new(),
        changes,
        audit_events: after.audit_log.added_since(&before.audit_log).cloned().map(Into::into).collect(),
        requests: after.requests.added_since(&before.requests).collect(),
    }
}

/// Applies an encoded entry to the state from which it was derived.
///
/// # Errors
/// Fails if the bytes are malformed, or use an unsupported format or field.
pub fn apply_entry(before: &State, entry: &[u8]) -> Result<State, CodecError> {
    let wire::Entry { format, base_version: _, version, format1_digest: _, changes, audit_events, requests } =
        decode_known(ENTRY, entry)?;
    super::check_format(format)?;

    let mut state = State { version, ..before.clone() };
    let mut specs = RevisionSpecs::default();
    for change in changes {
        if change.table == TASKS.number {
            apply_task_change(&mut state, change, &mut specs)?;
        } else {
            let table = TABLES.iter().find(|table| table.name().number == change.table);
            table.ok_or_else(|| unknown_table(&change))?.apply(&mut state, change)?;
        }
    }

    for event in audit_events {
        state.audit_log.add(event.try_into()?);
    }
    requests.into_iter().for_each(|request| state.requests.add(request));
    Ok(state)
}

/// Removes the fields that feature level `level` does not support from the changes, and names the first of them.
///
/// # Errors
/// Fails if a change is malformed.
pub fn strip_unsupported(level: u32, entry: &mut wire::Entry) -> Result<Option<String>, CodecError> {
    let mut first = feature_level::first_unknown_field(level, ENTRY, &entry.encode_to_vec())?;
    for change in &mut entry.changes {
        let mut names = TABLES.iter().map(|table| table.name()).chain([TASKS]);
        let message = names.find(|name| name.number == change.table).ok_or_else(|| unknown_table(change))?.message;

        if let Some(field) = feature_level::first_unknown_field(level, message, &change.fields)? {
            change.fields = feature_level::without_unknown(level, message, &change.fields)?;
            first.get_or_insert(field);
        }
    }
    Ok(first)
}

fn unknown_table(change: &wire::Change) -> CodecError {
    CodecError::UnknownField { what: format!("table {}", change.table) }
}

/// Lists the changed tasks. They are not an ordinary table, because an entry holds the spec of a revision only once.
fn task_changes(before: &State, after: &State) -> Vec<wire::Change> {
    let mut specs = RevisionSpecs::default();
    let change = |(old, new): (Option<&Task>, Option<&Task>)| {
        let key = old.or(new)?.id.to_key();
        let Some(new) = new else { return Some(patch::deletion(TASKS.number, key)) };

        let old = old.map(|old| encode_without_spec(old, &mut specs)).unwrap_or_default();
        Some(patch::between(TASKS.number, key, &old, &specs.encode(new.clone()).encode_to_vec()))
    };
    before.tasks.changes(&after.tasks).filter_map(change).collect()
}

fn apply_task_change(state: &mut State, change: wire::Change, specs: &mut RevisionSpecs) -> Result<(), CodecError> {
    let id = TaskId::from_key(&change.key)?;
    if change.is_deleted {
        state.drop_task(id);
        return Ok(());
    }

    let old = state.tasks.get(&id).map(|old| encode_without_spec(old, specs)).unwrap_or_default();
    let task = decode_known(TASKS.message, &patch::apply(&old, change)?)?;
    state.put_task(specs.decode(task)?);
    Ok(())
}

fn encode_without_spec(task: &Task, specs: &mut RevisionSpecs) -> Vec<u8> {
    specs.remember(task);
    specs.encode(task.clone()).encode_to_vec()
}
