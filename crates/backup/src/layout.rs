//! The names of a repository's files.

use crate::id::Id;

pub const CONFIG: &str = "config";
/// The directory for files that would make restic fail, but that may help a person to recover data.
pub const LOST: &str = "lost";

/// A kind of file whose name is an ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Key,
    Snapshot,
    Index,
    Pack,
    /// Says that the pack with this ID is damaged. restic ignores these files.
    Mark,
}

impl FileKind {
    pub fn directory(self) -> &'static str {
        match self {
            Self::Key => "keys",
            Self::Snapshot => "snapshots",
            Self::Index => "index",
            Self::Pack => "data",
            Self::Mark => "damaged",
        }
    }

    pub fn name(self, id: Id) -> String {
        let hex = id.to_string();
        if self == Self::Pack { format!("data/{}/{hex}", &hex[..2]) } else { format!("{}/{hex}", self.directory()) }
    }

    /// Reverses [`Self::name`].
    pub fn parse(self, name: &str) -> Option<Id> {
        Id::parse(name.rsplit('/').next()?).filter(|id| self.name(*id) == name)
    }
}
