//! Identifies a cancelled volume move, which ends in the same phase as a failed one.

/// The error of a move that a user has cancelled.
pub const CANCELLED: &str = "the move was cancelled";
