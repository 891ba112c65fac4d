//! Conversions for the records of backups.

use model::TargetContent;

use super::encoding::{Encoding, Enum, List, Message, Nanos, OmitDefault, Optional, Same, Text, Time, messages};
use crate::{Error, backup as types};

/// The content of a target, as whether it leaves out the cluster.
struct OmitsCluster;

impl Encoding<TargetContent, bool> for OmitsCluster {
    fn encode(value: TargetContent) -> bool {
        value == TargetContent::Volumes
    }

    fn decode(_: &'static str, wire: bool) -> Result<TargetContent, Error> {
        Ok(if wire { TargetContent::Volumes } else { TargetContent::VolumesAndCluster })
    }
}

messages! {
    BackupTarget as "backup_target" {
        name,
        location,
        node: Optional<Text>,
        is_held,
        held_at: Time,
        node_limit_bytes,
        content as omits_cluster: OmitsCluster,
        is_on_data_disk,
        created_at: Time,
    }

    BackupRepository as "backup_repository" {
        id: Text,
        version,
        target,
        path,
        volume,
        owner: Text,
        stack,
        node: Text,
        hostname,
        services: List<Same>,
        backups: List<Message>,
        failures: List<Message>,
        due_at: Time,
        verified_at: Time,
        restored_at: Time,
        replaced_at: Time,
        upkeep: OmitDefault,
    }

    RepositoryUpkeep as "repository_upkeep" {
        key_id,
        discarded,
        prune_at: Time,
        verify_at: Time,
        policy: Optional<Message>,
        volume_id: Optional<Text>,
        is_abandoned,
        restored_bytes,
        rejected: List<Text>,
        labels,
        is_inherited,
        is_outdated,
        saved_version,
        restore: Optional<Message>,
        unloaded: Optional<Message>,
    }

    UnloadedDump as "unloaded_dump" { backup: Text, node: Text }

    RestoreIntent as "restore_intent" {
        backup: Text,
        volume,
        other_volumes,
        node: Text,
        accepts_data_loss,
        moves_slots,
    }

    Backup as "backup" {
        id: Text,
        at: Time,
        snapshot,
        kind: Text,
        content: Enum,
        files,
        bytes,
        added_bytes,
        is_incomplete,
        is_damaged,
        grace: Nanos,
        headroom: OmitDefault,
    }

    BackupHeadroom as "backup_headroom" { pause: Nanos, max_pause: Nanos, copy_bytes, spare_bytes }

    BackupFailure as "backup_failure" { operation: Text, at: Time, count, error }
}
