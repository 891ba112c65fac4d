//! Conversions for backup targets and changes to backups.

use api::backup as wire;
use api::backup::backup_change::Change;
use backup::Password;
use model::VolumeUser;

use super::CodecError;
use super::from_wire::parse;
use crate::state::backups::{BackupChange, StoredTarget};

impl From<StoredTarget> for wire::StoredTarget {
    fn from(StoredTarget { target, url, s3, password, seed, version }: StoredTarget) -> Self {
        Self { target: Some(target.into()), url, s3: Some(s3), password: password.0, seed: seed.0, version }
    }
}

impl TryFrom<wire::StoredTarget> for StoredTarget {
    type Error = CodecError;

    fn try_from(stored: wire::StoredTarget) -> Result<Self, CodecError> {
        let wire::StoredTarget { target, url, s3, password, seed, version } = stored;
        Ok(Self {
            target: target.ok_or(api::Error::Missing("stored_target.target"))?.try_into()?,
            url,
            s3: s3.unwrap_or_default(),
            password: Password(password),
            seed: Password(seed),
            version,
        })
    }
}

impl From<BackupChange> for wire::BackupChange {
    fn from(change: BackupChange) -> Self {
        let change = match change {
            BackupChange::PutTarget(target) => Change::PutTarget((*target).into()),
            BackupChange::RemoveTarget(name) => Change::RemoveTarget(name),
            BackupChange::PutRepository(repository) => Change::PutRepository((*repository).into()),
            BackupChange::RemoveRepository(id) => Change::RemoveRepository(id.to_string()),
            BackupChange::Rebind { volume, user: VolumeUser { service, slot }, node } => {
                Change::Rebind(wire::Rebind { volume, service, slot, node: node.to_string() })
            }
        };
        Self { change: Some(change) }
    }
}

impl TryFrom<wire::BackupChange> for BackupChange {
    type Error = CodecError;

    fn try_from(wire::BackupChange { change }: wire::BackupChange) -> Result<Self, CodecError> {
        Ok(match change.ok_or(api::Error::Missing("backup_change.change"))? {
            Change::PutTarget(target) => Self::PutTarget(Box::new(target.try_into()?)),
            Change::RemoveTarget(name) => Self::RemoveTarget(name),
            Change::PutRepository(repository) => Self::PutRepository(Box::new(repository.try_into()?)),
            Change::RemoveRepository(id) => Self::RemoveRepository(parse(id)?),
            Change::Rebind(wire::Rebind { volume, service, slot, node }) => {
                Self::Rebind { volume, user: VolumeUser { service, slot }, node: parse(node)? }
            }
        })
    }
}
