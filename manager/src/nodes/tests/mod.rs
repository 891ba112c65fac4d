//! Tests of the rules for nodes that are drained, lost or restored.

mod eviction;
mod force_new_cluster;
mod restore;
