//! Opens what earlier builds have stored. Pure.
//!
//! A log of format 1 holds commands, which only the frozen crate `format1` can replay. A cluster keeps that format
//! until all its managers can read format 2. The first entry of format 2 is the switch.

mod old_fields;
mod prerelease;
mod revisions;
#[cfg(test)]
mod tests;

use api::log as wire;
use prost::Message;

use crate::state::State;
use crate::state::codec::{self, CodecError};

pub use format1::State as Format1;

/// The format of logs that hold commands, and of their states.
pub const FORMAT_1: u32 = 1;

/// Decodes the state of a snapshot or a backup, which may have any format up to the current one.
///
/// # Errors
/// Fails if the bytes are malformed, or have a later format or an unknown field.
pub fn decode_state(bytes: &[u8]) -> Result<State, CodecError> {
    if codec::format_of_state(bytes)? != FORMAT_1 {
        return codec::decode_state(bytes);
    }

    let (current, old) =
        if prerelease::has_its_level(bytes)? { prerelease::upgrade(bytes)? } else { old_fields::split(bytes)? };

    // Of two values of a field, protobuf takes the last.
    let format = wire::State { format: codec::FORMAT, ..wire::State::default() }.encode_to_vec();
    let mut state = codec::decode_state(&[current, format].concat())?;
    revisions::convert(&mut state, old)?;
    Ok(state)
}

/// Checks that replaying a log of format 1 has given the state that its writer had.
///
/// # Errors
/// Returns [`CodecError::Prerelease`] if the log is from a build with other rules.
pub fn check_replay(replayed: &Format1) -> Result<(), CodecError> {
    switch_digest(replayed).map(drop)
}

/// Returns the digest with which the leader announces the switch from `replayed`.
///
/// # Errors
/// Same as [`check_replay`].
pub fn switch_digest(replayed: &Format1) -> Result<[u8; 32], CodecError> {
    let encoded = replayed.encode();
    if prerelease::is_writer_of(&encoded)? { Err(CodecError::Prerelease) } else { Ok(codec::digest_of(&encoded)) }
}

/// Converts the state at the switch. Later entries only hold differences, so it must equal the leader's.
///
/// # Errors
/// Returns [`CodecError::Diverged`] if it does not.
pub fn switch(replayed: &Format1, leader_digest: &[u8]) -> Result<State, CodecError> {
    let encoded = replayed.encode();
    if codec::digest_of(&encoded) != leader_digest {
        return Err(CodecError::Diverged);
    }
    decode_state(&encoded)
}
