//! The names of a repository's files.

use ring::digest::{SHA256, digest};
use rustic_core::Id;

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
        let hex = id.to_hex();
        let hex = hex.as_str();
        if self == Self::Pack { format!("data/{}/{hex}", &hex[..2]) } else { format!("{}/{hex}", self.directory()) }
    }

    /// Reverses [`Self::name`].
    pub fn parse(self, name: &str) -> Option<Id> {
        parse_id(name.rsplit('/').next()?).filter(|id| self.name(*id) == name)
    }
}

pub fn parse_id(text: &str) -> Option<Id> {
    let mut bytes = [0; 32];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    Some(Id::new(bytes))
}

pub fn id_text(id: Id) -> String {
    id.to_hex().as_str().to_owned()
}

/// Returns the ID of a file or blob with this content.
pub fn hash(data: &[u8]) -> Id {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest(&SHA256, data).as_ref());
    Id::new(bytes)
}
