//! Backs up volumes: captures them at one moment, and uploads their files.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::backup::{BackupOrder, OrderedVolume, RunResult, VolumeResult};
use backup::Password;
use backup::job::{Backup, Label, Origin, QuietFiles, Saved, UploadQuiet};
use model::{BackupMethod, BackupPolicy, Timestamp, VolumeClaims, VolumeId};
use tonic::Status;
use volume::VolumeRecord;
use volume::shadow_copies::Purpose;

use super::Run;
use crate::offload::blocking;
use crate::volumes::capture::{Capture, Request, VolumeHooks};
use crate::{Error, clock};

/// How long a shadow copy waits for a scheduled backup that is late.
const SHADOW_COPY_MARGIN: Duration = model::BackupRepository::OVERDUE_AFTER;

/// Writes one snapshot to the repository of each volume.
pub(super) async fn save(run: &Run, order: BackupOrder) -> Result<RunResult, Status> {
    let mut request = capture_request(&order, clock::wall())?;
    check_identities(run, &order.volumes).await?;

    let mut uploaded = BTreeMap::new();
    for volume in &order.volumes {
        if let Some(mut quiet) = upload_quiet(run, &request, volume).await? {
            request.unneeded.insert(volume.name.clone(), std::mem::take(&mut quiet.versions).into_iter().collect());
            uploaded.insert(&volume.name, quiet);
        }
    }

    run.step("Copying");
    let capture = run.node.captures.capture(request).await?;
    // The data may have been deleted or given up during the capture.
    check_identities(run, &order.volumes).await?;

    let label = Label { unix_seconds: order.unix_seconds, hostname: run.node.host.hostname.clone(), tags: order.tags };
    let mut volumes = Vec::new();
    let mut warning = capture.omissions.warning();
    // Copies can wait, whereas a writer may start at any time.
    let mut ordered = Vec::from_iter(&order.volumes);
    ordered.sort_by_key(|volume| !capture.is_original(&volume.name));
    for volume in ordered {
        let uploading = upload(run, &capture, volume, uploaded.remove(&volume.name), label.clone());
        // A deleted copy explains a failed upload, and makes a successful one incomplete.
        let (result, omitted) = capture.read(&volume.name, uploading).await??;
        volumes.push(result);
        warning = warning.or(omitted);
    }

    let read = Vec::from_iter(order.volumes.iter().filter(|volume| capture.is_original(&volume.name)).cloned());
    check_identities(run, &read).await?;
    capture.close().await?;

    if let Some(warning) = &warning {
        let names = Vec::from_iter(order.volumes.iter().map(|volume| &volume.name));
        tracing::warn!(volumes = ?names, %warning, "a backup is incomplete");
    }
    Ok(RunResult { volumes, warning, refusal: None })
}

/// Checks that the volumes hold the data that the leader means. Other data would displace the good backups.
pub(super) async fn check_identities(run: &Run, ordered: &[OrderedVolume]) -> Result<(), Status> {
    let mut claims = VolumeClaims::new();
    for volume in ordered {
        let id = volume.id.as_deref().map(str::parse::<VolumeId>).transpose();
        claims.insert(volume.name.clone(), id.map_err(|error| Status::invalid_argument(error.to_string()))?);
    }

    let volumes = run.node.volumes.clone();
    Ok(blocking("reading volumes", move || Ok(volumes.verify(&claims)?)).await?)
}

/// Combines the volumes' policies. The shortest `max_pause` applies, because the volumes share one pause.
fn capture_request(order: &BackupOrder, now: Timestamp) -> Result<Request, Status> {
    let mut policies = Vec::new();
    let mut hooks = Vec::new();
    let mut live = BTreeSet::new();
    let mut exclusions = BTreeMap::new();
    for volume in &order.volumes {
        let policy = volume.policy.clone().ok_or_else(|| Status::invalid_argument("the order lacks a policy"))?;
        let policy = BackupPolicy::try_from(policy)?;
        hooks.push(VolumeHooks {
            volume: volume.name.clone(),
            commands: policy.hooks.clone(),
            owner: volume.hook_owner.clone(),
            confined_stack: volume.confined_stack.clone(),
        });
        live.extend((policy.method == BackupMethod::Live).then(|| volume.name.clone()));
        exclusions.insert(volume.name.clone(), policy.exclusions().map_err(Status::invalid_argument)?);
        policies.push(policy);
    }

    let next = policies.iter().filter_map(|policy| policy.to_schedule().timetable().ok()?.after(now)).min();
    let paused = policies.iter().filter(|policy| policy.method == BackupMethod::Pause);
    Ok(Request {
        volumes: order.volumes.iter().map(|volume| volume.name.clone()).collect(),
        purpose: Purpose::Backup,
        max_pause: paused.map(|policy| policy.max_pause).min().unwrap_or_default(),
        hooks,
        live,
        exclusions,
        unneeded: BTreeMap::new(),
        keep_for: next
            .filter(|_| order.is_scheduled)
            .map_or(Duration::ZERO, |next| next.since(now) + SHADOW_COPY_MARGIN),
    })
}

