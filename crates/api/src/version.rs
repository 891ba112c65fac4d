//! Protocol version negotiation between releases. Pure.
//!
//! A release that changes the meaning of messages must also support the previous version, for as long as any cluster
//! runs a release that needs it. Each side advertises a range of versions.

/// The supported versions of the session protocol between an agent and the managers.
pub const SESSION: Versions = Versions { lowest: 1, highest: 1 };

/// The largest message that managers accept from an agent, in bytes.
///
/// This is far below the size limit for commands, because a decoded message can use a hundred times more memory than
/// its encoding.
pub const AGENT_MESSAGE_MAX: usize = 2 << 20;

/// The inclusive range of protocol versions that one side supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    pub lowest: u32,
    pub highest: u32,
}

impl Versions {
    /// Creates the range that a peer advertised. A `highest` of 0 means that the peer supports only `lowest`.
    pub fn advertised(lowest: u32, highest: u32) -> Self {
        Self { lowest, highest: highest.max(lowest) }
    }

    /// Returns whether `version` is in the range.
    pub fn contains(self, version: u32) -> bool {
        (self.lowest..=self.highest).contains(&version)
    }

    /// Returns the newest version that both sides support. `own` and `name` describe the two sides in the error
    /// message.
    ///
    /// # Errors
    /// Fails if there is no common version.
    pub fn negotiate(self, own: &'static str, (name, other): (&'static str, Self)) -> Result<u32, VersionMismatch> {
        let version = self.highest.min(other.highest);
        if self.contains(version) && other.contains(version) {
            return Ok(version);
        }
        let older = if self.highest < other.lowest { own } else { name };
        Err(VersionMismatch { own, own_versions: self, other: name, other_versions: other, older })
    }
}

/// The error returned when two sides have no protocol version in common. The message lists both ranges and names the
/// side to upgrade.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{other} supports protocol {other_versions}, but {own} supports {own_versions}: upgrade {older}")]
pub struct VersionMismatch {
    own: &'static str,
    own_versions: Versions,
    other: &'static str,
    other_versions: Versions,
    older: &'static str,
}

impl std::fmt::Display for Versions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { lowest, highest } = self;
        if lowest == highest { write!(f, "version {lowest}") } else { write!(f, "versions {lowest} to {highest}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_common_version_is_negotiated() {
        let negotiate = |own: (u32, u32), other: (u32, u32)| {
            Versions::advertised(own.0, own.1)
                .negotiate("this manager", ("the agent", Versions::advertised(other.0, other.1)))
        };
        for (own, other, version) in
            [((1, 1), (1, 0), 1), ((1, 2), (1, 0), 1), ((1, 2), (1, 5), 2), ((2, 3), (1, 2), 2)]
        {
            assert_eq!((negotiate(own, other), negotiate(other, own)), (Ok(version), Ok(version)), "{own:?} {other:?}");
        }

        let error = negotiate((2, 3), (1, 0)).unwrap_err().to_string();
        assert_eq!(
            error,
            "the agent supports protocol version 1, but this manager supports versions 2 to 3: upgrade the agent"
        );
        assert!(negotiate((1, 1), (2, 3)).unwrap_err().to_string().ends_with("upgrade this manager"));
    }
}
