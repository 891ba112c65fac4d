//! The reconnect window: the time over which the agents of a large cluster spread their reconnects.
//!
//! The window also sets a connection's keepalive timeout, which cannot change later. An agent therefore states the
//! window with which it connected, and the leader refuses the session with the right one if they differ.

use std::time::Duration;

use tonic::Status;
use tonic::metadata::MetadataMap;

/// The window in milliseconds.
const HEADER: &str = "orca-reconnect-window";

/// Adds `window` to a request or a refusal.
pub fn set_window(metadata: &mut MetadataMap, window: Duration) {
    metadata.insert(HEADER, u16::try_from(window.as_millis()).unwrap_or(u16::MAX).into());
}

/// Returns the window in a request or a refusal.
pub fn window(metadata: &MetadataMap) -> Option<Duration> {
    let millis: u16 = metadata.get(HEADER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_millis(millis.into()))
}

/// Checks the window of a session request, if it has one.
///
/// # Errors
/// Returns a refusal with the `wanted` window. Its code is not `UNAVAILABLE`, so that followers pass it on unchanged.
pub fn check(request: &MetadataMap, wanted: Duration) -> Result<(), Status> {
    if window(request).is_none_or(|window| window == wanted) {
        return Ok(());
    }
    let mut refusal = Status::aborted("the node must reconnect with the timeouts for this cluster's size");
    set_window(refusal.metadata_mut(), wanted);
    Err(refusal)
}
