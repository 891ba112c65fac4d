//! The values in a `MetricsPoint`. Each can be summed over containers and nodes, and averaged over time.
//!
//! Nodes store values in this order, so new ones go at the end.

use model::proxy::LATENCY_BOUNDS_MICROS;

/// The most points that one request may ask for.
pub const MAX_POINTS: u32 = 360;
/// A node takes a sample for a request if its newest one is at least this old.
pub const MAX_SAMPLE_AGE_MS: i64 = 2000;

/// A point of requests starts with the responses per second of each status class, from 1xx to 5xx.
pub const STATUS_CLASSES: usize = 5;
/// The length of a point of requests. The rate of each latency bucket follows the status classes.
pub const REQUEST_VALUES: usize = STATUS_CLASSES + LATENCY_BOUNDS_MICROS.len() + 1;

/// The positions in a point of resource usage. A limit is infinite if there is none. A host's limit is its capacity.
pub mod usage {
    /// Cores.
    pub const CPU: usize = 0;
    /// Network bytes per second.
    pub const RECEIVED: usize = 1;
    /// Network bytes per second.
    pub const SENT: usize = 2;
    /// Disk bytes per second.
    pub const READ: usize = 3;
    /// Disk bytes per second.
    pub const WRITTEN: usize = 4;
    /// Bytes.
    pub const MEMORY: usize = 5;
    /// Cores.
    pub const CPU_LIMIT: usize = 6;
    /// Bytes.
    pub const MEMORY_LIMIT: usize = 7;
    /// The bytes in use on the data directory's disk. Only a host has this value.
    pub const DISK: usize = 8;
    /// The used and the available bytes of that disk. As in `df`, reserved blocks count as neither.
    pub const DISK_LIMIT: usize = 9;
}

/// Adds each of `values`, multiplied by `weight`, to `sum`, which grows as needed.
pub fn add(sum: &mut Vec<f32>, values: &[f32], weight: f32) {
    sum.resize(sum.len().max(values.len()), 0.0);
    for (total, value) in sum.iter_mut().zip(values) {
        *total += value * weight;
    }
}
