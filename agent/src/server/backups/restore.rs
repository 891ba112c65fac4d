//! Restores volumes: downloads all of them, and only then replaces their files.
//!
//! Like an import, a restore runs on one blocking thread, so that a lost leader cannot interrupt the replacement.

use std::time::Duration;

use api::backup::{OrderedVolume, RestoreOrder, RunResult, VolumeResult};
use backup::Password;
use backup::job::{Restore, Restored};
use model::event::EventType;
use tonic::{Code, Status};
use volume::{BEFORE_RESTORE, SetMember, Staging};

use super::{Run, abandoned, access};
use crate::containers::ExclusiveVolume;
use crate::node::Node;
use crate::offload::{block_on, blocking};
use crate::server::volume_backup::{Replacement, announce_replacement};
use crate::{Error, ErrorCategory};

/// The time between two checks of the free space. A backup's size includes holes, so it predicts little.
const SPACE_INTERVAL: Duration = Duration::from_millis(20);

/// Creates the volumes, or replaces their files.
pub(super) async fn restore(run: Run, order: RestoreOrder) -> Result<RunResult, Status> {
    // Volumes are always locked in the order of their names.
    let mut volumes = order.volumes;
    volumes.sort_by(|one, other| one.name.cmp(&other.name));
    if volumes.windows(2).any(|pair| pair[0].name == pair[1].name) {
        return Err(Status::invalid_argument("the order names a volume twice"));
    }
    if volumes.len() > 1 && volumes.iter().any(|volume| !volume.paths.is_empty()) {
        return Err(Status::invalid_argument("the order names paths of several volumes"));
    }

    blocking("restoring volumes", move || Ok(restore_sorted(&run, &volumes))).await?
}

fn restore_sorted(run: &Run, volumes: &[OrderedVolume]) -> Result<RunResult, Status> {
    let node = &run.node;
    let prepare = |volume: &OrderedVolume| Replacement::prepare(node, &volume.name, volume.labels.clone());
    let replacements = match volumes.iter().map(prepare).collect::<Result<Vec<_>, _>>() {
        Ok(replacements) => replacements,
        Err(error) => return not_started(error),
    };

    let mut results = Vec::new();
    let mut warnings = Vec::new();
    for (volume, replacement) in volumes.iter().zip(&replacements) {
        let downloaded = unless_abandoned(run, download(run, volume, &replacement.staging));
        let Restored { files, bytes, warning } = match downloaded {
            // A path that the backup lacks says nothing about the backup's health.
            Err(status) if status.code() == Code::InvalidArgument && !volume.paths.is_empty() => {
                return Ok(RunResult { refusal: Some(status.message().to_owned()), ..RunResult::default() });
            }
            downloaded => downloaded?,
        };
        results.push(VolumeResult { name: volume.name.clone(), files, bytes, ..VolumeResult::default() });
        warnings.extend(warning.map(|warning| format!("volume {}: {warning}", volume.name)));
    }

    run.step("Replacing the files");
    let locks = unless_abandoned(run, lock_all(node, volumes))?;
    if let Err(error) = access::check(&node.volumes, volumes) {
        return not_started(error);
    }

    if let ([volume], [replacement]) = (volumes, replacements.as_slice())
        && !volume.paths.is_empty()
        && node.volumes.get(&volume.name).is_some()
    {
        let previous = match node.volumes.keep_paths(&volume.name, &volume.paths) {
            Ok(previous) => previous,
            Err(error) => return not_started(error.into()),
        };
        node.volumes.replace_paths(&volume.name, &replacement.staging.data(), &previous).map_err(Error::from)?;
        results[0].replaced = previous.name;
    } else {
        let members =
            replacements.iter().map(|it| SetMember { name: &it.name, staging: &it.staging, labels: &it.labels });
        node.volumes.replace_together::<Error>(&Vec::from_iter(members), |index| {
            results[index].replaced = replacements[index].apply(node, BEFORE_RESTORE)?.unwrap_or_default();
            Ok(())
        })?;
    }
    drop(locks);

    for result in &mut results {
        result.created_at = node.volumes.get(&result.name).map_or(0, |record| record.created_at.0.unsigned_abs());
        node.events.record(EventType::Volume, "restore", &result.name, &[]);
    }
    announce_replacement(node, &Vec::from_iter(volumes.iter().map(|it| it.name.as_str())).join(", "))?;
    Ok(RunResult { volumes: results, warning: (!warnings.is_empty()).then(|| warnings.join("; ")), refusal: None })
}

/// Distinguishes a request that the node refuses from a failure, which causes an alert.
pub(super) fn not_started(error: Error) -> Result<RunResult, Status> {
    if matches!(error.kind(), ErrorCategory::Failed) && !matches!(error, Error::Volume { .. }) {
        return Err(error.into());
    }
    Ok(RunResult { refusal: Some(error.to_string()), ..RunResult::default() })
}

/// Blocks the thread until `work` is done or the run is abandoned.
fn unless_abandoned<T>(run: &Run, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    block_on(async {
        tokio::select! {
            biased;
            () = run.progress.closed() => Err(abandoned()),
            result = work => result,
        }
    })
}

async fn lock_all(node: &Node, volumes: &[OrderedVolume]) -> Result<Vec<ExclusiveVolume>, Status> {
    let mut locks = Vec::new();
    for volume in volumes {
        locks.push(node.containers.lock_unmounted_volume(&volume.name).await?);
    }
    Ok(locks)
}

/// Fills `staging`, but stops before running containers are left without disk space.
async fn download(run: &Run, volume: &OrderedVolume, staging: &Staging) -> Result<Restored, Status> {
    if volume.is_empty {
        return Ok(Restored { files: 0, bytes: 0, warning: None });
    }

    let job = Restore {
        password: Password(volume.password.clone()),
        snapshot: volume.snapshot.clone().ok_or_else(|| Status::invalid_argument("the order lacks a snapshot"))?,
        directory: staging.data(),
        paths: volume.paths.clone(),
    };

    let filled = async {
        while !staging.is_disk_full() {
            tokio::time::sleep(SPACE_INTERVAL).await;
        }
    };
    let ended = tokio::select! {
        biased;
        () = filled => None,
        result = run.job(volume, "Downloading", job) => Some(result),
    };

    let Some(result) = ended.filter(|_| !staging.is_disk_full()) else {
        let reason = "the disk of Orca's data directory has no space for the backup next to the current files";
        return Err(Error::Volume { name: volume.name.clone(), reason: reason.into() }.into());
    };
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_in_use_is_a_refusal_and_not_a_failure() {
        let mounted = Error::VolumeMounted { name: "data".into(), container: "db".into() };
        assert!(not_started(mounted).unwrap().refusal.unwrap().contains("is in use"));
        assert!(not_started(Error::Thread("restoring volumes")).is_err());
    }
}
