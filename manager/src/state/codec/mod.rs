//! Protobuf encoding of log entries and states, in the current format. [`crate::raft::migration`] reads earlier ones.

mod backups;
mod certificates;
mod entry;
mod from_wire;
mod patch;
mod tables;
#[cfg(test)]
mod tests;
mod to_wire;

use api::convert::RevisionSpecs;
use api::feature_level::{self, LEVEL, STATE};
use api::log as wire;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use super::State;

pub use entry::{EntryHeader, apply_entry, entry_between, strip_unsupported};

/// The format version that this Orca release writes.
pub const FORMAT: u32 = 2;
/// The field number of `tasks` in [`wire::State`].
const TASKS_FIELD: u32 = 6;

/// An error decoding an entry or state: the bytes are invalid, or use a format or field that this version does not
/// support.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The bytes are not a valid protobuf message.
    #[error("the record is not a valid protobuf message: {0}")]
    Decode(#[from] prost::DecodeError),
    /// The record has a format that this version cannot read.
    #[error("the record has format {found}, and this release reads formats up to {FORMAT}")]
    Format { found: u32 },
    /// The record contains a field from a newer version.
    #[error("the record contains {what}, which this release does not support")]
    UnknownField {
        /// A description of the unsupported field.
        what: String,
    },
    /// A field is missing or has an invalid value.
    #[error(transparent)]
    Field(#[from] api::Error),
    /// An ID, address or enum value cannot be parsed.
    #[error("the record contains an invalid ID or address: {0:?}")]
    InvalidValue(String),
    /// The record has the encryption or the envelope of another release.
    #[error(transparent)]
    Envelope(#[from] crate::DecryptError),
    /// A record of format 1 cannot be decoded.
    #[error(transparent)]
    Format1(#[from] format1::Error),
    /// The log is from a build whose rules are not available for replay.
    #[error("a build from before the first release wrote it")]
    Prerelease,
    /// The state at the end of a log of format 1 is not the leader's.
    #[error("this manager's state differs from the leader's; move its `raft` directory away to copy the leader's")]
    Diverged,
}

/// The first field of a [`wire::State`].
#[derive(Message)]
struct StateHeader {
    #[prost(uint32, tag = "1")]
    format: u32,
}

/// Returns the format of an encoded state.
///
/// # Errors
/// Fails if the bytes are not a protobuf message.
pub fn format_of_state(bytes: &[u8]) -> Result<u32, CodecError> {
    Ok(StateHeader::decode(bytes)?.format)
}

/// Checks that a record has the current format.
///
/// # Errors
/// Returns [`CodecError::Format`].
pub fn check_format(found: u32) -> Result<(), CodecError> {
    if found == FORMAT { Ok(()) } else { Err(CodecError::Format { found }) }
}

/// Decodes the message called `name`. Protobuf would drop unknown fields, so they are an error.
fn decode_known<M: Message + Default>(name: &str, bytes: &[u8]) -> Result<M, CodecError> {
    let message = M::decode(bytes)?;
    // An equal length shows that nothing was dropped, and saves the scan.
    if message.encoded_len() != bytes.len()
        && let Some(what) = feature_level::first_unknown_field(LEVEL, name, bytes)?
    {
        return Err(CodecError::UnknownField { what });
    }
    Ok(message)
}

/// Encodes a state. Tasks are converted one at a time, because a converted task takes kilobytes.
pub fn encode_state(state: &State) -> Vec<u8> {
    use std::mem::take;
    let mut rest = wire::State::from(State { tasks: Default::default(), ..state.clone() });
    // The digest depends on the order of the fields.
    let before_tasks = wire::State {
        format: take(&mut rest.format),
        version: take(&mut rest.version),
        cluster: take(&mut rest.cluster),
        nodes: take(&mut rest.nodes),
        services: take(&mut rest.services),
        ..wire::State::default()
    };

    let mut bytes = before_tasks.encode_to_vec();
    let mut specs = RevisionSpecs::default();
    for task in state.tasks.in_order() {
        prost::encoding::message::encode(TASKS_FIELD, &specs.encode(task.clone()), &mut bytes);
    }

    bytes.extend(rest.encode_to_vec());
    bytes
}

/// Returns the SHA-256 digest of an encoded state. Managers that have applied the same entries have the same one.
pub fn digest_of(encoded: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, encoded);
    let mut bytes = [0; 32];
    bytes.iter_mut().zip(digest.as_ref()).for_each(|(byte, from)| *byte = *from);
    bytes
}

/// Decodes a state and rebuilds its indexes.
///
/// # Errors
/// Fails if the bytes are malformed or use an unsupported format or field.
pub fn decode_state(bytes: &[u8]) -> Result<State, CodecError> {
    check_format(format_of_state(bytes)?)?;

    let mut rest = Vec::new();
    let mut tasks = Vec::new();
    let mut unread = bytes;
    while !unread.is_empty() {
        let start = unread;
        let (number, wire_type) = decode_key(&mut unread)?;
        skip_field(wire_type, number, &mut unread, DecodeContext::default())?;
        let field = &start[..start.len() - unread.len()];
        if number == TASKS_FIELD { tasks.push(field) } else { rest.extend_from_slice(field) }
    }

    let mut state = State::try_from(decode_known::<wire::State>(STATE, &rest)?)?;
    let mut specs = RevisionSpecs::default();
    for field in tasks {
        for task in decode_known::<wire::State>(STATE, field)?.tasks {
            state.put_task(specs.decode(task)?);
        }
    }
    Ok(state)
}
