//! The quarantine of a service during which the leader has crashed repeatedly.

use crate::Service;

/// Makes the leader leave a service and its tasks as they are, except to remove them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quarantine {
    /// Identifies the binary that crashed. A leader with another one lifts the quarantine.
    pub build: u64,
    /// Whether the crashes came from the service's endpoint, so that nodes do not get its addresses, ports and routes.
    pub is_unpublished: bool,
}

impl Service {
    /// Explains the service's quarantine and how to end it, if it has one.
    pub fn describe_quarantine(&self) -> Option<String> {
        let traffic = if self.quarantine?.is_unpublished { ", and its names, ports and routes are off" } else { "" };
        let name = &self.spec.name;
        let retry = if self.spec.is_swarm() {
            format!("orca service update --force {name}")
        } else {
            "orca up --force-recreate".into()
        };

        Some(format!(
            "service {name} is quarantined, because a manager crashed twice while processing it. Its running tasks \
             stay, but none is started, replaced or moved{traffic}. Change or remove the service, upgrade Orca, or try \
             again with `{retry}`"
        ))
    }
}
