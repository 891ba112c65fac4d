//! The quarantine of a service during which the leader has crashed repeatedly.

/// Makes the leader leave a service and its tasks as they are, except to remove them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Quarantine {
    /// Identifies the binary that crashed. A leader with another one lifts the quarantine.
    pub build: u64,
    /// Whether the crashes came from the service's endpoint, so that nodes do not get its addresses, ports and routes.
    pub is_unpublished: bool,
}
