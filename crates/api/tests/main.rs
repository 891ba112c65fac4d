//! Integration tests of the API crate: the client, and the wire format.
#![allow(clippy::unwrap_used)]

mod client;
mod wire;
