//! Wall-clock time.

/// Returns the current time in the format of RFC 3339.
pub fn now() -> String {
    model::Timestamp(0).plus(std::time::UNIX_EPOCH.elapsed().unwrap_or_default()).to_rfc3339()
}
