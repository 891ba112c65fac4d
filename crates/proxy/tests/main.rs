//! Tests of the proxy on the loopback interface.
#![allow(clippy::unwrap_used)]

mod data_plane;
