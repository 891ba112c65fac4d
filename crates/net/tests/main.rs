//! Tests against the real kernel, in network namespaces that they create. They need root.
#![allow(clippy::unwrap_used)]

mod bridge;
mod cross_node;
mod drift;
mod drivers;
mod exposure;
mod firewall;
mod flows;
mod forward_rules;
mod host_settings;
mod hostile;
mod interop;
mod netd;
mod routing_mesh;
#[path = "../src/ruleset/text.rs"]
mod ruleset_text;
mod saved_rules;
mod topology;
mod traffic;

// `ruleset_text` finds these at the same paths as in the library.
use net::{plan, ruleset};
