//! Reports data that should have copies, and gets none. Pure.

use std::collections::{BTreeMap, BTreeSet};

use model::{AlertKind, BackupRepository, NO_BACKUP_LABEL, Service, TargetContent};

use super::backups::describe_last;
use super::data::{Data, Storage};
use crate::finding::Severity::Warning;
use crate::finding::{Finding, Target};
use crate::names::list;
use crate::snapshot::Snapshot;
use crate::text::backup_subject;

/// Returns the findings about `data`, and about the cluster's own state.
pub fn findings<'a>(snapshot: &'a Snapshot, data: &[Data<'a>]) -> Vec<Finding<'a>> {
    let mut found = Vec::from_iter(cluster_state(snapshot));
    let mut unscheduled = BTreeMap::<&str, Vec<&Data<'_>>>::new();
    for it in data.iter().filter(|it| it.lacks_schedule()) {
        match it.ended_schedule() {
            Some(repository) => found.push(ended_schedule(snapshot, it, repository)),
            None => it.paths.keys().for_each(|service| unscheduled.entry(service).or_default().push(it)),
        }
    }

    let with_data = snapshot.services().filter_map(|it| Some((it, unscheduled.get(it.spec.name.as_str())?)));
    found.extend(with_data.filter_map(|(service, data)| uncovered(service, data)));
    found
}

/// Reports the `unscheduled` data of a service that writes to a volume with a backup or a standby. After a recovery,
/// the service would start without that data.
fn uncovered<'a>(service: &'a Service, unscheduled: &[&Data<'_>]) -> Option<Finding<'a>> {
    let name = &service.spec.name;
    let written = BTreeSet::from_iter(service.spec.mounts().filter_map(model::Mount::writable_volume));
    let policies = Vec::from_iter(service.volume_policies().filter(|(volume, _)| written.contains(volume.as_str())));
    let target = policies.iter().find_map(|(_, policy)| policy.backup.as_ref()).map(|backup| &backup.target);

    // A standby copies all named volumes of a service.
    let missing = Vec::from_iter(unscheduled.iter().filter(|it| target.is_some() || it.volume().is_none()));
    if policies.is_empty() || missing.is_empty() {
        return None;
    }

    let names = list(missing.iter().map(|it| it.name()).collect());
    let (kind, title, remedy) = match target {
        Some(_) => (AlertKind::Backup, format!("The backups of {name} lack"), "named volumes with x-orca-backup"),
        None => (AlertKind::Standby, format!("The standby of {name} lacks"), "named volumes"),
    };
    let mut notes = vec![
        format!("After a recovery, the service would start without {names}."),
        format!("Keep that data in {remedy}, and deploy again."),
    ];

    if let Some((target, volume)) = target.zip(missing.iter().find_map(|it| it.volume())) {
        notes.push(format!("To make one backup now, run `orca backup create --target {target} {volume}`."));
    }
    if missing.iter().any(|it| matches!(it.storage, Storage::HostPath(_))) {
        notes.push("Mount a host path with `:ro` if the service only reads it.".into());
    }
    notes.push(exemption(Some(service), missing.iter().filter_map(|it| it.paths.get(name))));

    let title = format!("{title} some of its data");
    Some(Finding { kind, severity: Warning, target: Target::Uncovered(service), title, notes })
}

fn ended_schedule<'a>(snapshot: &Snapshot, data: &Data<'_>, repository: &'a BackupRepository) -> Finding<'a> {
    let BackupRepository { volume, target, .. } = repository;
    let first = data.paths.first_key_value();
    let notes = vec![
        format!("The volume is still used by {}, without x-orca-backup.", list(data.paths.keys().cloned().collect())),
        describe_last(snapshot, repository),
        "To resume them, deploy a file that has the key with `orca up` or `orca stack deploy -c FILE STACK`.".into(),
        format!("To make one backup now, run `orca backup create --target {target} {volume}`."),
        exemption(first.and_then(|(name, _)| snapshot.find_service(name)), first.map(|(_, path)| path).into_iter()),
    ];

    let title = format!("The scheduled backups of {} have ended", backup_subject(repository));
    Finding { kind: AlertKind::Backup, severity: Warning, target: Target::Schedule(repository), title, notes }
}

/// Says how to declare that `paths` need no backup, in addition to those that `service` lists already.
fn exemption<'a>(service: Option<&Service>, paths: impl Iterator<Item = &'a String>) -> String {
    let listed = service.and_then(|it| it.spec.container.labels.get(NO_BACKUP_LABEL));
    let paths = BTreeSet::from_iter(paths.map(|path| if path.is_empty() { "PATH" } else { path.as_str() }));
    let value = Vec::from_iter(listed.map(String::as_str).into_iter().chain(paths)).join(",");
    format!("If the data needs no backup, add `{NO_BACKUP_LABEL}: {value}` to the service's `labels`.")
}

/// Reports that volumes could be restored after the loss of all managers, but no service, secret or route.
fn cluster_state(snapshot: &Snapshot) -> Option<Finding<'static>> {
    let mut targets = snapshot.backup_targets.values();
    if snapshot.is_scoped || targets.any(|it| it.content == TargetContent::VolumesAndCluster) {
        return None;
    }

    let name = &snapshot.backup_targets.values().min_by_key(|it| (it.node.is_some(), it.created_at))?.name;
    Some(Finding {
        kind: AlertKind::Backup,
        severity: Warning,
        target: Target::ClusterState,
        title: "No backup target holds the cluster's state".into(),
        notes: vec![
            "If all managers are lost, the services, secrets and routes cannot be rebuilt.".into(),
            format!("To store them in target {name}, run `orca backup target update --cluster-state {name}`."),
        ],
    })
}
