//! The work and output that a group of templates may use together.

use super::{COPIES_MAX, STEPS_MAX, VALUES_MAX};

/// Limits the total cost of several executions, so that many templates cost no more than one.
pub struct Budget {
    pub(crate) steps: usize,
    /// Total size in bytes of the values that functions have returned.
    pub(crate) result_bytes: usize,
    /// Total size in bytes of the values of commands and arguments.
    pub(crate) copied_bytes: usize,
    pub(crate) output_bytes: usize,
    output_max: usize,
}

impl Budget {
    /// Creates a budget for at most `output_max` bytes of output.
    pub fn new(output_max: usize) -> Self {
        Self { steps: 0, result_bytes: 0, copied_bytes: 0, output_bytes: 0, output_max }
    }

    /// Returns whether the templates have produced too much output.
    pub fn is_output_exceeded(&self) -> bool {
        self.output_bytes > self.output_max
    }

    /// Returns whether any limit is exceeded, so that every further execution fails.
    pub fn is_exceeded(&self) -> bool {
        self.steps > STEPS_MAX
            || self.result_bytes > VALUES_MAX
            || self.copied_bytes > COPIES_MAX
            || self.is_output_exceeded()
    }
}
