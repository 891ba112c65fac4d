//! Explains that a volume is about to outgrow its way of backing up. Pure.

use std::time::Duration;

use docker_types::convert::human;
use model::duration::format_duration;
use model::{BackupHeadroom, BackupOperation, BackupPolicy, BackupRepository};

/// Says which limits the last backup came close to, and what to do. Returns `None` once a backup has failed, because
/// its error says more.
pub fn describe(repository: &BackupRepository) -> Option<String> {
    if !repository.due_at.is_set() || repository.failure(BackupOperation::Backup).is_some() {
        return None;
    }

    let BackupHeadroom { pause, max_pause, copy_bytes, spare_bytes } = repository.last_good()?.headroom;
    let mut sentences = Vec::new();
    if pause > max_pause / 2 {
        let rounded = Duration::new(pause.as_secs(), pause.subsec_millis() * 1_000_000);
        sentences.push(format!(
            "The last backup paused the service for {}, and backups fail at {} (max_pause).",
            format_duration(rounded),
            format_duration(max_pause),
        ));
    }

    // Growth takes space in the volume and in its copy, so this is a growth of a quarter.
    if spare_bytes < copy_bytes / 2 {
        sentences.push(format!(
            "The last backup needed a shadow copy of {}, and backups fail once the node's disk holds another {}.",
            human::total_size(copy_bytes),
            human::total_size(spare_bytes),
        ));
    }

    (!sentences.is_empty()).then(|| format!("{} To prevent that, {}.", sentences.join(" "), BackupPolicy::REMEDIES))
}
