//! Protobuf encoding of entries and states, for the Raft log and snapshots. Any format other than 1 is
//! rejected with an error that names it.

mod backups;
mod certificates;
mod from_wire;
mod to_wire;

use crate::api::convert::RevisionSpecs;
use crate::api::feature_level::{self, ENTRY, STATE};
use crate::api::log as wire;
use crate::model::Timestamp;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use super::{Command, Entry, State};

/// The version of the format.
pub const FORMAT: u32 = 1;
/// The field number of `tasks` in [`wire::State`].
const TASKS_FIELD: u32 = 6;

/// An error decoding an entry or state: the bytes are invalid, or use a format or field that this version does not
/// support.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The bytes are not a valid protobuf message.
    #[error("it is not a valid protobuf message: {0}")]
    Decode(#[from] prost::DecodeError),
    /// The record has a format that this version cannot read.
    #[error("it has format {found} instead of format {FORMAT}")]
    Format { found: u32 },
    /// The record contains a field from a newer version.
    #[error("it contains {what}, which format {FORMAT} does not have")]
    UnknownField {
        /// A description of the unsupported field.
        what: String,
    },
    /// A field is missing or has an invalid value.
    #[error(transparent)]
    Field(#[from] crate::api::Error),
    /// An ID, address or enum value cannot be parsed.
    #[error("it contains an invalid ID or address: {0:?}")]
    InvalidValue(String),
}

/// A [`wire::Entry`] whose commands are still encoded, so that they can be converted one at a time. This keeps the work
/// in the CPU cache: a decoded command takes kilobytes, and an entry can have thousands of commands.
#[derive(Message)]
#[prost(skip_debug)]
struct Envelope {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(int64, tag = "2")]
    now: i64,
    #[prost(bytes = "vec", repeated, tag = "3")]
    commands: Vec<Vec<u8>>,
    #[prost(string, tag = "4")]
    by: String,
    #[prost(fixed64, tag = "5")]
    request: u64,
}

/// Decodes a log entry.
///
/// # Errors
/// Fails if the bytes are malformed or use an unsupported format or field.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, CodecError> {
    let envelope = Envelope::decode(bytes)?;
    let mut is_complete = envelope.encoded_len() == bytes.len();
    let Envelope { format, now, commands: encoded, by: actor, request: request_id } = envelope;
    from_wire::check_format(format)?;
    let mut specs = RevisionSpecs::default();
    let commands = encoded.iter().try_fold(Vec::new(), |mut commands, encoded| {
        let command = wire::Command::decode(encoded.as_slice())?;
        is_complete &= command.encoded_len() == encoded.len();
        commands.push(Command::from_wire(command, &mut specs)?);
        Ok::<_, CodecError>(commands)
    });

    // Check for unknown fields first. If a command failed to decode because a newer release wrote it, that is the more
    // useful error.
    if !is_complete || commands.is_err() {
        check_known(ENTRY, bytes)?;
    }
    Ok(Entry { now: Timestamp(now), actor, request_id, commands: commands? })
}

/// Rejects a message with unknown fields. The field scan is skipped if `reencoded_len` equals the original length,
/// which shows that decoding dropped no fields.
fn check(message: &str, bytes: &[u8], reencoded_len: usize) -> Result<(), CodecError> {
    if reencoded_len == bytes.len() {
        return Ok(());
    }
    check_known(message, bytes)
}

fn check_known(message: &str, bytes: &[u8]) -> Result<(), CodecError> {
    feature_level::first_unknown_field(message, bytes)?.map_or(Ok(()), |what| Err(CodecError::UnknownField { what }))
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

/// Returns the SHA-256 digest of an encoded state.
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

    let mut state = State::try_from(decode_fields(&rest)?)?;
    let mut specs = RevisionSpecs::default();
    for field in tasks {
        for task in decode_fields(field)?.tasks {
            state.put_task(specs.decode(task)?);
        }
    }
    Ok(state)
}

/// Decodes some of the fields of a state.
fn decode_fields(bytes: &[u8]) -> Result<wire::State, CodecError> {
    let fields = wire::State::decode(bytes)?;
    check(STATE, bytes, fields.encoded_len())?;
    Ok(fields)
}
