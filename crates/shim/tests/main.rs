//! Tests that run real containers under the shim. They need root.
#![allow(clippy::unwrap_used)]

mod escape;
mod golden;
mod lifecycle;
mod oci;
mod requests;
mod streams;
mod support;
