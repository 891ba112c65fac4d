//! Names the setting that caused an error status, so that a client can show its file and line.

use tonic::Status;

const METADATA_KEY: &str = "orca-rejected-setting";
/// The longest name or value to send, because the size of a response's headers is limited.
const TEXT_MAX: usize = 512;

/// An object that the managers rejected, or an entry of one of its attributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RejectedSetting<'a> {
    /// The kind of the object, such as `service` or `network`.
    pub kind: &'a str,
    /// The full name of the object.
    pub name: &'a str,
    /// The Compose attributes that may hold the setting, separated by commas. Empty for the whole object.
    pub attributes: &'a str,
    /// Identifies the entry, such as a published port or the name of a route. Empty for the whole attribute.
    pub value: &'a str,
}

impl<'a> RejectedSetting<'a> {
    /// Adds the setting to the metadata of `status`, without the parts that a header cannot hold.
    pub fn attach(self, status: &mut Status) {
        let parts = [self.kind, self.name, self.attributes, self.value];
        let parts = parts.map(|part| if part.len() <= TEXT_MAX && part.is_ascii() { part } else { "" });
        if let Ok(text) = parts.join(" ").trim_end().parse() {
            status.metadata_mut().insert(METADATA_KEY, text);
        }
    }

    /// Returns the setting that `status` names, if any.
    pub fn from_status(status: &'a Status) -> Option<Self> {
        let mut parts = status.metadata().get(METADATA_KEY)?.to_str().ok()?.splitn(4, ' ');
        Some(Self {
            kind: parts.next()?,
            name: parts.next()?,
            attributes: parts.next().unwrap_or_default(),
            value: parts.next().unwrap_or_default(),
        })
    }
}
