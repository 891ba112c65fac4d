//! The parts of the status of a failed build.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use tonic::Status;

/// The metadata key for the [`Layout`] of a status.
pub const LAYOUT_KEY: &str = "orca-build-failure";

/// The positions of the parts of an error's message, in bytes. A second copy of the parts could exceed the size limit
/// of gRPC trailers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Layout {
    pub excerpt: Range<usize>,
    pub reason_start: usize,
    /// The position of a failed command within the reason, and its exit code.
    pub process: Option<(Range<usize>, i32)>,
}

/// Splits the message of a failed build after the process output and the Dockerfile lines, if it has those.
pub fn split_failure(status: &Status) -> Option<(&str, &str)> {
    let layout: Layout = serde_json::from_slice(status.metadata().get(LAYOUT_KEY)?.as_bytes()).ok()?;
    let (context, summary) = status.message().split_at_checked(layout.excerpt.end)?;
    (!context.is_empty()).then_some((context, summary.trim_start()))
}
