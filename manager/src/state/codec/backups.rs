//! Conversions for backup targets, rebuilds and restores.

use api::convert::encoding::{Encoding, List, Map, Message, Optional, OrEmpty, Required, Same, Text, Time, messages};
use api::{Error, backup as wire, log};
use backup::Password;
use model::{BackupId, NodeId, RepositoryId};

use crate::state::Restore;
use crate::state::backups::StoredTarget;
use crate::state::rebuild::{OldNode, Rebuild};

messages! {
    StoredTarget => wire::StoredTarget as "stored_target" {
        target: Required,
        url,
        s3: OrEmpty<Same>,
        password: PasswordText,
        seed: PasswordText,
        adopted: Map<Same, PasswordText>,
        version,
    }

    Rebuild => wire::Rebuild as "rebuild" {
        source: Text,
        history,
        saved_at: Time,
        target,
        old_nodes as places: List<Message>,
        volumes: List<LostVolume>,
        hostnames,
        awaited_nodes,
        notes,
    }

    OldNode => wire::Place as "place" { node: Required, replacement as successor: Optional<Text> }

    Restore => log::Restore as "restore" {
        at: Time,
        unreported: List<Text>,
        unmounted: List<Text>,
        superseded: List<Text>,
        differences: List<Same>,
    }
}

/// A password. Its message must have a redacting `Debug`.
struct PasswordText;

impl Encoding<Password, String> for PasswordText {
    fn encode(value: Password) -> String {
        value.0
    }

    fn decode(_: &'static str, wire: String) -> Result<Password, Error> {
        Ok(Password(wire))
    }
}

/// An entry of [`Rebuild::volumes`].
struct LostVolume;

/// The name and the node of a volume, and the backup that was chosen for it.
type VolumeEntry = ((String, NodeId), Option<(RepositoryId, BackupId)>);

impl Encoding<VolumeEntry, wire::LostVolume> for LostVolume {
    fn encode(((name, node), chosen): VolumeEntry) -> wire::LostVolume {
        wire::LostVolume {
            name,
            node: node.to_string(),
            repository: chosen.map(|(repository, _)| repository.to_string()),
            backup: chosen.map(|(_, backup)| backup.to_string()),
        }
    }

    fn decode(field: &'static str, volume: wire::LostVolume) -> Result<VolumeEntry, Error> {
        let wire::LostVolume { name, node, repository, backup } = volume;
        let repository: Option<RepositoryId> = Optional::<Text>::decode(field, repository)?;
        let backup: Option<BackupId> = Optional::<Text>::decode(field, backup)?;

        Ok(((name, Text::decode(field, node)?), repository.zip(backup)))
    }
}