/// Uploads the files that nothing is writing to, if that saves copying them.
async fn upload_quiet(run: &Run, request: &Request, volume: &OrderedVolume) -> Result<Option<QuietFiles>, Status> {
    let Some(opened) = run.node.captures.read_ahead(request, &volume.name).await? else { return Ok(None) };
    let job = UploadQuiet {
        password: Password(volume.password.clone()),
        directory: opened.directory.clone(),
        exclude: exclusions(volume),
        parent: volume.snapshot.clone(),
    };
    run.job(volume, "Uploading", job).await.map(Some)
}

fn exclusions(volume: &OrderedVolume) -> Vec<String> {
    volume.policy.as_ref().map(|policy| policy.exclude.clone()).unwrap_or_default()
}

/// Returns the result, and what the upload has left out.
async fn upload(
    run: &Run,
    capture: &Capture,
    volume: &OrderedVolume,
    mut quiet: Option<QuietFiles>,
    label: Label,
) -> Result<(VolumeResult, Option<String>), Status> {
    let missing = || Error::NoSuchVolume(volume.name.clone());
    let record = run.node.volumes.get(&volume.name).ok_or_else(missing)?;
    let origin = if capture.is_original(&volume.name) { Origin::Original } else { Origin::Copy };
    if let Some(quiet) = &mut quiet {
        quiet.versions = capture.skipped(&volume.name).await?;
    }

    let job = Backup {
        password: Password(volume.password.clone()),
        directory: capture.directories.get(&volume.name).ok_or_else(missing)?.clone(),
        origin,
        exclude: exclusions(volume),
        parent: volume.snapshot.clone(),
        quiet,
        label,
    };

    let mut saved = run.job(volume, "Uploading", job).await?;
    let warning = saved.warning.take();
    let headroom = (origin == Origin::Copy).then(|| capture.headroom.into());
    Ok((VolumeResult { headroom, ..volume_result(record, saved) }, warning))
}

/// Describes the new snapshot of a volume.
pub(super) fn volume_result(record: VolumeRecord, saved: Saved) -> VolumeResult {
    VolumeResult {
        name: record.name,
        snapshot: saved.snapshot,
        files: saved.files,
        bytes: saved.bytes,
        added_bytes: saved.added_bytes,
        created_at: record.created_at.0.unsigned_abs(),
        labels: record.spec.labels,
        ..VolumeResult::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortest_pause_applies_and_only_a_schedule_keeps_the_shadow_copies() {
        let volume = |schedule: &str, seconds| {
            let max_pause = Duration::from_secs(seconds);
            let policy = BackupPolicy { schedule: schedule.into(), max_pause, ..BackupPolicy::new("offsite") };
            OrderedVolume { policy: Some(policy.into()), ..OrderedVolume::default() }
        };
        let manual = BackupOrder { volumes: vec![volume("@daily", 2), volume("@hourly", 9)], ..BackupOrder::default() };
        let now = Timestamp::from_date(2027, 1, 1, 600);

        let request = capture_request(&manual, now).unwrap();
        assert_eq!(request.max_pause, Duration::from_secs(2));
        assert_eq!(request.keep_for, Duration::ZERO);

        let request = capture_request(&BackupOrder { is_scheduled: true, ..manual }, now).unwrap();
        assert_eq!(request.keep_for, Duration::from_secs(3000) + SHADOW_COPY_MARGIN);
    }
}
