//! The code generated from `crates/builder/proto`.

tonic::include_proto!("moby.buildkit.v1");

pub mod gateway {
    tonic::include_proto!("moby.buildkit.v1.frontend");
}

#[allow(dead_code, reason = "prost generates conversions for the names of enum values")]
pub mod session {
    tonic::include_proto!("session");
}

/// Options or results as BuildKit represents them.
pub type Attrs = std::collections::BTreeMap<String, String>;
