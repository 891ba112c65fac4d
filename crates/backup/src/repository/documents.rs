//! The JSON of the config, the key files and the snapshots. Fields that Orca neither writes nor needs are ignored.

use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize, Serializer};

use crate::id::Id;
use crate::job::ROOT;

/// The plaintext of the file `config`.
#[derive(Serialize, Deserialize)]
pub struct ConfigFile {
    pub version: u32,
    pub id: Id,
    /// Hexadecimal.
    pub chunker_polynomial: String,
}

/// The master key, encrypted with a password.
#[derive(Serialize, Deserialize)]
pub struct KeyFile {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<Timestamp>,
    pub kdf: String,
    #[serde(rename = "N")]
    pub n: u32,
    pub r: u32,
    pub p: u32,
    #[serde(with = "as_base64")]
    pub data: Vec<u8>,
    #[serde(with = "as_base64")]
    pub salt: Vec<u8>,
}

/// The plaintext of [`KeyFile::data`].
#[derive(Serialize, Deserialize)]
pub struct MasterKey {
    pub mac: MacKey,
    /// The key for AES-256-CTR.
    #[serde(with = "as_base64")]
    pub encrypt: Vec<u8>,
}

/// The two halves of a key for Poly1305-AES.
#[derive(Serialize, Deserialize)]
pub struct MacKey {
    #[serde(with = "as_base64")]
    pub k: Vec<u8>,
    #[serde(with = "as_base64")]
    pub r: Vec<u8>,
}

/// The plaintext of a snapshot.
#[derive(Serialize, Deserialize)]
pub struct SnapshotFile {
    #[serde(serialize_with = "with_offset")]
    pub time: Timestamp,
    #[serde(default)]
    pub program_version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<Id>,
    pub tree: Id,
    pub paths: BTreeSet<String>,
    #[serde(default)]
    pub hostname: String,
    #[serde(default)]
    pub username: String,
    #[serde(default)]
    pub uid: u32,
    #[serde(default)]
    pub gid: u32,
    #[serde(default)]
    pub tags: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
}

impl SnapshotFile {
    /// Describes a snapshot that root has made of the directory [`ROOT`] in `tree`.
    pub fn new(tree: Id, time: Timestamp) -> Self {
        Self {
            time,
            program_version: concat!("orca ", env!("CARGO_PKG_VERSION")).to_owned(),
            parent: None,
            tree,
            paths: [format!("/{ROOT}")].into(),
            hostname: String::new(),
            username: String::new(),
            uid: 0,
            gid: 0,
            tags: BTreeSet::new(),
            summary: None,
        }
    }
}

/// The statistics of a snapshot. Orca leaves most of them at zero.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    pub files_new: u64,
    pub files_changed: u64,
    pub files_unmodified: u64,
    pub total_files_processed: u64,
    pub total_bytes_processed: u64,
    pub dirs_new: u64,
    pub dirs_changed: u64,
    pub dirs_unmodified: u64,
    pub total_dirs_processed: u64,
    pub total_dirsize_processed: u64,
    pub data_blobs: u64,
    pub tree_blobs: u64,
    pub data_added: u64,
    pub data_added_packed: u64,
    pub data_added_files: u64,
    pub data_added_files_packed: u64,
    pub data_added_trees: u64,
    pub data_added_trees_packed: u64,
    pub command: String,
    #[serde(serialize_with = "with_offset")]
    pub backup_start: Timestamp,
    #[serde(serialize_with = "with_offset")]
    pub backup_end: Timestamp,
    pub backup_duration: f64,
    pub total_duration: f64,
}

/// Writes a time with `+00:00` instead of `Z`.
fn with_offset<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&time.display_with_offset(Offset::UTC))
}

/// Encodes bytes as Go's JSON library does.
mod as_base64 {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;

    use super::*;

    /// Checks that a document is written as it was read. `ID` stands for any ID.
    fn assert_unchanged<T: Serialize + DeserializeOwned>(json: &str) {
        let json = json.replace("ID", &Id::of(b"").to_string());
        let document: T = serde_json::from_str(&json).unwrap();

        assert_eq!(serde_json::to_string(&document).unwrap(), json);
    }

    #[test]
    fn documents_keep_their_encoding() {
        assert_unchanged::<ConfigFile>(r#"{"version":2,"id":"ID","chunker_polynomial":"3da3358b4dc173"}"#);
        assert_unchanged::<MasterKey>(r#"{"mac":{"k":"AA==","r":"+/8="},"encrypt":"AQIE"}"#);
        assert_unchanged::<KeyFile>(
            r#"{"username":"orca","kdf":"scrypt","N":1024,"r":1,"p":1,"data":"AA==","salt":"+/8="}"#,
        );
        assert_unchanged::<SnapshotFile>(concat!(
            r#"{"time":"2026-01-31T23:59:59+00:00","program_version":"orca 0.1.0","parent":"ID","tree":"ID","#,
            r#""paths":["/data"],"hostname":"a","username":"","uid":0,"gid":0,"tags":["b","c"]}"#,
        ));
    }

    #[test]
    fn snapshot_of_restic_is_read() {
        let tree = Id::of(b"");
        let time = "1970-01-01T02:00:01.123456789+02:00";
        let json = serde_json::json!({ "time": time, "tree": tree, "paths": ["/a"], "excludes": ["b"] });

        let file: SnapshotFile = serde_json::from_value(json).unwrap();

        assert_eq!(file.time.as_second(), 1);
        assert_eq!(file.tree, tree);
    }
}
