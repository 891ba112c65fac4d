//! Replays a Raft log of format 1, whose entries hold commands, into a state of format 1.
//!
//! **This crate is frozen.** It reproduces commit c694da8f2, byte for byte. Such a log means only what the rules of
//! that commit make of it: a different decision or text here would change or lose stored data. Do not fix, extend or
//! share this code, and do not make it depend on another crate of the workspace.
//!
//! The modules are that commit's `manager::state`, and the parts of its other crates that replay uses.

#![forbid(unsafe_code)]

mod api;
mod model;
mod oci;
mod pem;
mod state;
mod template;

use state::codec::{self, CodecError};

/// The reason why bytes are not an entry or a state of format 1. It completes "cannot read the record: ".
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    fn new(error: CodecError) -> Self {
        Self(error.to_string())
    }
}

/// The state that a log of format 1 has reached. Cloning is cheap. It is `Send` and `Sync`, and prints no secrets.
#[derive(Clone, Default)]
pub struct State(state::State);

impl State {
    /// Decodes the state of a snapshot.
    ///
    /// # Errors
    /// Fails if the bytes are malformed, or have another format or an unknown field.
    pub fn decode(snapshot: &[u8]) -> Result<Self, Error> {
        codec::decode_state(snapshot).map(Self).map_err(Error::new)
    }

    /// Applies a log entry. An entry that the rules reject leaves the state unchanged and returns `Ok`.
    ///
    /// # Errors
    /// Fails if the bytes are malformed, or have another format or an unknown field.
    pub fn apply(&mut self, entry: &[u8]) -> Result<(), Error> {
        let entry = codec::decode_entry(entry).map_err(Error::new)?;
        if let Ok(Some((next, _))) = state::next_state(&self.0, &entry) {
            self.0 = next;
        }
        Ok(())
    }

    /// Encodes the state as a snapshot of format 1.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode_state(&self.0)
    }

    /// Returns the number of entries that have changed the state.
    pub fn version(&self) -> u64 {
        self.0.version
    }
}
