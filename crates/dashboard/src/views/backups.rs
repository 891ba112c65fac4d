//! The state of backups, and their targets.

use explain::protection::backup_problems;
use model::{BackupContent, BackupOwner, BackupRepository, BackupTarget, Node};
use serde::Serialize;

use super::rows::millis;
use crate::cluster::Snapshot;
use crate::error::Result;

/// The repositories and targets of backups.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Backups {
    repositories: Vec<BackupRow>,
    targets: Vec<BackupTargetRow>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct BackupRow {
    id: String,
    name: String,
    copy: String,
    target: String,
    last: Option<i64>,
    bytes: Option<u64>,
    dump: bool,
    due: Option<i64>,
    problems: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct BackupTargetRow {
    name: String,
    location: String,
    node: Option<String>,
    held: bool,
}

/// Lists each repository with its last good backup, and the targets.
pub fn list(snapshot: &Snapshot) -> Result<Backups> {
    let now = snapshot.require()?.now;
    let repository = |it: &BackupRepository| BackupRow {
        id: it.id.to_string(),
        name: if it.owner == BackupOwner::Cluster { "Cluster state".into() } else { it.volume.clone() },
        copy: it.copy_name(),
        target: it.target.clone(),
        last: it.last_good().and_then(|backup| millis(backup.at)),
        bytes: it.last_good().map(|backup| backup.bytes),
        dump: it.last_good().is_some_and(|backup| backup.content == BackupContent::Dump),
        due: millis(it.due_at),
        problems: backup_problems(it, now),
    };

    let target = |it: &BackupTarget| BackupTargetRow {
        name: it.name.clone(),
        location: it.location.clone(),
        node: it.node.map(|id| snapshot.node(id).map_or_else(|| id.to_string(), Node::name)),
        held: it.is_held,
    };

    Ok(Backups {
        repositories: snapshot.repositories().map(repository).collect(),
        targets: snapshot.backup_targets.values().map(target).collect(),
    })
}
