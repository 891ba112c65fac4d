//! How the managers tell clients that a volume move was cancelled. It ends in the same phase as one that has failed.

/// The error of a move that a user has cancelled.
pub const CANCELLED: &str = "the move was cancelled";
