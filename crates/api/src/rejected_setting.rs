//! Names the setting that caused an error status, so that a client can show its file and line.

use tonic::Status;

const METADATA_KEY: &str = "orca-rejected-setting";

/// An entry of a service's attribute that the managers rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RejectedSetting<'a> {
    /// The full name of the service.
    pub service: &'a str,
    /// The Compose attribute, such as `ports`.
    pub attribute: &'a str,
    /// Identifies the entry, such as a published port or the name of a route.
    pub value: &'a str,
}

impl<'a> RejectedSetting<'a> {
    /// Adds the setting to the metadata of `status`, unless it has characters that a header cannot hold.
    pub fn attach(self, status: &mut Status) {
        if let Ok(text) = [self.service, self.attribute, self.value].join(" ").parse() {
            status.metadata_mut().insert(METADATA_KEY, text);
        }
    }

    /// Returns the setting that `status` names, if any.
    pub fn from_status(status: &'a Status) -> Option<Self> {
        let mut parts = status.metadata().get(METADATA_KEY)?.to_str().ok()?.splitn(3, ' ');
        Some(Self { service: parts.next()?, attribute: parts.next()?, value: parts.next()? })
    }
}
